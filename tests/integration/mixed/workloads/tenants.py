"""Authorization and quotas, as a user with limited permissions sees them."""
from __future__ import annotations

import functools
import random
from collections.abc import Callable

from cluster import PATIENCE_S, Cluster, Violation, expect, holds_within
from keys import SHARD_COUNT, key_in
from workload import RECOVERY_S, Image, Workload, Write, check_transient, now

import shardkv

SETTLE_S = 20  # of fault-free time, for a change that is documented to take a second or two
RECOUNT_S = 60  # stored bytes are counted at least this often


def enable_authorization(cluster: Cluster) -> None:
    for command in ("user add root --role=admin", "role add tenant", "role grant-permission tenant readwrite tenant/",
                    "user add tenant --role=tenant", "role add worker", "role grant-permission worker readwrite",
                    "user add worker --role=worker", "auth enable"):
        cluster.ctl.until_done(*command.split(), done_if="already")


def is_denied(call: Callable[[], object]) -> bool | None:
    """None: the call failed for a transient reason, or its outcome is unknown."""
    try:
        call()
    except shardkv.Unknown:
        return None
    except shardkv.NotDone as error:
        if error.code == shardkv.Code.DENIED:
            return True
        check_transient(error)
        return None
    return False


def holds_in_all_shards(tenant: shardkv.Client, prefix: str, denied: bool) -> bool:
    return all(is_denied(functools.partial(tenant.get, key_in(shard, prefix, ""))) == denied for shard in range(SHARD_COUNT))


def await_policies(cluster: Cluster) -> None:
    """Waits until every group enforces the roles and quotas set so far. Groups receive them together, in order."""
    cluster.ctl.until_done("role", "grant-permission", "tenant", "read", "marker/", done_if="already")
    with cluster.connect("tenant") as tenant:
        expect(holds_within(lambda: holds_in_all_shards(tenant, Authorization.prefix, denied=True)
                          and holds_in_all_shards(tenant, "marker/", denied=False), PATIENCE_S),
               f"the groups do not enforce the tenant's permissions after {PATIENCE_S} s")


class Authorization(Workload):
    """The tenant may use tenant/, never secret/, and shared/ while a permission is granted."""

    name = "authorization"
    prefix = "secret/"
    pause_s = 0.15

    def set_up(self) -> None:
        self.secrets = {key_in(shard, self.prefix, ""): "untouched" for shard in range(SHARD_COUNT)}
        self.db.txn(*(shardkv.then_put(key, value) for key, value in self.secrets.items()), timeout=60)
        self.tenant = self.cluster.connect("tenant", reads="followers")
        self.granted, self.changed_at = False, now()

    def step(self, rng: random.Random, thread: int) -> bool:
        tenant, secret = self.tenant, rng.choice(list(self.secrets))
        own = key_in(rng.randrange(SHARD_COUNT), "tenant/", "")
        forbidden: dict[str, Callable[[], object]] = {
            "get": lambda: tenant.get(secret),
            "put": lambda: tenant.put(secret, "overwritten"),
            "delete": lambda: tenant.delete(secret),
            "transaction": lambda: tenant.txn(shardkv.then_put(own, "forbidden"), shardkv.then_delete(secret)),
            "snapshot": lambda: tenant.snapshot([own, secret]),
            "scan": lambda: list(tenant.scan(prefix=self.prefix)),
            "watch": lambda: tenant.watch(secret).close(),
        }
        operation = rng.choice(list(forbidden))
        denied = is_denied(forbidden[operation])
        expect(denied is not False, f"the tenant's {operation} of {secret} was allowed")
        expect(str(tenant.get(own) or "") != "forbidden", f"a forbidden transaction wrote {own}")
        other = key_in(rng.randrange(SHARD_COUNT), "tenant/", "other")
        allowed = rng.choice([lambda: tenant.put(own, "allowed"), lambda: tenant.snapshot([own, other]),
                              lambda: tenant.txn(shardkv.then_put(own, "allowed"), shardkv.then_put(other, "allowed"))])
        expect(not is_denied(allowed), f"the tenant was denied access to {own}")
        self.check_changing_permission(rng)
        return bool(denied)

    def check_changing_permission(self, rng: random.Random) -> None:
        key, began = key_in(rng.randrange(SHARD_COUNT), "shared/", ""), now()
        denied = is_denied(lambda: self.tenant.get(key))
        if denied == self.granted:
            calm_s = began - self.changed_at - self.round.stalled_s(self.changed_at)
            expect(calm_s < SETTLE_S, f"a {'grant' if self.granted else 'revocation'} has no effect on {key} after {calm_s:.0f} s")
        elif denied is not None and self.may_change(began):
            self.granted = not self.granted
            self.ctl.until_done("role", "grant-permission" if self.granted else "revoke-permission", "tenant", "read",
                                "shared/", done_if="already|has no")
            self.changed_at = now()
            self.round.count("permission changes")

    def may_change(self, moment: float) -> bool:
        if self.round.timed:
            return moment > self.changed_at + 5
        return moment > self.changed_at + 2 and holds_in_all_shards(self.tenant, "shared/", denied=not self.granted)

    def is_covered(self) -> bool:
        """The third change follows a grant and a revocation that took effect."""
        return self.progress > 0 and self.round.counts["permission changes"] >= 3

    def check_image(self, image: Image) -> None:
        found = {key: value for key, value in image.rows.items() if key.startswith(self.prefix)}
        expect(found == self.secrets, f"the protected rows have changed: {found}")

    def close(self) -> None:
        self.tenant.close()


