"""The write volume that keeps flushes, compactions and Raft log truncation going.

Seed rows are loaded once and never change. Batches are created and deleted by one transaction each. A row's value
follows from its key, so the model stores no values.
"""
from __future__ import annotations

import hashlib
import json
import random
from dataclasses import dataclass, field

from cluster import expect
from keys import SHARD_COUNT, key_in
from workload import Image, Outcome, Workload, Write

import shardkv

LIVE_BATCHES = 8
BALLAST_BYTES = 300_000
# (rows, bytes of a value): the last shape goes to RocksDB's blob files.
SHAPES = [(400, 40), (60, 1000), (60, 1000), (10, 8000), (2, 150_000)]


def value_of(key: str, size: int) -> str:
    return hashlib.shake_128(key.encode()).hexdigest(size // 2)


@dataclass
class Batch:
    prefix: str
    rows: int
    value_bytes: int
    creation: Write = field(default_factory=Write)
    deletions: list[Write] = field(default_factory=list)

    def row_keys(self) -> list[str]:
        return [f"{self.prefix}/{i}" for i in range(self.rows)]


class Bulk(Workload):
    name = "bulk"
    prefix = "bulk/"
    pause_s = 0.25

    def set_up(self) -> None:
        self.seed_rows: dict[str, str] = {}
        self.batches: dict[str, Batch] = {}
        self.live: list[Batch] = []

    def load_seed_rows(self, count: int) -> None:
        """Call it before any reader starts."""
        keys = [f"{self.prefix}seed/{i:06}" for i in range(len(self.seed_rows), len(self.seed_rows) + count)]
        rows = {key: value_of(key, 100) for key in keys}
        path = self.round.directory / "seed.jsonl"
        path.write_text("".join(json.dumps({"key": key, "value": value}) + "\n" for key, value in rows.items()))
        self.ctl.until_done("load", path)
        self.seed_rows |= rows

    def step(self, rng: random.Random, thread: int) -> bool:
        ballast = key_in(rng.randrange(SHARD_COUNT), "volume/", "")  # grows the log, but not the backups
        Write().perform(lambda: self.db.put(ballast, rng.randbytes(BALLAST_BYTES)))
        Write().perform(lambda: self.db.delete(ballast))
        if len(self.live) > LIVE_BATCHES:
            batch, deletion = self.live[0], Write()
            batch.deletions.append(deletion)
            if not deletion.perform(lambda: self.db.txn(*map(shardkv.then_delete, batch.row_keys()))):
                return False
            self.live.pop(0)
        batch = Batch(key_in(rng.randrange(SHARD_COUNT), self.prefix, len(self.batches)), *rng.choice(SHAPES))
        self.batches[batch.prefix] = batch
        steps = [shardkv.then_put(key, value_of(key, batch.value_bytes)) for key in batch.row_keys()]
        if batch.creation.perform(lambda: self.db.txn(*steps)):
            self.live.append(batch)
        return batch.creation.outcome == Outcome.DONE

    def check_image(self, image: Image) -> None:
        wrong = [key for key, value in self.seed_rows.items() if image.rows.get(key) != value]
        expect(not wrong, f"{len(wrong)} of {len(self.seed_rows)} seed rows are missing or changed, such as {wrong[:3]}")
        found: dict[str, int] = {}
        for key, value in image.rows.items():
            if key.startswith(self.prefix) and key not in self.seed_rows:
                batch = self.batches.get(key.rpartition("/")[0])
                expect(batch and value == value_of(key, batch.value_bytes), f"{key} has a value that was never written")
                found[key.rpartition("/")[0]] = found.get(key.rpartition("/")[0], 0) + 1
        for batch in list(self.batches.values()):
            rows = found.get(batch.prefix, 0)
            state = f"batch {batch.prefix} has {rows} of {batch.rows} rows"
            if not batch.creation.possible_in(image) or any(write.required_in(image) for write in batch.deletions):
                expect(rows == 0, f"{state}, but it was deleted or not yet created")
            elif batch.creation.required_in(image) and not any(write.possible_in(image) for write in batch.deletions):
                expect(rows == batch.rows, f"{state}, but it was acknowledged and not deleted")
            elif image.consistent:
                expect(rows in (0, batch.rows), f"{state}: a transaction is torn")
