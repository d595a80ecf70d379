"""The Python package on a cluster of real processes.

    test_package.py BIN_DIR LIBRARY [unittest's arguments]
"""
from __future__ import annotations

import asyncio
import contextlib
import ctypes
import gc
import math
import os
import pickle
import random
import signal
import subprocess
import sys
import threading
import time
import tracemalloc
import unittest
import warnings
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple

BIN_DIR, LIBRARY = os.path.abspath(sys.argv[1]), os.path.abspath(sys.argv[2])
HERE = os.path.dirname(os.path.abspath(__file__))
PACKAGE = os.path.join(HERE, "..", "..", "..", "client", "python")
sys.path.insert(0, PACKAGE)
os.environ["SHARDKV_LIBRARY"] = LIBRARY
os.environ["PYTHONPATH"] = PACKAGE

import shardkv  # noqa: E402  (found a moment ago)

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "support", "python"))
from checks import keywords  # noqa: E402
from cluster import Cluster, free_ports, wait_until  # noqa: E402

from shardkv import Code, NotDone, Unknown, VersionMismatch  # noqa: E402

cluster: Cluster


def setUpModule() -> None:
    global cluster
    warnings.simplefilter("error", ResourceWarning)
    cluster = unittest.enterModuleContext(Cluster(BIN_DIR))
    os.environ["SHARDKV_CONTROLLERS"] = cluster.controllers


def commands_sent(db: shardkv.Client) -> int:
    stats = (ctypes.c_uint64 * 5)()
    ctypes.CDLL(LIBRARY).skv_stats(db._connection._pointer, stats)
    return int(stats[0])


class Ended(NamedTuple):
    returncode: int
    stdout: str
    stderr: str


def python(*arguments: str, **environment: str) -> Ended:
    """Runs Python in a process group of its own, of which nothing is left."""
    process = subprocess.Popen(
        [sys.executable, *arguments],
        env=os.environ | environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        start_new_session=True,
    )
    try:
        stdout, stderr = process.communicate(timeout=30)
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
    return Ended(process.returncode, stdout, stderr)


class WithClient(unittest.TestCase):
    def setUp(self) -> None:
        self.db = self.enterContext(shardkv.connect())


