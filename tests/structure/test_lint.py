#!/usr/bin/env python3
"""Runs .ci/lint in small temporary repositories: an error fails in a new file, and passes in an old one."""
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

PROJECT = next(path for path in Path(__file__).resolve().parents if (path / ".ci" / "lint").exists())
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("GIT_")} | {
    "GIT_CONFIG_GLOBAL": os.devnull, "GIT_CONFIG_NOSYSTEM": "1"}

# Each text has an error that only this linter finds. NAME makes it unique.
ERRORS = {
    "clang-tidy": ("tidy.c", "#include <stdlib.h>\n\nint NAME(const char *NAME_text)\n{\n    return atoi(NAME_text);\n}\n"),
    "clang-format": ("format.c", "int   NAME = 1;\n"),
    "shellcheck": ("script", "#!/bin/sh\nNAME_unused=1\n"),
    "ruff": ("imports.py", "import os as NAME\n"),
    "mypy": ("untyped.py", "def NAME():\n    pass\n"),
}
BAD_HEADER = "#define TWICE(x) x * 2\n\nstatic inline int first(const int *numbers)\n{\n    return *numbers;\n}\n"


def lines(name, count=10):
    return "".join(f"int {name}_{i};\n" for i in range(count))


class Repository(unittest.TestCase):
    """Has the project's lint scripts and configuration. The tag `baseline` stands for version 0.2.0."""

    def setUp(self):
        directory = tempfile.TemporaryDirectory(prefix="shardkv-lint-")
        self.addCleanup(directory.cleanup)
        self.root = Path(directory.name).resolve() / "repository"
        shutil.copytree(PROJECT / ".ci", self.root / ".ci")
        for name in (".clang-format", ".clang-tidy", ".gitignore", ".ruff.toml"):
            shutil.copy(PROJECT / name, self.root)
        (self.root / "build" / "release").mkdir(parents=True)
        if (PROJECT / "build" / "tools").exists():  # saves installing ruff again
            (self.root / "build" / "tools").symlink_to(PROJECT / "build" / "tools")
        self.cache = self.root.with_name("cache")
        self.git("init", "--initial-branch=main")

    def git(self, *arguments):
        subprocess.run(["git", "-c", "user.name=Test", "-c", "user.email=test@example.invalid", *arguments],
                       cwd=self.root, env=ENVIRONMENT, check=True, capture_output=True)

    def write(self, path, text):
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / path).write_text(text)

    def move(self, source, target):
        (self.root / target).parent.mkdir(parents=True, exist_ok=True)
        self.git("mv", source, target)

    def commit(self):
        self.git("add", "--all")
        self.git("commit", "--allow-empty", "--message=Change")

    def baseline(self, files):
        for path, text in files.items():
            self.write(path, text)
        self.commit()
        self.git("tag", "baseline")

    def lint(self, *arguments, environment=ENVIRONMENT):
        return subprocess.run([sys.executable, self.root / ".ci" / "lint", "--baseline=baseline", *arguments],
                              env=environment | {"XDG_CACHE_HOME": str(self.cache)}, capture_output=True, text=True, check=False)

    def configure(self, flags=""):
        self.write("build/release/compile_commands.json", json.dumps([
            {"directory": str(self.root), "file": str(path), "command": f"gcc -Wall -Wlogical-op -Werror -std=c23 {flags} -c {path}"}
            for path in self.root.rglob("*.c")]))


class Findings(Repository):
    def plant(self, directory, name, padding=0):
        for linter, (file, text) in ERRORS.items():
            comment = "//" if file.endswith(".c") else "#"
            filler = "".join(f"{comment} Line {i} of a rewritten {file}.\n" for i in range(padding))
            self.write(f"{directory}/{file}", text.replace("NAME", f"{name}_{linter[-4:]}") + filler)

    def test_errors_fail_in_new_files_only(self):
        for name in ("old", "moved", "rewritten"):
            self.plant(name, name)
        self.baseline({"old/old.h": BAD_HEADER})
        self.move("moved", "moved-here")
        self.move("rewritten", "rewritten-here")
        self.commit()
        self.plant("rewritten-here", "other", padding=30)
        # The analyzer reports this null pointer in the old header.
        self.write("clean/clean.c", '#include "../old/old.h"\n\nint clean(void)\n{\n    return first(0);\n}\n')
        self.write("tests/untyped.py", ERRORS["mypy"][1].replace("NAME", "helper"))
        self.commit()
        self.configure()
        result = self.lint()
        self.assertEqual(result.returncode, 0, result.stdout + result.stderr)
        self.assertIn("1 C, 0 shell and 1 Python", result.stdout)

        self.plant("new", "new")
        self.write("new/unused.h", BAD_HEADER)
        self.write("tests/imports.py", "import os\n")
        self.commit()
        self.configure()
        result = self.lint()
        self.assertEqual(result.returncode, 1, result.stdout + result.stderr)
        found = {(linter, path) for linter, text in re.findall(r"^== (\S+)\n((?:(?!== ).*\n)*)", result.stdout, re.MULTILINE)
                 for path in re.findall(r"([\w-]+/[\w.]+):\d+:", text)}
        expected = {(linter, f"new/{file}") for linter, (file, _) in ERRORS.items()}
        self.assertEqual(found, expected | {("clang-tidy", "new/unused.h"), ("ruff", "tests/imports.py")}, result.stdout)
        self.assertEqual(list(self.root.glob(".*_cache")), [])

    def test_errors_in_go_and_javascript(self):
        for directory in ("client/go", "client/node", "proto"):
            shutil.copytree(PROJECT / directory, self.root / directory, ignore=shutil.ignore_patterns("node_modules", "src"))
        self.baseline({"LICENSE": ""})
        self.write("client/node/src/untyped.ts", "export function untyped(value) {\n  console.log(value);\n}\n")
        self.write("tests/unused.mjs", "const unused = 1;\n")
        self.write("example/main.go", "package main\n\nfunc main() {\n  x := 1\n  x = x\n}\n")
        self.configure()
        result = self.lint()
        for finding in ("FAILED eslint, go-vet, gofmt, tsc", "no-unused-vars", "self-assignment", "TS7006"):
            self.assertIn(finding, result.stdout, result.stderr)

    def test_one_clang_tidy_warning_fails(self):
        self.baseline({})
        self.write(*ERRORS["clang-tidy"])
        self.configure()
        self.assertEqual(self.lint().returncode, 1)


