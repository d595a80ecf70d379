"""Cross-shard transfers that create and delete accounts, and the snapshots that audit them.

A transfer changes three rows: two accounts and its teller's row, which takes a fee and records the transfer's number.
No two of the three amounts cancel out, so any part of a transfer changes the total. The teller rows show which
transfers an image contains.
"""
from __future__ import annotations

import random

from cluster import expect
from keys import SHARD_COUNT, key_in
from workload import Image, Workload, Write, now

import shardkv

PREFIX = "bank/"
OPENING_BALANCE = 1000
ACCOUNTS = [key_in(shard, PREFIX, f"account{i}") for shard in range(SHARD_COUNT) for i in range(2)]
TOTAL = OPENING_BALANCE * len(ACCOUNTS[::2])
# Scripted faults have a teller and accounts of their own, so that no other transfer conflicts with theirs.
# That teller is in shard 0 and is written last, which makes shard 0 the coordinator of its transactions.
SCRIPT_TELLER = 0
TELLERS = [key_in(shard, PREFIX, "teller") for shard in (0, 3, 6)]
SCRIPT_ACCOUNTS = [[key_in(shard, PREFIX, f"reserved{i}") for i in range(2)] for shard in range(SHARD_COUNT)]
ALL_KEYS = ACCOUNTS + TELLERS + [key for pair in SCRIPT_ACCOUNTS for key in pair]


def balance_of(row: shardkv.Row | None) -> int:
    return int(row.value.split()[0]) if row else 0


class Bank(Workload):
    name = "transactions"
    prefix = PREFIX
    threads = len(TELLERS) - 1
    pause_s = 0.02

    def set_up(self) -> None:
        opening = Write()
        steps = [shardkv.then_put(key, str(OPENING_BALANCE)) for key in ACCOUNTS[::2]]
        steps += [shardkv.then_put(key, "0 0") for key in TELLERS]
        expect(opening.perform(lambda: self.db.txn(*steps, timeout=60)), "cannot open the accounts")
        self.transfers = [[opening] for _ in TELLERS]

    def plan(self, rng: random.Random, teller: int, accounts: list[str],
             timeout: float | None = None) -> tuple[Write, list[shardkv._txn.Step]]:
        """Reads the three rows and builds a transfer on the condition that they are unchanged."""
        source, target = accounts
        keys = [TELLERS[teller], source, target]
        began = now()
        rows = self.db.get_many(keys, timeout=timeout)
        self.check_teller(teller, Image("get", {keys[0]: str(rows[0] or "")}, began, now(), True))
        fee = rng.randint(1, 3) * (-1 if balance_of(rows[0]) > 0 else 1)
        close = abs(balance_of(rows[1])) >= 10 and rng.random() < 0.6
        amount = balance_of(rows[1]) if close else rng.randint(10, 99)
        write, number = Write(), len(self.transfers[teller])
        self.transfers[teller].append(write)
        return write, [
            *(shardkv.if_version(key, row.version if row else 0) for key, row in zip(keys, rows)),
            shardkv.then_delete(source) if close else shardkv.then_put(source, str(balance_of(rows[1]) - amount)),
            shardkv.then_put(target, str(balance_of(rows[2]) + amount - fee)),
            shardkv.then_put(keys[0], f"{balance_of(rows[0]) + fee} {number}"),
        ]

    def step(self, rng: random.Random, thread: int) -> bool:
        write, steps = self.plan(rng, thread + 1, rng.sample(ACCOUNTS, 2))
        return write.perform(lambda: self.db.txn(*steps))

    def check_teller(self, teller: int, image: Image) -> None:
        key, transfers = TELLERS[teller], self.transfers[teller]
        expect(image.rows.get(key), f"{key} is missing")
        number = int(image.rows[key].split()[1])
        expect(number < len(transfers) and transfers[number].possible_in(image),
               f"{key} has transfer {number}, which was not done or was sent later")
        for later, write in enumerate(transfers[number + 1:], number + 1):
            expect(not write.required_in(image), f"{key} is at transfer {number}, but {later} was acknowledged before")

    def check_image(self, image: Image) -> None:
        if not image.consistent:
            return
        rows = {key: value for key, value in image.rows.items() if key.startswith(PREFIX)}
        expect(rows.keys() <= set(ALL_KEYS), f"unknown accounts: {rows.keys() - set(ALL_KEYS)}")
        total = sum(int(value.split()[0]) for value in rows.values())
        expect(total == TOTAL, f"the bank's total is {total}, not {TOTAL}: a transaction is torn")
        for teller in range(len(TELLERS)):
            self.check_teller(teller, image)


class Snapshots(Workload):
    """skv_snapshot over all accounts, including those that do not exist at the moment."""

    name = "snapshots"
    pause_s = 0.15

    def step(self, rng: random.Random, thread: int) -> bool:
        began = now()
        rows = self.db.snapshot(rng.sample(ALL_KEYS, len(ALL_KEYS)))
        found = {row.key.decode(): str(row) for row in rows if row}
        self.round.check_image(Image("snapshot", found, began, now(), True, PREFIX))
        return True
