"""WATCH notices every change of an absent key, and its placeholder is invisible to clients."""
import time
import unittest
from concurrent.futures import ThreadPoolExecutor

from cluster import wait_until
from redis_gateway import BIN_DIR, Gateway
from two_groups import TwoGroups


def commits(client):
    return client.pipeline([["MULTI"], ("SET", "data", 1), ["EXEC"]])[-1] == ["OK"]


class WatchAbsent(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(TwoGroups(BIN_DIR))
        cls.gateways = [cls.enterClassContext(Gateway(cls.cluster)) for _ in range(2)]

    def setUp(self):
        self.first, self.second = (self.enterContext(gateway.client()) for gateway in self.gateways)
        self.first("FLUSHALL")

    def test_a_short_lived_key_of_another_gateway_fails_exec(self):
        for commands in (["SET k 1", "DEL k"], ["RPUSH k 1", "LPOP k"], ["SET k 1 PX 1"], ["SET k 1", "FLUSHDB"],
                         ["MULTI", "SET k 1", "DEL k", "EXEC"], ["SET k 1", "DEL k", "WATCH k", "UNWATCH"]):
            with self.subTest(commands):
                self.first("WATCH", "k")
                for command in commands:
                    self.second(*command.split())
                wait_until(lambda: not self.second("EXISTS", "k"), "the key is absent again")
                self.assertFalse(commits(self.first))

    def test_other_commands_neither_see_nor_disturb_the_watch(self):
        self.first("WATCH", "k", *range(600))
        for command, expected in [("GET k", None), ("EXISTS k", 0), ("PTTL k", -2), ("DEL k", 0), ("SET k 1 XX", None), ("KEYS *", []),
                                  ("DBSIZE", 0), ("RANDOMKEY", None), ("WATCH k", "OK"), ("FLUSHALL", "OK")]:
            self.assertEqual(self.second(*command.split()), expected, command)
        self.assertNotIn(b"db0", self.second("INFO", "keyspace"))
        self.cluster.migrate(0)
        self.cluster.kill_leader(1)
        self.assertTrue(commits(self.first))

    def test_a_new_key_inherits_no_ttl(self):
        for command in ("INCR a", "SET b 1 KEEPTTL", "RPUSH c 1", "APPEND d 1"):
            key = command.split()[1]
            self.first("WATCH", key)
            self.second(*command.split())
            self.assertEqual(self.second("PTTL", key), -1)
            self.assertNotRegex(self.cluster.ctl("ttl", f"redis:0:{key}").stdout, r"\d")

    def test_watch_replaces_a_placeholder_that_is_about_to_expire(self):
        head = b"\x19" + (1).to_bytes(8, "little") + b"\x08" + (2).to_bytes(8, "little")
        self.cluster.ctl_as_gateway("put", "--hex", "--ttl=1m", b"redis:0:old".hex(), head.hex()).check_returncode()
        self.first("WATCH", "old")
        self.assertGreater(int(self.cluster.ctl("ttl", "redis:0:old").stdout), 5 * 60_000)
        self.assertTrue(commits(self.first))

    def test_an_expired_head_that_an_import_holds_serves_as_a_placeholder(self):
        head = b"\x19" + int(time.time() * 1000 - 1000).to_bytes(8, "little") + b"\x011"
        self.cluster.ctl_as_gateway("put", "--hex", b"redis:0:held".hex(), head.hex()).check_returncode()
        self.first("WATCH", "held")
        self.assertTrue(commits(self.first))
        self.first("WATCH", "held")
        self.second("SET", "held", 1)
        self.second("DEL", "held")
        self.assertFalse(commits(self.first))

    def test_a_set_that_races_with_a_placeholder_sends_new(self):
        self.first("CONFIG", "SET", "notify-keyspace-events", "Kgn")
        self.addCleanup(self.first, "CONFIG", "SET", "notify-keyspace-events", "")
        listener = self.enterContext(self.gateways[1].client())
        listener("SUBSCRIBE", "__keyspace@0__:raced")
        slow_set = ["MSET", "raced", 1, *(word for number in range(5000) for word in (f"{{other}}{number}", 1))]
        pool = self.enterContext(ThreadPoolExecutor(1))
        for delay_ms in range(0, 40, 4):
            self.first("SET", "raced", 1)
            reply = pool.submit(self.first, *slow_set)
            time.sleep(delay_ms / 1000)
            self.second("DEL", "raced")
            self.second("WATCH", "raced")
            self.second("UNWATCH")
            self.assertEqual(reply.result(), "OK")
            for _ in range(1 + self.second("DEL", "raced")):
                self.assertEqual(listener.read()[2], b"new")
                self.assertEqual(listener.read()[2], b"del")

    def test_watch_works_at_a_full_quota(self):
        self.first("SET", "{full}a", "x" * 4000)
        self.cluster.ctl("quota", "set", "--prefix=redis:0:{full}", "--bytes=1KiB").check_returncode()
        wait_until(lambda: "OOM" in str(self.first("APPEND", "{full}a", "x")), "the quota is full")
        self.assertEqual(self.first("WATCH", "{full}k"), "OK")
        self.assertNotEqual(self.cluster.ctl("ttl", "redis:0:{full}k").returncode, 0)
        self.cluster.ctl("quota", "set", "--prefix=redis:0:{full}", "--bytes=1GiB").check_returncode()
        wait_until(lambda: self.second("WATCH", "{full}k") and self.cluster.ctl("ttl", "redis:0:{full}k").returncode == 0,
                   "another client has a placeholder")
        self.assertTrue(commits(self.first))

    def test_a_placeholder_causes_no_event_or_invalidation(self):
        self.first("CONFIG", "SET", "notify-keyspace-events", "KA")
        self.addCleanup(self.first, "CONFIG", "SET", "notify-keyspace-events", "")
        listener, tracker = (self.enterContext(self.gateways[1].client()) for _ in range(2))
        listener("PSUBSCRIBE", "__keyspace@0__:{quiet}*")
        self.second("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "{quiet}", "REDIRECT", tracker("CLIENT", "ID"))
        tracker("SUBSCRIBE", "__redis__:invalidate")
        self.first("WATCH", "{quiet}k")
        self.cluster.ctl_as_gateway("touch", "redis:0:{quiet}k", "1ms").check_returncode()
        wait_until(lambda: self.cluster.ctl("ttl", "redis:0:{quiet}k").returncode != 0, "the placeholder has expired")
        self.first("SET", "{quiet}k", 1, "XX")
        self.first("SET", "{quiet}last", 1, "PX", 500)
        self.assertEqual([listener.read()[2:] for _ in range(3)],
                         [[b"__keyspace@0__:{quiet}last", event] for event in (b"set", b"expire", b"expired")])
        self.assertEqual(tracker.read()[2], [b"{quiet}last"])
        self.assertFalse(commits(self.first))


if __name__ == "__main__":
    unittest.main()
