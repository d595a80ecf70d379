"""The Python binding of interactive transactions. Usage: test_transactions.py BIN_DIR [unittest's arguments]

Needs PYTHONPATH and SHARDKV_LIBRARY.
"""
import _thread
import asyncio
import contextlib
import inspect
import pickle
import sys
import time
import unittest
from concurrent.futures import ThreadPoolExecutor

from checks import run_tests
from cluster import Cluster, wait_until

import shardkv
from shardkv import AsyncTransaction, Code, Transaction

GUARD_S = 60
cluster = Cluster(sys.argv[1])


def setUpModule() -> None:
    unittest.enterModuleContext(cluster)


class Blocking(unittest.TestCase):
    def setUp(self) -> None:
        self.db = self.enterContext(shardkv.connect(cluster.controllers, timeout=GUARD_S))
        self.db.delete_range(unbounded=True)

    def tearDown(self) -> None:
        wait_until(lambda: not self.db._connection.scans, "every transaction is freed")

    def test_every_operation_reaches_the_commit(self) -> None:
        def work(tx: Transaction) -> list[tuple[bytes, bytes]]:
            tx.put(b"a\0", b"\0" * 300, ttl=3600)
            tx.put("b", "")
            tx.append("c", "y")
            tx.delete("d")
            tx.incr("e", -3)
            tx.require(shardkv.if_version("c", version))
            self.assertEqual(tx.get_many(["b", "d"]), [(b"b", b"", 0), None])
            self.assertEqual(tx.get_many([]), [])
            self.assertEqual([row.key for row in tx.scan(start="b", end="e", reverse=True, limit=1)], [b"c"])
            return [(row.key, row.value) for row in tx.scan()]

        version, _ = self.db.put_many({"c": "x", "d": "x"})
        expected = [(b"a\0", b"\0" * 300), (b"b", b""), (b"c", b"xy"), (b"e", b"-3")]
        self.assertEqual(self.db.transact(work), expected)
        self.assertEqual([row[:2] for row in self.db.scan()], expected)
        self.assertAlmostEqual(self.db.ttl(b"a\0") or 0, 3600, delta=GUARD_S)

    def test_more_writes_and_rows_than_fit_one_turn(self) -> None:
        self.db.transact(lambda tx: [tx.put(f"k{i}", "x") for i in range(2100)])
        self.assertEqual(len(self.db.transact(lambda tx: tx.scan(prefix="k"))), 2100)

    def test_decorated_method_joins_a_transaction(self) -> None:
        class Counter:
            @self.db.transactional(timeout=GUARD_S)
            def add(self, tx: Transaction, amount: int) -> int:
                tx.incr("n", amount)
                return int(tx.get("n") or 0)

        add = Counter().add
        self.assertEqual(list(inspect.signature(add).parameters), ["amount"])
        self.assertEqual(self.db.transact(lambda tx: (add(tx, 1), add(tx=tx, amount=2))), (1, 3))
        self.assertRaises(ZeroDivisionError, self.db.transact, lambda tx: add(tx, 10) / 0)
        self.assertEqual(add(amount=4), 7)

    def test_conflict_is_retried_even_if_swallowed_or_replaced(self) -> None:
        @self.db.transactional
        def work(tx: Transaction, attempts: list[Transaction], replaces: bool) -> int:
            attempts.append(tx)
            tx.get("a")
            if len(attempts) == 1:
                self.db.txn(shardkv.then_incr("a"), shardkv.then_incr("b"))
                self.assertRaises(shardkv.Conflict, tx.get, "b")
                if replaces:
                    raise KeyError
            else:
                self.assertRaisesRegex(RuntimeError, "has ended", attempts[0].put, "late", "x")
            return len(attempts)

        self.assertGreater(work([], False), 1)
        self.assertGreater(work([], True), 1)

    def test_conflict_at_the_deadline_has_its_own_type(self) -> None:
        def work(tx: Transaction) -> None:
            tx.get("a")
            self.db.txn(shardkv.then_incr("a"), shardkv.then_incr("b"))
            with contextlib.suppress(shardkv.Conflict):
                tx.get("b")
            time.sleep(timeout_s)

        for timeout_s in (0.2, 2, 20):  # a loaded machine may time out before the conflict
            with self.assertRaises(shardkv.NotDone) as caught:
                self.db.transact(work, timeout=timeout_s)
            if caught.exception.code == Code.CONFLICT:
                break
        self.assertIs(type(pickle.loads(pickle.dumps(caught.exception))), shardkv.Conflict)

    def test_a_request_id_makes_a_repetition_safe(self) -> None:
        keys = [f"once{i}" for i in range(8)]
        for request_id in "first", b"first", "second":
            self.db.txn(*map(shardkv.then_incr, keys), request_id=request_id)
        with self.assertRaises(shardkv.NotDone):
            self.db.txn(*map(shardkv.then_incr, reversed(keys)), request_id="first")
        for request_id in "", "x" * 65:
            with self.assertRaisesRegex(ValueError, "request_id"):
                self.db.txn(shardkv.then_incr(keys[0]), request_id=request_id)
        self.assertEqual([row.value for row in self.db.snapshot(keys)], [b"2"] * 8)

    def test_incurable_errors_are_not_conflicts(self) -> None:
        self.db.put("text", "x")
        with self.assertRaisesRegex(shardkv.ConditionFailed, r"if_absent\('text'\)") as condition:
            self.db.transact(lambda tx: (tx.put("a", "1"), tx.require(shardkv.if_absent("text"))))
        self.assertEqual(condition.exception.step, 1)
        for work, kind in ((lambda tx: tx.incr("text"), shardkv.ChangeFailed),
                           (lambda tx: (tx.incr("text"), tx.get("text")), shardkv.NotDone)):
            with self.assertRaises(shardkv.NotDone) as caught:
                self.db.transact(work)
            self.assertEqual((type(caught.exception), caught.exception.code), (kind, Code.NOT_INTEGER))

    def test_misuse_is_explained(self) -> None:
        for text, work in (("condition", lambda tx: tx.require(shardkv.then_delete("a"))),
                           ("cursor", lambda tx: tx.scan(cursor=b"")),
                           ("connect_async", lambda _: asyncio.sleep(0)),
                           ("generator", lambda tx: (yield tx.put("a", "1")))):
            self.assertRaisesRegex(TypeError, text, self.db.transact, work)
        self.assertRaisesRegex(TypeError, "timeout=", self.db.transactional, 5)
        self.assertRaisesRegex(RuntimeError, "has ended", self.db.transact(lambda tx: tx).get, "a")

    def test_threads_share_one_transaction(self) -> None:
        with ThreadPoolExecutor(8) as threads:
            self.db.transact(lambda tx: list(threads.map(lambda i: (tx.get(f"k{i}"), tx.incr("n")), range(32))))
        self.assertEqual(str(self.db.get("n")), "32")

    def test_close_inside_the_function_aborts(self) -> None:
        other = shardkv.connect(cluster.controllers, timeout=GUARD_S)
        with self.assertRaises(shardkv.NotDone) as caught:
            other.transact(lambda tx: (tx.put("a", "1"), tx.get("b"), other.close()))
        self.assertEqual((caught.exception.code, self.db.get("a")), (Code.SHUTDOWN, None))


