"""Expired hash fields are invisible and get purged. Reads that prefer to write also work where they cannot."""
import operator
import struct
import unittest

from page_rows import MeteredGateway, await_value
from secured_cluster import SecuredCluster

LATER_MS = 4 * 10**12


def setUpModule():
    global cluster, gateway, tokens, writer, viewer
    enter = unittest.enterModuleContext
    cluster = enter(SecuredCluster())
    for command in ("user add root --role=admin", "auth enable", "role add view", "role grant-permission view read redis:0:",
                    "role add app", "role grant-permission app readwrite redis:0:", "user add app --role=app", "user add view --role=view"):
        cluster.ctl(command)
    tokens = {name: cluster.ctl(f"user token {name}") for name in ("app", "view")}
    cluster.await_rules()
    gateway = enter(new_gateway())
    writer, viewer = (enter(connect(gateway, name)) for name in ("app", "view"))


def new_gateway(*flags):
    return MeteredGateway(cluster, *flags)


def connect(server, user):
    client = server.client()
    assert client("AUTH", tokens[user]) == "OK"
    return client


def row_of(key):
    return f"redis:0:{key}".encode().hex()


def head_of(key):
    return bytes.fromhex(cluster.ctl(f"get --hex {row_of(key)}"))


def has_field_ttls(key):
    return head_of(key)[0] >= 0x80


def volatile(key, names, *option):
    return ("HSETEX", key, *option, "FIELDS", len(names), *(word for name in names for word in (name, 1)))


