"""Checks that the history of an etcd keyspace is strictly serializable. Thread-safe, and without I/O.

Revisions give the serial order, so no search is needed. Watches of all keys report each revision. It must be what a model
computes for one call, or the end of one lease. Each reply must be the model's at its revision, and that revision must not
precede one that any client had seen when the call was sent. All puts of a call have the same, unique value.
"""
from __future__ import annotations

import math
import operator
import threading
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from etcd_client import pb

State = dict[bytes, Any]  # of KeyValue messages
COMPARISONS = (operator.eq, operator.gt, operator.lt, operator.ne)


class Anomaly(Exception):
    pass


def require(condition: object, problem: str, *evidence: object) -> None:
    if not condition:
        raise Anomaly("\n".join([problem, *(" ".join(str(item).split()) for item in evidence)]))


@dataclass
class Call:
    txn: Any
    sent: float
    floor: int  # the highest revision seen before it was sent
    revision: int = 0  # the one it created
    may_write: bool = True  # False once it was refused, or answered without a write


@dataclass
class Lease:
    expires: float  # at the earliest
    revoked: float = math.inf  # when a revocation was sent
    ended: float = math.inf  # when a client first found it gone
    keys_deleted: bool = False


def selected(state: State, request: Any) -> list[Any]:
    end = request.range_end or request.key + b"\0"
    return [state[key] for key in sorted(state) if request.key <= key < end]


def holds(state: State, compare: Any) -> bool:
    field = compare.WhichOneof("target_union")
    return all(COMPARISONS[compare.result](getattr(kv, field), getattr(compare, field))
               for kv in selected(state, compare) or [pb.KeyValue()])


def deletion(kv: Any, revision: int) -> Any:
    return pb.Event(type="DELETE", kv={"key": kv.key, "mod_revision": revision}, prev_kv=kv)


def applied(state: State, events: list[Any]) -> State:
    return {key: kv for key, kv in (state | {event.kv.key: event.kv for event in events}).items() if kv.version}


def execute(states: dict[int, State], revision: int, txn: Any) -> tuple[Any, list[Any]]:
    """Runs a transaction on the state of `revision`. Returns its reply, without headers, and its events."""
    reply, events = pb.TxnResponse(succeeded=all(holds(states[revision], compare) for compare in txn.compare)), []
    for operation in txn.success if reply.succeeded else txn.failure:
        kind, state = operation.WhichOneof("request"), applied(states[revision], events)
        request = getattr(operation, kind)
        if kind == "request_range":
            found = selected(states[request.revision] if request.revision else state, request)
            page = found[:request.limit or None]
            reply.responses.add(response_range=pb.RangeResponse(kvs=page, count=len(found), more=page != found))
        elif kind == "request_put":
            old = state.get(request.key)
            events.append(pb.Event(prev_kv=old, kv=pb.KeyValue(
                key=request.key, value=request.value, lease=request.lease, mod_revision=revision + 1,
                create_revision=old.create_revision if old else revision + 1, version=old.version + 1 if old else 1)))
            reply.responses.add(response_put=pb.PutResponse(prev_kv=old))
        else:
            found = selected(state, request)
            events += [deletion(kv, revision + 1) for kv in found]
            reply.responses.add(response_delete_range=pb.DeleteRangeResponse(deleted=len(found), prev_kvs=found))
    return reply, events


