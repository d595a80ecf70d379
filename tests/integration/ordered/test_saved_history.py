"""`config restore` with a file that lacks parts of the history."""
import unittest

from history_cluster import HistoryCluster


class SavedHistory(unittest.TestCase):
    def test_a_rebuilt_history_can_be_saved_and_restored(self):
        cluster = self.enterContext(HistoryCluster())
        cluster.join(1, 2)
        cluster.put_all("kept")
        cluster.must("move", str(cluster.shard_of(2)), "1", "--wait")
        cluster.replace_controller()
        cluster.repair_configs("rebuild", "--from", ",".join(cluster.server(group).address for group in (1, 2)))
        cluster.must("config", "save", cluster.path("saved"))
        cluster.replace_controller()
        cluster.repair_configs("restore", cluster.path("saved"))
        cluster.must("move", str(cluster.shard_of(1)), "2", "--wait")
        self.assertEqual(cluster.values(), {"kept"})

    def test_groups_that_were_down_follow_a_history_with_a_gap(self):
        cluster = self.enterContext(HistoryCluster())
        cluster.join(1, 2, 3)
        cluster.put_all("kept")
        cluster.server(3).stop()  # it pins the first configs
        cluster.lengthen(70)
        cluster.move(cluster.shard_of(1), 2)
        cluster.lengthen(190)
        cluster.must("config", "save", cluster.path("saved"), accept=lambda _: 70 not in cluster.saved())
        cluster.server(2).stop()
        applied_max = cluster.latest().number
        cluster.lengthen(130)
        cluster.must("config", "save", cluster.path("saved"))
        self.assertIn(1, cluster.saved())
        self.assertFalse(cluster.saved() & set(range(70, applied_max + 2)))

        cluster.replace_controller()
        cluster.repair_configs("restore", cluster.path("saved"))
        cluster.start_group(2)
        cluster.start_group(3)
        cluster.must("move", str(cluster.shard_of(2)), "3", "--wait")
        self.assertEqual(cluster.values(), {"kept"})


if __name__ == "__main__":
    unittest.main()
