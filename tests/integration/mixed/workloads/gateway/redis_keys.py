"""Redis clients that count, transfer, pipeline and expire."""
from __future__ import annotations

import contextlib
import itertools
import random
import time

from cluster import PATIENCE_S, expect
from gateways import Connection
from keys import SHARD_WITHOUT_TTLS, key_in
from redis_workload import RedisWorkload, check_count, from_now, new_write, recording
from ttl import EARLY_AFTER_FAULT_S, EARLY_S, LATE_S, LONG_S
from workload import RECOVERY_S, Image, Outcome, Write, now

SHARDS = range(SHARD_WITHOUT_TTLS)


class RedisCounters(RedisWorkload):
    """Both gateways increment one key at once. The key changes often, because unknown outcomes widen its bounds."""

    name = "redis-counters"
    pause_s = 0.1
    STEPS_PER_KEY = 20

    def set_up(self) -> None:
        self.increments: dict[str, list[Write]] = {}
        self.returned: set[tuple[str, int]] = set()

    def exercise(self, rng: random.Random, one: Connection, other: Connection) -> bool:
        number = self.progress // self.STEPS_PER_KEY
        key = key_in(number % len(SHARDS), "counter:", number)
        writes, window = self.increments.setdefault(key, []), from_now()
        is_burst = rng.random() < 0.1  # of separate commits, which conflict until the gateways take turns
        pending = [(connection, new_write(writes)) for connection in ((one, other) * 12 if is_burst else (one, other, one))]
        for connection, write in pending:
            write.sent = now()
            connection.send("INCR", key)
            if is_burst:
                connection.send("UNWATCH")
        for connection, write in pending:
            with recording(write):
                value = connection.read()
            if is_burst:
                connection.read()
            expect((key, value) not in self.returned, f"INCR {key} returned {value} twice")
            self.returned.add((key, value))
            check_count(key, value, writes, window)
        return True

    def audit(self, connection: Connection, window: Image) -> None:
        if keys := list(self.increments):
            for key, value in zip(keys, connection("MGET", *keys)):
                check_count(key, int(value or 0), self.increments[key], window)


class RedisTransfers(RedisWorkload):
    """Transfers write absolute balances, so a missed conflict changes the total. The total is zero."""

    name = "redis-transfers"
    threads = 2
    audit_share = 1
    ACCOUNTS = tuple(key_in(shard, "account:", "") for shard in SHARDS)
    COUNT = key_in(2, "transfers:", "")
    SCRIPT = """
        redis.call('SET', KEYS[1], (redis.call('GET', KEYS[1]) or 0) - ARGV[1])
        redis.call('SET', KEYS[2], (redis.call('GET', KEYS[2]) or 0) + ARGV[1])
        return redis.call('INCR', KEYS[3])"""

    def set_up(self) -> None:
        self.transfers: list[Write] = []

    def by_script(self, rng: random.Random, connection: Connection) -> None:
        with recording(new_write(self.transfers)):
            connection("EVAL", self.SCRIPT, 3, *rng.sample(self.ACCOUNTS, 2), self.COUNT, rng.randint(1, 99))

    def exercise(self, rng: random.Random, one: Connection, other: Connection) -> bool:
        keys, amount = rng.sample(self.ACCOUNTS, 2), rng.randint(1, 99)
        lock = key_in(rng.choice(SHARDS), "transfer-lock:", rng.randrange(4))
        one("WATCH", lock)
        other.pipeline([("SET", lock, 1), ("DEL", lock)])
        expect(one.transaction(("GET", lock)) is None, f"WATCH missed that {lock} was created and deleted")
        one("WATCH", lock, *keys)
        balances = [int(value or 0) + change for value, change in zip(one("MGET", *keys), (-amount, amount))]
        if rng.random() < 0.5:
            self.by_script(rng, other)
        updates = [("SET", key, balance) if balance else ("DEL", key) for key, balance in zip(keys, balances)]
        with recording(write := new_write(self.transfers)):
            if one.transaction(*updates, ("INCR", self.COUNT)) is None:
                write.outcome = Outcome.NOT_DONE
        return write.outcome == Outcome.DONE

    def audit(self, connection: Connection, window: Image) -> None:
        count, *balances = (int(value or 0) for value in connection("MGET", self.COUNT, *self.ACCOUNTS))
        expect(sum(balances) == 0, f"the balances {balances} do not add up to zero")
        check_count(self.COUNT, count, self.transfers, window)


