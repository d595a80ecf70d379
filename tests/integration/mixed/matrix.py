"""Counts how often two activities (workloads and faults) were in progress at the same time."""
from __future__ import annotations

import collections
import contextlib
import itertools
import threading
from collections.abc import Iterator


class Matrix:
    """Thread-safe. One matrix accumulates over all rounds of a run."""

    def __init__(self, workloads: list[str], faults: list[str], exclusive: list[str]) -> None:
        """`exclusive` faults run without any other fault, so only their pairs with workloads are required."""
        self.names = workloads + faults + exclusive
        self.is_enforced = False  # whether a missing pair fails the run
        self._required = {frozenset(pair) for pair in itertools.combinations(workloads + faults, 2)}
        self._required |= {frozenset(pair) for pair in itertools.product(workloads, exclusive)}
        self._lock = threading.Lock()
        self._active: collections.Counter[str] = collections.Counter()
        self._counts: collections.Counter[frozenset[str]] = collections.Counter()

    def exempt(self, first: str, second: str) -> None:
        """Call it before the run, for a pair that cannot overlap."""
        self._required.discard(frozenset((first, second)))

    @contextlib.contextmanager
    def active(self, name: str) -> Iterator[None]:
        with self._lock:
            self._counts.update(frozenset((name, other)) for other in +self._active if other != name)
            self._active[name] += 1
        try:
            yield
        finally:
            with self._lock:
                self._active[name] -= 1

    def is_idle(self) -> bool:
        with self._lock:
            return not +self._active

    def count(self, first: str, second: str) -> int:
        with self._lock:
            return self._counts[frozenset((first, second))]

    def missing(self) -> list[list[str]]:
        with self._lock:
            return sorted(sorted(pair) for pair in self._required if not self._counts[pair])

    def wants(self, name: str) -> bool:
        """Whether starting `name` now would cover a missing pair."""
        with self._lock:
            pairs = (frozenset((name, other)) for other in +self._active)
            return any(pair in self._required and not self._counts[pair] for pair in pairs)

    def is_due(self, name: str, late_s: float, patience_s: float) -> bool:
        """Whether `name` should start now, `late_s` after its planned start (negative: before it).

        It starts early to cover a missing pair. If that pair would fail the run, it also waits up to `patience_s` for it.
        """
        if self.wants(name) or late_s >= patience_s:
            return True
        with self._lock:
            return late_s >= 0 and not (self.is_enforced and any(name in pair and not self._counts[pair] for pair in self._required))

    def render(self) -> str:
        lines = []
        for row, name in enumerate(self.names):
            cells = "".join(f"{self._cell(name, other):>4}" for other in self.names[:row])
            lines.append(f"{row + 1:2} {name:<18}{cells}")
        lines.append(" " * 21 + "".join(f"{column:4}" for column in range(1, len(self.names))))
        covered = len(self._required) - len(self.missing())
        lines.append(f"{covered} of {len(self._required)} pairs overlapped ('.': never, '+': over 999 times, '-': not required)")
        return "\n".join(lines)

    def _cell(self, first: str, second: str) -> str:
        count = self.count(first, second)
        if frozenset((first, second)) not in self._required:
            return "-"
        return "." if count == 0 else "+" if count > 999 else str(count)
