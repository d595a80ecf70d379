"""Keys are written in order while three secure nodes grow to five. Then a zipfian load spreads, and a node leaves.

GROWTH_KEYS sets the number of keys.
"""
import itertools
import os
import random
import statistics
import time
from pathlib import Path

import ordered
from nodes import Nodes, wait_for

KEYS = int(os.environ.get("GROWTH_KEYS", "400000"))
BATCH = 1000
RANDOM = random.Random(1)


def key(number):
    return b"log/%010d" % number


def is_even(values, tolerance):
    print(time.strftime("%X"), values, flush=True)
    mean = statistics.mean(values)
    return all(abs(value - mean) < tolerance * mean for value in values)


def grow(cluster, client):
    for first in range(0, KEYS, BATCH):
        client.put_many({key(i): RANDOM.randbytes(100) for i in range(first, first + BATCH)}, timeout=60)
        time.sleep(30 * BATCH / KEYS)
        if first == KEYS // BATCH // 3 * BATCH:
            cluster[4].start()
            cluster[5].start()
    cluster.settle(5)

    def has_even_bytes():
        time.sleep(2)
        report = cluster.report()
        return is_even([node["bytes"] for node in report["nodes"]], 0.2) and not report["migrations"]

    wait_for(has_even_bytes, "the machines have even bytes", 300)


def heat(cluster, client):
    hot = [key(i) for i in range(2000)]
    weights = list(itertools.accumulate(1 / rank for rank in range(2, len(hot) + 2)))

    def has_even_load():
        for _ in range(40):
            assert all(client.get_many(RANDOM.choices(hot, cum_weights=weights, k=300), timeout=60))
            time.sleep(0.05)
        ranges = cluster.report().get("ranges")
        return ranges and is_even([group["operations_per_s"] for group in ranges["groups"]], 0.5)

    wait_for(has_even_load, "all groups have load", 300)


def main():
    with Nodes(Path(os.environ["SHARDKV_BIN_DIR"]).parent) as cluster:
        cluster.create()
        ordered.add(cluster, "log/", automatic=True)
        with cluster.connect() as client:
            grow(cluster, client)
            heat(cluster, client)
            print(cluster.ctl("status"))
            cluster.ctl("node", "remove", cluster[5].address)
            cluster.settle(4, 300)
            assert client.count(prefix="log/", timeout=120) == KEYS


if __name__ == "__main__":
    main()
