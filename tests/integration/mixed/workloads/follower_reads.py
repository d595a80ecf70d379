"""Reads that followers serve: linearizable ones, and stale ones within their bound."""
from __future__ import annotations

import bisect
import random
import time

from cluster import PATIENCE_S, expect
from keys import SHARD_COUNT, key_in
from registers import Registers
from workload import Workload, Write, now


class FollowerReads(Registers):
    name = "follower-reads"
    prefix = "follower/"

    def set_up(self) -> None:
        super().set_up()
        self.db = self.cluster.connect(reads="followers")

    def served(self) -> int:
        return sum(self.cluster.metric(address, "follower_read_total") for address in self.cluster.metrics_addresses())

    def finish(self) -> None:
        before, deadline = self.served(), now() + PATIENCE_S
        self.round.counts["follower gets"] = before
        while self.served() == before:
            expect(now() < deadline, "the followers serve no gets")
            self.read(0, self.keys[0])
            time.sleep(0.05)
        super().finish()

    def close(self) -> None:
        super().close()
        self.db.close()


class StaleReads(Workload):
    """One thread writes. Another must see each version that was acknowledged longer ago than its bound."""

    name = "stale-reads"
    prefix = "stale/"
    threads = 2
    pause_s = 0.03

    def set_up(self) -> None:
        self.acknowledged = {key_in(shard, self.prefix, ""): [(0.0, 0)] for shard in range(SHARD_COUNT)}

    def step(self, rng: random.Random, thread: int) -> bool:
        key, versions = rng.choice(list(self.acknowledged.items()))
        if thread == 0:
            write = Write()
            done = write.perform(lambda: self.db.put(key, ""))
            if done:
                versions.append((write.acknowledged, write.version))
            return done
        bound_s = rng.choice([0.01, 0.2, 1])
        required = versions[bisect.bisect(versions, (now() - bound_s, 0)) - 1][1]
        row = self.db.get(key, max_staleness=bound_s)
        expect((row.version if row else 0) >= required, f"{key} is {row!r}, but had version {required} {bound_s} s before")
        return True
