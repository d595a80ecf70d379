"""Nodes adopt a cluster of release 0.4.0 under load. SHARDKV_OLD_BIN_DIR has that release's programs."""
from __future__ import annotations

import contextlib
import json
import os
import subprocess

from fixture import NodesTest, main
from nodes import SOURCE, wait_for

OLD = os.environ["SHARDKV_OLD_BIN_DIR"]
PORTS = {0: 7000, 1: 7100, 2: 7101}


class HandCluster(contextlib.AbstractContextManager):
    """Three controllers and two groups, on the first three machines."""

    def __init__(self, cluster, tls):
        self.cluster = cluster
        self.tls = tls
        self.processes = {}
        self.controllers = self.addresses(0)

    def addresses(self, group):
        return ",".join(f"{self.cluster[number].host}:{PORTS[group]}" for number in (1, 2, 3))

    def start(self, bin_dir, group, number):
        work = self.cluster.work
        peers = ",".join(f"{i}={address}" for i, address in enumerate(self.addresses(group).split(","), 1))
        program = ["shardkv", f"--group={group}", f"--controllers={self.controllers}"] if group else ["shardctrler", "--shards=16"]
        with (work / f"hand{group}-{number}.log").open("ab") as log:
            self.processes[group, number] = subprocess.Popen(
                [f"{bin_dir}/{program[0]}", *program[1:], "--cluster=prod", f"--id={number}", f"--peers={peers}",
                 f"--data={work}/hand{group}-{number}", "--cpu-priority=0", *self.tls(f"n{number}")],
                stderr=log, env=self.cluster.environment)

    def stop(self, key):
        process = self.processes.pop(key)
        process.terminate()
        process.wait(60)

    def __exit__(self, *error):
        for process in self.processes.values():
            process.kill()
            process.wait()


class Adoption(NodesTest):
    def adopt(self, cluster, tls, node_flags, client_options):
        def old_ctl(*arguments):
            return subprocess.run([f"{OLD}/shardctl", *cluster.ctl_flags, "--timeout=30s", *arguments], env=cluster.environment,
                                  capture_output=True, text=True, timeout=120, check=True).stdout.strip()
        with HandCluster(cluster, tls) as hand:
            cluster.ctl_flags = [f"--controllers={hand.controllers}", *tls("root")]
            for group in PORTS:
                for number in (1, 2, 3):
                    hand.start(OLD, group, number)
            old_ctl("join", f"1={hand.addresses(1)}", f"2={hand.addresses(2)}", "--force", "--wait")
            if tls("root"):
                old_ctl("user", "add", "root", "--role=admin")
                old_ctl("auth", "enable")
            self.put_rows(cluster, hand.controllers, **client_options)
            with cluster.load(hand.controllers, **client_options) as db:
                for key in list(hand.processes):
                    hand.stop(key)
                    hand.start(cluster.bin, *key)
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
                for key in list(hand.processes):
                    hand.stop(key)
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
