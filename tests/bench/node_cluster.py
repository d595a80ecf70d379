#!/usr/bin/python3
"""Measures a cluster of nodes.

    node_cluster.py BUILD [start] [idle] [repair] [resize] [--rounds N] [--mib N]

start    From the first `shardkv node` until `shardctl put` returns.
idle     The CPU time of a secure node with a controller and three replicas over 30 seconds, after a warm-up of 45.
repair   From killing the controller leader's machine, less --repair-after, until the cluster is healthy without it.
         The baseline is an unthrottled Raft snapshot of one group that holds all the data.
resize   From three machines to five and back, each until no job or migration is left.

`repair` and `resize` use values of 1 KiB without TLS, under 5,000 operations per second, half gets and half puts.
"""
from __future__ import annotations

import argparse
import contextlib
import json
import statistics
import subprocess
import sys
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "support" / "python"))
from nodes import Nodes, wait_for

WAIT_S = 5
RATE = 5000


def insecure_cluster(cluster, count, *init_flags):
    for number in range(1, count + 1):
        cluster[number].start("--insecure", f"--join={cluster.join}", "--memory=2GiB")
    cluster.ctl_flags = [f"--controllers={cluster.addresses}"]
    cluster.ctl("init", *init_flags)
    cluster.settle(count)


def bench(cluster, mib):
    return [f"{cluster.bin}/shardkv-bench", f"--controllers={cluster.addresses}", f"--keys={mib * 1024}", "--value-size=1KiB",
            "--no-progress", "--json"]


def fill(cluster, mib):
    subprocess.run([*bench(cluster, mib), "--preload-only", "--timeout=60s"], check=True, stdout=subprocess.DEVNULL, timeout=900)
    cluster.ctl("compact", "--timeout=10m")


@contextlib.contextmanager
def load(cluster, mib, figures):
    done = cluster.work / "done"
    with subprocess.Popen([*bench(cluster, mib), "--no-preload", "--mix=get=50,put=50", f"--rate={RATE}", "--outstanding=4096",
                           "--duration=20m", "--until-event", "--event-at=0s",
                           f"--event=timeout 1200 sh -c 'until [ -e {done} ]; do sleep 0.2; done'"],
                          stdout=subprocess.PIPE) as process:
        try:
            time.sleep(4)
            yield
        finally:
            done.touch()
        result = json.loads(process.communicate(timeout=120)[0])
    total = result["outcomes"]
    figures["calls"] = total["begun"]
    figures["failed or unknown calls"] = total["not_done"] + total["unknown"] + total["never_begun"]
    figures["p99 latency, ms"] = result["latency"]["p99_ns"] / 1e6
    figures["longest call, ms"] = result["latency"]["max_ns"] / 1e6


def start(build, _mib):
    figures = {}
    with Nodes(build) as cluster:
        began = time.monotonic()
        cluster[1].start("--log-level=info")
        cluster.ctl("put", "a", "b", f"--controllers={cluster[1].address}")
        figures["one machine: first put, s"] = time.monotonic() - began
    with Nodes(build) as cluster:
        began = time.monotonic()
        for number in (1, 2, 3):
            cluster[number].start()
        cluster.ctl("init", f"--join={cluster.join}", f"--token={cluster.token}")
        cluster.ctl("put", "a", "b")
        figures["three secure machines: first put, s"] = time.monotonic() - began
    return figures


def cpu_seconds(machine):
    return sum(int(path.read_text().split()[0]) for pid in machine.pids()
               for path in Path(f"/proc/{pid}/task").glob("*/schedstat")) / 1e9


def idle(build, _mib):
    with Nodes(build) as cluster:
        cluster.create(3)
        cluster.ctl("put", "a", "b")
        machines = cluster.holders(0)
        time.sleep(45)  # the balancer opens its connections after 30 seconds
        before, began = [cpu_seconds(machine) for machine in machines], time.monotonic()
        time.sleep(30)
        used = [100 * (cpu_seconds(machine) - first) / (time.monotonic() - began) for machine, first in zip(machines, before, strict=True)]
    return {"node with the controller leader, % of a core": used[0], "other nodes, % of a core": max(used[1:])}


def snapshot_seconds(build, mib):
    """One group has all the data, and one of its replicas is copied to another node without a rate limit."""
    with Nodes(build) as cluster:
        insecure_cluster(cluster, 4, "--shards=4")
        fill(cluster, mib)
        cluster.ctl("node", "set", "--repair-rate=64GiB/s")
        with load(cluster, mib, {}):
            cluster.ctl("node", "pause")
            cluster.ctl("node", "remove", "--no-wait", cluster.holders(1)[-1].host)

            def job():
                return next((job for job in cluster.report()["jobs"] if job["group"] == 1), {})
            number = str(wait_for(job, "a job")["id"])
            times = []
            for step in ("add_learner", "catch_up", "promote"):
                times.append(time.monotonic())
                cluster.ctl("node", "step", number)
                wait_for(lambda step=step: job()["step"] == step, step, seconds=600)
            return time.monotonic() - times[1]


def repair(build, mib):
    figures = {"one snapshot of all data, s": snapshot_seconds(build, mib)}
    with Nodes(build) as cluster:
        insecure_cluster(cluster, 5)
        fill(cluster, mib)
        cluster.settle(5)
        cluster.ctl("node", "set", f"--repair-after={WAIT_S}s")
        with load(cluster, mib, figures):
            victim = cluster.holders(0)[0]
            victim.kill()
            began = time.monotonic()
            time.sleep(WAIT_S)

            def is_replicated():
                report = cluster.report()
                time.sleep(0.1)
                return report["health"] == "healthy" and not any(
                    replica["node"] == victim.address for group in report["groups"] for replica in group["replicas"])
            wait_for(is_replicated, "full replication", seconds=600)
            figures["repair after the waiting time, s"] = time.monotonic() - began - WAIT_S
    figures["repair / snapshot"] = figures["repair after the waiting time, s"] / figures["one snapshot of all data, s"]
    return figures


def resize(build, mib):
    figures = {}

    def measure(name, count, began):
        cluster.settle(count, 900)
        figures[f"{name}, s"] = time.monotonic() - began
        time.sleep(6)  # the sizes are refreshed every five seconds
        nodes = cluster.report()["nodes"]
        for field in ("bytes", "leaders"):
            mean = statistics.mean(node[field] for node in nodes)
            figures[f"{name}: {field}, most % from even"] = max(100 * abs(node[field] / mean - 1) for node in nodes)
    with Nodes(build) as cluster:
        insecure_cluster(cluster, 3)
        fill(cluster, mib)
        with load(cluster, mib, figures):
            began = time.monotonic()
            for number in (4, 5):
                cluster[number].start(*cluster[1].flags)
            measure("3 to 5", 5, began)
            began = time.monotonic()
            cluster.ctl("node", "remove", cluster[4].host, cluster[5].host)
            measure("5 to 3", 3, began)
    return figures


def main():
    parts = {part.__name__: part for part in (start, idle, repair, resize)}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("build")
    parser.add_argument("parts", nargs="*", choices=[*parts, []])
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--mib", type=int, default=1024, help="the size of the data")
    arguments = parser.parse_args()
    for name in arguments.parts or parts:
        rounds = [parts[name](arguments.build, arguments.mib) for _ in range(arguments.rounds)]
        for label in rounds[0]:
            values = [figures[label] for figures in rounds]
            print(f"| {name}: {label} | {statistics.median(values):,.2f} [{min(values):,.2f}–{max(values):,.2f}] |", flush=True)


if __name__ == "__main__":
    main()
