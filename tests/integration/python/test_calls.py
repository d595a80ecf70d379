"""Counters, TTL options, bulk calls, locks and watch outages, through both Python clients.

    test_calls.py BIN_DIR [unittest's arguments]

Needs PYTHONPATH and SHARDKV_LIBRARY.
"""
import array
import asyncio
import contextlib
import gc
import inspect
import math
import pickle
import subprocess
import sys
import unittest
import warnings
from datetime import timedelta

from checks import run_tests
from cluster import Cluster

import shardkv
from shardkv import Code, NotDone

HOUR = timedelta(hours=1)
GUARD_S = 60


def setUpModule():
    global cluster
    cluster = unittest.enterModuleContext(Cluster(sys.argv[1]))


async def result(value):
    return await value if inspect.isawaitable(value) else value


@contextlib.asynccontextmanager
async def entered(manager):
    async with contextlib.AsyncExitStack() as stack:
        enter = stack.enter_async_context if hasattr(manager, "__aenter__") else stack.enter_context
        yield await result(enter(manager))


class Blocking(unittest.IsolatedAsyncioTestCase):
    connect = staticmethod(shardkv.connect)
    next = staticmethod(next)

    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)
        self.db = await self.enterAsyncContext(entered(self.connect(cluster.controllers, timeout=timedelta(seconds=GUARD_S))))
        await result(self.db.delete_range(unbounded=True))

    async def check(self, key, value, hours):
        row = await result(self.db.get(key, with_ttl=True))
        self.assertEqual((row.value, round(row.ttl / 3600, 1)), (value, hours))

    async def test_batch_reports_each_result(self):
        await result(self.db.put_many({"text": "x", "old": "x"}))
        batch = self.db.batch().put("a", "1", ttl=HOUR).get("text").incr("n", 5).delete("old").incr("text")
        self.assertRaises(ValueError, batch.delete, "")
        _, row, total, deleted, error, mismatch = await result(batch.cas("text", "y", version=0).run())
        self.assertEqual((row.value, total, deleted, error.code), (b"x", 5, None, Code.NOT_INTEGER))
        self.assertIsInstance(mismatch, shardkv.VersionMismatch)
        await self.check("a", b"1", 1)
        self.assertEqual(await result(batch.run()), [])

    async def test_range_options(self):
        db = self.db
        await result(db.put_many(zip("abcd", "abcd")))
        self.assertEqual((await result(self.next(db.scan(start="b", end="d", reverse=True)))).key, b"c")
        self.assertEqual(await result(db.delete_range(start="b", end="d", dry_run=True)), 2)
        self.assertEqual(await result(db.count(start="b", end="d")), 2)

    async def test_statistics_batch_size_and_remaining_lock_time(self):
        before, totals = self.db.stats()["commands"], []
        await result(self.db.put_many(zip("abc", "abc")))
        self.assertEqual(self.db.stats()["commands"], before + 3)
        await result(self.db.delete_range("a", "d", batch_keys=1, progress=totals.append))
        self.assertEqual(totals, [1, 2, 3])
        async with entered(self.db.lock("timed", ttl=HOUR)) as lock:
            self.assertTrue(1800 < lock.remaining <= 3600)
        self.assertEqual(lock.remaining, 0)

    async def test_counters(self):
        db = self.db
        self.assertEqual(await result(db.incr("n", -5, ttl=HOUR, keep_ttl=True)), -5)
        self.assertEqual(await result(db.incr("n", ttl=2 * HOUR, keep_ttl=True)), -4)
        await result(db.txn(shardkv.then_incr("n", -2), shardkv.then_incr("m", ttl=3 * HOUR), shardkv.then_put("t", "x")))
        await self.check("m", b"1", 3)
        for key, code in (("n", Code.OVERFLOW), ("t", Code.NOT_INTEGER)):
            with self.assertRaises(NotDone) as single:
                await result(db.incr(key, -(2**63)))
            with self.assertRaises(shardkv.ChangeFailed) as step:
                await result(db.txn(shardkv.then_delete("m"), shardkv.then_incr(key, -(2**63))))
            self.assertEqual((single.exception.code, step.exception.code, step.exception.step), (code, code, 1))
            self.assertNotIsInstance(step.exception, shardkv.ConditionFailed)
        for delta, error in ((2**63, ValueError), (1.5, TypeError)):
            with self.assertRaises(error):
                await result(db.incr("n", delta))
        await self.check("n", b"-6", 1)

    async def test_ttl_options(self):
        db = self.db
        await result(db.cas("k", "a", version=0, ttl=HOUR))
        await result(db.txn(shardkv.then_put("k", "b", keep_ttl=True)))
        version = await result(db.put("k", "c", keep_ttl=True))
        version = await result(db.cas("k", "d\0e", version=version, keep_ttl=True))
        await self.check("k", b"d\0e", 1)
        await result(db.cas("k", "", version=version))
        await self.check("k", b"", math.inf)
        self.assertIsNone(await result(db.get("absent", with_ttl=True)))

    async def test_bytes_like_arguments(self):
        for given, stored in ((bytearray(b"a"), b"a"), (memoryview(b"bxc")[::2], b"bc"), (array.array("H", [257]), b"\1\1")):
            await result(self.db.put(given, given))
            await self.check(stored, stored, math.inf)
            self.assertEqual(await result(self.db.count(prefix=given)), 1)

    async def test_bulk_calls(self):
        db, totals = self.db, []
        versions = await result(db.put_many({f"k{i:04}": "" for i in range(1500)}, ttl=HOUR))
        self.assertEqual((await result(db.get("k0700"))).version, versions[700])
        await result(db.put_many([("other", "1"), (b"other", "2")]))
        with self.assertRaises(TypeError):
            await result(db.put_many([("other", "3"), "ab"]))
        for refused in (lambda: db.delete_prefix(""), db.delete_range, lambda: db.delete_range(prefix="k", end="")):
            with self.assertRaises(ValueError):
                await result(refused())
        self.assertEqual(await result(db.delete_range("k0000", "k0100")), 100)
        self.assertEqual([await result(db.exists(key)) for key in ("k0099", "k0100")], [False, True])
        self.assertEqual(await result(db.count()), 1401)
        self.assertEqual(await result(db.delete_prefix("k", progress=totals.append)), 1400)
        self.assertGreaterEqual(len(totals), 3)
        self.assertEqual(totals[-1], 1400)
        await self.check("other", b"2", math.inf)

    async def test_put_many_reports_each_outcome(self):
        async with entered(self.connect(cluster.controllers, outstanding_max=2)) as db:
            await result(db.put_many(zip("wxyz", "0000")))
            with cluster.stopped_group(), self.assertRaises(shardkv.Incomplete) as caught:
                await result(db.put_many({f"late{i}": "" for i in range(2000)}, timeout=0.3))
        error = pickle.loads(pickle.dumps(caught.exception))
        self.assertEqual((error.done, len(error.errors)), (0, 2000))
        self.assertIsInstance(error.errors[b"late0"], shardkv.Unknown)
        self.assertIsInstance(error.errors[b"late1999"], NotDone)

    async def test_locks(self):
        db = self.db
        async with entered(db.lock("a", ttl=HOUR)) as first:
            self.assertTrue(first.held)
            await result(db.txn(first.guard))
            with self.assertRaises(shardkv.LockBusy):
                async with entered(db.lock("a", wait=0.05)):
                    self.fail("two holders")
            with self.assertRaises(RuntimeError):
                await result(first.acquire())
        self.assertFalse(first.held)
        with self.assertRaises(shardkv.ConditionFailed):
            await result(db.txn(first.guard))
        with self.assertRaises(shardkv.LockLost):
            async with entered(db.lock("a", ttl=2)) as second:
                await result(db.delete("a.lock"))
                lost = await result(second.wait_lost(GUARD_S))
        self.assertTrue(lost)
        self.assertGreater(second.token, first.token)

    async def test_lock_lasts_until_its_client_closes(self):
        async with entered(self.connect(cluster.controllers)) as db:
            self.assertTrue(await result(db.lock("a", ttl=HOUR).acquire()))
            gc.collect()
            self.assertFalse(await result(self.db.lock("a").acquire(wait=0.1)))
        self.assertIsNone(await result(self.db.leader("a")))

    async def test_election(self):
        leaders = self.db.observe("e")
        self.assertIsNone(await result(self.next(leaders)))
        async with entered(self.db.campaign("e", "me")) as leadership:
            self.assertEqual(await result(self.next(leaders)), (b"me", leadership.token))
            self.assertEqual(await result(self.db.leader("e")), (b"me", leadership.token))
        self.assertIsNone(await result(self.next(leaders)))
        await result(self.db.close())
        self.assertEqual(await result(self.next(leaders, "closed")), "closed")


