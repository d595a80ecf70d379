"""Commands compete for locks. Each writes its fencing token to the lock's journal when it begins and when it ends.

One more thread lines up waiters for a new lock, and checks that they are served in that order.
"""
from __future__ import annotations

import contextlib
import random
import time
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

from cluster import expect
from keys import key_in
from workload import Workload, now

import shardkv

SHARDS = (0, 3)
COMMAND = 'echo begin $SHARDKV_LOCK_TOKEN >>"$0"; sleep "$1"; echo end $SHARDKV_LOCK_TOKEN >>"$0"'
HOLD_S = (0.1, 0.5, 1.5)  # the longest spans a renewal
ORDER_TTL_S = 30  # no waiter can lose its position in a shorter step
ORDER_WAIT_S = 40
ID_BYTES = 32


class Locks(Workload):
    name = "locks"
    prefix = "locks/"
    threads = 4
    pause_s = 0.5

    def set_up(self) -> None:
        self.checked: set[str] = set()
        for shard in SHARDS:
            self.journal(shard).touch()

    def journal(self, shard: int) -> Path:
        return self.round.directory / f"lock-{shard}.txt"

    def is_covered(self) -> bool:
        return self.checked == {"check_order", "check_exclusion"}

    def step(self, rng: random.Random, thread: int) -> bool:
        check = self.check_order if thread == 0 else self.check_exclusion
        if succeeded := check(rng):
            self.checked.add(check.__name__)
        return succeeded

    def check_order(self, rng: random.Random) -> bool:
        name, began = key_in(rng.choice(SHARDS), self.prefix, f"order{rng.getrandbits(64)}"), now()
        waiters: list[Future[int]] = []
        lined_up = False
        with ThreadPoolExecutor(4) as pool, contextlib.suppress(shardkv.LockLost), self.db.lock(name, ttl=5, wait=0) as holder:
            for take in rng.sample([self.token_of_command] + 3 * [self.token_of_library], 4):
                waiters.append(pool.submit(take, name))
                if not self.await_joined(name, waiters):
                    break
            else:
                lined_up = True
        tokens = [token for waiter in waiters if (token := waiter.result())]
        if not lined_up or now() - began >= ORDER_TTL_S:
            return False
        expect(tokens == sorted(tokens), f"after holder {holder.token}, the waiters for {name} got the tokens {tokens}")
        return len(tokens) == len(waiters)

    def await_joined(self, name: str, waiters: list[Future[int]]) -> bool:
        while not any(waiter.done() for waiter in waiters):
            queue = self.db.get(f"{name}.lock{{{name}.lock}}.lock")
            ids = queue.value if queue else b""
            if len({ids[at:at + ID_BYTES] for at in range(0, len(ids), ID_BYTES)}) == len(waiters):
                return True
            time.sleep(0.05)
        return False

    def token_of_library(self, name: str) -> int:
        lock = self.db.lock(name, ttl=ORDER_TTL_S, wait=ORDER_WAIT_S)
        with contextlib.suppress(shardkv.LockLost), lock:
            pass
        return lock.token

    def token_of_command(self, name: str) -> int:
        began = now()
        result = self.ctl("lock", name, f"--ttl={ORDER_TTL_S}s", f"--wait={ORDER_WAIT_S}s", "--", "printenv", "SHARDKV_LOCK_TOKEN")
        if result.code != 0:
            self.round.tolerate("lock", result, began)
        return int(result.out or 0)

    def check_exclusion(self, rng: random.Random) -> bool:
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
