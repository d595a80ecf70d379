"""Range deletion of ordered keys."""
import concurrent.futures
import time
import unittest
from unittest import mock

import ordered
from cluster import CLUSTER
from history_cluster import HistoryCluster

import shardkv
from shardkv import _bulk

KEYS = [b"o/%05d" % i for i in range(6000)]


class Deletion(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(HistoryCluster())
        cls.cluster.join(1, 2)
        ordered.add(cls.cluster, "o/")
        ordered.split(cls.cluster, KEYS[1000])
        ordered.move(cls.cluster, KEYS[1000])

    def setUp(self):
        self.db = self.enterContext(shardkv.connect(self.cluster.controllers, cluster=CLUSTER, timeout=60))
        self.db.put_many(dict.fromkeys(KEYS, b"v"))

    def test_adjacent_keys_share_commands(self):
        before = self.db.stats()["commands"]
        self.assertEqual(self.db.delete_range(start=KEYS[1], end=KEYS[-1]), len(KEYS) - 2)
        self.assertLess(self.db.stats()["commands"] - before, len(KEYS) / 50)
        self.assertEqual([row.key for row in self.db.scan(prefix="o/")], [KEYS[0], KEYS[-1]])

    def test_commands_do_not_grow_with_the_keys(self):
        for count, skip_count in (1000, False), (20000, False), (20000, True):
            self.db.put_many({b"o/x%05d" % i: b"v" for i in range(count)})
            before = self.db.stats()["commands"]
            deleted = self.db.delete_range(prefix="o/x", skip_count=skip_count)
            self.assertLessEqual(self.db.stats()["commands"] - before, 6)  # 3, unless the first pages are short
            self.assertEqual(deleted, 256 if skip_count else count)
            self.assertEqual(self.db.count(prefix="o/"), len(KEYS))

    def test_write_auditing_prevents_tombstones(self):
        with HistoryCluster() as cluster:
            cluster.replica_flags = ["--audit-writes", "--audit-log", cluster.path("audit")]
            cluster.join(1)
            ordered.add(cluster, "o/")
            with shardkv.connect(cluster.controllers, cluster=CLUSTER, timeout=60) as db:
                db.put_many(dict.fromkeys(KEYS[:600], b"v"))
                self.assertEqual(db.delete_range(prefix="o/", skip_count=True), 600)

    def test_shardctl_skips_the_count(self):
        self.assertLess(ordered.ctl(self.cluster, "delete", "--prefix=o/", "--skip-count")["deleted"], len(KEYS))
        self.assertEqual(self.db.count(prefix="o/"), 0)

    def test_watcher_sees_each_key_of_both_kinds_once(self):
        hashed = [b"o-before", b"o0after"]
        self.db.put_many(dict.fromkeys(hashed, b"v"))
        with self.db.watch(prefix="o") as watch:
            self.assertEqual(self.db.delete_prefix("o"), len(KEYS) + 2)
            self.assertCountEqual([next(watch).key for _ in range(len(KEYS) + 2)], KEYS + hashed)

    def test_count_omits_keys_that_expire_meanwhile(self):
        step = _bulk.Deletion.step

        def slow_step(deletion):
            time.sleep(0.2)
            most = deletion.totals.deleted + self.db.count(start=KEYS[-700], end="o0")
            result = step(deletion)
            self.assertLessEqual(deletion.totals.deleted, most)
            return result

        for number, key in enumerate(KEYS[-100:]):
            self.db.put(key, b"v", ttl=0.5 + number / 20)
        with mock.patch.object(_bulk.Deletion, "step", slow_step), mock.patch.object(_bulk, "SLICE_S", 60):
            self.assertGreaterEqual(self.db.delete_range(start=KEYS[-700], end="o0"), 600)

    def test_deletion_passes_the_locks_of_transactions(self):
        def copy(tx):
            for key in KEYS[::200]:
                tx.put(b"copy" + key, b"1" if tx.get(key) else b"0")

        with concurrent.futures.ThreadPoolExecutor() as pool:
            deletion = pool.submit(self.db.delete_prefix, "o/")
            while not deletion.done():
                self.db.transact(copy)
        self.assertEqual(deletion.result(), len(KEYS))

    def test_rival_deletions_count_each_key_once_while_ranges_change(self):
        with ordered.Churn(self.cluster, KEYS[300::700]) as churn, concurrent.futures.ThreadPoolExecutor() as pool:
            while not churn.has_done():
                counts = pool.map(lambda start: self.db.delete_range(start=start, end="o0"), (KEYS[0], KEYS[77]))
                self.assertEqual(sum(counts), len(KEYS))
                self.assertEqual(self.db.count(prefix="o/"), 0)
                self.db.put_many(dict.fromkeys(KEYS, b"v"))


if __name__ == "__main__":
    unittest.main()
