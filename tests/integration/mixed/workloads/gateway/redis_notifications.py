"""A subscriber to the keyspace events of two gateways."""
from __future__ import annotations

import random

from cluster import expect
from gateways import Connection
from keys import key_in
from redis_workload import RedisWorkload


class RedisNotifications(RedisWorkload):
    """The setting also applies to the other workloads, whose list commands then carry events."""

    name = "redis-notifications"
    pause_s = 0.5

    def set_up(self) -> None:
        self.is_enabled = False

    def is_covered(self) -> bool:
        return self.progress >= 2  # the rest after the slow first step would outlast the faults

    def exercise(self, rng: random.Random, one: Connection, other: Connection) -> bool:
        if not self.is_enabled:
            one("CONFIG", "SET", "notify-keyspace-events", "Klx")
            self.is_enabled = True
        key = key_in(rng.choice([0, 6]), "notified:", rng.getrandbits(48))
        with self.gateways.connect(other.gateway) as subscriber:
            subscriber.may_fail = True  # an outage refuses it, and lost history disconnects it
            subscriber("SUBSCRIBE", f"__keyspace@0__:{key}")
            for connection in one, other:
                connection.send("RPUSH", key, "x")  # one of them may run again
            for connection in one, other:
                connection.read()
            one("PEXPIRE", key, rng.randint(1, 50))
            events = [subscriber.read()[-1] for _ in range(3)]
            other("LPUSH", key, "x")
            one("LPOP", key)
            events += [subscriber.read()[-1] for _ in range(2)]
        expect(events == [b"rpush", b"rpush", b"expired", b"lpush", b"lpop"], f"{key} had the events {events}")
        return True
