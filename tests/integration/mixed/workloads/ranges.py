"""With --ordered, most keys of all workloads are in ordered prefixes, whose ranges split, move and merge constantly."""
from __future__ import annotations

import base64
import collections
import contextlib
import os
import random
from collections.abc import Callable, Iterable

from cluster import PATIENCE_S, expect
from keys import TAGS
from workload import Image, Round, Workload, Write, now

# Some accounts stay hashed, so that transactions and snapshots span both kinds of keys.
PREFIXES = [*"acfilqrstw", "bulk/", *(f"bank/{{{tag}}}" for tag in TAGS[1:4])]
BOUNDS_MAX = 6
STEPS = ("split", "move", "merge")


def add_prefixes(round_: Round, prefixes: list[str]) -> None:
    for prefix in prefixes:
        round_.cluster.ctl.until_done("ordered", "add", prefix, "--yes")
        round_.ordered_prefixes.append(prefix)


def check_coverage(kinds: Iterable[type[Workload]]) -> None:
    hashed = [kind.name for kind in kinds if not any(kind.prefix.startswith(prefix) or prefix.startswith(kind.prefix)
                                                     for prefix in (*PREFIXES, Series.prefix))]
    expect(not hashed, f"PREFIXES lacks the keys of {hashed}")


def bound_at(key: bytes) -> str:
    """The watch workload and Redis rely on the order of changes within a tag or a Redis key."""
    if key.startswith((b"watch/", b"redis:")):
        key = key.partition(b"}")[0]
    return os.fsdecode(key.partition(b"\0")[0])


class Series(Workload):
    """Writes ascending keys into a prefix that it adds under load."""

    name = "series"
    prefix = "ordered/"

    def set_up(self) -> None:
        self.is_added = False
        self.writes: dict[str, Write] = {}

    def step(self, rng: random.Random, thread: int) -> bool:
        if not self.is_added:
            self.is_added = self.ctl("ordered", "add", self.prefix, "--yes").code == 0
            return False
        key = f"{self.prefix}{len(self.writes):08}"
        write = self.writes[key] = Write()
        write.perform(lambda: self.db.append(key, "x"))
        keys = list(self.writes)[rng.randrange(len(self.writes)):]
        found = [row.key.decode() for row in self.db.scan(prefix=self.prefix, start=keys[0], limit=50)]
        expected = [key for key in keys if self.writes[key].acknowledged < now() or key in found][:50]
        expect(found == expected, f"a scan from {keys[0]} returned {found} instead of {expected}")
        return True

    def check_image(self, image: Image) -> None:
        for key, write in self.writes.copy().items():
            value = image.rows.get(key)
            expect(value is not None or not write.required_in(image), f"{key} is missing")
            expect(value is None or (value == "x" and write.possible_in(image)), f"{key} has the value {value!r}")


class Ranges(Workload):
    name = "ranges"
    pause_s = 0.2

    def set_up(self) -> None:
        self.bounds: collections.deque[str] = collections.deque()
        self.done: collections.Counter[str] = collections.Counter()

    def range_of(self, key: str) -> dict:
        starts = {base64.b64decode(item["start_base64"]): {"shard": item["shard"], "group": item["group"]}
                  for prefix in self.ctl.json("ordered", "list", "--base64")["prefixes"] for item in prefix["ranges"]}
        return starts[max(start for start in starts if start <= os.fsencode(key))]

    def command(self, step: str, bound: str) -> list[object]:
        if step != "move":
            return ["ordered", step, bound, "--yes"]
        moved = self.range_of(bound)
        groups = sorted(set(self.cluster.owners()))
        return ["move", moved["shard"], next((group for group in groups if group > moved["group"]), groups[0]), "--force"]

    def perform(self, step: str, bound: str) -> bool:
        result = self.ctl(*self.command(step, bound))
        self.round.note(f"{step} at {bound!r}: {result}")
        if result.code == 0:
            self.done[step] += 1
            self.round.count(f"range {step}s")
        return result.code == 0

    def step(self, rng: random.Random, thread: int) -> bool:
        if len(self.bounds) == BOUNDS_MAX:
            return self.perform("merge", self.bounds.popleft())
        prefix = rng.choice([Series.prefix, *self.round.ordered_prefixes])
        rows = list(self.db.scan(prefix=prefix, keys_only=True, limit=300, reverse=rng.random() < 0.5))
        if not rows or (bound := bound_at(rng.choice(rows).key)) in self.bounds or not self.perform("split", bound):
            return False
        self.bounds.append(bound)
        return rng.random() < 0.5 or self.perform("move", bound)

    def fail_each_step(self, leader_killed: Callable[[int], contextlib.AbstractContextManager[None]]) -> None:
        """Kills the owner's leader as soon as a config has each step."""
        bound = "append/{3" if "a" in self.round.ordered_prefixes else "redis:0:d"
        for step in STEPS:
            before = self.range_of(bound)
            command = self.command(step, bound)
            process = self.ctl.start(*command)
            while process.poll() is None and self.range_of(bound) == before:
                pass
            with leader_killed(self.range_of(bound)["group"]):
                if self.ctl.finish(process).code != 0:
                    self.ctl.until_done(*command)

    def is_covered(self) -> bool:
        return all(self.done[step] >= 3 for step in STEPS)

    def finish(self) -> None:
        rng, deadline = self.round.random("last ranges"), now() + PATIENCE_S
        while not self.is_covered() and now() < deadline:
            self.attempt(rng, 0)
        expect(self.is_covered(), f"too few ranges have changed: {dict(self.done)}")
