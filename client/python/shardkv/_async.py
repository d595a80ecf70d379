"""The client for asyncio.

All of its state belongs to the loop's thread. Threads of the library only put answers into a queue, and wake the loop if
nobody has; what does not fit into the library waits here, in order, until something has ended.
"""
from __future__ import annotations

import asyncio
import contextlib
import warnings
from collections import deque
from collections.abc import AsyncIterator, Generator, Iterable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

from . import _library
from ._async_watch import AsyncWatch
from ._client import Path, check_opened, to_login, to_options
from ._connection import Connection
from ._errors import Code, NotDone
from ._library import Command, Login, Options
from ._scan import FINAL, SLICE_S, Scan, to_scan_options
from ._txn import Step, pack, to_outcome
from ._watch import Watch, to_watch_options
from ._words import (
    Answer,
    Row,
    Text,
    not_done,
    to_command,
    to_keys,
    to_ms,
    to_put,
    to_row,
    to_rows,
    to_seconds,
    to_ttl,
    to_ttl_ms,
    to_version,
)

SCAN_THREADS_MAX = 8  # those that wait for rows; commands need none
ROWS_IN_A_ROW = 256  # then others get their turn


class Waiting:
    """A command that waits for room."""

    def __init__(self, command: Command, answer: asyncio.Future[Answer], end: float) -> None:
        self.command = command
        self.answer = answer
        self.end = end
        self.started = False


