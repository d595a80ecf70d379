"""What the workloads and faults of one round share, and the base class of workloads.

All times are time.monotonic(). A write has one of three outcomes, and every oracle treats them alike: a write that is
done must be visible from its acknowledgement on, one that is not done must never be visible, and one with an unknown
outcome may become visible at any later time, once.
"""
from __future__ import annotations

import bisect
import collections
import contextlib
import enum
import math
import random
import re
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING

from cluster import Cluster, Result, Violation, expect
from gateways import KILL, GatewayPair, Gateways
from matrix import Matrix

import shardkv

if TYPE_CHECKING:
    from pathlib import Path

now = time.monotonic
SLOW_STEP_S = 50  # reported, but no failure
RECOVERY_S = 12  # after a fault, abandoned locks last up to ten seconds


class Outcome(enum.Enum):
    DONE = enum.auto()
    NOT_DONE = enum.auto()
    UNKNOWN = enum.auto()


TRANSIENT = {shardkv.Code.BUSY, shardkv.Code.TIMEOUT, shardkv.Code.UNAVAILABLE, shardkv.Code.SESSION_EXPIRED}


def check_transient(error: shardkv.NotDone | shardkv.Incomplete) -> None:
    expect(error.code in TRANSIENT, f"unexpected error {error.code.name}: {error}")


@dataclass
class Write:
    """One write. It counts as unknown while it is in flight."""

    sent: float = math.inf
    acknowledged: float = math.inf
    outcome: Outcome = Outcome.UNKNOWN
    version: int | None = None
    unfinished: bool = False  # a transaction that was acknowledged before the key's shard had applied it

    def perform(self, call: Callable[[], int | None]) -> bool:
        self.sent = now()
        try:
            self.version = call()
        except shardkv.Unknown:
            return False
        except shardkv.NotDone as error:
            self.outcome = Outcome.NOT_DONE
            if error.code != shardkv.Code.VERSION_MISMATCH:
                check_transient(error)
            return False
        self.outcome, self.acknowledged = Outcome.DONE, now()
        return True

    def required_in(self, image: Image) -> bool:
        return self.acknowledged < image.began

    def possible_in(self, image: Image) -> bool:
        return self.outcome != Outcome.NOT_DONE and self.sent <= image.ended


@dataclass
class Image:
    """All rows with `prefix`, as some reader returned them. They date from between `began` and `ended`."""

    source: str
    rows: dict[str, str]
    began: float
    ended: float
    consistent: bool  # all rows are from one point in time
    prefix: str = ""
    expiring: set[str] | None = None  # the keys that have a TTL, if the reader reports it
    causal: bool = False  # with a write, it has every write that was acknowledged before that one was sent


