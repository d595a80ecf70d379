"""Tests the parts of `tests/run.sh --full`, with the real ctest, in a project whose builds do nothing."""

import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

TESTS = Path(__file__).resolve().parents[1]
STUBS = "".join(f"{name}() {{ :; }}\n" for name in (
    "build", "fetch_promtool", "fetch_grpcurl", "fetch_minio", "fetch_kubernetes", "install_npm_packages"))


class Parts(unittest.TestCase):
    def setUp(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        for directory in ("tests/support", "deploy", "build/asan"):
            (self.root / directory).mkdir(parents=True)
        for name in ("run.sh", "expected_skips.txt", "support/parts.sh", "support/report.py"):
            shutil.copy(TESTS / name, self.root / "tests" / name)
        (self.root / "deploy/install-packages.sh").symlink_to(shutil.which("true"))
        (self.root / "tests/support/builds.sh").write_text(STUBS)
        (self.root / "tests/parts.txt").write_text("# comment\none ^a\none-more .\n")
        (self.root / ".gitignore").write_text("/build/\n")
        (self.root / "source.c").write_text("1")
        subprocess.run(["git", "init", "--quiet"], cwd=self.root, check=True)
        self.declare("true")

    def declare(self, second_command):
        (self.root / "build/asan/CTestTestfile.cmake").write_text("".join(
            f'add_test({name} sh -c "echo {name} >>../ran; {command}")\n'
            f'set_tests_properties({name} PROPERTIES LABELS "full;part:{part}" SKIP_RETURN_CODE 77)\n'
            for name, part, command in (("a", "one", "true"), ("b", "one-more", second_command))))

    def run_sh(self, *arguments):
        return subprocess.run([self.root / "tests/run.sh", *arguments], capture_output=True, text=True, check=False)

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


if __name__ == "__main__":
    unittest.main()
