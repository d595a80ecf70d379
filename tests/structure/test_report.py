"""Tests tests/support/run/report.py on the output of the real ctest."""

import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

REPORT = Path(__file__).resolve().parents[1] / "support" / "run" / "report.py"


def report(commands, expected=None):
    """Runs a ctest project with these commands, then the report. Returns its exit code and output."""
    with tempfile.TemporaryDirectory() as name:
        work = Path(name)
        (work / "CTestTestfile.cmake").write_text(
            "".join(
                f"add_test({test} {command})\nset_tests_properties({test} PROPERTIES SKIP_RETURN_CODE 77)\n"
                for test, command in commands.items()
            )
        )
        subprocess.run(["ctest", "--output-junit", work / "results.xml"], cwd=work, capture_output=True, check=False)
        options = []
        if expected is not None:
            (work / "expected").write_text(expected)
            options = ["--expected", work / "expected"]
        command = [sys.executable, REPORT, *options, work / "results.xml"]
        result = subprocess.run(command, capture_output=True, text=True, check=False)
        return result.returncode, result.stdout


class Report(unittest.TestCase):
    def test_skip_is_listed_and_fails_only_if_unexpected(self):
        for command in ('sh -c "echo SKIP: no engine; exit 77"', "echo SKIP: no engine"):
            tests = {"good": "true", "skips": command}
            for expected, code in ((None, 0), ("skips # why", 0), ("other # skips", 1)):
                with self.subTest(command=command, expected=expected):
                    result = report(tests, expected)
                    self.assertEqual(result[0], code)
                    self.assertRegex(result[1], "skips .*no engine")

    def test_skip_without_a_reason_is_unexpected(self):
        self.assertEqual(report({"skips": 'sh -c "exit 77"'}, "")[0], 1)

    def test_failure_and_missing_program_fail(self):
        for command in ("false", "/no/such/program"):
            code, output = report({"good": "true", "bad": command})
            self.assertEqual(code, 1)
            self.assertIn("1 passed, 1 failed, 0 skipped", output)

    def test_failure_is_shown_with_its_error(self):
        for script in ("seq 100; echo Traceback cause; seq 100", "seq 100; echo cause"):
            output = report({"bad": f'sh -c "{script}; exit 1"'})[1]
            self.assertIn("cause\n", output)
            self.assertNotIn(" 50\n", output)

    def test_the_slowest_are_listed(self):
        output = report({f"t{number}": "true" for number in range(27)})[1]
        seconds = [float(line.split()[0]) for line in output.splitlines() if " s  t" in line]
        self.assertEqual(len(seconds), 25)
        self.assertEqual(seconds, sorted(seconds, reverse=True))

    def test_run_without_tests_fails(self):
        self.assertEqual(report({})[0], 1)


if __name__ == "__main__":
    unittest.main()
