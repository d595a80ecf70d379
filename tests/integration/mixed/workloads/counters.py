"""Concurrent increments of one hot key, and cross-shard transactions that move one unit between two counters."""
from __future__ import annotations

import bisect
import random
import threading
from collections.abc import Callable

from cluster import expect
from keys import SHARD_WITHOUT_TTLS, key_in
from workload import Image, Workload, now

import shardkv

PREFIX = "counter/"
HOT, DOWN, UP = (key_in(shard, PREFIX, name) for shard, name in ((1, "hot"), (2, "down"), (SHARD_WITHOUT_TTLS - 1, "up")))
TTL_S = 7 * 86400  # no round lasts this long


class Tally:
    """The times at which one counter's increments were sent, acknowledged and refused."""

    def __init__(self) -> None:
        self.sent: list[float] = []
        self.done: list[float] = []
        self.refused: list[float] = []
        self._lock = threading.Lock()

    def _note(self, times: list[float]) -> None:
        with self._lock:
            times.append(now())

    def perform(self, call: Callable[[], int]) -> int:
        self._note(self.sent)
        try:
            result = call()
        except shardkv.NotDone:
            self._note(self.refused)
            raise
        self._note(self.done)
        return result

    def check(self, key: str, value: int, began: float, ended: float) -> None:
        least = bisect.bisect_left(self.done, began)
        most = bisect.bisect_right(self.sent, ended) - bisect.bisect_left(self.refused, ended)
        expect(least <= value <= most, f"{key} counts {value} increments, not {least} to {most}")


class Counters(Workload):
    name = "counters"
    prefix = PREFIX
    threads = 2

    def set_up(self) -> None:
        self.hot, self.moves = Tally(), Tally()
        self.returned: dict[int, object] = {}

    def increment(self) -> None:
        began, call = now(), object()
        value = self.hot.perform(lambda: self.db.incr(HOT, ttl=TTL_S, keep_ttl=True))
        self.hot.check(HOT, value, began, now())
        expect(self.returned.setdefault(value, call) is call, f"two increments returned {value}")
        self.rewrite(HOT)

    def move(self) -> None:
        self.moves.perform(lambda: self.db.txn(shardkv.then_incr(DOWN, -1), shardkv.then_incr(UP, ttl=TTL_S, keep_ttl=True)))
        self.rewrite(UP)

    def rewrite(self, key: str) -> None:
        """Writes the same value back. The key has a TTL, so the longer one must not apply."""
        row = self.db.get(key, with_ttl=True)
        expect(row and row.ttl <= TTL_S, f"{key} did not keep its TTL: {row!r}")
        try:
            self.db.cas(key, row.value, version=row.version, ttl=2 * TTL_S, keep_ttl=True)
        except shardkv.VersionMismatch as error:
            expect(error.version > row.version, f"the version of {key} fell to {error.version}")

    def audit(self) -> None:
        began = now()
        rows = {row.key.decode(): str(row) for row in self.db.snapshot([HOT, DOWN, UP]) if row}
        self.check_image(Image("snapshot", rows, began, now(), True, PREFIX))

    def step(self, rng: random.Random, thread: int) -> bool:
        try:
            rng.choices([self.increment, self.move, self.audit], [5, 4, 1])[0]()
        except shardkv.Unknown:
            return False
        return True

    def check_image(self, image: Image) -> None:
        hot, down, up = (int(image.rows.get(key, "0")) for key in (HOT, DOWN, UP))
        self.hot.check(HOT, hot, image.began, image.ended)
        if image.consistent:
            expect(down + up == 0, f"the counters are {down} and {up}: a transaction is torn")
            self.moves.check(UP, up, image.began, image.ended)

    def finish(self) -> None:
        self.audit()