class AsyncClient:
    """The asyncio client that connect_async returns. It has the methods of Client and belongs to one event loop.

    Thousands of commands can be in flight at a time:

    await asyncio.gather(*(db.put(f"user:{i}", "x") for i in range(10_000)))

    Concurrent commands are unordered, even on one key. To order two commands, await the first before you start the
    second. Cancelling a task does not cancel a command that it has sent.
    """

    def __init__(self, options: Options, timeout: float, login: Login | None = None) -> None:
        self._options = options
        self._login = login or to_login(None, None)
        self._timeout_s = to_seconds("timeout", timeout)
        self._connection: Connection | None = None
        self._answers: deque[tuple[asyncio.Future[Answer], Answer]] = deque()
        self._woken = False
        self._waiting: deque[Waiting] = deque()

    async def __aenter__(self) -> AsyncClient:
        if self._connection is not None:
            raise RuntimeError("this client was opened before: call connect_async again")
        self._loop = asyncio.get_running_loop()
        self._threads = ThreadPoolExecutor(SCAN_THREADS_MAX, "shardkv-scan")
        connection = Connection()
        opened: asyncio.Future[tuple[int, str]] = self._loop.create_future()
        try:
            connection.open(self._options, self._login, partial(tell, self._loop, opened))
            check_opened(*await opened)
        except BaseException:
            connection.abandon()
            raise
        self._connection = connection
        return self

    def __await__(self) -> Generator[Any, None, AsyncClient]:
        """Connects without a with block: db = await shardkv.connect_async(...). Call await db.close() when done."""
        return self.__aenter__().__await__()

    # ---- commands

    async def get(self, key: Text, *, timeout: float | None = None) -> Row | None:
        """Returns the row, or None if the key does not exist: row = await db.get("name")"""
        return to_row(key, await self._run(_library.GET, key, b"", 0, timeout))

    async def get_many(self, keys: Iterable[Text], *, timeout: float | None = None) -> list[Row | None]:
        """Reads several keys concurrently: name, mail = await db.get_many(["user:7:name", "user:7:mail"])"""
        return await self._read_many(keys, False, timeout)

    async def snapshot(self, keys: Iterable[Text], *, timeout: float | None = None) -> list[Row | None]:
        """Reads up to 1024 keys from one snapshot: rows = await db.snapshot(["account:1", "account:2"])"""
        return await self._read_many(keys, True, timeout)

    async def _read_many(self, keys: Iterable[Text], at_once: bool, timeout: float | None) -> list[Row | None]:
        given = to_keys(keys)
        timeout_s = self._timeout_s if timeout is None else to_seconds("timeout", timeout)
        connection = self._opened()
        answers: asyncio.Future[list[Answer]] = self._loop.create_future()
        connection.read_many(given, at_once, timeout_s, partial(tell, self._loop, answers))
        return to_rows(given, await answers)

    async def put(self, key: Text, value: Text, *, ttl: float | None = None, timeout: float | None = None) -> int:
        """Sets the value and returns the key's new version: await db.put("name", "value", ttl=30)"""
        op, ttl_ms = to_put(ttl)
        return to_version(op, await self._run(op, key, value, ttl_ms, timeout))

    async def append(self, key: Text, value: Text, *, timeout: float | None = None) -> int:
        """Appends to the value and returns the key's new version: await db.append("log", "paid;")"""
        return to_version(_library.APPEND, await self._run(_library.APPEND, key, value, 0, timeout))

    async def delete(self, key: Text, *, timeout: float | None = None) -> None:
        """Deletes the key. A missing key is not an error: await db.delete("name")"""
        to_version(_library.DELETE, await self._run(_library.DELETE, key, b"", 0, timeout))

    async def cas(self, key: Text, value: Text, *, version: int, timeout: float | None = None) -> int:
        """Sets the value if the key has this version (0: the key is absent). Otherwise raises VersionMismatch.

        await db.cas("name", "first", version=0)
        """
        return to_version(_library.CAS, await self._run(_library.CAS, key, value, version, timeout))

    async def ttl(self, key: Text, *, timeout: float | None = None) -> float | None:
        """Returns the TTL in seconds (math.inf: no TTL; None: no such key): await db.ttl("session")"""
        return to_ttl(await self._run(_library.TTL, key, b"", 0, timeout))

    async def touch(self, key: Text, ttl: float, *, timeout: float | None = None) -> int:
        """Sets the key's TTL in seconds; see Client.touch: await db.touch("session", 30)"""
        return to_version(_library.TOUCH, await self._run(_library.TOUCH, key, b"", to_ttl_ms(ttl), timeout))

    async def persist(self, key: Text, *, timeout: float | None = None) -> int:
        """Removes the key's TTL; see Client.persist: await db.persist("session")"""
        return to_version(_library.PERSIST, await self._run(_library.PERSIST, key, b"", 0, timeout))

    async def txn(self, *steps: Step, timeout: float | None = None) -> int:
        """Runs an atomic transaction; see Client.txn: await db.txn(shardkv.if_absent("{7}a"), ...)"""
        key, packed = pack(steps)
        return to_outcome(steps, await self._run(_library.TXN, key, packed, 0, timeout))

    async def _run(self, op: int, key: Text, value: Text, version: int, timeout: float | None) -> Answer:
        timeout_s = self._timeout_s if timeout is None else to_seconds("timeout", timeout)
        command = to_command(op, key, value, version, timeout_s)
        self._opened()
        answer: asyncio.Future[Answer] = self._loop.create_future()
        waiting = Waiting(command, answer, self._loop.time() + timeout_s)
        self._waiting.append(waiting)
        self._start_waiting()
        if waiting.started:
            return await answer
        timer = self._loop.call_at(waiting.end, self._out_of_time, waiting)
        try:
            return await answer
        finally:
            timer.cancel()

    def _opened(self) -> Connection:
        if self._connection is None:
            raise RuntimeError("this client is not open yet: use it in 'async with shardkv.connect_async(...) as db'")
        if asyncio.get_running_loop() is not self._loop:
            raise RuntimeError("this client belongs to another event loop: connect in this one")
        return self._connection

    def _start_waiting(self) -> None:
        """Whoever is refused for want of room is tried again when a command ends; there is one under way then."""
        connection = self._opened()
        while self._waiting:
            waiting = self._waiting[0]
            if not waiting.answer.done():
                waiting.command.timeout_ms = to_ms(max(0, waiting.end - self._loop.time()))
                try:
                    code = connection.start(waiting.command, partial(self._answered, waiting.answer))
                except NotDone as error:
                    waiting.answer.set_exception(error)
                else:
                    if code == Code.BUSY:
                        return
                    if code != Code.OK:
                        waiting.answer.set_result(Answer(_library.NOT_DONE, code, 0, b""))
            waiting.started = True
            self._waiting.popleft()

    @staticmethod
    def _out_of_time(waiting: Waiting) -> None:
        if not waiting.started:
            set_unless_done(waiting.answer, Answer(_library.NOT_DONE, Code.BUSY, 0, b""))

    def _answered(self, future: asyncio.Future[Answer], answer: Answer) -> None:
        """On a thread of the library."""
        self._answers.append((future, answer))
        if not self._woken:
            self._woken = True
            with contextlib.suppress(RuntimeError):  # the loop has been closed, and nobody waits any more
                self._loop.call_soon_threadsafe(self._take_answers)

    def _take_answers(self) -> None:
        self._woken = False  # first, so that an answer that comes now wakes again
        while self._answers:
            set_unless_done(*self._answers.popleft())
        self._start_waiting()

    # ---- rows

    def scan(
        self,
        *,
        prefix: Text | None = None,
        from_: Text | None = None,
        to: Text | None = None,
        tag: Text | None = None,
        backward: bool = False,
        consistent: bool = False,
        keys_only: bool = False,
        limit: int = 0,
        cursor: bytes | None = None,
        bytes_max: int = 0,
        timeout: float | None = None,
    ) -> AsyncScan:
        """Iterates over rows in key order. Takes the arguments of Client.scan.

        async for row in db.scan(prefix="user:"):
            print(row.key, row.value)
        """
        options = to_scan_options(prefix, from_, to, tag, cursor, limit, bytes_max, keys_only, backward, consistent)
        timeout_s = self._timeout_s if timeout is None else to_seconds("timeout", timeout)
        return AsyncScan(Scan(self._opened(), self, options, timeout_s), timeout_s, self._threads)

    def watch(
        self,
        key: Text | None = None,
        *,
        prefix: Text | None = None,
        tag: Text | None = None,
        token: bytes | None = None,
        bytes_max: int = 0,
        timeout: float | None = None,
    ) -> AsyncWatch:
        """Watches keys for changes. Takes the arguments of Client.watch. Any number of tasks may watch.

        async for change in db.watch(prefix="user:"):       # waits indefinitely for the next change
            print(change.kind, change.key, change.value)
        """
        options = to_watch_options(key, prefix, tag, token, bytes_max)
        timeout_s = self._timeout_s if timeout is None else to_seconds("timeout", timeout)
        return AsyncWatch(partial(Watch, self._opened(), self, options, timeout_s), self._threads)

    # ---- its end

    async def close(self) -> None:
        """Closes the client after the commands in flight finish or time out. Unsent commands raise NotDone."""
        connection = self._connection
        if connection is None or connection.forked:
            return
        while self._waiting:
            waiting = self._waiting.popleft()
            waiting.started = True
            set_unless_done(waiting.answer, Answer(_library.NOT_DONE, Code.SHUTDOWN, 0, b""))
        closed: asyncio.Future[None] = self._loop.create_future()
        connection.when_closed(partial(tell, self._loop, closed, None))
        try:
            await closed
        finally:
            self._threads.shutdown(wait=False)

    async def __aexit__(self, *error: object) -> None:
        await self.close()

    def __del__(self) -> None:
        connection: Connection | None = getattr(self, "_connection", None)
        if connection is not None and connection.is_open:
            connection.abandon()  # first, as a warning may be made an error
            warnings.warn("a shardkv client was not closed: use it in 'async with'", ResourceWarning, source=self)


