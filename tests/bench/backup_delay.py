"""How long backups delay writes: the longest put and the longest cross-shard transaction of each
window, in windows with and without a backup, in turns. Two groups of three replicas.

    tests/bench/backup_delay.py BUILD [WINDOWS]

The data is stored under TMPDIR. Point it at a tmpfs to leave out the disk's own stalls.
"""

import importlib
import itertools
import os
import shutil
import statistics
import sys
import threading
import time

ROOT = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..")
sys.path[:0] = [os.path.join(ROOT, "tests", "support", "python"), os.path.join(ROOT, "client", "python")]
harness = importlib.import_module("cluster")
shardkv = importlib.import_module("shardkv")

ROWS = 20000


def add_second_group(cluster):
    cluster.start_group(2, 3)
    cluster.join(2, seconds=20)


def measure(db, action):
    """The longest put and transaction, in milliseconds, while `action` runs; and how long it ran."""
    longest = {"put": 0.0, "transaction": 0.0}
    stop = threading.Event()
    calls = {
        "put": lambda i: db.put(f"put{i % 100}", "x"),
        "transaction": lambda i: db.txn(*(shardkv.then_put(f"txn{(i + j) % 100}", "x") for j in range(3))),
    }

    def repeat(name):
        for i in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
            began = time.monotonic()
            calls[name](i)
            longest[name] = max(longest[name], (time.monotonic() - began) * 1000)

    threads = [threading.Thread(target=repeat, args=(name,)) for name in calls]
    for thread in threads:
        thread.start()
    began = time.monotonic()
    try:
        action()
    finally:
        stop.set()
        for thread in threads:
            thread.join()
    return longest, time.monotonic() - began


def main():
    build = os.path.abspath(sys.argv[1])
    windows = int(sys.argv[2]) if len(sys.argv) > 2 else 30
    os.environ["SHARDKV_LIBRARY"] = os.path.join(build, "lib", "libshardkv.so")
    results = {"with a backup": [], "without": []}
    with harness.Cluster(os.path.join(build, "bin"), shards=16) as cluster:
        add_second_group(cluster)
        destination = os.path.join(cluster.work, "backup")

        def backup():
            done = cluster.ctl("backup", destination)
            assert done.returncode == 0, done.stderr
            shutil.rmtree(destination)

        with shardkv.connect(cluster.controllers, timeout=30) as db:
            for first in range(0, ROWS, 500):
                db.txn(*(shardkv.then_put(f"row{i}", "v" * 128) for i in range(first, first + 500)))
            for _ in range(windows):
                longest, seconds = measure(db, backup)
                results["with a backup"].append(longest)
                results["without"].append(measure(db, lambda seconds=seconds: time.sleep(seconds))[0])
    for kind in ("put", "transaction"):
        for title, rows in results.items():
            times = [row[kind] for row in rows]
            print(f"longest {kind}, {title}: median {statistics.median(times):.1f} ms, maximum {max(times):.1f} ms")


if __name__ == "__main__":
    main()
