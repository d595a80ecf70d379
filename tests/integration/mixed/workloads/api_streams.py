"""Streams and snapshot reads of the KeyValue service, from a plain gRPC client."""
from __future__ import annotations

import contextlib
import random
import time
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import Any

import grpc
from api_calls import TRANSIENT, KeyValue, trailers
from cluster import PATIENCE_S, expect
from workload import Workload, now

LOST = 3  # WatchResponse.Type
PUT, DELETE = 1, 2  # Event.Type


class ApiStreams(Workload):
    """Each step writes keys under a new prefix, reads and deletes them, and then replays their changes from a watch token.
    Every attempt goes to a random server."""

    name = "api-streams"
    prefix = "api-stream/"
    pause_s = 0.5

    def retry(self, rng: random.Random, attempt: Callable[[KeyValue], Any]) -> Any:
        began = now()
        while True:
            ca, certificate, key = (Path(path).read_bytes() for path in self.cluster._tls_files("root"))
            server = rng.choice(list(self.cluster.servers()))
            try:
                with contextlib.closing(KeyValue(server.address, grpc.ssl_channel_credentials(ca, key, certificate))) as kv:
                    return attempt(kv)
            except grpc.RpcError as error:
                transient = "shardkv-outcome" not in trailers(error) or error.code().name in {*TRANSIENT, "ABORTED"}
                patient = now() - began - self.round.disturbed_s(began) < PATIENCE_S and not self.round.aborted.is_set()
                expect(transient and patient, f"{server}: {error.code()}, {error.details()}")
            time.sleep(0.05)

    def step(self, rng: random.Random, thread: int) -> bool:
        name, timeout = uuid.uuid4().hex, self.cluster.timeout_s
        scope = {"prefix": f"{self.prefix}{name}/".encode(), "timeout": timeout}
        keys = [scope["prefix"] + b"%d" % i for i in range(4)]

        def check(expected: list[bytes]) -> None:
            pages = self.retry(rng, lambda kv: list(kv.stream("Scan", consistent=rng.random() < 0.3, **scope)))
            snapshot = self.retry(rng, lambda kv: kv("SnapshotRead", keys=keys, timeout=timeout))
            for method, responses in (("Scan", pages), ("SnapshotRead", [snapshot])):
                found = [entry.key for response in responses for entry in response.entries if entry.version]
                expect(found == expected, f"{method} returned {found}, not {expected}")

        def replay(kv: KeyValue) -> None:
            events = []
            for response in kv.stream("Watch", resume_token=token, **scope):
                if response.type == LOST:
                    self.round.count("api watch lost changes")
                    return
                events += [(event.key, event.type) for event in response.events]
                if len(events) >= 2 * len(keys):
                    break
            events.sort(key=lambda event: event[0])
            expect(events == [(key, kind) for key in keys for kind in (PUT, DELETE)], f"Watch returned {events}")

        token = self.retry(rng, lambda kv: next(kv.stream("Watch", **scope))).resume_token
        self.retry(rng, lambda kv: kv("Transaction", mutations=[{"put": {"key": key}} for key in keys], request_id=name, timeout=timeout))
        check(keys)
        self.retry(rng, lambda kv: list(kv.stream("DeleteRange", **scope)))
        check([])
        self.retry(rng, replay)
        return True
