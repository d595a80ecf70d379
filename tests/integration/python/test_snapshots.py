"""Key snapshots and consistent scans on real processes: two groups, the first with three replicas.

test_snapshots.py BIN_DIR LIBRARY [unittest's arguments]
"""

import contextlib
import importlib
import itertools
import os
import random
import signal
import sys
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "support", "python"))
import cluster as harness
from processes import freeze

BIN_DIR, LIBRARY = os.path.abspath(sys.argv[1]), os.path.abspath(sys.argv[2])
sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "..", "client", "python"))
os.environ["SHARDKV_LIBRARY"] = LIBRARY
shardkv = importlib.import_module("shardkv")

SHARDS = 16
IN_SHARD = {1: "session", 2: "cart", 6: "order", 9: "lease"}


@contextlib.contextmanager
def in_background(*steps):
    """Repeats each step on a thread of its own, and passes its exceptions on."""
    stop = threading.Event()

    def repeat(step):
        while not stop.is_set():
            step()

    with ThreadPoolExecutor(len(steps)) as pool:
        threads = [pool.submit(repeat, step) for step in steps]
        try:
            yield
        finally:
            stop.set()
        for thread in threads:
            thread.result()


class Snapshots(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(harness.Cluster(BIN_DIR, shards=SHARDS))
        [self.second] = self.cluster.start_group(2)
        harness.wait_until(lambda: self.cluster.ctl("join", f"2={self.second.address}").returncode == 0, "group 2 joins")
        self.ctl("wait")
        self.db = self.enterContext(shardkv.connect(self.cluster.controllers, timeout=60))

    def ctl(self, *arguments):
        done = self.cluster.ctl("--timeout=25s", *arguments)
        self.assertEqual(done.returncode, 0, done.stderr)
        return done.stdout

    def move(self, shard, group):
        self.ctl("move", "--wait", str(shard), str(group))

    def test_item_that_transactions_move_is_seen_once(self):
        self.move(2, 1)
        self.move(6, 2)
        keys = [IN_SHARD[2], IN_SHARD[6]]
        self.db.put(keys[0], "item")
        turns = itertools.cycle([keys, keys[::-1]])

        def transfer():
            source, destination = next(turns)
            self.db.txn(shardkv.then_delete(source), shardkv.then_put(destination, "item"))

        with in_background(transfer):
            for _ in range(200):
                self.assertEqual(sum(row is not None for row in self.db.snapshot(keys)), 1)

    def test_key_snapshot_keeps_the_order_of_plain_writes(self):
        self.move(2, 1)
        self.move(6, 2)
        keys = [IN_SHARD[2], IN_SHARD[6]]
        counter = itertools.count()

        def write():
            value = str(next(counter))
            for key in keys:
                self.db.put(key, value)

        write()
        with in_background(write):
            for _ in range(200):
                first, second = (int(row.value) for row in self.db.snapshot(keys))
                self.assertIn(first - second, (0, 1))

    def test_expiring_keys_need_no_locks(self):
        keys = [IN_SHARD[2], IN_SHARD[6], IN_SHARD[9]]
        ttls = random.Random(1)

        def lease():
            ttl = ttls.uniform(0.001, 0.01)
            self.db.put(keys[2], "x", ttl=ttl)
            time.sleep(ttl)

        with in_background(lease, lambda: self.db.put(keys[1], "x")):
            for _ in range(300):
                self.db.snapshot(keys)
        for server in self.cluster.servers():
            self.assertNotIn("txn.settled", server.log())

    def test_values_that_change_and_exceed_one_message(self):
        keys = [f"{{large}}{i}" for i in range(3)]
        counter = itertools.count()

        def write():
            value = bytes([next(counter) % 256]) * (5 << 20)
            for key in keys:
                self.db.put(key, value)

        write()
        with in_background(write):
            for _ in range(3):
                rows = self.db.snapshot(keys)
                self.assertEqual([len(row.value) for row in rows], [5 << 20] * 3)
                self.assertIn([(row.value[0] - rows[2].value[0]) % 256 for row in rows], ([0, 0, 0], [1, 0, 0], [1, 1, 0]))

    def test_consistent_scans_have_the_same_total(self):
        coins = 24
        for coin in range(coins):
            self.db.put(f"coin/{coin}/0", "")

        def teller(own):
            places = dict.fromkeys(own, 0)
            turns = itertools.cycle(own)

            def transfer():
                coin = next(turns)
                at = places[coin]
                self.db.txn(shardkv.then_delete(f"coin/{coin}/{at}"), shardkv.then_put(f"coin/{coin}/{at + 1}", ""))
                places[coin] = at + 1

            return transfer, places

        tellers = [teller(range(i, coins, 3)) for i in range(3)]
        moves = itertools.count()

        def migrate():
            turn = next(moves)
            self.move(turn * 5 % SHARDS, 1 + turn % 3 % 2)

        with in_background(migrate, *(transfer for transfer, _ in tellers)):
            for turn in range(60):
                acknowledged = {coin: at for _, places in tellers for coin, at in places.items()}
                rows = self.db.scan(prefix="coin/", consistent=True, reverse=turn % 2 == 1)
                seen = sorted(tuple(map(int, row.key.split(b"/")[1:])) for row in rows)
                self.assertEqual([coin for coin, _ in seen], list(range(coins)))
                self.assertTrue(all(at >= acknowledged[coin] for coin, at in seen))
            self.assertEqual(int(self.ctl("count", "--consistent", "coin/")), coins)

    def test_acknowledged_transaction_of_a_participant_that_died(self):
        self.move(1, 1)
        self.move(2, 2)
        keys = [IN_SHARD[2], IN_SHARD[1]]  # the last write is in the coordinator shard
        self.db.txn(*(shardkv.then_put(key, "old") for key in keys))
        self.db.get(keys[0])  # waits for FINISH
        with ThreadPoolExecutor(1) as pool:
            with self.cluster.stopped_group():
                self.second.process.send_signal(signal.SIGCONT)
                txn = pool.submit(self.db.txn, *(shardkv.then_put(key, "new") for key in keys))
                harness.wait_until(lambda: self.is_locked(keys[0]), "the participant is prepared")
                self.second.process.send_signal(signal.SIGKILL)
            txn.result()
        self.second.kill()
        self.second.start()
        self.assertEqual([row.value for row in self.db.scan(consistent=True)], [b"new", b"new"])

    def is_locked(self, key):
        try:
            self.db.get(key, timeout=0.05)
        except shardkv.NotDone as refusal:
            return refusal.code == shardkv.Code.BUSY
        return False

    def open_long_scan(self):
        """A scan that has returned its first row, and cannot have fetched the rest."""
        keys = [f"row{i:03}".encode() for i in range(200)]
        for key in keys:
            self.db.put(key, b"a" * 20000)
        scan = self.enterContext(self.db.scan(consistent=True, bytes_max=65536))
        self.assertEqual(next(scan).key, keys[0])
        return scan, keys

    def test_scan_survives_a_migration_and_a_failover(self):
        scan, keys = self.open_long_scan()
        for key in keys:
            self.db.delete(key)
        self.ctl("leave", "--wait", "2")
        leader = self.cluster.leader()
        self.cluster.kill(leader)
        self.db.put("after", "the failover")
        self.cluster.start_replica(leader)
        self.assertEqual([(row.key, len(row.value)) for row in scan], [(key, 20000) for key in keys[1:]])

    def test_scan_whose_snapshot_is_gone_fails(self):
        scan, _ = self.open_long_scan()
        self.second.stop()  # after a crash, the replay of the log would pin the view again
        self.second.start()
        for _ in range(2):
            with self.assertRaises(shardkv.NotDone) as caught:
                list(scan)
            self.assertEqual(caught.exception.code, shardkv.Code.SNAPSHOT_LOST)

    def test_scan_fails_when_its_group_has_left_and_stopped(self):
        scan, _ = self.open_long_scan()
        self.ctl("leave", "--wait", "2")
        self.second.kill()
        with self.assertRaises(shardkv.NotDone) as caught:
            list(scan)
        self.assertEqual(caught.exception.code, shardkv.Code.SNAPSHOT_LOST)

    def test_scan_waits_for_a_silent_member(self):
        scan, keys = self.open_long_scan()
        second = self.second.process
        freeze(second)
        resume = threading.Timer(4, second.send_signal, [signal.SIGCONT])  # a group that has left gets 3 seconds
        resume.start()
        self.addCleanup(resume.join)
        self.assertEqual([row.key for row in scan], keys[1:])

    def test_scan_of_one_shard_needs_no_other_group(self):
        self.move(2, 1)
        self.db.put("{cart}1", "x")
        self.second.kill()
        self.assertEqual([row.key for row in self.db.scan(tag="cart", consistent=True)], [b"{cart}1"])
        with self.assertRaises(shardkv.NotDone):
            list(self.db.scan(consistent=True, timeout=0.5))


if __name__ == "__main__":
    unittest.main(argv=sys.argv[:1] + sys.argv[3:])
