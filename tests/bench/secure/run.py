#!/usr/bin/python3
"""Measures three secure nodes beside etcd and Valkey, and rewrites the figures and chart of docs/development/benchmarks.md.

It needs an idle machine, a current release build with tests, and Valkey 9.1 or later on PATH:

    deploy/install-packages.sh bench go
    micromamba create -p "$PWD/build/valkey" --override-channels -c conda-forge valkey-server
    PATH=$PATH:$PWD/build/valkey/bin tests/bench/secure/run.py build/release

The page has the method. Further details:
- All processes have the same priority. A node has 4 GiB of memory, 6 GiB with an etcd gateway, or 16 GiB
  when the number of groups is compared.
- The system that goes first changes with each round. The other one idles meanwhile, which takes some CPU time.
- A measurement has a warm-up of 1 s, or 0.5 s with shardkv-ycsb, and none with the Go client. That client lists all keys
  at least once, and sends 300 events to each watch stream, however long that takes.
- CPU time covers the client's whole run, and assumes that the warm-up has the measured rate.
- shardkv-bench takes latencies from a histogram, which overstates them by at most 0.8%.
"""
from __future__ import annotations

import argparse
import contextlib
import json
import os
import re
import resource
import shutil
import subprocess
import sys
import time
import traceback
from pathlib import Path

sys.dont_write_bytecode = True

import report  # noqa: E402
from sections import SECTIONS, take_turns  # noqa: E402
from workloads import KEYS  # noqa: E402

ROOT = Path(__file__).resolve().parents[3]
PAGE = ROOT / "docs/development/benchmarks.md"
TOOLS = "etcd", "etcdctl", "go", "valkey-server", "valkey-cli", "valkey-benchmark"


def output(*command):
    return subprocess.check_output(command, text=True).strip()


def describe_setup(args):
    """The commit is that of the build's source directory."""
    source = re.search(r"CMAKE_HOME_DIRECTORY:\w+=(.*)", (args.build / "CMakeCache.txt").read_text())[1]
    git = "git", "--no-optional-locks", "-C", source
    changes = " with changes" * bool(output(*git, "status", "--porcelain", "--untracked-files=no", "--", ":!docs", ":!*.md"))
    ours, etcd, valkey = (re.search(r"\d+\.\d+\.\d+", output(program, "--version"))[0]
                          for program in (args.build / "bin/shardkv", "etcd", "valkey-server"))
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    memory_gib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    return (f"Measured on {time.strftime('%Y-%m-%d')}: shardkv {ours} (commit `{output(*git, 'rev-parse', '--short=8', 'HEAD')}`{changes}), "
            f"etcd {etcd} and Valkey {valkey}.\nMachine: {len(os.sched_getaffinity(0))} cores "
            f"({model[1] if model else os.uname().machine}), {memory_gib:.0f} GiB, Linux {os.uname().release.partition('-')[0]}.\n"
            f"Workloads use {args.keys:,} keys, in {args.rounds} rounds of {args.seconds} s.")


def measure(name, args):
    title, peer, rows = SECTIONS[name]
    began = time.monotonic()
    section = {"title": title, "peer": peer, "setup": describe_setup(args), "load_average": os.getloadavg()[0], "rows": []}
    with contextlib.ExitStack() as stack:
        for label, unit, *measurements in rows(stack, args):
            row = take_turns(label, unit, *measurements, rounds=args.rounds)
            section["rows"].append(row)
            print(f"{name}, {time.monotonic() - began:.0f} s: {label}: speedup {report.spread(report.speedups(row))}", flush=True)
    return section


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("build", type=Path, nargs="?", default=ROOT / "build/release")
    choice = parser.add_mutually_exclusive_group()
    choice.add_argument("--only", nargs="+", choices=SECTIONS, default=list(SECTIONS), help="measure these, and reuse the other results")
    choice.add_argument("--render", action="store_true", help="only rewrite the page from the saved results")
    parser.add_argument("--results", type=Path, default=ROOT / "build/bench", metavar="DIR", help="for SECTION.json (build/bench)")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=2, help="of one measurement (2)")
    parser.add_argument("--smoke", action="store_true", help="run one short round with few keys, and write only to DIR/smoke")
    parser.set_defaults(keys=KEYS, watchers=1000, spread_seconds=60, page=PAGE)
    args = parser.parse_args()
    if min(args.rounds, args.seconds) < 1:
        parser.error("--rounds and --seconds must be at least 1")
    programs = *TOOLS, *(f"{args.build}/bin/shardkv{suffix}" for suffix in ("", "-redis", "-etcd", "-bench", "-ycsb"))
    if not args.render and (missing := [program for program in programs if not shutil.which(program)]):
        parser.error(f"cannot find {', '.join(missing)}; see --help")
    if args.smoke:
        args.results /= "smoke"
        vars(args).update(rounds=1, seconds=1, keys=1000, watchers=10, spread_seconds=0, page=args.results / PAGE.name)
    return args


def main():
    args = parse_arguments()
    for name in [name for name in os.environ if name.startswith("SHARDKV_")]:
        del os.environ[name]  # they describe another cluster
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    args.results.mkdir(parents=True, exist_ok=True)
    paths = {name: args.results / f"{name}.json" for name in SECTIONS}
    failed = []
    for name in [] if args.render else args.only:
        try:
            paths[name].write_text(json.dumps(measure(name, args), indent=1))
        except (AssertionError, ZeroDivisionError, subprocess.SubprocessError):
            traceback.print_exc()
            failed.append(name)
    if missing := [name for name, path in paths.items() if name in failed or not path.exists()]:
        sys.exit(f"the page is unchanged, because sections failed or have no results; run again with --only {' '.join(missing)}")
    sections = {name: json.loads(path.read_text()) for name, path in paths.items()}
    args.page.write_text(report.page(PAGE.read_text(), sections))
    args.page.with_suffix(".svg").write_text(report.chart(sections.values()))
    print(f"wrote {args.page} and its chart")


if __name__ == "__main__":
    main()
