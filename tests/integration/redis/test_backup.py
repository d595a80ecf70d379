"""Backups that are taken under write load restore the gateway's data, also into another shard count."""
import contextlib
import json
import subprocess
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor

from cluster import Cluster
from dataset import EXPIRY_MS, differing_keys, dump, pairs, run_all, write_all_types
from nodes import wait_for
from redis_gateway import BIN_DIR, Gateway

WINDOW = 2000


def now_ms():
    return time.time_ns() // 1_000_000


def member(number):
    return b"%0100d" % number


def append(number):
    return [("SET", "load:last", number), ("RPUSH", "load:list", member(number)), ("ZADD", "load:zset", number, member(number))]


def dump_fixed(gateway):
    return dump(gateway, "fixed:*", lambda client, key: client("PEXPIRETIME", key))


class Backup(unittest.TestCase):
    def ctl(self, cluster, *arguments):
        done = cluster.ctl(*arguments, "--json")
        self.assertEqual(done.returncode, 0, done.stderr)
        return json.loads(done.stdout)

    @contextlib.contextmanager
    def write_load(self, gateway):
        """Each transaction moves a window of members forward in two large collections."""
        stop = threading.Event()

        def write():
            while not stop.wait(0.002):
                sent_ms = now_ms()
                replies = client.pipeline([("MULTI",), *append(self.last + 1), ("LPOP", "load:list"), ("ZPOPMIN", "load:zset"), ("EXEC",)])
                self.assertEqual(replies[-1][:3], ["OK", WINDOW + 1, 1])
                self.last += 1
                self.times[self.last] = sent_ms, now_ms()

        with gateway.client() as client, ThreadPoolExecutor() as pool:
            run_all(client, [command for number in range(1, WINDOW + 1) for command in append(number)])
            self.last = WINDOW
            self.times = {}  # when each transaction was sent and acknowledged
            writer = pool.submit(write)
            try:
                yield
            finally:
                stop.set()
                writer.result()

    def await_writes(self):
        wanted = self.last + 5
        wait_for(lambda: self.last >= wanted, "the writer makes progress")

    def record(self, gateway, take_point):
        """Returns the flag that selects the point, the fixed keys, and the bounds of the interval that restore may print."""
        self.await_writes()
        began_ms = now_ms()
        flag, ended_ms = take_point()
        self.await_writes()
        return flag, dump_fixed(gateway), (began_ms, ended_ms)

    def assert_restores(self, cluster, destination, point, *flags):
        flag, fixed, (began_ms, ended_ms) = point
        done = cluster.ctl("restore", destination, flag, *flags, "--json")
        self.assertEqual(done.returncode, 0, done.stderr)
        printed = json.loads(done.stdout)
        earliest_ms, point_ms, latest_ms = (printed[f"{name}_unix_ms"] for name in ("earliest", "point", "latest"))
        self.assertTrue(began_ms <= earliest_ms <= point_ms <= latest_ms <= ended_ms, f"outside {began_ms}..{ended_ms}: {done}")
        if flag.startswith("--until"):
            self.assertEqual(flag, f"--until={point_ms}")
        required = max(number for number, (_, acknowledged_ms) in self.times.items() if acknowledged_ms < point_ms)
        allowed = max(number for number, (sent_ms, _) in self.times.items() if sent_ms <= latest_ms)
        with Gateway(cluster) as gateway, gateway.client() as client:
            self.assertEqual(differing_keys(fixed, dump_fixed(gateway)), [], done)
            last = int(client("GET", "load:last"))
            self.assertIn(last, range(required, allowed + 1), done)
            window = {member(number): b"%d" % number for number in range(last - WINDOW + 1, last + 1)}
            self.assertTrue(client("LRANGE", "load:list", 0, -1) == list(window))
            self.assertTrue(pairs(client("ZRANGE", "load:zset", 0, -1, "WITHSCORES")) == window)
            self.assertTrue(client("ZMSCORE", "load:zset", *window) == list(window.values()))
            self.assertEqual(client.pipeline(append(last + 1)), ["OK", WINDOW + 1, 1])

    def test_full_incremental_and_point_in_time(self):
        cluster = self.enterContext(Cluster(BIN_DIR, shards=8))
        destination = f"{cluster.work}/backups"

        def listing():
            return self.ctl(cluster, "backup", "ls", destination)

        def take_backup():
            self.ctl(cluster, "backup", destination, "--rate=none")
            return f"--backup={listing()['backups'][-1]['backup']}", now_ms()

        def await_journal():
            """Returns the time of a consistent point that is later than the call."""
            began_ms = now_ms()

            def end_ms():
                return max((span["to_unix_ms"] for span in listing()["journal"]), default=0)

            wait_for(lambda: end_ms() > began_ms, "the journal reaches the present")
            return end_ms()

        def take_time():
            """A cut may extend to the next consistent point, so the fixed keys must not change before that."""
            return f"--until={now_ms()}", await_journal()

        with Gateway(cluster) as gateway, gateway.client() as client, self.write_load(gateway):
            write_all_types(client, b"fixed:large:", 3000, EXPIRY_MS)
            write_all_types(client, b"fixed:small:", 3)
            points = [self.record(gateway, take_backup)]
            run_all(client, [("DEL", "fixed:large:set"), ("LTRIM", "fixed:large:list", 500, -500), ("PERSIST", "fixed:large:hash")])
            points.append(self.record(gateway, take_backup))
            self.assertEqual([bool(backup["parent"]) for backup in listing()["backups"]], [False, True])
            cluster.spawn([f"{BIN_DIR}/shardctl", "backup", destination, "--follow"], stdout=subprocess.DEVNULL)
            await_journal()
            client("SELECT", 9)
            write_all_types(client, b"fixed:later:", 1000, EXPIRY_MS)
            points.append(self.record(gateway, take_time))
            run_all(client, [("FLUSHDB",), ("SET", "fixed:too-late", 1)])
        await_journal()

        for point, shards in zip(points, (8, 3, 13), strict=True):
            with self.subTest(point[0]), Cluster(BIN_DIR, shards=shards) as new:
                self.assert_restores(new, destination, point)
        self.assert_restores(cluster, destination, points[0], "--rollback", "--prefix=redis:", "--yes")


if __name__ == "__main__":
    unittest.main()
