"""The order and the cost of a lock's waiters. Usage: test_queue.py BIN_DIR [TEST...]"""
from __future__ import annotations

import asyncio
import ctypes
import os
import shutil
import signal
import subprocess
import sys
import time
import unittest
from collections.abc import Callable
from pathlib import Path

from fixture import BIN, HANG_S, Cluster, run_tests

# isort: split
import node_package
from processes import freeze

import shardkv

HERE = Path(__file__).resolve().parent
HOUR = 3600
SHORT_TTL_S = 3
ID_BYTES = 32
QUEUED_NAME_BYTES_MAX = 2021
PYTHON_WAITER = """
import signal, sys, shardkv
signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
with shardkv.connect() as db, db.lock(sys.argv[1], ttl=int(sys.argv[2]) / 1000) as lock:
    print(lock.token)
"""
os.environ["no_grpc_proxy"] = "127.0.0.0/8"

Program = list[str]  # takes a name and a TTL in milliseconds, and prints its token


def shardctl_waiter(bin_dir: str) -> Program:
    return ["sh", "-c", 'exec "$0" lock "$1" --ttl="$2"ms -- printenv SHARDKV_LOCK_TOKEN', f"{bin_dir}/shardctl"]


def queue_key(name: str) -> bytes:
    return f"{name}.lock{{{name}.lock}}.lock".encode()


def thread_count() -> int:
    """Leaves out gRPC's pools, which grow and shrink with the load."""
    own_name = Path("/proc/self/comm").read_text()
    names = subprocess.run(["cat", *Path(f"/proc/{os.getpid()}/task").glob("*/comm")], capture_output=True, text=True, check=False)
    return sum(name == own_name or name.startswith("skv") for name in names.stdout.splitlines(keepends=True))


async def until(condition: Callable[[], object]) -> None:
    end = time.monotonic() + HANG_S
    while not condition():
        assert time.monotonic() < end, "the condition stayed false"
        await asyncio.sleep(0.01)


async def take_once(db: shardkv.AsyncClient, name: str) -> int:
    async with db.lock(name, ttl=HOUR) as lock:
        return lock.token


class Base(unittest.IsolatedAsyncioTestCase):
    server_bin = BIN
    programs: list[Program]

    @classmethod
    def setUpClass(cls) -> None:
        cls.cluster = cls.enterClassContext(Cluster(cls.server_bin))
        cls.db = cls.enterClassContext(shardkv.connect(cls.cluster.controllers, timeout=HANG_S))
        cls.programs = [shardctl_waiter(BIN)]

    async def asyncSetUp(self) -> None:
        asyncio.get_running_loop().set_debug(False)
        self.async_db = await self.enterAsyncContext(shardkv.connect_async(self.cluster.controllers, timeout=HANG_S))

    def ctl(self, *arguments: str) -> None:
        result = self.cluster.ctl(*arguments)
        self.assertEqual(result.returncode, 0, result.stderr)

    def ids(self, name: str) -> list[bytes]:
        queue = self.db.get(queue_key(name))
        ids = queue.value if queue else b""
        return [ids[at:at + ID_BYTES] for at in range(0, len(ids), ID_BYTES)]

    def start(self, program: Program, name: str, ttl_s: int = HOUR) -> subprocess.Popen[str]:
        process = self.enterContext(subprocess.Popen([*program, name, str(1000 * ttl_s)], env=self.cluster.environment, text=True,
                                                     stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE))
        self.addCleanup(process.kill)
        return process

    async def join(self, program: Program, name: str, ttl_s: int = HOUR) -> subprocess.Popen[str]:
        before = set(self.ids(name))
        process = self.start(program, name, ttl_s)
        await until(lambda: set(self.ids(name)) - before or process.poll() is not None)
        return process

    def token(self, process: subprocess.Popen[str]) -> int:
        out, err = process.communicate(timeout=HANG_S)
        self.assertEqual(process.returncode, 0, err)
        return int(out)

    def check_served_in_order(self, waiters: list[subprocess.Popen[str]]) -> None:
        tokens = [self.token(waiter) for waiter in waiters]
        self.assertEqual(tokens, sorted(tokens))

    async def check_order(self, name: str, programs: list[Program]) -> None:
        """The first waiter is suspended, so that any other could overtake it."""
        with self.db.lock(name, ttl=HOUR):
            waiters = [await self.join(program, name) for program in programs]
            rows = list(self.db.scan(prefix=queue_key(name)))[1:]
            self.assertEqual([row.key.endswith(b".lock") and row.ttl <= 30 for row in rows], [True] * len(waiters))
            freeze(waiters[0])
        self.assertFalse(self.db.lock(name).acquire(wait=0))
        waiters.append(await self.join(programs[-1], name))
        waiters[0].send_signal(signal.SIGCONT)
        self.check_served_in_order(waiters)
        self.assertEqual(self.db.count(prefix=f"{name}.lock"), 0)


