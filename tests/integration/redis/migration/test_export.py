"""`shardkv-redis export` and SYNC, checked by loading the file into Redis."""
import subprocess
import unittest
from pathlib import Path
from unittest import mock

from exports import ExportTest
from page_rows import ELEMENTS, await_value, put_exported_rows
from redis_gateway import Redis

LEFTOVERS = Path(__file__).resolve().parents[3] / "compat/released/0.3.0/redis_leftovers.jsonl.gz"
LIBRARY = "#!lua name=lib\nredis.register_function('f', function() return 7 end)"


class Export(ExportTest):
    def test_every_type_arrives(self):
        pairs = [word for pair in enumerate(ELEMENTS) for word in pair]
        strings = [f"key:{i}" for i in range(1000)]
        self.write(("FUNCTION", "LOAD", LIBRARY), ("SET", "", ""), ("SET", b"a\0b", 1, "EX", 9999), ("SET", "gone", 1, "PX", 1),
                   ("RPUSH", "list", *ELEMENTS * 40), ("SET", b"list\0", b"ab" * 800_000), ("SADD", "{set", *ELEMENTS), ("HSET", "hash", *pairs),
                   ("ZADD", "zset", *pairs), ("HDEL", "hash", 3), ("PFADD", "hll", *ELEMENTS), *(("SET", key, key) for key in strings),
                   ("SELECT", 12), *(("XADD", "x", "*", "a", element) for element in ELEMENTS), ("XGROUP", "CREATE", "x", "g", 0),
                   ("XREADGROUP", "GROUP", "g", "c", "COUNT", 200, "STREAMS", "x", ">"), ("SELECT", 0))
        self.assertEqual(self.export(), "")
        redis = self.load()
        for command in (("KEYS", "*"), ("SMEMBERS", "{set")):
            self.assertCountEqual(redis(*command), self.client(*command))
        for command in (("FCALL", "f", 0), ("MGET", "", b"a\0b", b"list\0", *strings), ("PEXPIRETIME", b"a\0b"), ("LRANGE", "list", 0, -1),
                        ("HMGET", "hash", *range(300)), ("ZRANGE", "zset", 0, -1, "WITHSCORES"), ("PFCOUNT", "hll"), ("SELECT", 12),
                        ("XRANGE", "x", "-", "+"), ("XINFO", "GROUPS", "x"), ("XPENDING", "x", "g")):
            self.assertTrue(redis(*command) == self.client(*command), command[:2])

    def test_standard_clients_get_the_same_file(self):
        self.write(("FUNCTION", "LOAD", LIBRARY), ("SET", "a", 1))
        self.export()
        expected = self.path.read_bytes()
        self.client.send("SYNC")
        self.assertEqual(self.client.file.read().lstrip(), b"$%d\r\n%s" % (len(expected), expected))
        for flag, value in (("--functions-rdb", None), ("--rdb", b"1")):
            subprocess.run(["redis-cli", "-h", "127.0.0.1", "-p", str(self.gateway.port), flag, self.path], check=True, capture_output=True)
            self.assertEqual(self.load().pipeline([("FCALL", "f", 0), ("GET", "a")]), [7, value])
        self.assertEqual(self.path.read_bytes(), expected)

    def test_a_replica_is_refused_and_keeps_its_data(self):
        with Redis() as redis, redis.client() as replica:
            replica.pipeline([("SET", "own", 1), ("REPLICAOF", "127.0.0.1", self.gateway.port)])
            await_value(lambda: "with an error: ERR shardkv-redis cannot have replicas" in redis.log(), True, 0.02)
            self.assertEqual(replica("GET", "own"), b"1")

    def test_field_ttls_are_dropped_only_on_request(self):
        self.write(("HSET", "h", "a", 1, "b", 2), ("HEXPIRE", "h", 9999, "FIELDS", 1, "a"))
        self.assertIn("field TTLs of the hash 'h'", self.export("--format=redis-7.0", code=1))
        self.assertEqual(list(self.path.parent.iterdir()), [])
        self.assertIn("needs Redis 7.4", self.export())
        self.assertEqual(self.path.read_bytes()[:9], b"REDIS0012")
        self.assertIn("lost their TTLs: 1", self.export("--format=no-field-ttls"))
        self.assertEqual(self.load()("HLEN", "h"), 2)

    def test_a_failed_write_keeps_the_previous_file(self):
        self.write(("SADD", "set", *ELEMENTS))
        self.path.write_text("previous")
        self.assertIn("cannot write", self.export(code=1, wrapper=("prlimit", "--fsize=100")))
        self.assertEqual([path.read_text() for path in self.path.parent.iterdir()], ["previous"])

    def test_bad_arguments(self):
        self.assertIn("valkey-9", self.export("--format=json", code=2))
        with Redis() as redis, mock.patch.object(self.gateway, "port", redis.port):
            self.assertIn("not a shardkv gateway", self.export(code=1))
        self.path.mkdir()
        self.assertIn("not a regular file", self.export(code=1))
        self.path /= "missing/dump.rdb"
        self.assertIn("No such file", self.export(code=1))

    def test_intents_and_claims_are_resolved(self):
        self.write(("SET", "claimed", "value"))
        put_exported_rows(self.cluster, LEFTOVERS)
        self.cluster.ctl_as_gateway("append", "redis:0:claimed", "twelve bytes").check_returncode()
        self.export()
        keys = [f"{name}:{i:04}" for name in ("aborted", "committed") for i in range(1500)]
        self.assertEqual(self.load().pipeline([("MGET", *keys), ("LRANGE", "committed:list", 0, -1), ("GET", "claimed"), ("DBSIZE",)]),
                         [[b"old"] * 750 + [None] * 750 + [b"new"] * 1500, ELEMENTS, b"value", 2252])


if __name__ == "__main__":
    unittest.main()
