#!/usr/bin/env python3
"""Many processes count with one key, and every step counts exactly once.

    counter.py [--processes 8] [--steps 100] [--key counter]        # SHARDKV_CONTROLLERS=host:port,...

Each process reads the counter and sets it one higher if nobody was faster (compare and set). When an answer is lost, nobody knows
whether that step was counted. So the value also names the last step of every process: reading it again tells.
"""
from __future__ import annotations

import argparse
import json
import multiprocessing
from concurrent.futures import ProcessPoolExecutor

import shardkv


def read(db: shardkv.Client, key: str) -> tuple[dict[str, int], int]:
    """The steps of each process, and the version. 0: there is no counter yet."""
    row = db.get(key)
    return (json.loads(row.value), row.version) if row is not None else ({}, 0)


def step(db: shardkv.Client, key: str, name: str, number: int) -> int:
    """Counts one step, and returns how often somebody else was faster."""
    lost = 0
    while True:
        steps, version = read(db, key)
        if steps.get(name, 0) == number:
            return lost  # it was counted, though the answer was lost
        steps[name] = number
        try:
            db.cas(key, json.dumps(steps), version=version)
            return lost
        except shardkv.VersionMismatch:
            lost += 1
        except shardkv.Unknown:
            pass


def count(key: str, name: str, steps: int) -> int:
    with shardkv.connect() as db:
        return sum(step(db, key, name, number) for number in range(1, steps + 1))


def main() -> None:
    parser = argparse.ArgumentParser(description="Increment one counter from many processes.")
    parser.add_argument("--processes", type=int, default=8)
    parser.add_argument("--steps", type=int, default=100)
    parser.add_argument("--key", default="counter")
    options = parser.parse_args()
    with shardkv.connect() as db:
        db.delete(options.key)
    spawn = multiprocessing.get_context("spawn")  # a process that is forked after its parent has connected cannot connect
    start = spawn.Barrier(options.processes)  # otherwise one process can finish before the next has started
    with ProcessPoolExecutor(options.processes, spawn, initializer=start.wait, initargs=(60,)) as pool:
        work = [pool.submit(count, options.key, f"process {i}", options.steps) for i in range(options.processes)]
        lost = [one.result() for one in work]
    with shardkv.connect() as db:
        steps, _ = read(db, options.key)
    print(f"{sum(steps.values())} steps of {options.processes} processes; {sum(lost)} conflicts were retried")


if __name__ == "__main__":
    main()
