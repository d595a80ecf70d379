"""Watches that open, lag and resume during constant splits, merges, migrations and failovers."""
import random
import sys
import time

import ordered
from checks import run_tests
from test_watches import WatchCase, by_key
from two_groups import GROUPS

KEYS = [b"o/%d" % i for i in range(10)] + [b"o-hashed"]


class WatchChurn(WatchCase):
    replica_flags = ()

    def run_round(self):
        start = len(self.written)
        with self.db.watch(prefix="o") as fresh:
            self.write(KEYS)
            self.expect(fresh, self.written[start:])

    def test_no_change_is_lost_repeated_or_reordered(self):
        choose = random.Random(1)
        ordered.add(self.cluster, "o/")
        unread = self.watch(self.connect(), prefix="o")
        slow = self.watch(self.connect(), prefix="o", bytes_max=4096)
        token, seen = unread.token, []
        deadline = time.monotonic() + 600
        with ordered.Churn(self.cluster, KEYS[1:10]) as churn:
            while not churn.has_done(8):
                self.assertLess(time.monotonic(), deadline)
                self.run_round()
                with self.db.watch(prefix="o", token=token) as resumed:
                    seen += self.read(resumed, choose.randrange(len(KEYS)))
                    token = resumed.token
            # A restarted replica lacks older history, so the lagging watches finish first.
            self.expect(slow, self.written)
            seen += self.read(self.watch(prefix="o", token=token), len(self.written) - len(seen))
            self.assertEqual(by_key(seen), by_key(self.written))
            for group in GROUPS:
                self.cluster.kill_leader(group)
                goal = churn.counts["move"] + 2
                while not churn.has_done(goal):
                    self.assertLess(time.monotonic(), deadline)
                    self.run_round()
        self.expect(unread, self.written)


class UnwatchedOwner(WatchCase):
    def test_a_new_prefix_keeps_changes_for_the_watchers_of_another_group(self):
        for shard in range(self.cluster.shards):
            self.cluster.must("move", str(shard), "2", "--force", "--wait")
        with self.db.watch(prefix="o") as watch:
            token = watch.token
        ordered.add(self.cluster, "o/")
        self.assertEqual(ordered.range_of(self.cluster, "o/").group, 1)
        self.write(KEYS)
        self.expect(self.watch(prefix="o", token=token), self.written)


if __name__ == "__main__":
    run_tests(sys.argv[1:])
