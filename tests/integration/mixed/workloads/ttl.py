"""Keys that expire: never early, not much too late, and never coming back."""
from __future__ import annotations

import itertools
import math
import random
from dataclasses import dataclass, field

from cluster import PATIENCE_S, expect, holds_within
from keys import SHARD_COUNT, SHARD_WITHOUT_TTLS, key_in
from workload import RECOVERY_S, Image, Outcome, Workload, Write, now

import shardkv

PREFIX = "ttl/"
LATE_S = 3.0  # the guarantee is about a second; the rest is for a loaded machine
EARLY_S = 0.05
EARLY_AFTER_FAULT_S = 2.0  # the clocks of two successive leaders differ by what a restart loses
LONG_S = 30 * 24 * 3600
VALUE = "put;appended;"


@dataclass
class Lease:
    """A key that is written once."""

    key: str
    ttl_s: float
    write: Write = field(default_factory=Write)
    seen: bool = False
    gone: bool = False

    def steps(self, coordinator_shard: int) -> list[shardkv._txn.Step]:
        """A cross-shard transaction that builds the value from a put with a TTL and an append."""
        return [shardkv.then_put(self.key, "put;", ttl=self.ttl_s), shardkv.then_append(self.key, "appended;"),
                shardkv.then_put(key_in(coordinator_shard, PREFIX, "last"), self.key)]


class Ttls(Workload):
    name = "ttls"
    prefix = PREFIX
    pause_s = 0.04

    def set_up(self) -> None:
        self.leases: list[Lease] = []
        self.numbers = itertools.count()
        self.renew_within_s = 1
        self.expired_at: dict[str, float] = {}
        self.renewed: dict[str, tuple[float, bool]] = {}  # when it was acknowledged, and whether it left a TTL

    def new_lease(self, shard: int, ttl_s: float) -> Lease:
        return Lease(key_in(shard, PREFIX, next(self.numbers)), ttl_s)

    def step(self, rng: random.Random, thread: int) -> bool:
        if rng.random() < 0.02 or not self.renewed:
            return self.renew(rng)
        if len(self.leases) < 12:
            return self.create(rng)
        leases = rng.sample(self.leases, 3)
        expired = [lease for lease in leases if lease.gone]
        began = now()
        how = rng.choice(["get", "get", "ttl", "ttl", "snapshot"])
        if how == "ttl":
            for lease in leases:
                self.check_remaining(lease)
        else:
            keys = [lease.key for lease in leases]
            for lease, row in zip(leases, self.db.snapshot(keys) if how == "snapshot" else self.db.get_many(keys)):
                self.check_row(lease, row, began)
        for lease in leases:
            abandoned = lease.write.outcome != Outcome.DONE and now() > lease.write.sent + lease.ttl_s + 5
            if lease in expired or abandoned:
                self.leases.remove(lease)
        return True

    def create(self, rng: random.Random) -> bool:
        lease = self.new_lease(rng.randrange(SHARD_WITHOUT_TTLS), rng.choice([0.02, 0.1, 0.3, 1, 2, 3]))
        if rng.random() < 0.6:
            done = lease.write.perform(lambda: self.db.txn(*lease.steps(rng.randrange(SHARD_COUNT))))
        else:
            done = lease.write.perform(lambda: self.db.put(lease.key, VALUE, ttl=lease.ttl_s))
        self.leases.append(lease)
        return done

    def renew(self, rng: random.Random) -> bool:
        """A key that was touched or persisted in time must survive its first expiry time."""
        lease, touch = self.new_lease(rng.randrange(SHARD_WITHOUT_TTLS), self.renew_within_s), rng.random() < 0.5
        if not lease.write.perform(lambda: self.db.put(lease.key, VALUE, ttl=lease.ttl_s)):
            return False
        try:
            if touch:
                self.db.touch(lease.key, LONG_S)
            else:
                self.db.persist(lease.key)
        except shardkv.Unknown:
            return False
        except shardkv.NotDone as error:
            if error.code != shardkv.Code.NOT_FOUND:
                raise
            self.check_presence(lease, False, now(), 0)
            if not self.renewed:  # the machine is too slow for this TTL
                self.renew_within_s *= 2
            return True
        self.renewed[lease.key] = (now(), touch)
        return True

    def is_covered(self) -> bool:
        return bool(self.expired_at and self.renewed)

    def finish(self) -> None:
        """Every key expires eventually."""
        lease = self.new_lease(0, 0.1)
        lease.write.perform(lambda: self.db.put(lease.key, VALUE, ttl=lease.ttl_s, timeout=PATIENCE_S))
        keys = [each.key for each in [*self.leases, lease] if each.write.outcome == Outcome.DONE]
        expect(holds_within(lambda: not any(self.db.get_many(keys, timeout=PATIENCE_S)), PATIENCE_S),
               f"some of {keys} have not expired after {PATIENCE_S} s")

    def check_image(self, image: Image) -> None:
        for key, (acknowledged, has_ttl) in self.renewed.copy().items():
            if acknowledged < image.began:
                expect(image.rows.get(key) == VALUE, f"{key} is missing, although it was renewed before it expired")
                expect(image.expiring is None or (key in image.expiring) == has_ttl,
                       f"{key} has {'lost its TTL' if has_ttl else 'a TTL after a persist'}")
        for key in image.rows:
            expect(self.expired_at.get(key, math.inf) > image.began - LATE_S, f"{key} is back after it had expired")

    def check_row(self, lease: Lease, row: shardkv.Row | None, began: float) -> None:
        expect(row is None or str(row) == VALUE, f"{lease.key} is {row and row.value!r}: its transaction lost a step")
        self.check_presence(lease, row is not None, began, 0)

    def check_remaining(self, lease: Lease, paused_s: float | None = None) -> None:
        began = now()
        remaining_s = self.db.ttl(lease.key, timeout=30)
        expect(remaining_s != math.inf, f"{lease.key} has lost its TTL")
        expect((remaining_s or 0) <= lease.ttl_s + 0.001, f"{lease.key} has {remaining_s} s left of a TTL of {lease.ttl_s} s")
        self.check_presence(lease, remaining_s is not None, began, remaining_s or 0, paused_s)

    def check_presence(self, lease: Lease, present: bool, began: float, remaining_s: float,
                       paused_s: float | None = None) -> None:
        """`paused_s`: how long the shard's clock may have stood still; by default, during all faults."""
        write, done = lease.write, lease.write.outcome == Outcome.DONE
        if not present:
            early_s = write.sent + lease.ttl_s - now()
            allowed_s = EARLY_AFTER_FAULT_S if self.round.disturbed_s(write.sent - RECOVERY_S) else EARLY_S
            expect(not ((done or lease.seen) and early_s > allowed_s), f"{lease.key} expired {early_s:.2f} s early")
            lease.gone = done or lease.seen or write.outcome == Outcome.NOT_DONE
            if lease.gone:
                self.expired_at.setdefault(lease.key, now())
            return
        expect(write.outcome != Outcome.NOT_DONE, f"{lease.key} exists, but its write was not done")
        expect(not lease.gone, f"{lease.key} is back after it had expired")
        lease.seen = True
        if done:
            late_s = began + remaining_s - (write.acknowledged + lease.ttl_s)
            allowed_s = LATE_S + (self.round.stalled_s(write.sent) if paused_s is None else paused_s)
            expect(late_s <= allowed_s, f"{lease.key} outlives its TTL of {lease.ttl_s} s by {late_s:.1f} s")
