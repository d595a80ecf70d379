"""Other features while a range tombstone is not swept yet. A journal or a watch slows the sweep down."""
import time
import unittest

import ordered
from backup_case import BackupCase, until
from cluster import CLUSTER

import shardkv

KEYS = [f"o/{number:06}" for number in range(100000)]


class Tombstones(BackupCase):
    def setUp(self):
        super().setUp()
        ordered.add(self.cluster, "o/")
        self.load([(key, "old") for key in KEYS])
        self.db = self.enterContext(shardkv.connect(self.cluster.controllers, cluster=CLUSTER, timeout=60))

    def delete(self):
        self.db.delete_range(KEYS[1], KEYS[-1], skip_count=True)
        self.db.append(KEYS[-2], "new")
        self.rows = {KEYS[0]: "old", KEYS[-2]: "new", KEYS[-1]: "old"}

    def test_snapshots_backups_and_journal(self):
        follower = self.start("backup", self.saved, "--follow")
        self.assertIn("consistent", follower.stdout.readline())
        self.load([(KEYS[-3], "in the journal")])
        before = self.point()
        with self.db.scan(prefix="o/", consistent=True, bytes_max=1 << 20) as earlier:
            next(earlier)
            self.delete()
            time.sleep(0.01)
            after = until(time.time()), self.rows
            self.assertEqual(self.db.count(start=KEYS[-100], end="o0", consistent=True), 2)
            self.assertEqual(self.json("backup", self.saved + "-other")["rows"], 3)
            self.assertEqual(sum(1 for _ in earlier), len(KEYS) - 1)
        self.point()
        self.stop_follower(follower)
        for flag, rows in after, before:
            self.ctl("restore", self.saved, flag, "--rollback", "--yes")
            self.assertTrue(self.export() == rows, flag)

    def test_watch_across_a_split_a_failover_and_a_migration(self):
        with self.db.watch(prefix="o/099") as watch:
            self.delete()
            ordered.split(self.cluster, KEYS[50000], wait=False)
            self.cluster.kill_leader(ordered.range_of(self.cluster, KEYS[0]).group)
            ordered.move(self.cluster, KEYS[50000])
            self.assertEqual(self.export(), self.rows)
            changes = [(change.key.decode(), change.kind) for change in (next(watch) for _ in range(1000))]
        self.assertEqual([kind for key, kind in changes if key == KEYS[-2]], ["delete", "put"])
        self.assertCountEqual([key for key, kind in changes if kind == "delete"], KEYS[99000:-1])

    def test_load_of_the_same_rows(self):
        self.delete()
        self.load([(key, "old") for key in KEYS[-30000:-2]])
        self.assertEqual(self.db.count(prefix="o/"), len(self.rows))


if __name__ == "__main__":
    unittest.main()
