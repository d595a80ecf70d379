#!/usr/bin/python3
"""Counts the acknowledged writes that a failover loses, in shardkv and in Redis. Run it as root.

shardkv has a gateway and one group of three replicas. Redis has a primary and two replicas, all with `appendfsync always`.
50 clients write distinct keys. After two seconds, nftables cuts the leader or primary off from its replicas, but not from
the clients. It is killed one second later, and the most advanced Redis replica is promoted.
"""
import argparse
import contextlib
import os
import statistics
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "support/python"))
from cluster import Cluster, wait_until
from redis_gateway import BIN_DIR, Gateway, Redis
from servers import Server

CLIENTS = 50
DURABLE = ("--appendonly", "yes", "--appendfsync", "always", "--repl-diskless-sync-delay", "0")
FIRST_GID = 61000


@contextlib.contextmanager
def as_member(number):
    """Gives the server that starts here its own group ID, by which nftables recognizes its connections."""
    os.setgid(FIRST_GID + number)
    try:
        yield
    finally:
        os.setgid(0)


class MarkedServer(Server):
    def start(self):
        with as_member(self.id) if self.group else contextlib.nullcontext():
            super().start()


class MarkedCluster(Cluster):
    server_class = MarkedServer


class Shardkv:
    def __init__(self, stack):
        self.cluster = stack.enter_context(MarkedCluster(BIN_DIR, shards=64))
        self.server = stack.enter_context(Gateway(self.cluster))

    def leader(self):
        number = self.cluster.leader()
        return number, int(self.cluster.replicas[number - 1].split(":")[1])

    def fail_over(self, number):
        self.cluster.kill(number)


class ReplicatedRedis:
    def __init__(self, stack):
        self.members = []
        for number in (1, 2, 3):
            follow = ("--replicaof", "127.0.0.1", str(self.members[0].port)) if self.members else ()
            with as_member(number):
                self.members.append(stack.enter_context(Redis(*DURABLE, *follow)))
        self.server = self.members[0]
        with self.server.client() as client:
            wait_until(lambda: client("SET", "ready", 1) == "OK" and client("WAIT", 2, 100) == 2, "two replicas")

    def leader(self):
        return 1, self.server.port

    def fail_over(self, _number):
        def offset(member):
            with member.client() as client:
                return int(client("INFO", "replication").split(b"master_repl_offset:")[1].split()[0])

        self.server.kill()
        self.server = max(self.members[1:], key=offset)
        with self.server.client() as client:
            assert client("REPLICAOF", "NO", "ONE") == "OK"


def spread(values):
    return f"{statistics.median(values):,.0f} [{min(values):,}–{max(values):,}]"


def nft(rules):
    subprocess.run(["nft", "-f", "-"], input=rules, text=True, check=True)


def write_until(server, name, deadline):
    acknowledged = []
    with contextlib.suppress(ConnectionError), server.client() as client:
        while time.monotonic() < deadline:
            key = f"{name}:{len(acknowledged)}"
            assert client("SET", key, b"x" * 128) == "OK"
            acknowledged.append(key)
    return acknowledged


def count_lost(system_class):
    """Cuts the leader off from its replicas, but not from the clients, and kills it a second later."""
    with contextlib.ExitStack() as stack:
        nft("add table ip cut; add chain ip cut out { type filter hook output priority 0; };" + "".join(
            f"add rule ip cut out ct direction original meta skgid {FIRST_GID + n} ct mark set {n};" for n in (1, 2, 3)))
        stack.callback(nft, "delete table ip cut")
        system = system_class(stack)
        pool = stack.enter_context(ThreadPoolExecutor(CLIENTS))
        writers = [pool.submit(write_until, system.server, name, time.monotonic() + 5) for name in range(CLIENTS)]
        time.sleep(2)
        number, port = system.leader()
        nft(f"add rule ip cut out ct mark {number} drop;" + "".join(
            f"add rule ip cut out ct mark != 0 tcp {side} {port} drop;" for side in ("sport", "dport")))
        time.sleep(1)
        system.fail_over(number)
        keys = [key for writer in writers for key in writer.result()]
        with system.server.client() as client:
            return len(keys) - sum(client("EXISTS", *keys[at:at + 500]) for at in range(0, len(keys), 500)), len(keys)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--in-namespace", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if os.geteuid() != 0:
        parser.error("run it as root: it creates a network namespace")
    if not arguments.in_namespace:
        os.execvp("unshare", ["unshare", "--net", sys.executable, "-B", *sys.argv, "--in-namespace"])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    os.setpriority(os.PRIO_PROCESS, 0, -10)  # for all processes alike; otherwise only shardkv's servers raise theirs
    for system_class in (Shardkv, ReplicatedRedis):
        lost, acknowledged = zip(*(count_lost(system_class) for _ in range(arguments.rounds)))
        print(f"{system_class.__name__}: lost {spread(lost)} of {spread(acknowledged)} acknowledged writes")
        assert system_class is not Shardkv or not any(lost)


if __name__ == "__main__":
    main()
