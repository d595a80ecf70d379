"""An upgrade lets a 0.3 cluster with a full config history change again."""
import os
import sys
import unittest

from history_cluster import HistoryCluster


class FullHistory(unittest.TestCase):
    def test_upgrade_lifts_both_ceilings(self):
        cluster = self.enterContext(HistoryCluster(os.environ["SHARDKV_OLD_BIN_DIR"]))
        cluster.join(1, 2)
        cluster.put_all("kept")
        cluster.stop("g1")
        cluster.stop("g2")
        cluster.jump(65535)
        move = ("move", str(cluster.shard_of(1)), "2")
        self.assertIn("maximum", cluster.ctl(*move, "--force").stderr)

        cluster.stop("c")
        cluster.bin_dir = sys.argv[1]
        cluster.start_controller()
        cluster.start_group(1)
        cluster.start_group(2)
        self.assertIn("finish the upgrade", cluster.ctl(*move, "--force").stderr)
        cluster.must("upgrade", "finish")
        cluster.must(*move)
        self.assertEqual(cluster.latest().jobs_made, 1)
        cluster.await_truncation(50000)
        cluster.must("wait", "--wait-timeout=20s")
        self.assertEqual(cluster.values(), {"kept"})


if __name__ == "__main__":
    unittest.main(argv=sys.argv[:1])
