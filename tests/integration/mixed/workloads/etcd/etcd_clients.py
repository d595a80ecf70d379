"""Clients of two etcd gateways contend for a few keys. etcd_history.py checks what they see."""
# Two clients send each call to a random etcd gateway. Each also watches all keys, and resumes its watch on either
# gateway.
#
# - Both watches deliver every revision once, in order. A progress notification never overtakes an event.
# - Each revision is what a model computes for one call, or for the end of one lease. A call with an unknown outcome
#   executes at most once, and a refused call never executes.
# - Each reply equals the model's at its revision. That revision is at least the highest one seen before the call.
# - Past revisions are readable until they are compacted. Leases expire, but not early.
# - A restored backup has the keys of one revision from the backup's time, and continues at a higher revision.
#
# Runs with a forced recovery omit this workload, because a recovery compacts the history. etcd.nodes tests that case.

from __future__ import annotations

import contextlib
import itertools
import random
import threading
from collections.abc import Callable, Iterator
from typing import Any

import grpc
from cluster import PATIENCE_S, Shardctl, expect, holds_within
from etcd_client import Etcd, Stream, pb, prefix
from etcd_history import Call, History
from gateways import EtcdGateways
from ttl import EARLY_AFTER_FAULT_S, EARLY_S
from workload import RECOVERY_S, Image, Workload, now

KEYS = [b"/key/%d" % number for number in range(6)]
MARKER = b"/last"  # identifies the call of a revision that otherwise only deletes
EVERYTHING = prefix(b"/")
TTL_S = 3
NOT_DONE = ("etcdserver: no leader", "etcdserver: too many requests")
COMPACTED = "etcdserver: mvcc: required revision has been compacted"
NO_LEASE = "etcdserver: requested lease not found"
COVERAGE = ("writes", "past reads", "compactions", "resumed watches", "revocations")


def is_transient(error: grpc.RpcError) -> bool:
    return error.code().name in ("UNAVAILABLE", "DEADLINE_EXCEEDED") or error.details() in (*NOT_DONE, "Stream removed")


def fails_with(message: str, call: Callable[[], object]) -> bool:
    try:
        call()
    except grpc.RpcError as error:
        if error.details() != message:
            raise
        return True
    return False


def put(key: bytes, value: bytes, lease: int = 0) -> dict[str, Any]:
    return {"request_put": {"key": key, "value": value, "lease": lease, "prev_kv": True}}


def random_range(rng: random.Random) -> dict[str, Any]:
    return dict(zip(("key", "range_end"), sorted(rng.sample(KEYS, rng.randint(1, 2)))))


