"""Ranges of a hand-configured cluster split and move without an operator, unless that is paused."""
import json
import random
import sys
import time
import unittest

import ordered
from checks import run_tests
from nodes import wait_for
from two_groups import TwoGroups

import shardkv


class Automatic(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(TwoGroups())
        self.client = self.enterContext(shardkv.connect(self.cluster.controllers))
        self.random = random.Random(1)
        ordered.add(self.cluster, "t/", automatic=True)

    def ranges(self):
        return ordered.ctl(self.cluster, "status")["ranges"]

    def is_even(self, field, share):
        ranges = self.ranges()
        values = [group[field] for group in ranges["groups"]]
        return ranges["unmeasured"] == 0 and min(values) > share * sum(values)

    def reasons(self):
        return {job["reason"] for job in self.ranges()["jobs"]}

    def test_buffered_rows_spread_after_a_pause(self):
        self.cluster.must("moves", "pause")
        rows = {b"t/%06d/private" % i: self.random.randbytes(1000) for i in self.random.sample(range(10**6), 5000)}
        self.client.put_many(rows, timeout=60)
        time.sleep(5)  # two rounds of the planner
        paused = self.ranges()
        self.assertEqual((paused["paused"], paused["count"]), (True, 1))
        self.assertAlmostEqual(paused["prefixes"][0]["bytes"], 5e6, delta=1e6)

        ordered.ctl(self.cluster, "ordered", "set", "--hot-ops=1000000")
        self.cluster.must("moves", "resume")
        wait_for(lambda: self.is_even("bytes", 0.4), "both groups have about half of the bytes")
        self.assertEqual(self.reasons(), {"split-size"})
        self.assertLessEqual(max(len(item.start) for item in ordered.ranges(self.cluster)), 5)
        self.assertEqual([row.value for row in self.client.get_many(rows, timeout=60)], list(rows.values()))
        status = json.loads(self.cluster.must("status", "--json", accept=lambda text: '"healthy"' in text))
        self.assertEqual((status["shard_count"], [group["shards"] for group in status["groups"]]), (8, [4, 4]))
        self.assertIn("because the range was large", self.cluster.must("status"))
        self.assertIn("ranges in 1 ordered prefix", self.cluster.must("health"))

    def test_scans_spread(self):
        ordered.ctl(self.cluster, "ordered", "set", "--hot-ops=10")
        self.client.put_many({b"t/%03d" % i: b"v" for i in range(1000)}, timeout=60)

        def scan_until_even():
            for _ in range(100):
                self.assertEqual(len(list(self.client.scan(prefix=b"t/%02d" % self.random.randrange(100), timeout=60))), 10)
            return self.is_even("operations_per_s", 0.3)

        wait_for(scan_until_even, "both groups serve scans")
        self.assertEqual(self.reasons(), {"split-load"})

    def test_ordered_writers_get_a_range_in_the_other_group(self):
        ordered.ctl(self.cluster, "ordered", "set", "--range-size=256KiB")
        numbers = iter(range(10**7, 0, -1))

        def write_until_moved():
            for _ in range(20):
                self.client.put_many({b"t/%08d" % next(numbers): self.random.randbytes(200) for _ in range(10)}, timeout=60)
                time.sleep(0.02)
            with open(self.cluster.controller.log_path, encoding="utf-8") as log:
                return "action=move reason=split-ahead" in log.read()

        wait_for(write_until_moved, "a new range moves ahead of the writer")
        self.assertIn("split-ahead", self.reasons())


if __name__ == "__main__":
    run_tests(sys.argv[1:])
