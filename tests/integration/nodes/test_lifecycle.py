"""Creating, growing, shrinking and restarting a cluster of nodes."""
from __future__ import annotations

import json
import os
import re
import secrets
import signal
import subprocess
import tempfile
from concurrent.futures import ThreadPoolExecutor

import grpc
from fixture import NodesTest, main

# isort: split
from key_value_api import OPTIONS
from nodes import TIMEOUT, wait_for
from processes import is_alive
from servers import read_metrics


class Lifecycle(NodesTest):
    def test_SingleMachineGrows(self):
        with self.cluster() as cluster:
            first = cluster[1]
            first.start(f"--listen={cluster[9].host}")  # its address changes when it grows
            self.put_rows(cluster, cluster[9].address)
            self.assertEqual(first.stop(), 0)
            self.assert_fails(first.refuses(f"--join={cluster[2].host},{first.host}", f"--token={cluster.token}"),
                              5, "single-machine", "first in --join")
            for number in (1, 2, 3):
                cluster[number].start(f"--join={cluster.join}", f"--token={cluster.token}")
            init = ("init", f"--join={cluster.join}", f"--token={cluster.token}")
            self.assertIn("already initialized", cluster.ctl(*init))
            report = self.assert_placed(cluster, copies=3, up=3)
            cluster.ctl(*init, "--token-ttl=1s")
            self.assertEqual(len(report["groups"]), 4)
            self.assertNotIn(cluster[9].host, cluster.ctl("query"))
            self.assert_rows(cluster)
            self.assertTrue(json.loads(cluster.ctl("auth", "status", "--json"))["enabled"])

            def has_expired():
                cluster.environment["SHARDKV_PROFILE"] = tempfile.mkdtemp(dir=cluster.work)
                return "does not grant" in cluster.run(*init, "--token-ttl=1h").stderr
            wait_for(has_expired, "the token expires, and cannot be extended", seconds=30)

    def test_GrowsAndShrinks(self):
        with self.cluster() as cluster:
            cluster.create(3)
            self.put_rows(cluster)
            self.assert_fails(cluster.run("node", "remove", cluster[3].host), 1, "only 2 nodes", "--replicas=1")
            self.assert_fails(cluster.run("node", "remove", "nowhere"), 4, "no node 'nowhere'")
            with cluster.load():
                token = cluster.ctl("node", "token")
                for number in (4, 5):
                    cluster[number].start(f"--join={cluster[2].host}", f"--token={token}")
                self.assert_balanced(cluster, up=5)
                self.assertEqual(sorted(group["shards"] for group in cluster.report()["groups"]), [0, 12, 13, 13, 13, 13])
                self.assertIn("switch the machine off", cluster.ctl("node", "remove", cluster[1].host, cluster[2].address))
                for number in (1, 2):
                    self.assertEqual(cluster[number].stored(), [])
                    cluster[number].kill()
                self.assert_balanced(cluster, up=3)
            self.assert_rows(cluster, cluster[5].address)
            self.assertEqual([job["kind"] for job in cluster.history()].count("retire"), 2)
            self.assertNotIn("adoption", [job["reason"] for job in cluster.history()])
            cluster[1].start()
            wait_for(lambda: cluster[1].logged("node.refused", "removed"), "the removed node is refused")
            self.assertEqual(len(cluster.report()["nodes"]), 3)

    def test_ClientOutlivesItsAddresses(self):
        with self.cluster() as cluster:
            cluster.create(3)
            self.put_rows(cluster)
            with cluster.load() as db:
                for number in (4, 5, 6):
                    cluster[number].start()
                cluster.settle(6)
                cluster.ctl("node", "remove", *(cluster[number].host for number in (1, 2, 3)))
                for number in (1, 2, 3):
                    cluster[number].destroy()
                cluster.environment["SHARDKV_PROFILE"] = str(cluster.profile)
                cluster.ctl_flags = [f"--controllers={cluster[4].address}"]
                cluster.ctl("transfer", "controllers")
                # Only a client that reaches the new controllers can scan after another change.
                cluster[7].start(f"--join={cluster[5].host}", f"--token={cluster.token}")
                cluster.settle(4)
                self.assertEqual(db.count(prefix="row/"), 2000)

    def test_ReplicationFactorAndZones(self):
        with self.cluster() as cluster:
            zones = dict(zip(range(1, 7), "aabbcc", strict=True))
            for number, zone in zones.items():
                cluster[number].start(f"--join={cluster.join}", f"--token={cluster.token}", f"--zone={zone}")
            cluster.ctl("init", f"--join={cluster.join}", f"--token={cluster.token}", "--shards=16")
            self.put_rows(cluster)
            self.assert_fails(cluster.run("node", "set", "--replicas=2"), 1, "1, 3 or 5")
            with cluster.load():
                for copies in (3, 5, 1, 3):
                    cluster.ctl("node", "set", f"--replicas={copies}")
                    report = self.assert_placed(cluster, copies, up=6)
                    zone_of = {node["name"]: node["zone"] for node in report["nodes"]}
                    for group in report["groups"]:
                        spread = {zone_of[replica["node"]] for replica in group["replicas"]}
                        self.assertEqual(len(spread), min(len(group["replicas"]), 3), group)
            self.assert_rows(cluster)

    def test_DrainAndRestart(self):
        with self.cluster() as cluster:
            cluster.create(3)
            self.put_rows(cluster)
            with cluster.load():
                machine, other = cluster.holders(0)[:2]
                self.assertIn("safe to restart", cluster.ctl("node", "drain", machine.host))
                self.assertEqual(cluster.node(machine)["leaders"], 0)
                self.assertNotEqual(cluster.holders(0)[0], machine)
                self.assert_fails(cluster.run(TIMEOUT, "node", "drain", other.host, "--wait-timeout=1s"), 7, "lose its quorum")
                cluster.ctl("node", "activate", other.host)
                children = machine.replicas().values()
                self.assertEqual(machine.stop(), 0)
                self.assertFalse(any(map(is_alive, children)))
                wait_for(lambda: cluster.run("status").stdout.startswith(f"degraded: node {machine.address}")
                         or "\n  node " + machine.address in cluster.run("status").stdout, "status names the node")

                def is_degraded():  # a group that is electing a leader makes the cluster unavailable for a moment
                    status = json.loads(cluster.ctl("status", "--json"))
                    return status["health"] == "degraded" and any(f"node {machine.address}" in reason for reason in status["reasons"])
                wait_for(is_degraded, "the cluster is degraded because of the node")
                machine.start()
                wait_for(lambda: cluster.run("health", machine.address).returncode == 0, "the node is healthy")
                self.assert_balanced(cluster, up=3)
            copies = [job for job in cluster.history() if job["kind"] == "replace"]
            self.assertEqual(copies, [])
            # A node that dies alone takes its replicas with it, and the whole cluster survives a power failure.
            children = other.replicas().values()
            other.process.kill()
            wait_for(lambda: not any(map(is_alive, children)), "the replicas stop")
            for number in (1, 2, 3):
                cluster[number].kill()
            for number in (1, 2, 3):
                cluster[number].start(f"--join={cluster.join}")  # the token is no longer needed
            self.assert_rows(cluster)
            wait_for(lambda: cluster.run("status").stdout.startswith(("healthy", "degraded")), "heartbeats report the new leaders")
            self.assert_placed(cluster, copies=3, up=3)

    def test_InitCreatesOneCluster(self):
        with self.cluster() as cluster:
            init = ("init", f"--token={cluster.token}")
            cluster[1].start()
            wait_for(lambda: cluster[1].logged("node.waits"), "the node waits")
            self.assert_fails(cluster.run(*init, f"--join={cluster.join}", "--timeout=2s"), 3, "majority", "Repeat")
            self.assert_fails(cluster.run("init", f"--token={secrets.token_hex(16)}", f"--join={cluster.join}"), 1, "token differs")
            self.assertEqual(cluster[1].stored(), [])
            cluster[2].start()  # this may complete the init that timed out
            # Two nodes may bootstrap, but no write is accepted with fewer copies than expected.
            self.assert_fails(cluster.run(*init, f"--join={cluster.join}", "--wait-timeout=3s"), 7, "of the 3 nodes")
            self.assertTrue(cluster.ctl("status").startswith("unavailable: "))
            self.assertNotEqual(cluster.run("put", "a", "b", "--timeout=1s").returncode, 0)
            cluster[3].start()
            self.assert_placed(cluster, copies=3, up=3)
        with self.cluster() as cluster:
            for number in (1, 2, 3):
                cluster[number].start()

            def init_at(number):
                environment = cluster.environment | {"SHARDKV_PROFILE": f"{cluster.work}/profile{number}"}
                subprocess.run([f"{cluster.bin}/shardctl", "init", f"--join={cluster[number].host}",
                                f"--token={cluster.token}"], env=environment, check=True, timeout=200)
                return (cluster.work / f"profile{number}" / "ca.pem").read_text()
            with ThreadPoolExecutor() as pool:
                self.assertEqual(len(set(pool.map(init_at, (1, 2, 3)))), 1)

    def test_Mistakes(self):
        with self.cluster() as cluster:
            machine = cluster[1]
            settings = cluster.work / "server.conf"
            for flags, words in [
                ((f"--join={cluster.join}",), ("--token", "--insecure")),
                (("--token=short",), ("too short",)),
                (("--join=a,,b", "--insecure"), ("--join", "HOST")),
                (("--listen=0.0.0.0:7400",), ("--listen", "name or IP")),
                (("--listen=127.0.0.1:65500",), ("--listen", "65436")),
                (("--memory=100MiB",), ("--memory", "192MiB")),
                (("--zone=a\nb",), ("--zone",)),
                (("--tls-ca=a", "--tls-cert=b", "--tls-key=c", f"--token={cluster.token}"), ("only one of",)),
                (("--web=0.0.0.0:1",), ("beyond loopback",)),
                (("list",), ("shardctl node",)),
                ((f"--server-config={settings}",), ("cannot read", "server.conf")),
            ]:
                self.assert_fails(machine.refuses(*flags), 2, *words)
            for line, word in [("peers = 1=a:1", "sets 'peers' itself"), ("scrub-rat = 1", "scrub-rate")]:
                settings.write_text(line + "\n")
                self.assert_fails(machine.refuses(f"--server-config={settings}"), 2, word)
            self.assertEqual(machine.stored(), [])
            cluster.create(3)
            self.assertNotIn(cluster.token, open(f"/proc/{machine.process.pid}/cmdline").read())  # noqa: SIM115
            self.assert_fails(machine.refuses(*machine.flags), 4, "in use")
            machine.stop()
            self.assert_fails(machine.refuses(f"--data={machine.replica_dir(0)}"), 5, "run by hand")
            stored = machine.stored()
            state = machine.state_file
            state.write_text(state.read_text().replace('"port":2', '"port":9'))
            self.assert_fails(machine.refuses(*machine.flags), 6, "node.json", "corrupt")
            state.unlink()
            self.assert_fails(machine.refuses(*machine.flags), 6, "node.json", "missing")
            self.assertEqual(machine.stored(), stored)
            for arguments, word in [(("drain",), "NAME"), (("list", "--replicas=3"), "usage"), (("drian", "a"), "drain"),
                                    (("resume", "a"), "activate"), (("set", "--repair-after=1s"), "3s")]:
                self.assert_fails(cluster.run("node", *arguments), 2, word)

    def test_MemoryCloneIsRefused(self):
        """The test sends the heartbeats of a clone: the original's IDs, on a connection of its own."""
        with self.cluster() as cluster:
            machine = cluster[1]
            machine.start("--insecure", f"--listen={machine.address}")
            cluster.ctl_flags = [f"--controllers={machine.address}"]
            cluster.settle(1)
            with grpc.insecure_channel(machine.address, OPTIONS) as channel:
                probe = channel.unary_unary("/shardkv.v1.Node/Probe")(b"", timeout=60)
            body = json.dumps({"id": machine.state()["id"],
                               "run": int(re.search(rb'"run":(\d+)', probe)[1]),
                               "address": machine.address, "nonce": 1}).encode()
            request = bytes([2 << 3 | 2, len(body)]) + body  # JsonRequest.json
            with grpc.insecure_channel(machine.controller_address, OPTIONS) as channel:
                heartbeat = channel.unary_unary("/shardkv.v1.Controller/Heartbeat")
                wait_for(lambda: b"another process" in heartbeat(request, timeout=60)
                         and f"claims to be node {machine.address}" in cluster.run("status").stdout
                         and cluster.node(machine)["state"] == "up",
                         "the clone is refused and named, and the original is up")

    def test_MemoryAndMetrics(self):
        with self.cluster() as cluster:
            cluster[1].start("--insecure", f"--metrics={cluster[1].host}:7399", f"--listen={cluster[1].host}:7500")
            cluster.ctl_flags = [f"--controllers={cluster[1].host}:7500"]

            def budgets():
                lines = read_metrics(f"{cluster[1].host}:7399", timeout=30).splitlines()
                return [float(line.split()[-1]) for line in lines if line.startswith("shardkv_memory_budget_bytes{")]
            cluster.settle(1)
            self.assertEqual(budgets(), [736 << 20])  # 192 MiB for the node, and 96 for the controller
            process = cluster[1].replicas()[1]
            cluster[2].start("--insecure", f"--join={cluster[1].host}:7500")
            cluster.settle(2)
            wait_for(lambda: budgets() == [368 << 20] * 2, "two replicas share the budget")
            self.assertEqual(cluster[1].replicas()[1], process)
            os.kill(process, signal.SIGKILL)
            wait_for(lambda: cluster[1].replicas().get(1, process) != process, "the replica is restarted")
            cluster.ctl("put", "a", "b")

    def test_ManyShards(self):
        with self.cluster() as cluster:
            cluster.create(3, "--shards=1024")
            self.put_rows(cluster)
            owners = json.loads(cluster.ctl("query", "--json"))["owners"]
            for shard in (255, 256, 1023):  # where the number carries into its second byte
                cluster.ctl("move", str(shard), str(owners[shard] % 3 + 1))
            cluster.ctl("wait")
            cluster.ctl("scrub", "--wait", "--timeout=2m")
            cluster.ctl("backup", f"{cluster.work}/backup")
            self.assert_rows(cluster)
            self.assertFalse(any(cluster[number].logged("node.replica_exited") for number in (1, 2, 3)))

    def test_OwnTiming(self):
        with self.cluster() as cluster:
            # With the node's own heartbeat interval, this timeout would be invalid.
            (cluster.work / "server.conf").write_text("election-timeout = 200ms\r\ncompaction-threads = 7\n")
            cluster[1].start(f"--server-config={cluster.work}/server.conf")
            cluster.ctl("put", "a", "b", f"--controllers={cluster[1].address}")
            self.assertEqual({group: "heartbeat" in text for group, text in cluster[1].replica_settings().items()}, {0: True, 1: False})
            self.assertIn("max_subcompactions=7", max(cluster[1].replica_dir(1).glob("state/OPTIONS-*[0-9]")).read_text())


if __name__ == "__main__":
    main()
