"""Commands compete for locks. Each writes its fencing token to the lock's journal when it begins and when it ends."""
from __future__ import annotations

import random
from pathlib import Path

from cluster import expect
from keys import key_in
from workload import Workload, now

SHARDS = (0, 3)
COMMAND = 'echo begin $SHARDKV_LOCK_TOKEN >>"$0"; sleep "$1"; echo end $SHARDKV_LOCK_TOKEN >>"$0"'
HOLD_S = (0.1, 0.5, 1.5)  # the longest spans a renewal


class Locks(Workload):
    name = "locks"
    prefix = "locks/"
    threads = 3
    pause_s = 0.5

    def set_up(self) -> None:
        for shard in SHARDS:
            self.journal(shard).touch()

    def journal(self, shard: int) -> Path:
        return self.round.directory / f"lock-{shard}.txt"

    def step(self, rng: random.Random, thread: int) -> bool:
        shard, began = rng.choice(SHARDS), now()
        result = self.ctl("lock", key_in(shard, self.prefix, ""), "--ttl=5s", "--wait=40s", "--",
                          "sh", "-c", COMMAND, self.journal(shard), rng.choice(HOLD_S))
        if result.code != 0:
            self.round.tolerate("lock", result, began)
        holder = 0
        for line in self.journal(shard).read_text().split("\n")[:-1]:
            event, token = line.split()
            expect(int(token) > holder if event == "begin" else int(token) == holder,
                   f"{self.journal(shard).name} has '{line}' after holder {holder} began")
            holder = int(token)
        expect(holder > 0 or result.code != 0, "shardctl lock succeeded without running its command")
        return result.code == 0
