"""The guarantees of interactive transactions, on three secure nodes and with a limited user.

test_interactive.py BUILD [unittest's arguments]
"""
import contextlib
import json
import os
import random
import signal
import sys
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor

from nodes import Nodes, wait_for
from processes import freeze

import shardkv

HANG_S = 120
cluster = Nodes(sys.argv.pop(1))


def setUpModule():
    unittest.enterModuleContext(cluster).create()
    for user, right in (("app", "readwrite"), ("reader", "read")):
        for command in (f"role add {user}", f"role grant-permission {user} {right} app/", f"user add {user} --role={user}",
                        f"cert issue {user} --dir={cluster.work}/{user}"):
            cluster.ctl(*command.split())
    cluster.ctl("role", "grant-permission", "reader", "read", "{own}")
    wait_for(lambda: json.loads(cluster.ctl("auth", "status", "--json"))["servers_behind"] == 0, "all servers know the users")


def value_of(row):
    return None if row is None else row.value


class Case(unittest.TestCase):
    def connect(self, user="app"):
        files = cluster.work / user / user
        return self.enterContext(cluster.connect(tls_certificate_file=f"{files}.pem", tls_key_file=f"{files}.key"))

    def setUp(self):
        self.db, self.other = self.connect(), self.connect()
        self.prefix = f"app/{self.id().rpartition('.test_')[2]}/"
        self.a, self.b, self.c = (self.prefix + name for name in "abc")

    def attempts(self, function, db=None):
        """Runs function(tx, is_first_attempt), and returns the number of attempts."""
        count = 0

        def attempt(tx):
            nonlocal count
            count += 1
            function(tx, count == 1)

        (db or self.db).transact(attempt, timeout=HANG_S)
        return count

    def conflicts(self, read, change):
        """Whether a change between the read and the commit causes a retry."""
        def function(tx, is_first):
            read(tx)
            if is_first:
                change()
            tx.incr("app/commits")
        return self.attempts(function) > 1

    @contextlib.contextmanager
    def repeating(self, *actions):
        stop = threading.Event()

        def repeat(action):
            while not stop.is_set():
                action()

        with ThreadPoolExecutor(len(actions)) as pool:
            threads = [pool.submit(repeat, action) for action in actions]
            try:
                yield
            finally:
                stop.set()
            for thread in threads:
                thread.result()

    def increment(self, tx, _is_first):
        tx.put(self.a, str(int(tx.get(self.a) or 0) + 1))

    def run_hot_key(self, clients):
        with ThreadPoolExecutor(len(clients)) as pool:
            attempts = sum(pool.map(lambda db: sum(self.attempts(self.increment, db) for _ in range(15)), clients))
        print(f"{attempts / 240:.2f} attempts per commit with {len(set(clients))} clients")
        self.assertEqual(self.db.get(self.a).value, b"240")
        self.assertLessEqual(attempts, 2 * 240)


