"""SCAN, KEYS, DBSIZE, RANDOMKEY and FLUSH, with several gateways and with restricted users."""
import unittest

from redis_gateway import Error, Gateway
from secured_cluster import SecuredCluster
from waiting import eventually

PERMISSIONS = {"shop": ["readwrite redis:0:shop:"], "db0": ["readwrite redis:0:"], "mixed": ["read redis:", "readwrite redis:0:shop:"]}


def setUpModule():
    global cluster, gateway, tokens
    cluster = unittest.enterModuleContext(SecuredCluster(groups=(1, 1), authorization=True))
    for name, permissions in PERMISSIONS.items():
        cluster.ctl(f"role add {name}")
        for permission in permissions:
            cluster.ctl(f"role grant-permission {name} {permission}")
        cluster.ctl(f"user add {name} --role={name}")
    tokens = {name: cluster.ctl(f"user token {name}") for name in PERMISSIONS}
    cluster.await_rules()
    gateway = unittest.enterModuleContext(new_gateway())


def new_gateway():
    return Gateway(cluster, "--allow-anonymous")


class Keyspace(unittest.TestCase):
    def setUp(self):
        self.client = self.enterContext(gateway.client())
        self.assertEqual(self.client("FLUSHALL"), "OK")

    def login(self, user):
        client = self.enterContext(gateway.client())
        self.assertEqual(client("AUTH", tokens[user]), "OK")
        return client

    def create(self, prefix, count):
        keys = [b"%s%04d" % (prefix, number) for number in range(count)]
        self.assertEqual(self.client.pipeline([("SET", key, 1) for key in keys]), ["OK"] * count)
        return keys

    def scan(self, client, *options, cursor=0):
        keys = []
        for _ in range(6):  # enough for 5,000 keys with the default COUNT
            cursor, page = client("SCAN", cursor, *options)
            self.assertLess(int(cursor), 2**53)
            keys += page
            if cursor == b"0":
                return keys
        raise AssertionError("SCAN needs too many calls")

    def atomically(self, *commands):
        return self.client.pipeline([("MULTI",), *commands, ("EXEC",)])[-1]

    def test_a_cursor_outlives_its_gateway_and_can_be_repeated(self):
        keys = self.create(b"k", 2500)
        with new_gateway() as other, other.client() as client:
            cursor, first = client("SCAN", 0)
        self.assertEqual(self.client("DEL", *first), len(first))
        for _ in range(2):
            self.assertEqual(first + self.scan(self.client, cursor=cursor), keys)
        for prefix, expected in (("a", []), ("k2", keys[2000:])):
            self.assertEqual(self.scan(self.client, "MATCH", prefix + "*", cursor=cursor), expected)
        self.assertRegex(self.client("SCAN", int(cursor) + 1).text, "^ERR invalid cursor")
        self.client("SELECT", 1)
        self.assertRegex(self.client("SCAN", cursor).text, "^ERR invalid cursor")

    def test_pages_of_large_values_are_skipped(self):
        keys = [b"", b"big", b"big\0", b"big\0\1", b"big\1"]
        self.client.pipeline([("SET", key, b"x" * (600_000 if key == b"big" else 1)) for key in keys] + [("RPUSH", "list", 1)])
        self.assertEqual(self.scan(self.client, "TYPE", "STRING"), keys)
        self.assertEqual(self.scan(self.client, "TYPE", "list", "COUNT", 2**63 - 1), [b"list"])
        self.assertEqual(self.client("DBSIZE"), 6)

    def test_long_keys_are_listed(self):
        keys = self.create(b"k" * 3996, 100)
        self.assertEqual(self.scan(self.client), keys)

    def test_intents_of_an_abandoned_commit_are_resolved(self):
        string, decision = b"\x01\x01v", b"redis:0:no-decision"
        for key, values in ((b"created", (b"", string)), (b"deleted", (string, b""))):
            intent = bytes([0x0f, len(decision)]) + decision + b"".join(bytes([len(value)]) + value + bytes(8) for value in values)
            cluster.ctl_as_gateway(f"put --hex --ttl=36500d {(b'redis:0:' + key).hex()} {intent.hex()}")
        self.assertEqual(self.client("KEYS", "*"), [b"deleted"])

    def test_a_transaction_lists_its_own_changes(self):
        keys = self.create(b"k", 150)
        changes = [("DEL", keys[0], keys[100]), ("MSET", "a", 1, keys[1], 2, "z", 3), ("COPY", "a", "b", "DB", 1)]
        listed, (cursor, page), size = self.atomically(*changes, ("KEYS", "*"), ("SCAN", 0), ("DBSIZE",))[-3:]
        expected = [b"a", *keys[1:100], *keys[101:], b"z"]
        self.assertCountEqual(listed, expected)
        self.assertCountEqual(page + self.scan(self.client, cursor=cursor), expected)
        self.assertEqual(size, len(expected))

    def test_flush_is_part_of_its_transaction(self):
        self.create(b"k", 2100)
        self.assertIsInstance(self.atomically(("FLUSHALL",), ("SET", "x" * 5000, 1)), Error)
        self.assertEqual(self.client("DBSIZE"), 2100)
        self.assertEqual(self.atomically(("SET", "old", 1), ("FLUSHALL",), ("SET", "new", 1), ("RANDOMKEY",))[-1], b"new")
        self.assertEqual(self.client("KEYS", "*"), [b"new"])

    def test_flushdb_frees_the_pages_of_its_database_only(self):
        self.client.pipeline([("SELECT", 10), ("SET", "kept", 1), ("SELECT", 1), ("SET", "big", b"x" * 100_000)])
        self.assertEqual(self.client("FLUSHDB", "ASYNC"), "OK")
        eventually(lambda: self.assertEqual(cluster.ctl("ls redis:1"), "redis:10:kept"))

    def test_randomkey_reaches_the_whole_database(self):
        self.client("SELECT", 2)  # unswept pages of other tests would shift the ranges
        self.assertIsNone(self.client("RANDOMKEY"))
        keys = self.create(b"k", 700)
        indexes = [keys.index(self.client("RANDOMKEY")) for _ in range(4)]
        self.assertEqual([index // 256 for index in indexes], [0, 1, 2, 0])
        self.client("DEL", *keys[1:])
        self.assertEqual(self.client("RANDOMKEY"), keys[0])

    def test_a_restricted_user_scans_its_prefix(self):
        keys, client = self.create(b"shop:", 150), self.login("shop")
        self.assertEqual(self.scan(client, "MATCH", "shop:*", "TYPE", "string"), keys)
        self.assertRegex(client("SCAN", 0).text, "^NOPERM")
        self.assertRegex(client("SCAN", 7, "MATCH", "shop:*").text, "^ERR invalid cursor")

    def test_flush_replies_with_an_error_only_if_it_deleted_nothing(self):
        keys, client = self.create(b"other:", 3), self.login("mixed")
        self.assertRegex(self.login("db0")("FLUSHALL").text, "^NOPERM")
        self.assertRegex(client("FLUSHDB").text, "^NOPERM")
        self.create(b"shop:", 3)
        self.assertRaises(ConnectionError, client, "FLUSHDB")
        self.assertEqual(self.client("KEYS", "*"), keys)


if __name__ == "__main__":
    unittest.main()
