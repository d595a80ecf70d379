"""What people write, as the C library takes it; and its answers, as people read them."""
from __future__ import annotations

import math
import numbers
from collections.abc import Iterable, Mapping
from datetime import timedelta
from typing import TYPE_CHECKING, Any, NamedTuple, Union

from . import _library
from ._errors import REASONS, Code, Conflict, NotDone, Unknown, VersionMismatch

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer
else:
    ReadableBuffer = Union[bytes, bytearray, memoryview]

Text = Union[str, ReadableBuffer]
Duration = Union[float, timedelta]  # a number is in seconds
TIMEOUT_S_MAX = (2**32 - 1) // 1000


class _Row(NamedTuple):
    key: bytes
    value: bytes
    version: int


class Row(_Row):
    """A key with its value and version: key, value, version = row.

    row = db.get("name")
    row.value         # b"value"
    str(row)          # "value"; a value that is not UTF-8 raises UnicodeDecodeError
    int(db.get("visits") or 0)
    db.cas("name", "new", version=row.version)

    For a row from a scan or from get(with_ttl=True), `ttl` is the remaining TTL in seconds when the row was read, or
    math.inf if it has none. For other rows it is None.
    """

    ttl: float | None = None

    def __str__(self) -> str:
        return self.value.decode()

    def __int__(self) -> int:
        return int(self.value)

    def __float__(self) -> float:
        return float(self.value)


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
    try:
        view = memoryview(value)
    except TypeError:
        raise TypeError(f"{name} is of type {type(value).__name__}; give str or bytes, or a bytes-like object") from None
    with view:
        # A NumPy scalar is a number rather than data, and an array of objects holds addresses.
        if isinstance(value, numbers.Number) or view.format == "O":
            raise TypeError(f"{name} is of type {type(value).__name__}; convert it to str or bytes")
        return view.tobytes()


def set_texts(options: object, fields: Iterable[str], given: Mapping[str, Any]) -> None:
    """Sets pointers in a C struct, and their sizes, from the options that are not None."""
    for name in fields:
        if given.get(name) is not None:
            text = to_bytes(name, given[name])
            setattr(options, name, text)
            setattr(options, name + "_size", len(text))


def to_value(value: Text) -> bytes:
    value_bytes = to_bytes("value", value)
    if len(value_bytes) > _library.VALUE_BYTES_MAX:
        raise ValueError(f"value has {len(value_bytes)} bytes; give at most {_library.VALUE_BYTES_MAX}")
    return value_bytes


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


def to_delta(delta: int) -> int:
    if not isinstance(delta, int) or isinstance(delta, bool):
        raise TypeError(f"delta is of type {type(delta).__name__}; give int")
    if not -(2**63) <= delta < 2**63:
        raise ValueError(f"delta is {delta}; give a signed 64-bit integer")
    return int(delta)


def to_seconds(name: str, value: Duration, maximum: int = TIMEOUT_S_MAX) -> float:
    if isinstance(value, timedelta):
        value = value.total_seconds()
    if not isinstance(value, (int, float)) or isinstance(value, bool):
        raise TypeError(f"{name} is of type {type(value).__name__}; give seconds as float or int, or a timedelta")
    if not 0 < value <= maximum:
        raise ValueError(f"{name} is {value} seconds; give more than 0 and at most {maximum}")
    return float(value)


def to_wait(name: str, value: Duration | None) -> float | None:
    """Like to_seconds, but also accepts zero, and None for no limit."""
    if value is None or value == math.inf:
        return None
    return 0.0 if value in (0, timedelta()) else to_seconds(name, value)


def to_ms(seconds: float) -> int:
    return math.ceil(seconds * 1000)


def to_ttl_ms(ttl: Duration) -> int:
    return to_ms(to_seconds("ttl", ttl, _library.TTL_MS_MAX // 1000))


def not_done(what: str, code: int, why: bytes = b"") -> NotDone:
    """`why`: what the servers said, if they did."""
    reason = why.decode(errors="replace") or REASONS.get(Code(code), "no reason is known: try again")
    return (Conflict if code == Code.CONFLICT else NotDone)(f"{what} was not done: {reason}", code)


def to_version(name: str, answer: Answer) -> int:
    """The key's version after the command, or the exception that says how it ended."""
    if answer.outcome == _library.UNKNOWN:
        raise Unknown(
            f"{name} may have been executed, or may be executed later: an attempt was not confirmed; read the key to check",
            answer.code,
        )
    if answer.code == Code.VERSION_MISMATCH:
        present = f"has version {answer.version}" if answer.version else "does not exist"
        raise VersionMismatch(f"{name} was not done: the key {present}; read it again before you retry", answer.version)
    if answer.outcome != _library.DONE:
        raise not_done(name, answer.code, answer.value)
    return answer.version


def to_row(key: bytes, answer: Answer, with_ttl: bool = False) -> Row | None:
    version = to_version("get", answer)
    if answer.code == Code.NOT_FOUND:
        return None
    if not with_ttl:
        return Row(key, answer.value, version)
    row = Row(key, answer.value[:-8], version)  # as skv_result_split_ttl
    row.ttl = int.from_bytes(answer.value[-8:], "little") / 1000 or math.inf
    return row


def to_keys(keys: Iterable[Text]) -> list[bytes]:
    if isinstance(keys, (str, bytes, bytearray, memoryview)):
        raise TypeError(f"keys is of type {type(keys).__name__}; give a list of keys")
    return [to_key(key) for key in keys]


def to_rows(keys: list[bytes], answers: list[Answer]) -> list[Row | None]:
    return [to_row(key, answer) for key, answer in zip(keys, answers)]
