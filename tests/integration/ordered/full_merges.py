"""Ranges merge without an operator, and a merge after an outage changes no TTL."""
import random
import sys
import time

import ordered
from checks import run_tests
from control_case import ControlCase
from nodes import wait_for


class Merges(ControlCase):
    def spread(self, prefix):
        ordered.add(self.cluster, prefix)
        for bound in "36":
            ordered.split(self.cluster, prefix + bound)
        ordered.move(self.cluster, prefix + "6")

    def test_deleted_and_expired_ranges_merge(self):
        """Their rows are in SST files, so they seem large until the groups compact by themselves."""
        self.ctl("ordered", "set", "--merge-after=2s", "--hot-ops=1000000")
        self.assertEqual(self.listed()["merge_after_ms"], 2000)
        values = random.Random(1)
        client = self.enterContext(self.connect())
        for prefix in ("deleted/", "expired/", "kept/"):
            self.spread(prefix)
            client.put_many({f"{prefix}{i:03}": values.randbytes(2000 if prefix == "kept/" else 7000) for i in range(1000)})
            client.put(prefix + "7-last", "v")
        self.ctl("compact", "--timeout=25s")
        time.sleep(5)  # the planner sees the rows
        client.delete_range("deleted/", "deleted/7")
        client.delete_range("deleted/70", "deleted0")
        client.put_many({f"expired/{i:03}": "" for i in range(1000)}, ttl=1)
        self.ctl("ordered", "resume")

        def have_merged():
            time.sleep(1)
            return self.starts()[:3] == ["deleted/", "expired/", "kept/"]

        wait_for(have_merged, "each emptied prefix has one range", 500)
        self.assertGreaterEqual(len(ordered.ranges(self.cluster, "kept/")), 3)
        self.assertEqual([row.key for row in client.scan(end="k")], [b"deleted/7-last", b"expired/7-last"])
        self.assertEqual(client.count(prefix="kept/"), 1001)

    def test_merge_after_an_outage_keeps_ttls(self):
        self.spread("o/")
        client = self.enterContext(self.connect())
        keys = ("o/4", "o/7")
        client.put_many(dict.fromkeys(keys, "v"), ttl=3600)
        group = ordered.range_of(self.cluster, "o/7").group
        self.cluster.server(group).kill()
        time.sleep(8)
        self.cluster.server(group).start()
        ordered.move(self.cluster, "o/7")
        self.assertIn("TTL clocks", self.ctl("ordered", "merge", "o/6", code=2).stderr)

        def difference():
            first, second = client.scan(prefix="o/")
            return second.ttl - first.ttl

        before = difference()
        self.assertGreater(before, 4)
        ordered.merge(self.cluster, "o/6")
        self.assertAlmostEqual(difference(), before, delta=3)


if __name__ == "__main__":
    run_tests(sys.argv[1:])