class RedisPipelines(RedisWorkload):
    """One pipeline creates keys in several shards, while another reads them in the opposite order."""

    name = "redis-pipelines"

    def set_up(self) -> None:
        self.numbers = itertools.count()

    def exercise(self, rng: random.Random, one: Connection, other: Connection) -> bool:
        number = next(self.numbers)
        keys = [key_in(shard, "pipeline:", number) for shard in rng.sample(SHARDS, 4)]
        commands = [*(("SET", key, "a") for key in keys), ("SET", keys[0], "b"), ("APPEND", keys[0], "c"), ("MGET", *keys)]
        one.send_all(commands)
        time.sleep(rng.uniform(0, 0.01))
        seen = [value is not None for value in other.pipeline([("GET", key) for key in reversed(keys)])]
        replies = [one.read() for _ in commands]
        expect(replies == ["OK"] * 5 + [2, [b"bc", b"a", b"a", b"a"]], f"the pipeline on {keys} returned {replies}")
        expect(seen == sorted(seen), f"{keys} were written in order, but a reader in the opposite order found {seen}")
        if number % 4 == 0:
            self.write_together(keys, one, other)
        expect(other("DEL", *keys[1:]) == len(keys) - 1, f"DEL did not find all of {keys[1:]}")
        one.send("RENAME", *keys[:2])
        counts = {other("EXISTS", *keys) for _ in range(4)}
        expect(one.read() == "OK" and counts == {1}, f"during a RENAME, EXISTS found {counts} of {keys}")
        expect(other("DEL", *keys) == 1, f"DEL did not find {keys[1]}")
        return True

    def write_together(self, keys: list[str], one: Connection, other: Connection) -> None:
        """Enough clients of one gateway send MSETs for the same shards that it holds and merges some."""
        sets = [[f"{key}:{number}" for key in keys] for number in range(5)]
        with contextlib.ExitStack() as stack:
            clients = [stack.enter_context(self.gateways.connect(one.gateway)) for _ in sets]
            for client, own in zip(clients, sets):
                client.may_fail = one.may_fail
                client.send("MSET", *(word for key in own for word in (key, "m")))
            seen = other("MGET", *sets[-1])
            expect(len(set(seen)) == 1, f"the keys of one MSET, {sets[-1]}, have the values {seen}")
            expect(all(client.read() == "OK" for client in clients), f"an MSET of {sets} did not return OK")
        expect(other("DEL", *itertools.chain(*sets)) == len(sets) * len(keys), f"DEL did not find all of {sets}")


class RedisTtls(RedisWorkload):
    """One hash at a time is updated until it expires. A second key has a TTL that outlasts the round."""

    name = "redis-ttls"
    LASTING = key_in(4, "lasting:", "")
    UPDATE = "return redis.call('EXISTS', KEYS[1]) == 1 and redis.call('HINCRBY', KEYS[1], 'uses', 1)"

    def set_up(self) -> None:
        self.writes: list[Write] = []
        self.key: str | None = None
        self.ttl_s = 0

    def exercise(self, rng: random.Random, one: Connection, other: Connection) -> bool:
        if self.key is None:
            key, self.ttl_s = key_in(rng.choice(SHARDS), "session:", len(self.writes)), rng.randint(1, 4)
            with recording(new_write(self.writes)):
                one.transaction(("HSET", key, "uses", 0), ("EXPIRE", key, self.ttl_s), ("SET", self.LASTING, "", "EX", LONG_S))
            self.key = key
        write, began = self.writes[-1], now()
        stalled_s = self.round.stalled_s(write.sent - RECOVERY_S)
        if other("EVAL", self.UPDATE, 1, self.key) if rng.random() < 0.3 else other("EXISTS", self.key):
            late_s = began - write.acknowledged - self.ttl_s
            expect(late_s < (LATE_S + stalled_s if self.round.timed else PATIENCE_S), f"{self.key} exists {late_s:.1f} s too long")
            return False
        early_s = write.sent + self.ttl_s - now()
        expect(early_s < (EARLY_AFTER_FAULT_S if self.round.stalled_s(write.sent - RECOVERY_S) else EARLY_S),
               f"{self.key} expired {early_s:.2f} s early")
        expect(one("HGETALL", self.key) == [], f"{self.key} has reappeared")
        self.key = None
        return True

    def audit(self, connection: Connection, window: Image) -> None:
        if any(write.required_in(window) for write in self.writes):
            ttl_s = connection("TTL", self.LASTING)
            expect(abs(LONG_S - ttl_s) < now() - self.round.began + LATE_S, f"the TTL of {self.LASTING} is {ttl_s}")
