#!/usr/bin/python3
"""Measures three secure nodes beside simpler clusters, etcd and Valkey. docs/development/node-benchmarks.md has the method."""
from __future__ import annotations

import argparse
import collections
import contextlib
import os
import re
import resource
import shutil
import statistics
import sys

import deployments
from workloads import ROWS, Workloads

COLUMNS = {
    "one": ("one group, plaintext", deployments.one_group),
    "insecure": ("three nodes, `--insecure`", deployments.insecure),
    "secure": ("three nodes, secure", deployments.secure),
    "baseline": ("baseline, secure", deployments.secure),
    "etcd": ("etcd, TLS", deployments.etcd),
    "valkey": ("Valkey, TLS", deployments.valkey),
}
# label, numerator, denominator
RATIOS = [
    *((f"{ROWS[row][0]}: secure over `--insecure`", f"secure {row}", f"insecure {row}")
      for row in ("put-64", "put-1000", "get-64", "get-1000")),
    *((f"{ROWS[row][0]}: three groups over one", f"insecure {row}", f"one {row}") for row in ("put-64", "get-64")),
    *((f"{ROWS[row][0]}, over Valkey's {label}", f"secure {row}", f"valkey {peer}") for row, peer, label in (
        ("put-1000", "SET-16", "pipelined `SET`"), ("get-1000", "GET-16", "pipelined `GET`"), ("put-64", "SET", "`SET`"))),
    ("latency of a transaction in one group, over a put", "secure put-1", "secure txn-1"),
    ("latency of a transaction in two groups, over a put", "secure put-1", "secure txn-2"),
    *((f"{ROWS[row][0]}, over Valkey", f"secure {row}", f"valkey {row}") for row in ROWS if row.isupper()),
    *((f"{ROWS[row][0]}, over `SET` alone", f"secure {row}", "secure SET") for row in ROWS if row.startswith("beside")),
    *((f"{ROWS[row][0]}, over puts to 100,000 keys", f"secure {row}", "secure put-1000") for row in ("large-load", "large-put")),
    *((f"{ROWS[row][0]}, over the baseline", f"secure {row}", f"baseline {row}") for row in ROWS),
]


def spread(values):
    def text(value):
        return f"{float(f'{value:.3g}'):,.0f}" if value >= 100 else f"{value:.2f}"
    return text(statistics.median(values)) + f" [{text(min(values))}–{text(max(values))}]" * (len(values) > 1) if values else ""


def print_tables(figures, columns, rows):
    print("| per second |", " | ".join(COLUMNS[column][0] for column in columns), "|\n|---|" + "---:|" * len(columns))
    for row in rows:
        print(f"| {ROWS[row][0]} |", " | ".join(spread(figures[f"{column} {row}"]) for column in columns), "|")
    print("\n| | ratio |\n|---|---:|")
    for label, numerator, denominator in RATIOS:
        if ratios := [above / below for above, below in zip(figures[numerator], figures[denominator], strict=False)]:
            print(f"| {label} | {spread(ratios)} |")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("build")
    parser.add_argument("--baseline", metavar="BUILD", help="also measure the servers of this build, with the same clients")
    parser.add_argument("--columns", nargs="+", choices=COLUMNS, default=list(COLUMNS))
    parser.add_argument("--rows", metavar="REGEX", default="", help=f"selects from {', '.join(ROWS)}")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=3, help="per row and round")
    arguments = parser.parse_args()
    if not (shutil.which("etcd") and shutil.which("valkey-benchmark")):
        parser.error("put etcd and the programs of Valkey 9.1 or later on PATH; conda-forge's package is valkey-server")
    with contextlib.suppress(PermissionError):
        os.setpriority(os.PRIO_PROCESS, 0, -10)  # for all processes alike; otherwise only shardkv's servers raise theirs
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    columns = [column for column in arguments.columns if column != "baseline" or arguments.baseline]
    rows = [row for row in ROWS if re.search(arguments.rows, row)]
    figures = collections.defaultdict(list)
    for column in columns * arguments.rounds:
        with contextlib.ExitStack() as stack:
            deploy = COLUMNS[column][1]
            deployment = deploy(stack, arguments.baseline if column == "baseline" else arguments.build)
            workloads = Workloads(deployment, arguments.build, arguments.seconds)
            for row in rows:
                _, workload, *parameters = ROWS[row]
                is_wanted = deploy is deployments.secure or not row.startswith("large")
                if is_wanted and (figure := workload(workloads, *parameters)) is not None:
                    figures[f"{column} {row}"].append(figure)
                    print(column, row, spread([figure]), file=sys.stderr)
    print_tables(figures, columns, rows)


if __name__ == "__main__":
    main()
