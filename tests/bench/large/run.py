#!/usr/bin/env python3
"""Measures shardkv with ten million keys, and beside Redis or Valkey, etcd and db_bench. Prints a Markdown table.

Needs an idle machine, 12 GiB of memory and 20 GiB of disk.

Unless a row says otherwise, one group of three replicas with default flags holds keys of 16 bytes in 64 shards. Values
have 128 bytes and compress to about half. The library keeps 1,000 operations in flight.

SST files per key    Can include the output of a running compaction.
put, existing keys   The mean of 90 seconds, which includes compactions.
YCSB                 The core workloads, directly after the puts, so compactions may be running. E uses 16 threads.
ten times --memory   db_bench gets a block cache of the replicas' budget, and a thread per core. Both use the page cache.
Valkey               One server with `appendfsync always`, or Redis if Valkey is missing. A pipeline has 16 commands.
half of peak         An open loop, so latency counts from the scheduled start. With all keys, `shardctl compact` runs meanwhile.
64 KiB values        5,000 keys. etcd has three members.
scans                100,000 keys, one scan at a time.
load, migration      One shard of 1 GiB, with `moves limit max`.
join                 A second group takes half of a million keys, with the default throttle, under gets and puts.
"""
import argparse
import os
import statistics
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
sys.dont_write_bytecode = True
sys.path[:0] = [str(ROOT / "tests/support"), str(ROOT / "tests/support/python")]

from parts import PARTS  # noqa: E402

PREPARE = """set -e
. tests/support/run/builds.sh
. tests/support/run/phases.sh
deploy/install-packages.sh build test bench
build release shardkv-bench shardkv-ycsb shardkv-bin shardctrler-bin shardctl-bin
tests/compat/release_programs.sh "$PWD" "$PWD/build/release/release-programs-0.4-optimized"
"""


def number(value):
    return f"{float(f'{value:.3g}'):,.0f}" if value >= 100 else f"{value:.{1 if value >= 10 else 2}f}"


def summary(values):
    spread = f" [{number(min(values))}\N{EN DASH}{number(max(values))}]" if len(values) > 1 else ""
    return number(statistics.median(values)) + spread


def print_table(rows):
    print("| | shardkv | baseline | ratio |\n|---|---:|---|---:|")
    for (row, unit), samples in rows.items():
        figures, *comparison = zip(*samples, strict=True)
        baseline = ratio = ""
        if comparison:
            names, others = comparison
            baseline = f"{names[0]}: {number(statistics.median(others))}"
            ratio = summary([ours / theirs for ours, theirs in zip(figures, others, strict=True)])
        print(f"| {row} | {summary(figures)} {unit} | {baseline} | {ratio} |")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--part", action="append", choices=PARTS, help="run only this part; may be repeated")
    parser.add_argument("--keys", type=int, default=10_000_000)
    parser.add_argument("--rounds", type=int, default=3, help="samples of each short measurement in a run")
    parser.add_argument("--runs", type=int, default=1, help="repetitions of everything, on new clusters")
    parser.add_argument("--build", type=Path, help="use this build directory as it is")
    args = parser.parse_args()
    if not args.build:
        subprocess.run(["bash", "-c", PREPARE], cwd=ROOT, stdout=sys.stderr, check=True)
    build = (args.build or ROOT / "build" / "release").resolve()
    args.programs, args.release = build / "bin", build / "release-programs-0.4-optimized" / "bin"
    args.cores = len(os.sched_getaffinity(0))
    rows = {}
    try:
        for part in (args.part or list(PARTS)) * args.runs:
            for row, unit, *sample in PARTS[part](args):
                print(row, unit, *sample, sep="\t", file=sys.stderr)
                rows.setdefault((row, unit), []).append(sample)
    finally:
        print_table(rows)


if __name__ == "__main__":
    main()