class Isolation(Case):
    def test_own_writes_match_a_model(self):
        for seed, prefix in enumerate((self.prefix + "x", self.prefix + "{t}") * 2):
            stored = {row.key: row.value for row in self.db.scan(prefix=prefix)}
            model = self.db.transact(lambda tx, given=(seed, prefix, stored): self.run_model(tx, *given), timeout=HANG_S)
            self.assertEqual({row.key: row.value for row in self.db.scan(prefix=prefix)}, model)

    def run_model(self, tx, seed, prefix, stored):
        chance, model = random.Random(seed), dict(stored)
        for _ in range(50):
            key = f"{prefix}{chance.randrange(12)}".encode()
            match chance.randrange(6):
                case 0:
                    tx.put(key, model.setdefault(key, b"5"))
                case 1:
                    tx.delete(key)
                    model.pop(key, None)
                case 2:
                    tx.incr(key, 2)
                    model[key] = b"%d" % (int(model.get(key, 0)) + 2)
                case 3:
                    tx.append(key, "1")
                    model[key] = model.get(key, b"") + b"1"
                case 4:
                    self.assertEqual(value_of(tx.get(key)), model.get(key))
                case 5:
                    limit, reverse = chance.randint(1, 6), chance.random() < 0.5
                    self.assertEqual([(row.key, row.value) for row in tx.scan(prefix=prefix, start=key, limit=limit, reverse=reverse)],
                                     sorted((item for item in model.items() if item[0] >= key), reverse=reverse)[:limit])
        return model

    def test_repeated_key_applies_its_writes_once(self):
        def function(tx):
            for _ in range(50_000):
                tx.incr(self.a)
            raise LookupError({row.value for row in tx.get_many([self.a] * 50_000)})

        with self.assertRaisesRegex(LookupError, "^{b'50000'}$"):
            self.db.transact(function, timeout=HANG_S)

    def test_absent_key_is_a_read(self):
        self.assertTrue(self.conflicts(lambda tx: tx.get(self.a), lambda: self.other.put(self.a, "1")))
        self.assertFalse(self.conflicts(lambda tx: tx.get(self.a), lambda: self.other.put(self.b, "1")))
        self.assertFalse(self.conflicts(lambda tx: tx.incr(self.a), lambda: self.other.incr(self.a)))

    def test_scan_is_a_read(self):
        key = self.prefix + "{t}k"
        for bounds in ({"prefix": self.prefix}, {"prefix": self.prefix + "{t}"}, {"prefix": "app/", "tag": "t"},
                       {"start": self.prefix + "{s}", "end": "app0"}):
            for change in (self.other.incr, self.other.incr, self.other.delete):
                self.assertTrue(self.conflicts(lambda tx, bounds=bounds: tx.scan(**bounds), lambda change=change: change(key)), bounds)

    def test_limited_scan_depends_on_rows_before_its_last(self):
        self.db.put(self.b, "")
        self.assertTrue(self.conflicts(lambda tx: tx.scan(prefix=self.prefix, limit=1), lambda: self.other.put(self.a, "")))

    def test_permission_on_one_tag(self):
        self.assertEqual(self.connect("reader").transact(lambda tx: tx.scan(start="{own}", end="{own~")), [])

    def test_expiry_is_a_change(self):
        def function(tx, _is_first):
            count = len(tx.scan(prefix=self.prefix))
            wait_for(lambda: self.other.get(self.a) is None, "the key expires")
            tx.put(self.b, str(count))

        self.db.put(self.a, "", ttl=0.5)
        self.attempts(function)
        self.assertEqual(self.db.get(self.b).value, b"0")

    def test_scan_sees_expiries_in_order(self):
        """Two keys expire together, and large rows lie between them."""
        prefix = self.prefix + "{one}"
        for number in range(16):
            self.db.put(f"{prefix}m{number}", bytes(200_000))
        ttl_s = 0.05
        for _ in range(30):
            self.db.txn(*(shardkv.then_put(prefix + name, "", ttl=0.001 + ttl_s) for name in "az"))
            rows = self.db.transact(lambda tx: tx.scan(prefix=prefix, tag="one"), timeout=HANG_S)
            self.assertIn(len(rows), (16, 18))
            ttl_s *= 0.7 if len(rows) == 18 else 1.3  # towards an expiry during the scan

    def test_scan_sees_continuous_expiries_in_order(self):
        """One key expires every 2 ms, and large rows lie between the even and the odd ones."""
        prefix, count = self.prefix + "{one}", 1000
        for number in range(16):
            self.db.put(f"{prefix}m{number}", bytes(200_000))
        self.db.txn(*(shardkv.then_put(f"{prefix}{'az'[number % 2]}{number}", str(number), ttl=0.1 + number / 500) for number in range(count)))
        alive, deadline = range(count), time.monotonic() + HANG_S
        while alive:
            self.assertLess(time.monotonic(), deadline)
            rows = self.db.transact(lambda tx: tx.scan(prefix=prefix, tag="one"), timeout=HANG_S)
            alive = sorted(int(row.value) for row in rows if len(row.value) < 10)
            self.assertEqual(alive, list(range(count - len(alive), count)))

    def test_function_never_sees_half_a_transaction(self):
        reads = (lambda tx, key: value_of(tx.get(key)), lambda tx, key: next((row.value for row in tx.scan(prefix=key)), None))
        for first in reads:
            for second in reads:
                for step in (shardkv.then_incr, shardkv.then_incr, shardkv.then_delete):
                    def function(tx, is_first, first=first, second=second, step=step):
                        seen = first(tx, self.a)
                        if is_first:
                            self.other.txn(step(self.a), step(self.b))
                        self.assertEqual(second(tx, self.b), seen)
                    self.attempts(function)

    def test_lost_reservation_does_not_hide_a_phantom(self):
        inserts = [self.a, self.b]

        def function(tx, _is_first):
            count = len(tx.scan(prefix=self.prefix))
            if inserts:  # the second waits until the lease has run out
                self.other.put(inserts.pop(), "")
            tx.put(self.c, str(count))

        self.attempts(function)
        self.assertEqual(self.db.get(self.c).value, b"2")

    def test_permanent_errors_are_not_retried(self):
        self.db.put(self.a, "text")
        self.db.put(self.b, str(2**63 - 1))
        for code, action in ((41, lambda tx: tx.incr(self.a)), (41, lambda tx: (tx.incr(self.a), tx.get(self.a))),
                             (42, lambda tx: tx.incr(self.b)), (40, lambda tx: tx.require(shardkv.if_absent(self.a))),
                             (15, lambda tx: tx.get("secret")), (15, lambda tx: tx.put("secret", "")), (15, lambda tx: tx.scan(prefix="a"))):
            def function(tx, is_first, action=action):
                self.assertTrue(is_first)
                tx.put(self.c, "")
                action(tx)

            with self.assertRaises(shardkv.NotDone) as raised:
                self.attempts(function)
            self.assertEqual(raised.exception.code, code)
        self.assertIsNone(self.db.get(self.c))

    def test_step_that_fails_after_an_outdated_read_is_retried(self):
        kind, value = self.prefix + "{t}kind", self.prefix + "{t}value"
        self.assertTrue(self.conflicts(lambda tx: tx.get(kind) or tx.incr(value),
                                       lambda: self.other.txn(shardkv.then_put(kind, "text"), shardkv.then_put(value, "x"))))

    def test_large_retry(self):
        keys = [f"{self.prefix}{tag}{i}" for tag in ("", "{big}") for i in range(1500)]

        def function(tx):
            tx.scan(prefix=self.prefix)
            tx.get_many(keys)
            for key in keys:
                tx.incr(key)

        self.assertTrue(self.conflicts(function, lambda: self.other.put(keys[0], "1")))
        self.assertEqual(sum(int(row.value) for row in self.db.scan(prefix=self.prefix)), len(keys) + 1)