class Round:
    """One cluster's life, from empty disks to the final checks."""

    def __init__(self, cluster: Cluster, matrix: Matrix, seed: int, keep_going: bool, timed: bool) -> None:
        self.cluster = cluster
        self.directory: Path = cluster.directory
        self.matrix = matrix
        self.seed = seed
        self.timed = timed  # False: no check may assume that the machine or the cluster is fast
        self.began = now()
        self.workloads: dict[str, Workload] = {}
        self.gateways: Gateways | None = None  # if a Redis workload runs
        self.gateway_pairs: list[GatewayPair] = []  # of all protocols
        self.failures: list[str] = []
        self.counts: collections.Counter[str] = collections.Counter()
        self.aborted = threading.Event()
        self.faults_began = threading.Event()
        self.resting = threading.Event()  # see quick.loop
        self.ending = threading.Event()  # the faults are over
        self.group_left_at = 0.0  # infinite while a group is leaving
        self.lull = False  # workloads must leave the cluster alone
        self.watchers_away = False  # watches must disconnect
        self.slow_clock_s = 0.0  # how far a fault has set back some servers' clocks
        upgrading = cluster.server_bin_dir != cluster.bin_dir
        self.upgraded_since = math.inf if upgrading else 0.0
        self.ordered_prefixes: list[str] = []
        self.restore_lock = threading.Lock()  # one scratch cluster at a time
        self._keep_going = keep_going
        self._lock = threading.Lock()
        self._checks: list[threading.Thread] = []
        self._fault_starts: list[float] = []
        self._fault_ends: list[float] = []

    def random(self, name: str) -> random.Random:
        return random.Random(f"{self.seed} {name}")

    def note(self, text: str, show: bool = False) -> None:
        line = f"{now() - self.began:7.2f} {text}"
        with self._lock, open(self.directory / "test.log", "a", encoding="utf-8") as log:
            print(time.strftime("%H:%M:%S", time.gmtime()), line, file=log)
            if show:
                print(line, flush=True)

    def count(self, name: str) -> None:
        with self._lock:
            self.counts[name] += 1

    @contextlib.contextmanager
    def reporting(self, name: str, fatal: bool = False) -> Iterator[None]:
        """Turns an exception into a failure of the round."""
        try:
            yield
        except Exception as error:  # noqa: BLE001  (any error fails the round)
            if not self.aborted.is_set():  # later errors are consequences of the teardown
                self.failures.append(f"{name}: {error if isinstance(error, Violation) else traceback.format_exc()}")
                self.note(f"FAILED {self.failures[-1]}", show=True)
            if fatal or not self._keep_going:
                self.aborted.set()

    def check_later(self, name: str, check: Callable[[], None]) -> None:
        """Runs a fault's slow check beside the following faults."""
        def run() -> None:
            with self.reporting(name):
                check()

        self._checks.append(threading.Thread(target=run, name=name, daemon=True))
        self._checks[-1].start()

    def await_checks(self) -> None:
        for thread in self._checks:
            thread.join()

    # ---- the timeline of faults

    @contextlib.contextmanager
    def disturbance(self) -> Iterator[None]:
        """Marks a period with faults. Periods do not overlap."""
        with self._lock:
            self._fault_starts.append(now())
            self._fault_ends.append(math.inf)
        try:
            yield
        finally:
            self._fault_ends[-1] = now()

    @contextlib.contextmanager
    def injecting(self, name: str, detail: str) -> Iterator[None]:
        self.note(f"{name}: {detail}", show=True)
        self.count(name)
        with self.matrix.active(name):
            yield

    def start_gateways(self) -> None:
        for gateways in self.gateway_pairs:
            gateways.start()

    def finalize_upgrade(self) -> None:
        with self.injecting("upgrade", "finish"):
            self.cluster.ctl.until_done("upgrade", "finish")
        self.upgraded_since = now()
        self.start_gateways()

    def migrate(self, shard: int, *groups: int) -> None:
        """Moves the shard to the first of the groups that does not own it."""
        source = self.cluster.owners()[shard]
        target = next(group for group in groups if group != source)
        with self.injecting("migration", f"shard {shard} from group {source} to {target}"):
            self.cluster.ctl.until_done("move", shard, target, done_if="already")
            self.cluster.await_migrations()
        expect(self.cluster.owners()[shard] == target, f"shard {shard} has not moved to group {target}")

    def kill_gateway(self, down_s: float) -> None:
        for gateways in self.gateway_pairs:
            victim = gateways.pair[1]
            with self.injecting(KILL, str(victim)):
                victim.kill_during_command()
                time.sleep(down_s)
                victim.start()

    def disturbed_s(self, since: float) -> float:
        """How much of the time from `since` until now had faults."""
        with self._lock:
            first, end = bisect.bisect_left(self._fault_ends, since), now()
            return sum(min(stop, end) - max(start, since)
                       for start, stop in zip(self._fault_starts[first:], self._fault_ends[first:]))

    def stalled_s(self, since: float) -> float:
        """How much of the time from `since` until now the cluster may have stalled. A slow machine can always stall it."""
        return self.disturbed_s(since) if self.timed else now() - since

    def tolerate(self, what: str, result: Result, began: float) -> None:
        """A command may fail with a message while there are faults, unless it reports corruption."""
        self.note(f"{what}: {result}")
        self.count(f"{what} failed")
        expect(result.code != 2, f"{what} refused its arguments: {result}")
        expect(result.err.strip(), f"{what} failed without a message: {result}")
        expect(not re.search("corrupt|damaged|checksum|differ from the majority|other rows|different rows", result.err), f"{what} found corruption: {result}")
        expect(self.stalled_s(began - RECOVERY_S) > 0, f"{what} failed although there was no fault: {result}")

    def check_image(self, image: Image) -> None:
        try:
            for workload in self.workloads.values():
                if workload.prefix.startswith(image.prefix):
                    workload.check_image(image)
        except Violation as error:
            path = self.directory / f"image-{len(self.failures)}.txt"
            path.write_text("".join(f"{key}\t{value[:200]}\n" for key, value in sorted(image.rows.items())))
            window = f"{image.began - self.began:.2f} to {image.ended - self.began:.2f} s"
            raise Violation(f"{image.source} ({window}, rows in {path.name}): {error}") from None


