"""Interactive transactions on lists, through the Python package and KeyValue/Interact. dependency_cycles.py checks them.

Each step is a *burst*: several threads contend for lists that do not exist yet, so absent keys and phantoms are frequent.
A list with several keys is stored in one of them, and each write moves it. These keys are deleted and created repeatedly.
"""
# The transactions get, scan, append, put and delete. Some abort or time out. Others cancel the call during the commit,
# and then resolve their ticket.
#
# - A scan also reads the absent keys of its range, up to its limit.
# - Aborted attempts, whole exports and restored backups count as read-only transactions.
# - A lost or duplicated write fails the round, and so does a visible write of an aborted attempt.
#
# A round needs 30 commits. Each of the two clients must also abort once, and retry after a conflict on a get and on a
# scan.

from __future__ import annotations

import random
import threading
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

import dependency_cycles
from cluster import PATIENCE_S, Violation, expect
from dependency_cycles import Attempt, Elements
from interact_stream import StreamClient
from keys import TAGS
from workload import Image, Outcome, Workload, Write, check_transient, now

import shardkv

PREFIX = "interactive/"
KEY_COUNTS = {"a": 1, "b": 1, "c": 3, "d": 1, "e": 1, "f": 1}
LISTS = list(KEY_COUNTS)
FIXED_LISTS = [name for name in LISTS if KEY_COUNTS[name] == 1]
CLIENTS = ("python", "python", "grpc")  # the threads of a burst
TRANSACTIONS_PER_THREAD = 4
COMMITS_MIN = 30


class Abort(Exception):
    """The function's own error."""


@dataclass(frozen=True)
class Plan:
    calls: tuple[str, ...]  # methods of Function
    hangs_up: bool = False
    timeout_s: float | None = None


# Each of these must run to its end. That leaves no kind of check to chance.
REQUIRED = {"python": [Plan(("get", "intrude", "put")), Plan(("scan", "intrude", "append")), Plan(("put", "get_many", "abort"))]}
REQUIRED["grpc"] = [*REQUIRED["python"], Plan(("append",), hangs_up=True)]


class Burst:
    def __init__(self, number: int, rng: random.Random) -> None:
        self.prefix = f"{PREFIX}{number}/"
        tags = rng.sample(TAGS, rng.choice((1, 3, len(TAGS), len(TAGS))))
        self.keys = {name: [f"{self.prefix}{name}{i}{{{rng.choice(tags)}}}" for i in range(count)]
                     for name, count in KEY_COUNTS.items()}
        self.history: list[Attempt] = []
        self.deletion = Write()
        self.is_checked = False  # the history is then complete
        self._images: list[Attempt] = []  # that wait for the complete history
        self._lock = threading.Lock()

    def keys_of(self, names: Iterable[str]) -> list[str]:
        return [key for name in names for key in self.keys[name]]

    def lists_in(self, rows: Iterable[tuple[str, str]]) -> list[tuple[str, Elements]]:
        return [(key[len(self.prefix)], tuple(value.split())) for key, value in rows]

    def begin(self, client: str) -> Attempt:
        with self._lock:
            self.history.append(Attempt(f"{client}{len(self.history)}", now()))
            return self.history[-1]

    def check(self, db: shardkv.Client) -> None:
        final = self.begin("final")
        final.scan(LISTS, self.lists_in(decoded(db.snapshot(self.keys_of(LISTS)))))
        self._check_with()
        with self._lock:
            self.is_checked = True
        for image in self._images:
            self._check_with(image)

    def check_image(self, image: Image) -> None:
        rows = [(key, image.rows[key]) for key in self.keys_of(LISTS) if key in image.rows]
        if not rows and self.deletion.sent <= image.ended:
            return
        reader = Attempt(image.source, image.began, image.ended)
        reader.scan(LISTS, self.lists_in(rows))
        with self._lock:
            if not self.is_checked:
                self._images.append(reader)
                return
        self._check_with(reader)

    def _check_with(self, *readers: Attempt) -> None:
        try:
            dependency_cycles.check([*self.history, *readers])
        except dependency_cycles.Anomaly as anomaly:
            raise Violation("\n  ".join([f"{anomaly}\nThe history of {self.keys}:", *map(str, self.history)])) from None

    def delete(self, db: shardkv.Client) -> None:
        if all(attempt.committed is not None for attempt in self.history):  # otherwise a commit might follow
            self.deletion.perform(lambda: db.txn(*map(shardkv.then_delete, self.keys_of(LISTS))))


def decoded(rows: Iterable[Any]) -> list[tuple[str, str]]:
    return [(row.key.decode(), row.value.decode()) for row in rows if row is not None]


