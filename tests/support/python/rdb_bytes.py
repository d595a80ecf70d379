"""Builds DUMP payloads, including those that no server would write."""
from __future__ import annotations

import functools
import struct

REMAINDERS = [functools.reduce(lambda bits, _: bits >> 1 ^ bits % 2 * 0x95AC9329AC4BC9B5, range(8), byte) for byte in range(256)]


def seal(body: bytes, version: int = 10) -> bytes:
    body += struct.pack("<H", version)
    checksum = 0
    for byte in body:
        checksum = checksum >> 8 ^ REMAINDERS[checksum % 256 ^ byte]
    return body + struct.pack("<Q", checksum)


def fields(*values: int | bytes) -> bytes:
    """An int becomes a length, and bytes become a string."""
    return b"".join(fields(len(value)) + value if isinstance(value, bytes) else
                    bytes([value]) if value < 64 else struct.pack(">BQ", 0x81, value) for value in values)


def listpack(*items: int | bytes) -> bytes:
    """For integers up to 127, and for up to 63 bytes."""
    body = b"".join(bytes([item, 1] if isinstance(item, int) else [0x80 + len(item), *item, len(item) + 1]) for item in items)
    return struct.pack("<IH", len(body) + 7, len(items)) + body + b"\xff"


def compressed_run(size: int) -> bytes:
    """A string of about this many equal bytes, with LZF's highest ratio."""
    count = size // 264
    return b"\xc3" + fields(2 + 3 * count, 1 + 264 * count) + b"\0a" + b"\xe0\xff\0" * count
