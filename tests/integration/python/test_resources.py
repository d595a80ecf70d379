"""A client of the Python package leaves no threads, descriptors or objects behind.

    test_resources.py BIN_DIR LIBRARY [unittest's arguments]

These tests count what the whole process holds, so they do not share it with other tests.
"""
import asyncio
import ctypes
import gc
import os
import sys
import unittest
import warnings
import weakref
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
sys.path[:0] = [str(ROOT / "client/python"), str(ROOT / "tests/support/python")]
os.environ["SHARDKV_LIBRARY"] = os.path.abspath(sys.argv[2])

from cluster import Cluster, wait_until  # noqa: E402

import shardkv  # noqa: E402


async def open_async() -> shardkv.AsyncClient:
    return await shardkv.connect_async()


def threads_of_this_process() -> int:
    return len(os.listdir("/proc/self/task"))


def thread_states() -> int:
    """Those that Python keeps, also of threads that are not its own."""
    python = ctypes.PyDLL(None)
    for name in ("PyInterpreterState_Get", "PyInterpreterState_ThreadHead", "PyThreadState_Next"):
        getattr(python, name).restype = ctypes.c_void_p
    count = 0
    state = python.PyInterpreterState_ThreadHead(ctypes.c_void_p(python.PyInterpreterState_Get()))
    while state:
        count += 1
        state = python.PyThreadState_Next(ctypes.c_void_p(state))
    return count


def await_end_of_threads() -> None:
    wait_until(lambda: threads_of_this_process() == 1, "the library's threads have ended")


def descriptor_count() -> int:
    return len(os.listdir("/proc/self/fd"))


class Resources(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        warnings.simplefilter("error", ResourceWarning)
        cls.cluster = cls.enterClassContext(Cluster(os.path.abspath(sys.argv[1])))
        os.environ["SHARDKV_CONTROLLERS"] = cls.cluster.controllers

    def test_garbage_collection(self) -> None:
        for make in (shardkv.connect, lambda: asyncio.run(open_async())):
            db = make()
            gone = weakref.ref(db)
            self.assertGreater(threads_of_this_process(), 1)
            with warnings.catch_warnings(record=True) as caught:
                warnings.simplefilter("always")
                del db
            self.assertEqual([warning.category for warning in caught], [ResourceWarning])
            caught.clear()  # the warning names the client
            self.assertIsNone(gone())
            await_end_of_threads()

    def test_nothing_stays_behind(self) -> None:
        def use() -> None:
            for _ in range(10):
                with shardkv.connect() as db:
                    db.put("leak", "x" * 10_000)
                    db.get("leak")
                    next(db.scan())

        def held() -> tuple[int, int, int]:
            await_end_of_threads()
            gc.collect()
            return len(gc.get_objects()), descriptor_count(), thread_states()

        use()
        before = held()
        use()
        after = held()
        self.assertLess(after[0], before[0] + 50)
        self.assertEqual(after[1:], before[1:])

    def test_server_that_answers_after_the_close(self) -> None:
        with shardkv.connect() as db:
            db.put("late", "x")
        await_end_of_threads()
        before = descriptor_count()
        with self.cluster.stopped_group(), shardkv.connect() as db:
            self.assertRaises(shardkv.NotDone, db.get, "late", timeout=0.05)
        with shardkv.connect() as db:  # its thread reads the late answers too
            db.get("late")
        await_end_of_threads()
        self.assertEqual(descriptor_count(), before)


if __name__ == "__main__":
    unittest.main(argv=[sys.argv[0], *sys.argv[3:]])