class Queue(Base):
    async def test_processes_are_served_in_order(self) -> None:
        await self.check_order("order", 3 * self.programs)

    async def test_cancelled_waiters_leave(self) -> None:
        with self.db.lock("cancel", ttl=HOUR):
            self.assertFalse(self.db.lock("cancel", ttl=HOUR).acquire(wait=0.1))
            self.assertEqual(self.db.count(prefix="cancel"), 1)
            waiters = []
            for _ in range(8):
                waiters.append(asyncio.create_task(take_once(self.async_db, "cancel")))
                await until(lambda: len(self.ids("cancel")) == len(waiters))
            for at in (7, 4, 3, 0):
                waiters.pop(at).cancel()
        tokens = await asyncio.gather(*waiters)
        self.assertEqual(tokens, sorted(tokens))

    async def test_dead_waiters_do_not_block_a_single_attempt(self) -> None:
        self.db.put(queue_key("dead"), "a" * ID_BYTES + "b" * ID_BYTES)
        with self.db.lock("dead", ttl=HOUR, wait=0):
            self.assertEqual(self.ids("dead"), [])

    async def test_a_thousand_locks_and_waiters_share_threads(self) -> None:
        await take_once(self.async_db, "first")
        limit = thread_count()
        names = [f"many{number}" for number in range(1000)]
        locks = [self.async_db.lock(name, ttl=HOUR) for name in names]
        await asyncio.gather(*(lock.acquire() for lock in locks))
        self.assertLessEqual(thread_count(), limit)
        waiters = [asyncio.create_task(take_once(self.async_db, name)) for name in names]
        await until(lambda: self.db.count(prefix="many") == 3 * len(names))
        with self.cluster.stopped_group():  # so that no withdrawal can finish
            for waiter in waiters[::2]:
                waiter.cancel()
            await asyncio.wait(waiters[::2])
            self.assertLessEqual(thread_count(), limit)
        await asyncio.gather(*(lock.release() for lock in locks), *waiters[1::2])


class Languages(Base):
    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        work = Path(cls.cluster.work)
        (work / "node_modules").symlink_to(node_package.install(Path(BIN).parent))
        subprocess.run([node_package.ROOT / "client/go/go.sh", "build", "-o", work / "waiter", HERE / "waiter.go"], check=True)
        cls.programs += [[str(work / "waiter")], ["node", shutil.copy(HERE / "waiter.mjs", work)]]

    async def test_order(self) -> None:
        python = [sys.executable, "-B", "-c", PYTHON_WAITER]
        await self.check_order("plain", [python, *self.programs, python, *reversed(self.programs)])
        for name in ("{tag}ged", "open{brace", "n" * QUEUED_NAME_BYTES_MAX):
            await self.check_order(name, self.programs)

    async def test_cancelled_waiters_leave(self) -> None:
        with self.db.lock("cancel", ttl=HOUR):
            for program in self.programs:
                (await self.join(program, "cancel")).terminate()
                await until(lambda: self.db.count(prefix=queue_key("cancel")) == 0)

    async def test_a_waiter_renews_its_key_and_rejoins_after_it_expires(self) -> None:
        for program in self.programs:
            with self.db.lock("pause", ttl=HOUR), self.db.watch(prefix=queue_key("pause")) as watch:
                paused = await self.join(program, "pause", SHORT_TTL_S)
                written = []
                while len(set(written)) == len(written):
                    change = watch.next(HANG_S)
                    written += [change.key] if change.kind == "put" and not change.value else []
                freeze(paused)
                successor = await self.join(program, "pause")
                await until(lambda: len(self.ids("pause")) == 1)
                paused.send_signal(signal.SIGCONT)
                await until(lambda: len(self.ids("pause")) == 2)
            self.check_served_in_order([successor, paused])

    async def test_locks_work_without_a_queue(self) -> None:
        self.db.put(queue_key("taken"), "other data")
        for name in ("taken", "n" * (QUEUED_NAME_BYTES_MAX + 1), "n" * 4091):
            with self.db.lock(name, ttl=HOUR):
                waiters = [self.start(program, name) for program in self.programs]
                self.assertFalse(self.db.lock(name).acquire(wait=1))
            self.assertEqual(len({self.token(waiter) for waiter in waiters}), len(waiters))
        self.assertEqual(self.db.get(queue_key("taken")).value, b"other data")

    async def test_waiters_outlast_a_full_quota(self) -> None:
        def is_full() -> bool:
            try:
                self.db.append("full.lock{full.lock}filler", "x")
            except shardkv.NotDone as error:
                return error.code == shardkv.Code.DENIED
            return False

        self.db.put("full.lock{full.lock}filler", "x" * 1024)
        self.ctl("quota", "set", "--prefix=full.lock{", "--bytes=1KiB")
        await until(is_full)
        with self.db.lock("full", ttl=HOUR):
            waiters = [self.start(program, "full") for program in self.programs]
            self.assertFalse(self.db.lock("full").acquire(wait=3))
            self.assertEqual(self.ids("full"), [])
        self.assertEqual(len({self.token(waiter) for waiter in waiters}), len(waiters))