class Asyncio(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self) -> None:
        asyncio.get_running_loop().set_debug(False)
        self.db = await self.enterAsyncContext(shardkv.connect_async(cluster.controllers, timeout=GUARD_S))
        await self.db.delete_range(unbounded=True)

    async def test_open_transactions_share_one_thread(self) -> None:
        barrier, before = asyncio.Barrier(100), _thread._count()

        @self.db.transactional
        async def work(tx: AsyncTransaction, key: str) -> int:
            await tx.put(key, "x")
            await tx.get(key)
            if await barrier.wait() == 0:
                self.assertLessEqual(_thread._count(), before + 1)
            return 1

        self.assertTrue(inspect.iscoroutinefunction(work))
        self.assertEqual(sum(await asyncio.gather(*(work(f"k{i}") for i in range(100)))), await self.db.count())

    async def test_gather_is_serialized_and_conflicts_are_retried(self) -> None:
        @self.db.transactional
        async def add(tx: AsyncTransaction, key: str) -> None:
            tx.put(key, str(int(await tx.get(key) or 0) + 1))

        await asyncio.gather(*(self.db.transact(lambda tx: asyncio.gather(add(tx, "a"), add(tx, "b"))) for _ in range(16)))
        self.assertEqual(list(map(int, await self.db.transact(lambda tx: tx.scan()))), [16, 16])

    async def test_cancelled_read_leaves_the_transaction_usable(self) -> None:
        async def work(tx: AsyncTransaction) -> str:
            with cluster.stopped_group(), self.assertRaises(TimeoutError):
                await asyncio.wait_for(tx.get("a"), 0.02)
            return str(await tx.get("b"))

        await self.db.put_many({"a": "1", "b": "2"})
        self.assertEqual(await self.db.transact(work), "2")

    async def test_cancellation_aborts(self) -> None:
        async def work(tx: AsyncTransaction) -> None:
            tx.put("a", "1")
            await tx.get("b")

        with cluster.stopped_group(), self.assertRaises(TimeoutError):
            await asyncio.wait_for(self.db.transact(work), 0.02)
        wait_until(lambda: not self.db._opened().scans, "the transaction is freed")
        self.assertIsNone(await self.db.get("a"))

    async def test_close_fails_a_read_and_waits_for_a_commit(self) -> None:
        with cluster.stopped_group():
            commit = asyncio.create_task(self.db.transact(lambda tx: tx.put("a", "1")))
            read = asyncio.create_task(self.db.transact(lambda tx: tx.get("b")))
            await asyncio.sleep(0)
            await self.db.transact(lambda tx: tx.get_many([]))  # the two above have now started
            closing = asyncio.create_task(self.db.close())
            with self.assertRaisesRegex(shardkv.NotDone, "closed"):
                await read
            self.assertFalse(commit.done() or closing.done())
        await asyncio.gather(commit, closing)
        self.assertEqual(cluster.ctl("get", "a").stdout.strip(), "1")


if __name__ == "__main__":
    run_tests(sys.argv[2:])
