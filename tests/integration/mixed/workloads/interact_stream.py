"""Transactions through KeyValue/Interact, from a plain gRPC client."""
from __future__ import annotations

import contextlib
import queue
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import grpc
from api_calls import TRANSIENT
from cluster import PATIENCE_S, expect
from key_value_api import KeyValue, trailers
from workload import Round, now

import shardkv

ACTIVE, CONFLICT, PREPARED, RETRY, COMMITTED = range(1, 6)  # InteractResponse.State
PATIENCE_MIN_S = 2


class Conflicted(Exception):
    """The attempt cannot continue."""


class Stream:
    """One call, with the methods of the Python package's transaction."""

    def __init__(self, kv: KeyValue, timeout_s: float, patience_s: float) -> None:
        self.requests: queue.SimpleQueue[Any] = queue.SimpleQueue()
        self.unsent: dict[str, Any] = {"timeout_ms": int(1000 * timeout_s), "mutations": []}
        self.call = kv.interact(iter(self.requests.get, None), patience_s)

    def close(self) -> None:
        self.call.cancel()
        self.requests.put(None)

    def send(self, **action: Any) -> None:
        self.requests.put(self.unsent | action)
        self.unsent = {"mutations": []}

    def ask(self, *states: int, **action: Any) -> Any:
        self.send(**action)
        response = next(self.call)
        while response.more:
            response.more = False
            response.MergeFrom(next(self.call))
        expect(response.state in states, f"Interact answered {action} with {response}")
        if response.state == CONFLICT:
            raise Conflicted
        return response

    def get(self, key: str) -> Any:
        return self.get_many([key])[0]

    def get_many(self, keys: list[str]) -> list[Any]:
        entries = self.ask(ACTIVE, CONFLICT, get={"keys": [key.encode() for key in keys]}).entries
        return [entry if entry.version else None for entry in entries]

    def scan(self, *, start: str, end: str, **options: Any) -> Any:
        return self.ask(ACTIVE, CONFLICT, scan={"start": start.encode(), "end": end.encode(), **options}).entries

    def put(self, key: str, value: str) -> None:
        self.unsent["mutations"].append({"put": {"key": key.encode(), "value": value.encode()}})

    def append(self, key: str, value: str) -> None:
        self.unsent["mutations"].append({"append": {"key": key.encode(), "value": value.encode()}})

    def delete(self, key: str) -> None:
        self.unsent["mutations"].append({"delete": {"key": key.encode()}})


class StreamClient:
    """For one thread. transact and resolve return whether the transaction has committed, or None if that is unknown."""

    def __init__(self, round_: Round) -> None:
        self.round = round_
        self.cluster = round_.cluster
        self.rng = round_.random("interact")
        self.kv: KeyValue | None = None
        self.patience_s: float = PATIENCE_MIN_S  # short, to leave a paused server; it grows on a slow machine

    def disconnect(self) -> None:
        """The next call goes to a random server."""
        if self.kv is not None:
            self.kv.close()
            self.kv = None

    @contextlib.contextmanager
    def open(self, timeout_s: float) -> Iterator[Stream]:
        if self.kv is None:
            ca, certificate, key = (Path(path).read_bytes() for path in self.cluster._tls_files("root"))
            self.kv = KeyValue(self.rng.choice(self.cluster.servers()).address, grpc.ssl_channel_credentials(ca, key, certificate))
        began = now()
        try:
            with contextlib.closing(Stream(self.kv, timeout_s, self.patience_s)) as stream:
                yield stream
        finally:
            self.patience_s = min(max(PATIENCE_MIN_S, 0.8 * self.patience_s, 2 * (now() - began)), PATIENCE_S / 2)

    def handle_failure(self, error: grpc.RpcError) -> None:
        self.disconnect()
        code = trailers(error).get("shardkv-code")
        expect(code is None or int(code) == shardkv.Code.CONFLICT or error.code().name in TRANSIENT,
               f"Interact failed: {error.code()}, {error.details()}")

    def transact(self, function: Callable[[Stream], None], timeout_s: float, hangs_up: bool) -> bool | None:
        """With `hangs_up`, it cancels the call during the commit."""
        ticket = b""
        try:
            with self.open(timeout_s) as stream:
                while True:
                    try:
                        function(stream)
                    except Conflicted:
                        stream.ask(RETRY, finish=True)
                        continue
                    response = stream.ask(PREPARED, RETRY, COMMITTED, finish=True)
                    if response.state == PREPARED:
                        ticket = response.ticket
                        if hangs_up:
                            stream.send(commit=True)
                            time.sleep(self.rng.uniform(0, 0.005))
                            break
                        response, ticket = stream.ask(RETRY, COMMITTED, commit=True), b""
                    if response.state == COMMITTED:
                        return True
        except grpc.RpcError as error:
            self.handle_failure(error)
            if not ticket or trailers(error).get("shardkv-outcome") == "not-executed":
                return False
        self.disconnect()
        return self.resolve(ticket)

    def resolve(self, ticket: bytes) -> bool | None:
        try:
            with self.open(self.cluster.timeout_s) as stream:
                committed = bool(stream.ask(RETRY, COMMITTED, resolve=ticket).state == COMMITTED)
        except grpc.RpcError as error:
            self.handle_failure(error)
            return None
        self.round.count(f"tickets resolved as {'committed' if committed else 'not executed'}")
        return committed