class Workload:
    """Each of `threads` threads calls step() until the round ends."""

    name = ""
    prefix = ""  # of the keys that check_image checks
    threads = 1
    pause_s = 0.05  # the mean time between two steps
    whole_step_is_active = True  # False: step() marks its own activity in the overlap matrix

    def __init__(self, round_: Round, db: shardkv.Client) -> None:
        self.round = round_
        self.cluster = round_.cluster
        self.ctl = round_.cluster.ctl
        self.db = db
        self.progress = 0
        self.last_error: Exception | None = None

    def set_up(self) -> None:
        """Runs before any fault."""

    def step(self, rng: random.Random, thread: int) -> bool:
        """Returns whether it got a result and checked it. A transient NotDone counts as False."""
        raise NotImplementedError

    def check_image(self, image: Image) -> None:
        """Checks the rows with `prefix`. Called on other workloads' threads.

        Iterate over the copy() of a dict that step() changes. list(d.items()) is not atomic: it can start a garbage
        collection, in which a finalizer lets other threads run.
        """

    def check_restored(self, db: shardkv.Client, restore_began: float) -> None:
        """Checks a cluster that a backup was restored into. Called on other workloads' threads."""

    def is_covered(self) -> bool:
        """Whether the steps so far have made each kind of check. The quick run waits for it."""
        return self.progress > 0

    def finish(self) -> None:
        """The final check, after the last step."""

    def close(self) -> None:
        """Releases processes and clients, also after a failure."""

    def active(self) -> contextlib.AbstractContextManager[None]:
        """Marks the time in which the workload uses the cluster. It waits for the end of a lull first."""
        while self.round.lull and not self.round.aborted.is_set():
            time.sleep(0.1)
        return self.round.matrix.active(self.name)

    def attempt(self, rng: random.Random, thread: int) -> bool:
        """Runs one step, and counts it if it succeeds."""
        succeeded, began = False, now()
        try:
            with self.active() if self.whole_step_is_active else contextlib.nullcontext():
                succeeded = self.step(rng, thread)
        except shardkv.NotDone as error:
            check_transient(error)
            self.last_error = error
        if now() - began > SLOW_STEP_S:
            self.round.note(f"a step of {self.name} took {now() - began:.0f} s", show=True)
        if succeeded:
            self.progress += 1
        return succeeded

    def loop(self, thread: int) -> None:
        """Ends with the first successful step that finishes after the faults are over."""
        rng = self.round.random(f"{self.name} {thread}")
        while not self.round.aborted.is_set():
            began = now()
            succeeded = self.attempt(rng, thread)
            if succeeded and self.round.ending.is_set():
                return
            step_s = now() - began
            self._pause(rng.uniform(0, 2 * self.pause_s), patience_s=step_s if step_s > SLOW_STEP_S else 0)
            if self.round.ending.is_set() and succeeded:
                return

    def _pause(self, seconds: float, patience_s: float) -> None:
        """The matrix shortens or extends the pause, so that the next step covers a missing pair.

        Chance is not enough for a backup, which is active for seconds and then waits minutes for its restore.
        """
        deadline = now() + seconds
        time.sleep(min(seconds, 2 if not self.round.ending.is_set() else 0.1))
        while not self.round.ending.is_set() and not self.round.aborted.is_set():
            if self.round.matrix.is_due(self.name, now() - deadline, patience_s):
                return
            time.sleep(0.1)
