"""Key snapshots that are too large for one message."""
from __future__ import annotations

import random

import bank
from chains import Chains
from cluster import expect
from workload import Image, Workload, now

ABSENT_KEYS = [f"absent/{i}" for i in range(2000)]


class LargeSnapshots(Workload):
    name = "large-snapshots"
    pause_s = 3

    def step(self, rng: random.Random, thread: int) -> bool:
        chains, began = self.round.workloads.get(Chains.name), now()
        count = len(chains.chains) if isinstance(chains, Chains) else 0
        keys = [key for chain in range(count) for key in Chains.keys_of(chain)] + bank.ALL_KEYS + ABSENT_KEYS
        rows = self.db.snapshot(rng.sample(keys, len(keys)))
        found = {row.key.decode(): str(row) for row in rows if row}
        expect(found.keys().isdisjoint(ABSENT_KEYS), "a large snapshot has a key that was never written")
        if isinstance(chains, Chains):
            chains.check_chains(Image("large snapshot", found, began, now(), True), count)
        accounts = {key: value for key, value in found.items() if key.startswith(bank.PREFIX)}
        self.round.check_image(Image("large snapshot", accounts, began, now(), True, bank.PREFIX))
        return True
