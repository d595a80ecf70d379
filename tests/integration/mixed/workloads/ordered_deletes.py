"""Refills and deletes the same ordered keys, so that reads and writes meet range tombstones that are not swept yet."""
from __future__ import annotations

import random

from cluster import expect
from range_deletes import RangeDeletes
from workload import Write, check_transient

import shardkv

ROWS = 1000


class OrderedDeletes(RangeDeletes):
    name = "ordered-deletes"
    prefix = "retired/"

    def step(self, rng: random.Random, thread: int) -> bool:
        prefix = f"{self.prefix}{next(self.numbers)}/"
        keys = [f"{prefix}{i:03}" for i in range(ROWS)]
        if not (self.fill(keys) and self.clear(prefix) and self.fill(keys)):
            return False
        values = [row.value for row in self.db.scan(prefix=prefix)]
        expect(values == [b"x"] * ROWS, f"after a deletion and appends, {prefix} has {len(values)} keys with {set(values)}")
        return self.delete(prefix, keys, [], "--prefix", prefix)

    def clear(self, prefix: str) -> bool:
        try:
            return Write().perform(lambda: self.db.delete_range(prefix=prefix, skip_count=True))
        except shardkv.Incomplete as error:
            check_transient(error)
            return False

    def fill(self, keys: list[str]) -> bool:
        return Write().perform(lambda: self.db.txn(*(shardkv.then_append(key, "x") for key in keys)))
