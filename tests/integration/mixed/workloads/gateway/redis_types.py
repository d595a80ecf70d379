"""Redis clients with TTLs of hash fields, HyperLogLogs and geospatial indexes."""
from __future__ import annotations

import random

from cluster import expect
from gateways import Connection
from keys import key_in
from redis_workload import RedisWorkload, check_count, new_write, recording
from workload import Image, Write


class RedisFieldTtls(RedisWorkload):
    """Each step adds a field that soon expires, and increments one with a distant deadline."""

    name = "redis-field-ttls"
    KEY = key_in(3, "fields:", "")
    DISTANT_MS = 4 * 10**12
    SKEW_MS = 2000  # between the gateways

    def set_up(self) -> None:
        self.writes: list[Write] = []
        self.deadlines: dict[int, int] = {}
        self.expired: set[int] = set()

    @staticmethod
    def time_ms(connection: Connection) -> int:
        seconds, microseconds = connection("TIME")
        return int(seconds) * 1000 + int(microseconds) // 1000

    def exercise(self, rng: random.Random, one: Connection, other: Connection) -> bool:
        number, deadline_ms = len(self.writes), self.time_ms(one) + rng.randint(1, 6000)
        with recording(new_write(self.writes)):
            one.transaction(("HINCRBY", self.KEY, -1, 1), ("HPEXPIREAT", self.KEY, self.DISTANT_MS, "FIELDS", 1, -1),
                            ("HSETEX", self.KEY, "PXAT", deadline_ms, "FIELDS", 1, number, "x" * 500))
        self.deadlines[number] = deadline_ms
        began_ms = self.time_ms(other)
        names, length = other.transaction(("HKEYS", self.KEY), ("HLEN", self.KEY))
        present, ended_ms = set(map(int, names)), self.time_ms(other)
        expect(len(present) == length, f"HLEN is {length}, but the fields are {names}")
        expect(not present & self.expired, f"the fields {present & self.expired} have reappeared")
        for field, at_ms in list(self.deadlines.items()):
            if field in present:
                expect(began_ms < at_ms + self.SKEW_MS, f"field {field} exists {began_ms - at_ms} ms too long")
            else:
                expect(ended_ms > at_ms - self.SKEW_MS, f"field {field} expired {at_ms - ended_ms} ms early")
                self.expired.add(field)
                del self.deadlines[field]
        return True

    def is_covered(self) -> bool:
        return bool(self.expired)

    def audit(self, connection: Connection, window: Image) -> None:
        count, deadline = connection.transaction(("HGET", self.KEY, -1), ("HPEXPIRETIME", self.KEY, "FIELDS", 1, -1))
        check_count("the lasting field", int(count or 0), self.writes, window)
        expect(deadline == [self.DISTANT_MS if count else -2], f"the lasting field has the deadline {deadline}")


class RedisVisits(RedisWorkload):
    """A transaction adds each visit to a geospatial index and to a HyperLogLog."""

    name = "redis-visits"
    pause_s = 0.5
    PLACES, SKETCH = key_in(1, "visits:", "places"), key_in(4, "visits:", "sketch")

    def set_up(self) -> None:
        self.writes: list[Write] = []

    def exercise(self, rng: random.Random, one: Connection, other: Connection) -> bool:
        name, point = b"%d" % len(self.writes), (rng.uniform(-170, 170), rng.uniform(-80, 80))
        with recording(new_write(self.writes)):
            one.transaction(("GEOADD", self.PLACES, *point, name), ("PFADD", self.SKETCH, name))
        expect(name in other("GEORADIUS_RO", self.PLACES, *point, 5, "m"), f"visit {name!r} is not at {point}")
        expect(other("PFADD", self.SKETCH, name) == 0, f"the HyperLogLog has lost visit {name!r}")
        return True

    def audit(self, connection: Connection, window: Image) -> None:
        names, cached, computed = connection.transaction(("GEORADIUS_RO", self.PLACES, 0, 0, 30000, "km"), ("PFCOUNT", self.SKETCH),
                                                         ("PFCOUNT", self.SKETCH, self.SKETCH))
        check_count("the number of visits", len(names), self.writes, window)
        expect(cached == computed and abs(cached - len(names)) <= 3 + len(names) / 20,
               f"{len(names)} visits are counted as {cached} and {computed}")
