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
                replies = client.pipeline([("MULTI",), *append(self.last + 1), ("LPOP", "load:list"), ("ZPOPMIN", "load:zset"), ("EXEC",)])
                self.assertEqual(replies[-1][:3], ["OK", WINDOW + 1, 1])
                self.last += 1

        with gateway.client() as client, ThreadPoolExecutor() as pool:
            run_all(client, [command for number in range(1, WINDOW + 1) for command in append(number)])
            self.last = WINDOW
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
        """Returns the flag that selects the point, the fixed keys, and the possible positions of the window."""
        first = self.last
        self.await_writes()
        flag = take_point()
        self.await_writes()
        positions = range(first, self.last + 2)
        return flag, dump_fixed(gateway), positions

    def assert_restored(self, cluster, fixed, positions):
        with Gateway(cluster) as gateway, gateway.client() as client:
            self.assertEqual(differing_keys(fixed, dump_fixed(gateway)), [])
            last = int(client("GET", "load:last"))
            self.assertIn(last, positions)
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
            return f"--backup={listing()['backups'][-1]['backup']}"

        def await_journal():
            now_ms = int(time.time() * 1000)
            wait_for(lambda: any(span["to_unix_ms"] > now_ms for span in listing()["journal"]), "the journal reaches the present")

        with Gateway(cluster) as gateway, gateway.client() as client, self.write_load(gateway):
            write_all_types(client, b"fixed:large:", 3000, EXPIRY_MS)
            write_all_types(client, b"fixed:small:", 3)
            points = [self.record(gateway, take_backup)]
            run_all(client, [("DEL", "fixed:large:set"), ("LTRIM", "fixed:large:list", 500, -500), ("PERSIST", "fixed:large:hash")])
            points.append(self.record(gateway, take_backup))
            self.assertEqual([bool(backup["parent"]) for backup in listing()["backups"]], [False, True])
            command = ["setpriv", "--pdeathsig=KILL", f"{BIN_DIR}/shardctl", "backup", destination, "--follow"]
            cluster.processes["follower"] = subprocess.Popen(command, env=cluster.environment, stdout=subprocess.DEVNULL)
            await_journal()
            client("SELECT", 9)
            write_all_types(client, b"fixed:later:", 1000, EXPIRY_MS)
            points.append(self.record(gateway, lambda: f"--until={int(time.time() * 1000)}"))
            run_all(client, [("FLUSHDB",), ("SET", "fixed:too-late", 1)])
            await_journal()

        for (flag, *expected), shards in zip(points, (8, 3, 13), strict=True):
            with self.subTest(flag), Cluster(BIN_DIR, shards=shards) as new:
                self.ctl(new, "restore", destination, flag)
                self.assert_restored(new, *expected)
        flag, *expected = points[0]
        self.ctl(cluster, "restore", destination, flag, "--rollback", "--prefix=redis:", "--yes")
        self.assert_restored(cluster, *expected)


if __name__ == "__main__":
    unittest.main()
