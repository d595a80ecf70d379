"""A cluster whose config numbers are beyond the former ceiling."""
import unittest

from history_cluster import HistoryCluster


class History(unittest.TestCase):
    def test_groups_and_commands_work_after_a_million_configs(self):
        cluster = self.enterContext(HistoryCluster())
        cluster.join(1, 2)
        cluster.put_all("kept")
        cluster.must("move", str(cluster.shard_of(2)), "1", "--wait")
        cluster.jump(1_000_000)
        cluster.join(3)
        self.assertLess(cluster.server(3).log().count("config.applied"), 20)
        self.assertEqual(cluster.values(), {"kept"})

        gone = "was truncated; the controllers keep the configs from 999999 on"
        self.assertIn("config 5000 " + gone, cluster.ctl("query", "--config=5000").stderr)
        self.assertIn(gone, cluster.call("Watch", from_number=5000).header.message)
        self.assertEqual(cluster.call("Watch", from_number=999_999).config.number, 999_999)
        self.assertIn("join", cluster.must("moves", "history"))

        cluster.must("config", "save", cluster.path("saved"))
        for repair in (("restore", cluster.path("saved")),
                       ("rebuild", "--from", ",".join(cluster.server(group).address for group in (1, 2, 3)))):
            cluster.replace_controller()
            cluster.repair_configs(*repair)
            cluster.must("move", "0", str(cluster.latest().owners[0] % 3 + 1), "--wait")
            self.assertEqual(cluster.values(), {"kept"})


if __name__ == "__main__":
    unittest.main()
