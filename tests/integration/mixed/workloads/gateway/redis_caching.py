"""A client that caches with CLIENT TRACKING."""
from __future__ import annotations

import random
import time
from typing import Any

from cluster import PATIENCE_S, expect
from gateways import Connection
from keys import SHARD_WITHOUT_TTLS, key_in
from redis_workload import RedisWorkload
from workload import now


class RedisCaching(RedisWorkload):
    """Counters stay cached across steps, and thus across faults. Each increment must evict an older value."""

    name = "redis-caching"

    def set_up(self) -> None:
        self.caches: dict[Connection, dict[str, int]] = {}

    def call(self, connection: Connection, *command: object) -> Any:
        cache = self.caches[connection]
        reply = connection(*command)
        while isinstance(reply, tuple):
            keys = reply[1][1]
            for key in list(cache) if keys is None else map(bytes.decode, keys):
                cache.pop(key, None)
            reply = connection.read()
        return reply

    def fetch(self, connection: Connection, key: str) -> None:
        self.caches[connection][key] = int(self.call(connection, "GET", key) or 0)

    def exercise(self, rng: random.Random, one: Connection, other: Connection) -> bool:
        for connection in {one, other} - self.caches.keys():
            mode = rng.choice(((), (), ("BCAST", "PREFIX", "cached:")))
            connection.pipeline([("HELLO", 3), ("CLIENT", "TRACKING", "ON", *mode)])
            self.caches[connection] = {}
        key = key_in(rng.randrange(SHARD_WITHOUT_TTLS), "cached:", 0)
        for connection in (one, other):
            if key not in self.caches[connection]:  # a short run may make only one step
                self.fetch(connection, key)
        value = self.call(one, "INCR", key)
        deadline = now() + PATIENCE_S
        for connection in (one, other):
            cache = self.caches[connection]
            while self.call(connection, "PING") and cache.get(key, value) < value:
                expect(connection is other and now() < deadline, f"{connection.gateway} has not invalidated {key} = {cache[key]}")
                time.sleep(0.02)
            self.fetch(connection, key)
        return True
