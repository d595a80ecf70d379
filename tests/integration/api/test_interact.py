"""KeyValue/Interact, called by a plain gRPC client. Usage: test_interact.py BUILD_DIR [TEST...]"""
from __future__ import annotations

import queue
import signal
import sys
import unittest
from pathlib import Path
from typing import Any

import grpc

sys.path += [str(Path(__file__).resolve().parents[2] / path) for path in ("support", "support/python", "integration/access")]

from key_value_api import SERVICE, KeyValue, trailers
from processes import freeze
from secured_cluster import HANG_S
from test_forwarding import Case, keys_of, put_all, status_of
from waiting import eventually

ACTIVE, CONFLICT, PREPARED, RETRY, COMMITTED = range(1, 6)
OWN_WRITE = 2**64 - 1


def puts(*keys: bytes, value: bytes = b"1") -> list[dict]:
    return [{"put": {"key": key, "value": value}} for key in keys]


class Tx:
    """One call. Calling it sends a request, and returns the first response."""

    def __init__(self, kv: KeyValue, timeout_ms: int = 2000 * HANG_S) -> None:
        self.first = {"timeout_ms": timeout_ms}
        self.requests: queue.SimpleQueue = queue.SimpleQueue()
        self.call = kv.interact(iter(self.requests.get, None), timeout=3 * HANG_S)

    def send(self, **fields: Any) -> None:
        self.requests.put(self.first | fields)
        self.first = {}

    def __call__(self, **fields: Any) -> Any:
        self.send(**fields)
        return next(self.call)

    def pages(self, **fields: Any) -> list:
        responses = [self(**fields)]
        while responses[-1].more:
            responses.append(next(self.call))
        return responses

    def commit(self, **fields: Any) -> int:
        state = self(finish=True, **fields).state
        return self(commit=True).state if state == PREPARED else state

    def failure(self) -> tuple[str, str]:
        """Waits for the end of the call."""
        return self.call.code().name, trailers(self.call)["shardkv-outcome"]


class InteractCase(Case):
    def setUp(self) -> None:
        super().setUp()
        self.kv = self.connect(self.controller)
        eventually(lambda: status_of(self.kv, "Interact", scan={"prefix": b"none"}) == "OK")

    def resolve(self, ticket: bytes) -> int:
        (response,) = self.connect(self.group[0]).interact([{"resolve": ticket, "timeout_ms": 1000 * HANG_S}])
        return response.state


