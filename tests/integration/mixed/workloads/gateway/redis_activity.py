"""An operator who watches a gateway while the other workloads use it."""
from __future__ import annotations

import random

from cluster import expect
from gateways import Connection
from keys import key_in
from redis_workload import RedisWorkload


class RedisActivity(RedisWorkload):
    """Two gateways increment one key, so commands run again. MONITOR must show each once."""

    name = "redis-activity"
    pause_s = 1.0

    def exercise(self, rng: random.Random, one: Connection, other: Connection) -> bool:
        key = key_in(0, "monitored:", rng.getrandbits(48))
        with self.gateways.connect(one.gateway) as monitor:
            monitor.may_fail = True  # an outage or a large commit disconnects a monitor
            monitor("MONITOR")
            for connection, amount in (one, 1), (other, 2), (one, 3):
                connection.send("INCRBY", key, amount)
            for connection in one, other, one:
                connection.read()
            monitor.send("PING")
            lines = [line for line in iter(lambda: monitor.read(("TRYAGAIN", "OOM")), "PONG") if f'"INCRBY" "{key}"' in line]
        amounts = "".join(sorted(line[-2] for line in lines))
        expect(amounts == ("123" if one.gateway is other.gateway else "13"), f"MONITOR showed {lines}")
        numbers = [entry[0] for entry in one("SLOWLOG", "GET")]
        expect(numbers == sorted(set(numbers), reverse=True), f"the slow log has the IDs {numbers}")
        one("DEL", key)
        return True