class Cache(Repository):
    """user.c has a finding if it gets a macro BAD. The old header has one that does not count."""

    def setUp(self):
        super().setUp()
        self.baseline({"second/settings.h": "#define GOOD 1\n", "second/old.h": BAD_HEADER})
        self.write("user.c", '#include "old.h"\n#include "settings.h"\n\n#ifdef BAD\n' + ERRORS["clang-tidy"][1] + "#endif\n")
        self.write("other.c", "int other;\n")
        self.commit()
        self.configure()
        self.assert_checks(2, 0)

    def configure(self, flags=""):
        super().configure(f"-I{self.root}/first -I{self.root}/second {flags}")

    def assert_checks(self, count, code, **options):
        result = self.lint("--linters=slow", **options)
        self.assertIn(f"clang-tidy checks {count} files", result.stdout, result.stderr)
        self.assertEqual(result.returncode, code, result.stdout + result.stderr)

    def test_a_clone_in_another_directory_checks_nothing(self):
        self.git("clone", ".", "../clone")
        self.root = self.root.with_name("clone")
        self.configure()
        self.assert_checks(0, 0)

    def test_findings_are_reported_each_time(self):
        self.write("other.c", ERRORS["clang-tidy"][1])
        self.assert_checks(1, 1)
        self.assert_checks(1, 1)

    def test_a_changed_header(self):
        self.write("second/settings.h", "#define BAD 1\n")
        self.assert_checks(1, 1)

    def test_a_header_that_hides_another(self):
        self.write(".git/info/exclude", "/first/\n")  # as a generated one, which is not checked itself
        self.write("first/settings.h", "#define BAD 1\n")
        self.assert_checks(1, 1)

    def test_a_missing_header(self):
        (self.root / "second/settings.h").unlink()
        self.assert_checks(1, 1)

    def test_a_header_that_becomes_new(self):
        self.write("user.c", '#include "old.h"\n\nint user(void)\n{\n    return first(0);\n}\n')
        self.assert_checks(1, 0)
        self.git("rm", "--cached", "second/old.h", "user.c", "other.c")
        self.git("commit", "--message=Remove")
        self.git("tag", "--force", "baseline")
        self.assert_checks(2, 1)  # user.c and the header

    def test_changed_flags(self):
        self.configure("-DBAD")
        self.assert_checks(2, 1)

    def test_a_changed_configuration(self):
        self.write(".clang-tidy", "Checks: '-*,cppcoreguidelines-avoid-non-const-global-variables'\n")
        self.assert_checks(2, 1)

    def test_another_clang_tidy(self):
        self.write("build/bin/clang-tidy-22", f'#!/bin/sh\nexec {shutil.which("clang-tidy-22")} --extra-arg=-DBAD "$@"\n')
        (self.root / "build/bin/clang-tidy-22").chmod(0o755)
        self.assert_checks(2, 1, environment=ENVIRONMENT | {"PATH": f"{self.root}/build/bin:{ENVIRONMENT['PATH']}"})

    def test_the_least_recently_used_keys_are_removed(self):
        script = self.root / ".ci/tidy_cache.py"
        script.write_text(re.sub(r"KEYS_MAX = \S+", "KEYS_MAX = 3", script.read_text()))
        for number in range(4):
            self.write("other.c", f"int other_{number};\n")
            self.assert_checks(1 if number else 2, 0)
        self.assert_checks(0, 0)
        self.assertEqual(len(list(self.cache.glob("shardkv/clang-tidy/*"))), 3)


