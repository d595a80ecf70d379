"""A Redis client whose commands need large transactions."""
from __future__ import annotations

import math
import random

from cluster import expect
from gateways import Connection
from keys import SHARD_WITHOUT_TTLS, key_in
from redis_workload import RedisWorkload, new_write, recording
from workload import Image, Outcome, Write


def check_latest(what: str, number: int | None, writes: list[Write], window: Image) -> None:
    """`number` is the index of the write that was found. One with an unknown outcome may execute after later ones."""
    required = max((index for index, write in enumerate(writes) if write.required_in(window)), default=-1)
    if number is None:
        expect(required < 0, f"{what} is missing, although write {required} was acknowledged")
        return
    expect(writes[number].possible_in(window), f"{what} is from write {number}, which was refused or sent later")
    expect(number >= required or writes[number].outcome == Outcome.UNKNOWN,
           f"{what} is from write {number}, although write {required} was acknowledged earlier")


class RedisLargeCommits(RedisWorkload):
    """One MSET has many keys. Another has a value of many pages, and a key in another shard that names that value."""

    name = "redis-large"
    pause_s = 4
    audit_share = 0.5
    KEYS = tuple(key_in(number % SHARD_WITHOUT_TTLS, "wide:", number) for number in range(1100))
    BLOB, LABEL = key_in(1, "blob:", ""), key_in(5, "label:", "")
    BLOB_BYTES = 4_400_000  # more than 1,024 pages

    def set_up(self) -> None:
        self.wide: list[Write] = []
        self.blobs: list[Write] = []

    def blob(self, number: int) -> bytes:
        """Every other one is small, which leaves pages to the sweeper and keeps backups short."""
        return b"%07d " % number * (1 if number % 2 else self.BLOB_BYTES // 8)

    def exercise(self, rng: random.Random, one: Connection, other: Connection) -> bool:
        if self.progress % 2:
            number = len(self.wide)
            with recording(new_write(self.wide)):
                one("MSET", *(word for key in self.KEYS for word in (key, number)))
        else:
            number = len(self.blobs)
            with recording(new_write(self.blobs)):
                one("MSET", self.BLOB, self.blob(number), self.LABEL, number)
        return True

    def is_covered(self) -> bool:
        return self.progress >= 2

    def audit(self, connection: Connection, window: Image) -> None:
        blob, label, *values = connection("MGET", self.BLOB, self.LABEL, *self.KEYS)
        expect(len(set(values)) == 1, f"the keys of one MSET have the values {set(values)}")
        wide, named = (None if value is None else int(value) for value in (values[0], label))
        expect(blob == (None if named is None else self.blob(named)),
               f"{self.LABEL} is {named}, but {self.BLOB} has {len(blob or '')} bytes and begins with {(blob or b'')[:8]!r}")
        found = [("the wide MSET", wide, self.wide), (self.LABEL, named, self.blobs)]
        for what, number, writes in found:
            check_latest(what, number, writes, window)
        # A state that has a write also has those that were acknowledged before it was sent.
        newest = max((writes[number].sent for _, number, writes in found if number is not None), default=-math.inf)
        for what, number, writes in found:
            check_latest(f"beside a later write, {what}", number, writes, Image(window.source, {}, newest, window.ended, True))
