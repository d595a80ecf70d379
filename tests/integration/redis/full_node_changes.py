"""A node's gateway keeps serving while the cluster replaces its controllers and its certificates."""
import ssl
import time
import unittest

from node_gateway import NodeGatewayTest
from nodes import wait_for


class Changes(NodeGatewayTest):
    def test_gateway_outlives_controllers_and_certificates(self):
        cluster = self.cluster
        secure = [f"--join={cluster[2].host}", f"--token={cluster.token}"]
        cluster[2].start(*secure)
        cluster.ctl("init", *secure, "--replicas=1", "--shards=8")
        cluster.ctl("node", "set", "--certificate-ttl=30s")
        self.node.start(*secure, self.listen)
        client = self.log_in(self.add_user("early", "redis:"))
        self.assertEqual(client("INCR", "a"), 1)
        expiry = ssl.cert_time_to_seconds(client.socket.getpeercert()["notAfter"])
        wait_for(lambda: time.time() > expiry + 1, "the gateway's first certificate expires")
        cluster.ctl("node", "set", "--certificate-ttl=365d")

        cluster[3].start(*secure)
        cluster.settle(3)
        cluster.ctl("node", "remove", cluster[2].host)
        cluster[2].destroy()
        cluster.environment["SHARDKV_PROFILE"] = str(cluster.profile)
        cluster.ctl_flags = [f"--controllers={cluster[3].address}"]
        self.assertEqual([client("INCR", "a"), client("DBSIZE")], [2, 1])
        self.assertEqual(self.log_in(self.add_user("late", "redis:"))("INCR", "a"), 3)
        self.assertEqual(len(self.gateway_pids()), 1)


if __name__ == "__main__":
    unittest.main()
