"""Moves money between four accounts until standard input closes. Usage: transfer.py PREFIX WORKERS [--asyncio]"""
import argparse
import asyncio
import contextlib
import itertools
import os
import random
import sys
import threading
import traceback
from collections.abc import Iterator

import shardkv

TIMEOUT_S = 60
TOTAL = 1000
stopping = threading.Event()


class InsufficientFunds(Exception):
    pass


def check_total(rows: list[shardkv.Row]) -> None:
    if sum(map(int, rows)) != TOTAL:
        print(f"inconsistent scan: {rows}", file=sys.stderr, flush=True)
        os._exit(1)  # a retry could hide an exception


def transfers(prefix: str) -> Iterator[tuple[str, str, bool]]:
    for number in itertools.takewhile(lambda _: not stopping.is_set(), itertools.count(1)):
        source, target = random.sample(range(4), 2)
        yield f"{prefix}account:{source}", f"{prefix}account:{target}", number % 10 == 0


def move(tx: shardkv.Transaction | shardkv.AsyncTransaction, prefix: str, source: shardkv.Row | None, target: str) -> None:
    if source is None or int(source) == 0:
        raise InsufficientFunds
    tx.put(source.key, str(int(source) - 1))
    tx.incr(target)
    tx.incr(prefix + "count")


@contextlib.contextmanager
def reported() -> Iterator[None]:
    try:
        yield
        os.write(1, b"committed\n")
    except InsufficientFunds:
        pass
    except Exception:  # noqa: BLE001 (any other error fails the process, from any thread)
        traceback.print_exc()
        os._exit(1)


def wait_for_stop() -> None:
    sys.stdin.read()
    stopping.set()


def run_threads(prefix: str, workers: int) -> None:
    db = shardkv.connect(timeout=TIMEOUT_S, open_timeout=TIMEOUT_S)

    @db.transactional
    def transfer(tx: shardkv.Transaction, source: str, target: str, scans: bool) -> None:
        if scans:
            check_total(tx.scan(prefix=prefix + "account:"))
        move(tx, prefix, tx.get(source), target)

    def work() -> None:
        for arguments in transfers(prefix):
            with reported():
                transfer(*arguments)

    with db:
        print("ready", flush=True)
        threads = [threading.Thread(target=work) for _ in range(workers)]
        for thread in threads:
            thread.start()
        wait_for_stop()
        for thread in threads:
            thread.join()


async def run_tasks(prefix: str, workers: int) -> None:
    db = shardkv.connect_async(timeout=TIMEOUT_S, open_timeout=TIMEOUT_S)

    @db.transactional
    async def transfer(tx: shardkv.AsyncTransaction, source: str, target: str, scans: bool) -> None:
        if scans:
            check_total(await tx.scan(prefix=prefix + "account:"))
        move(tx, prefix, await tx.get(source), target)

    async def work() -> None:
        for arguments in transfers(prefix):
            with reported():
                await transfer(*arguments)

    async with db:
        print("ready", flush=True)
        await asyncio.gather(asyncio.to_thread(wait_for_stop), *(work() for _ in range(workers)))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("prefix")
    parser.add_argument("workers", type=int)
    parser.add_argument("--asyncio", action="store_true")
    options = parser.parse_args()
    if options.asyncio:
        asyncio.run(run_tasks(options.prefix, options.workers))
    else:
        run_threads(options.prefix, options.workers)
