"""What `import --follow` requires before it exits with 0, and what it leaves behind otherwise."""
import contextlib
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor

from cluster import wait_until
from dataset import EXPIRY_MS
from following import Follower, FollowTest, address, rewriting
from rdb_bytes import fields


@contextlib.contextmanager
def repeating(action, pause_s):
    stop = threading.Event()

    def repeat():
        action()
        while not stop.wait(pause_s):
            action()

    with ThreadPoolExecutor() as pool:
        task = pool.submit(repeat)
        try:
            yield
        finally:
            stop.set()
        task.result()


class Writers(FollowTest):
    def test_a_slow_writer_that_reconnects_is_noticed_and_the_rerun_resumes(self):
        def write():
            with self.redis.client() as client:
                client("INCR", "orders")

        self.start_source()
        follower = self.follow("--quiet-time=1s", "--passes=1")
        with repeating(write, 1.5):
            wait_until(lambda: int(self.target("GET", "orders") or 0) >= 3, "the rhythm shows")
            self.assertIn('"orders": it keeps changing', follower.cut_over(1))
        self.assertNotIn("snapshot", self.follow().cut_over())
        self.assert_copied()

    def test_a_connected_client_that_only_deletes_is_named_although_others_hid_its_rhythm(self):
        self.start_source()
        self.source("MSET", *(word for number in range(1000) for word in (number, 1)))
        numbers, forgotten = iter(range(1000)), self.enterContext(self.redis.client())
        forgotten("CLIENT", "SETNAME", "janitor")
        with repeating(lambda: forgotten("DEL", next(numbers)), 2):
            with repeating(lambda: self.source("INCR", "busy"), 0.02):
                follower = self.follow("--quiet-time=1s", "--passes=1").await_text("lag:")
            self.source.close()
            self.assertRegex(follower.cut_over(1), r"client 127.0.0.1:\d+ \(name 'janitor', user 'default'\) sent del \d+ s ago\n")
        self.assertEqual(self.target("INCR", "own"), 1)


class Differences(FollowTest):
    def follow_through(self, old, new):
        self.target("IMPORT", "RESET")
        source = self.enterContext(rewriting(self.redis, old, new))
        return self.enterContext(Follower(f"--from={source}", f"--to={address(self.gateway)}", "--replace")).await_text("lag:")

    def test_values_and_ttls_are_compared_without_a_scan_at_the_cut_over(self):
        self.start_source("--rdbchecksum", "no")
        self.source("MSET", *(word for number in range(10_001) for word in (number, 1)))
        self.source("SET", "loaded", "right", "PXAT", EXPIRY_MS)
        self.assertIn('"loaded": the values differ', self.follow_through(fields(b"loaded", b"right"), fields(b"loaded", b"wrong")).cut_over(1))
        follower = self.follow_through(b"\n%d" % (EXPIRY_MS + 1), b"\n%d" % (EXPIRY_MS + 2))
        self.source("PEXPIREAT", "loaded", EXPIRY_MS + 1)
        self.source("CONFIG", "RESETSTAT")
        self.assertIn('"loaded": the TTLs differ', follower.cut_over(1))
        self.assertNotIn(b"cmdstat_scan", self.source("INFO", "commandstats"))

    def test_a_snapshot_that_cannot_be_read_leaves_the_target_writable(self):
        self.start_source()
        with rewriting(self.redis, b"REDIS001", b"REDIS003") as source:
            self.assertIn("is not supported", self.run_import(1, "--follow", source=f"--from={source}"))
        self.assertEqual(self.target.pipeline([("INCR", "own"), ("DEL", "own")]), [1, 1])
        self.follow().cut_over()


if __name__ == "__main__":
    unittest.main()
