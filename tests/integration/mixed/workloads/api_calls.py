"""Unary calls of the KeyValue service, from a plain gRPC client."""
from __future__ import annotations

import contextlib
import random
import sys
import time
import uuid
from pathlib import Path
from typing import Any

import grpc
from cluster import PATIENCE_S, expect
from keys import SHARD_COUNT, key_in
from workload import Workload, now

sys.path.append(str(Path(__file__).resolve().parents[3] / "support" / "python"))
from key_value_api import KeyValue, trailers

TRANSIENT = {"UNAVAILABLE", "DEADLINE_EXCEEDED", "UNKNOWN", "RESOURCE_EXHAUSTED"}


class ApiCalls(Workload):
    """The only writer of a counter in each shard. Every attempt goes to a random server, and a write is retried with its
    request ID until it succeeds, and sometimes after that. Each counter must therefore have exactly the expected value."""

    name = "api-calls"
    prefix = "api-call/"
    pause_s = 0.1

    def set_up(self) -> None:
        self.counters = {key_in(shard, self.prefix, "").encode(): 0 for shard in range(SHARD_COUNT)}
        self.refused_key = f"{self.prefix}refused".encode()
        self.refused: set[bytes] = set()  # appends that were reported as not executed
        for key in (*self.counters, self.refused_key):
            self.db.put(key, "0")

    def send(self, rng: random.Random, method: str, **fields: Any) -> grpc.Future:
        """One attempt, which has finished. Short deadlines produce unknown outcomes without any fault."""
        server = rng.choice(self.cluster.servers())
        ca, certificate, key = (Path(path).read_bytes() for path in self.cluster._tls_files("root"))
        timeout = rng.uniform(0.001, 0.008) if rng.random() < 0.3 else self.cluster.timeout_s
        with contextlib.closing(KeyValue(server.address, grpc.ssl_channel_credentials(ca, key, certificate))) as kv:
            kv.start("Batch", timeout=1).exception()  # connects, so that a short deadline expires during the call
            call = kv.start(method, timeout=timeout, **fields)
            if call.exception() is not None:
                outcome = trailers(call).get("shardkv-outcome")
                self.round.count(f"api call failed: {outcome or 'in transport'}")
                expect(outcome is None or call.code().name in TRANSIENT, f"{method} on {server}: {call.code()}, {call.details()}")
        return call

    def until_done(self, rng: random.Random, method: str, **fields: Any) -> Any:
        began = now()
        while (call := self.send(rng, method, **fields)).exception() is not None:
            patient = now() - began - self.round.disturbed_s(began) < PATIENCE_S and not self.round.aborted.is_set()
            expect(patient, f"{method} keeps failing: {call.code()}, {call.details()}")
            time.sleep(0.05)
        return call.result()

    def write(self, rng: random.Random, method: str, **fields: Any) -> list[Any]:
        request_id = str(uuid.uuid4())
        return [self.until_done(rng, method, request_id=request_id, **fields) for _ in range(rng.choice((1, 2)))]

    def read(self, rng: random.Random, key: bytes) -> Any:
        row = self.until_done(rng, "Get", key=key)
        expect(int(row.value) == self.counters[key], f"{key!r} is {row.value!r} after {self.counters[key]} increments")
        return row

    def step(self, rng: random.Random, thread: int) -> bool:
        key, other = rng.sample(list(self.counters), 2)
        row = self.read(rng, key)
        kind = rng.choice(["append", "increment", "cas", "transaction"])
        if kind == "append":
            token = uuid.uuid4().hex.encode()
            call = self.send(rng, "Append", key=self.refused_key, value=b";" + token)
            if trailers(call).get("shardkv-outcome") == "not-executed":
                self.refused.add(token)
            return True
        self.counters[key] += 1
        if kind == "increment":
            sums = {reply.value for reply in self.write(rng, "Increment", key=key)}
            expect(sums == {self.counters[key]}, f"increment {self.counters[key]} of {key!r} returned {sums}")
        elif kind == "cas":
            self.write(rng, "CompareAndSet", key=key, value=b"%d" % self.counters[key], expected_version=row.version)
        else:
            self.counters[other] += 1
            self.write(rng, "Transaction", conditions=[{"key": key, "version": row.version}] * rng.randint(0, 1),
                       mutations=[{"increment": {"key": key}}, {"increment": {"key": other}}])
        return True

    def finish(self) -> None:
        for key, count in self.counters.items():
            value = str(self.db.get(key))
            expect(int(value) == count, f"{key!r} is {value} after {count} increments")
        tokens = str(self.db.get(self.refused_key)).encode().split(b";")
        expect(len(set(tokens)) == len(tokens), "a forwarded append was executed twice")
        expect(self.refused.isdisjoint(tokens), "an append that was reported as not executed took effect")
