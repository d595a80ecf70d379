"""Fills a new prefix and deletes it in two parts. The reported counts must be true, and other keys must stay."""
from __future__ import annotations

import itertools
import json
import random

from cluster import expect
from workload import Workload, Write, now

import shardkv

ROWS = 800  # more than one batch


class RangeDeletes(Workload):
    name = "range-deletes"
    prefix = "ranges/"
    pause_s = 2

    def set_up(self) -> None:
        self.numbers = itertools.count()

    def step(self, rng: random.Random, thread: int) -> bool:
        prefix = f"{self.prefix}{next(self.numbers)}/"
        keys = [f"{prefix}{i:03}" for i in range(ROWS)]
        if not Write().perform(lambda: self.db.txn(*(shardkv.then_put(key, "") for key in keys))):
            return False
        start, end = sorted(rng.sample(range(ROWS), 2))
        outside = keys[:start] + keys[end:]
        return (self.delete(prefix, keys[start:end], outside, "--from", keys[start], "--to", keys[end])
                and self.delete(prefix, outside, [], "--prefix", prefix))

    def delete(self, prefix: str, inside: list[str], outside: list[str], *bounds: str) -> bool:
        began = now()
        result = self.ctl("delete", "--json", *bounds)
        if result.code != 0:
            self.round.tolerate("delete", result, began)
        report = json.loads(result.out)
        left = {row.key.decode() for row in self.db.scan(prefix=prefix, keys_only=True)}
        gone = len(set(inside) - left)
        expect(left.issuperset(outside), f"delete {bounds} removed keys outside its range")
        expect(0 <= gone - report.get("deleted", 0) <= report.get("unknown", 0),
               f"delete {bounds} removed {gone} keys, but reported {report}")
        expect(gone == len(inside) or result.code != 0, f"delete {bounds} succeeded, but left {len(inside) - gone} keys")
        return result.code == 0
