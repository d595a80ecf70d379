"""Redis clients that pass numbered messages between the gateways: through lists, a channel and a stream."""
from __future__ import annotations

import contextlib
import itertools
import random
import time
from typing import Any

from cluster import PATIENCE_S, expect
from gateways import Connection, Disconnected
from keys import key_in
from redis_workload import RedisWorkload, check_sequence, from_now, new_write, recording
from workload import Image, Outcome, Write, now

BLOCK_S = 0.05  # a reader's maximum head start, so that it blocks before some writes and races with others


def message(number: int, repeats: int = 1) -> bytes:
    return b"%07d " % number * repeats


def number_of(text: bytes, repeats: int = 1) -> int:
    number = int(text[:7])
    expect(text == message(number, repeats), f"message {number} is corrupt: {text[:100]!r}")
    return number


class RedisQueue(RedisWorkload):
    """Jobs wait in a list of several pages. Each moves to an empty list in another shard, where a consumer is blocked."""

    name = "redis-queue"
    BACKLOG, READY = key_in(0, "backlog:", ""), key_in(6, "ready:", "")
    BACKLOG_JOBS = 40
    REPEATS = 128  # 1 KiB

    def set_up(self) -> None:
        self.pushes: list[Write] = []
        self.pops: list[Write] = []
        self.popped: dict[int, Write] = {}

    def exercise(self, rng: random.Random, one: Connection, other: Connection) -> bool:
        backlog, ready = one.pipeline([("LLEN", self.BACKLOG), ("LLEN", self.READY)])
        if backlog < self.BACKLOG_JOBS:
            numbers = range(len(self.pushes), len(self.pushes) + self.BACKLOG_JOBS - backlog + rng.randrange(10))
            with recording(*(new_write(self.pushes) for _ in numbers)):
                one("RPUSH", self.BACKLOG, *(message(number, self.REPEATS) for number in numbers))
        pop = new_write(self.pops)
        pop.sent = now()
        other.send("BLPOP", self.READY, BLOCK_S if ready else PATIENCE_S)
        if not ready:
            time.sleep(rng.uniform(0, BLOCK_S))
            expect(one("LMOVE", self.BACKLOG, self.READY, "LEFT", "RIGHT"), f"{self.BACKLOG} is empty")
        with recording(pop):
            if reply := other.read():
                number = number_of(reply[1], self.REPEATS)
                expect(self.popped.setdefault(number, pop) is pop, f"job {number} was popped twice")
        # An earlier pop with an unknown outcome can have taken the job.
        expect(reply or ready or not one("LLEN", self.READY), "BLPOP timed out although its list has a job")
        return reply is not None

    def audit(self, connection: Connection, window: Image) -> None:
        ready, backlog = connection.transaction(("LRANGE", self.READY, 0, -1), ("LRANGE", self.BACKLOG, 0, -1))
        unknown = sum(pop.outcome == Outcome.UNKNOWN and pop.possible_in(window) for pop in self.pops)
        popped = self.popped.copy()
        numbers = [number for number, pop in popped.items() if pop.required_in(window)]
        numbers += [number_of(job, self.REPEATS) for job in ready + backlog]
        expect(len(set(numbers)) == len(numbers), f"the queue has duplicates: {numbers[-100:]}")
        # A job that was put back after a pop with an unknown outcome may follow later ones.
        done = [number for number in numbers if self.pushes[number].outcome == Outcome.DONE]
        late = {number for number, highest in zip(done, itertools.accumulate(done, max)) if number < highest}
        missing = check_sequence("the queue", [number for number in numbers if number not in late], self.pushes, window)
        missing -= {number for number, pop in popped.items() if pop.possible_in(window)}
        missing |= late
        expect(len(missing) <= unknown, f"jobs {sorted(missing)} are missing or late, but only {unknown} pops have an unknown outcome")


class RedisPubSub(RedisWorkload):
    """While its connection is open, a subscriber receives every message that is published after SUBSCRIBE returns."""

    name = "redis-pubsub"
    CHANNEL = "news:today"

    def set_up(self) -> None:
        self.published: list[Write] = []
        self.received: list[int] = []
        self.subscriber: Connection | None = None

    def subscribe(self, rng: random.Random, like: Connection) -> Connection:
        with contextlib.ExitStack() as on_error:
            subscriber = on_error.enter_context(self.gateways.connect(like.gateway))
            subscriber(*rng.choice([("SUBSCRIBE", self.CHANNEL), ("PSUBSCRIBE", "news:*")]))
            on_error.pop_all()
        self.received, self.first = [], len(self.published)
        return subscriber

    def unsubscribe(self) -> None:
        if self.subscriber is not None:
            self.subscriber.close()
            self.subscriber = None

    def exercise(self, rng: random.Random, one: Connection, other: Connection) -> bool:
        if rng.random() < 0.03:
            self.unsubscribe()
        self.subscriber = self.subscriber or self.subscribe(rng, other)
        for publisher in (one, other):
            number = len(self.published)
            with recording(new_write(self.published)):
                publisher("PUBLISH", self.CHANNEL, message(number))
        try:
            while number not in self.received:
                self.received.append(number_of(self.subscriber.read()[-1]))
        except Disconnected:
            self.unsubscribe()
            raise
        missing = check_sequence(self.CHANNEL, self.received, self.published, from_now()) - set(range(self.first))
        expect(not missing, f"the subscriber missed messages {sorted(missing)}")
        return True

    def close(self) -> None:
        self.unsubscribe()
        super().close()


class RedisStreams(RedisWorkload):
    """A reader follows a stream with blocking reads."""

    name = "redis-streams"
    audit_share = 0.02
    KEY = key_in(6, "events:", "")
    REPEATS = 16

    def set_up(self) -> None:
        self.added: list[Write] = []
        self.received: list[int] = []
        self.position = b"0-0"

    def numbers_of(self, entries: list[Any]) -> list[int]:
        return [number_of(fields[1], self.REPEATS) for _, fields in entries]

    def check(self, numbers: list[int], window: Image) -> None:
        missing = check_sequence(self.KEY, numbers, self.added, window)
        expect(not missing, f"{self.KEY} lacks entries {sorted(missing)}")

    def receive(self, reply: Any) -> None:
        expect(reply, f"XREAD returned nothing after {self.position!r}, although an entry was added")
        entries = reply[0][1]
        self.received += self.numbers_of(entries)
        self.position = entries[-1][0]

    def exercise(self, rng: random.Random, one: Connection, other: Connection) -> bool:
        number = len(self.added)
        other.send("XREAD", "BLOCK", 0, "STREAMS", self.KEY, self.position)
        time.sleep(rng.uniform(0, BLOCK_S))
        with recording(new_write(self.added)):
            one("XADD", self.KEY, "*", "message", message(number, self.REPEATS))
        self.receive(other.read())
        if number not in self.received:  # it returned the entries of failed steps
            self.receive(other("XREAD", "STREAMS", self.KEY, self.position))
        self.check(self.received, from_now())
        return True

    def audit(self, connection: Connection, window: Image) -> None:
        self.check(self.numbers_of(connection("XRANGE", self.KEY, "-", "+")), window)
