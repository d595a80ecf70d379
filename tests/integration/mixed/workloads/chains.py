"""Chains of puts, each sent after the previous one was acknowledged, that visit the shards in turn.

Each put may depend on all earlier ones, so a restore, a whole export or a key snapshot must have a prefix of every chain.
"""
from __future__ import annotations

import random

from cluster import expect
from keys import SHARD_COUNT, key_in
from workload import Image, Workload, Write


class Chains(Workload):
    name = "chains"
    prefix = "chain/"
    pause_s = 0.1

    def set_up(self) -> None:
        self.chains: list[list[Write]] = [[]]

    @classmethod
    def keys_of(cls, chain: int) -> list[str]:
        return [key_in(shard, cls.prefix, chain) for shard in range(SHARD_COUNT)]

    def extend(self) -> bool:
        chain, writes, write = len(self.chains) - 1, self.chains[-1], Write()
        link = len(writes)
        writes.append(write)
        if write.perform(lambda: self.db.put(self.keys_of(chain)[link % SHARD_COUNT], str(link))):
            return True
        self.chains.append([])  # the put may still take effect, so nothing can follow it
        return False

    def step(self, rng: random.Random, thread: int) -> bool:
        return all(self.extend() for _ in range(SHARD_COUNT))

    def check_image(self, image: Image) -> None:
        if image.causal:
            self.check_chains(image, len(self.chains))

    def check_chains(self, image: Image, count: int) -> None:
        for chain, writes in enumerate(self.chains[:count]):
            found = {int(image.rows[key]) for key in self.keys_of(chain) if key in image.rows}
            length = max(found, default=-1) + 1
            expect(found == set(range(max(0, length - SHARD_COUNT), length)),
                   f"chain {chain} has put {length - 1} without an earlier one: {sorted(found)}")
            expect(length == 0 or writes[length - 1].possible_in(image), f"put {length - 1} of chain {chain} is too new")
            expect(not any(write.required_in(image) for write in writes[length:length + 1]),
                   f"put {length} of chain {chain} was acknowledged, and is missing")
