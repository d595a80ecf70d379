"""What the operator has configured, but fails, makes the cluster degraded until it is corrected."""
from __future__ import annotations

import contextlib
import json
import os
import shutil
import signal
import socket
import subprocess

from fixture import NodesTest, main

# isort: split
from checks import keywords
from nodes import SOURCE, Machine, Nodes, wait_for
from servers import read_metrics

METRICS, REDIS, ETCD = 7399, 7398, 7397


def scrape(machine: Machine) -> list[str]:
    return read_metrics(f"{machine.host}:{METRICS}", timeout=30).splitlines()


def texts(cluster: Nodes, kind: str) -> str:
    return "\n".join(fault["text"] for fault in cluster.report()["faults"] if fault["kind"] == kind)


def kill_gateway(machine: Machine, program: str, number: signal.Signals) -> None:
    with contextlib.suppress(ProcessLookupError):
        if pid := machine.gateway_pid(program):
            os.kill(pid, number)


def send_hangup(machine: Machine) -> None:
    assert machine.process is not None
    machine.process.send_signal(signal.SIGHUP)


class Faults(NodesTest):
    def await_fault(self, cluster: Nodes, kind: str, *words: str) -> None:
        wait_for(lambda: all(word in texts(cluster, kind) for word in words), f"a fault of the kind {kind} with {words}")
        status = json.loads(cluster.ctl("status", "--json"))
        self.assertNotEqual(status["health"], "healthy")
        self.assertIn(kind, [fault["kind"] for fault in status["faults"]])
        self.assertRegex(cluster.ctl("status"), keywords(*words))
        self.assert_fails(cluster.run("health", "--timeout=30s"), 1, *words)

    def await_healthy(self, cluster: Nodes) -> None:
        wait_for(lambda: cluster.report()["health"] == "healthy" and cluster.run("health").returncode == 0, "it is healthy")
        self.assertEqual(cluster.report()["faults"], [])

    def test_GatewaysAndZones(self) -> None:
        """The nodes share a machine and a port number, and each has both gateways and metrics."""
        with self.cluster("--insecure") as cluster:
            machines = [cluster[number] for number in (1, 2, 3)]
            broken = machines[1]
            cluster.ctl_flags = [f"--controllers={cluster.addresses}"]

            def start(machine: Machine, zone: str) -> None:
                machine.start(f"--join={cluster.join}", f"--zone={zone}", f"--metrics={machine.host}:{METRICS}",
                              f"--redis-listen={machine.host}:{REDIS}", f"--etcd-listen={machine.host}:{ETCD}")

            with socket.create_server((broken.host, REDIS)):
                for machine, zone in zip(machines, ("east", "east", "west"), strict=True):
                    start(machine, zone)
                cluster.ctl("init", "--shards=4")
                self.assertIn("but degraded", cluster.ctl("node", "wait"))
                self.await_fault(cluster, "gateway", broken.address, "Redis gateway", "Address already in use")
                self.await_fault(cluster, "zone", "losing zone 'east'", "third zone")
                self.assert_fails(cluster.run("health", broken.address), 1, "Redis gateway")
                samples = {f'shardkv_cluster_fault{{kind="{kind}"}} {value}' for kind, value in (("gateway", 1), ("zone", 1), ("backup", 0))}
                wait_for(lambda: samples <= set(scrape(machines[0])), "the metrics show both faults")
            self.assertEqual(machines[0].stop(), 0)
            start(machines[0], "north")
            self.await_healthy(cluster)
            cluster.ctl("node", "set", "--replicas=5")
            self.await_fault(cluster, "replica_count", "3 copies instead of 5")
            for machine in machines:
                def all_answer(machine: Machine = machine) -> bool:
                    values = [line.split()[-1] for line in scrape(machine) if line.startswith("shardkv_replica_up{")]
                    return values == ["1"] * (len(machine.replicas()) + 2)
                wait_for(all_answer, f"{machine.host} has the metrics of all its processes")

    def test_GatewayHangsOrCrashes(self) -> None:
        with self.cluster("--insecure") as cluster:
            node = cluster[1].start(f"--redis-listen={cluster[1].host}:{REDIS}", f"--etcd-listen={cluster[1].host}:{ETCD}")
            cluster.ctl_flags = [f"--controllers={node.address}"]
            wait_for(lambda: node.logged("etcd.listening") and node.logged("redis.listening"), "the gateways listen")
            kill_gateway(node, "shardkv-etcd", signal.SIGSTOP)
            for count in (1, 2, 3):
                wait_for(lambda count=count: node.log.read_text().count("redis.listening") == count, "the gateway listens")
                kill_gateway(node, "shardkv-redis", signal.SIGKILL)
            self.await_fault(cluster, "gateway", "Redis gateway", "keeps exiting", "137")
            self.await_fault(cluster, "gateway", "etcd gateway", "has not responded")

    def test_SettingsAuditAndBackups(self) -> None:
        with self.cluster() as cluster:
            settings, audit, destination = cluster.work / "server.conf", cluster.work / "audit", cluster.work / "backup"
            audit.symlink_to("/dev/full")
            valid = f"audit-log = {audit}\naudit-writes = on\n"
            settings.write_text(valid)
            cluster.join = cluster[1].host
            node = cluster[1].start(f"--join={cluster.join}", f"--token={cluster.token}", f"--server-config={settings}")
            cluster.ctl("init", f"--join={cluster.join}", f"--token={cluster.token}", "--shards=4")
            cluster.ctl("put", "a", "b")
            self.await_fault(cluster, "audit_log", str(audit), "No space left")
            audit.unlink()
            self.await_healthy(cluster)

            for line, words in (("no-such-flag = 1", "settings file is invalid"), ("slow = 7s", "previous --slow")):
                settings.write_text(f"{valid}{line}\n")
                send_hangup(node)
                self.await_fault(cluster, "settings", words)
            settings.write_text(valid)
            send_hangup(node)
            self.await_healthy(cluster)

            cluster.ctl("backup", "schedule", str(destination), "--every=1s", "--keep-within=1h")
            wait_for(lambda: cluster.report()["backups"]["restorable_at_ms"], "the first backup")
            destination.rename(cluster.work / "unmounted")
            self.await_fault(cluster, "backup", "scheduled backups fail")
            cluster.ctl("backup", "schedule", "off")
            self.await_healthy(cluster)

    def test_CertificateNotRenewed(self) -> None:
        with self.cluster() as cluster:
            cluster.join = cluster[1].host
            node = cluster[1].start()
            cluster.ctl("init", f"--join={cluster.join}", f"--token={cluster.token}", "--shards=4")
            obstacle = node.tls_dir / "node.pem.tmp"
            obstacle.mkdir()
            cluster.ctl("node", "set", "--certificate-ttl=30d")
            self.await_fault(cluster, "certificate", node.address, "cannot renew")
            obstacle.rmdir()
            self.await_healthy(cluster)

    def test_OwnCertificates(self) -> None:
        with self.cluster() as cluster:
            node, certs, settings = cluster[1], cluster.work / "certs", cluster.work / "redis.conf"
            for arguments in (["authority"], ["client", "ann"], ["server", "node", node.host], ["server", "redis", node.host]):
                subprocess.run([f"{SOURCE}/deploy/certs.sh", *arguments, f"--dir={certs}"], check=True, capture_output=True, timeout=60)

            def tls_flags(name: str) -> list[str]:
                return [f"--tls-ca={certs}/ca.pem", f"--tls-cert={certs}/{name}.pem", f"--tls-key={certs}/{name}.key"]
            settings.write_text(f"listen-tls-cert = {certs}/redis.pem\nlisten-tls-key = {certs}/redis.key\n")
            node.set_faults()
            node.start(f"--join={node.host}", *tls_flags("node"), f"--redis-listen={node.host}:{REDIS}", f"--redis-config={settings}")
            cluster.ctl_flags = [f"--controllers={node.address}", *tls_flags("ann")]
            cluster.ctl("init", "--shards=4")
            wait_for(lambda: node.logged("redis.listening"), "the gateway listens")
            for name, words in (("node", "cannot load its TLS files"), ("redis", "previous certificate for clients")):
                key = certs / f"{name}.key"
                valid = key.read_bytes()
                shutil.copyfile(certs / "ann.key", key)
                send_hangup(node)
                self.await_fault(cluster, "certificate", words)
                key.write_bytes(valid)
                send_hangup(node)
                self.await_healthy(cluster)

            left_s = (cluster.node(node)["vitals"]["certificate_expires_at_ms"] - cluster.report()["at_ms"]) // 1000
            node.set_faults(clock_offset_s=left_s - 86400)
            wait_for(lambda: "its certificate expires at" in texts(cluster, "certificate"), "the expiry is near")

    def test_PortsCollide(self) -> None:
        with self.cluster("--insecure") as cluster:
            node, host = cluster[1], cluster[1].host
            for flags, words in (([f"--redis-listen={host}:6379", f"--etcd-listen={host}:6379"], ("--redis-listen", "--etcd-listen")),
                                 (["--web=localhost:7580", "--metrics=127.0.0.1:7580"], ("--web", "--metrics", "same port")),
                                 (["--redis-listen=0.0.0.0:7580", f"--metrics={host}:7580"], ("--metrics", "--redis-listen")),
                                 ([f"--redis-listen={host}:7449"], ("--redis-listen", "7400 to 7449")),
                                 (["--metrics=0.0.0.0:7402"], ("--metrics", "7400 to 7449"))):
                self.assert_fails(node.refuses(*flags), 2, *words)
                self.assert_fails(node.refuses(*flags, "--check"), 2, *words)
            separate = (f"--redis-listen={host}:7450", f"--etcd-listen={cluster[2].host}:7450", f"--metrics={cluster[2].host}:7410")
            self.assertEqual(node.refuses(*separate, "--check").returncode, 0)


if __name__ == "__main__":
    main()
