"""Remembers the inputs for which clang-tidy had no findings, so that any clone of the repository can skip them.

A key is the digest of everything that a result depends on. It contains no path of the clone or of its build directory. The cache
is a directory with an empty file for each key, whose modification time is its last use.
"""
from __future__ import annotations

import contextlib
import functools
import hashlib
import json
import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Iterable
from pathlib import Path
from typing import TypedDict

SCAN_DEPS = "clang-scan-deps-22"
KEYS_MAX = 50_000  # about 30 versions of every file


class Command(TypedDict):
    """An entry of a compilation database."""

    directory: str
    file: str
    arguments: list[str]


def digest_of(path: Path) -> str:
    try:
        return hashlib.sha256(path.read_bytes()).hexdigest()
    except FileNotFoundError:
        return "missing"


def tool_identity(tool: str) -> list[str]:
    """A distribution can rebuild the program or its libraries without changing the version."""
    program = Path(shutil.which(tool) or tool).resolve()
    libraries = re.findall(r"=> (\S*(?:clang|LLVM)\S*)", subprocess.run(["ldd", program], capture_output=True, text=True, check=False).stdout)
    version = subprocess.run([program, "--version"], capture_output=True, text=True, check=False).stdout
    return [version, *(f"{status.st_size} {status.st_mtime_ns}" for status in map(os.stat, [program, *libraries]))]


def scan(commands: list[Command]) -> dict[str, list[str]]:
    """The files that each command reads, as clang's preprocessor finds them now. Leaves out a file that it cannot preprocess."""
    with tempfile.NamedTemporaryFile("w", suffix=".json") as database:
        json.dump([{**command, "arguments": [*command["arguments"], "-D__clang_analyzer__", "-w"]} for command in commands], database)
        database.flush()
        output = subprocess.run([SCAN_DEPS, f"--compilation-database={database.name}", "--format=make"],
                                capture_output=True, text=True, check=False).stdout
    # Each rule is `object: source headers...`.
    rules = ([re.sub(r"\\([ #])", r"\1", word) for word in re.findall(r"(?:\\ |\S)+", line)]
             for line in output.replace("\\\n", " ").splitlines())
    return {rule[1]: rule[1:] for rule in rules if len(rule) > 1}


class TidyCache:
    def __init__(self, tool: str, root: Path, build: Path, commands: list[Command], new: set[Path]) -> None:
        """`new` has the files whose findings count."""
        self._directory = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "shardkv", "clang-tidy")
        self._root, self._build, self._new = root, build, new
        self._commands = {command["file"]: command for command in commands}
        self._inputs = scan(commands)
        # The scripts choose clang-tidy's options and filter its output.
        self._common = [*tool_identity(tool), *(digest_of(Path(__file__).with_name(name)) for name in ("lint", "tidy_cache.py"))]
        self._describe_once = functools.cache(self._describe)
        self._keys = {file: self._key(file, map(self._describe_once, self._files_of(file))) for file in self._inputs}
        self._trim()

    def is_clean(self, file: str) -> bool:
        try:
            os.utime(self._directory / self._keys[file])
        except (KeyError, OSError):
            return False
        return True

    def set_clean(self, file: str) -> None:
        """Does nothing if an input has changed since the scan, because clang-tidy may have read either version."""
        if file in self._keys and self._keys[file] == self._key(file, map(self._describe, self._files_of(file))):
            with contextlib.suppress(OSError):  # the linters also work without a writable cache
                self._directory.mkdir(parents=True, exist_ok=True)
                (self._directory / self._keys[file]).touch()

    def _portable(self, text: str) -> str:
        return text.replace(str(self._build), "<build>").replace(str(self._root), "<root>")

    def _files_of(self, file: str) -> list[str]:
        configurations = [str(parent / ".clang-tidy") for parent in Path(file).parents if parent.is_relative_to(self._root)]
        return [*self._inputs[file], *configurations]

    def _describe(self, name: str) -> str:
        path = Path(name).resolve()
        return f"{self._portable(name)} {digest_of(path)} {path in self._new}"

    def _key(self, file: str, descriptions: Iterable[str]) -> str:
        command = self._commands[file]
        words = [self._portable(word) for word in (command["directory"], *command["arguments"])]
        return hashlib.sha256(json.dumps([self._common, words, list(descriptions)]).encode()).hexdigest()

    def _trim(self) -> None:
        with contextlib.suppress(OSError):  # there is no cache yet, or another run trims it
            entries = list(os.scandir(self._directory))
            if len(entries) > KEYS_MAX:
                for entry in sorted(entries, key=lambda entry: entry.stat().st_mtime)[:-KEYS_MAX]:
                    os.unlink(entry)
