"""The systems that run.py compares. Each function starts one on loopback, and its stack stops it."""
from __future__ import annotations

import dataclasses
import json
import os
import ssl
import subprocess
import sys
import tempfile
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "support" / "python"))
from cluster import free_ports
from node_layout import cpu_ticks
from nodes import Nodes, wait_for
from redis_gateway import Client

SAME_PRIORITY = "--cpu-priority=0"  # otherwise shardkv's servers raise theirs above the peers' and the clients'


@dataclasses.dataclass
class Deployment:
    """How the load generators reach it. A field is empty if the system lacks that interface."""
    bench_flags: list[str] = dataclasses.field(default_factory=list)
    redis_flags: list[str] = dataclasses.field(default_factory=list)
    controllers: str = ""
    owners: list[int] = dataclasses.field(default_factory=list)
    environment: dict[str, str] = dataclasses.field(default_factory=dict)
    pids: dict[str, int] = dataclasses.field(default_factory=dict)  # by address

    def cpu_seconds(self):
        return sum(map(cpu_ticks, self.pids.values())) / os.sysconf("SC_CLK_TCK")

    def redis_option(self, flag, default=None):
        return self.redis_flags[self.redis_flags.index(flag) + 1] if flag in self.redis_flags else default

    def redis_clients(self, stack, count):
        """Yields connections that have logged in. The stack closes them."""
        ca, token = self.redis_option("--cacert"), self.redis_option("-a")
        tls = ca and ssl.create_default_context(cafile=ca)
        for _ in range(count):
            client = stack.enter_context(Client(int(self.redis_option("-p", 6379)), self.redis_option("-h", "127.0.0.1"), tls))
            assert not token or client("AUTH", token) == "OK"
            yield client


def start(stack, *command):
    """Gives the server its own session, as a node does, because Linux can divide CPU time by session."""
    process = stack.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, start_new_session=True))
    stack.callback(process.kill)
    return process.pid


def succeeds(*command):
    return subprocess.run(command, capture_output=True, check=False, timeout=60).returncode == 0


def tls_environment(ca, certificate, key):
    return {"SHARDKV_TLS_CA": str(ca), "SHARDKV_TLS_CERT": str(certificate), "SHARDKV_TLS_KEY": str(key)}


def node_pids(cluster):
    return {cluster[number].address: cluster[number].process.pid for number in (1, 2, 3)}


def leader_pid(cluster, group):
    cluster.settle(3)
    return cluster.holders(group)[0].replicas()[group]


def secure(stack, build):
    return secure_nodes(stack, build)[1]


def secure_nodes(stack, build, pretended_cores=None):
    cluster = stack.enter_context(Nodes(build))
    cluster.common_flags = ["--memory=16GiB" if pretended_cores else "--memory=4GiB", SAME_PRIORITY]
    for number in (1, 2, 3):
        if pretended_cores:
            cluster[number].environment = {"LD_PRELOAD": str(build.resolve() / "tests/libpretend-cores.so"),
                                           "PRETENDED_CORES": str(pretended_cores)}
        cluster[number].flags = [f"--join={cluster.join}", f"--token={cluster.token}", f"--redis-listen={cluster[number].host}:6379"]
    cluster.create()
    deployment = Deployment([f"--controllers={cluster.addresses}"], ["-h", cluster[1].host], cluster.addresses,
                            json.loads(cluster.ctl("query", "--json"))["owners"], pids=node_pids(cluster))
    certs = cluster.work / "certs"
    for command in ("role add app", "role grant-permission app readwrite 0", "role grant-permission app readwrite redis:",
                    "user add app --role=app", f"cert issue app --dir={certs}"):
        cluster.ctl(*command.split())
    deployment.redis_flags += ["--tls", "--cacert", f"{certs}/ca.pem", "-a", cluster.ctl("user", "token", "app")]
    deployment.environment = tls_environment(certs / "ca.pem", certs / "app.pem", certs / "app.key")
    wait_for(lambda: json.loads(cluster.ctl("auth", "status", "--json"))["servers_behind"] == 0, "all servers know the user")
    return cluster, deployment


def peer_files(stack):
    """A directory, and a self-signed certificate with its key, of the type that nodes use."""
    work = stack.enter_context(tempfile.TemporaryDirectory(prefix="shardkv-bench-"))
    certificate, key = f"{work}/peer.pem", f"{work}/peer.key"
    assert succeeds("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=peer",
                    "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", certificate)
    return work, certificate, key


def etcd(stack):
    work, certificate, key = peer_files(stack)
    addresses = [f"127.0.0.1:{port}" for port in free_ports(6)]
    clients, peers = addresses[:3], addresses[3:]
    tls = [f"--{side}{flag}" for side in ("", "peer-")
           for flag in (f"cert-file={certificate}", f"key-file={key}", f"trusted-ca-file={certificate}", "client-cert-auth")]
    members = ",".join(f"n{number}=https://{peer}" for number, peer in enumerate(peers))
    pids = {}
    for number, (client, peer) in enumerate(zip(clients, peers, strict=True)):
        pids[client] = start(
            stack, "etcd", f"--name=n{number}", f"--data-dir={work}/{number}", f"--initial-cluster={members}", *tls,
            f"--listen-client-urls=https://{client}", f"--advertise-client-urls=https://{client}",
            f"--listen-peer-urls=https://{peer}", f"--initial-advertise-peer-urls=https://{peer}")
    return Deployment(["--target=etcd", f"--endpoints={','.join(clients)}"], environment=tls_environment(certificate, certificate, key),
                      pids=pids)


def valkey(stack):
    work, certificate, key = peer_files(stack)
    ports = [str(port) for port in free_ports(3)]
    pids = {}
    for port in ports:
        os.mkdir(f"{work}/{port}")
        pids[f"127.0.0.1:{port}"] = start(
            stack, "valkey-server", "--bind", "127.0.0.1", "--port", "0", "--tls-port", port, "--tls-cert-file", certificate,
            "--tls-key-file", key, "--tls-ca-cert-file", certificate, "--tls-auth-clients", "no", "--tls-replication", "yes",
            "--dir", f"{work}/{port}", "--appendonly", "yes", "--appendfsync", "always", "--save", "",
            "--repl-diskless-sync-delay", "0", *["--replicaof", "127.0.0.1", ports[0]] * (port != ports[0]))
    flags = ["-p", ports[0], "--tls", "--cacert", certificate]
    wait_for(lambda: succeeds("valkey-cli", *flags, "ping"), "Valkey listens")
    with Client(int(ports[0]), "127.0.0.1", ssl.create_default_context(cafile=certificate)) as client:
        wait_for(lambda: client("SET", "ready", 1) == "OK" and client("WAIT", 2, 100) == 2, "two replicas")
    return Deployment(redis_flags=flags, pids=pids)
