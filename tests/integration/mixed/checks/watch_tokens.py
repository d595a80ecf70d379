"""Compares the positions of two watches of the same keys. client/watch/watch_token.c describes the tokens."""
from __future__ import annotations

import io
from typing import NamedTuple

SPANS_FORMAT = 3
HEAD_BYTES = 5
TAIL_BYTES = 8


class Span(NamedTuple):
    start: bytes
    end: bytes  # empty: to the last key
    position: int  # 0 if the watch has none yet

    def overlaps(self, other: Span) -> bool:
        return (not self.end or other.start < self.end) and (not other.end or self.start < other.end)


def has_spans(token: bytes) -> bool:
    return token[0] == SPANS_FORMAT


def decode(token: bytes, name: bytes) -> tuple[list[Span], list[int]]:
    """Returns the spans, and the positions in hash shards. `name` is the watched key, prefix or tag."""
    body = token[HEAD_BYTES:-TAIL_BYTES]
    reader = io.BytesIO(body)

    def varint() -> int:
        byte = reader.read(1)[0]
        return byte if byte < 0x80 else byte & 0x7F | varint() << 7

    def bound(previous: bytes) -> bytes:
        return previous[:varint()] + reader.read(varint())

    varint()  # the number of hash shards
    spans, end = [], name
    for _ in range(varint()):
        start = bound(end)
        end = bound(start)
        varint()  # the shard
        spans.append(Span(start, end, varint()))
    hashed = []
    while reader.tell() < len(body):
        hashed.append(varint())
        varint()  # the group
    return spans, hashed


def has_reached(token: bytes, reference: bytes, name: bytes) -> bool:
    """Whether `token` is at or after `reference` for every key. Both must have spans.

    A key's change numbers keep increasing through splits and merges, so its shard does not matter.
    """
    (spans, hashed), (wanted_spans, wanted_hashed) = decode(token, name), decode(reference, name)
    return (all(position >= wanted for position, wanted in zip(hashed, wanted_hashed, strict=False))
            and all(min((span.position for span in spans if span.overlaps(wanted)), default=-1) >= wanted.position
                    for wanted in wanted_spans))
