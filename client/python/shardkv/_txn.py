"""Transaction steps and their wire encoding (see docs/reference/grpc-api.md)."""
from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from . import _library
from ._errors import ChangeFailed, Code, ConditionFailed, Unknown
from ._words import Answer, Duration, Text, not_done, to_count, to_delta, to_key, to_ttl_ms, to_value

STEPS_MAX = 4 * 1024 * 1024
BYTES_MAX = 1024 * 1024 * 1024
IF_VERSION, IF_VALUE, IF_PRESENT, PUT, APPEND, DELETE, PUT_TTL = 1, 2, 3, 16, 17, 18, 19
PUT_KEEP_TTL, INCR, INCR_KEEP_TTL = 20, 21, 22
STEP_FAILURES: dict[int, str] = {
    Code.VERSION_MISMATCH: "does not hold",
    Code.TOO_LARGE: "would make the value too large",
    Code.NOT_INTEGER: "found a value that is not a signed 64-bit decimal integer",
    Code.OVERFLOW: "would overflow a signed 64-bit integer",
}


class Step(NamedTuple):
    """A transaction step, created by an if_* or then_* function."""

    key: bytes
    packed: bytes
    text: str
    number: int  # the version, or the TTL in milliseconds
    value_size: int  # the value is at the end of `packed`


def _varint(number: int) -> bytes:
    out = bytearray()
    while number >= 0x80:
        out.append(number & 0x7F | 0x80)
        number >>= 7
    out.append(number)
    return bytes(out)


def _step(kind: int, text: str, key: Text, number: int | None = None, value: bytes | None = None) -> Step:
    key_bytes = to_key(key)
    packed = bytes([kind]) + _varint(len(key_bytes)) + key_bytes
    if number is not None:
        packed += _varint(number)
    if value is not None:
        packed = packed + _varint(len(value)) + value
    return Step(key_bytes, packed, f"{text}({key if isinstance(key, str) else key_bytes!r})", number or 0, len(value or b""))


def if_version(key: Text, version: int) -> Step:
    """Condition: the key has this version. Version 0 means that the key does not exist."""
    return _step(IF_VERSION, "if_version", key, to_count("version", version))


def if_absent(key: Text) -> Step:
    """Condition: the key does not exist."""
    return _step(IF_VERSION, "if_absent", key, 0)


def if_present(key: Text) -> Step:
    """Condition: the key exists."""
    return _step(IF_PRESENT, "if_present", key)


def if_value(key: Text, value: Text) -> Step:
    """Condition: the key exists and has this value."""
    return _step(IF_VALUE, "if_value", key, value=to_value(value))


def _ttl(ttl: Duration | None) -> int:
    return 0 if ttl is None else to_ttl_ms(ttl)


def then_put(key: Text, value: Text, *, ttl: Duration | None = None, keep_ttl: bool = False) -> Step:
    """Change: sets the value. The TTL options are those of Client.put: then_put("session", "me", ttl=10)"""
    if ttl is not None or keep_ttl:
        return _step(PUT_KEEP_TTL if keep_ttl else PUT_TTL, "then_put", key, _ttl(ttl), to_value(value))
    return _step(PUT, "then_put", key, value=to_value(value))


def then_incr(key: Text, delta: int = 1, *, ttl: Duration | None = None, keep_ttl: bool = False) -> Step:
    """Change: adds to a counter, as Client.incr does. The transaction does not return the new value."""
    return _step(INCR_KEEP_TTL if keep_ttl else INCR, "then_incr", key, _ttl(ttl), to_value(str(to_delta(delta))))


def then_append(key: Text, value: Text) -> Step:
    """Change: appends to the value, creating the key if necessary."""
    return _step(APPEND, "then_append", key, value=to_value(value))


def then_delete(key: Text) -> Step:
    """Change: deletes the key."""
    return _step(DELETE, "then_delete", key)


def pack(steps: tuple[Step, ...]) -> tuple[bytes, bytes]:
    """The key that says where it goes, and the packed steps."""
    for step in steps:
        if not isinstance(step, Step):
            raise TypeError(f"a step is of type {type(step).__name__}; create steps with if_version, then_put, ...")
    if not 1 <= len(steps) <= STEPS_MAX:
        raise ValueError(f"{len(steps)} steps; give 1 to {STEPS_MAX}")
    size = sum(len(step.packed) for step in steps)
    if size > BYTES_MAX:
        raise ValueError(f"the steps have {size} bytes in total; give at most {BYTES_MAX}")
    return steps[0].key, b"".join([_varint(len(steps)), *(step.packed for step in steps)])


def check_commit(steps: Sequence[Step], answer: Answer) -> None:
    """Raises an error if the outcome is unknown or a step has failed."""
    if answer.outcome == _library.UNKNOWN:
        raise Unknown("the transaction may have been executed, or may be executed later; read a key to check", answer.code)
    if answer.code in STEP_FAILURES and answer.version < len(steps):
        text = f"nothing was changed: {steps[answer.version].text} {STEP_FAILURES[answer.code]}"
        if answer.code == Code.VERSION_MISMATCH:
            raise ConditionFailed(text, answer.version)
        raise ChangeFailed(text, answer.version, answer.code)


def to_outcome(steps: tuple[Step, ...], answer: Answer) -> int:
    check_commit(steps, answer)
    if answer.outcome != _library.DONE:
        raise not_done("the transaction", answer.code, answer.value)
    return answer.version
