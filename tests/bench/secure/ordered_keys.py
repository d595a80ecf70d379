#!/usr/bin/env python3
"""Measures large ordered prefixes on three secure nodes. Keys have 16 bytes, and values 128.

`growth` writes the keys in order while two nodes join, and reports how evenly the bytes are spread.
`large` loads the keys and waits for compactions. It measures YCSB E with 16 in flight, the longest of sequential puts
without and with constant splits and merges, and deleting a tenth of the keys.
"""
from __future__ import annotations

import argparse
import concurrent.futures
import contextlib
import json
import sys
import time
from pathlib import Path

sys.dont_write_bytecode = True

import deployments  # noqa: E402
from workloads import LARGE_KEYS, Workloads  # noqa: E402

PREFIX = "0"  # of the load generators' keys


def start_ordered(stack, args):
    cluster, deployment = deployments.secure_nodes(stack, args.build)
    cluster.ctl("ordered", "add", PREFIX, "--yes")
    return cluster, Workloads(deployment, args.build, args.seconds, args.keys)


def ranges_of(cluster):
    return json.loads(cluster.ctl("ordered", "list", "--json"))["prefixes"][0]["ranges"]


def longest_put(ordered, action):
    """The longest of sequential puts, in milliseconds, while `action` runs repeatedly."""
    with concurrent.futures.ThreadPoolExecutor() as pool:
        result = pool.submit(ordered.bench, "put", 1)
        while not concurrent.futures.wait([result], timeout=0.3).done:
            action()
        return round(result.result()["latency"]["max_ns"] / 1e6)


def growth(stack, args):
    cluster, ordered = start_ordered(stack, args)
    began = time.monotonic()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        load = pool.submit(ordered.load)  # fails if a call does
        time.sleep(args.seconds)
        for number in (4, 5):
            cluster[number].start()
        load.result()
    print(f"{args.keys:,} keys in order: {time.monotonic() - began:.0f} s", flush=True)
    for _ in range(12):
        sizes = [node["bytes"] for node in cluster.settle(5, seconds=900)["nodes"]]
        shares = [round(size * len(sizes) / sum(sizes), 2) for size in sizes]
        print(f"after {time.monotonic() - began:.0f} s: {len(ranges_of(cluster))} ranges, bytes per machine {shares} of even", flush=True)
        if max(abs(share - 1) for share in shares) <= 0.2:
            break
        time.sleep(15)


def wait_for_idle_machine():
    """Compactions and scrubs continue for minutes after a load, with pauses of 20 seconds."""
    def ticks():
        return [int(field) for field in Path("/proc/stat").read_text().split()[1:9]]

    def is_idle():
        before = ticks()
        time.sleep(25)
        spent = [new - old for new, old in zip(ticks(), before, strict=True)]
        return spent[3] > 0.8 * sum(spent)
    deployments.wait_for(is_idle, "the machine is idle", 900)


def large(stack, args):
    cluster, ordered = start_ordered(stack, args)
    ordered.load()
    wait_for_idle_machine()
    print("YCSB E:", [round(ordered.ycsb("E")["per_second"]) for _ in range(args.runs)], flush=True)
    cluster.ctl("ordered", "pause")
    wait_for_idle_machine()
    bound = f"{args.keys // 2 + 7:016}"
    actions = {"queries": lambda: [ranges_of(cluster) for _ in range(2)],
               "splits and merges": lambda: [cluster.ctl("ordered", step, bound) for step in ("split", "merge")]}
    for _ in range(args.runs):
        print("longest put in ms, during", {name: longest_put(ordered, action) for name, action in actions.items()}, flush=True)
    for start, flags in ((args.keys // 2, ["--skip-count"]), (args.keys // 4 * 3, [])):
        wait_for_idle_machine()
        began, count = time.monotonic(), args.keys // 10
        cluster.ctl("delete", f"--start={start:016}", f"--end={start + count:016}", *flags)
        print(f"deleting {count:,} keys", *flags, f"takes {time.monotonic() - began:.2f} s", flush=True)


def main():
    parts = {"growth": growth, "large": large}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="+", choices=parts)
    parser.add_argument("--build", default="build/release")
    parser.add_argument("--seconds", type=int, default=3, help="of one measurement (3)")
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--keys", type=int, default=LARGE_KEYS, help="(10 million)")
    args = parser.parse_args()
    for name in args.parts:
        with contextlib.ExitStack() as stack:
            parts[name](stack, args)


if __name__ == "__main__":
    main()
