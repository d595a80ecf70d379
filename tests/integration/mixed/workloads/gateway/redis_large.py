"""Redis clients with large transactions and large collections."""
from __future__ import annotations

import math
import random

from cluster import expect
from gateways import Connection
from keys import SHARD_WITHOUT_TTLS, key_in
from redis_workload import RedisWorkload, check_count, new_write, recording
from workload import Image, Outcome, Write


def check_latest(what: str, number: int | None, writes: list[Write], window: Image) -> None:
    """`number` is the index of the write that was found. One with an unknown outcome may execute after later ones."""
    required = max((index for index, write in enumerate(writes) if write.required_in(window)), default=-1)
    if number is None:
        expect(required < 0, f"{what} is missing, although write {required} was acknowledged")
        return
    expect(writes[number].possible_in(window), f"{what} is from write {number}, which was refused or sent later")
    expect(number >= required or writes[number].outcome == Outcome.UNKNOWN,
           f"{what} is from write {number}, although write {required} was acknowledged earlier")


class RedisLargeCommits(RedisWorkload):
    """One MSET has many keys. Another has a value of many pages, and a key in another shard that names that value."""

    name = "redis-large"
    pause_s = 4
    audit_share = 0.5
    KEYS = tuple(key_in(number % SHARD_WITHOUT_TTLS, "wide:", number) for number in range(1100))
    BLOB, LABEL = key_in(1, "blob:", ""), key_in(5, "label:", "")
    BLOB_BYTES = 4_400_000  # more than 1,024 pages

    def set_up(self) -> None:
        self.wide: list[Write] = []
        self.blobs: list[Write] = []

    def blob(self, number: int) -> bytes:
        """Every other one is small, which leaves pages to the sweeper and keeps backups short."""
        return b"%07d " % number * (1 if number % 2 else self.BLOB_BYTES // 8)

    def exercise(self, rng: random.Random, one: Connection, other: Connection) -> bool:
        if self.progress % 2:
            number = len(self.wide)
            with recording(new_write(self.wide)):
                one("MSET", *(word for key in self.KEYS for word in (key, number)))
        else:
            number = len(self.blobs)
            with recording(new_write(self.blobs)):
                one("MSET", self.BLOB, self.blob(number), self.LABEL, number)
        return True

    def is_covered(self) -> bool:
        return self.progress >= 2

    def audit(self, connection: Connection, window: Image) -> None:
        blob, label, *values = connection("MGET", self.BLOB, self.LABEL, *self.KEYS)
        expect(len(set(values)) == 1, f"the keys of one MSET have the values {set(values)}")
        wide, named = (None if value is None else int(value) for value in (values[0], label))
        expect(blob == (None if named is None else self.blob(named)),
               f"{self.LABEL} is {named}, but {self.BLOB} has {len(blob or '')} bytes and begins with {(blob or b'')[:8]!r}")
        found = [("the wide MSET", wide, self.wide), (self.LABEL, named, self.blobs)]
        for what, number, writes in found:
            check_latest(what, number, writes, window)
        # A state that has a write also has those that were acknowledged before it was sent.
        newest = max((writes[number].sent for _, number, writes in found if number is not None), default=-math.inf)
        for what, number, writes in found:
            check_latest(f"beside a later write, {what}", number, writes, Image(window.source, {}, newest, window.ended, True))


class RedisRanking(RedisWorkload):
    """Small changes to collections of several pages are stored as deltas. The audit's script reads its keys ahead."""

    name = "redis-ranking"
    KEYS = (key_in(2, "ranking:", "scores"), key_in(2, "ranking:", "visits"))
    PREFIX = key_in(2, "ranking:", "player")
    PLAYERS, ACTIVE, CHANGES = 600, 40, 5
    CHANGE = f"""
        for player = redis.call('ZCARD', KEYS[1]) + 1, {PLAYERS} do
            redis.call('ZADD', KEYS[1], 0, player) redis.call('HSET', KEYS[2], player, 0)
        end
        for i = 2, #ARGV do
            redis.call('ZINCRBY', KEYS[1], 1, ARGV[i])
            redis.call('SET', ARGV[1] .. ARGV[i], redis.call('HINCRBY', KEYS[2], ARGV[i], 1))
        end"""
    READ = """
        local rows, ranking = {}, redis.call('ZRANGEBYSCORE', KEYS[1], 1, 'inf', 'WITHSCORES')
        for i = 1, #ranking, 2 do
            rows[#rows + 1] = {ranking[i + 1], redis.call('HGET', KEYS[2], ranking[i]), redis.call('GET', ARGV[1] .. ranking[i])}
        end
        return rows"""

    def set_up(self) -> None:
        self.writes: list[Write] = []

    def exercise(self, rng: random.Random, one: Connection, other: Connection) -> bool:
        with recording(new_write(self.writes)):
            one("EVAL", self.CHANGE, 2, *self.KEYS, self.PREFIX, *rng.sample(range(1, self.ACTIVE + 1), self.CHANGES))
        return True

    def audit(self, connection: Connection, window: Image) -> None:
        rows = connection("EVAL", self.READ, 2, *self.KEYS, self.PREFIX)
        expect(all(len(set(row)) == 1 for row in rows), f"the sorted set, the hash and the keys differ: {rows}")
        count, rest = divmod(sum(int(row[0]) for row in rows), self.CHANGES)
        expect(rest == 0, f"a script was applied in part: {rows}")
        check_count("the number of scripts", count, self.writes, window)
