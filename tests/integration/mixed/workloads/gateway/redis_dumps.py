"""A Redis client that copies a value with DUMP and RESTORE."""
from __future__ import annotations

import random

from cluster import expect
from gateways import Connection
from keys import key_in
from redis_large import check_latest
from redis_workload import RedisWorkload, new_write, recording
from workload import Image, Write


class RedisDumps(RedisWorkload):
    """Each write restores a sorted set of several pages. All its scores are the write's number."""

    name = "redis-dumps"
    pause_s = 1
    audit_share = 0.5
    ORIGINAL, COPY = key_in(3, "dump:", "original"), key_in(4, "dump:", "copy")
    MEMBERS = tuple(b"%060d" % number for number in range(150))

    def set_up(self) -> None:
        self.writes: list[Write] = []

    def exercise(self, rng: random.Random, one: Connection, other: Connection) -> bool:
        # With GT, a delayed ZADD of an earlier step changes nothing.
        one("ZADD", self.ORIGINAL, "GT", *(word for member in self.MEMBERS for word in (len(self.writes), member)))
        payload = other("DUMP", self.ORIGINAL)
        with recording(new_write(self.writes)):
            one("RESTORE", self.COPY, 0, payload, "REPLACE")
        return True

    def audit(self, connection: Connection, window: Image) -> None:
        reply = connection("ZRANGE", self.COPY, 0, -1, "WITHSCORES")
        members, scores = tuple(reply[::2]), set(reply[1::2])
        expect(not reply or (members == self.MEMBERS and len(scores) == 1), f"the copy has {len(members)} members with the scores {scores}")
        check_latest(self.COPY, int(reply[1]) if reply else None, self.writes, window)
