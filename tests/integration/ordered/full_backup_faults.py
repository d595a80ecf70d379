"""Backups, loads, exports and jobs during constant splits and merges, and after a lost snapshot."""
import json
import time
import unittest

import ordered
from backup_case import BOUNDS, KEYS, BackupCase, parse_rows, until
from cluster import CLUSTER
from two_groups import TwoGroups

import shardkv


class Faults(BackupCase):
    def add_prefixes(self):
        ordered.add(self.cluster, "o/")
        ordered.add(self.cluster, "p/")

    def test_journal_and_rollback_during_churn(self):
        self.add_prefixes()
        points = []
        with ordered.Churn(self.cluster, BOUNDS) as churn:
            follower = self.start("backup", self.saved, "--follow")
            self.assertIn("consistent", follower.stdout.readline())
            while len(points) < 6 or not churn.has_done(3):
                self.write()
                points.append(self.point())
                if len(points) % 2 == 0:
                    self.assertEqual(self.json("backup", self.saved)["rows"], len(self.rows))
                if len(points) == 3:
                    self.cluster.kill_leader(1)
            self.stop_follower(follower)
            for flag, rows in points:
                self.ctl("restore", self.saved, flag, "--rollback", "--yes")
                self.assertEqual(self.export(), rows, flag)
                self.assertEqual(self.export("--per-shard"), rows, flag)

    def test_any_time_has_whole_transactions(self):
        self.add_prefixes()
        keys = ["h/0", "o/050", "o/150", "o/250", "o/350", "p/300"]
        follower = self.start("backup", self.saved, "--follow")
        self.assertIn("consistent", follower.stdout.readline())
        acknowledged = []
        with shardkv.connect(self.cluster.controllers, cluster=CLUSTER, timeout=60) as client, \
                ordered.Churn(self.cluster, BOUNDS) as churn:
            while len(acknowledged) < 20 or not churn.has_done(3):
                client.txn(*(shardkv.then_put(key, str(len(acknowledged))) for key in keys))
                acknowledged.append(time.time())
        self.stop_follower(follower)
        for number in self.random.sample(range(len(acknowledged) - 1), 12):
            flag = until(self.random.uniform(acknowledged[number], acknowledged[number + 1]))
            latest_ms = self.json("restore", self.saved, flag, "--rollback", "--yes")["latest_unix_ms"]
            rows = self.export()
            self.assertEqual(rows, dict.fromkeys(keys, rows["h/0"]))
            self.assertIn(int(rows["h/0"]), range(number, 1 + sum(at * 1000 < latest_ms + 1 for at in acknowledged)))

    def test_large_load_and_restore_into_other_prefixes(self):
        self.add_prefixes()
        with ordered.Churn(self.cluster, BOUNDS):
            self.load([(key, letter * 50000) for letter in "xy" for key in KEYS], "--ingest=always")
            self.ctl("backup", self.saved)
        with TwoGroups(shards=2) as target:
            for prefix in "h/1", "o", "p/2":
                ordered.add(target, prefix)
            with ordered.Churn(target, ["o/150", "o/250"]):
                self.ctl("restore", self.saved, cluster=target)
            self.assertIn("p/ is ordered in the backup", self.errors)
            self.assertTrue(self.export(cluster=target) == self.rows)
            self.assertGreater(int(self.json("get", "o/396", cluster=target)["version"]), 10**15)
        with TwoGroups(shards=2) as target:
            self.ctl("restore", self.saved, "--prefix=o/", cluster=target)
            self.assertTrue([path for server in target.data_servers() for path in server.data.glob("state/*.sst")],
                            "no rows were ingested")
            self.ctl("restore", self.saved, "--prefix=p/0", "--skip-ordering", cluster=target)
            self.assertEqual(ordered.ranges(target, "p/"), [])
            self.ctl("restore", self.saved, cluster=target)
            self.assertIn("has hashed keys", self.errors)
            self.assertTrue(self.export(cluster=target) == self.rows)

    def test_bounds_change_under_pinned_and_lost_snapshots(self):
        ordered.add(self.cluster, "o/")
        for bound in BOUNDS[:3]:
            ordered.split(self.cluster, bound)
        self.load([(key, "x" * 30000) for key in KEYS if key[0] == "o"])
        for is_lost, merged, split in (False, "o/300", "o/350"), (True, "o/100", "o/250"):
            export = self.start("--timeout=60s", "export")
            first = export.stdout.readline()
            with self.cluster.paused_ctl(1, "--timeout=60s", "backup", self.saved, "--rate=100B/s") as (backup, resume):
                ordered.merge(self.cluster, merged)
                ordered.split(self.cluster, split)
                ordered.move(self.cluster, split)
                ordered.add(self.cluster, f"new{is_lost}/")
                if is_lost:
                    self.lose_snapshots()
                resume()
                errors = backup.communicate(timeout=120)[1]
                self.assertEqual((backup.returncode, "was lost" in errors), (0, is_lost), errors)
            rest = export.stdout.read()
            self.assertEqual(export.wait(), 0, export.stderr.read())
            self.assertTrue(parse_rows(first + rest) == self.rows)
            compared = self.json("restore", self.saved, "--dry-run")
            self.assertEqual((compared["rows"], compared["equal"]), (len(self.rows),) * 2)

    def test_jobs_read_a_prefix_that_was_added_after_their_submission(self):
        self.write("h")
        inputs = {"o": "wider/", "o/1": "narrower/"}
        jobs = [self.ctl("--json", "job", "run", "wc", f"--input=key:{prefix}", f"--output=key:{output}", "--wait=false")
                for prefix, output in inputs.items()]
        ordered.add(self.cluster, "o/")
        ordered.split(self.cluster, "o/150")
        self.write()
        self.lose_snapshots()
        self.start("--slots=2", program="shardkv-worker")
        for job, (prefix, output) in zip(jobs, inputs.items()):
            self.cluster.must("get", "{mapreduce}ended/" + json.loads(job)["id"])
            self.check_word_count(prefix, output)

    def test_job_records_in_an_ordered_prefix(self):
        self.add_prefixes()
        ordered.add(self.cluster, "{")
        for bound in "{mapreduce}e", "{mapreduce}m", "{mapreduce}t":
            ordered.split(self.cluster, bound)
            ordered.move(self.cluster, bound)
        self.load([(key, self.random.choice("abc") * 200) for key in KEYS])
        self.start("--slots=3", program="shardkv-worker")
        with ordered.Churn(self.cluster, [*BOUNDS, "{mapreduce}", "{mapreduce}l"]):
            for prefix, output in ("", "p/all/"), ("o/", "p/part/"):
                self.ctl("job", "run", "wc", f"--input=key:{prefix}", f"--output=key:{output}", "--split-size=4KiB")
                self.check_word_count(prefix, output)


if __name__ == "__main__":
    unittest.main()
