"""With a million members, a point operation reads a few rows, and DEL reads one."""
import unittest

from cluster import Cluster
from page_rows import MeteredGateway, await_value, list_rows
from redis_gateway import BIN_DIR, Gateway

COUNT = 1_000_000
MIDDLE = COUNT // 2
MEMBER = b"member:%d" % MIDDLE
# A tree has up to three levels of pages here, and a change may also read a neighbor.
PATH_ROWS = 4
NO_PASSES = "--sweep-interval=24h"


def setUpModule():
    global cluster
    cluster = unittest.enterModuleContext(Cluster(BIN_DIR))


def members():
    return (b"member:%d" % i for i in range(COUNT))


class LargeCollections(unittest.TestCase):
    def measure(self, command, expected, rows_max):
        """Uses a new gateway, whose cache is empty."""
        with MeteredGateway(cluster, NO_PASSES) as gateway, gateway.client() as client:
            before = gateway.metric("row_read_total")
            # The oversized key aborts this trial, so that no sweep adds its reads to the count.
            trial = client.pipeline([("MULTI",), command, ("GET", "x" * 5000), ("EXEC",)])
            self.assertEqual(trial[:3], ["OK", "QUEUED", "QUEUED"])
            self.assertIn("too long", trial[3].text)
            rows = gateway.metric("row_read_total") - before
            reply = client(*command)
        print(f"{command[0]}: {rows} rows read", flush=True)
        self.assertEqual(type(reply) if expected is bytes else reply, expected, command)
        self.assertIn(rows, range(1, rows_max + 1), command)

    def check(self, key, fill, length_command, operations, paths=1):
        with Gateway(cluster, NO_PASSES) as gateway, gateway.client(timeout=600) as client:
            for command in fill:
                self.assertIsInstance(client(*command), int)
            client.close()
            gateway.process.terminate()  # gracefully, so that it deletes its garbage
            self.assertEqual(gateway.process.wait(90), 0)
        self.measure((length_command, key), COUNT, 1)
        for name, *arguments, expected in operations:
            self.measure((name, key, *arguments), expected, 1 + paths * PATH_ROWS)
        self.assertGreater(len(list_rows(cluster, "redis:0:" + key)), 1000)
        self.measure(("DEL", key), 1, 1)
        with Gateway(cluster, "--sweep-interval=100ms"):
            await_value(lambda: len(list_rows(cluster, "redis:0:" + key)), 0)

    def test_list(self):
        self.check("list", [("RPUSH", "list", *members())], "LLEN", [
            ("LINDEX", MIDDLE, MEMBER), ("LRANGE", MIDDLE, MIDDLE, [MEMBER]), ("LSET", MIDDLE, "x", "OK"), ("LPOS", "member:3", 3),
            ("LPUSH", "x", COUNT + 1), ("RPOP", b"member:999999"), ("LREM", -1, "member:999990", 1), ("LTRIM", 0, MIDDLE, "OK")])

    def test_hash(self):
        self.check("hash", [("HSET", "hash", *(part for member in members() for part in (member, 7)))], "HLEN", [
            ("HGET", MEMBER, b"7"), ("HINCRBY", MEMBER, 1, 8), ("HSET", "new", 1, 1), ("HDEL", MEMBER, 1), ("HRANDFIELD", bytes)])

    def test_set(self):
        self.check("set", [("SADD", "set", *members())], "SCARD", [
            ("SISMEMBER", MEMBER, 1), ("SADD", "new", 1), ("SREM", MEMBER, 1), ("SRANDMEMBER", bytes), ("SPOP", bytes)])

    def test_sorted_set(self):
        self.check("zset", [("ZADD", "zset", *(part for pair in enumerate(members()) for part in pair))], "ZCARD", [
            ("ZSCORE", MEMBER, b"500000"), ("ZRANK", MEMBER, MIDDLE), ("ZRANGE", MIDDLE, MIDDLE, [MEMBER]), ("ZCOUNT", 1, MIDDLE, MIDDLE),
            ("ZADD", 9, MEMBER, 0), ("ZREM", MEMBER, 1), ("ZPOPMIN", [b"member:0", b"0"])], paths=3)

    def test_stream(self):
        script = "for i = ARGV[1], ARGV[1] + 9999 do redis.call('XADD', KEYS[1], i, 'field', 'value') end return 0"
        self.check("stream", [("EVAL", script, 1, "stream", first) for first in range(1, COUNT, 10000)], "XLEN", [
            ("XRANGE", MIDDLE, MIDDLE, [[b"500000-0", [b"field", b"value"]]]), ("XADD", "*", "a", "b", bytes), ("XDEL", MIDDLE, 1),
            ("XTRIM", "MAXLEN", MIDDLE, MIDDLE)])


if __name__ == "__main__":
    unittest.main()
