"""The importer's batches. The program itself cannot take part, because it replaces all databases."""
from __future__ import annotations

import random

from cluster import expect
from gateways import Connection
from keys import key_in
from redis_workload import RedisWorkload
from workload import Image


def batch(*commands: tuple[str, ...]) -> bytes:
    """For database 0, and arguments below 128 bytes."""
    return b"".join(bytes([0, len(words)]) + b"".join(bytes([len(word)]) + word.encode() for word in words) for words in commands)


class RedisImport(RedisWorkload):
    """Sends each batch to both gateways until it succeeds, and checks that it ran once."""

    name = "redis-import"
    pause_s = 1
    KEYS = (key_in(0, "imported:", ""), key_in(1, "imported:", ""))

    def set_up(self) -> None:
        self.applied = -1

    def exercise(self, rng: random.Random, one: Connection, other: Connection) -> bool:
        if self.applied < 0:
            one("IMPORT", "CLAIM", 0)
            self.applied = 0
        commands = batch(*(("INCR", key) for key in self.KEYS), ("EXPIRE", rng.choice(self.KEYS), "86400"))
        for connection in (one, other):
            connection.send("IMPORT", "APPLY", 0, self.applied, self.applied + 1, self.applied + 1, "REPLAY", commands)
        expect([one.read(), other.read()] == ["OK", "OK"], "a batch failed")
        self.applied += 1
        found = [*other("MGET", *self.KEYS), one("IMPORT", "STATE")]
        expect(found == [b"%d" % self.applied] * 3, f"after {self.applied} batches, the counters and the checkpoint are {found}")
        return True

    def audit(self, connection: Connection, window: Image) -> None:
        """A delayed batch can commit between the reads."""
        before, counters, after = connection.pipeline([("IMPORT", "STATE"), ("MGET", *self.KEYS), ("IMPORT", "STATE")])
        expect(counters[0] == counters[1] and int(before or 0) <= int(counters[0] or 0) <= int(after or 0),
               f"the counters are {counters} between the checkpoints {before!r} and {after!r}")
