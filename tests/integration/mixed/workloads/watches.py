"""Watches that disconnect and resume from their token: every change once, in order within its shard.

One thread writes and reads the changes, so it knows the outcome of a write before it sees the change. No two writes
produce the same (kind, key, value).
"""
from __future__ import annotations

import collections
import contextlib
import itertools
import random
from typing import Any

from cluster import PATIENCE_S, expect
from keys import SHARD_COUNT, SHARD_WITHOUT_TTLS, TAGS, key_in, shard_of
from watch_tokens import has_reached, has_spans
from workload import Outcome, Round, Workload, Write, check_transient, now

import shardkv

PREFIX = "watch/"
REFERENCE_INTERVAL_S = 0.5
Event = tuple[str, str, str]  # kind, key, value


class Watcher:
    """One watch, and the changes that it has yet to deliver."""

    def __init__(self, round_: Round, db: shardkv.Client, shards: list[int], **selector: Any) -> None:
        self.round, self.db, self.selector = round_, db, selector
        self.name = f"the watch of {selector}"
        self.due: dict[int, collections.OrderedDict[Event, Write]] = {shard: collections.OrderedDict() for shard in shards}
        self.optional: dict[Event, Write] = {}  # unknown outcomes, and changes that a 'lost' may have covered
        self.expiries: dict[str, bool] = {}  # keys with a TTL, and whether the expiry must be delivered
        self.versions = dict.fromkeys(shards, 0)
        self.positions = dict.fromkeys(shards, now())  # the watch has passed all changes from before this time
        self.ranges_position = now()  # the same for ranges without this workload's keys; see track_ranges
        self.reference: tuple[float, bytes] | None = None
        self.token: bytes | None = None
        self.watch: shardkv.Watch | None = None
        self.away_until = 0.0
        self.connect(PATIENCE_S)

    def connect(self, timeout_s: float = 1) -> None:
        if self.watch is None:
            self.watch = self.db.watch(**self.selector, token=self.token, timeout=timeout_s)

    def disconnect(self) -> None:
        if self.watch is not None:
            self.watch.close()
            self.token, self.watch = self.watch.token, None
            self.round.count("watch disconnects")

    def add(self, event: Event, write: Write, expires: bool) -> None:
        shard = shard_of(event[1])
        if shard not in self.due or self.selector.get("key", event[1]) != event[1] or write.outcome == Outcome.NOT_DONE:
            return
        (self.due[shard] if write.outcome == Outcome.DONE else self.optional)[event] = write
        if expires:
            self.expiries[event[1]] = write.outcome == Outcome.DONE

    def caught_up(self) -> bool:
        return not any(self.due.values())

    def reads_other_ranges(self) -> bool:
        token = self.watch.token if self.watch is not None else self.token
        return "key" not in self.selector and token is not None and has_spans(token)

    def track_ranges(self) -> None:
        """Each range has its own position, and a tag watch reads all ranges. Deliveries do not show those positions.

        A new watch starts at the present, so its token is a reference: a watch that reaches it has passed that time everywhere.
        """
        if self.watch is None or not self.reads_other_ranges():
            return
        (name,) = self.selector.values()
        if self.reference is not None and has_reached(self.watch.token, self.reference[1], name.encode()):
            self.ranges_position, self.reference = self.reference[0], None
            self.round.count("watch references reached")
        if self.reference is None and (began := now()) > self.ranges_position + REFERENCE_INTERVAL_S:
            with contextlib.suppress(shardkv.NotDone), self.db.watch(**self.selector, timeout=1) as watch:
                self.reference = (began, watch.token)

    def position(self) -> float:
        """The watch has passed all changes from before this time, in every shard that it reads."""
        return min(*self.positions.values(), self.ranges_position if self.reads_other_ranges() else now())

    def drain(self) -> None:
        while self.watch is not None and (change := self.watch.next(timeout=0.001)) is not None:
            if change.kind == "lost":
                self.on_lost()
            elif change.key.startswith(PREFIX.encode()):  # a tag also matches the keys of other workloads
                self.on_change(change)

    def on_change(self, change: shardkv.Change) -> None:
        event = (change.kind, change.key.decode(), change.value.decode())
        shard = shard_of(event[1])
        expect(change.version > self.versions[shard],
               f"{self.name} delivered {event} with version {change.version} after {self.versions[shard]}")
        self.versions[shard] = change.version
        if change.kind == "expired":
            expect(self.expiries.pop(event[1], None) is not None, f"{self.name} delivered {event} twice or without a TTL")
            return
        if event in self.optional:
            write = self.optional.pop(event)
        else:
            expect(event in self.due[shard], f"{self.name} delivered {event}, which was not done or was delivered before")
            for earlier, write in self.due[shard].items():
                if earlier == event:
                    break
                # An unfinished transaction locks only its own keys. It stays due.
                expect(write.unfinished and earlier[1] != event[1], f"{self.name} skipped {earlier} without reporting 'lost'")
            write = self.due[shard].pop(event)
        expect(write.version in (None, change.version), f"{event} has version {write.version}, but {change.version} in the watch")
        self.positions[shard] = max(self.positions[shard], write.sent)

    def on_lost(self) -> None:
        """Change logs are in memory: only a stop or a Raft snapshot drops changes, as the run never fills a log."""
        self.round.cluster.read_logs()
        position = self.position()
        expect(position < self.round.cluster.history_dropped_at,
               f"{self.name} reported 'lost', but no replica has stopped or installed a snapshot since its position "
               f"at {position - self.round.began:.2f} s")
        self.round.count("watch losses with a cause")
        for due in self.due.values():
            self.optional |= due
            due.clear()
        self.expiries = dict.fromkeys(self.expiries, False)