class Contention(Case):
    def test_hot_key_in_one_client(self):
        self.run_hot_key([self.db] * 16)

    def test_slow_function_beside_plain_writers(self):
        def slow(tx, is_first):
            tx.scan(prefix=self.prefix)
            self.increment(tx, is_first)
            time.sleep(0.3)

        with self.repeating(lambda: self.other.incr(self.a), lambda: self.other.txn(shardkv.then_incr(self.a), shardkv.then_incr(self.b))):
            wait_for(lambda: self.db.get(self.b), "the writers run")
            self.assertLess(self.attempts(slow), 10)

    def test_readers_run_concurrently_again_after_a_conflict(self):
        inside, peaks, retried = [], [0], []

        def read(tx, is_first):
            tx.get(self.a)
            inside.append(None)
            time.sleep(0.05)
            peaks.append(len(inside))
            inside.pop()
            retried.append(not is_first)
            tx.put(self.b, "")

        with self.repeating(*[lambda: self.attempts(read)] * 8):
            wait_for(lambda: self.other.incr(self.a) and any(retried), "a transaction conflicts")
            settled = len(peaks) + 32
            wait_for(lambda: max(peaks[settled:], default=0) >= 4, "several functions run at once")

    def test_at_most_three_rows(self):
        def book(number):
            self.attempts(lambda tx, _: len(tx.scan(prefix=self.prefix)) < 3 and tx.put(f"{self.prefix}{number}", ""),
                          (self.db, self.other)[number % 2])

        with ThreadPoolExecutor(8) as pool:
            list(pool.map(book, range(8)))
        self.assertEqual(len(list(self.db.scan(prefix=self.prefix))), 3)


class Stress(Case):
    def test_hot_key_in_many_clients(self):
        self.run_hot_key([self.connect() for _ in range(16)])

    def test_writer_beside_constant_scans(self):
        reader = self.connect("reader")
        with self.repeating(*[lambda: self.attempts(lambda tx, _: tx.scan(prefix=self.prefix), reader)] * 8):
            for _ in range(10):
                self.db.incr(self.a)
                self.attempts(self.increment)
        self.assertEqual(self.db.get(self.a).value, b"20")

    def test_audit_beside_transfers(self):
        keys = [f"{self.prefix}{i}" for i in range(40)]

        def transfer(tx, _is_first):
            for key, change in zip(random.sample(keys, 2), (1, -1), strict=True):
                balance = int(tx.get(key) or 0) + change
                tx.put(key, str(balance)) if balance else tx.delete(key)

        with self.repeating(*[lambda: self.attempts(transfer, self.other)] * 6):
            for _ in range(5):
                self.attempts(lambda tx, _: self.assertEqual(sum(int(tx.get(key) or 0) for key in keys), 0))
                self.attempts(lambda tx, _: self.assertEqual(sum(int(row.value) for row in tx.scan(prefix=self.prefix)), 0))

    def test_outcome_is_learned_after_the_timeout(self):
        self.db.put(self.a, "0")
        replicas = [cluster[number].host_pid() for number in (1, 2, 3)]
        wake = threading.Timer(1, lambda: [os.kill(pid, signal.SIGCONT) for pid in replicas])

        def function(tx):
            tx.incr(self.a)
            for pid in replicas:
                freeze(pid)
            wake.start()

        try:
            self.db.transact(function, timeout=0.5)
            expected = b"1"
        except shardkv.NotDone:
            expected = b"0"
        wake.join()
        self.assertEqual(self.db.get(self.a).value, expected)

    def test_scan_and_delete_at_a_full_quota_and_a_low_rate(self):
        def is_full():
            try:
                self.db.put(f"{self.a}{time.monotonic_ns()}", "x" * 400)
            except shardkv.NotDone:
                return True
            return False

        self.db.put(self.a, "x" * 2000)
        cluster.ctl("quota", "set", f"--prefix={self.prefix}", "--bytes=1KiB", "--ops=50/s")
        wait_for(is_full, "the quota applies")
        self.attempts(lambda tx, _: [tx.delete(row.key) for row in tx.scan(prefix=self.prefix)])
        self.assertEqual(list(self.db.scan(prefix=self.prefix)), [])


if __name__ == "__main__":
    unittest.main()
