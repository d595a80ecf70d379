"""Plain writes in a known order across shards, and the large key snapshots that read them."""
from __future__ import annotations

import random

import bank
from cluster import expect
from keys import SHARD_COUNT, key_in
from workload import Image, Workload, now

import shardkv

PREFIX = "order/"
KEYS = [key_in(shard, PREFIX, "n") for shard in range(SHARD_COUNT)]
ABSENT_KEYS = [f"{PREFIX}absent{i}" for i in range(2000)]


def check_prefix(rows: dict[str, str]) -> None:
    """Write number n, from 1 on, goes to KEYS[n % len(KEYS)], so a prefix of the writes leaves consecutive numbers."""
    numbers = sorted(int(rows[key]) for key in KEYS if key in rows)
    newest = max(numbers, default=0)
    expect(numbers == list(range(max(newest - len(KEYS), 0) + 1, newest + 1)),
           f"write {newest} is present, but not all writes before it: {numbers}")


class OrderedWrites(Workload):
    """Each write begins after the one before it has taken effect."""

    name = "ordered-writes"
    prefix = PREFIX
    pause_s = 0.01

    def set_up(self) -> None:
        self.number = 1

    def step(self, rng: random.Random, thread: int) -> bool:
        key = KEYS[self.number % len(KEYS)]
        row = self.db.get(key)
        if row is None or int(row.value) != self.number:
            try:  # with a version, so that an attempt with an unknown outcome cannot take effect after a later write
                self.db.cas(key, str(self.number), version=row.version if row else 0)
            except shardkv.Unknown:
                return False
            except shardkv.NotDone as error:
                if error.code == shardkv.Code.VERSION_MISMATCH:
                    return False
                raise
        self.number += 1
        return True

    def check_image(self, image: Image) -> None:
        """Backups and exports of all keys are linearizable. The `pitr` workload has its own check of dependencies."""
        if image.consistent and image.prefix == "" and "--until" not in image.source:
            check_prefix(image.rows)


class LargeSnapshots(Workload):
    name = "large-snapshots"
    pause_s = 1

    def step(self, rng: random.Random, thread: int) -> bool:
        keys, began = KEYS + bank.ALL_KEYS + ABSENT_KEYS, now()
        try:
            rows = self.db.snapshot(rng.sample(keys, len(keys)))
        except shardkv.NotDone as error:
            if error.code == shardkv.Code.UNSUPPORTED and began < self.round.upgraded_since:
                return False
            raise
        found = {row.key.decode(): str(row) for row in rows if row}
        expect(found.keys().isdisjoint(ABSENT_KEYS), "a large snapshot has a key that was never written")
        check_prefix(found)
        accounts = {key: value for key, value in found.items() if key.startswith(bank.PREFIX)}
        self.round.check_image(Image("large snapshot", accounts, began, now(), True, bank.PREFIX))
        return True
