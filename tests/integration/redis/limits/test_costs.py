"""Costs that must not grow with the wrong thing: a script's round trips, a small change's log, and pattern matching."""
import json
import random
import unittest

from cluster import Cluster, wait_until
from page_rows import MeteredGateway, await_value
from redis_gateway import BIN_DIR, free_ports
from server_checks import metric

IDS = [str(number) for number in random.Random(1).sample(range(10**6), 2000)]
KEYS = [f"item:{name}:data" for name in IDS]
LOOPS = {
    "KEYS": "local t = redis.call('KEYS', 'item:*') for i = 1, #t do use(t[i]) end",
    "SCAN": "local at = '0' repeat local page = redis.call('SCAN', at, 'MATCH', 'item:*') at = page[1] "
            "for i = 1, #page[2] do use(page[2][i]) end until at == '0'",
    "SMEMBERS": "for _, id in ipairs(redis.call('SMEMBERS', 'set')) do use('item:' .. id .. ':data') end",
    "LRANGE": "local t = redis.call('LRANGE', 'list', 0, -1) for i = #t, 1, -1 do use(t[i]) end",
    "HGETALL": "local t = redis.call('HGETALL', 'hash') for i = 1, #t, 2 do use(t[i + 1]) end",
    "ARGV": "local i = 1 while ARGV[i] do use(ARGV[i]) i = i + 1 end",
    "cjson": "for _, id in pairs(cjson.decode(redis.call('GET', 'json'))) do use(('item:%d:data'):format(id)) end",
    "few unpacked": "for i = 1, #ARGV, 4 do use(unpack(ARGV, i, i + 3)) end",
    "all unpacked": "use(unpack(ARGV))",
    "coroutine": "coroutine.wrap(function() for i = 1, #ARGV do pcall(use, ARGV[i]) end end)()",
}


def setUpModule():
    global cluster, gateway, other, replica_metrics_port
    cluster = unittest.enterModuleContext(Cluster(BIN_DIR, groups=()))
    [replica_metrics_port] = free_ports(1)
    cluster.new_group(1)[0].start(f"--metrics=127.0.0.1:{replica_metrics_port}")
    cluster.join(1, seconds=20)
    gateway, other = (unittest.enterModuleContext(MeteredGateway(cluster)) for _ in range(2))


def flatten(pairs):
    return [word for pair in pairs for word in pair]


class CostTest(unittest.TestCase):
    def setUp(self):
        self.client = self.enterContext(gateway.client())


class Scripts(CostTest):
    def setUp(self):
        super().setUp()
        self.assertEqual(self.client("MSET", *flatten(zip(KEYS, IDS))), "OK")

    def run_loop(self, loop, command="EXISTS"):
        script = f"local sum = 0 local function use(...) sum = sum + redis.call('{command}', ...) end {loop} return sum"
        before = gateway.metric("script_wait_total")
        reply = self.client("EVAL", script, 0, *KEYS)
        self.assertLess(gateway.metric("script_wait_total") - before, len(KEYS) / 40)
        return reply

    def test_loops_over_keys_share_round_trips(self):
        self.client.pipeline([("SADD", "set", *IDS), ("RPUSH", "list", *KEYS), ("HSET", "hash", *flatten(enumerate(KEYS))),
                              ("SET", "json", json.dumps(list(map(int, IDS))))])
        for name, loop in LOOPS.items():
            with self.subTest(name):
                self.assertEqual(self.run_loop(loop), len(KEYS))
        self.assertEqual(self.run_loop("for i = 1, 2000 do use('absent:' .. i) end"), 0)
        self.assertEqual(self.run_loop(LOOPS["ARGV"], "GET"), sum(map(int, IDS)))
        self.assertEqual(self.run_loop(LOOPS["KEYS"], "DEL"), len(KEYS))
        self.assertEqual(self.client("KEYS", "item:*"), [])

    def test_predicted_keys_respect_deadlines_and_the_scripts_own_writes(self):
        overdue = b"\x11" + (1).to_bytes(8, "little") + b"\x011"
        cluster.ctl_as_gateway("put", "--hex", f"redis:0:{KEYS[50]}".encode().hex(), overdue.hex()).check_returncode()
        cluster.ctl_as_gateway("put", f"redis:0:{KEYS[100]}", "corrupt, but unused").check_returncode()
        self.assertEqual(self.run_loop("for i, key in ipairs(ARGV) do use(key) if i == 100 then break end end"), 99)
        loop = "for i = 1, 40, 2 do use(ARGV[i]) redis.call('SET', ARGV[i + 1], 0) use(ARGV[i + 1]) end"
        self.assertEqual(self.run_loop(loop, "GET"), sum(map(int, IDS[:40:2])))


class Collections(CostTest):
    def test_small_changes_to_large_collections_log_little(self):
        members = [f"user:{number}" for number in range(20000)]
        self.client.pipeline([("ZADD", "z", *flatten(enumerate(members))), ("HSET", "h", *flatten((name, 0) for name in members)),
                              ("SADD", "s", *members), ("RPUSH", "l", *members),
                              ("EVAL", "for i = 1, 20000 do redis.call('XADD', 'x', i, 'a', i) end", 0)])
        numbers = random.Random(1).sample(range(1, 19000), 30)
        changes = ("ZINCRBY z 5000 user:{}", "HINCRBY h user:{} 1", "SREM s user:{}", "SADD s new:{}", "LSET l {} new",
                   "LMOVE l l LEFT RIGHT", "XADD x MAXLEN 20000 * a {}")
        for change in changes:
            with self.subTest(change):
                self.client(*change.format(19500).split())  # the first one moves the root out of the head
                before = metric(replica_metrics_port, "shardkv_wal_write_bytes_total")
                for number in numbers:
                    self.assertIsInstance(self.client(*change.format(number).split()), int | str | bytes)
                self.assertLess((metric(replica_metrics_port, "shardkv_wal_write_bytes_total") - before) / len(numbers), 1200)
        await_value(lambda: gateway.metric("sweep_queued_bytes"), 0)
        with other.client() as reader:
            self.assertEqual(reader("ZMSCORE", "z", *(members[n] for n in numbers)), [b"%d" % (n + 5000) for n in numbers])
            self.assertEqual(reader("HVALS", "h").count(b"1"), len(numbers) + 1)
            self.assertEqual(reader("LRANGE", "l", 0, -1).count(b"new"), len(numbers) + 1)


class Patterns(CostTest):
    def test_a_message_is_compared_only_with_patterns_that_share_its_prefix(self):
        related = [b"*", b"n?ws:1", b"news:*", b"news:[0-9]", b"news:1", b"news:?x"]
        subscribers = [self.enterContext(server.client()) for server in (gateway, other)]
        for subscriber in subscribers:
            patterns = [*related, "news:12*", *(f"room:{number}:*" for number in range(500))]
            subscriber.send("PSUBSCRIBE", *patterns)
            for _ in patterns:
                subscriber.read()
        wait_until(lambda: self.client("PUBLISH", "news:1", "early") == 10, "the other gateway's patterns are counted")
        self.client("PUBLISH", "end", "")
        for subscriber in subscribers:
            while subscriber.read()[2] != b"end":
                pass
        before = gateway.metric("pattern_check_total")
        self.assertEqual(self.client("PUBLISH", "news:1", "text"), 10)
        for subscriber in subscribers:
            self.assertCountEqual([subscriber.read()[1] for _ in range(5)], related[:5])
        # The gateway counts its own and the other's subscribers, and delivers the message.
        self.assertLessEqual(gateway.metric("pattern_check_total") - before, 3 * len(related))


if __name__ == "__main__":
    unittest.main()