class Protocol(InteractCase):
    def test_all(self) -> None:
        for check in (self.own_writes, self.conflicts, self.paging, self.failed_steps, self.misuse, self.timeouts, self.tickets):
            with self.subTest(check.__name__):
                check()

    def own_writes(self) -> None:
        version = self.kv("Put", key=b"o/a", value=b"old").version
        put_all(self.kv, [b"o/b", b"o/c"], b"5")
        tx = Tx(self.kv)
        self.assertEqual(tx(mutations=[{"increment": {"key": b"o/b", "delta": -7}}, {"delete": {"key": b"o/c"}}]).state, ACTIVE)
        rows = tx(mutations=[{"put": {"key": b"o/d", "ttl_ms": 10**7}}], get={"keys": [b"o/a", b"o/b", b"o/c", b"o/d"]}).entries
        self.assertEqual([(row.value, row.version) for row in rows], [(b"old", version), (b"-2", OWN_WRITE), (b"", 0), (b"", OWN_WRITE)])
        rows = tx(scan={"prefix": b"o/", "reverse": True, "limit": 2}).entries
        self.assertEqual([(row.key, row.version) for row in rows], [(b"o/d", OWN_WRITE), (b"o/b", OWN_WRITE)])
        self.assertEqual(self.kv("Get", key=b"o/b").value, b"5")
        tx.call.cancel()
        tx = Tx(self.kv)
        self.assertEqual((tx.commit(mutations=[{"increment": {"key": b"o/b", "ttl_ms": 10**7}}]), list(tx.call)), (COMMITTED, []))
        row = self.kv("Get", key=b"o/b")
        self.assertEqual((row.value, row.ttl_ms > 0), (b"6", True))
        self.assertEqual([response.state for response in self.kv.interact([{"get": {}}, {"finish": True}])], [ACTIVE, COMMITTED])

    def conflicts(self) -> None:
        tx = Tx(self.kv)
        tx(get={"keys": [b"c/a"]})
        self.kv("Transaction", mutations=puts(b"c/a", b"c/b"))
        self.assertEqual([tx(get={"keys": [b"c/b"]}).state, tx().state, tx(mutations=puts(b"c/lost")).state], [CONFLICT] * 3)
        self.assertEqual(tx.commit(mutations=puts(b"c/lost")), RETRY)
        eventually(lambda: tx.commit(mutations=puts(b"c/c")) == COMMITTED)
        phantom = Tx(self.kv)
        self.assertEqual(keys_of(phantom.pages(scan={"prefix": b"c/"})), [b"c/a", b"c/b", b"c/c"])
        self.kv("Put", key=b"c/d")
        self.assertEqual(phantom.commit(mutations=puts(b"count")), RETRY)

    def paging(self) -> None:
        keys = [b"p/%02d" % i for i in range(30)]
        self.assertEqual(Tx(self.kv).commit(mutations=puts(*keys, value=bytes(50_000))), COMMITTED)
        for read in ({"get": {"keys": keys}}, {"scan": {"prefix": b"p/"}}):
            pages = Tx(self.kv).pages(**read)
            self.assertEqual((keys_of(pages), len(pages)), (keys, 15))

    def failed_steps(self) -> None:
        self.kv("Put", key=b"text", value=b"x")
        for status, step in (("ABORTED", {"conditions": [{"key": b"text", "exists": False}]}),
                             ("FAILED_PRECONDITION", {"mutations": [{"increment": {"key": b"text"}}]})):
            tx = Tx(self.kv)
            tx(mutations=puts(b"never"))
            found = self.fails(status, "", tx.commit, **step)
            self.assertEqual((found["shardkv-outcome"], found["shardkv-failed-step"]), ("not-executed", "1"))
            self.assertNotEqual(found["shardkv-code"], "43")

    def misuse(self) -> None:
        prepare = {"timeout_ms": 1000 * HANG_S, "mutations": puts(b"never"), "finish": True}
        for text, *requests in (
                ("no request",), ("ended before", prepare), ("must follow", {"commit": True}), ("may follow", prepare, {"finish": True}),
                ("is false", prepare, {"commit": False}), ("take no", prepare, {"commit": True, "mutations": puts(b"k")}),
                ("first request", {}, {"timeout_ms": 1}), ("first request", {}, {"resolve": bytes(20)}),
                ("4,096", {"get": {"keys": [b""]}}), ("cursor", {"scan": {"cursor": b"x"}}), ("empty", {"mutations": puts(b"")}),
                ("no request or test", {"conditions": [{"key": b"k"}]})):
            self.assertEqual(self.fails("INVALID_ARGUMENT", text, list, self.kv.interact(requests))["shardkv-outcome"], "not-executed")
        for message in (b"\xff", b"\x22\x01\xff", b"\x2a\x01\xff"):
            self.fails("INVALID_ARGUMENT", "", list, self.kv.channel.unary_stream(f"/{SERVICE}/Interact")(message, timeout=HANG_S))
        self.assertEqual(self.fails("INVALID_ARGUMENT", "ticket", self.resolve, b"x")["shardkv-outcome"], "unknown")
        self.assertEqual(status_of(self.kv, "Get", key=b"never"), "NOT_FOUND")

    def timeouts(self) -> None:
        tx = Tx(self.kv, timeout_ms=100)
        tx(mutations=puts(b"never"))
        self.assertEqual(self.fails("UNAVAILABLE", "timeout", list, tx.call)["shardkv-outcome"], "not-executed")

    def tickets(self) -> None:
        for count in (1, 10, 1500):  # in one shard, in several, and in chunks
            prefix = b"t%d/" % count
            keys = [prefix + b"%04d" % i for i in range(count)]
            tx = Tx(self.kv)
            fenced = tx(mutations=puts(*keys), finish=True).ticket
            self.assertEqual(self.resolve(fenced), RETRY)
            self.assertEqual(self.fails("INVALID_ARGUMENT", "resolved", tx, commit=True)["shardkv-outcome"], "not-executed")
            self.assertEqual(keys_of(self.kv.stream("Scan", prefix=prefix)), [])
            tx = Tx(self.kv)
            ticket = tx(mutations=puts(*keys), finish=True).ticket
            self.assertEqual(tx(commit=True).state, COMMITTED)
            self.assertEqual([self.resolve(each) for each in (ticket, ticket, fenced)], [COMMITTED, COMMITTED, RETRY])
            self.assertEqual(keys_of(self.kv.stream("Scan", prefix=prefix)), keys)


