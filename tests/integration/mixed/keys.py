"""Hash tags that place a key in a chosen shard."""
from __future__ import annotations

import itertools

SHARD_COUNT = 8
# The workloads put no TTLs here: a shard without expiring keys migrates without its clock, which is a path of its own.
SHARD_WITHOUT_TTLS = SHARD_COUNT - 1

_MASK = 2**64 - 1
_PRIME1, _PRIME2, _PRIME3 = 0x9E3779B185EBCA87, 0xC2B2AE3D27D4EB4F, 0x165667B19E3779F9
_PRIME5 = 0x27D4EB2F165667C5


def _xxh64_short(data: bytes) -> int:
    """XXH64 with seed 0, for inputs of less than four bytes."""
    assert len(data) < 4
    state = _PRIME5 + len(data)
    for byte in data:
        state = (state ^ byte * _PRIME5) & _MASK
        state = ((state << 11 | state >> 53) * _PRIME1) & _MASK
    state = ((state ^ state >> 33) * _PRIME2) & _MASK
    state = ((state ^ state >> 29) * _PRIME3) & _MASK
    return state ^ state >> 32


def tag_of(shard: int, shard_count: int = SHARD_COUNT) -> str:
    return next(str(n) for n in itertools.count() if _xxh64_short(b"%d" % n) % shard_count == shard)


TAGS = [tag_of(shard) for shard in range(SHARD_COUNT)]


def key_in(shard: int, prefix: str, name: object) -> str:
    return f"{prefix}{{{TAGS[shard]}}}{name}"


def shard_of(key: str) -> int:
    """The shard of a key that key_in made."""
    return TAGS.index(key[key.index("{") + 1:key.index("}")])
