"""Checks that a history of transactions on lists is strictly serializable.

Every write appends a unique element to a list, so the longest read of a list shows the order of its writes. An absent key
is an empty list. The attempts form a graph, which must have no cycle. An edge from A to B has one of these reasons:

    ww          B appended after A
    wr          B read the element of A
    rw          A read a list without the element of B
    real-time   A ended before B began

An aborted attempt counts as a read-only transaction, so its reads must be consistent too. An attempt with an unknown
outcome has committed if another one has read any of its elements.
"""
from __future__ import annotations

import collections
import graphlib
import itertools
import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

Elements = tuple[str, ...]


class Anomaly(Exception):
    """No serial order explains the history."""


@dataclass(eq=False)
class Attempt:
    """One run of a transaction's function. Record its calls in their order."""

    name: str
    began: float
    ended: float = math.inf
    committed: bool | None = False  # None: unknown
    reads: list[tuple[str, Elements]] = field(default_factory=list)  # without its own elements
    writes: dict[str, Elements] = field(default_factory=dict)

    def append(self, key: str, element: str) -> None:
        self.writes[key] = (*self.writes.get(key, ()), element)

    def read(self, key: str, elements: Elements) -> None:
        own = self.writes.get(key, ())
        stored = elements[:len(elements) - len(own)]
        if stored + own != elements:
            raise Anomaly(f"own write missing: {key} is {elements} in {self}")
        self.reads.append((key, stored))

    def scan(self, keys: Sequence[str], rows: Sequence[tuple[str, Elements]], limit: int | None = None) -> None:
        """`keys` are all that could exist in the range, in the scan's order. Those that it has skipped were absent."""
        found = dict(rows)
        if [key for key, _ in rows] != [key for key in keys if key in found][:limit]:
            raise Anomaly(f"wrong rows: {rows} for {keys} with limit {limit} in {self}")
        for key in keys[:keys.index(rows[-1][0]) + 1] if len(rows) == limit else keys:
            self.read(key, found.get(key, ()))


Edge = tuple[Attempt, Attempt, str]


class _List:
    def __init__(self, key: str, history: Sequence[Attempt]) -> None:
        self.key = key
        self.writers = {element: attempt for attempt in history for element in attempt.writes.get(key, ())}
        self.reads = [(attempt, elements) for attempt in history for name, elements in attempt.reads if name == key]
        self.order: Elements = max((elements for _, elements in self.reads), key=len, default=())

    def fault_of(self, reader: Attempt, elements: Elements) -> str | None:
        if len(set(elements)) < len(elements):
            return "duplicated write"
        for index, element in enumerate(elements):
            writer = self.writers.get(element)
            if writer is None or writer is reader:
                return f"unwritten element {element}"
            if writer.committed is False:
                return f"aborted write {element}"
            own = writer.writes[self.key]
            if not set(own[:own.index(element)]) <= set(elements[:index]):
                return f"reordered write {element}"
        for element, writer in self.writers.items():
            if writer.committed and writer.ended < reader.began and element not in self.order:
                return f"lost write {element}"
        return None if elements == self.order[:len(elements)] else f"diverged from {self.order}"

    def edges(self, committed: set[Attempt]) -> Iterator[Edge]:
        ordered = [self.writers[element] for element in self.order]
        unread = [writer for element, writer in self.writers.items() if writer in committed and element not in self.order]
        for earlier, later in (*itertools.pairwise(ordered), *itertools.product(ordered[-1:], unread)):
            yield earlier, later, "ww"
        for reader, elements in self.reads:
            if elements:
                yield ordered[len(elements) - 1], reader, "wr"
            for writer in ordered[len(elements):][:1] or unread:
                yield reader, writer, "rw"


def check(history: Sequence[Attempt]) -> None:
    """Raises Anomaly. The time is quadratic in the number of attempts."""
    lists = [_List(key, history) for key in sorted({key for attempt in history for key, _ in attempt.reads})]
    for one in lists:
        for reader, elements in one.reads:
            if fault := one.fault_of(reader, elements):
                raise Anomaly(f"{fault}: {one.key} is {elements} in {reader}")
    committed = {attempt for attempt in history if attempt.committed}
    committed |= {one.writers[element] for one in lists for element in one.order}

    predecessors: dict[Attempt, dict[Attempt, str]] = collections.defaultdict(dict)
    for one in lists:
        for earlier, later, kind in one.edges(committed):
            if earlier is not later:
                predecessors[later].setdefault(earlier, f"{kind}({one.key})")
    for earlier, later in itertools.permutations(history, 2):
        may_commit_later = earlier.committed is None and earlier in committed
        if earlier.ended < later.began and not may_commit_later:
            predecessors[later].setdefault(earlier, "real-time")
    try:
        graphlib.TopologicalSorter(predecessors).prepare()
    except graphlib.CycleError as error:
        cycle = error.args[1]
        path = "".join(f" -{predecessors[later][earlier]}-> {later.name}" for earlier, later in itertools.pairwise(cycle))
        raise Anomaly("\n  ".join([f"dependency cycle: {cycle[0].name}{path}", *map(str, cycle[:-1])])) from None
