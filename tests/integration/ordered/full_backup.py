"""Backups and point-in-time recovery across a new prefix, splits, moves and merges."""
import unittest

import ordered
from backup_case import BackupCase
from two_groups import TwoGroups


class Backups(BackupCase):
    def test_one_journal_spans_all_changes_of_the_map(self):
        cluster = self.cluster
        self.write("h")
        self.ctl("put", "o/000", "hashed")
        follower = self.start("backup", self.saved, "--follow")
        self.assertIn("rows of 4 shards", follower.stdout.readline())
        self.ctl("delete", "o/000")
        ordered.add(cluster, "o/")
        self.load([("o/000", "ordered")])
        for step, key in (ordered.split, "o/100"), (ordered.split, "o/200"), (ordered.move, "o/200"):
            step(cluster, key)
            self.write()
        points = [self.point()]
        self.ctl("backup", self.saved)
        self.stop_follower(follower)
        for step, key in (ordered.split, "o/300"), (ordered.merge, "o/200"):
            step(cluster, key)
            self.write()
        follower = self.start("backup", self.saved, "--follow")
        points.append(self.point())
        backup = self.json("backup", self.saved)
        self.assertEqual({item["shard"] for item in backup["saved_whole_again"]},
                         {item.shard for item in ordered.ranges(cluster)[1:]})
        points.append((f"--backup={backup['backup']}", dict(self.rows)))
        ordered.split(cluster, "o/250")  # into the spare
        self.write()
        self.stop_follower(follower)
        self.assertEqual(len(self.json("backup", "verify", self.saved)["journal"]), 1)

        with TwoGroups(shards=3) as target:
            self.ctl("ordered", "pause", cluster=target)
            self.ctl("restore", self.saved, cluster=target)
            self.assertEqual(self.export(cluster=target), self.rows)
            ranges = ordered.ranges(target)
            self.assertEqual([item.start for item in ranges], [b"o/", b"o/100", b"o/250", b"o/300"])
            self.assertEqual(sorted(item.group for item in ranges), [1, 1, 2, 2])
            key = max(self.part("o/"))
            self.assertGreater(int(self.json("get", key, cluster=target)["version"]), int(self.json("get", key)["version"]))
        for flag, rows in points:
            self.ctl("restore", self.saved, flag, "--rollback", "--yes")
            self.assertEqual(self.export(), rows, flag)
        self.ctl("backup", "prune", self.saved, "--keep=1")
        self.ctl("restore", self.saved, "--rollback", "--yes", "--prefix=o/2")
        self.assertEqual(self.export(), {key: value for key, value in rows.items() if key[:3] != "o/2"} | self.part("o/2"))


if __name__ == "__main__":
    unittest.main()
