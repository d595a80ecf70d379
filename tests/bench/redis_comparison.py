#!/usr/bin/python3
"""Compares the gateway with Redis in one run. docs/development/redis-benchmarks.md describes the method."""
import argparse
import contextlib
import csv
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

CLIENTS = 50
RANDOM_KEYS = ["-r", "100000"]
# name: (target, requests, arguments)
CASES = {
    "SET": (0.6, 40_000, ["-t", "set", *RANDOM_KEYS]),
    "GET": (0.6, 80_000, ["-t", "get", *RANDOM_KEYS]),
    "SET-16": (1.0, 160_000, ["-t", "set", "-P", "16", *RANDOM_KEYS]),
    "GET-16": (0.5, 480_000, ["-t", "get", "-P", "16", *RANDOM_KEYS]),
    "INCR": (0.5, 40_000, ["-t", "incr"]),
    "LPUSH": (0.5, 40_000, ["-t", "lpush"]),
    "RPOP": (0.5, 40_000, ["-t", "rpop"]),
    "XADD": (0.5, 40_000, ["XADD", "stream", "*", "field", "x" * 128]),
    "XREADGROUP": (0.5, 40_000, ["-r", "50", "XREADGROUP", "GROUP", "g", "__rand_int__", "COUNT", "1", "BLOCK", "1", "STREAMS", "stream", ">"]),
}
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


class MarkedCluster(Cluster):
    def start_replica(self, number):
        with as_member(number):
            super().start_replica(number)


class Shardkv:
    def __init__(self, stack):
        self.cluster = stack.enter_context(MarkedCluster(BIN_DIR, shards=64))
        self.server = stack.enter_context(Gateway(self.cluster))
        self.processes = [self.server.process, *self.cluster.processes.values()]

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
        self.processes = [member.process for member in self.members]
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


def cpu_seconds(system):
    fields = (Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split() for process in system.processes)
    return sum(int(ticks) for field in fields for ticks in field[11:15]) / os.sysconf("SC_CLK_TCK")


def measure(system, case):
    """Returns the requests per second, and the servers' CPU microseconds per request."""
    _, count, arguments = CASES[case]
    if case == "XREADGROUP":
        with system.server.client() as client:
            client.pipeline([("DEL", "stream"), ("XGROUP", "CREATE", "stream", "g", 0, "MKSTREAM")])
        measure(system, "XADD")
    before = cpu_seconds(system)
    output = subprocess.check_output(["redis-benchmark", "-p", str(system.server.port), "-c", str(CLIENTS), "-d", "128",
                                      "-n", str(count), "--csv", *arguments], text=True, timeout=600)
    return float(next(csv.DictReader(output.splitlines()))["rps"]), (cpu_seconds(system) - before) / count * 1e6


def spread(values, digits):
    return f"{statistics.median(values):,.{digits}f} [{min(values):,.{digits}f}–{max(values):,.{digits}f}]"


def compare_speed(cases, rounds):
    with contextlib.ExitStack() as stack:
        systems = [Shardkv(stack), ReplicatedRedis(stack)]
        for system in systems:
            measure(system, "SET-16")  # creates most of the keys
        results = {case: [] for case in cases}
        for _ in range(rounds):
            for case in cases:
                results[case].append([figure for system in systems for figure in measure(system, case)])
    print("| | gateway, per second | Redis, per second | ratio | target | CPU µs, shardkv | CPU µs, Redis |")
    print("|---|---:|---:|---:|---:|---:|---:|")
    for case, rows in results.items():
        ours, our_cpu, theirs, their_cpu = map(statistics.median, zip(*rows))
        print(f"| {case} | {round(ours, -3):,.0f} | {round(theirs, -3):,.0f} | {spread([row[0] / row[2] for row in rows], 2)} "
              f"| {CASES[case][0]} | {our_cpu:.1f} | {their_cpu:.1f} |", flush=True)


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
    parser.add_argument("--only", nargs="+", choices=[*CASES, "loss"], default=[*CASES, "loss"])
    parser.add_argument("--in-namespace", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if os.geteuid() != 0:
        parser.error("run it as root: it creates a network namespace")
    if not arguments.in_namespace:
        os.execvp("unshare", ["unshare", "--net", sys.executable, "-B", *sys.argv, "--in-namespace"])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    os.setpriority(os.PRIO_PROCESS, 0, -10)  # for all processes alike; otherwise only shardkv's servers raise theirs
    if cases := [case for case in arguments.only if case in CASES]:
        compare_speed(cases, arguments.rounds)
    if "loss" in arguments.only:
        for system_class in (Shardkv, ReplicatedRedis):
            lost, acknowledged = zip(*(count_lost(system_class) for _ in range(arguments.rounds)))
            print(f"{system_class.__name__}: lost {spread(lost, 0)} of {spread(acknowledged, 0)} acknowledged writes")
            assert system_class is not Shardkv or not any(lost)


if __name__ == "__main__":
    main()
