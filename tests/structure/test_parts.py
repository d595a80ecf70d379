"""Tests tests/run.sh with the real ctest, in a project whose builds do nothing: the parts of --full, and the background work."""

import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

TESTS = Path(__file__).resolve().parents[1]
STUBS = "".join(f"{name}() {{ :; }}\n" for name in (
    "build", "fetch_promtool", "fetch_grpcurl", "fetch_minio", "fetch_kubernetes", "install_npm_packages"))


class Project(unittest.TestCase):
    def setUp(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        for directory in ("tests/support/run", "deploy", "build/asan"):
            (self.root / directory).mkdir(parents=True)
        for name in ("run.sh", "expected_skips.txt", "support/run/parts.sh", "support/run/phases.sh", "support/run/report.py"):
            shutil.copy(TESTS / name, self.root / "tests" / name)
        (self.root / "deploy/install-packages.sh").symlink_to(shutil.which("true"))
        (self.root / "tests/support/run/builds.sh").write_text(STUBS)
        (self.root / "tests/parts.txt").write_text("# comment\none ^a\none-more .\n")
        (self.root / ".gitignore").write_text("/build/\n")
        (self.root / "source.c").write_text("1")
        subprocess.run(["git", "init", "--quiet"], cwd=self.root, check=True)

    def run_sh(self, *arguments):
        return subprocess.run([self.root / "tests/run.sh", *arguments], capture_output=True, text=True, check=False)


class Parts(Project):
    def setUp(self):
        super().setUp()
        self.declare("true")

    def declare(self, second_command):
        (self.root / "build/asan/CTestTestfile.cmake").write_text("".join(
            f'add_test({name} sh -c "echo {name} >>../ran; {command}")\n'
            f'set_tests_properties({name} PROPERTIES LABELS "full;part:{part}" SKIP_RETURN_CODE 77)\n'
            for name, part, command in (("a", "one", "true"), ("b", "one-more", second_command))))

    def assert_runs(self, arguments, code, tests):
        ran = self.root / "build/ran"
        ran.write_text("")
        result = self.run_sh(*arguments)
        self.assertEqual((result.returncode, ran.read_text().split()), (code, tests), result.stdout + result.stderr)

    def outstanding(self):
        result = self.run_sh("--outstanding")
        parts = [line.split()[0] for line in result.stdout.splitlines() if line.endswith(" outstanding")]
        self.assertEqual(result.returncode, 1 if parts else 0)
        return parts

    def test_a_run_continues_with_the_parts_that_have_not_passed(self):
        self.declare("false")
        self.assert_runs(["--full"], 1, ["a", "b"])
        self.assertEqual(self.outstanding(), ["one-more"])
        self.declare("true")
        self.assert_runs(["--full"], 0, ["b"])
        self.assertEqual(self.outstanding(), [])
        self.assert_runs(["--full"], 0, [])

    def test_a_change_of_the_sources_makes_all_parts_outstanding(self):
        for change in (lambda: (self.root / "source.c").write_text("2"), (self.root / "new.c").touch,
                       (self.root / "source.c").unlink):
            self.assert_runs(["--full"], 0, ["a", "b"])
            subprocess.run(["git", "add", "."], cwd=self.root, check=True)
            self.assertEqual(self.outstanding(), [])
            change()
            self.assertEqual(self.outstanding(), ["one", "one-more"])

    def test_a_named_part_runs_again_and_can_lose_its_pass(self):
        self.assert_runs(["--full"], 0, ["a", "b"])
        self.declare("false")
        self.assert_runs(["--full=one-more"], 1, ["b"])
        self.assertEqual(self.outstanding(), ["one-more"])

    def test_a_selection_a_skip_and_an_edit_during_the_run_are_no_pass(self):
        self.assert_runs(["--full", "-R", "b"], 0, ["b"])
        self.assertIn("one-more", self.outstanding())
        for command in ("exit 77", "echo 2 >../../source.c"):
            self.declare(command)
            self.assert_runs(["--full=one-more"], 0, ["b"])
            (self.root / "source.c").write_text("1")
            self.assertIn("one-more", self.outstanding())

    def test_an_unknown_part_is_refused(self):
        for argument in ("--full=two", "--full="):
            self.assert_runs([argument], 2, [])
        self.assertIn("one one-more", self.run_sh("--full=two").stderr)


class Integration(Project):
    TESTS = (("release", "unit", "default"), ("release", "simulator", "default;background"), ("release", "search", "long"),
             ("release", "long-simulator", "long;background"), ("release", "servers", "integration"),
             ("release", "nodes", "integration;normal-priority"), ("tsan", "threads", "default;threaded"),
             ("asan", "sanitized", "integration;sanitized-cluster"))

    def run_ci(self, failing=None):
        """Returns the result, and what ran with which scheduling policy."""
        step = self.root / "step"
        step.write_text(f'#!/bin/sh\necho "$1 $(chrt -p $$ | grep -o "SCHED_[A-Z]*")" >>{self.root}/build/ran\n[ "$1" != "{failing}" ]\n')
        lint = self.root / ".ci/lint"
        lint.parent.mkdir(exist_ok=True)
        lint.write_text(f"#!/bin/sh\nexec {step} lint\n")
        for script in (step, lint):
            script.chmod(0o755)
        for build in ("release", "tsan", "asan"):
            (self.root / "build" / build).mkdir(exist_ok=True)
            (self.root / "build" / build / "CTestTestfile.cmake").write_text("".join(
                f'add_test({name} {step} {name})\nset_tests_properties({name} PROPERTIES LABELS "{labels}")\n'
                for directory, name, labels in self.TESTS if directory == build))
        (self.root / "build/ran").write_text("")
        result = self.run_sh("--integration", "--lint", "--strict-skips")
        return result, [tuple(line.split()) for line in (self.root / "build/ran").read_text().splitlines()]

    def test_each_test_runs_once_and_only_background_work_has_the_lowest_priority(self):
        result, ran = self.run_ci()
        self.assertEqual(result.returncode, 0, result.stdout + result.stderr)
        self.assertCountEqual([name for name, _ in ran], [name for _, name, _ in self.TESTS] + ["lint"])
        self.assertCountEqual([name for name, policy in ran if policy == "SCHED_IDLE"], ["simulator", "long-simulator", "lint"])
        summary = result.stdout.partition("== summary")[2]
        self.assertRegex(summary, r"\d+ s +\d+ s +\d+ % +background +lint\n")
        self.assertIn("8 passed, 0 failed", summary)

    def test_any_failure_fails_the_run_and_stops_nothing(self):
        for failing in ("unit", "simulator", "lint"):
            with self.subTest(failing):
                result, ran = self.run_ci(failing)
                self.assertEqual((result.returncode, len(ran)), (1, len(self.TESTS) + 1), result.stdout + result.stderr)
                self.assertIn(": FAILED\n", result.stdout.partition("== summary")[2])

    def test_a_failed_build_fails_the_run(self):
        for build in ("release", "tsan", "asan"):
            with self.subTest(build):
                (self.root / "tests/support/run/builds.sh").write_text(f'{STUBS}build() {{ [ "$1" != {build} ]; }}\n')
                self.assertEqual(self.run_ci()[0].returncode, 1)


if __name__ == "__main__":
    unittest.main()