class History:
    def __init__(self, first: int, clock: Callable[[], float], early_s: Callable[[], float] = lambda: 0) -> None:
        """The keyspace is empty at revision `first`. `early_s` returns how early a lease may expire at present."""
        self.first = self.last = first  # of the revisions that watches have delivered
        self.floor = first  # the highest revision that any client has seen
        self.states: dict[int, State] = {first: {}}
        self.leases: dict[int, Lease] = {}
        self._clock, self._early_s = clock, early_s
        self._events: dict[int, list[Any]] = {}
        self._calls: dict[bytes, Call] = {}
        self._acknowledged: dict[int, float] = {}  # by revision
        self._pending: list[tuple[int, Callable[[], None]]] = []  # checks that wait for a revision
        self._lock = threading.RLock()

    def begin(self, value: bytes, txn: Any) -> Call:
        """Its outcome is unknown until refused() or answered(). Puts and deletions must set prev_kv."""
        with self._lock:
            call = self._calls[value] = Call(txn, self._clock(), self.floor)
            return call

    def refused(self, call: Call) -> None:
        with self._lock:
            call.may_write = False
            require(not call.revision, "a call wrote, but reported otherwise", call)

    def answered(self, call: Call, reply: Any) -> None:
        """Removes the reply's headers."""
        revision, wrote = reply.header.revision, any(response.HasField("response_put") for response in reply.responses)
        for message in (reply, *(getattr(response, response.WhichOneof("response")) for response in reply.responses)):
            message.ClearField("header")

        def check() -> None:
            require(not wrote or call.revision == revision, f"a write is lost from revision {revision}", call)
            expected, _ = execute(self.states, revision - wrote, call.txn)
            require(reply == expected, f"wrong reply at revision {revision}", call, reply, expected)

        with self._lock:
            require(revision - wrote >= call.floor, f"stale reply at revision {revision}", call)
            if wrote:
                self._acknowledged[revision] = self._clock()
            else:
                self.refused(call)
            self._check_at(revision, check)

    def delivered(self, position: int, response: Any) -> int:
        """Takes the next response of a watch that has delivered revision `position`, and returns its new position."""
        require(not response.canceled, f"a watch was canceled after revision {position}", response)
        require(response.events or response.created or response.header.revision <= position,
                f"progress overtook the events after revision {position}", response)
        remaining = list(response.events)
        with self._lock:
            while remaining:
                position += 1
                count = next((i for i, event in enumerate(remaining) if event.kv.mod_revision != position), len(remaining))
                events, remaining = remaining[:count], remaining[count:]
                require(events, f"a watch is out of sequence at revision {position}", response)
                if position > self.last:
                    self._append(events)
                require(events == self._events[position], "two watches differ", events, self._events[position])
        return position

    def _append(self, events: list[Any]) -> None:
        revision, state = self.last + 1, self.states[self.last]
        if puts := [event.kv for event in events if event.type == pb.Event.PUT]:
            call = self._calls.get(puts[0].value)
            require(call and call.may_write, "a call wrote, but reported otherwise", call, events)
            require(not call.revision, "a call was executed twice", call, events)
            require(revision > call.floor, "a revision was seen before its call was sent", call, events)
            require(not any(kv.lease and self.leases[kv.lease].keys_deleted for kv in puts), "a put used an expired lease", events)
            call.revision = revision
            _, expected = execute(self.states, self.last, call.txn)
        else:
            lease = events[0].prev_kv.lease
            require(lease in self.leases, "keys were deleted without a cause", events)
            self.lease_ended(lease)
            self.leases[lease].keys_deleted = True
            expected = [deletion(state[key], revision) for key in sorted(state) if state[key].lease == lease]
        require(events == expected, f"wrong events at revision {revision}", events, expected)
        self._events[revision], self.states[revision] = events, applied(state, events)
        self.last, self.floor = revision, max(self.floor, revision)
        pending, self._pending = self._pending, []
        for waiting in pending:
            self._check_at(*waiting)

    def _check_at(self, revision: int, check: Callable[[], None]) -> None:
        self.floor = max(self.floor, revision)
        if revision <= self.last:
            check()
        else:
            self._pending.append((revision, check))

    def lease_extended(self, lease_id: int, expires: float) -> None:
        with self._lock:
            self.leases.setdefault(lease_id, Lease(expires)).expires = expires
            self._check_lease(lease_id)

    def lease_ended(self, lease_id: int) -> None:
        with self._lock:
            self.leases[lease_id].ended = min(self.leases[lease_id].ended, self._clock() + self._early_s())
            self._check_lease(lease_id)

    def _check_lease(self, lease_id: int) -> None:
        lease = self.leases[lease_id]
        require(lease.ended >= min(lease.expires, lease.revoked), f"lease {lease_id} expired early", lease)

    def restored(self, source: str, reply: Any, began: float, ended: float) -> None:
        """Checks all keys of a backup from between two times. Each call must put a key without a lease."""
        found = {kv.key: kv for kv in reply.kvs}
        newest = max(reply.kvs, key=lambda kv: kv.mod_revision, default=pb.KeyValue(mod_revision=self.first))

        def check() -> None:
            leases = {0, *(kv.lease for kv in reply.kvs)}  # the others may have expired since
            expected = {key: kv for key, kv in self.states[newest.mod_revision].items() if kv.lease in leases}
            require(found == expected, f"{source} is not the state of one revision", found, expected)
            require(not found or self._calls[newest.value].sent <= ended, f"{source} has a later write", newest)

        with self._lock:
            required = max((revision for revision, time in self._acknowledged.items() if time < began), default=self.first)
            require(newest.mod_revision >= required, f"{source} lacks revision {required}", newest)
            require(reply.header.revision > self.floor, f"{source} reuses revisions", reply.header)
            self._check_at(newest.mod_revision, check)

    def finish(self) -> None:
        require(not self._pending, f"no watch delivered revision {self.last + 1}")
