"""Summarizes ctest's JUnit files: the slowest tests, the failed tests, the skipped tests with their reasons, and the totals.

A test skips by exit code 77, and a test that omits only some checks passes. Both print `SKIP: <reason>`.
The exit code is 1 if a test failed, if none ran, or if --expected is given and a skip is not listed there.
"""

import argparse
import re
import sys
from dataclasses import dataclass
from pathlib import Path
from xml.etree import ElementTree

SLOWEST_SHOWN = 25
EXCERPT_LINES = 20
EXCERPT_WIDTH = 400


@dataclass
class Result:
    build: str
    name: str
    outcome: str  # passed, failed or skipped
    skip_reasons: list[str]
    seconds: float
    is_background: bool  # its time includes waiting for a core
    output: str


def excerpt_of(output: str) -> list[str]:
    """The lines that most likely explain a failure, for logs whose middle is cut."""
    error = re.search(r"^(Traceback |\[  ERROR   \]|.*\w+Sanitizer:)", output, re.MULTILINE)
    lines = output[error.start():].splitlines()[:EXCERPT_LINES] if error else output.splitlines()[-EXCERPT_LINES:]
    return [line[:EXCERPT_WIDTH] for line in lines]


def results_of(path: Path) -> list[Result]:
    results = []
    # A test may print bytes that XML does not allow.
    text = re.sub(r"[\x00-\x08\x0b\x0c\x0e-\x1f]", "", path.read_text(errors="replace"))
    for case in ElementTree.fromstring(text).iter("testcase"):
        output = case.findtext("system-out") or ""
        reasons = re.findall(r"\bSKIP: (.*)", output)
        outcome = "passed" if case.get("status") == "run" else "failed"
        # ctest also writes <skipped> for a missing program or a failed fixture, which are failures.
        skipped = case.find("skipped")
        if skipped is not None and skipped.get("message", "").startswith("SKIP_RETURN_CODE"):
            outcome = "skipped"
            reasons = reasons or ["the test gave no reason"]
        results.append(Result(path.parent.name, case.attrib["name"], outcome, list(dict.fromkeys(reasons)),
                              float(case.get("time", 0)), path.stem.endswith("background"), output))
    return results


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--expected", type=Path, help="a file with the names of the tests that may skip")
    parser.add_argument("junit", type=Path, nargs="+")
    arguments = parser.parse_args()
    results = [result for path in arguments.junit for result in results_of(path)]
    expected = re.sub(r"#.*", "", arguments.expected.read_text()).split() if arguments.expected else None

    print("The slowest tests:")
    timed = [result for result in results if not result.is_background]
    for result in sorted(timed, key=lambda result: -result.seconds)[:SLOWEST_SHOWN]:
        print(f"  {result.seconds:6.1f} s  {result.name} ({result.build})")

    is_ok = True
    for result in results:
        if result.outcome == "failed":
            print(f"FAILED: {result.name} ({result.build})", *excerpt_of(result.output), sep="\n    ")
            is_ok = False
    skipping = [result for result in results if result.skip_reasons]
    print("Skipped:" if skipping else "No test was skipped.")
    for result in skipping:
        part = "" if result.outcome == "skipped" else ", in part"
        print(f"  {result.name} ({result.build}{part}): {'; '.join(result.skip_reasons)}")
        if expected is not None and result.name not in expected:
            print(f"    error: unexpected skip; provide what the test needs, or list it in {arguments.expected}")
            is_ok = False
    if not results:
        print("error: no test matches; a test of a later tier needs --integration or --full")
        is_ok = False
    outcomes = [result.outcome for result in results]
    print(", ".join(f"{outcomes.count(outcome)} {outcome}" for outcome in ("passed", "failed", "skipped")))
    return 0 if is_ok else 1


if __name__ == "__main__":
    sys.exit(main())
