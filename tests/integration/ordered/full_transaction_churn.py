"""Every kind of transaction and snapshot keeps its invariant during constant splits, moves and merges."""
import collections
import concurrent.futures
import os
import random
import signal
import subprocess
import sys
import threading
import time
import unittest

import ordered
from checks import run_tests
from two_groups import TwoGroups

import shardkv
from shardkv import then_incr

BANK = [f"bank/{kind}{i}{j}" for kind in "ho" for i in range(8) for j in "ab"]
BULK = [f"bulk/{kind}{i:03}" for kind in "ho" for i in range(600)]
BOUNDS = ["bank/o2", "bank/o4b", "bank/o6", "bulk/o300", "seat/o3", "seat/o6"]
ROUNDS = 8


def transfer(db, rng, request_id=None):
    first, *others = rng.sample(rng.choice([BANK, BANK[16:]]), rng.randint(2, 4))
    steps = [then_incr(first, len(others)), *(then_incr(key, -1) for key in others)]
    version = db.txn(*steps, request_id=request_id)
    assert request_id is None or db.txn(*steps, request_id=request_id) == version


def transfer_once(db, rng):
    transfer(db, rng, rng.randbytes(16))


def transfer_interactively(db, rng):
    def move(tx):
        for key, delta in zip(keys, (1, -1)):
            tx.put(key, str(int(tx.get(key) or 0) + delta))

    keys = rng.sample(BANK, 2)
    db.transact(move)


def write_bulk(db, rng):
    db.txn(*(then_incr(key) for key in BULK), request_id=rng.choice([None, rng.randbytes(16)]))


def take_seat(db, rng):
    """A phantom would give two rows the same number."""
    key = f"seat/{rng.choice('ho')}{rng.randrange(10 ** 12)}"
    db.transact(lambda tx: tx.put(key, str(len(list(tx.scan(prefix="seat/"))))))


def read_bank(db, _):
    assert sum(int(row or 0) for row in db.snapshot(BANK)) == 0
    assert sum(int(row) for row in db.scan(prefix="bank/", consistent=True)) == 0


def read_bulk(db, _):
    assert len({int(row or 0) for row in db.snapshot(BULK)}) == 1
    rows = list(db.scan(prefix="bulk/o", consistent=True))
    assert not rows or ([row.key.decode() for row in rows] == BULK[600:] and len({int(row) for row in rows}) == 1)


WORKLOADS = [transfer, transfer_once, transfer_once, transfer_interactively, write_bulk, take_seat, take_seat, read_bank, read_bulk]


def die_in_transactions(controllers):
    db = shardkv.connect(controllers, timeout=120)
    transfer(db, random)
    threading.Timer(0.05, os.kill, (os.getpid(), signal.SIGKILL)).start()
    for _ in range(10000):
        random.choice([transfer, transfer_once])(db, random)


class Churn(unittest.TestCase):
    def work(self, seed, workload):
        rng = random.Random(seed)
        with shardkv.connect(self.cluster.controllers, timeout=120) as db:
            while not self.stop.wait(0.3 if "bulk" in workload.__name__ else 0.02):
                began = time.monotonic()
                workload(db, rng)
                self.seconds[workload].append(time.monotonic() - began)

    def disturb(self, workers):
        deadline = time.monotonic() + 900
        with ordered.Churn(self.cluster, BOUNDS) as churn:
            for number in range(1, ROUNDS + 1):
                while not churn.has_done(number) or any(len(self.seconds[workload]) < number for workload in WORKLOADS):
                    self.assertLess(time.monotonic(), deadline)
                    for worker in concurrent.futures.wait(workers, timeout=0.1).done:
                        worker.result()
                if number % 4 == 1:
                    self.cluster.kill_leader(1 + number // 4)
                elif number % 4 == 2:
                    ordered.add(self.cluster, f"seat/p{number}")
                elif number % 4 == 3:
                    died = subprocess.run([sys.executable, __file__, "--die", self.cluster.controllers], check=False)
                    self.assertEqual(died.returncode, -signal.SIGKILL)

    def test_invariants_hold(self):
        self.cluster = self.enterContext(TwoGroups(shards=4))
        self.stop = threading.Event()
        self.seconds = collections.defaultdict(list)
        for prefix in "bank/o", "bulk/o", "seat/o":
            ordered.add(self.cluster, prefix)
        with concurrent.futures.ThreadPoolExecutor(len(WORKLOADS)) as pool:
            workers = [pool.submit(self.work, seed, workload) for seed, workload in enumerate(WORKLOADS)]
            try:
                self.disturb(workers)
            finally:
                self.stop.set()
                for workload, seconds in self.seconds.items():
                    print(f"{workload.__name__}: {len(seconds)} calls, at most {max(seconds, default=0):.2f} s")
        for worker in workers:
            worker.result()
        db = self.enterContext(shardkv.connect(self.cluster.controllers, timeout=120))
        read_bank(db, None)
        self.assertEqual({int(row) for row in db.get_many(BULK)}, {len(self.seconds[write_bulk])})
        self.assertEqual(sorted(int(row) for row in db.scan(prefix="seat/")), list(range(len(self.seconds[take_seat]))))


if __name__ == "__main__":
    if sys.argv[1:2] == ["--die"]:
        die_in_transactions(sys.argv[2])
    run_tests(sys.argv[1:])
