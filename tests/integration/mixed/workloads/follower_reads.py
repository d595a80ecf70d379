"""Reads that followers serve: linearizable ones, and stale ones within their bound."""
from __future__ import annotations

import bisect
import contextlib
import http.client
import random
import re
import ssl
import time

from cluster import PATIENCE_S, TLS_VARIABLES, expect
from keys import SHARD_COUNT, key_in
from registers import Registers
from workload import Workload, Write, now


class FollowerReads(Registers):
    name = "follower-reads"
    prefix = "follower/"

    def set_up(self) -> None:
        super().set_up()
        self.db = self.cluster.connect(reads="followers")

    def connect(self, address: str) -> http.client.HTTPConnection:
        """Beyond loopback, the metrics need TLS and a user."""
        if address.startswith("127."):
            return http.client.HTTPConnection(address, timeout=PATIENCE_S)
        ca, certificate, key = (self.cluster.ctl.environment[name] for name in TLS_VARIABLES)
        context = ssl.create_default_context(cafile=ca)
        context.load_cert_chain(certificate, key)
        return http.client.HTTPSConnection(address, timeout=PATIENCE_S, context=context)

    def served(self) -> int:
        """The number of gets that the running servers have served as followers."""
        total = 0
        for address in self.cluster.metrics_addresses():
            with contextlib.closing(self.connect(address)) as connection:
                connection.request("GET", "/metrics")
                found = re.findall(rb"^shardkv_follower_read_total(?:{.*})? (\S+)", connection.getresponse().read(), re.MULTILINE)
                total += sum(int(float(count)) for count in found)
        return total

    def finish(self) -> None:
        before, deadline = self.served(), now() + PATIENCE_S
        self.round.counts["follower gets"] = before
        while self.served() == before:
            expect(now() < deadline, "the followers serve no gets")
            self.read(0, self.keys[0])
            time.sleep(0.05)
        super().finish()

    def close(self) -> None:
        super().close()
        self.db.close()


class StaleReads(Workload):
    """One thread writes. Another must see each version that was acknowledged longer ago than its bound."""

    name = "stale-reads"
    prefix = "stale/"
    threads = 2
    pause_s = 0.03

    def set_up(self) -> None:
        self.acknowledged = {key_in(shard, self.prefix, ""): [(0.0, 0)] for shard in range(SHARD_COUNT)}

    def step(self, rng: random.Random, thread: int) -> bool:
        key, versions = rng.choice(list(self.acknowledged.items()))
        if thread == 0:
            write = Write()
            done = write.perform(lambda: self.db.put(key, ""))
            if done:
                versions.append((write.acknowledged, write.version))
            return done
        bound_s = rng.choice([0.01, 0.2, 1])
        required = versions[bisect.bisect(versions, (now() - bound_s, 0)) - 1][1]
        row = self.db.get(key, max_staleness=bound_s)
        expect((row.version if row else 0) >= required, f"{key} is {row!r}, but had version {required} {bound_s} s before")
        return True
