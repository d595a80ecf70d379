"""Groups that are absent, departed or reverted while the controllers truncate their history."""
import pathlib
import shutil
import unittest

import ordered
from history_cluster import KEYS, RECENT_CONFIGS, HistoryCluster
from shard_hash import xxh64


class Truncation(unittest.TestCase):
    def test_absent_and_departed_groups_find_their_configs(self):
        cluster = self.enterContext(HistoryCluster())
        cluster.join(1, 2, 3)
        cluster.put_all("kept")
        ordered.add(cluster, "o/")
        ordered.move(cluster, "o/", 1)
        cluster.must("put", "o/z", "kept")
        cluster.server(2).stop()
        cluster.server(3).stop()
        cluster.lengthen(150)
        for key in ("o/c", "o/m"):
            ordered.split(cluster, key, wait=False)
        skipped = cluster.latest().number
        cluster.lengthen(150)
        while 3 in cluster.latest().owners:
            needed = cluster.call("Move", shard=cluster.shard_of(3), group_id=2).config_number
        self.assertEqual(cluster.call("Leave", group_ids=[3]).header.code, 0)
        cluster.lengthen(RECENT_CONFIGS + 300)
        cluster.await_truncation(skipped)
        cluster.controller.stop()
        cluster.start_controller()
        self.assertEqual(cluster.call("Query", number=needed).config.number, needed)

        cluster.start_group(2)
        cluster.start_group(3)
        self.assertEqual(cluster.values(), {"kept"})
        cluster.await_truncation(needed)
        cluster.must("wait", "--wait-timeout=20s")
        cluster.join(4)
        for group in (2, 4):
            ordered.move(cluster, "o/z", group)
            self.assertEqual(cluster.must("get", "o/z").strip(), "kept")

    def test_absent_group_follows_restored_controllers(self):
        cluster = self.enterContext(HistoryCluster())
        cluster.join(1, 2)
        cluster.put_all("kept")
        saved = pathlib.Path(cluster.path("saved"))
        cluster.lengthen(300)
        cluster.must("config", "save", str(saved), accept=lambda _: '"number":1,' not in saved.read_text())
        cluster.server(2).stop()
        cluster.lengthen(300)
        cluster.must("config", "save", str(saved))
        cluster.controller.stop()
        shutil.rmtree(cluster.controller.data)
        cluster.start_controller()
        cluster.start_group(2)
        cluster.repair_configs("restore", str(saved))
        cluster.must("move", str(cluster.shard_of(2)), "1", "--wait")
        self.assertEqual(cluster.values(), {"kept"})

    def test_reverted_group_withholds_stale_shards_until_a_rebuild(self):
        cluster = self.enterContext(HistoryCluster())
        cluster.join(1, 2)
        cluster.put_all("old")
        cluster.server(2).stop()
        cluster.copy_disk(cluster.server(2).data, cluster.path("image"))
        cluster.start_group(2)
        moved = cluster.shard_of(2)
        cluster.must("move", str(moved), "1", "--wait")
        cluster.put_all("new")
        cluster.lengthen(RECENT_CONFIGS + 200)
        cluster.await_truncation(1)
        cluster.server(2).stop()
        cluster.copy_disk(cluster.path("image"), cluster.server(2).data)
        cluster.start_group(2)
        cluster.must("query", accept=lambda _: "has reverted" in cluster.ctl("status").stdout)

        kept = cluster.shard_of(2)
        expected = ["old" if xxh64(key.encode()) % cluster.shards == kept else "new" for key in KEYS]
        self.assertEqual([cluster.must("get", key).strip() for key in KEYS], expected)
        cluster.repair_configs("rebuild")
        cluster.must("wait", "--wait-timeout=20s")
        cluster.must("move", str(moved), "2", "--wait")
        self.assertEqual([cluster.must("get", key).strip() for key in KEYS], expected)


if __name__ == "__main__":
    unittest.main()
