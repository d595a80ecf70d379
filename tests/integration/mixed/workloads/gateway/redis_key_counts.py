"""A Redis client that counts two databases of its own."""
from __future__ import annotations

import random
import re

from cluster import expect
from gateways import Connection
from keys import SHARD_WITHOUT_TTLS, key_in
from redis_workload import RedisWorkload


class RedisKeyCounts(RedisWorkload):
    """Each transaction increments a serial number. A count is checked only if no delayed one has executed meanwhile."""

    name = "redis-key-counts"
    pause_s = 0.5
    DATABASES = (12, 13)
    KEYS = tuple(key_in(number % SHARD_WITHOUT_TTLS, "counted:", number) for number in range(20))
    SERIAL = key_in(0, "counted-serial:", "")

    def exercise(self, rng: random.Random, one: Connection, other: Connection) -> bool:
        db = rng.choice(self.DATABASES)
        changes = [rng.choice([("SET", key, 1), ("SET", key, 1, "EX", 86400), ("DEL", key)]) for key in rng.sample(self.KEYS, 6)]
        *_, expected, inside, _, serial = one.pipeline([("MULTI",), ("SELECT", db), *changes, ("EXISTS", *self.KEYS), ("DBSIZE",),
                                                        ("SELECT", 0), ("INCR", self.SERIAL), ("EXEC",)])[-1]
        expect(inside == expected, f"DBSIZE in MULTI returned {inside} for {expected} keys")
        _, size, _, latest = other.pipeline([("SELECT", db), ("DBSIZE",), ("SELECT", 0), ("GET", self.SERIAL)])
        expect(size == expected or int(latest) != serial, f"DBSIZE returned {size} for {expected} keys")
        info = one("INFO", "keyspace")
        line = None if b"# Approximate db%d" % db in info else re.search(rb"db%d:keys=(\d+)" % db, info)
        expect(line is None or int(line[1]) == expected or int(one("GET", self.SERIAL)) != serial, f"INFO has {line} for {expected} keys")
        return True
