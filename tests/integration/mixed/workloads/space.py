"""Forced compactions, and a queue whose scans cross many deleted rows."""
from __future__ import annotations

import json
import random

from cluster import expect
from keys import SHARD_COUNT, key_in
from workload import RECOVERY_S, Outcome, Workload, Write, now

import shardkv

BURST = 400  # items; more than a scan skips before it remembers the range as empty


class Compactions(Workload):
    """The other workloads check that no row, snapshot or backup changes."""

    name = "compactions"
    pause_s = 6

    def step(self, rng: random.Random, thread: int) -> bool:
        began = now()
        result = self.ctl("compact", "--json")
        if result.code != 0:
            self.round.tolerate("compact", result, began)
            return False
        replicas = json.loads(result.out)["replicas"]
        expect(len(replicas) >= 3, f"compact reported {replicas}")
        # A wiped or newly placed replica has no files until its Raft snapshot arrives. A majority always has the data.
        had_fault = self.round.disturbed_s(began - RECOVERY_S) > 0
        for group in {replica["group"] for replica in replicas}:
            sizes = [replica["bytes_after"] for replica in replicas if replica["group"] == group]
            empty_max = (len(sizes) - 1) // 2 if had_fault else 0
            expect(sum(size <= 0 for size in sizes) <= empty_max, f"compact reported {replicas}")
        return True


class Queue(Workload):
    """One client appends items, removes most of them, puts one back, and reads both ends."""

    name = "queue"
    prefix = "queue/"
    pause_s = 0.3

    def set_up(self) -> None:
        self.generation = 0
        self.start_over()

    def start_over(self) -> None:
        self.generation += 1
        self.queue = key_in(self.generation % SHARD_COUNT, self.prefix, f"{self.generation}/")
        self.items: set[int] = set()
        self.tail = 0

    def key(self, item: int) -> str:
        return f"{self.queue}{item:09}"

    def change(self, added: set[int], removed: set[int]) -> bool:
        write = Write()
        steps = [shardkv.then_put(self.key(item), "") for item in added]
        steps += [shardkv.then_delete(self.key(item)) for item in removed]
        if not write.perform(lambda: self.db.txn(*steps)):
            if write.outcome == Outcome.UNKNOWN:  # it may take effect at any time
                self.start_over()
            return False
        self.items = (self.items | added) - removed
        for backward in (False, True):
            found = [row.key.decode() for row in self.db.scan(prefix=self.queue, limit=3, reverse=backward)]
            wanted = [self.key(item) for item in sorted(self.items, reverse=backward)[:3]]
            expect(found == wanted, f"the queue {'ends' if backward else 'starts'} with {found}, not {wanted}")
        return True

    def step(self, rng: random.Random, thread: int) -> bool:
        if len(self.items) < BURST:
            self.tail += BURST
            return self.change(set(range(self.tail - BURST, self.tail)), set())
        kept = set(rng.sample(sorted(self.items), rng.randrange(3)))
        return self.change(set(), self.items - kept) and self.change({rng.randrange(self.tail)}, set())
