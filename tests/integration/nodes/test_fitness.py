"""Verdicts on real nodes. The mixed workload (half_broken.py) has the faults of one machine under load."""
import signal
import time

from fixture import NodesTest, main
from nodes import wait_for
from processes import freeze

MIB = 1 << 20


def signals(cluster):
    return [[problem["signal"] for problem in node["problems"]] for node in cluster.report()["nodes"]]


class Fitness(NodesTest):
    def test_FullDisksWithOwnReserve(self):
        with self.cluster() as cluster:
            settings = cluster.work / "server.conf"
            settings.write_text("disk-reserve = 16MiB\n")
            cluster.common_flags += [f"--server-config={settings}", f"--controller-config={settings}"]
            for number in (1, 2, 3):
                cluster[number].set_faults(free_bytes=200 * MIB)  # less than the default reserve
            cluster.create(3, "--shards=12")
            self.assertEqual(signals(cluster), [[], [], []])
            self.assertTrue(cluster.report()["tolerates_node_loss"])

            cluster[2].set_faults(free_bytes=17 * MIB)
            wait_for(lambda: cluster.node(cluster[2])["leaders"] == 0, "the full node leads nothing")
            self.assertRegex(cluster.run("status").stdout, f"^degraded: node {cluster[2].address} is unfit: .* 17 MiB")
            self.assertFalse(cluster.report()["tolerates_node_loss"])
            cluster[2].set_faults()
            wait_for(lambda: cluster.node(cluster[2])["fitness"] == "recovering", "it has space again")
            self.assertEqual(cluster.report()["health"], "healthy")

    def test_TwoNodesAreDegraded(self):
        with self.cluster() as cluster:
            cluster.create(3, "--shards=4")
            cluster[3].destroy()
            wait_for(lambda: cluster.node(cluster[3])["state"] != "up", "the node is silent")
            cluster.ctl("node", "remove", cluster[3].host)
            cluster.ctl("node", "wait")
            report = cluster.report()
            self.assertEqual((report["health"], report["tolerates_node_loss"]), ("degraded", False))

    def test_FrozenNodeLosesItsLeaders(self):
        """Its replicas still run."""
        with self.cluster() as cluster:
            cluster.create(3, "--shards=12")
            freeze(cluster[3].process.pid)
            wait_for(lambda: any(job["reason"] == "node_unfit" and job["step"] == "done" for job in cluster.history()), "a transfer")
            wait_for(lambda: cluster.node(cluster[3])["leaders"] == 0, "its other groups follow")
            self.assertEqual(signals(cluster), [[], [], ["unreachable"]])

    def test_SlowNodeIsNotUnreachable(self):
        """The node gets too little CPU time to complete a TLS handshake within a probe's timeout."""
        with self.cluster() as cluster:
            cluster.create(3, "--shards=4")
            slow = cluster[2]
            for _ in range(40):
                freeze(slow.process)
                time.sleep(0.7)
                slow.process.send_signal(signal.SIGCONT)
                time.sleep(0.002)
            self.assertFalse(slow.logged("node.unreachable"))
            cluster.settle(3)


if __name__ == "__main__":
    main()
