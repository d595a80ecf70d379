#!/usr/bin/python3
"""Measures three secure nodes of this build beside three of another, and prints tables like those of run.py.

    tests/compat/release_programs.sh "$PWD" "$PWD/build/release/release-programs-0.4-optimized"
    tests/bench/secure/releases.py build/release build/release/release-programs-0.4-optimized

It has the requirements and the method of run.py. Both clusters get this build's load generators, except for `shardctl ls`.
"""
from __future__ import annotations

import argparse
import contextlib
import sys
import time
from pathlib import Path

sys.dont_write_bytecode = True

import deployments  # noqa: E402
import report  # noqa: E402
from etcd_api import Gateways, build_client  # noqa: E402
from sections import MS, RATE, Pair, take_turns, workloads  # noqa: E402
from workloads import KEYS, Sample, Workloads  # noqa: E402


def list_keys(system, build):
    began = time.monotonic()
    count = system.output(build / "bin/shardctl", "ls", "0", f"--controllers={system.deployment.controllers}").count("\n")
    assert count == system.keys, count
    return Sample(count / (time.monotonic() - began), count)


def unbatched(system, kind):
    return system.rate(kind, 64, "--unary", f"--via={system.deployment.controllers.split(',')[0]}")


def native_and_redis(stack, args):
    clusters = [deployments.secure_nodes(stack, build)[1] for build in (args.build, args.other)]
    row = Pair(*(workloads(deployment, args).load() for deployment in clusters)).row
    yield row("shardctl ls, keys", RATE, lambda system: list_keys(system, args.build), lambda system: list_keys(system, args.other))
    yield row("scan of hashed keys", RATE, Workloads.scan)
    for kind in ("get", "put"):
        yield row(f"single {kind}, p50", MS, lambda system, kind=kind: system.latency("p50", kind, 1))
        yield row(f"{kind}, 64 in flight, unbatched", RATE, lambda system, kind=kind: unbatched(system, kind))
        yield row(f"{kind}, 64 in flight", RATE, lambda system, kind=kind: system.rate(kind, 64))
        yield row(f"{kind}, 1,000 in flight", RATE, lambda system, kind=kind: system.rate(kind, 1000))
    yield row("single transaction across groups, p50", MS, lambda system: Sample(system.ycsb("two-groups")["p50_ns"] / 1e6))
    for deployment in clusters:
        workloads(deployment, args).load_redis()
    yield row("Redis GET", RATE, lambda system: system.redis("get"))
    yield row("Redis SET", RATE, lambda system: system.redis("set"))
    yield row("Redis SET, pipelines of 16", RATE, lambda system: system.redis("set", 16))
    yield row("Redis MSET of ten keys", RATE, lambda system: system.redis("mset"))


def etcd(stack, args):
    build_client()
    pair = Pair(Gateways(stack, args.build), Gateways(stack, args.other))
    flags = f"-keys={args.keys}", f"-duration={args.seconds}s"
    for system in pair.systems:
        system.run("load", *flags)
    for kind in ("get", "put"):
        yield pair.row(f"etcd {kind}, 64 in flight", RATE, lambda system, kind=kind: system.rate(kind, *flags))


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("build", type=Path)
    parser.add_argument("other", type=Path)
    parser.add_argument("--rounds", type=int, default=4)
    parser.add_argument("--seconds", type=int, default=2, help="of one measurement (2)")
    parser.add_argument("--keys", type=int, default=KEYS)
    args = parser.parse_args()
    for rows in (native_and_redis, etcd):
        with contextlib.ExitStack() as stack:
            measured = [take_turns(*row, rounds=args.rounds) for row in rows(stack, args)]
        print(report.table({"peer": args.other.name, "rows": measured}), end="\n\n", flush=True)


if __name__ == "__main__":
    main()
