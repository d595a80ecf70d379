"""A key is gone after its deadline, whatever its row's TTL says, and wrong clocks do not move the deadline."""
import os
import time
import unittest

from cluster import Cluster, wait_until
from page_rows import ELEMENTS, await_value, list_rows
from redis_gateway import BIN_DIR, Gateway

DAY_S = 24 * 3600


def now_ms():
    return int(time.time() * 1000)


def sleep_past(unix_ms):
    wait_until(lambda: now_ms() > unix_ms + 10, "the deadline has passed")


def shifted(environment, seconds):
    return environment | {"LD_PRELOAD": os.path.abspath(f"{BIN_DIR}/../tests/libshift-wall-clock.so"),
                          "SHIFT_WALL_CLOCK_S": str(seconds)}


class Deadlines(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(Cluster(BIN_DIR))
        cls.gateway = cls.enterClassContext(Gateway(cls.cluster))

    def setUp(self):
        self.client = self.enterContext(self.gateway.client())
        self.assertEqual(self.client("FLUSHALL"), "OK")

    def put_overdue(self, key):
        """The string "1" as an outage leaves it: its deadline has passed, but its row has an hour left."""
        head = b"\x11" + (now_ms() - 1).to_bytes(8, "little") + b"\x011"
        self.cluster.ctl_as_gateway("put", "--hex", "--ttl=1h", f"redis:0:{key}".encode().hex(), head.hex()).check_returncode()

    def test_no_command_sees_an_overdue_key(self):
        for command, expected in [
            ("GET k", None), ("MGET k other", [None, None]), ("EXISTS k", 0), ("TYPE k", "none"), ("PTTL k", -2),
            ("PEXPIRETIME k", -2), ("PERSIST k", 0), ("EXPIRE k 100", 0), ("GETEX k PERSIST", None), ("DEL k", 0), ("COPY k to", 0),
            ("SET k 2 XX", None), ("KEYS *", []), ("DBSIZE", 0), ("RANDOMKEY", None), ("SCAN 0", [b"0", []]),
            ("SCAN 0 TYPE string", [b"0", []]), ("EVAL return(redis.call('GET','k')) 0", None), ("BLPOP k 0.01", None),
        ]:
            with self.subTest(command):
                self.put_overdue("k")
                self.assertEqual(self.client(*command.split()), expected)
                self.assertEqual(list_rows(self.cluster, "redis:0:"), set(), "another gateway could still find it")

    def test_a_write_replaces_an_overdue_key_and_its_ttl(self):
        for command, expected in [("SET k 2 NX", "OK"), ("INCR k", 1), ("RPUSH k a", 1), ("SET k 2 KEEPTTL", "OK")]:
            with self.subTest(command):
                self.put_overdue("k")
                self.assertEqual(self.client.pipeline([command.split(), ("TTL", "k")]), [expected, -1])
                self.assertEqual(self.cluster.ctl("ttl", "redis:0:k").stdout.strip(), "never")

    def test_watching_an_overdue_key_is_watching_an_absent_one(self):
        self.put_overdue("k")
        self.assertEqual(self.client.pipeline([("WATCH", "k"), ["MULTI"], ("GET", "k"), ["EXEC"]])[-1], [None])

    def test_deadlines_pass_during_an_outage_of_all_servers(self):
        watcher, deadline_ms = self.enterContext(self.gateway.client()), now_ms() + 3000
        self.client.pipeline([("SET", "absolute", 1, "PXAT", deadline_ms), ("SET", "relative", 1, "PX", 3000), ("SET", "kept", 1, "EX", DAY_S),
                              ("RPUSH", "jobs", *ELEMENTS), ("PEXPIREAT", "jobs", deadline_ms), ("SET", "watched", 1, "PXAT", deadline_ms)])
        watcher("WATCH", "watched")
        was_watched, written_ms = watcher("EXISTS", "watched"), now_ms()
        for number in (1, 2, 3):
            self.cluster.kill(number)
        sleep_past(written_ms + 3000)
        for number in (1, 2, 3):
            self.cluster.start_replica(number)
        self.assertEqual(self.client("MGET", "absolute", "relative", "kept"), [None, None, b"1"])
        self.assertEqual(self.client("BLPOP", "jobs", 0.01), None)
        if was_watched:
            self.assertEqual(watcher.pipeline([["MULTI"], ("SET", "late", 1), ["EXEC"]])[-1], None)
        self.assertLessEqual(self.client("TTL", "kept"), DAY_S - 3)
        await_value(lambda: list_rows(self.cluster, "redis:0:jobs"), set())

    def test_a_restore_does_not_extend_a_deadline(self):
        backup, deadline_ms = f"{self.cluster.work}/backup", now_ms() + 3000
        self.client.pipeline([("SET", "token", 1, "PXAT", deadline_ms), ("SET", "kept", 1, "PXAT", deadline_ms + 1000 * DAY_S)])
        self.cluster.ctl("backup", backup).check_returncode()
        self.client("FLUSHALL")
        sleep_past(deadline_ms)
        self.cluster.ctl("restore", backup, "--overwrite").check_returncode()
        self.assertEqual(self.client.pipeline([("GET", "token"), ("PEXPIRETIME", "kept")]), [None, deadline_ms + 1000 * DAY_S])


class WrongClocks(unittest.TestCase):
    def test_no_single_clock_moves_a_deadline(self):
        cluster = Cluster(BIN_DIR, [1], shards=2, controllers=3)
        environment = cluster.environment
        cluster.controller.environment = shifted(environment, DAY_S)
        self.enterContext(cluster)

        gateways = [Gateway(cluster) for _ in range(3)]
        for gateway, seconds in zip(gateways, (0, DAY_S, -DAY_S), strict=True):
            gateway.environment = shifted(environment, seconds)
        clients = [self.enterContext(self.enterContext(gateway).client()) for gateway in gateways]
        for client in clients:
            await_value(lambda client=client: abs(int(client("TIME")[0]) - time.time()) < 60, True)
        for writer in clients:
            self.assertEqual(writer.pipeline([("SET", "relative", 1, "EX", 3600), ("SET", "absolute", 1, "PXAT", now_ms() + 3_600_000),
                                              ("SET", "past", 1, "PXAT", now_ms() - 60_000)]), ["OK"] * 3)
            for reader in clients:
                self.assertEqual([round(reader("TTL", key), -3) for key in ("relative", "absolute")], [4000, 4000])
                self.assertEqual(reader("KEYS", "*"), [b"absolute", b"relative"])
        for gateway in gateways[1:]:
            gateway.await_log("redis.clock_differs")
        self.assertNotIn("redis.clock_differs", gateways[0].log())


if __name__ == "__main__":
    unittest.main()