class Async(Blocking):
    connect = staticmethod(shardkv.connect_async)
    next = staticmethod(anext)

    async def test_cancelled_waiter_does_not_keep_the_lock(self):
        waiter = self.db.lock("a", ttl=HOUR, wait=GUARD_S)
        async with self.db.lock("a"):
            with self.assertRaises(TimeoutError):
                await asyncio.wait_for(waiter.acquire(), 0.1)
        self.assertTrue(await waiter.acquire())

    async def test_silent_outage_is_reported_and_survived(self):
        db = self.enterContext(shardkv.connect(cluster.controllers, timeout=GUARD_S))
        strict, default = await self.db.watch("k", outage_timeout=3.2), db.watch("k")
        command = [f"{sys.argv[1]}/shardctl", "watch", "k", "--tokens"]
        cli = self.enterContext(subprocess.Popen(command, env=cluster.environment, stdout=subprocess.PIPE, stderr=subprocess.PIPE))  # noqa: ASYNC220
        self.addCleanup(cli.kill)
        cli.stdout.readline()
        with warnings.catch_warnings(record=True, action="always", category=shardkv.OutageWarning) as caught:
            self.assertEqual((default.next(0.1), default.outage, caught), (None, 0, []))
            with cluster.stopped_group():
                with self.assertRaisesRegex(NotDone, "unreachable"):
                    await strict.next(GUARD_S)
                for _ in range(10 * GUARD_S):
                    self.assertIsNone(default.next(0.1))
                    if caught:
                        break
                self.assertGreaterEqual(default.outage, 3)
                self.assertIn(b"will resume", cli.stderr.readline())
            db.put("k", "back")
            self.assertEqual((default.next(GUARD_S).value, default.outage), (b"back", 0))
        self.assertEqual([warning.category for warning in caught].count(shardkv.OutageWarning), 1)
        async with asyncio.timeout(GUARD_S):
            while strict.outage:
                await asyncio.sleep(0.01)
        self.assertEqual((await strict.next(GUARD_S)).value, b"back")


if __name__ == "__main__":
    run_tests(sys.argv[2:])
