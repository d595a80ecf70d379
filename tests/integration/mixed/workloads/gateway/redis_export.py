"""Exports during transfers, checked in a real Redis."""
from __future__ import annotations

import random
from pathlib import Path

from cluster import PATIENCE_S, expect, holds_within
from gateways import Connection, redis_gateway
from keys import key_in
from redis_keys import SHARDS
from redis_workload import RedisWorkload, check_count, from_now, new_write, recording
from workload import Write


class RedisExport(RedisWorkload):
    """Each transfer moves a unit between two shards, and appends an element to a list that soon has pages."""

    name = "redis-export"
    pause_s = 2
    PREFIX = "export:"
    ACCOUNTS = tuple(key_in(shard, "export:account:", "") for shard in SHARDS)
    LOG = key_in(2, "export:log:", "")
    TRANSFERS = 3

    def set_up(self) -> None:
        self.transfers: list[Write] = []

    def transfer(self, rng: random.Random, connection: Connection) -> None:
        source, target = rng.sample(self.ACCOUNTS, 2)
        with recording(new_write(self.transfers)):
            connection.transaction(("DECR", source), ("INCR", target), ("RPUSH", self.LOG, f"{source} {target}".ljust(400)))

    def exercise(self, rng: random.Random, one: Connection, other: Connection) -> bool:
        chunks, window = [], from_now()
        with self.gateways.connect(other.gateway) as exporter:
            exporter.send("REPLCONF", "export", "auto", "prefix", self.PREFIX)
            for _ in range(self.TRANSFERS):
                self.transfer(rng, one)
            while not isinstance(reply := exporter.read(), int):
                chunks += [reply] * isinstance(reply, bytes)
        # In a namespace, a port that is free now may belong to a killed gateway or to the next restored cluster.
        port = self.cluster.network.new_address(None).partition(":")[2]
        redis = redis_gateway.Redis("--port", port)
        redis.port = int(port)
        Path(redis.work, "dump.rdb").write_bytes(b"".join(chunks))
        with redis, redis.client() as client:
            expect(holds_within(lambda: client("PING") == "PONG", PATIENCE_S), "Redis does not finish loading the export")
            log = [entry.decode().split() for entry in client("LRANGE", self.LOG, 0, -1)]
            balances = [int(value or 0) for value in client("MGET", *self.ACCOUNTS)]
        logged = [sum((target == key) - (source == key) for source, target in log) for key in self.ACCOUNTS]
        expect(balances == logged, f"the exported balances are {balances}, but the exported log gives {logged}")
        check_count("the exported log's length", len(log), self.transfers, window)
        return True
