"""Finds the files that did not exist at a baseline commit under any path.

Moves are followed one commit at a time, then through the index and the working tree, so an edit after a move does not
matter. Git's own rename detection is not used, because it counts include lines: a small C file whose includes change
in a move would look new, and two unrelated small headers would look alike.
"""
from __future__ import annotations

import collections
import functools
import re
import subprocess
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path, PurePath

MOVED = 0.5  # the similarity at which an added file continues a file that the same commit deletes
UNCHANGED = 0.9  # the similarity at which no better match is looked for
BOILERPLATE = re.compile(rb"#\s*(include|pragma once|endif|(ifndef|define) \w+_H_?$)|#!|set -\w+( pipefail)?$|\W*$")
ON_DISK = "0" * 40  # Git's object ID for a file of the working tree

Lines = frozenset[bytes]


class HistoryError(Exception):
    """The repository cannot show which files are new."""


@dataclass
class Diff:
    """Object IDs by path. A modified file is in both dictionaries."""

    before: dict[str, str] = field(default_factory=dict)
    after: dict[str, str] = field(default_factory=dict)

    def added(self) -> set[str]:
        return self.after.keys() - self.before.keys()

    def deleted(self) -> set[str]:
        return self.before.keys() - self.after.keys()


def parse_diffs(output: str) -> list[Diff]:
    """Parses `--raw -z` output. Each commit ID starts another diff after the first."""
    diffs, tokens = [Diff()], iter(output.split("\0")[:-1])
    for token in tokens:
        if not token.startswith(":"):
            diffs.append(Diff())
            continue
        *_, before, after, status = token.split()
        path = next(tokens)
        if status not in ("A", "U"):
            diffs[-1].before[path] = before
        if status not in ("D", "U"):
            diffs[-1].after[path] = after
    return diffs


@functools.cache
def size(lines: Lines) -> int:
    return sum(map(len, lines))


def similarity(first: Lines, second: Lines) -> float:
    """The bytes of the common lines, as a share of the larger file."""
    common = sum(map(len, first & second))
    return common and common / max(size(first), size(second))