class FieldTtls(unittest.TestCase):
    def put_expired(self, key, count, *kept_ttl):
        """The fields a, b and c remain. The others have expired for a gateway whose time was ahead, but are not purged."""
        writer.pipeline([("DEL", key), ("HSETEX", key, *kept_ttl, "FIELDS", 3, "a", 1, "b", 2, "c", 3),
                         volatile(key, range(count), "PXAT", LATER_MS)])
        head = bytearray(head_of(key))
        struct.pack_into("<Q", head, 33 if kept_ttl else 25, LATER_MS)  # the cutoff (storage/transaction/head.h)
        cluster.ctl_as_gateway(f"put --hex {row_of(key)} {head.hex()}")

    def test_no_read_sees_an_expired_field(self):
        writer("RPUSH", "names", "h")
        for count in (2, 3000):
            self.put_expired("h", count)
            for command, expected in [
                ("HLEN h", 3), ("HGET h 1", None), ("HMGET h 1 a", [None, b"1"]), ("HEXISTS h 1", 0), ("HSTRLEN h 1", 0),
                ("HKEYS h", b"a b c".split()), ("HGETALL h", b"a 1 b 2 c 3".split()), ("HTTL h FIELDS 2 1 a", [-2, -1]), ("TTL h", -1),
                ("HSCAN h 0 COUNT 5000 MATCH [a0-9]*", [b"0", [b"a", b"1"]]), ("SORT_RO names ALPHA GET *->1 GET *->a", [None, b"1"]),
            ]:
                self.assertEqual(viewer(*command.split()), expected, command)
            self.assertEqual(writer.pipeline([("RESTORE", "dumped", 0, viewer("DUMP", "h"), "REPLACE"), ("HLEN", "dumped")]), ["OK", 3])
            for wanted in (1, 2, 3, -2, -9):
                samples = viewer.pipeline([("HRANDFIELD", "h", wanted)] * 60)
                self.assertEqual({len(set(sample) if wanted > 0 else sample) for sample in samples}, {abs(wanted)})
                self.assertEqual(set().union(*samples), {b"a", b"b", b"c"})

    def test_a_listing_reads_few_pages_of_expired_fields(self):
        self.put_expired("few", 20_000, "PXAT", LATER_MS + 1)
        with new_gateway() as cold, connect(cold, "view") as client:
            self.assertEqual(client("HGETALL", "few"), b"a 1 b 2 c 3".split())
            self.assertEqual(set(client("HRANDFIELD", "few", 3)), {b"a", b"b", b"c"})
            self.assertIn(client("HRANDFIELD", "few"), {b"a", b"b", b"c"})
            rows = cold.metric("row_read_total")
            client("HSCAN", "few", 0, "COUNT", 30_000)
            self.assertLess(rows, cold.metric("row_read_total") / 2)

    def test_no_write_revives_an_expired_field(self):
        self.put_expired("source", 600)
        for command, expected, length in [
            ("HSET w 1 x", 1, 4), ("HSETNX w 1 x", 1, 4), ("HINCRBY w 1 5", 5, 4), ("HSETEX w KEEPTTL FIELDS 1 1 x", 1, 4),
            ("HSETEX w FXX FIELDS 1 1 x", 0, 3), ("HPERSIST w FIELDS 1 1", [-2], 3), ("HEXPIRE w 9 FIELDS 1 1", [-2], 3),
            ("HGETEX w PERSIST FIELDS 1 1", [None], 3), ("HGETDEL w FIELDS 2 1 a", [None, b"1"], 2), ("HDEL w 1 a b c", 3, 0),
        ]:
            replies = writer.pipeline([("COPY", "source", "w", "REPLACE"), command.split(), ("HLEN", "w"), ("EXISTS", "w")])
            self.assertEqual(replies, [1, expected, length, length > 0], command)

    def test_a_hash_expires_with_its_last_field(self):
        writer(*volatile("last", "ab", "PXAT", LATER_MS))
        self.assertEqual(writer.pipeline([("TTL", "last"), ("HEXPIRETIME", "last", "FIELDS", 1, "a")]), [-1, [LATER_MS // 1000]])
        writer("HPERSIST", "last", "FIELDS", 2, "a", "b")
        self.assertEqual((cluster.ctl("ttl redis:0:last"), has_field_ttls("last")), ("never", False))
        size = viewer("DBSIZE")
        with new_gateway() as brief, connect(brief, "app") as client:
            client("HPEXPIRE", "last", 200, "FIELDS", 2, "a", "b")
        await_value(lambda: viewer("EXISTS", "last"), 0)
        self.assertEqual(viewer("KEYS", "last"), [])
        await_value(lambda: (viewer("DBSIZE"), cluster.ctl("ls redis:0:last")), (size - 1, ""))

    def test_fields_are_purged_after_their_gateway_has_exited(self):
        with new_gateway() as brief, connect(brief, "app") as client:
            client.pipeline([command for key, count in (("small", 1), ("read", 1), ("large", 2000))
                             for command in (("HSET", key, "a", 1), volatile(key, range(count), "PX", 500))])
        await_value(lambda: viewer("HLEN", "large"), 1)
        self.assertIsNone(writer("HGET", "read", 0))
        head = head_of("read")
        self.assertTrue(head[0] < 0x80 or operator.le(*struct.unpack_from("<9xQ8xQ", head)), "the deadline is after the cutoff")
        with new_gateway("--sweep-interval=100ms") as sweeping, connect(sweeping, "app"):
            await_value(lambda: [has_field_ttls(key) for key in ("small", "large")], [False, False])
        self.assertEqual(viewer("HGETALL", "large"), [b"a", b"1"])

    def test_events(self):
        self.assertEqual(writer("CONFIG", "SET", "notify-keyspace-events", "KA"), "OK")
        self.addCleanup(writer, "CONFIG", "SET", "notify-keyspace-events", "")
        subscriber = self.enterContext(connect(gateway, "view"))
        subscriber("SUBSCRIBE", "__keyspace@0__:e")
        for command, events in [
            ("HSETEX e EX 9999 FIELDS 3 a 1 b 2 c 3", "hset hexpire"), ("HPERSIST e FIELDS 1 a", "hpersist"), ("HEXPIRE e 0 FIELDS 1 a", "hdel"),
            ("HPEXPIRE e 50 FIELDS 1 b", "hexpire hexpired"), ("HPEXPIRE e 50 FIELDS 1 c", "hexpire hexpired del"),
        ]:
            writer(*command.split())
            self.assertEqual([subscriber.read()[2].decode() for _ in events.split()], events.split(), command)

    def test_a_full_quota_allows_expiry_and_counting(self):
        writer.pipeline([("HSET", "full:h", "a", "x" * 300_000, "b", 1), ("PFADD", "full:hll", 1, 2), ("SET", "full:s", "x" * 300_000)])
        self.assertEqual([viewer("PFCOUNT", "full:hll") for _ in range(2)], [2, 2])
        cluster.ctl("quota set --prefix=redis:0:full: --bytes=200KiB")
        await_value(lambda: "quota" in str(writer("APPEND", "full:more", 1)), True)
        self.assertEqual([writer("PFCOUNT", "full:hll"), writer("HPEXPIRE", "full:h", 1, "FIELDS", 1, "a")], [2, [1]])
        await_value(lambda: has_field_ttls("full:h"), False)
        self.assertEqual(viewer("HKEYS", "full:h"), [b"b"])


if __name__ == "__main__":
    unittest.main()