class Commands(WithClient):
    def test_every_command(self) -> None:
        db = self.db
        self.assertIsNone(db.get("a"))
        first = db.put("a", "ä")
        row = db.get(b"a")
        assert row is not None
        self.assertEqual((row.key, row.value, row.version, str(row)), (b"a", "ä".encode(), first, "ä"))
        second = db.append("a", b"\x00\xff")
        self.assertGreater(second, first)
        row = db.get("a")
        assert row is not None
        self.assertEqual((row.value, row.version), ("ä".encode() + b"\x00\xff", second))
        self.assertRaises(UnicodeDecodeError, str, row)
        third = db.cas("a", "", version=second)
        self.assertEqual(db.get("a"), (b"a", b"", third))
        self.assertIsNone(db.delete("a"))
        self.assertIsNone(db.delete("a"))
        self.assertIsNone(db.get("a"))

    def test_changes(self) -> None:
        db = self.db
        with db.watch(prefix="watched:") as watch:
            start = watch.token
            version = db.put("watched:a", "1")
            db.append("watched:a", "2")
            db.put("other", "")
            db.delete("watched:a")
            first = next(watch)
            self.assertEqual((first.kind, first.key, first.value, first.version), ("put", b"watched:a", b"1", version))
            self.assertEqual([(c.kind, c.value) for c in (next(watch), next(watch))], [("put", b"12"), ("delete", b"")])
            assert first.time is not None
            self.assertLess(abs(first.time - time.time()), 60)
            self.assertEqual(first.ttl, math.inf)
            self.assertIsNone(watch.next(timeout=0.01))
            db.put("watched:a", "3", ttl=60)
            ending = next(watch)
            assert ending.ttl is not None
            self.assertTrue(0 < ending.ttl <= 60)
        self.assertEqual(list(watch), [])  # it is closed
        with shardkv.connect() as other, other.watch(prefix="watched:", token=start) as again:
            self.assertEqual(next(again), first)
        self.assertRaisesRegex(ValueError, "token", db.watch, prefix="other", token=start)
        self.assertRaisesRegex(ValueError, "only one of key, prefix and tag", db.watch, "a", prefix="b")
        self.assertRaisesRegex(TypeError, keywords("token", "type str"), db.watch, token="x")

    def test_keys_expire(self) -> None:
        db = self.db
        db.delete("ttl")
        self.assertIsNone(db.ttl("ttl"))
        with self.assertRaises(NotDone) as caught:
            db.touch("ttl", 60)
        self.assertEqual(caught.exception.code, Code.NOT_FOUND)
        db.put("ttl", "x", ttl=3600)
        left = db.ttl("ttl")
        assert left is not None
        self.assertTrue(0 < left <= 3600)
        db.touch("ttl", 0.5)
        left = db.ttl("ttl")
        self.assertTrue(left is None or left <= 0.5)
        db.put("ttl", "x", ttl=3600)
        (row,) = db.scan(prefix="ttl")
        assert row.ttl is not None
        self.assertTrue(3000 < row.ttl <= 3600)
        self.assertEqual(pickle.loads(pickle.dumps(row)).ttl, row.ttl)
        db.persist("ttl")
        self.assertEqual(db.ttl("ttl"), math.inf)
        (row,) = db.scan(prefix="ttl")
        key, value, _ = row
        self.assertEqual((key, value, row.ttl), (b"ttl", b"x", math.inf))
        for wrong in (0, -1, 1e12):
            self.assertRaises(ValueError, db.put, "ttl", "x", ttl=wrong)
        self.assertRaises(TypeError, db.touch, "ttl", "60")

    def test_keys_and_values_of_any_bytes_up_to_the_limits(self) -> None:
        key, value = bytes(range(256)) * 16, random.Random(1).randbytes(8 * 1024 * 1024)
        self.db.put(key, value)
        row = self.db.get(key)
        assert row is not None
        self.assertTrue(row.key == key and row.value == value)
        with self.assertRaises(NotDone) as caught:
            self.db.append(key, "x")
        self.assertEqual(caught.exception.code, Code.TOO_LARGE)
        self.db.delete(key)

    def test_cas_of_another_version_says_which(self) -> None:
        version = self.db.put("cas", "1")
        for wrong in (0, version + 1):
            with self.assertRaises(VersionMismatch) as caught:
                self.db.cas("cas", "2", version=wrong)
            self.assertEqual((caught.exception.version, caught.exception.code), (version, Code.VERSION_MISMATCH))
        with self.assertRaisesRegex(VersionMismatch, "does not exist") as caught:
            self.db.cas("no such key", "2", version=7)
        self.assertEqual(caught.exception.version, 0)
        self.assertEqual(str(self.db.get("cas")), "1")

    def test_transactions_are_done_whole_or_not_at_all(self) -> None:
        db = self.db
        for key in ("{t}a", "{t}b"):
            db.delete(key)
        version = db.txn(
            shardkv.if_absent("{t}a"), shardkv.then_put("{t}a", "1"), shardkv.then_append("{t}b", b"\x00" * 200)
        )
        self.assertEqual(db.get("{t}b"), (b"{t}b", b"\x00" * 200, version))
        with self.assertRaisesRegex(shardkv.ConditionFailed, "if_value.*does not hold") as caught:
            db.txn(shardkv.then_delete("{t}a"), shardkv.if_value("{t}a", "2"))
        self.assertEqual((caught.exception.step, str(db.get("{t}a"))), (1, "1"))
        db.txn(shardkv.if_version("{t}b", version), shardkv.if_present("{t}a"), shardkv.then_delete("{t}a"))
        self.assertIsNone(db.get("{t}a"))
        db.txn(*(shardkv.then_put(f"apart{i}", str(i)) for i in range(8)))  # in many shards
        self.assertEqual([str(db.get(f"apart{i}")) for i in range(8)], [str(i) for i in range(8)])
        with self.assertRaises(shardkv.ConditionFailed) as caught:
            db.txn(*(shardkv.then_delete(f"apart{i}") for i in range(8)), shardkv.if_value("apart5", "6"))
        self.assertEqual((caught.exception.step, str(db.get("apart0"))), (8, "0"))
        take = (shardkv.if_absent("lock"), shardkv.then_put("lock", "me", ttl=60))
        db.delete("lock")
        db.txn(*take, shardkv.then_put("apart0", "taken"))
        self.assertTrue(0 < (db.ttl("lock") or 0) <= 60)
        self.assertRaises(shardkv.ConditionFailed, db.txn, *take)
        self.assertRaisesRegex(ValueError, "ttl is 0", shardkv.then_put, "lock", "me", ttl=0)
        self.assertRaisesRegex(ValueError, "0 steps", db.txn)
        half = shardkv.then_put("{t}a", b"x" * (4 * 1024 * 1024))
        self.assertRaisesRegex(ValueError, "the steps have .* bytes in total", db.txn, *[half] * 257)
        self.assertRaisesRegex(TypeError, keywords("step", "type str"), db.txn, "x")

    def test_many_keys_are_read_in_their_order(self) -> None:
        db = self.db
        versions = [db.put(f"many{i}", str(i)) for i in range(20)]  # in many shards
        keys = [f"many{i}" for i in reversed(range(21))]
        want = [None, *((f"many{i}".encode(), str(i).encode(), versions[i]) for i in reversed(range(20)))]
        for read in (db.get_many, db.snapshot):
            self.assertEqual(read(keys), want)
            self.assertEqual(read(iter(["many3", b"many3"])), [want[-4], want[-4]])
            self.assertEqual(read([]), [])
            self.assertRaisesRegex(TypeError, "give a list", read, "many1")
            self.assertRaisesRegex(ValueError, "key has 0 bytes", read, ["many1", ""])
        with self.assertRaises(NotDone) as caught:
            db.snapshot(["many1"] * (2**22 + 1))
        self.assertEqual(caught.exception.code, Code.TOO_LARGE)

    def test_snapshot_is_of_one_moment_while_money_is_carried(self) -> None:
        db, accounts = self.db, [f"account{i}" for i in range(6)]
        for account in accounts:
            db.put(account, "100")
        ended = threading.Event()

        def carry(source: str, target: str) -> None:
            while not ended.is_set():
                with contextlib.suppress(shardkv.ConditionFailed):
                    rows = db.get_many([source, target])
                    assert rows[0] is not None and rows[1] is not None
                    db.txn(
                        *(shardkv.if_version(row.key, row.version) for row in rows if row is not None),
                        shardkv.then_put(source, str(int(rows[0].value) - 1)),
                        shardkv.then_put(target, str(int(rows[1].value) + 1)),
                    )
                    source, target = target, source

        with ThreadPoolExecutor() as threads:
            tasks = [threads.submit(carry, *accounts[i : i + 2]) for i in (0, 2, 4)]
            try:
                seen = [[row and row.value for row in db.snapshot(accounts)] for _ in range(20)]
            finally:
                ended.set()
            for task in tasks:
                task.result()
        self.assertEqual([sum(int(value or 0) for value in values) for values in seen], [600] * 20)
        self.assertGreater(len({tuple(values) for values in seen}), 1)  # somebody did carry

    def test_wrong_arguments_are_told_and_nothing_is_sent(self) -> None:
        db: Any = self.db
        before = commands_sent(db)
        for error, text, call in (
            (TypeError, keywords("key", "type int", "str or bytes"), lambda: db.get(5)),
            (TypeError, keywords("key", "NoneType"), lambda: db.put(None, "x")),
            (TypeError, keywords("value", "dict", "str or bytes"), lambda: db.put("k", {})),
            (TypeError, keywords("value", "list"), lambda: db.append("k", [3])),
            (TypeError, keywords("version", "type str", "int"), lambda: db.cas("k", "v", version="1")),
            (TypeError, keywords("timeout", "type str", "seconds"), lambda: db.get("k", timeout="1s")),
            (ValueError, keywords("key", " 0 bytes", "1 to 4096"), lambda: db.delete("")),
            (ValueError, keywords("key", "4098", "1 to 4096"), lambda: db.get("ä" * 2049)),
            (ValueError, keywords("value", "8388609", "8388608"), lambda: db.put("k", bytes(8388609))),
            (ValueError, keywords("version", "-1", "0 to"), lambda: db.cas("k", "v", version=-1)),
            (ValueError, keywords("timeout", " 0 seconds", "than 0"), lambda: db.get("k", timeout=0)),
            (ValueError, "timeout is nan", lambda: db.get("k", timeout=float("nan"))),
            (ValueError, keywords("timeout", "inf", "at most"), lambda: db.get("k", timeout=float("inf"))),
            (TypeError, keywords("prefix", "type int"), lambda: db.scan(prefix=1)),
            (TypeError, keywords("cursor", "type str"), lambda: db.scan(cursor="x")),
            (ValueError, "cursor", lambda: db.scan(cursor=b"x")),
            (ValueError, "limit is -1", lambda: db.scan(limit=-1)),
            (ValueError, "tag", lambda: db.scan(tag="}")),
        ):
            with self.subTest(text), self.assertRaisesRegex(error, text):
                call()
        self.assertEqual(commands_sent(db), before)
        db.get("k")
        self.assertEqual(commands_sent(db), before + 1)

    def test_many_threads_on_one_client(self) -> None:
        def work(name: int) -> None:
            for i in range(50):
                self.db.append("threads", f"{name}.{i} ")

        threads = [threading.Thread(target=work, args=(name,)) for name in range(16)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        tokens = str(self.db.get("threads")).split()
        self.assertEqual(sorted(tokens), sorted(f"{name}.{i}" for name in range(16) for i in range(50)))


class Connecting(unittest.TestCase):
    def test_what_is_wrong_is_said(self) -> None:
        for error, text, arguments in (
            (ValueError, "'nonsense' is not host:port", ("nonsense", {})),
            (TypeError, keywords("controllers", "type list", "str"), (["a:1"], {})),
            (ValueError, "open_timeout is -1", (None, {"open_timeout": -1})),
            (ValueError, keywords("outstanding_max", "999999", "the maximum"), (None, {"outstanding_max": 999999})),
            (NotDone, keywords("not connected", "cluster id", "match"), (None, {"cluster": "other"})),
            (NotDone, "not connected: .*refused", (f"127.0.0.1:{free_ports(1)[0]}", {"open_timeout": 0.5})),
        ):
            controllers: Any = arguments[0]
            options: Any = arguments[1]
            with self.subTest(text), self.assertRaisesRegex(error, text):
                shardkv.connect(controllers, **options)
            with self.subTest(text, kind="async"), self.assertRaisesRegex(error, text):
                asyncio.run(enter(controllers, **options))

    def test_exceptions_survive_pickle(self) -> None:
        for error in (NotDone("a", Code.BUSY), Unknown("b"), VersionMismatch("c", 7)):
            copy = pickle.loads(pickle.dumps(error))
            self.assertEqual((type(copy), str(copy), vars(copy)), (type(error), str(error), vars(error)))

    def test_library_that_is_missing_or_too_old(self) -> None:
        program = "import shardkv; shardkv.connect()"
        for library, text in (
            ("/nowhere/libshardkv.so", keywords("LibraryError: ", "SHARDKV_LIBRARY", "cannot", "load")),
            ("libc.so.6", keywords("LibraryError: ", "too old", "skv_open")),
        ):
            said = python("-c", program, SHARDKV_LIBRARY=library).stderr
            self.assertRegex(said, text)
            self.assertRegex(said, keywords("libshardkv.so.0", "set SHARDKV_LIBRARY"))


async def enter(controllers: str | None, **keywords: Any) -> None:
    async with shardkv.connect_async(controllers, **keywords):
        pass


class Rows(WithClient):
    COUNT = 3000
    keys = [f"row:{i:05}".encode() for i in range(COUNT)]

    @classmethod
    def setUpClass(cls) -> None:
        async def fill() -> None:
            async with shardkv.connect_async(timeout=60) as db:
                await asyncio.gather(*(db.put(f"row:{i:05}", f"{i}" * 200) for i in range(cls.COUNT)))
                await asyncio.gather(*(db.put(f"{{tag}}:{i}", "x") for i in range(10)))

        asyncio.run(fill())

    def test_megabytes_in_order(self) -> None:
        rows = list(self.db.scan(prefix="row:"))
        self.assertGreater(sum(len(row.value) for row in rows), 2 << 20)
        self.assertEqual([row.key for row in rows], self.keys)
        self.assertTrue(all(row.value == f"{i}".encode() * 200 and row.version > 0 for i, row in enumerate(rows)))

    def test_bounds_direction_and_tag(self) -> None:
        def keys(**options: Any) -> list[bytes]:
            return [row.key for row in self.db.scan(**options)]

        self.assertEqual(keys(prefix="row:", reverse=True), self.keys[::-1])
        self.assertEqual(keys(start="row:00010", end=b"row:00020"), self.keys[10:20])
        self.assertEqual(keys(prefix="row:", start="row:02990", limit=5), self.keys[2990:2995])
        self.assertEqual(keys(tag="tag"), [f"{{tag}}:{i}".encode() for i in range(10)])
        self.assertEqual(keys(prefix="none"), [])
        self.assertEqual({row.value for row in self.db.scan(prefix="row:", keys_only=True)}, {b""})

    def test_pages_by_cursor(self) -> None:
        found: list[bytes] = []
        cursor = None
        while True:
            page = self.db.scan(prefix="row:", limit=700, cursor=cursor)
            rows = [row.key for row in page]
            found += rows
            cursor = page.cursor
            if len(rows) < 700:
                break
        self.assertEqual(found, self.keys)
        with self.assertRaisesRegex(ValueError, "cursor"):
            self.db.scan(prefix="other", cursor=cursor)
        with self.db.scan(prefix="row:") as scan:  # in the middle, where more was read ahead
            for _ in range(10):
                next(scan)
            cursor = scan.cursor
        self.assertEqual(next(self.db.scan(prefix="row:", cursor=cursor)).key, self.keys[10])
        self.assertEqual((scan.cursor, scan.changed), (cursor, 0))
        self.assertRaises(NotDone, next, scan)

    def test_python_holds_one_row_at_a_time(self) -> None:
        tracemalloc.start()
        self.addCleanup(tracemalloc.stop)
        self.assertEqual(sum(1 for _ in self.db.scan(prefix="row:")), self.COUNT)
        self.assertLess(tracemalloc.get_traced_memory()[1], 100_000)

    def test_scan_that_nobody_ends(self) -> None:
        for _ in self.db.scan():
            break
        self.assertEqual(self.db._connection.scans, {})
        forgotten = self.db.scan(prefix="row:")
        next(forgotten)
        self.db.close()
        self.assertRaises(NotDone, next, forgotten)

    def test_client_lives_as_long_as_its_scan(self) -> None:
        rows = shardkv.connect().scan(prefix="row:")
        gc.collect()
        self.assertEqual(sum(1 for _ in rows), self.COUNT)
        rows._owner.close()  # type: ignore[attr-defined]

    def test_async(self) -> None:
        async def main() -> None:
            async with shardkv.connect_async() as db:
                self.assertEqual([row.key async for row in db.scan(prefix="row:")], self.keys)

                async def count(i: int) -> int:
                    return len([row async for row in db.scan(prefix=f"row:{i:03}")])

                counts = await asyncio.gather(*(count(i) for i in range(40)))
                self.assertEqual(counts, [100] * 30 + [0] * 10)
                async with db.scan(prefix="row:", limit=3) as page:
                    self.assertEqual([row.key async for row in page], self.keys[:3])
                async for row in db.scan(prefix="row:", cursor=page.cursor):
                    self.assertEqual(row.key, self.keys[3])
                    break

        asyncio.run(main())


class Async(unittest.TestCase):
    def test_ten_thousand_at_a_time(self) -> None:
        async def main() -> None:
            async with shardkv.connect_async(timeout=60) as db:
                versions = await asyncio.gather(*(db.put(f"many:{i}", str(i)) for i in range(10_000)))
                self.assertEqual((len(versions), min(versions) > 0), (10_000, True))
                rows = await asyncio.gather(*(db.get(f"many:{i}") for i in range(10_000)))
                self.assertEqual([str(row) for row in rows], [str(i) for i in range(10_000)])

        asyncio.run(main())

    def test_every_command(self) -> None:
        async def main() -> None:
            db = await shardkv.connect_async()
            await db.delete("async")
            self.assertGreater(await db.txn(shardkv.then_put("async", "x"), shardkv.then_delete("async")), 0)
            first = await db.cas("async", "a", version=0)
            second = await db.append("async", "b")
            self.assertGreater(second, first)
            self.assertEqual(await db.get("async"), (b"async", b"ab", second))
            with self.assertRaises(VersionMismatch) as caught:
                await db.cas("async", "a", version=first)
            self.assertEqual(caught.exception.version, second)
            with self.assertRaises(TypeError):
                await db.put("async", 5)  # type: ignore[arg-type]
            await db.put("async", "x", ttl=60)
            self.assertLessEqual(await db.ttl("async") or 61, 60)
            for read in (db.get_many, db.snapshot):
                self.assertEqual([row and str(row) for row in await read(["async", "no such key"])], ["x", None])
            await db.touch("async", 3600)
            self.assertGreater(await db.ttl("async") or 0, 60)
            self.assertTrue(60 < [row.ttl async for row in db.scan(prefix="async")][0] <= 3600)
            await db.persist("async")
            self.assertEqual(await db.ttl("async"), math.inf)
            await db.close()
            await db.close()
            with self.assertRaises(NotDone):
                await db.get("async")

        asyncio.run(main())

    def test_changes(self) -> None:
        async def main() -> None:
            async with shardkv.connect_async() as db:
                watches = [await db.watch(prefix=f"aw{i}:") for i in range(50)]  # more than there are threads
                tasks = [asyncio.create_task(anext(watch)) for watch in watches]
                await asyncio.gather(*(db.put(f"aw{i}:a", str(i)) for i in range(50)))
                changes = await asyncio.gather(*tasks)
                self.assertEqual([(c.kind, c.value) for c in changes], [("put", str(i).encode()) for i in range(50)])
                first = watches[0]
                self.assertIsNone(await first.next(timeout=0.01))  # which loses nothing
                token = first.token
                for i in range(600):
                    await db.put("aw0:b", str(i))
                await db.delete("aw0:b")
                seen = []
                async for change in first:
                    seen.append(change)
                    if change.kind == "delete":
                        break
                self.assertEqual([c.value for c in seen], [str(i).encode() for i in range(600)] + [b""])
                await first.close()
                self.assertEqual([c async for c in first], [])
                async with db.watch(prefix="aw0:", token=token) as again:
                    self.assertEqual(await anext(again), seen[0])
                with self.assertRaisesRegex(ValueError, "token"):
                    await db.watch("other", token=token)
                waiting = asyncio.create_task(anext(watches[1], None))
                await asyncio.sleep(0)
            self.assertIsNone(await waiting)  # the client's end is its end

        asyncio.run(main())

    def test_in_another_loop_or_not_open(self) -> None:
        async def use(db: shardkv.AsyncClient) -> None:
            await db.get("x")

        async def main() -> None:
            async with shardkv.connect_async() as db:
                with self.assertRaisesRegex(RuntimeError, "another event loop"):
                    await asyncio.to_thread(asyncio.run, use(db))

        asyncio.run(main())
        with self.assertRaisesRegex(RuntimeError, "not open yet"):
            asyncio.run(use(shardkv.connect_async()))


class Failures(WithClient):
    def setUp(self) -> None:
        super().setUp()
        self.db.put("stop", "before")  # the connection stands

    def test_unknown_and_not_done(self) -> None:
        with cluster.stopped_group():
            with self.assertRaisesRegex(Unknown, "may have been executed") as unknown:
                self.db.put("stop", "after", timeout=0.3)
            self.assertNotIsInstance(unknown.exception, NotDone)
            with self.assertRaises(NotDone) as not_done:
                self.db.get("stop", timeout=0.3)
            self.assertIn(not_done.exception.code, (Code.TIMEOUT, Code.UNAVAILABLE))
            with self.assertRaisesRegex(NotDone, "scan was not done"):
                next(self.db.scan(timeout=0.3))
        self.assertIn(str(self.db.get("stop")), ("before", "after"))

    def test_no_room(self) -> None:
        with shardkv.connect(outstanding_max=1, timeout=30) as db, ThreadPoolExecutor() as threads:
            db.put("stop", "x")
            with cluster.stopped_group():
                before = commands_sent(db)
                held = threads.submit(db.get, "stop")
                wait_until(lambda: commands_sent(db) > before, "the get is under way")
                with self.assertRaisesRegex(NotDone, "too many requests") as caught:
                    db.put("stop", "never", timeout=0.1)
                self.assertEqual(caught.exception.code, Code.BUSY)
                waiting = [threads.submit(db.append, "stop", "y") for _ in range(3)]
                wait_until(lambda: db._connection._room_waiters == 3, "three wait for room")
            self.assertEqual(str(held.result()), "x")
            self.assertEqual(len({one.result() for one in waiting}), 3)
            self.assertEqual(str(db.get("stop")), "xyyy")

    def test_no_room_async(self) -> None:
        async def main() -> None:
            async with shardkv.connect_async(outstanding_max=2, timeout=30) as db:
                await db.put("stop", "x")
                await db.put("held", "x")  # another key, because an append may overtake the second get
                with cluster.stopped_group():
                    held = [asyncio.create_task(db.get("held")) for _ in range(2)]
                    late = [asyncio.create_task(db.put("stop", "never", timeout=0.1)) for _ in range(5)]
                    given_up = asyncio.create_task(db.put("stop", "never"))
                    waiting = [asyncio.create_task(db.append("stop", "y")) for _ in range(3)]
                    for error in await asyncio.gather(*late, return_exceptions=True):
                        self.assertEqual((type(error), getattr(error, "code")), (NotDone, Code.BUSY))
                    self.assertFalse(any(task.done() for task in [*held, given_up, *waiting]))
                    given_up.cancel()
                self.assertEqual([str(row) for row in await asyncio.gather(*held)], ["x", "x"])
                self.assertEqual(len(set(await asyncio.gather(*waiting))), 3)
                self.assertTrue(given_up.cancelled())
                self.assertEqual(str(await db.get("stop")), "xyyy")

        asyncio.run(main())

    def test_nobody_owns_the_shard(self) -> None:
        with Cluster(BIN_DIR, groups=()) as empty, shardkv.connect(empty.controllers) as db:
            with self.assertRaisesRegex(NotDone, "no leader") as caught:
                db.put("a", "b", timeout=0.2)
            self.assertEqual(caught.exception.code, Code.UNAVAILABLE)

    def test_killed_leader(self) -> None:
        leader = cluster.leader()
        acknowledged: list[int] = []
        failed: list[BaseException] = []
        enough = threading.Event()

        def work() -> None:
            try:
                while not enough.is_set():
                    self.db.append("killed", f"{len(acknowledged)} ")
                    acknowledged.append(len(acknowledged))
            except BaseException as error:  # for the test's own thread
                failed.append(error)

        thread = threading.Thread(target=work)
        thread.start()
        wait_until(lambda: len(acknowledged) > 20, "appends before the kill")
        cluster.kill(leader)
        killed_at = len(acknowledged)
        wait_until(lambda: len(acknowledged) > killed_at + 20 or bool(failed), "appends after the kill")
        enough.set()
        thread.join()
        cluster.start_replica(leader)
        self.assertEqual(failed, [])
        self.assertEqual(str(self.db.get("killed")).split(), [str(i) for i in acknowledged])


class Ends(unittest.TestCase):
    def test_close_under_load(self) -> None:
        for _ in range(5):
            db = shardkv.connect()
            done: list[list[str]] = [[] for _ in range(8)]
            ends: list[BaseException] = []

            def work(mine: list[str], name: str) -> None:
                try:
                    while True:
                        db.put(f"{name}:{len(mine)}", "x")
                        mine.append(f"{name}:{len(mine)}")
                except shardkv.ShardkvError as error:
                    ends.append(error)

            threads = [threading.Thread(target=work, args=(mine, f"load{i}")) for i, mine in enumerate(done)]
            rows = threading.Thread(target=lambda: ends.extend(until_error(db)))
            for thread in [*threads, rows]:
                thread.start()
            wait_until(lambda: all(len(mine) > 5 for mine in done), "every thread has put something")
            db.close()
            for thread in [*threads, rows]:
                thread.join()
            self.assertEqual([(type(end), getattr(end, "code")) for end in ends], [(NotDone, Code.SHUTDOWN)] * 9)
            with shardkv.connect() as other:
                there = {row.key.decode() for row in other.scan(prefix="load", keys_only=True)}
            self.assertLessEqual({key for mine in done for key in mine}, there)

    def test_close_waits_for_who_is_inside(self) -> None:
        db = shardkv.connect()
        connection = db._connection
        library, inside_at_close = connection.library, []

        class Watched:
            def __getattr__(self, name: str) -> Any:
                if name == "skv_close":
                    inside_at_close.append(connection._watch() is not None)
                return getattr(library, name)

        connection.library = Watched()  # type: ignore[assignment]
        inside = [connection.handle()]  # as an argument of a call that has not returned
        closing = threading.Thread(target=db.close)
        closing.start()
        wait_until(lambda: not db._connection.is_open, "closing has begun")
        inside.clear()
        closing.join()
        self.assertEqual(inside_at_close, [False])

    def test_close_under_load_async(self) -> None:
        async def main() -> None:
            async with shardkv.connect_async(outstanding_max=100, timeout=60) as db:
                await db.delete("end")
                with cluster.stopped_group():
                    puts = [asyncio.create_task(db.put(f"end:{i}", "x")) for i in range(10_000)]
                    closing = asyncio.create_task(db.close())
                    refused = await asyncio.gather(*puts[100:], return_exceptions=True)
                self.assertEqual({(type(end), getattr(end, "code")) for end in refused}, {(NotDone, Code.SHUTDOWN)})
                self.assertGreater(min(await asyncio.gather(*puts[:100])), 0)
                await closing
            async with shardkv.connect_async() as db:
                there = {row.key async for row in db.scan(prefix="end:")}
            self.assertEqual(there, {f"end:{i}".encode() for i in range(100)})

        asyncio.run(main())

    def test_exception_in_a_with_block(self) -> None:
        with self.assertRaises(ZeroDivisionError), shardkv.connect() as db:
            db.put("x", str(1 // 0))
        with self.assertRaisesRegex(NotDone, keywords("client", "closed")):
            db.get("x")
        db.close()

    def test_signal_ends_the_waiting(self) -> None:
        class Signal(BaseException):
            pass

        def interrupt(*_: object) -> None:
            raise Signal

        former = signal.signal(signal.SIGALRM, interrupt)
        self.addCleanup(signal.signal, signal.SIGALRM, former)
        with shardkv.connect(timeout=60) as db:
            db.put("signal", "x")
            with cluster.stopped_group():
                for wait in (lambda: db.get("signal"), lambda: db.append("signal", "x"), lambda: next(db.scan())):
                    start = time.monotonic()
                    signal.setitimer(signal.ITIMER_REAL, 0.2)
                    self.addCleanup(signal.setitimer, signal.ITIMER_REAL, 0)
                    with self.assertRaises(Signal):
                        wait()
                    self.assertLess(time.monotonic() - start, 5)
            db.put("signal", "y")

    def test_end_of_the_process_without_close(self) -> None:
        program = """
import asyncio, shardkv, threading
db = shardkv.connect(timeout=1)
scan = db.scan()
def work():
    try:
        while True: db.put("exit", "x")
    except shardkv.ShardkvError: pass
for _ in range(4): threading.Thread(target=work, daemon=True).start()
async def main():
    global other
    other = await shardkv.connect_async()
    for i in range(100): asyncio.ensure_future(other.put("exit", "x"))
    await asyncio.sleep(0)
asyncio.run(main())
"""
        for _ in range(5):
            ended = python("-c", program)
            self.assertEqual((ended.returncode, ended.stderr), (0, ""))

    def test_end_of_the_process_waits_for_what_was_sent(self) -> None:
        program = """
import atexit
atexit.register(lambda: print(len(db._connection._under_way), "under way"))  # runs after what shardkv registers
import shardkv, threading, time
db = shardkv.connect()
def put():
    try: db.put("exit", "x", timeout=1)
    except shardkv.ShardkvError: pass
threading.Thread(target=put, daemon=True).start()
while not db._connection._under_way: time.sleep(0.001)
"""
        with cluster.stopped_group():
            ended = python("-c", program)
        self.assertEqual(ended, (0, "0 under way\n", ""))

    def test_fork(self) -> None:
        def in_child(what: Callable[[], object]) -> str:
            end, begin = os.pipe()
            process = os.fork()
            if process == 0:
                signal.alarm(10)
                try:
                    said = repr(what())
                except BaseException as error:  # the parent judges
                    said = repr(error)
                os.write(begin, said.encode())
                os._exit(0)
            os.close(begin)
            os.waitpid(process, 0)
            with os.fdopen(end) as told:
                return told.read()

        def connect() -> str:
            with shardkv.connect() as fresh:
                return str(fresh.get("fork"))

        with shardkv.connect() as db:
            db.put("fork", "parent")
            scan = db.scan()
            self.assertEqual(in_child(lambda: str(db.get("fork"))), "'parent'")
            self.assertIn("opened before fork()", in_child(lambda: next(scan)))
            self.assertEqual(in_child(connect), "'parent'")
            self.assertEqual(in_child(db.close), "None")
            self.assertEqual(str(db.get("fork")), "parent")
        self.assertEqual(in_child(connect), "'parent'")
        ended = python("-c", """
import os, shardkv
for _ in range(4):
    if os.fork() == 0: break
with shardkv.connect() as db:
    for _ in range(100): db.append("forked", "x")
if os.getpid() != os.getpgrp():
    raise SystemExit
for _ in range(4): assert os.wait()[1] == 0
with shardkv.connect() as db: print(len(db.get("forked").value))
""")
        self.assertEqual((ended.stdout, ended.stderr), ("500\n", ""))


def until_error(db: shardkv.Client) -> Iterator[BaseException]:
    try:
        while True:
            for _ in db.scan():
                pass
    except shardkv.ShardkvError as error:
        yield error


class Example(unittest.TestCase):
    def test_counter(self) -> None:
        ended = python(os.path.join(PACKAGE, "examples", "counter.py"), "--processes=4", "--steps=50")
        self.assertRegex(ended.stdout, r"^200 steps .*4 processes; [1-9]\d* ", ended)


if __name__ == "__main__":
    unittest.main(argv=[sys.argv[0], *sys.argv[3:]])
