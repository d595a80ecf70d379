#!/usr/bin/env python3
"""Prints the numbered scenarios with the tests that show each, and fails when one is not shown.

    tests/structure/scenarios.py [BUILD_DIR [CTEST]]      default: build/release

The rows come from scenarios.cmake: number, form (S: in simulation or one process, P: on real processes), what must
hold, tests. Every number must have a row in each form it needs, every test of a row must be in ctest's list, and
every test that bears a scenario's name must stand in a row.
"""
import fnmatch
import glob
import json
import os
import re
import signal
import subprocess
import sys

TESTS = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))

# The forms each number needs.
PROCESSES = {24, 29, 32, 43, 44, 46, 47, 48, 49, 50, 53, 64}
BOTH = {5, 8, 18, 30, 34, 35, 45, 51, 54, 68}
NEEDED = {f"{n:02}": "P" if n in PROCESSES else "SP" if n in BOTH else "S" for n in range(1, 71)}
NEEDED.update({f"J{n}": "P" for n in range(1, 16)})


def build_of(words):
    builds = words[:1] or [f"{TESTS}/../build/release"]
    for build in builds:
        if os.path.exists(f"{build}/tests/scenarios.tsv"):
            return build
    sys.exit(f"error: no build with tests in {' or '.join(builds)}; tests/run.sh makes one")


def rows_of(build):
    with open(f"{build}/tests/scenarios.tsv", encoding="utf-8") as file:
        for line in file:
            number, form, evidence, text = line.rstrip("\n").split("\t")
            yield number, form, text, evidence.split()


def listed_of(build, ctest):
    result = subprocess.run([ctest, "--test-dir", build, "--show-only=json-v1"], capture_output=True, check=True)
    tests = json.loads(result.stdout)["tests"]
    return {test["name"] for test in tests}


def text_of(pattern):
    texts = []
    for path in glob.glob(f"{TESTS}/{pattern}", recursive=True):
        with open(path, encoding="utf-8") as file:
            texts.append(file.read())
    return "".join(texts)


def missing_of(evidence, listed):
    name, *patterns = evidence.split(":")
    if name == "mutant":
        known = re.findall(r"\w+", text_of("mutants/*.txt"))
    elif name in listed:
        known = re.findall(r"\w\(\s*(test_\w+)\s*[,)]", text_of(f"unit/**/{name}.c")) if patterns else []
    else:
        return [name]
    return [f"{name}:{pattern}" for pattern in patterns if not fnmatch.filter(known, pattern)]


def failures_of(rows, listed):
    present = {(number, form) for number, form, _, _ in rows}
    for number, forms in NEEDED.items():
        for form in forms:
            if (number, form) not in present:
                yield f"scenario {number} has no row of form {form}"
    named = set()
    for number, form, _, tests in rows:
        named.update(tests)
        if number not in NEEDED:
            yield f"there is no scenario {number}"
        if not tests:
            yield f"scenario {number} {form} names no test"
        for name in tests:
            for missing in missing_of(name, listed):
                yield f"scenario {number} {form}: {missing} does not exist"
    for name in sorted(listed - named):
        if name.startswith("scenario.") or re.match(r"fault\.J\d", name):
            yield f"{name} is listed but stands in no row"


def main():
    if sys.argv[1:2] in (["-h"], ["--help"]):
        print(__doc__.strip())
        return
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)  # for `| head`
    build = build_of(sys.argv[1:])
    rows = sorted(rows_of(build), key=lambda row: (row[0][0] == "J", int(row[0].lstrip("J")), row[1] == "P"))
    for number, form, text, tests in rows:
        print(f"{number.lstrip('0'):>3} {form}  {text}\n       {' '.join(tests)}")
    listed = listed_of(build, sys.argv[2] if len(sys.argv) > 2 else "ctest")
    failures = list(failures_of(rows, listed))
    for failure in failures:
        print("FAIL:", failure)
    print(f"{len(rows)} rows, {len(listed)} tests listed")
    sys.exit(1 if failures else 0)


if __name__ == "__main__":
    main()
