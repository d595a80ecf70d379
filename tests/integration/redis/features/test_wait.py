"""WAIT and WAITAOF count the replicas that have a write."""
import time
import unittest

from cluster import Cluster
from etcd_gateway import SmallCluster
from redis_gateway import BIN_DIR, Gateway


class Wait(unittest.TestCase):
    def test_a_single_copy_has_no_replica(self) -> None:
        with SmallCluster(groups=2) as cluster, Gateway(cluster) as gateway, gateway.client() as client:
            self.assertEqual(client.pipeline([("SET", "a", 1), ("WAIT", 5, 0), ("WAIT", 1, 0), ("WAITAOF", 1, 1, 0)]), ["OK", 0, 0, [1, 0]])

    def test_the_count_follows_the_replicas(self) -> None:
        with Cluster(BIN_DIR) as cluster, Gateway(cluster, "--timeout=1m") as gateway, gateway.client() as client:
            self.assertEqual(client.pipeline([("SET", "a", 1), ("WAIT", 2, 0), ("WAIT", 5, 0), ("WAITAOF", 0, 5, 0)]), ["OK", 2, 2, [1, 2]])
            follower = cluster.leader() % 3 + 1
            cluster.kill(follower)
            self.assertEqual(client.pipeline([("SET", "a", 2), ("WAIT", 1, 0)]), ["OK", 1])
            start = time.monotonic()
            self.assertEqual(client("WAIT", 2, 300), 1)
            self.assertGreater(time.monotonic() - start, 0.25)
            self.assertEqual(client.pipeline([("MULTI",), ("WAIT", 2, 0), ("EXEC",)])[2], [1])
            with cluster.stopped_group():
                self.assertEqual(client("WAIT", 2, 100), 1)
            client.send("WAIT", 2, 0)
            cluster.start_replica(follower)
            self.assertEqual(client.read(), 2)


if __name__ == "__main__":
    unittest.main()