class Watches(Workload):
    name = "watches"
    pause_s = 0.03

    def set_up(self) -> None:
        shard = self.round.random("watched shard").randrange(SHARD_COUNT)
        self.watchers = [Watcher(self.round, self.db, list(range(SHARD_COUNT)), prefix=PREFIX),
                         Watcher(self.round, self.db, [shard], tag=TAGS[shard]),
                         Watcher(self.round, self.db, [shard], key=key_in(shard, PREFIX, "hot"))]
        self.numbers = itertools.count()
        self.deletable: list[list[str]] = [[] for _ in range(SHARD_COUNT)]

    def all_away(self) -> bool:
        return all(watcher.watch is None for watcher in self.watchers)

    def all_past(self, moment: float) -> bool:
        return all(watcher.position() > moment for watcher in self.watchers)

    def write(self, rng: random.Random) -> bool:
        number, write = next(self.numbers), Write()
        shard, value = number % SHARD_COUNT, str(number)
        how = rng.choice(["overwrite", "overwrite", "overwrite", "transaction", "create", "delete", "expiring"])
        if how == "expiring" and shard == SHARD_WITHOUT_TTLS:
            how = "create"
        key = key_in(shard, PREFIX, "hot" if how in ("overwrite", "transaction") else number)
        event = ("put", key, value)
        if how == "delete" and self.deletable[shard]:
            key = self.deletable[shard].pop()
            event = ("delete", key, "")
            write.perform(lambda: self.db.delete(key))
        elif how == "transaction":
            other = key_in(rng.randrange(SHARD_COUNT), "unwatched/", "")
            write.perform(lambda: self.db.txn(shardkv.then_put(other, value), shardkv.then_put(key, value)))
            write.unfinished = write.version == 0
            write.version = None  # a transaction returns the version of only one of its rows
        elif write.perform(lambda: self.db.put(key, value, ttl=0.5 if how == "expiring" else None)):
            if how in ("create", "delete"):
                self.deletable[shard].append(key)
        for watcher in self.watchers:
            watcher.add(event, write, how == "expiring")
        return write.outcome == Outcome.DONE

    def step(self, rng: random.Random, thread: int) -> bool:
        done = self.write(rng)
        for watcher in self.watchers:
            if watcher.watch is not None and rng.random() < 0.01:
                watcher.away_until = now() + rng.uniform(0, 3)
            if self.round.watchers_away or now() < watcher.away_until:
                watcher.disconnect()
                continue
            try:
                watcher.connect()
            except shardkv.NotDone as error:
                check_transient(error)
            watcher.drain()
            watcher.track_ranges()
        return done

    def finish(self) -> None:
        deadline = now() + PATIENCE_S / 2
        for watcher in self.watchers:
            watcher.connect(PATIENCE_S)
            while not watcher.caught_up() or any(watcher.expiries.values()):
                missing = [event for due in watcher.due.values() for event in due]
                missing += [("expired", key, "") for key, required in watcher.expiries.items() if required]
                expect(now() < deadline, f"{watcher.name} never delivered {len(missing)} changes, such as {missing[:3]}")
                watcher.drain()