class SetupErrors(Repository):
    def assert_error(self, result, word):
        self.assertEqual(result.returncode, 2, result.stdout + result.stderr)
        self.assertIn(word, result.stderr)

    def test_source_without_compile_command(self):
        self.baseline({"old.c": lines("old")})
        self.configure()
        self.write("unbuilt.c", lines("new"))
        self.assert_error(self.lint(), "unbuilt.c")

    def test_missing_tool(self):
        self.baseline({})
        self.configure()
        (self.root / "build" / "git").symlink_to(shutil.which("git"))
        self.assert_error(self.lint(environment=ENVIRONMENT | {"PATH": str(self.root / "build")}), "shellcheck")

    def test_shallow_clone(self):
        self.baseline({})
        self.commit()
        self.git("clone", "--depth=1", self.root.as_uri(), "../shallow")
        self.root = self.root.with_name("shallow")
        self.assert_error(self.lint(), "shallow")

    def test_unknown_baseline(self):
        self.commit()
        self.assert_error(self.lint(), "baseline")


class NewFiles(Repository):
    def assert_new(self, *paths):
        result = self.lint("--list")
        self.assertEqual(result.returncode, 0, result.stderr)
        self.assertCountEqual(result.stdout.splitlines(), paths)

    def test_small_files_keep_their_status_when_their_includes_change(self):
        def header(directory, name):
            return f'#pragma once\n#include "{directory}/first.h"\n#include "{directory}/second.h"\nint {name};\n'

        self.baseline({"a/old.h": header("a", "x"), "a/only.h": '#include "a/old.h"\n'})
        self.write("a/new.h", header("a", "y"))
        self.commit()
        shutil.rmtree(self.root / "a")
        self.write("b/c/renamed.h", header("b/c", "x"))
        self.write("b/c/new.h", header("b/c", "y"))
        self.write("b/c/only.h", '#include "b/c/renamed.h"\n')
        self.commit()
        self.assert_new("b/c/new.h")

    def test_common_includes_or_a_common_name_are_not_a_move(self):
        includes = "".join(f"#include <header{i}.h>\n" for i in range(20))
        self.baseline({"a/util.h": includes + "int x;\n"})
        self.git("rm", "a/util.h")
        self.write("b/util.h", includes + "int y;\n")
        self.commit()
        self.assert_new("b/util.h")

    def test_a_copy_is_new(self):
        self.baseline({"kept.c": lines("kept"), "moved.c": lines("moved")})
        self.write("copy.c", lines("kept"))
        self.move("moved.c", "a/moved.c")
        self.write("second.c", lines("moved"))
        self.commit()
        self.assert_new("copy.c", "second.c")

    def test_a_file_at_a_vacated_path_is_new(self):
        self.baseline({"first.c": lines("first"), "second.c": lines("second")})
        self.move("first.c", "a/first.c")
        self.commit()
        self.write("first.c", lines("later"))
        self.move("second.c", "a/second.c")
        self.write("second.c", lines("at_once"))
        self.commit()
        self.assert_new("first.c", "second.c")

    def test_a_reverted_deletion_is_old(self):
        self.baseline({"old.c": lines("old")})
        self.git("rm", "old.c")
        self.commit()
        self.git("revert", "--no-edit", "HEAD")
        self.assert_new()

    def test_merge_of_a_move_and_an_edit(self):
        self.baseline({"a/old.c": lines("old"), "side.c": lines("side")})
        self.git("switch", "--create", "side")
        self.write("a/old.c", lines("old", 100))
        self.write("a/added.c", lines("added"))
        self.move("side.c", "side-moved.c")
        self.commit()
        self.write("side-moved.c", lines("rewritten"))
        self.commit()
        self.git("switch", "main")
        self.move("a", "b")
        self.commit()
        self.git("-c", "merge.directoryRenames=true", "merge", "--no-commit", "side")
        self.move("side-moved.c", "moved-in-merge.c")
        self.write("added-in-merge.c", lines("merge"))
        self.commit()
        self.assert_new("b/added.c", "added-in-merge.c")

    def test_index_and_working_tree(self):
        self.baseline({"first.c": lines("first"), "second.c": lines("second")})
        self.move("first.c", "staged-move.c")
        self.write("staged-move.c", lines("rewritten"))
        (self.root / "second.c").rename(self.root / "unstaged-move.c")
        self.write("staged.c", lines("staged"))
        self.git("add", "staged.c")
        self.write("untracked file.sh", "true\n")
        self.write("program", "#!/usr/bin/env python3\n")
        self.write("build/ignored.c", lines("ignored"))
        self.assert_new("staged.c", "untracked file.sh", "program")


if __name__ == "__main__":
    missing = [tool for tool in ("git", "clang-tidy-22", "clang-format", "shellcheck", "mypy", "go", "npm") if not shutil.which(tool)]
    if not shutil.which("ruff") and not shutil.which("micromamba") and not any(PROJECT.glob("build/tools/ruff-*/bin/ruff")):
        missing.append("ruff")
    if missing:
        print(f"SKIP: missing tools: {', '.join(missing)}")
        sys.exit(77)
    unittest.main()