class Client:
    """One thread's connections and its watch of all keys."""

    def __init__(self, workload: EtcdClients, history: History) -> None:
        self.workload, self.history = workload, history
        self.pair = workload.gateways.pair
        self.connections: dict[int, Etcd] = {}
        self.watch: Stream | None = None
        self.position = history.first
        self.actions = itertools.cycle([self.lease, self.write, self.read_past, self.write, self.compact, self.resume,
                                        *[self.write] * 4])
        self.revokes = itertools.cycle([False, True])
        self.key_suffixes = itertools.cycle([b"", b"/" * 17000, b""])  # over 16 KiB of keys, a lease's end is stored in another form

    def count(self, what: str) -> None:
        self.workload.round.count(f"etcd {what}")

    def connection(self, rng: random.Random) -> Etcd:
        """To a random gateway that runs."""
        number = rng.randrange(2) if self.pair[1].process else 0
        if number not in self.connections:
            self.connections[number] = self.workload.gateways.connect(self.pair[number])
        self.pair[number].command_sent.set()
        return self.connections[number]

    def close(self) -> None:
        self.close_watch()
        while self.connections:
            self.connections.popitem()[1].close()

    def close_watch(self) -> None:
        if self.watch:
            self.watch.close()
        self.watch = None

    def send(self, rng: random.Random, call: Call, timeout: float | None) -> Any:
        """Sends a single operation as Put or Range. Returns a transaction's reply in any case."""
        etcd, first = self.connection(rng), call.txn.success[0]
        if call.txn.compare or len(call.txn.success) > 1:
            return etcd.Txn(call.txn, timeout=timeout)
        kind = first.WhichOneof("request").removeprefix("request_")
        reply = getattr(etcd, kind.title())(getattr(first, f"request_{kind}"), timeout=timeout)
        return pb.TxnResponse(header=reply.header, succeeded=True, responses=[{f"response_{kind}": reply}])

    def call(self, rng: random.Random, value: bytes = b"", timeout: float | None = None, **txn: Any) -> Any:
        call = self.history.begin(value, pb.TxnRequest(**txn))
        try:
            reply = self.send(rng, call, timeout)
        except grpc.RpcError as error:
            if error.details() in (*NOT_DONE, NO_LEASE):
                self.history.refused(call)
            elif value:
                self.count("unknown outcomes")
            if timeout and error.code().name == "DEADLINE_EXCEEDED":
                return None
            raise
        self.history.answered(call, reply)
        return reply

    def read(self, rng: random.Random, **request: Any) -> Any:
        return self.call(rng, success=[{"request_range": request}]).responses[0].response_range.kvs

    def write(self, rng: random.Random) -> None:
        """Short deadlines produce unknown outcomes without any fault."""
        value = (b"%d " % next(self.workload.numbers)) * rng.choice([1, 1, 100])
        key, other = rng.sample(KEYS, 2)
        seen = self.history.states[self.position].get(key, pb.KeyValue())
        read = {"request_range": random_range(rng)}
        txn = rng.choice([
            {"success": [put(key, value)]},
            {"compare": [{"key": key, "target": "MOD", "mod_revision": seen.mod_revision}],
             "success": [put(key, value), read, put(other, value)], "failure": [read]},
            {"compare": [{**random_range(rng), "target": "VERSION", "result": "GREATER", "version": 1}],
             "success": [{"request_delete_range": {**random_range(rng), "prev_kv": True}}, put(MARKER, value), read],
             "failure": [read, put(key, value)]}])
        if self.call(rng, value, rng.uniform(0.001, 0.008) if rng.random() < 0.15 else None, **txn):
            self.count("writes")
        self.read(rng, **random_range(rng), limit=rng.randrange(3))

    def read_past(self, rng: random.Random) -> None:
        revision = rng.randint(self.workload.compacting, self.history.floor)
        if fails_with(COMPACTED, lambda: self.read(rng, **EVERYTHING, revision=revision)):
            expect(revision < self.workload.compacting, f"revision {revision} is reported as compacted")
        else:
            self.count("past reads")

    def compact(self, rng: random.Random) -> None:
        """Keeps what the watches need to resume."""
        workload = self.workload
        with workload.lock:
            revision = min(client.position for client in workload.clients) - rng.randrange(3)
            if revision <= workload.compacting:
                return
            workload.compacting = revision
        if fails_with(COMPACTED, lambda: self.connection(rng).Compact(revision=revision)):
            expect(revision < workload.compacting, f"revision {revision} was already compacted")
        expect(fails_with(COMPACTED, lambda: self.read(rng, **EVERYTHING, revision=revision - 1)),
               f"revision {revision - 1} is readable after its compaction")
        self.count("compactions")

    def lease(self, rng: random.Random) -> None:
        """Attaches two keys to a new lease. Then it either revokes the lease, or renews it once and lets it expire."""
        began = now()
        lease = self.connection(rng).LeaseGrant(TTL=TTL_S).ID
        expect(lease not in self.history.leases, f"lease {lease} was granted twice")
        self.history.lease_extended(lease, began + TTL_S)
        value = b"/lease/%d" % lease
        own = value + next(self.key_suffixes)
        puts = [put(own, value, lease), put(rng.choice(KEYS), value, lease), put(MARKER, value)]
        if fails_with(NO_LEASE, lambda: self.call(rng, value, success=puts)):
            self.history.lease_ended(lease)
        elif next(self.revokes):
            self.history.leases[lease].revoked = now()
            fails_with(NO_LEASE, lambda: self.connection(rng).LeaseRevoke(ID=lease))
            expect(not self.read(rng, key=own), f"a key outlives the revocation of lease {lease}")
            self.count("revocations")
        else:
            if self.workload.round.timed:  # a lost renewal then shows as an early expiry
                self.workload.round.ending.wait(TTL_S / 3)
            began = now()
            with self.connection(rng).LeaseKeepAlive(ID=lease) as renewals:
                if renewals.receive(2 * PATIENCE_S).TTL > 0:
                    self.history.lease_extended(lease, began + TTL_S)
                else:
                    self.history.lease_ended(lease)

    def resume(self, rng: random.Random) -> None:
        self.close_watch()
        self.write(rng)
        self.catch_up(rng)
        self.count("resumed watches")

    def catch_up(self, rng: random.Random) -> None:
        if not self.watch:
            self.watch = self.connection(rng).Watch(create_request={**EVERYTHING, "start_revision": self.position + 1, "prev_kv": True})
        if rng.random() < 0.3:
            self.watch.send(progress_request={})
        goal = self.history.floor
        while self.position < goal:
            self.position = self.history.delivered(self.position, self.watch.receive(2 * PATIENCE_S))


