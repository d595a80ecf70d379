"""A cluster of two groups on real processes. Group 1 has three replicas, and group 2 has one."""

import contextlib
import json
import re
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor

import cluster as harness
from mixed.keys import tag_of

import shardkv

SHARDS = 16


@contextlib.contextmanager
def in_background(*steps):
    """Repeats each step on a thread of its own, and passes its exceptions on."""
    stop = threading.Event()

    def repeat(step):
        while not stop.is_set():
            step()

    with ThreadPoolExecutor(len(steps)) as pool:
        threads = [pool.submit(repeat, step) for step in steps]
        try:
            yield
        finally:
            stop.set()
        for thread in threads:
            thread.result()


class SnapshotCase(unittest.TestCase):
    bin_dir = ""

    def setUp(self):
        self.cluster = self.enterContext(harness.Cluster(self.bin_dir, shards=SHARDS))
        [self.second] = self.cluster.new_group(2)
        self.second.metrics = self.cluster.new_address(2, 1)
        self.second.start()
        harness.wait_until(lambda: self.cluster.ctl("join", f"2={self.second.address}").returncode == 0, "group 2 joins")
        self.ctl("wait")
        self.db = self.enterContext(shardkv.connect(self.cluster.controllers, cluster=harness.CLUSTER, timeout=60))
        self.owners = json.loads(self.ctl("query", "--json"))["owners"]

    def metric_of_second(self, name):
        return int(re.findall(rf"^shardkv_{name}\S* (\d+)", self.second.scrape(timeout=20), re.MULTILINE)[0])

    def ctl(self, *arguments):
        done = self.cluster.ctl("--timeout=25s", *arguments)
        self.assertEqual(done.returncode, 0, done.stderr)
        return done.stdout

    def keys_of(self, group):
        """One key for each shard that the group had at the start."""
        return [tag_of(shard, SHARDS) for shard in range(SHARDS) if self.owners[shard] == group]
