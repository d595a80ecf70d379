"""What people write, as the C library takes it; and its answers, as people read them."""
from __future__ import annotations

import math
from collections.abc import Iterable
from typing import NamedTuple, Union

from . import _library
from ._errors import REASONS, Code, NotDone, Unknown, VersionMismatch
from ._library import Command

Text = Union[str, bytes]
TIMEOUT_S_MAX = (2**32 - 1) // 1000
NAMES = {
    _library.GET: "get",
    _library.PUT: "put",
    _library.APPEND: "append",
    _library.DELETE: "delete",
    _library.CAS: "cas",
    _library.PUT_TTL: "put",
    _library.TTL: "ttl",
    _library.TOUCH: "touch",
    _library.PERSIST: "persist",
}


class _Row(NamedTuple):
    key: bytes
    value: bytes
    version: int


class Row(_Row):
    """A key with its value and version: key, value, version = row.

    row = db.get("name")
    row.value         # b"value"
    str(row)          # "value"; a value that is not UTF-8 raises UnicodeDecodeError
    db.cas("name", "new", version=row.version)

    For a row from a scan, `ttl` is the remaining TTL in seconds when the row was read, or math.inf if it has none. For
    other rows it is None; use db.ttl.
    """

    ttl: float | None = None

    def __str__(self) -> str:
        return self.value.decode()


class Answer(NamedTuple):
    """struct skv_result, with a value of its own. Of a command that was refused: why, if the servers have said it."""

    outcome: int
    code: int
    version: int
    value: bytes


def to_bytes(name: str, value: Text) -> bytes:
    if isinstance(value, str):
        return value.encode()
    if isinstance(value, bytes):
        return value
    raise TypeError(f"{name} is of type {type(value).__name__}; give str or bytes")


def to_key(value: Text, name: str = "key") -> bytes:
    key = to_bytes(name, value)
    if not 1 <= len(key) <= _library.KEY_BYTES_MAX:
        raise ValueError(f"{name} has {len(key)} bytes; give 1 to {_library.KEY_BYTES_MAX}")
    return key


def to_count(name: str, value: int, bits: int = 64) -> int:
    if not isinstance(value, int) or isinstance(value, bool):
        raise TypeError(f"{name} is of type {type(value).__name__}; give int")
    if not 0 <= value < 2**bits:
        raise ValueError(f"{name} is {value}; give 0 to {2**bits - 1}")
    return value


def to_seconds(name: str, value: float) -> float:
    if not isinstance(value, (int, float)) or isinstance(value, bool):
        raise TypeError(f"{name} is of type {type(value).__name__}; give seconds as float or int")
    if not 0 < value <= TIMEOUT_S_MAX:
        raise ValueError(f"{name} is {value} seconds; give more than 0 and at most {TIMEOUT_S_MAX}")
    return float(value)


def to_ms(seconds: float) -> int:
    return math.ceil(seconds * 1000)


def to_ttl_ms(seconds: float) -> int:
    if not isinstance(seconds, (int, float)) or isinstance(seconds, bool):
        raise TypeError(f"ttl is of type {type(seconds).__name__}; give seconds as float or int")
    if not 0 < seconds <= _library.TTL_MS_MAX // 1000:
        raise ValueError(f"ttl is {seconds} seconds; give more than 0 and at most {_library.TTL_MS_MAX // 1000}")
    return to_ms(seconds)


def to_put(ttl: float | None) -> tuple[int, int]:
    """The operation, and the number that it takes."""
    return (_library.PUT, 0) if ttl is None else (_library.PUT_TTL, to_ttl_ms(ttl))


def to_command(op: int, key: Text, value: Text, version: int, timeout_s: float) -> Command:
    """Everything is checked here, before anything is sent."""
    key_bytes = to_key(key)
    value_bytes = to_bytes("value", value)
    if len(value_bytes) > _library.VALUE_BYTES_MAX:
        raise ValueError(f"value has {len(value_bytes)} bytes; give at most {_library.VALUE_BYTES_MAX}")
    return Command(
        op, key_bytes, len(key_bytes), value_bytes, len(value_bytes), to_count("version", version), to_ms(timeout_s)
    )


def not_done(what: str, code: int, why: bytes = b"") -> NotDone:
    """`why`: what the servers said, if they did."""
    reason = why.decode(errors="replace") or REASONS.get(Code(code), "no reason is known: try again")
    return NotDone(f"{what} was not done: {reason}", code)


def to_version(op: int, answer: Answer) -> int:
    """The key's version after the command, or the exception that says how it ended."""
    name = NAMES[op]
    if answer.outcome == _library.UNKNOWN:
        raise Unknown(
            f"{name} may have been executed, or may be executed later: no response arrived in time; read the key to check",
            answer.code,
        )
    if answer.code == Code.VERSION_MISMATCH:
        present = f"has version {answer.version}" if answer.version else "does not exist"
        raise VersionMismatch(f"{name} was not done: the key {present}; read it again before you retry", answer.version)
    if answer.outcome != _library.DONE:
        raise not_done(name, answer.code, answer.value)
    return answer.version


def to_row(key: Text, answer: Answer) -> Row | None:
    version = to_version(_library.GET, answer)
    return None if answer.code == Code.NOT_FOUND else Row(to_bytes("key", key), answer.value, version)


def to_keys(keys: Iterable[Text]) -> list[bytes]:
    if isinstance(keys, (str, bytes)):
        raise TypeError(f"keys is of type {type(keys).__name__}; give a list of keys")
    return [to_key(key) for key in keys]


def to_rows(keys: list[bytes], answers: list[Answer]) -> list[Row | None]:
    return [to_row(key, answer) for key, answer in zip(keys, answers)]


def to_ttl(answer: Answer) -> float | None:
    to_version(_library.TTL, answer)
    if answer.code == Code.NOT_FOUND:
        return None
    return int(answer.value) / 1000 if answer.value else math.inf
