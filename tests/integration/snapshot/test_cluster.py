"""Linearizable cluster snapshots, and the times that backups take from them. Group 1 has three replicas, and group 2 has one.

test_cluster.py BIN_DIR CUT_PROBE [unittest's arguments]
"""

import json
import os
import signal
import subprocess
import sys
import time
import unittest

from processes import freeze
from snapshot_case import SnapshotCase, in_background

import shardkv

BIN_DIR, CUT_PROBE = map(os.path.abspath, sys.argv[1:3])


def now_ms():
    return time.time_ns() // 1_000_000


class Case(SnapshotCase):
    bin_dir = BIN_DIR

    def spawn(self, *command):
        process = self.enterContext(subprocess.Popen(command, env=self.cluster.environment, stdin=subprocess.DEVNULL,
                                                     stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True))
        self.addCleanup(process.kill)
        return process

    def finish(self, process):
        out, errors = process.communicate(timeout=100)
        self.assertEqual(process.returncode, 0, errors)
        return out, errors


class Order(Case):
    def setUp(self):
        super().setUp()
        self.pairs = [key for pair in zip(self.keys_of(1)[:3], self.keys_of(2)) for key in pair]

    def check_snapshots(self, count):
        out, _ = self.finish(self.spawn(CUT_PROBE, str(count), "2", *self.pairs))
        self.assertEqual([line.split()[0] for line in out.splitlines()], ["linearizable"] * count)

    def test_every_snapshot_is_a_prefix_of_alternating_writes(self):
        self.check_snapshots(100)
        self.assertGreater(self.metric_of_second("snapshot_deferred_total"), 0)

    def test_no_write_waits_for_a_group_that_is_down(self):
        key = self.keys_of(2)[0]
        second = self.second.process
        self.db.put(key, "x")
        with self.cluster.stopped_group():
            second.send_signal(signal.SIGCONT)
            with in_background(lambda: self.db.put(key, "x")):
                self.assertNotEqual(self.cluster.ctl("--timeout=2s", "export").returncode, 0)
            self.assertEqual(self.metric_of_second("snapshot_deferred_total"), 0)

    def test_transactions_and_expiring_keys_do_not_starve_snapshots(self):
        keys = [self.keys_of(1)[3], self.keys_of(2)[3]]
        lease = self.keys_of(2)[4]
        with in_background(lambda: self.db.txn(*(shardkv.then_put(key, "x") for key in keys)),
                           lambda: self.db.put(f"{{{lease}}}{time.time_ns()}", "x", ttl=0.005)):
            self.check_snapshots(30)


class Dates(Case):
    def setUp(self):
        super().setUp()
        self.saved = os.path.join(self.cluster.work, "saved")
        self.key = self.keys_of(1)[0]

    def backup(self):
        return self.spawn(os.path.join(BIN_DIR, "shardctl"), "--timeout=60s", "--json", "backup", self.saved)

    def check_date(self, summary, earliest_ms):
        """Returns the backup's entry in `backup ls`."""
        listed = json.loads(self.ctl("--json", "backup", "ls", self.saved))["backups"][-1]
        point_ms = summary["point_unix_ms"]
        self.assertGreaterEqual(point_ms, earliest_ms)
        self.assertEqual((listed["point_unix_ms"], listed["begun_unix_ms"]), (point_ms, point_ms))
        self.assertEqual(listed["backup"], summary["backup"])
        self.assertEqual(listed["backup"].split("-")[0], time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(point_ms // 1000)))
        self.assertTrue(listed["linearizable"])
        with open(os.path.join(self.saved, listed["directory"], "manifest"), encoding="ascii") as manifest:
            self.assertEqual({line["unix_ms"] for line in map(json.loads, manifest) if "shard" in line}, {point_ms})
        return listed

    def test_backup_that_waits_for_a_group_has_the_time_of_its_snapshot(self):
        self.finish(self.backup())
        second = self.second.process
        freeze(second)
        backup = self.backup()
        until_ms = now_ms() + 1500
        while (sent_ms := now_ms()) < until_ms:
            self.db.put(self.key, "early")
        self.db.put(self.key, "late")
        second.send_signal(signal.SIGCONT)
        listed = self.check_date(json.loads(self.finish(backup)[0]), sent_ms)
        self.assertEqual(listed["directory"], listed["backup"])

    def test_backup_that_starts_over_has_the_time_of_its_last_snapshot(self):
        self.finish(self.backup())
        for i in range(200):
            self.db.put(f"row{i}", "x" * 4000)
        # The first five pages leave shards of both groups unread.
        backup, resume = self.enterContext(self.cluster.paused_ctl(5, "--timeout=60s", "--json", "backup", self.saved, "--rate=100B/s"))
        self.second.stop()  # after a crash, the replay of the log would pin the view again
        self.second.start()
        sent_ms = now_ms()
        self.db.put(self.key, "late")
        resume()
        out, errors = self.finish(backup)
        self.assertIn("starting over", errors)
        listed = self.check_date(json.loads(out), sent_ms)
        self.db.delete(self.key)
        self.ctl("restore", self.saved, "--overwrite", f"--backup={listed['backup']}")
        self.assertEqual(self.db.get(self.key).value, b"late")


if __name__ == "__main__":
    unittest.main(argv=sys.argv[:1] + sys.argv[3:])
