"""Chains of puts, each sent after the previous one was acknowledged, that visit the shards in turn.

Each put may depend on all earlier ones, so a restored cluster must have a prefix of every chain.
"""
from __future__ import annotations

import random

from cluster import expect
from keys import SHARD_COUNT, key_in
from workload import Image, Workload, Write


class Chains(Workload):
    name = "chains"
    prefix = "chain/"
    pause_s = 0.02

    def set_up(self) -> None:
        self.chains: list[list[Write]] = [[]]

    def key_of(self, chain: int, link: int) -> str:
        return key_in(link % SHARD_COUNT, self.prefix, chain)

    def extend(self) -> bool:
        chain, writes, write = len(self.chains) - 1, self.chains[-1], Write()
        link = len(writes)
        writes.append(write)
        if write.perform(lambda: self.db.put(self.key_of(chain, link), str(link))):
            return True
        self.chains.append([])  # the put may still take effect, so nothing can follow it
        return False

    def step(self, rng: random.Random, thread: int) -> bool:
        return all(self.extend() for _ in range(SHARD_COUNT))

    def check_image(self, image: Image) -> None:
        if not image.causal:
            return
        for chain, writes in enumerate(list(self.chains)):
            found = {int(value) for shard in range(SHARD_COUNT) if (value := image.rows.get(self.key_of(chain, shard)))}
            length = max(found, default=-1) + 1
            expect(found == set(range(max(0, length - SHARD_COUNT), length)),
                   f"chain {chain} has put {length - 1} without an earlier one: {sorted(found)}")
            expect(length == 0 or writes[length - 1].possible_in(image), f"put {length - 1} of chain {chain} is too new")
            expect(not any(write.required_in(image) for write in writes[length:length + 1]),
                   f"put {length} of chain {chain} was acknowledged, and is missing")
