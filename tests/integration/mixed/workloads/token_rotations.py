"""An application whose token is rotated repeatedly."""
from __future__ import annotations

import json
import random
from collections.abc import Iterator

from cluster import PATIENCE_S, expect
from keys import SHARD_COUNT, key_in
from tenants import SETTLE_S, is_denied
from workload import Workload, now

import shardkv

USER = "rotating"


class TokenRotations(Workload):
    """The token in use is never refused. After a rotation is finished or canceled, the other one is."""

    name = "token-rotations"
    prefix = "tenant/rotations/"
    pause_s = 0.5

    def set_up(self) -> None:
        self.ctl.until_done("user", "add", USER, "--role=tenant", done_if="already")
        self.ctl.until_done("user", "grant-role", USER, "tenant", done_if="already")
        self.clients: list[shardkv.Client] = []
        self.in_use: shardkv.Client | None = None
        self.script = self.rotate(self.ctl.json("user", "token", USER)["token"])

    def step(self, rng: random.Random, thread: int) -> bool:
        self.key = key_in(rng.randrange(SHARD_COUNT), self.prefix, "")
        if self.in_use is not None:
            expect(not is_denied(lambda: self.in_use.put(self.key, "")), f"the token in use was refused for {self.key}")
        return next(self.script)

    def connect(self, token: str) -> None:
        certs = self.cluster.certs
        self.clients.append(shardkv.connect(
            self.cluster.controllers, cluster="mixed", timeout=self.cluster.timeout_s, open_timeout=PATIENCE_S, token=token,
            tls_ca_file=str(certs / "ca.pem"), tls_certificate_file=str(certs / "tenant.pem"), tls_key_file=str(certs / "tenant.key")))

    def deploy(self, token: str) -> Iterator[bool]:
        """Adds a client, once every server knows its token."""
        while (status := self.ctl("auth", "status", "--json")).code != 0 or json.loads(status.out)["servers_behind"] > 0:
            yield False
        while (denied := is_denied(lambda: self.connect(token))) is None:
            yield False
        expect(not denied, "a new token is refused although all servers have it")

    def await_refusal(self, client: shardkv.Client) -> Iterator[bool]:
        since = now()
        while not (denied := is_denied(lambda: client.get(self.key, timeout=2))):
            waited_s = now() - since - self.round.stalled_s(since)
            expect(denied is None or waited_s < SETTLE_S, f"{self.key} is readable long after its token's rotation has ended")
            yield False

    def rotate(self, first_token: str) -> Iterator[bool]:
        """Yields the result of each step."""
        yield from self.deploy(first_token)
        self.in_use = self.clients[0]
        while True:
            result = self.ctl("user", "token", USER, "--keep-old=1d")
            if result.code != 0:  # the token may have been issued, and is lost
                self.ctl.until_done("user", "cancel-rotation", USER, done_if="no token rotation")
                yield False
                continue
            yield from self.deploy(result.out.strip())
            yield False  # the next step uses the old token
            ending = "cancel-rotation" if self.progress % 2 else "finish-rotation"
            self.in_use, revoked = self.clients if ending == "cancel-rotation" else reversed(self.clients)
            self.ctl.until_done("user", ending, USER, done_if="no token rotation")
            yield from self.await_refusal(revoked)
            self.clients.remove(revoked)
            revoked.close()
            self.round.count(ending)
            yield True

    def close(self) -> None:
        for client in self.clients:
            client.close()
