"""Keyspace notifications between two gateways of a secure cluster with two groups."""
import time
import unittest

from page_rows import MeteredGateway
from redis_gateway import Error, Gateway, Redis
from secured_cluster import SecuredCluster
from waiting import eventually

SETTING = "notify-keyspace-events"
GRANTS = {"zero": "readwrite redis:0:", "shop": "readwrite redis:0:shop:", "sensor": "write redis:0:shop:",
          "viewer": "read redis:0:", "leaver": "read redis:0:", "spring": "readwrite redis:1:", "other": "readwrite redis:2:"}


def setUpModule():
    global cluster, near, far, tokens
    cluster = unittest.enterModuleContext(SecuredCluster(groups=(1, 1), authorization=True))
    tokens = cluster.add_users(GRANTS)
    near, far = (unittest.enterModuleContext(MeteredGateway(cluster)) for _ in range(2))


def take(subscriber, count):
    """Returns (key, event) for the next messages of keyspace channels."""
    return [(channel.partition(b":")[2].decode(), event.decode()) for *_, channel, event in (subscriber.read() for _ in range(count))]


class Notifications(unittest.TestCase):
    def setUp(self):
        self.client = self.connect("zero")
        self.assertEqual(self.client("CONFIG", "SET", SETTING, "KAm"), "OK")

    def connect(self, user, gateway=None, database=0):
        client = self.enterContext((gateway or near).client())
        self.assertEqual(client.pipeline([("AUTH", tokens[user]), ("SELECT", database)]), ["OK", "OK"])
        return client

    def subscribe(self, user, pattern):
        client = self.connect(user, far)
        self.assertEqual(client("PSUBSCRIBE", pattern), [b"psubscribe", pattern.encode(), 1])
        return client

    def test_an_application_configures_only_its_database(self):
        writer = self.connect("spring", far, 1)
        writer("SET", "earlier", 1)  # its gateway now has a lease on the old value
        expired, deleted = (self.subscribe("spring", f"__keyevent@*__:{event}") for event in ("expired", "del"))
        self.assertEqual(self.connect("spring")("CONFIG", "SET", SETTING, "Egx"), "OK")
        writer("DEL", "earlier")
        self.assertEqual(deleted.read()[2:], [b"__keyevent@1__:del", b"earlier"])
        with Gateway(cluster) as departing:
            self.assertEqual([self.connect(user, departing)("CONFIG", "GET", SETTING)[1] for user in ("spring", "shop")], [b"gxE", b"AKm"])
            self.connect("spring", departing, 1)("SET", "session", 1, "PX", 300)
        self.assertEqual(expired.read()[2:], [b"__keyevent@1__:expired", b"session"])
        self.assertEqual(writer.pipeline([("KEYS", "*"), ("DBSIZE",), ("RANDOMKEY",), ("FLUSHDB",)]), [[], 0, None, "OK"])
        self.assertEqual(writer("CONFIG", "GET", SETTING)[1], b"gxE")
        for user in "shop", "viewer":
            self.assertIn("NOPERM", self.connect(user)("CONFIG", "SET", SETTING, "").text)
            self.assertEqual(self.connect(user)("CONFIG", "SET", SETTING, "mAK"), "OK")

    def test_the_setting_has_the_syntax_of_redis(self):
        with Redis() as redis, redis.client() as theirs:
            commands = [command for value in ("Q", "mnEA", "") for command in (("CONFIG", "SET", SETTING, value), ("CONFIG", "GET", SETTING))]
            self.assertEqual(self.connect("other").pipeline(commands), theirs.pipeline(commands))

    def test_a_subscriber_learns_only_of_readable_keys(self):
        shop, stranger = (self.subscribe(user, "__keyspace@*__:*{t}") for user in ("shop", "other"))
        self.client.pipeline([("SET", "secret{t}", 1, "PX", 1), ("MSET", "bank{t}", 1, "shop:a{t}", 1)])
        self.assertIsNone(self.connect("viewer")("GET", "shop:none{t}"))
        self.assertEqual(self.connect("sensor")("SET", "shop:b{t}", 1), "OK")
        self.connect("shop")("PEXPIRE", "shop:b{t}", 50)
        self.assertEqual(take(shop, 4), [("shop:a{t}", "set"), *(("shop:b{t}", event) for event in ("set", "expire", "expired"))])
        self.assertEqual(stranger("PING"), [b"pong", b""])

    def test_a_revoked_subscriber_is_disconnected(self):
        subscriber = self.subscribe("leaver", "__keyspace@0__:none")
        cluster.ctl("user revoke-role leaver leaver")
        self.assertRaises(ConnectionError, subscriber.read)

    def test_a_key_expires_once_whatever_finds_it(self):
        """The delays cover an overdue head, an expired row that is still stored, and a removed one."""
        subscriber = self.subscribe("zero", "__keyspace@0__:race*")
        finders = {("DEL",): [], ("SET", 1): ["set"], ("INCR",): ["incrby"]}
        for number in range(36):
            (name, *arguments), events = list(finders.items())[number % 3]
            key = f"race{number}" + ("", "{", "\0}", "x" * 3900)[number % 4]
            self.client("SET", key, 1, "PX", 1)
            time.sleep(0.003 + (number / 100) ** 3)
            self.client(name, key, *arguments)
            self.client("APPEND", key, 1)
            self.assertEqual(take(subscriber, 4 + len(events)), [(key, each) for each in ("set", "expire", "expired", *events, "append")])

    def test_the_last_field_of_a_hash_expires(self):
        subscriber = self.subscribe("zero", "__keyspace@0__:fields")
        self.client.pipeline([("HSET", "fields", "f", 1), ("HPEXPIRE", "fields", 200, "FIELDS", 1, "f")])
        self.assertEqual([event for _, event in take(subscriber, 4)], ["hset", "hexpire", "hexpired", "del"])

    def test_misses(self):
        commands = [("GET", "m1"), ("MGET", "m1", "m2", "m1"), ("TTL", "m1"), ("OBJECT", "REFCOUNT", "m1"), ("DEL", "m1"), ("LPOP", "m1"),
                    ("GETDEL", "m2"), ("COPY", "m1", "m2"), ("SUNIONSTORE", "m3", "m1", "m2"), ("GETSET", "m1", 1), ("GET", "m1"), ("DEL", "m1")]
        commands = [[f"{{miss}}{word}" if str(word)[0] == "m" else word for word in command] for command in commands]
        ours = self.subscribe("zero", "__keyspace@0__:{miss}*")
        with Redis(f"--{SETTING}", "KAm") as redis, redis.client() as client, redis.client() as theirs:
            theirs("PSUBSCRIBE", "*")
            self.assertEqual([self.client(*command) for command in commands], client.pipeline(commands))
            self.assertEqual(take(ours, 12), take(theirs, 12))

    def test_misses_and_new_keys_of_further_commands(self):
        lines = ("PFCOUNT {n}a", "PFMERGE {n}b {n}a", "DUMP {n}c", "GEOPOS {n}d x", "GEORADIUS {n}e 0 0 1 m", "XACK {n}f g 1",
                 "GEOSEARCHSTORE {n}b {n}g FROMLONLAT 0 0 BYRADIUS 1 m", "XPENDING {n}h g", "XCLAIM {n}i g c 0 1", "XAUTOCLAIM {n}j g c 0 0",
                 "XREADGROUP GROUP g c STREAMS {n}k >", "XINFO STREAM {n}l", "XSETID {n}m 1", "XGROUP CREATE {n}s g 0 MKSTREAM",
                 "XREADGROUP GROUP g c STREAMS {n}s >", "GEOADD {n}t 1 1 a", "GEORADIUS {n}t 1 1 1 km STORE {n}u", "FCALL add 1 {n}v",
                 "MULTI", "SET {n}t 1", "SELECT 9", "SET {n}t 1", "SET {n}u 1", "EXEC")
        cluster.ctl("user add admin --role=admin")
        tokens["admin"] = cluster.ctl("user token admin")
        cluster.await_rules()

        def events(client, subscriber):
            client("FUNCTION", "LOAD", "#!lua name=n\nredis.register_function('add', function(k) redis.call('PFADD', k[1], 1) end)")
            client.pipeline([("CONFIG", "SET", SETTING, "KAmn"), ("SELECT", 8)])
            subscriber("PSUBSCRIBE", "__keyspace@[89]__:*")
            for line in lines:
                client(*line.split())
            for key in "{n}u", "{n}end":
                client("RESTORE", key, 0, client("DUMP", "{n}t"), "REPLACE")
            return list(iter(lambda: take(subscriber, 1)[0], ("{n}end", "restore")))

        admin = self.connect("admin")
        self.addCleanup(admin, "CONFIG", "SET", SETTING, "")
        with Redis() as redis, redis.client() as client, redis.client() as theirs:
            self.assertEqual(events(admin, self.connect("admin", far)), events(client, theirs))

    def test_a_key_expires_although_its_row_has_lost_time(self):
        subscriber = self.subscribe("zero", "__keyspace@0__:restored*")
        for name, deadline_ms in ("restored1", 1), ("restored2", int(time.time() * 1000) + 1000):
            head = b"\x11" + deadline_ms.to_bytes(8, "little") + b"\x011"
            cluster.ctl_as_gateway(f"put --hex --ttl=1h {f'redis:0:{name}'.encode().hex()} {head.hex()}")
        with Gateway(cluster, "--sweep-interval=100ms") as sweeping:
            self.connect("zero", sweeping)
            self.assertCountEqual(take(subscriber, 2), [("restored1", "expired"), ("restored2", "expired")])

    def test_a_transaction_keeps_its_order_across_groups(self):
        subscriber = self.subscribe("zero", "__keyspace@0__:order*")
        for count in 40, 1500:
            keys = [f"order{number * 7 % (count // 2)}" for number in range(count)]
            timeouts = far.metric("event_incomplete_commit_total")
            self.client.pipeline([("MULTI",), *(("INCR", key) for key in keys), ("EXEC",)])
            received = [key for key, _ in take(subscriber, count)]
            self.assertCountEqual(received, keys)
            self.assertTrue(received == keys or far.metric("event_incomplete_commit_total") > timeouts)

    def test_a_full_quota_allows_removals_and_reports_no_refused_write(self):
        self.client("RPUSH", "full:{q}list", *["x" * 1000] * 300)
        cluster.ctl("quota set --prefix=redis:0:full: --bytes=200KiB")
        eventually(lambda: isinstance(self.client("APPEND", "full:{q}more", 1), Error))
        subscriber = self.subscribe("zero", "__keyspace@0__:full:{q}l*")
        self.assertIn("quota", self.client("SET", "full:{q}late", 1).text)
        self.assertEqual([self.client(name, "full:{q}list") for name in ("LPOP", "DEL")], [b"x" * 1000, 1])
        self.assertEqual([event for _, event in take(subscriber, 2)], ["lpop", "del"])


if __name__ == "__main__":
    unittest.main()
