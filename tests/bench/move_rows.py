#!/usr/bin/env python3
"""Rows of about 1 KiB for move.sh, as tab-separated values for `shardctl load`.

    move_rows.py MIB                  under the keys that shardkv-bench uses, so that they go everywhere
    move_rows.py MIB SHARD SHARDS     all in one shard of so many
"""

import random
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "support" / "python"))
from shard_hash import xxh64

VALUE_BYTES = 1000
ROW_BYTES = 1024


def main(mib, shard=None, shards=None):
    prefix = ""
    if shard is not None:
        tags = (f"tag-{number}" for number in range(1 << 20))
        prefix = "{" + next(tag for tag in tags if xxh64(tag.encode()) % int(shards) == int(shard)) + "}"
    letters = "".join(random.Random(1).choices("abcdefghijklmnopqrstuvwxyz0123456789", k=64 * 1024))
    print("key\tvalue")
    for number in range(int(mib) * 1024 * 1024 // ROW_BYTES):
        at = number * 7919 % (len(letters) - VALUE_BYTES)
        print(f"{prefix}{number:016}\t{letters[at:at + VALUE_BYTES]}")


if len(sys.argv) not in (2, 4):
    sys.exit(__doc__)
main(*sys.argv[1:])
