"""The nodes' cluster metrics, and the traffic in the cluster report."""
from __future__ import annotations

import shutil
import subprocess

from fixture import NodesTest, main
from nodes import Machine, wait_for
from servers import read_metrics


def scrape(machine: Machine) -> str:
    return read_metrics(f"{machine.host}:7399", timeout=30)


def wait_for_samples(machine: Machine, *samples: str) -> None:
    wait_for(lambda: set(samples) <= set(scrape(machine).splitlines()), f"{machine.host} exports {samples}")


class Monitoring(NodesTest):
    def test_MetricsFollowFaults(self):
        with self.cluster() as cluster:
            machines = [cluster[number] for number in (1, 2, 3, 4)]
            for machine in machines:
                machine.set_faults()
                machine.flags = [f"--join={cluster.join}", f"--token={cluster.token}", f"--metrics={machine.host}:7399"]
            cluster.create(4, "--shards=16")
            controllers = cluster.holders(0)
            exporter, (other,) = controllers[0], set(machines) - set(controllers)
            wait_for_samples(exporter, 'shardkv_cluster_health{state="healthy"} 1', "shardkv_cluster_tolerates_node_loss 1",
                             f'shardkv_node_fitness{{node="{other.address}",state="fit"}} 1')
            self.assertIn(f'shardkv_node_certificate_expiry_timestamp_seconds{{node="{other.address}"}}', scrape(exporter))
            if shutil.which("promtool"):
                subprocess.run(["promtool", "check", "metrics"], input=scrape(exporter), text=True, check=True, timeout=60)
            wait_for_samples(other, "shardkv_node_heartbeat_ok 1")
            wait_for(lambda: "shardkv_cluster_report_up" not in scrape(other), "only nodes with a controller export the report")

            def put_and_report():
                cluster.run("--timeout=2s", "append", "hot", "value")
                return cluster.report()
            wait_for(lambda: [hot["share"] for hot in put_and_report()["hot_shards"]] == [1], "one shard has all operations")

            with cluster.load():
                for group in "1234" * 5:  # a leader refuses the writes that arrive during a transfer
                    cluster.run("transfer", group)
                other.set_faults(clock_offset_s=60)
                wait_for_samples(exporter, f'shardkv_node_problem{{node="{other.address}",signal="clock_offset"}} 1',
                                 'shardkv_cluster_health{state="degraded"} 1')
                wait_for(lambda: cluster.node(other)["leaders"] == 0, "its leaders have moved")
            self.assertFalse(any(sample["failed_per_s"] for sample in cluster.report()["samples"]), "redirects are not failures")

            for machine in machines:
                machine.set_faults(free_bytes=1 << 20)
            wait_for(lambda: any(sample["failed_per_s"] > 0 and sample["write_p99_ms"] is None for sample in put_and_report()["samples"]),
                     "refused writes count as failures, and have no latency")

            for machine in controllers[1:]:
                machine.kill()
            wait_for_samples(exporter, "shardkv_cluster_report_up 0", "shardkv_node_heartbeat_ok 0")
            self.assertNotIn("shardkv_cluster_health", scrape(exporter))


if __name__ == "__main__":
    main()
