"""Nodes adopt a cluster of release 0.4.0 under load. SHARDKV_OLD_BIN_DIR has that release's programs."""
from __future__ import annotations

import contextlib
import json
import os
import subprocess

from fixture import NodesTest, main

# isort: split
from cluster import Cluster
from nodes import SOURCE, wait_for
from servers import addresses

OLD = os.environ["SHARDKV_OLD_BIN_DIR"]
PORTS = {0: 7000, 1: 7100, 2: 7101}


class ClusterOnMachines(Cluster):
    """Three controllers and two groups of the old release, on the first three machines."""

    def __init__(self, nodes, tls):
        self.nodes = nodes
        super().__init__(OLD, (3, 3), shards=16, controllers=3, name="prod", flags=["--cpu-priority=0"], work=nodes.work)
        self.environment = nodes.environment | {"SHARDKV_CLUSTER": self.name, "SHARDKV_CONTROLLERS": self.controllers}
        for server in self.servers():
            server.flags = tls(f"n{server.id}")

    def new_address(self, group, number):
        return f"{self.nodes[number].host}:{PORTS[group]}"


class Adoption(NodesTest):
    def adopt(self, cluster, tls, node_flags, client_options):
        def old_ctl(*arguments):
            return subprocess.run([f"{OLD}/shardctl", *cluster.ctl_flags, "--timeout=30s", *arguments], env=cluster.environment,
                                  capture_output=True, text=True, timeout=120, check=True).stdout.strip()
        with contextlib.closing(ClusterOnMachines(cluster, tls)) as hand:
            cluster.ctl_flags = [f"--controllers={hand.controllers}", *tls("root")]
            for server in hand.servers():
                server.start()
            old_ctl("join", f"1={addresses(hand.groups[1])}", f"2={addresses(hand.groups[2])}", "--force", "--wait")
            if tls("root"):
                old_ctl("user", "add", "root", "--role=admin")
                old_ctl("auth", "enable")
            self.put_rows(cluster, hand.controllers, **client_options)
            with cluster.load(hand.controllers, **client_options) as db:
                hand.bin_dir = cluster.bin
                for server in hand.servers():
                    server.stop(timeout=60)
                    server.start()
                    wait_for(lambda: cluster.run("health").returncode == 0, "the upgraded server is back")
                self.assert_fails(cluster.run("node", "list"), 4, "run by hand")
                cluster.ctl("upgrade", "finish")
                cluster[1].start(f"--join={hand.controllers}", *node_flags("n1"))
                wait_for(lambda: cluster[1].logged("node.ready"), "the node joins")
                self.assert_fails(cluster.run("node", "adopt"), 1, "1 of the 3 nodes")
                for number in (2, 3):
                    cluster[number].start(f"--join={hand.controllers}", *node_flags(f"n{number}"))
                report = cluster.settle(3)
                self.assertEqual((report["history"], cluster[1].stored()), ([], []))
                self.assertIn("run by hand", " ".join(report["notes"]))

                cluster.ctl_flags[0] = f"--controllers={cluster.addresses}"
                self.assertEqual(old_ctl("get", "row/7"), f"{7:0100}")
                self.assertIn("safe to stop", cluster.ctl("node", "adopt", "--wait-timeout=120s"))
                for server in hand.servers():
                    server.stop(timeout=60)
                report = self.assert_placed(cluster, copies=3, up=3)
                self.assertEqual((report["cluster"], [group["id"] for group in report["groups"]]), ("prod", [0, 1, 2, 3]))
                cluster.ctl("node", "set", "--repair-after=3s")
                if tls("root"):
                    cluster.ctl("user", "add", "n4", "--role=node")
                cluster[4].start(f"--join={cluster.join}", *node_flags("n4"))
                cluster.settle(4)
                cluster.holders(0)[0].kill()
                self.assert_placed(cluster, copies=3, up=3)
                self.assertEqual(db.count(prefix="row/"), 2000)
            self.assert_rows(cluster, **client_options)
            old_ctl("put", "old", "client")
            self.assertEqual(json.loads(cluster.ctl("auth", "status", "--json"))["enabled"], bool(tls("root")))

    def test_Plaintext(self):
        with self.cluster() as cluster:
            self.adopt(cluster, lambda name: [], lambda name: ["--insecure"], {})

    def test_Secure(self):
        with self.cluster() as cluster:
            certs = cluster.work / "certs"
            for arguments in (["authority"], ["client", "root"],
                              *(["server", f"n{number}", cluster[number].host] for number in (1, 2, 3, 4))):
                subprocess.run([f"{SOURCE}/deploy/certs.sh", *arguments, f"--dir={certs}"], check=True, capture_output=True,
                               timeout=60)

            def tls(name):
                return [f"--tls-ca={certs}/ca.pem", f"--tls-cert={certs}/{name}.pem", f"--tls-key={certs}/{name}.key"]
            self.adopt(cluster, tls, tls, {"tls_ca_file": f"{certs}/ca.pem", "tls_certificate_file": f"{certs}/root.pem",
                                           "tls_key_file": f"{certs}/root.key"})


if __name__ == "__main__":
    main()
