"""Runs each mutant of catalogue.txt against the test that must detect it.

A mutant is a deliberate bug behind MUTANT(name) in the sources (base/mutant.h).
"""
# A skip is not a kill. A timeout (ten times the normal duration, at least 60 seconds) counts only if the catalogue marks
# the mutant with hangs.

from __future__ import annotations

import argparse
import contextlib
import enum
import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

CATALOGUE = Path(__file__).resolve().with_name("catalogue.txt")
ROOT = CATALOGUE.parents[2]
SKIP_EXIT_CODE = 77
BASELINE_TIMEOUT_S = 600.0
# A mutant's timeout is a multiple of the time that its test takes without a mutant.
TIMEOUT_FACTOR = 10
TIMEOUT_MIN_S = 60.0
OUTPUT_LINES_SHOWN = 15


class SetupError(Exception):
    """The catalogue, the sources or the build directory cannot be used."""


class Outcome(enum.Enum):
    PASSED = "passed"
    FAILED = "failed"
    SKIPPED = "was skipped"
    TIMED_OUT = "timed out"


@dataclass(frozen=True)
class Mutant:
    name: str
    test: str  # a ctest name, then case patterns or arguments
    guards: str
    hangs: bool


@dataclass(frozen=True)
class Command:
    argv: list[str]
    env: dict[str, str]
    cwd: str


@dataclass(frozen=True)
class Result:
    outcome: Outcome
    seconds: float
    output: str


def read_catalogue() -> dict[str, Mutant]:
    mutants: dict[str, Mutant] = {}
    for number, line in enumerate(CATALOGUE.read_text(encoding="utf-8").splitlines(), 1):
        if not line.strip() or line.startswith("#"):
            continue
        fields = [field.strip() for field in line.split("|")]
        if len(fields) < 3 or not all(fields) or fields[3:] not in ([], ["hangs"]):
            raise SetupError(f"{CATALOGUE}:{number}: expected 'name | test | property [| hangs]'")
        name, test, guards = fields[:3]
        if name in mutants:
            raise SetupError(f"{CATALOGUE}:{number}: {name} is listed twice")
        mutants[name] = Mutant(name, test, guards, hangs=len(fields) == 4)
    return mutants


def find_points() -> dict[str, Path]:
    """Maps the name of each mutation point to a file that contains it."""
    points: dict[str, Path] = {}
    for directory, subdirectories, files in os.walk(ROOT):
        subdirectories[:] = [
            name
            for name in subdirectories
            if not name.startswith(".")
            and Path(directory, name) != ROOT / "build"
            and not Path(directory, name, "CMakeCache.txt").exists()
        ]
        sources = [name for name in files if name.endswith((".c", ".h")) and name != "mutant.h"]
        for path in (Path(directory, name) for name in sources):
            for name in re.findall(r"\bMUTANT\(\s*(\w+)\s*\)", path.read_text(encoding="utf-8")):
                points[name] = path.relative_to(ROOT)
    return points


def check_names(mutants: dict[str, Mutant]) -> None:
    points = find_points()
    problems = [
        f"{path}: MUTANT({name}) is not in the catalogue"
        for name, path in points.items()
        if name not in mutants
    ]
    problems += [f"no source file contains MUTANT({name})" for name in mutants if name not in points]
    if problems:
        raise SetupError("\n".join(problems))


def read_commands(build: Path, tests: list[str]) -> dict[str, Command]:
    """Asks ctest how to run each of `tests`, which are spelled as in the catalogue."""
    listing = subprocess.run(
        ["ctest", "--test-dir", str(build), "--show-only=json-v1"],
        capture_output=True,
        text=True,
        check=False,
    )
    if listing.returncode != 0:
        raise SetupError(f"ctest cannot list the tests of {build}: {listing.stderr.strip()}")
    listed = {test["name"]: test for test in json.loads(listing.stdout)["tests"]}
    commands = {}
    for test in tests:
        name, *words = test.split()
        if "command" not in listed.get(name, {}):
            raise SetupError(f"{build} has no test {name}, or its program is not built")
        properties = {item["name"]: item["value"] for item in listed[name]["properties"]}
        env = dict(setting.split("=", 1) for setting in properties.get("ENVIRONMENT", []))
        cases = [word for word in words if word.startswith("test_")]
        if cases:
            env["SHARDKV_TESTS"] = " ".join(cases)
        argv = listed[name]["command"] + [word for word in words if word not in cases]
        commands[test] = Command(argv, env, properties["WORKING_DIRECTORY"])
    return commands


