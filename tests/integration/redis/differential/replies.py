"""Compares replies. This is the full list of what may differ between two correct servers."""
import time

from redis_gateway import Error

from .generator import ABSOLUTE_TIME_MIN

# The number of elements in an item. Comparison.compare_key checks the order wherever Redis has one.
UNORDERED = {"KEYS": 1, "HGETALL": 2, "HKEYS": 1, "HVALS": 1, "SMEMBERS": 1, "SUNION": 1, "SINTER": 1, "SDIFF": 1}
UNITS_PER_SECOND = {"TTL": 1, "EXPIRETIME": 1, "PTTL": 1000, "PEXPIRETIME": 1000}
DELAY_MAX_SECONDS = 180  # between the servers' runs of one command: twice the client's timeout


def elements(reply):
    return reply[1] if isinstance(reply, tuple) else reply


def kind(reply):
    return reply[0] if isinstance(reply, tuple) else type(reply).__name__


def items(reply, width):
    flat = elements(reply)
    return [tuple(flat[i:i + width]) for i in range(0, len(flat), width)]


def without_negative_zero(reply):
    """Whether Redis keeps the sign of a zero score depends on the encoding."""
    if isinstance(reply, list):
        return [without_negative_zero(element) for element in reply]
    return b"0" if reply == b"-0" else (",", "0") if reply == (",", "-0") else reply


def coarse_time(ms):
    """A recent Unix time becomes an age. The tests choose ages that are whole multiples of this unit."""
    return round((time.time() * 1000 - ms if ms > 10**12 else ms) / 3_000_000)


def pending_entries(entries):
    return [[*start, coarse_time(ms), count] for *start, ms, count in entries]


def stream_info(value, field=b""):
    if field.startswith(b"radix-tree"):
        return None
    if field in (b"idle", b"seen-time"):
        return coarse_time(value)
    if not isinstance(elements(value), list) or field not in (b"", b"groups", b"consumers", b"pending"):
        return value
    if field == b"pending":
        return pending_entries(value)
    if b"length" in elements(value) or b"name" in elements(value):  # a script reorders the fields
        return kind(value), [(name, stream_info(each, name)) for name, each in items(value, 2)]
    return kind(value), [stream_info(each) for each in elements(value)]


def normalize(name, reply):
    if name.startswith(("Z", "BZ")):
        return without_negative_zero(reply)
    if isinstance(elements(reply), list):
        if name == "FUNCTION" and b"library_name" in leaves(reply):
            return sorted(reply, key=repr)
        if name in UNORDERED:
            return kind(reply), sorted(items(reply, UNORDERED[name]))
        if name == "XINFO":
            return stream_info(reply)
        if name == "XPENDING" and reply and isinstance(reply[0], list):
            return pending_entries(reply)
    return reply


def agree(name, actual, expected):
    if actual == expected or isinstance(expected, Error):
        return actual == expected
    if name in UNITS_PER_SECOND and isinstance(actual, int) and isinstance(expected, int):
        unit = UNITS_PER_SECOND[name]
        depends_on_clock = 0 < expected < ABSOLUTE_TIME_MIN * unit
        return depends_on_clock and abs(actual - expected) <= DELAY_MAX_SECONDS * unit
    return normalize(name, actual) == normalize(name, expected)


def shape(reply):
    """A random reply without its values."""
    if isinstance(elements(reply), list):
        return kind(reply), [shape(element) for element in elements(reply)]
    return kind(reply) if isinstance(reply, (bytes, tuple)) else reply


def leaves(reply):
    if isinstance(elements(reply), list):
        return [leaf for element in elements(reply) for leaf in leaves(element)]
    return [reply]