def set_unless_done(future: asyncio.Future[Any], result: object) -> None:
    """Who was cancelled does not want it any more."""
    if not future.done():
        future.set_result(result)


def tell(loop: asyncio.AbstractEventLoop, future: asyncio.Future[Any], result: object) -> None:
    """From any thread."""
    with contextlib.suppress(RuntimeError):  # the loop has been closed, and nobody waits any more
        loop.call_soon_threadsafe(set_unless_done, future, result)


class AsyncScan(AsyncIterator[Row]):
    """The asynchronous iterator over rows that AsyncClient.scan returns. See Scan; close() must be awaited."""

    def __init__(self, scan: Scan, timeout_s: float, threads: ThreadPoolExecutor) -> None:
        self._scan = scan
        self._timeout_s = timeout_s
        self._threads = threads
        self._turn = asyncio.Lock()
        self._given = 0
        # A thread that waits for the next row. When the task that wanted it is cancelled, the row is for the next call.
        self._next: asyncio.Future[Row | int | None] | None = None
        self._cursor = b""  # before that row

    def __aiter__(self) -> AsyncScan:
        return self

    async def __anext__(self) -> Row:
        async with self._turn:
            self._given += 1
            if self._given % ROWS_IN_A_ROW == 0:
                await asyncio.sleep(0)
            row = self._scan.next_within(0) if self._next is None else await self._wait()
            loop = asyncio.get_running_loop()
            end = loop.time() + self._timeout_s
            while isinstance(row, int):
                if row in FINAL or loop.time() >= end:
                    raise not_done("scan", row, self._scan.reason(row))
                row = await self._wait()
            if row is None:
                raise StopAsyncIteration
            return row

    async def _wait(self) -> Row | int | None:
        if self._next is None:
            self._cursor = self._scan.cursor
            loop = asyncio.get_running_loop()
            self._next = loop.run_in_executor(self._threads, self._scan.next_within, min(SLICE_S, self._timeout_s))
        await asyncio.wait([self._next])
        row, self._next = self._next, None
        return row.result()

    @property
    def cursor(self) -> bytes:
        """The position after the last row returned; see Scan.cursor."""
        return self._scan.cursor if self._next is None else self._cursor

    @property
    def changed(self) -> int:
        """See Scan.changed."""
        return self._scan.changed

    async def close(self) -> None:
        """Closes the scan and frees its memory."""
        await asyncio.get_running_loop().run_in_executor(None, self._scan.close)

    async def __aenter__(self) -> AsyncScan:
        return self

    async def __aexit__(self, *error: object) -> None:
        await self.close()


def connect_async(
    controllers: str | None = None,
    *,
    cluster: str | None = None,
    timeout: float = 10.0,
    open_timeout: float = 5.0,
    outstanding_max: int = 0,
    outstanding_bytes_max: int = 0,
    tls_ca_file: Path | None = None,
    tls_certificate_file: Path | None = None,
    tls_key_file: Path | None = None,
    token: str | None = None,
    token_file: Path | None = None,
) -> AsyncClient:
    """Connects as connect does, with the same arguments.

    async with shardkv.connect_async("127.0.0.1:7001") as db:
        await db.put("name", "value")
    """
    options = to_options(
        controllers,
        cluster,
        open_timeout,
        outstanding_max,
        outstanding_bytes_max,
        tls_ca_file,
        tls_certificate_file,
        tls_key_file,
    )
    return AsyncClient(options, timeout, to_login(token, token_file))
