"""Hash tags that place a key in a chosen shard."""
from __future__ import annotations

import itertools
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "support" / "python"))
from shard_hash import xxh64

SHARD_COUNT = 8
# The workloads put no TTLs here: a shard without expiring keys migrates without its clock, which is a path of its own.
SHARD_WITHOUT_TTLS = SHARD_COUNT - 1


def tag_of(shard: int, shard_count: int = SHARD_COUNT) -> str:
    return next(str(n) for n in itertools.count() if xxh64(b"%d" % n) % shard_count == shard)


TAGS = [tag_of(shard) for shard in range(SHARD_COUNT)]


def key_in(shard: int, prefix: str, name: object) -> str:
    return f"{prefix}{{{TAGS[shard]}}}{name}"


def shard_of(key: str) -> int:
    """The shard of a key that key_in made."""
    return TAGS.index(key[key.index("{") + 1:key.index("}")])
