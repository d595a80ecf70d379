"""A storage quota holds on real processes, and a tenant can use nearly all of it.

test_storage_quota.py BIN_DIR [unittest's arguments]
"""
from __future__ import annotations

import itertools
import os
import subprocess
import sys
import time
import unittest
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from two_groups import TwoGroups

import shardkv

BIN_DIR = os.path.abspath(sys.argv[1])
LIMIT = 4 << 20
VALUE = bytes(20_000)
WRITES_MAX = 3 * LIMIT // len(VALUE)


class StorageQuota(unittest.TestCase):
    cluster: TwoGroups
    db: shardkv.Client

    @classmethod
    def setUpClass(cls) -> None:
        cls.cluster = cls.enterClassContext(TwoGroups(BIN_DIR))
        cls.db = cls.enterClassContext(shardkv.connect(cls.cluster.controllers, timeout=60))

    def setUp(self) -> None:
        self.prefix = self._testMethodName + "/"
        self.numbers = itertools.count()
        self.cluster.must("quota", "set", f"--prefix={self.prefix}", f"--bytes={LIMIT}")
        self.cluster.must("quota", "list", "--json", accept=lambda output: self.prefix in output and '"bytes_used":null' not in output)

    def key(self) -> str:
        return f"{self.prefix}{next(self.numbers)}"

    def put(self) -> object:
        return self.db.put(self.key(), VALUE)

    def put_during_failovers(self) -> None:
        """A put stays unknown if its leader dies and the quota refuses the retry (docs/concepts/guarantees.md)."""
        try:
            self.put()
        except shardkv.Unknown as error:
            self.assertEqual(error.code, shardkv.Code.DENIED, error)

    def write_until_refused(self, write: Callable[[], object], pause_s: float = 0) -> None:
        with self.assertRaises(shardkv.NotDone) as caught:
            for _ in range(WRITES_MAX):
                write()
                time.sleep(pause_s)
        self.assertEqual(caught.exception.code, shardkv.Code.DENIED, caught.exception)

    def assert_full(self, percent: int = 99) -> None:
        stored = sum(len(row.key) + len(row.value) for row in self.db.scan(prefix=self.prefix))
        self.assertLessEqual(stored, LIMIT)
        self.assertGreaterEqual(stored, LIMIT * percent // 100)

    def test_one_client(self) -> None:
        self.write_until_refused(self.put)
        self.assert_full()

    def test_load_names_the_quota(self) -> None:
        rows = "".join(f"{self.key()}\t{'x' * len(VALUE)}\n" for _ in range(WRITES_MAX))
        result = subprocess.run([f"{BIN_DIR}/shardctl", f"--controllers={self.cluster.controllers}", "load", "--format=postgres", "-"],
                                input=rows, capture_output=True, text=True, timeout=120, check=False)
        self.assertEqual((result.returncode, "quota" in result.stderr.replace(self.prefix, "")), (1, True), result.stderr)
        self.assert_full(0)

    def test_many_clients_with_all_kinds_of_writes(self) -> None:
        writes = [self.put, lambda: self.db.append(f"{self.prefix}log{next(self.numbers) % 16}", VALUE),
                  lambda: self.db.txn(*(shardkv.then_put(self.key(), VALUE[:5000]) for _ in range(4)))] * 4
        with ThreadPoolExecutor(len(writes)) as pool:
            list(pool.map(self.write_until_refused, writes))
        self.assert_full(95)

    def test_overwrites_and_deletes_are_not_refused(self) -> None:
        keys = [self.key() for _ in range(LIMIT * 8 // 10 // len(VALUE))]
        for key in keys * 2:
            self.db.put(key, VALUE)
        for key in keys:
            self.db.delete(key)
            self.put()
        self.write_until_refused(self.put)
        self.assert_full()

    def test_failovers_and_migrations(self) -> None:
        with ThreadPoolExecutor(3) as pool:
            writers = [pool.submit(self.write_until_refused, self.put_during_failovers, 0.05) for _ in range(3)]
            for _ in range(4):
                self.cluster.next_fault()
            for writer in writers:
                writer.result()
        for _ in range(2):
            self.cluster.next_fault()
            self.write_until_refused(self.put)
        self.assert_full()


if __name__ == "__main__":
    unittest.main(argv=[sys.argv[0], "-v", *sys.argv[2:]])
