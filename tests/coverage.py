#!/usr/bin/env python3
"""Reports the product's line coverage after `tests/run.sh --coverage`.

    tests/coverage.py               the coverage of each directory
    tests/coverage.py PATH...       the lines under these paths that no test has reached
"""

import argparse
import collections
import pathlib
import subprocess
import sys

ROOT = pathlib.Path(__file__).resolve().parent.parent
PROGRAMS = ["shardkv", "shardctrler", "shardctl", "shardkv-worker", "shardkv-redis", "shardkv-etcd"]


def read_counts(build):
    """Returns {source file: {line: executions}}."""
    profiles = sorted((build / "profiles").glob("*.profraw"))
    if not profiles:
        sys.exit(f"error: {build} has no profiles; run tests/run.sh --coverage")
    merged = build / "merged.profdata"
    subprocess.run(["llvm-profdata-22", "merge", "-sparse", "-failure-mode=all", "-o", merged, *profiles], check=True)
    objects = [f"-object={build}/bin/{program}" for program in PROGRAMS]
    export = ["llvm-cov-22", "export", "-format=lcov", "-skip-functions", f"-instr-profile={merged}"]
    lcov = subprocess.run([*export, build / "lib/libshardkv.so", *objects], check=True, stdout=subprocess.PIPE, text=True)
    counts = collections.defaultdict(collections.Counter)
    path = None
    for record in lcov.stdout.splitlines():
        kind, _, value = record.partition(":")
        if kind == "SF":
            path = pathlib.Path(value).resolve()
        elif kind == "DA" and path.is_relative_to(ROOT) and not path.is_relative_to(build):
            line, executions = value.split(",")[:2]
            counts[path.relative_to(ROOT)][int(line)] += int(executions)
    return counts


def print_table(counts):
    lines = collections.Counter()
    reached = collections.Counter()
    for path, executions in counts.items():
        for row in (path.parts[0], "total"):
            lines[row] += len(executions)
            reached[row] += sum(count > 0 for count in executions.values())
    for row in sorted(lines):
        print(f"{row:12} {lines[row]:7} lines {100 * reached[row] / lines[row]:5.1f} %")


def print_missing(counts, prefixes):
    paths = [path for path in sorted(counts) if any(path.is_relative_to(prefix) for prefix in prefixes)]
    if not paths:
        sys.exit("error: no product source is under these paths; give them relative to the project's root")
    for path in paths:
        source = (ROOT / path).read_text().splitlines()
        for line, count in sorted(counts[path].items()):
            if count == 0:
                print(f"{path}:{line}: {source[line - 1]}")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("paths", nargs="*", metavar="PATH")
    paths = parser.parse_args().paths
    counts = read_counts(ROOT / "build/coverage")
    if paths:
        print_missing(counts, paths)
    else:
        print_table(counts)


if __name__ == "__main__":
    main()