class EtcdClients(Workload):
    name = "etcd"
    threads = 2
    pause_s = 0.1
    whole_step_is_active = False

    def set_up(self) -> None:
        self.gateways = EtcdGateways(self.cluster)
        self.round.gateway_pairs.append(self.gateways)
        self.lock = threading.Lock()
        self.clients: list[Client] = []
        self.opened_at = float("inf")
        self.numbers = itertools.count()

    def early_s(self) -> float:
        return EARLY_AFTER_FAULT_S if self.round.stalled_s(now() - TTL_S - RECOVERY_S) else EARLY_S

    def open(self) -> None:
        with self.lock:
            if not self.clients:
                with self.gateways.connect(self.gateways.pair[0]) as etcd:
                    self.history = History(etcd.Range(**EVERYTHING).header.revision, now, self.early_s)
                self.compacting = self.history.first  # the highest revision in a Compact request
                self.clients = [Client(self, self.history) for _ in range(self.threads)]
                self.opened_at = now()

    @contextlib.contextmanager
    def tolerating(self, client: Client | None = None) -> Iterator[None]:
        try:
            yield
        except grpc.RpcError as error:
            if not is_transient(error):
                raise
            self.last_error = error
            self.round.note(f"etcd: {error.details()}")
            if client:
                client.close()

    def step(self, rng: random.Random, thread: int) -> bool:
        if self.gateways.started.is_set():
            with self.tolerating():
                self.open()
        if self.clients:
            with self.active(), self.tolerating(client := self.clients[thread]):
                next(client.actions)(rng)
                client.catch_up(rng)
                return True
        return False

    def is_covered(self) -> bool:
        return all(self.round.counts[f"etcd {what}"] for what in COVERAGE)

    def audit_restored(self, ctl: Shardctl, window: Image) -> None:
        def audited() -> bool:
            with self.tolerating():
                self.history.restored(window.source, etcd.Range(**EVERYTHING), window.began, window.ended)
                expect(fails_with(COMPACTED, lambda: etcd.Range(**EVERYTHING, revision=self.history.floor)),
                       f"{window.source} serves a revision from before the restore")
                return True
            return False

        if window.began > self.opened_at:
            with self.gateways.connect_to_restored(ctl) as etcd:
                expect(holds_within(audited, PATIENCE_S), f"{window.source} is not served: {self.last_error!r}")
            self.round.count("etcd audits of backups")

    def finish(self) -> None:
        rng = self.round.random("last etcd reads")

        def sees_no_lease(client: Client) -> bool:
            with self.tolerating(client):
                kvs = client.read(rng, **EVERYTHING)
                client.catch_up(rng)
                return not any(kv.lease for kv in kvs)
            return False

        expect(holds_within(lambda: all(map(sees_no_lease, self.clients)), PATIENCE_S),
               f"keys outlive their leases; the last error was {self.last_error!r}")
        self.history.finish()
        self.close()

    def close(self) -> None:
        for client in self.clients:
            client.close()
