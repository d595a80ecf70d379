"""Credentials that expire or are revoked while their client reads and watches."""
from __future__ import annotations

import contextlib
import functools
import random

from cluster import PATIENCE_S, expect
from keys import SHARD_COUNT, key_in
from tenants import SETTLE_S, is_denied
from workload import Workload, now

import shardkv


class Credentials(Workload):
    """One credential at a time is issued, used and ended. Its watch must end, and no shard may accept it."""

    name = "credentials"
    prefix = "tenant/credentials/"
    pause_s = 0.2
    ENDINGS = ("expiry", "revocation", "replacement")

    def set_up(self) -> None:
        self.ctl.until_done("user", "add", "guest", "--role=tenant", done_if="already")
        self.ctl.until_done("user", "grant-role", "guest", "tenant", done_if="already")
        self.certs = self.cluster.certs
        self.resources = contextlib.ExitStack()
        self.guest: shardkv.Client | None = None
        self.watch: shardkv.Watch | None = None
        self.ttl_s = 3

    def issue(self) -> None:
        self.close()
        self.resources.enter_context(self.cluster.ca_lock)
        self.ending = self.ENDINGS[self.progress % len(self.ENDINGS)]
        self.cluster.renew_guest()
        self.issued_at = now()
        token = self.ctl.json("user", "token", "guest", *([f"--ttl={self.ttl_s}s"] if self.ending == "expiry" else []))["token"]
        self.ended_at = now() + self.ttl_s
        self.guest = self.resources.enter_context(shardkv.connect(
            self.cluster.controllers, cluster="mixed", timeout=self.cluster.timeout_s, open_timeout=PATIENCE_S, token=token,
            tls_ca_file=str(self.certs / "ca.pem"), tls_certificate_file=str(self.certs / "guest.pem"),
            tls_key_file=str(self.certs / "guest.key")))

    def begin(self) -> None:
        if self.guest is None:
            self.issue()
        self.watch = self.guest.watch(prefix=self.prefix)
        if self.ending != "expiry":
            self.ctl.until_done(*(("cert", "revoke", self.certs / "guest.pem") if self.ending == "revocation" else ("user", "token", "guest")))
            self.ended_at = now()

    def is_overdue(self, since: float) -> bool:
        return now() - since - self.round.stalled_s(since) > (SETTLE_S if self.round.timed else PATIENCE_S)

    def step(self, rng: random.Random, thread: int) -> bool:
        if self.watch is None:
            denied = is_denied(self.begin)  # until the groups have the new token
            if denied and self.ending == "expiry" and now() > self.issued_at + self.ttl_s:
                self.ttl_s = min(2 * self.ttl_s, 12)
                self.close()
            elif denied:
                expect(not self.is_overdue(self.issued_at), "a new token is still refused")
            return False
        key, began = key_in(rng.randrange(SHARD_COUNT), self.prefix, ""), now()
        slow_s = self.round.slow_clock_s
        allowed = is_denied(lambda: self.guest.get(key)) is False
        expired = began - max(slow_s, self.round.slow_clock_s) > self.ended_at  # by the server's own clock
        expect(not (allowed and self.ending == "expiry" and expired), f"an expired token has read {key}")
        overdue = began > self.ended_at and self.is_overdue(self.ended_at)
        expect(not (allowed and overdue), f"{key} is readable long after the {self.ending} of the credential")
        if not is_denied(lambda: self.watch.next(0.1)):
            expect(not overdue, f"a watch continues long after the {self.ending} of its credential")
            return False
        # The client can no longer update its shard map, so the read of a moved shard may be denied only at its timeout.
        reads = (functools.partial(self.guest.get, key_in(shard, self.prefix, ""), timeout=1) for shard in range(SHARD_COUNT))
        if not all(is_denied(read) for read in reads):
            return False
        self.round.count(f"credential {self.ending}")
        self.close()
        return True

    def is_covered(self) -> bool:
        return self.progress >= len(self.ENDINGS)

    def close(self) -> None:
        self.resources.close()
        self.guest = self.watch = None