class Limits(Base):
    async def test_a_thousand_waiters_for_one_lock_are_served(self) -> None:
        with self.db.lock("hot", ttl=HOUR):
            waiters = [asyncio.create_task(take_once(self.async_db, "hot")) for _ in range(1000)]
            await until(lambda: len(set(self.ids("hot"))) == len(waiters))
        self.assertEqual(len(set(await asyncio.gather(*waiters))), len(waiters))

    async def test_renewals_need_no_gil_beside_a_watch(self) -> None:
        with self.db.watch("gil.lock") as watch, self.db.lock("gil", ttl=SHORT_TTL_S) as lock:
            while watch.next(0.1):
                pass
            ctypes.PyDLL(None).sleep(2 * SHORT_TTL_S)  # keeps the GIL
            self.assertTrue(lock.held)

    async def test_stalled_group_does_not_delay_other_renewals(self) -> None:
        address = self.cluster.start_group(2)[0].address
        await until(lambda: self.cluster.ctl("health", address).returncode == 0)
        self.ctl("join", f"2={address}", "--wait")
        db = await self.enterAsyncContext(shardkv.connect_async(self.cluster.controllers, outstanding_max=1))
        locks = {f"stall{number}": db.lock(f"stall{number}", ttl=8) for number in range(200)}
        await asyncio.gather(*(lock.acquire() for lock in locks.values()))
        freeze(self.cluster.server(2).process)
        self.addCleanup(self.cluster.server(2).process.send_signal, signal.SIGCONT)
        reads = asyncio.gather(*(self.async_db.get(f"{name}.lock", timeout=10) for name in locks), return_exceptions=True)
        lost = await asyncio.gather(*(lock.wait_lost(10) for lock in locks.values()))
        self.assertEqual(lost, [isinstance(read, shardkv.NotDone) for read in await reads])
        self.assertEqual(set(lost), {False, True})


class Released(Base):
    """The servers, and some clients, have version 0.4."""

    server_bin = os.environ.get("SHARDKV_OLD_BIN_DIR", "")

    async def test_order(self) -> None:
        for name in ("plain", "open{brace"):
            await self.check_order(name, 3 * self.programs)

    async def test_old_and_new_clients_exclude_each_other(self) -> None:
        for outer, inner in ((BIN, self.server_bin), (self.server_bin, BIN)):
            script = '"$0" lock "$2" -- "$1" lock "$2" --wait=200ms -- true'
            nested = self.start(["sh", "-c", script, f"{outer}/shardctl", f"{inner}/shardctl"], "mixed")
            self.assertIn("another holder", nested.communicate(timeout=HANG_S)[1])
        with self.db.lock("mixed", ttl=HOUR) as first:
            old = [self.start(shardctl_waiter(self.server_bin), "mixed") for _ in range(3)]
            new = [await self.join(program, "mixed") for program in 3 * self.programs]
        self.check_served_in_order(new)
        self.assertGreater(min(map(self.token, old)), first.token)


if __name__ == "__main__":
    run_tests(sys.argv[2:])