class Faults(InteractCase):
    def stall_commit(self, kv: KeyValue) -> tuple[Tx, Tx, bytes]:
        """Stops the leader. Returns a prepared transaction, and one whose commit is in flight, with its ticket."""
        kv("Put", key=b"k/connected")
        idle, tx = Tx(kv), Tx(kv)
        idle(mutations=puts(b"k/never"), finish=True)
        ticket = tx(mutations=puts(b"k/row"), finish=True).ticket
        freeze(self.group[0].process)
        tx.send(commit=True)
        found = self.fails("UNAVAILABLE", "", Tx(kv, timeout_ms=1500), resolve=bytes(16) + b"k/other")
        self.assertEqual(found["shardkv-outcome"], "unknown")
        return idle, tx, ticket

    def check_outcome(self, tx: Tx, ticket: bytes) -> None:
        self.assertEqual(tx.failure(), ("UNAVAILABLE", "unknown"))
        self.group[0].process.send_signal(signal.SIGCONT)
        expected = {COMMITTED: "OK", RETRY: "NOT_FOUND"}[self.resolve(ticket)]
        self.assertEqual(status_of(self.connect(self.group[0]), "Get", key=b"k/row"), expected)

    def test_shutdown_during_a_commit(self) -> None:
        idle, tx, ticket = self.stall_commit(self.kv)
        self.controller.process.terminate()
        self.assertEqual(idle.call.code(), grpc.StatusCode.UNAVAILABLE)
        self.check_outcome(tx, ticket)
        self.assertEqual(self.controller.process.wait(HANG_S), 0)

    def test_revocation_during_a_commit(self) -> None:
        writer = self.connect(self.controller, "nobody", self.add_users())
        self.ctl("auth enable")
        self.cluster.await_rules()
        self.fails("PERMISSION_DENIED", "writer", Tx(writer), get={"keys": [b"other"]})
        self.fails("PERMISSION_DENIED", "writer", Tx(writer), scan={})
        self.assertEqual(self.fails("PERMISSION_DENIED", "writer", Tx(writer), resolve=bytes(16) + b"other")["shardkv-outcome"], "unknown")
        idle, tx, ticket = self.stall_commit(writer)
        self.cluster.spawn_as("root", "shardctl", "user", "token", "writer")
        self.assertEqual(idle.failure(), ("UNAUTHENTICATED", "not-executed"))
        self.check_outcome(tx, ticket)

    def test_resolve_races_with_commit(self) -> None:
        other, keys, count = self.connect(self.group[0]), [b"n%d" % i for i in range(6)], 0
        for i in range(100):
            tx, resolver = Tx(self.kv), Tx(other)
            ticket = tx(mutations=[{"increment": {"key": key}} for key in keys], finish=True).ticket
            tx.send(commit=True)
            for _ in range(i % 5):
                status_of(other, "Get", key=b"delay")
            if i % 2:
                tx.call.cancel()
            state = resolver(resolve=ticket).state
            if i % 2 == 0 and state == COMMITTED:
                self.assertEqual(next(tx.call).state, COMMITTED)
            count += state == COMMITTED
            tx.call.cancel()
        self.assertEqual({int(row.value or 0) for row in other("SnapshotRead", keys=keys).entries}, {count})

    def test_conflicts_until_the_timeout(self) -> None:
        tx = Tx(self.kv, timeout_ms=8000)
        tx(get={"keys": [b"k"]})
        self.kv("Put", key=b"k")
        self.assertEqual(tx.commit(mutations=puts(b"k")), RETRY)
        self.assertEqual((tx.failure(), trailers(tx.call)["shardkv-code"]), (("ABORTED", "not-executed"), "43"))


if __name__ == "__main__":
    unittest.main()