class Quotas(Workload):
    """A rate limit holds. A storage quota refuses writes when it is full, and accepts them again after deletes."""

    name = "quotas"
    prefix = "quota/"
    pause_s = 0.2
    RATE = 20
    LIMIT_BYTES = 32 * 1024
    VALUE = "q" * 4096

    def set_up(self) -> None:
        self.ctl.until_done("quota", "set", "--prefix=quota/rate/", f"--ops={self.RATE}/s")
        self.ctl.until_done("quota", "set", "--prefix=quota/bytes/", f"--bytes={self.LIMIT_BYTES}")
        self.set_at = self.phase_began = now()
        self.rate_checked = False
        self.stored: list[str] = []
        self.refused: set[str] = set()
        self.reopened = False  # the storage quota has accepted a write after a refusal
        self.number = 0

    def step(self, rng: random.Random, thread: int) -> bool:
        return self.check_rate() if rng.random() < 0.04 or not self.rate_checked else self.fill(rng)

    def is_covered(self) -> bool:
        return self.rate_checked and self.reopened

    def check_rate(self) -> bool:
        keys = [key_in(shard, "quota/rate/", "") for shard in range(SHARD_COUNT)]
        began, done = now(), 0
        while now() < began + 2 and not self.round.lull:
            try:
                self.db.get_many(keys)
                done += len(keys)
            except shardkv.NotDone as error:
                if error.code != shardkv.Code.SLOW_DOWN:
                    raise
        # Leaders share the rate through the controllers. After a fault, each may use all of it for a while.
        leaders = 4 if self.round.stalled_s(began - RECOVERY_S) else 1
        allowed = leaders * self.RATE * (now() - began + 3)
        settling = self.round.timed and began < self.set_at + 5  # leaders have yet to divide the rate
        expect(done <= allowed or settling, f"{done} gets in {now() - began:.1f} s passed a limit of {self.RATE}/s")
        self.rate_checked |= done > 0
        return done > 0

    def put_near_limit(self, key: str) -> None:
        """The write waits until the groups have counted their rows, so a fault anywhere can make it time out."""
        began = now()
        try:
            self.db.put(key, self.VALUE)
        except shardkv.NotDone as error:
            if error.code == shardkv.Code.SLOW_DOWN and self.round.stalled_s(began - RECOVERY_S) > 0:
                error.code = shardkv.Code.TIMEOUT
            raise

    def fill(self, rng: random.Random) -> bool:
        """Succeeds when the quota refuses a write after it had accepted some."""
        self.number += 1
        key = key_in(rng.randrange(SHARD_COUNT), "quota/bytes/", self.number)
        denied = is_denied(lambda: self.put_near_limit(key))
        calm_s = now() - self.phase_began - self.round.stalled_s(self.phase_began)
        if not denied:
            if len(self.stored) * len(self.VALUE) <= self.LIMIT_BYTES:
                self.phase_began = now()
            elif calm_s > SETTLE_S + RECOUNT_S:
                raise Violation(f"{len(self.stored)} rows of 4 KiB passed a quota of {self.LIMIT_BYTES} bytes")
            self.stored.append(key)
            self.reopened |= denied is False and self.round.counts["quota refusals"] > 0
            expect(denied is None or str(self.db.get(key) or "") == self.VALUE, f"the acknowledged row {key} is missing")
            return False
        self.refused.add(key)
        if not self.stored:
            expect(calm_s < SETTLE_S + RECOUNT_S, "the quota is still full long after its rows were deleted")
            return False
        for row in self.stored[:-1][:2]:  # the last one may have a delete in flight
            if self.db.get(row):  # a write with an unknown outcome may not have stored it
                expect(not is_denied(functools.partial(self.db.put, row, "q")), f"the full quota refused to shrink {row}")
        while self.stored:
            if not Write().perform(lambda: self.db.delete(self.stored[-1])):
                return False
            self.stored.pop()
        self.phase_began = now()
        self.round.count("quota refusals")
        return True

    def check_image(self, image: Image) -> None:
        present = [key for key in image.rows if key in self.refused]
        expect(not present, f"writes that the quota refused exist: {present[:3]}")
