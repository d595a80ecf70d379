"""Reads and follows the leader of an election."""
from __future__ import annotations

import ctypes
import time
from typing import NamedTuple

from ._connection import Connection
from ._errors import Code, NotDone
from ._library import Result
from ._resource import Resource
from ._scan import FINAL
from ._waiting import SLICE_S
from ._watch import OutageReporter
from ._words import not_done, to_ms

OUTAGE_S = 3  # SKV_WATCH_OUTAGE_MS


class Leader(NamedTuple):
    """The holder of a lock: the value that it published, and its fencing token."""

    value: bytes
    token: int


def _take_leader(connection: Connection, result: Result) -> Leader | None:
    value = ctypes.string_at(result.value, result.value_size) if result.value_size else b""
    code, token = result.code, result.version
    connection.library.skv_result_free(ctypes.byref(result))
    if code == Code.INVALID:
        raise ValueError("the key of this election contains other data; choose another name")
    if code not in (Code.OK, Code.NOT_FOUND):
        raise not_done("reading the leader", code, connection.reason(code))
    return Leader(value, token) if code == Code.OK else None


def read_leader(connection: Connection, name: bytes, timeout_s: float) -> Leader | None:
    """Blocks in the C library."""
    result = Result()
    client = connection.handle()
    try:
        connection.library.skv_leader_get(client, name, len(name), to_ms(timeout_s), ctypes.byref(result))
        return _take_leader(connection, result)
    finally:
        del client  # a traceback must not keep the client open


class Observer(Resource):
    def __init__(self, connection: Connection, name: bytes, timeout_s: float) -> None:
        """Blocks in the C library."""
        super().__init__(connection, "observer", connection.library.skv_observer_open, name, len(name), to_ms(timeout_s))
        self._reporter = OutageReporter(None)
        self._failing_since: float | None = None

    def step(self) -> list[Leader | None]:
        """Waits for one slice at most. Returns the new state, if there is one."""
        result = Result()
        states = []
        try:
            states.append(
                self.call("next", to_ms(SLICE_S), ctypes.byref(result), copy=lambda _: _take_leader(self.connection, result))
            )
        except NotDone as error:
            if error.code in FINAL or self.connection.detached:
                raise
        now = time.monotonic()
        self._failing_since = None if states or result.code == Code.TIMEOUT else self._failing_since or now
        outage_s = now - (self._failing_since or now)
        self._reporter.report(outage_s if outage_s >= OUTAGE_S else 0)
        return states
