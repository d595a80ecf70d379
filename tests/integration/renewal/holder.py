"""Holds a lock and a watch. Usage: holder.py NAME [TOKEN_FILE]

For each line of input, it writes that line to the watched key while it has the lock, and prints the value that the watch delivers.
"""
import sys

import shardkv

name, *token_file = sys.argv[1:]
with shardkv.connect(timeout=60, open_timeout=60, token_file=next(iter(token_file), None)) as db:
    lock, watch = db.lock(name, ttl=30), db.watch(name)
    assert lock.acquire()
    for line in sys.stdin:
        db.txn(lock.guard, shardkv.then_put(name, line.strip()))
        print(next(change for change in watch if change.value).value.decode(), flush=True)
