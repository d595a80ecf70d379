"""Redis functions that are replaced while they are being called."""
from __future__ import annotations

import random

from cluster import expect
from gateways import Connection
from keys import key_in
from redis_workload import RedisWorkload
from workload import Image


class RedisFunctions(RedisWorkload):
    """One transaction stores a number both in a library and in a key, so each call must find them equal."""

    name = "redis-functions"
    threads = 2
    pause_s = 0.5
    KEY = key_in(2, "function:", "")
    LIBRARY = """#!lua name=mixed
        local calls = 0
        redis.register_function('compare', function(keys, args)
            calls = calls + 1
            if args[1] then redis.call('INCR', keys[1] .. args[1]) end
            local result = {%d - redis.call('GET', keys[1]), calls}
            calls = calls - 1
            return result
        end)"""

    def compare(self, connection: Connection, *arguments: str) -> None:
        difference, calls = connection("FCALL", "compare", 1, self.KEY, *arguments)
        expect(difference == 0, "a function and a key that were written together disagree")
        expect(calls == 1, "a function saw the variables of a concurrent or aborted run")

    def exercise(self, rng: random.Random, one: Connection, other: Connection) -> bool:
        number = rng.getrandbits(30)
        one.transaction(("FUNCTION", "LOAD", "REPLACE", self.LIBRARY % number), ("SET", self.KEY, number))
        self.compare(other, ":calls")
        self.compare(other)
        return True

    def audit(self, connection: Connection, window: Image) -> None:
        if connection("EXISTS", self.KEY):
            self.compare(connection)
