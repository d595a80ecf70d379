#!/usr/bin/env python3
"""Measures the etcd gateways of three secure nodes with large keyspaces.

`startup` restarts a gateway whose keyspace has a million keys of 36 bytes, and reports its start time and memory per key.
`large` loads values of 20 kB and rewrites a quarter. It then updates 200 keys per second and compacts every five seconds,
and reports the longest pause beside the disk's longest sync.
"""
from __future__ import annotations

import argparse
import concurrent.futures
import contextlib
import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

sys.dont_write_bytecode = True
ROOT = Path(__file__).resolve().parents[3]

import deployments  # noqa: E402
from etcd_gateway import EtcdNodes, etcdctl  # noqa: E402
from workloads import Sample  # noqa: E402

CLIENT = ROOT / "build/go/etcd-bench"


def build_client():
    subprocess.run([ROOT / "client/go/go.sh", "build", "-o", CLIENT, *ROOT.glob("tests/bench/etcd/*.go")], check=True)


class System:
    def timed(self, workload, *flags):
        """Returns the figure, and the seconds that the workload took."""
        return [float(word) for word in subprocess.check_output([CLIENT, f"-endpoints={self.endpoints}", *flags, workload],
                                                                env=os.environ | self.deployment.environment, timeout=7200).split()]

    def run(self, workload, *flags):
        return self.timed(workload, *flags)[0]

    def rate(self, workload, *flags):
        rate, seconds = self.timed(workload, *flags)
        return Sample(rate, rate * seconds)


class Gateways(System):
    def __init__(self, stack, build):
        self.nodes = stack.enter_context(EtcdNodes())
        self.nodes.bin = build.resolve() / "bin"
        self.nodes.common_flags = ["--memory=6GiB", deployments.SAME_PRIORITY]
        self.nodes.create()
        certs = self.nodes.work / "certs"
        made = json.loads(self.nodes.ctl("etcd", "create", "bench", f"--dir={certs}", "--json"))
        self.deployment = deployments.Deployment(environment=deployments.tls_environment(made["ca"], made["certificate"], made["key"]),
                                                 pids=deployments.node_pids(self.nodes))
        self.endpoints = ",".join(self.nodes.url(number).removeprefix("https://") for number in (1, 2, 3))

    def leader(self):
        keyspaces = json.loads(self.nodes.ctl("etcd", "list", "--json"))["keyspaces"]
        [number] = [keyspace["group"] for keyspace in keyspaces if keyspace["name"] == "bench"]
        return deployments.leader_pid(self.nodes, number)

    def restart_gateway(self):
        """Returns the time to its first answer, and its resident bytes then."""
        former = self.nodes.gateway_pid(1)
        os.kill(former, signal.SIGKILL)
        deployments.wait_for(lambda: self.nodes.gateway_pid(1) not in (None, former), "the gateway restarts")
        began = time.monotonic()
        self.nodes.wait_for_gateway(1)
        self.run("ready")
        pages = int(Path(f"/proc/{self.nodes.gateway_pid(1)}/statm").read_text().split()[1])
        return time.monotonic() - began, pages * os.sysconf("SC_PAGE_SIZE")


class Etcd(System):
    def __init__(self, stack):
        self.deployment = deployments.etcd(stack)
        self.endpoints = ",".join(self.deployment.pids)
        deployments.wait_for(lambda: self.ctl("endpoint", "health").returncode == 0, "etcd serves")

    def ctl(self, *arguments):
        return etcdctl(self.endpoints, *arguments, tls=self.deployment.environment.values(), check=False)

    def leader(self):
        return next(self.deployment.pids[member["Endpoint"]] for member in json.loads(self.ctl("endpoint", "status", "-w", "json").stdout)
                    if member["Status"]["leader"] == member["Status"]["header"]["member_id"])


def startup(stack, args):
    ours = Gateways(stack, args.build)
    _, empty_bytes = ours.restart_gateway()
    ours.run("load", "-keys=1000000", "-value-size=16")
    for _ in range(args.runs):
        seconds, resident_bytes = ours.restart_gateway()
        print(f"a million keys: {seconds:.1f} s, {(resident_bytes - empty_bytes) / 1e6:.0f} bytes per key", flush=True)


def longest_sync_ms(path, until):
    longest = 0
    with path.open("wb", buffering=0) as file:
        while not concurrent.futures.wait([until], timeout=0.01).done:
            began = time.monotonic()
            file.write(b"x")
            os.fdatasync(file.fileno())
            longest = max(longest, time.monotonic() - began)
    return longest * 1000


def large(stack, args):
    ours = Gateways(stack, args.build)
    shape = f"-keys={args.gigabytes * 50000}", "-value-size=20000"
    print(f"{args.gigabytes} GB: loaded in {ours.run('load', *shape):.0f} s", flush=True)
    ours.run("rewrite", *shape, f"-keys={args.gigabytes * 12500}")
    pool = stack.enter_context(concurrent.futures.ThreadPoolExecutor())
    for rest_s in [0] * args.runs + [30]:  # After a rest, the servers start to reclaim space.
        time.sleep(rest_s)
        pause = pool.submit(ours.run, "churn", *shape, "-duration=60s")
        stall = longest_sync_ms(ours.nodes.work / "probe", pause)
        size = subprocess.run(["du", "-sm", ours.nodes[1].data], capture_output=True, text=True, check=False).stdout.split()[0]
        print(f"longest pause {pause.result():.0f} ms, longest sync {stall:.0f} ms, {size} MiB on one node", flush=True)


def main():
    parts = {"startup": startup, "large": large}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="+", choices=parts)
    parser.add_argument("--build", type=Path, default=ROOT / "build/release")
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--gigabytes", type=int, default=10, help="for `large` (10)")
    args = parser.parse_args()
    build_client()
    for name in args.parts:
        with contextlib.ExitStack() as stack:
            parts[name](stack, args)


if __name__ == "__main__":
    main()
