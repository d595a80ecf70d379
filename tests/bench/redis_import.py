#!/usr/bin/python3
"""Compares the import's rate for each type with that for strings, and that with pipelined SETs.

    SHARDKV_BIN_DIR=build/release/bin redis_import.py [--mib N]

Elements have 40 bytes. Each rate is the best of three rounds, without the comparison that ends an import.
"""
import argparse
import contextlib
import math
import random
import subprocess
import sys
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "support" / "python"))
from cluster import Cluster
from dataset import run_all
from redis_gateway import BIN_DIR, Gateway, Redis

ELEMENT_BYTES = 40
ROUNDS = 3
WRITERS = {
    "string": lambda key, items: [("SET", key, b"".join(items))],
    "list": lambda key, items: [("RPUSH", key, *items)],
    "set": lambda key, items: [("SADD", key, *items)],
    "hash": lambda key, items: [("HSET", key, *(part for item in items for part in (item[:8], item[8:])))],
    "zset": lambda key, items: [("ZADD", key, *(part for score, item in enumerate(items) for part in (score, item[8:])))],
    "stream": lambda key, items: [("XADD", key, "*", "f", item[17:]) for item in items],
}


def fill(redis, kind, key_count, length):
    """A score counts as 8 bytes, and a stream ID as 16."""
    with redis.client() as client:
        run_all(client, [command for key in range(key_count)
                         for command in WRITERS[kind](f"key:{key:012}", [random.randbytes(ELEMENT_BYTES) for _ in range(length)])])


def import_rate(cluster, redis, key_count):
    """In keys per second, for the load alone."""
    with Gateway(cluster, f"--key-prefix={redis.port}:") as gateway:
        output = subprocess.check_output([gateway.command[0], "import", "--replicate", f"--from=127.0.0.1:{redis.port}",
                                          f"--to=127.0.0.1:{gateway.port}"], text=True, timeout=300)
    return key_count / float(output.split(f"keys loaded: {key_count} in ")[1].split()[0])


def set_rate(cluster, key_count, size):
    with Gateway(cluster) as gateway:
        began = time.monotonic()
        subprocess.run(f"redis-benchmark -h 127.0.0.1 -p {gateway.port} -t set -c 16 -P 64 -n {key_count} -r {10**9} -d {size}".split(),
                       check=True, capture_output=True, timeout=300)
        return key_count / (time.monotonic() - began)


def best_rates(key_count, length):
    rounds = []
    with contextlib.ExitStack() as stack:
        sources = {kind: stack.enter_context(Redis("--repl-diskless-sync-delay", "0")) for kind in WRITERS}
        for kind, redis in sources.items():
            fill(redis, kind, key_count, length)
        for _ in range(ROUNDS):
            with Cluster(BIN_DIR) as cluster:
                set_rate(cluster, 1024, 1)  # waits for the shards
                rounds.append({kind: import_rate(cluster, redis, key_count) for kind, redis in sources.items()}
                              | {"SET": set_rate(cluster, math.ceil(key_count / 1024) * 1024, length * ELEMENT_BYTES)})
    return {kind: max(rates[kind] for rates in rounds) for kind in rounds[0]}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mib", type=int, default=8, help="the data of each measurement")
    total_bytes = parser.parse_args().mib << 20
    for length in (5, 500):
        size = length * ELEMENT_BYTES
        rates = best_rates(total_bytes // size, length)
        for kind in WRITERS:
            base = "SET" if kind == "string" else "string"
            print(f"{size:6} bytes  {kind:6} {rates[kind]:8.0f} keys/s  {rates[kind] / rates[base]:.2f} of {base}", flush=True)


if __name__ == "__main__":
    main()
