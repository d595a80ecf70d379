"""Key snapshots on real processes.

test_keys.py BIN_DIR [unittest's arguments]
"""

import itertools
import json
import os
import random
import subprocess
import sys
import unittest

import grpc
from key_value_api import KeyValue
from snapshot_case import SnapshotCase, in_background

import shardkv

BIN_DIR = os.path.abspath(sys.argv[1])
KEYS_MAX = 1 << 22
MIB = 1 << 20


class Case(SnapshotCase):
    bin_dir = BIN_DIR

    def run_ctl(self, text, *arguments):
        return subprocess.run([os.path.join(BIN_DIR, "shardctl"), "--timeout=60s", *arguments], input=text, text=True,
                              env=self.cluster.environment, capture_output=True, timeout=100, check=False)

    def cycle_writes(self, keys, size=0):
        """Returns a step that writes the next number to the keys in turn. They already have 0."""
        turns = ((key, number) for number in itertools.count(1) for key in keys)

        def write():
            key, number = next(turns)
            self.db.put(key, str(number).ljust(size))

        for key in keys:
            self.db.put(key, "0".ljust(size))
        return write

    def check_prefix(self, values):
        numbers = [int(value) for value in values]
        self.assertEqual(numbers, sorted(numbers, reverse=True))
        self.assertLessEqual(numbers[0] - numbers[-1], 1)

    def alternating_keys(self, count):
        tags = self.keys_of(1)[0], self.keys_of(2)[0]
        return [f"{{{tags[i % 2]}}}hot{i}" for i in range(count)]


class Many(Case):
    def test_few_keys_write_no_log(self):
        keys = self.alternating_keys(16)
        for key in keys[:8]:
            self.db.put(key, "x")
        index = self.metric_of_second("raft_commit_index")
        for _ in range(100):
            self.assertEqual([row is not None for row in self.db.snapshot(keys)], [True] * 8 + [False] * 8)
        self.assertLess(self.metric_of_second("raft_commit_index") - index, 50)  # of background work

    def test_every_interface_reads_100000_keys(self):
        keys = [f"key{i}" for i in range(100_000)]
        stored = keys[::10]
        loaded = self.run_ctl("".join(f'{{"key": "{key}", "value": "{key}"}}\n' for key in stored), "load", "-")
        self.assertEqual(loaded.returncode, 0, loaded.stderr)
        expected = [key.encode() if i % 10 == 0 else b"" for i, key in enumerate(keys)]
        self.assertEqual([row.value if row else b"" for row in self.db.snapshot(keys)], expected)
        printed = self.run_ctl("\n".join(keys), "get", "--stdin")
        self.assertEqual((printed.returncode, printed.stdout.split()[1::2]), (4, stored))
        kv = KeyValue(self.second.address)
        self.addCleanup(kv.close)
        request = [key.encode() for key in keys]
        self.assertEqual([entry.value for entry in kv("SnapshotRead", keys=request).entries], expected)
        self.assertEqual([entry.value for page in kv.stream("SnapshotStream", keys=request) for entry in page.entries], expected)
        with self.cluster.stopped_group(), self.assertRaises(shardkv.NotDone) as caught:
            self.db.snapshot([b"k"] * (KEYS_MAX + 1))
        self.assertEqual(caught.exception.code, shardkv.Code.TOO_LARGE)

    def test_writes_transactions_and_expiries_neither_tear_nor_starve_it(self):
        hot, pair, leases = self.alternating_keys(4), self.alternating_keys(6)[4:], [f"lease{i}" for i in range(2000)]
        self.db.put(pair[0], "item")
        turns = itertools.cycle([pair, pair[::-1]])
        draw = random.Random(1)

        def transfer():
            source, destination = next(turns)
            self.db.txn(shardkv.then_delete(source), shardkv.then_put(destination, "item"))

        with in_background(self.cycle_writes(hot), transfer, lambda: self.db.put(draw.choice(leases), "x", ttl=0.01)):
            for _ in range(20):
                rows = self.db.snapshot([hot[0], pair[0], *leases, pair[1], *hot[1:]])
                self.check_prefix(row.value for row in [rows[0], *rows[-3:]])
                self.assertEqual((rows[1] is None) + (rows[-4] is None), 1)


class LargeTransactions(Case):
    def test_overlapping_ones_are_whole_and_starve_no_snapshot(self):
        tables = [[f"table{table}/{i}" for i in range(3000)] for table in range(3)]
        commits = [0] * len(tables)

        def writer(table):
            def commit():
                self.db.txn(*(shardkv.then_put(key, str(commits[table] + 1)) for key in tables[table]))
                commits[table] += 1

            commit()
            return commit

        def check(read):
            acknowledged = list(commits)
            rows = read()
            for keys, least in zip(tables, acknowledged):
                numbers = {int(rows[key]) for key in keys}
                self.assertEqual(len(numbers), 1)
                self.assertGreaterEqual(numbers.pop(), least)

        def snapshot(keys):
            return {row.key.decode(): row.value for row in self.db.snapshot(keys)}

        with in_background(*map(writer, range(len(tables)))):
            for _ in range(3):
                check(lambda: snapshot(itertools.chain(*tables)))
                check(lambda: {row["key"]: row["value"] for row in map(json.loads, self.ctl("export").splitlines())})
                self.assertEqual(len(set(snapshot(tables[0][::100]).values())), 1)


class Large(Case):
    def test_large_values_that_keep_changing_and_a_lost_view(self):
        keys = self.alternating_keys(48)
        with in_background(self.cycle_writes(keys, MIB)):
            self.check_prefix(row.value for row in self.db.snapshot(keys))
        kv = KeyValue(self.cluster.controllers)
        self.addCleanup(kv.close)
        request = [key.encode() for key in keys] * 6  # 288 MiB
        before = [row.version for row in self.db.get_many(keys)]
        stream = kv.stream("SnapshotStream", keys=request)
        versions = [entry.version for entry in next(stream).entries]
        self.db.put(keys[-1], "later")
        versions += [entry.version for page in stream for entry in page.entries]
        self.assertEqual(versions, before * 6)
        with open(f"/proc/{self.cluster.controller.process.pid}/status", encoding="ascii") as status:
            peak_kib = next(int(line.split()[1]) for line in status if line.startswith("VmHWM"))
        self.assertLess(peak_kib, 200 * 1024)

        stream = kv.stream("SnapshotStream", keys=request)
        next(stream)
        self.second.stop()  # after a crash, the replay of the log would pin the view again
        self.second.start()
        with self.assertRaises(grpc.RpcError) as caught:
            for _ in stream:
                pass
        self.assertEqual(caught.exception.code(), grpc.StatusCode.ABORTED)


if __name__ == "__main__":
    unittest.main(argv=sys.argv[:1] + sys.argv[2:])