class History:
    def __init__(self, root: Path, baseline: str) -> None:
        self.root = root
        self.baseline = baseline
        self._lines: dict[str, Lines] = {}
        if self.git("rev-parse", "--is-shallow-repository").strip() == "true":
            raise HistoryError("this is a shallow clone; run 'git fetch --unshallow'")
        try:
            self.git("merge-base", "--is-ancestor", baseline, "HEAD")
        except HistoryError:
            raise HistoryError(f"the baseline commit {baseline} is not in the history of HEAD") from None
        entries = (entry.split("\t", 1) for entry in self.git("ls-tree", "-r", "-z", baseline).split("\0")[:-1])
        self._baseline_files = {path: info.split()[2] for info, path in entries}

    def git_bytes(self, *arguments: str, stdin: str = "") -> bytes:
        result = subprocess.run(["git", *arguments], cwd=self.root, input=stdin.encode(), capture_output=True, check=False)
        if result.returncode != 0:
            raise HistoryError(f"git {arguments[0]} failed: {result.stderr.decode(errors='replace').strip()}")
        return result.stdout

    def git(self, *arguments: str, stdin: str = "") -> str:
        return self.git_bytes(*arguments, stdin=stdin).decode(errors="surrogateescape")

    def read(self, files: dict[str, str], paths: Iterable[str]) -> dict[str, Lines]:
        """The distinct lines of each file, without indentation and boilerplate."""
        def significant(content: bytes) -> Lines:
            return frozenset(line for line in map(bytes.strip, content.splitlines()) if not BOILERPLATE.match(line))

        def on_disk(path: Path) -> Lines:
            return significant(path.read_bytes() if path.is_file() else b"")

        ids = {path: files[path] for path in paths}
        if unread := sorted(set(ids.values()) - self._lines.keys() - {ON_DISK}):
            output, offset = self.git_bytes("cat-file", "--batch", stdin="\n".join(unread) + "\n"), 0
            for object_id in unread:
                start = output.index(b"\n", offset) + 1
                offset = start + int(output[offset:start].split()[2]) + 1
                self._lines[object_id] = significant(output[start:offset])
        return {path: on_disk(self.root / path) if id_ == ON_DISK else self._lines[id_] for path, id_ in ids.items()}

    def find_moves(self, diff: Diff) -> dict[str, str]:
        """Maps added files to their previous paths. Each previous path is used once, so a copy is not a move."""
        before, after = self.read(diff.before, diff.before), self.read(diff.after, diff.after)
        sources, targets = diff.deleted(), diff.added()
        moves: dict[str, str] = {}

        def match(pairs: Iterable[tuple[str, str]], threshold: float) -> None:
            scored = []
            for source, target in pairs:
                same_name = PurePath(source).name == PurePath(target).name
                score = 1 if same_name and before[source] == after[target] else similarity(before[source], after[target])
                if score >= threshold:
                    scored.append((score, same_name, source, target))
            for _, _, source, target in sorted(scored, reverse=True):
                if source in sources and target in targets:
                    moves[target] = source
                    sources.remove(source)
                    targets.remove(target)

        by_name = collections.defaultdict(list)
        for source in sources:
            by_name[PurePath(source).name].append(source)
        match(((source, target) for target in targets for source in by_name[PurePath(target).name]), UNCHANGED)
        match(((source, target) for target in targets for source in sources), MOVED)
        # A file can also move away while another file takes its path.
        sources = {path for path in before.keys() & after.keys() if similarity(before[path], after[path]) < MOVED}
        match(((source, target) for target in targets for source in sources), UNCHANGED)
        return moves

    def advance(self, parents: list[tuple[set[str], Diff]]) -> set[str]:
        """The new files of a commit, from each parent's new files and its diff to the commit."""
        new = {path for inherited, diff in parents for path in inherited - diff.deleted()}
        added = set.intersection(*(diff.added() for _, diff in parents))
        added = {path for path in added if parents[0][1].after[path] != self._baseline_files.get(path)}  # not restored
        if not added:
            return new
        moved = set()
        for inherited, diff in parents:
            for target, source in self.find_moves(diff).items():
                if target in added:
                    moved.add(target)
                    if source in inherited:
                        new.add(target)
                    if source in diff.after:
                        new.add(source)
        return new | (added - moved)

    def new_files(self) -> list[str]:
        """Paths relative to the root, sorted. Untracked files count unless Git ignores them."""
        listing = self.git("rev-list", "--topo-order", "--reverse", "--parents", f"{self.baseline}..HEAD")
        commits = [(commit, parents or [""]) for commit, *parents in map(str.split, listing.splitlines())]
        edges = "".join(f"{commit} {parent}".strip() + "\n" for commit, parents in commits for parent in parents)
        raw = ("--raw", "-z", "--no-renames", "--no-abbrev", "--ignore-submodules")
        diffs = iter(parse_diffs(self.git("diff-tree", "--stdin", "--always", "--root", "-r", *raw, stdin=edges))[1:])
        new_at: dict[str, set[str]] = {}  # the baseline and its ancestors have no new files
        new: set[str] = set()
        for commit, parents in commits:
            new = new_at[commit] = self.advance([(new_at.get(parent, set()), next(diffs)) for parent in parents])
        staged = parse_diffs(self.git("diff-index", "--cached", *raw, "HEAD"))[0]
        unstaged = parse_diffs(self.git("diff-files", *raw))[0]
        untracked = self.git("ls-files", "-z", "--others", "--exclude-standard").split("\0")[:-1]
        unstaged.after |= dict.fromkeys(untracked, ON_DISK)
        for diff in (staged, unstaged):
            new = self.advance([(new, diff)])
        return sorted(new)
