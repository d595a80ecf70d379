"""Transactions of several chunks per shard, which contend with each other and with small transactions.

A large one increments every counter. A small one moves a unit from one counter of a pair to the other. So the sum of
each pair is twice the number of large commits.
"""
from __future__ import annotations

import random

from cluster import expect
from counters import Tally
from keys import SHARD_COUNT, key_in
from workload import Image, Workload, now

import shardkv

PREFIX = "large-txn/"
PAIRS = [(key_in(i % SHARD_COUNT, PREFIX, f"{i}a"), key_in((i + 3) % SHARD_COUNT, PREFIX, f"{i}b")) for i in range(24)]
KEYS = [key for pair in PAIRS for key in pair]
# Conditions make the transaction large without adding rows. Their keys sort between those of the counters.
FILLERS = [shardkv.if_absent(key_in(shard, PREFIX, f"1~{i}")) for shard in (0, 3) for i in range(1100)]


class LargeTransactions(Workload):
    name = "large-transactions"
    prefix = PREFIX
    threads = 2
    pause_s = 1.5

    def set_up(self) -> None:
        self.commits = Tally()

    def increment_all(self, rng: random.Random) -> None:
        steps = [shardkv.then_incr(key) for key in KEYS] + FILLERS
        rng.shuffle(steps)
        self.commits.perform(lambda: self.db.txn(*steps))

    def fail(self, rng: random.Random) -> None:
        steps = [shardkv.then_incr(key) for key in KEYS] + FILLERS
        index = rng.randrange(len(steps))
        steps.insert(index, shardkv.if_present(key_in(rng.randrange(SHARD_COUNT), PREFIX, "never")))
        try:
            self.db.txn(*steps)
        except shardkv.ConditionFailed as error:
            expect(error.step == index, f"step {error.step} failed, not step {index}")
        else:
            expect(False, "a large transaction committed although a condition was false")

    def move(self, rng: random.Random) -> None:
        source, destination = rng.choice(PAIRS)
        self.db.txn(shardkv.then_incr(source, -1), shardkv.then_incr(destination))

    def audit(self, _rng: random.Random) -> None:
        began = now()
        rows = {row.key.decode(): str(row) for row in self.db.snapshot(KEYS) if row}
        self.check_image(Image("snapshot", rows, began, now(), True, PREFIX))

    def step(self, rng: random.Random, thread: int) -> bool:
        action = rng.choices([self.increment_all, self.fail, self.move, self.audit], [4, 1, 3, 2])[0]
        try:
            action(rng)
        except shardkv.Unknown:
            return False
        return True

    def is_covered(self) -> bool:
        return bool(self.commits.done)

    def check_image(self, image: Image) -> None:
        if image.consistent:
            sums = {sum(int(image.rows.get(key, "0")) for key in pair) for pair in PAIRS}
            expect(len(sums) == 1 and min(sums) % 2 == 0, f"the pairs sum to {sorted(sums)}: a transaction is torn")
            self.commits.check(PREFIX, min(sums) // 2, image.began, image.ended)

    def finish(self) -> None:
        self.audit(random.Random())
