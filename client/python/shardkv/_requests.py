"""The operations that are one command of libshardkv, for both Client and AsyncClient.

Each function takes the arguments of the method of its name, and returns a Request. The clients only send it and wait.
"""
from __future__ import annotations

import ctypes
import math
from collections.abc import Callable
from datetime import timedelta
from functools import partial
from typing import TypeVar

from ._errors import Code
from ._library import Command, Update
from ._txn import Step, pack, to_outcome
from ._words import (
    Answer,
    Duration,
    Row,
    Text,
    to_count,
    to_delta,
    to_key,
    to_ms,
    to_row,
    to_seconds,
    to_ttl_ms,
    to_value,
    to_version,
)

# enum skv_op
GET, PUT, APPEND, DELETE, CAS, TXN, PUT_TTL, TTL, TOUCH, PERSIST = range(1, 11)
INCR, PUT_EX, CAS_EX, GET_EX, GET_STALE = range(12, 17)
REQUEST_ID_BYTES_MAX = 64

T = TypeVar("T")
# The fields op, key, value and expected of struct skv_command, and a function that returns the result or raises an error.
Request = tuple[int, Text, Text | Update, int, Callable[[Answer], T]]


def to_command(request: Request[object], timeout_s: float) -> Command:
    """Validates the fields that all operations share, before anything is sent."""
    op, key, value, expected, _ = request
    key = to_key(key)
    expected = to_count("version", expected)
    if isinstance(value, Update):
        command = Command(op, key, len(key), ctypes.addressof(value), ctypes.sizeof(value), expected, to_ms(timeout_s))
        command.update = value  # keeps it alive
        return command
    value = value if op == TXN and isinstance(value, bytes) else to_value(value)  # steps have a higher limit
    return Command(op, key, len(key), value, len(value), expected, to_ms(timeout_s))


def to_request_id(request_id: Text | None) -> bytes:
    if request_id is None:
        return b""
    encoded = request_id.encode() if isinstance(request_id, str) else request_id
    if not isinstance(encoded, bytes) or not 1 <= len(encoded) <= REQUEST_ID_BYTES_MAX:
        raise ValueError(f"request_id must be a string of 1 to {REQUEST_ID_BYTES_MAX} bytes, such as str(uuid.uuid4())")
    return encoded


def _update(value: Text, ttl: Duration | None, keep_ttl: bool, delta: int = 0) -> Update:
    value = to_value(value)
    return Update(value, len(value), to_delta(delta), 0 if ttl is None else to_ttl_ms(ttl), bool(keep_ttl))


def get(key: Text, with_ttl: bool = False, max_staleness: Duration | None = None) -> Request[Row | None]:
    key_bytes = to_key(key)
    if max_staleness is None or max_staleness in (0, timedelta()):
        op, staleness_ms = GET_EX if with_ttl else GET, 0
    elif with_ttl:
        raise ValueError("with_ttl cannot be combined with max_staleness: only the leader reports TTLs")
    else:
        op, staleness_ms = GET_STALE, int(to_seconds("max_staleness", max_staleness) * 1000)  # rounded down
    return op, key_bytes, b"", staleness_ms, lambda answer: to_row(key_bytes, answer, with_ttl)


def exists(key: Text) -> Request[bool]:
    return TTL, to_key(key), b"", 0, lambda answer: to_row(b"", answer) is not None


def put(key: Text, value: Text, ttl: Duration | None, keep_ttl: bool) -> Request[int]:
    if ttl is None and not keep_ttl:  # skips the cost of an Update
        return PUT, key, value, 0, partial(to_version, "put")
    return PUT_EX, key, _update(value, ttl, keep_ttl), 0, partial(to_version, "put")


def incr(key: Text, delta: int, ttl: Duration | None, keep_ttl: bool) -> Request[int]:
    return INCR, key, _update(b"", ttl, keep_ttl, delta), 0, lambda answer: ctypes.c_int64(to_version("incr", answer)).value


def append(key: Text, value: Text) -> Request[int]:
    return APPEND, key, value, 0, partial(to_version, "append")


def delete(key: Text) -> Request[None]:
    def decode(answer: Answer) -> None:
        to_version("delete", answer)

    return DELETE, key, b"", 0, decode


def cas(key: Text, value: Text, version: int, ttl: Duration | None, keep_ttl: bool) -> Request[int]:
    return CAS_EX, key, _update(value, ttl, keep_ttl), version, partial(to_version, "cas")


def ttl(key: Text) -> Request[float | None]:
    def decode(answer: Answer) -> float | None:
        to_version("ttl", answer)
        if answer.code == Code.NOT_FOUND:
            return None
        return int(answer.value) / 1000 if answer.value else math.inf

    return TTL, key, b"", 0, decode


def touch(key: Text, ttl: Duration) -> Request[int]:
    return TOUCH, key, b"", to_ttl_ms(ttl), partial(to_version, "touch")


def persist(key: Text) -> Request[int]:
    return PERSIST, key, b"", 0, partial(to_version, "persist")


def txn(steps: tuple[Step, ...]) -> Request[int]:
    key, packed = pack(steps)
    return TXN, key, packed, 0, partial(to_outcome, steps)