class Function:
    """A transaction's function, which records its attempts. Most retries use the same lists again."""

    def __init__(self, burst: Burst, db: shardkv.Client, client: str, plan: Plan, seed: float) -> None:
        self.burst = burst
        self.db = db
        self.client = client
        self.plan = plan
        self.seed = seed
        self.rng = random.Random(seed)
        self.attempts: list[Attempt] = []

    def __call__(self, tx: Any) -> None:
        self.end(False)
        if len(self.attempts) != 2:
            self.rng.seed(self.seed)
        self.attempts.append(self.burst.begin(self.client))
        for call in self.plan.calls:
            getattr(self, call)(tx)

    def end(self, committed: bool | None) -> None:
        if self.attempts:
            self.attempts[-1].ended, self.attempts[-1].committed = now(), committed

    def record_read(self, names: list[str], rows: Iterable[Any], limit: int | None = None) -> dict[str, str]:
        found = decoded(rows)
        self.attempts[-1].scan(names, self.burst.lists_in(found), limit)
        return dict(found)

    def record_write(self, name: str) -> str:
        attempt = self.attempts[-1]
        element = f"{attempt.name}.{sum(map(len, attempt.writes.values()))}"
        attempt.append(name, element)
        return f"{element} "

    def get(self, tx: Any) -> None:
        for name in self.rng.sample(LISTS, 2):
            self.record_read([name], map(tx.get, self.burst.keys[name]))

    def get_many(self, tx: Any) -> None:
        names = self.rng.sample(LISTS, 3)
        self.record_read(names, tx.get_many(self.burst.keys_of(names)))

    def scan(self, tx: Any) -> None:
        first, last = sorted(self.rng.sample(LISTS, 2))
        reverse, limit = self.rng.random() < 0.5, self.rng.choice((None, None, 1, 2))
        rows = tx.scan(start=self.burst.prefix + first, end=f"{self.burst.prefix}{last}~", reverse=reverse, limit=limit or 0)
        self.record_read(sorted((name for name in LISTS if first <= name <= last), reverse=reverse), rows, limit)

    def append(self, tx: Any) -> None:
        name = self.rng.choice(FIXED_LISTS)
        tx.append(self.burst.keys[name][0], self.record_write(name))

    def put(self, tx: Any) -> None:
        (name,) = self.rng.choices(LISTS, list(KEY_COUNTS.values()))
        target = self.rng.choice(self.burst.keys[name])
        found = self.record_read([name], tx.get_many(self.burst.keys[name]))
        for key in found.keys() - {target}:
            tx.delete(key)
        tx.put(target, "".join(found.values()) + self.record_write(name))

    def intrude(self, _tx: Any) -> None:
        """Forces a conflict: a plain transaction writes to all FIXED_LISTS. It would wait for the reservation of a retry."""
        if len(self.attempts) == 1:
            attempt, write = self.burst.begin("plain"), Write()
            for name in FIXED_LISTS:
                attempt.append(name, attempt.name)
            write.perform(lambda: self.db.txn(*(shardkv.then_append(key, f"{attempt.name} ")
                                                for key in self.burst.keys_of(FIXED_LISTS))))
            attempt.ended, attempt.committed = now(), {Outcome.DONE: True, Outcome.NOT_DONE: False}.get(write.outcome)

    def abort(self, _tx: Any) -> None:
        raise Abort


class Interactive(Workload):
    name = "interactive"
    prefix = PREFIX
    pause_s = 0.2

    def set_up(self) -> None:
        self.streams = StreamClient(self.round)
        self.bursts: list[Burst] = []
        self.missing = {client: set(plans) for client, plans in REQUIRED.items()}
        self.commits = 0

    def close(self) -> None:
        self.streams.disconnect()

    def choose(self, rng: random.Random, client: str) -> Plan:
        if missing := [plan for plan in REQUIRED[client] if plan in self.missing[client]]:
            return rng.choice(missing)
        weights = {"get": 6, "get_many": 4, "scan": 5, "append": 6, "put": 6, "intrude": 1}
        calls = rng.choices(list(weights), list(weights.values()), k=rng.randint(2, 4)) + ["abort"] * (rng.random() < 0.05)
        return Plan(tuple(calls), rng.random() < 0.2, rng.uniform(0.005, 0.1) if rng.random() < 0.05 else None)

    def transact(self, function: Function) -> bool | None:
        timeout_s = function.plan.timeout_s or max(self.cluster.timeout_s, 10)
        if function.client == "grpc":
            return self.streams.transact(function, timeout_s, function.plan.hangs_up)
        try:
            self.db.transact(function, timeout=timeout_s)
        except shardkv.Unknown:
            return None
        except shardkv.NotDone as error:
            self.last_error = error
            if not isinstance(error, shardkv.Conflict):
                check_transient(error)
            return False
        return True

    def contend(self, client: str, seed: float) -> None:
        rng = random.Random(seed)
        for _ in range(TRANSACTIONS_PER_THREAD):
            plan = self.choose(rng, client)
            function = Function(self.bursts[-1], self.db, client, plan, rng.random())
            try:
                committed = self.transact(function)
                is_complete = committed and ("intrude" not in plan.calls or len(function.attempts) > 1)
                self.round.count(f"interactive {'commits' if committed else 'unknown' if committed is None else 'failures'}")
            except Abort:
                committed, is_complete = False, True
            function.end(committed)
            if committed:
                self.commits += 1
            if is_complete or (plan.hangs_up and function.attempts and committed is not None):
                self.missing[client].discard(plan)
            if self.round.ending.is_set() and committed:
                break

    def step(self, rng: random.Random, thread: int) -> bool:
        commits = self.commits
        if not self.bursts or self.bursts[-1].is_checked:
            self.bursts.append(Burst(len(self.bursts), rng))
            with ThreadPoolExecutor(len(CLIENTS)) as pool:
                list(pool.map(self.contend, CLIENTS, [rng.random() for _ in CLIENTS]))
        self.bursts[-1].check(self.db)
        if len(self.bursts) > 1:
            self.bursts[-2].delete(self.db)
        return self.commits > commits

    def check_image(self, image: Image) -> None:
        if image.consistent and image.causal:
            for burst in list(self.bursts):
                burst.check_image(image)

    def is_covered(self) -> bool:
        return self.progress > 0 and self.commits >= COMMITS_MIN and not any(self.missing.values())

    def finish(self) -> None:
        """A short round on a slow machine may need further bursts."""
        rng, deadline = self.round.random(self.name), now() + PATIENCE_S
        while not self.is_covered() or not self.bursts[-1].is_checked:
            expect(now() < deadline, f"too little was checked: {self.commits} commits, and none of {self.missing}")
            self.attempt(rng, 0)