def run(command: Command, mutant: str | None, timeout_s: float) -> Result:
    env = {key: value for key, value in os.environ.items() if not key.startswith("SHARDKV_")}
    env.update(command.env, CMOCKA_TEST_ABORT="1")  # stop at the first failed assertion
    if mutant is not None:
        env["SHARDKV_MUTANT"] = mutant
        # A sanitizer's report kills the mutant. In the caller's report directory, it would fail the whole run.
        for options in ("ASAN_OPTIONS", "UBSAN_OPTIONS"):
            env[options] = env.get(options, "") + ":log_path=stderr"
    started = time.monotonic()
    # A test that aborts leaves its files behind, so each run gets its own TMPDIR.
    with tempfile.TemporaryDirectory() as scratch, tempfile.TemporaryFile() as output:
        process = subprocess.Popen(
            command.argv,
            cwd=command.cwd,
            env={**env, "TMPDIR": scratch},
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
        try:
            code = process.wait(timeout_s)
            outcome = {0: Outcome.PASSED, SKIP_EXIT_CODE: Outcome.SKIPPED}.get(code, Outcome.FAILED)
        except subprocess.TimeoutExpired:
            outcome = Outcome.TIMED_OUT
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)  # also the children that the test left
        process.wait()
        output.seek(0)
        lines = output.read().decode(errors="replace").splitlines()
    tail = "".join(f"    {line}\n" for line in lines[-OUTPUT_LINES_SHOWN:])
    return Result(outcome, time.monotonic() - started, tail)


def run_baselines(commands: dict[str, Command], pool: ThreadPoolExecutor) -> dict[str, float]:
    """Returns the seconds that each test takes without a mutant. Every test must pass."""
    results = pool.map(lambda command: run(command, None, BASELINE_TIMEOUT_S), commands.values())
    seconds = {}
    for test, result in zip(commands, results):
        if result.outcome is not Outcome.PASSED:
            raise SetupError(f"{test} {result.outcome.value} without a mutant\n{result.output}")
        seconds[test] = result.seconds
    return seconds


def report(mutant: Mutant, result: Result, verbose: bool) -> bool:
    """Prints the verdict. Returns whether the test killed the mutant."""
    killed = result.outcome is Outcome.FAILED or (
        result.outcome is Outcome.TIMED_OUT and mutant.hangs
    )
    verdict = "killed" if killed else "SURVIVED"
    print(f"{verdict:8} {mutant.name}: {mutant.test} {result.outcome.value}, {result.seconds:.1f} s")
    if not killed:
        print(f"    property: {mutant.guards}")
    if verbose or not killed:
        print(result.output, end="")
    sys.stdout.flush()
    return killed


def run_mutants(mutants: list[Mutant], build: Path, jobs: int, verbose: bool) -> bool:
    commands = read_commands(build, [mutant.test for mutant in mutants])
    with ThreadPoolExecutor(jobs) as pool:
        baseline_s = run_baselines(commands, pool)

        def run_mutant(mutant: Mutant) -> Result:
            timeout_s = max(TIMEOUT_MIN_S, TIMEOUT_FACTOR * baseline_s[mutant.test])
            return run(commands[mutant.test], mutant.name, timeout_s)

        results = zip(mutants, pool.map(run_mutant, mutants))
        killed = sum(report(mutant, result, verbose) for mutant, result in results)
    print(f"{killed} of {len(mutants)} mutants killed")
    if killed == 0:
        print(f"check that {build} is up to date and configured with -DSHARDKV_MUTANTS=ON")
    return killed == len(mutants)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/mutants.sh", description=__doc__)
    mode = parser.add_mutually_exclusive_group(required=True)
    mode.add_argument("--check", action="store_true", help="only compare sources and catalogue")
    mode.add_argument("--build", type=Path, metavar="DIR", help="a build with -DSHARDKV_MUTANTS=ON")
    parser.add_argument(
        "--jobs", type=int, default=os.cpu_count() or 1, metavar="N", help="default: one per core"
    )
    parser.add_argument("--verbose", action="store_true", help="show how each test failed")
    parser.add_argument("names", nargs="*", metavar="NAME", help="mutants to run (default: all)")
    arguments = parser.parse_args()
    if arguments.jobs < 1:
        parser.error("--jobs must be at least 1")
    return arguments


def main() -> int:
    arguments = parse_arguments()
    try:
        mutants = read_catalogue()
        check_names(mutants)
        unknown = [name for name in arguments.names if name not in mutants]
        if unknown:
            raise SetupError(f"not in {CATALOGUE}: {', '.join(unknown)}")
        if arguments.check:
            print(f"{len(mutants)} mutants: the catalogue matches the sources")
            return 0
        selected = [mutants[name] for name in arguments.names or mutants]
        return 0 if run_mutants(selected, arguments.build, arguments.jobs, arguments.verbose) else 1
    except SetupError as error:
        print(f"error: {error}", file=sys.stderr)
        return 1


if __name__ == "__main__":
    sys.exit(main())
