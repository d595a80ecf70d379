"""The client for asyncio.

All of its state belongs to the loop's thread. Threads of the library only put answers into a queue, and wake the loop if
nobody has; what does not fit into the library waits here, in order, until something has ended.
"""
from __future__ import annotations

import asyncio
import contextlib
import inspect
import os
import warnings
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Generator, Iterable
from functools import partial
from typing import Any, overload

from . import _library, _requests
from ._async_watch import AsyncWatch
from ._batch import Batch
from ._bulk import Deletion, Items, Progress, Puts, to_deletion_options
from ._client import Path, to_login, to_options
from ._connection import ROOM_RETRY_S, Connection
from ._connector import Connector, check_opened
from ._election import Leader, Observer, read_leader
from ._errors import Code, NotDone
from ._events import Promise, set_unless_done
from ._library import Command, Login, Options
from ._lock import AsyncLock
from ._requests import Request, T, to_command
from ._scan import Scan, to_scan_options
from ._transaction import AsyncTransaction, decorate, transact_async
from ._txn import Step
from ._waiting import SLICE_S, DaemonExecutor, cleanup_timeout, in_background
from ._watch import OutageReporter, Watch, to_watch_options
from ._words import Answer, Duration, Row, Text, to_key, to_keys, to_ms, to_rows, to_seconds

SCAN_THREADS_MAX = 8  # those that wait for rows; commands need none
PUTS_IN_FLIGHT = 512  # of one put_many
ROWS_IN_A_ROW = 256  # then others get their turn

# Collecting one would remove the parent's descriptors from the epoll set that both processes share.
_inherited_loops: list[asyncio.AbstractEventLoop] = []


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

    def __init__(self, options: Options, timeout: Duration, login: Login | None = None) -> None:
        self._timeout_s = to_seconds("timeout", timeout)
        self._new_connector = partial(Connector, options, login or to_login(None, None))
        self._process = 0  # whose event loop owns the client; 0: it is not open yet

    def _adopt_loop(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._process = os.getpid()
        self._threads = DaemonExecutor(SCAN_THREADS_MAX)
        self._answers: deque[tuple[asyncio.Future[Answer], Answer]] = deque()
        self._woken = False
        self._waiting: deque[Waiting] = deque()
        self._retry: asyncio.TimerHandle | None = None

    async def __aenter__(self) -> AsyncClient:
        if self._process:
            raise RuntimeError("this client was opened before: call connect_async again")
        self._connector = self._new_connector()
        self._adopt_loop()
        try:
            await self._connected()
        except BaseException:
            self._connector.abandon()
            self._process = 0
            raise
        return self

    def __await__(self) -> Generator[Any, None, AsyncClient]:
        """Connects without a with block: db = await shardkv.connect_async(...). Call await db.close() when done."""
        return self.__aenter__().__await__()

    def _seconds(self, timeout: Duration | None) -> float:
        return self._timeout_s if timeout is None else to_seconds("timeout", timeout)

    def stats(self) -> dict[str, int]:
        """Returns this client's counts of commands, batches, retries and reroutes, and its config_number. Sends nothing."""
        return self._opened().stats()

    # ---- commands

    async def get(
        self, key: Text, *, with_ttl: bool = False, max_staleness: Duration | None = None, timeout: Duration | None = None
    ) -> Row | None:
        """Returns the row, or None if the key does not exist: row = await db.get("name")"""
        return await self._run(_requests.get(key, with_ttl, max_staleness), timeout)

    async def get_many(self, keys: Iterable[Text], *, timeout: Duration | None = None) -> list[Row | None]:
        """Reads several keys concurrently: name, mail = await db.get_many(["user:7:name", "user:7:mail"])"""
        return await self._read_many(keys, False, timeout)

    async def snapshot(self, keys: Iterable[Text], *, timeout: Duration | None = None) -> list[Row | None]:
        """Reads up to 4,194,304 keys from one snapshot: rows = await db.snapshot(["account:1", "account:2"])"""
        return await self._read_many(keys, True, timeout)

    async def _read_many(self, keys: Iterable[Text], at_once: bool, timeout: Duration | None) -> list[Row | None]:
        given = to_keys(keys)
        timeout_s = self._seconds(timeout)
        connection = await self._connected()
        answers: Promise[list[Answer]] = Promise()
        connection.read_many(given, at_once, timeout_s, answers.resolve)
        return to_rows(given, await answers)

    async def put(
        self,
        key: Text,
        value: Text,
        *,
        ttl: Duration | None = None,
        keep_ttl: bool = False,
        timeout: Duration | None = None,
    ) -> int:
        """Sets the value and returns the key's new version: await db.put("name", "value", ttl=30)"""
        return await self._run(_requests.put(key, value, ttl, keep_ttl), timeout)

    async def incr(
        self,
        key: Text,
        delta: int = 1,
        *,
        ttl: Duration | None = None,
        keep_ttl: bool = False,
        timeout: Duration | None = None,
    ) -> int:
        """Atomically adds `delta` to a counter and returns the new value. See Client.incr."""
        return await self._run(_requests.incr(key, delta, ttl, keep_ttl), timeout)

    async def exists(self, key: Text, *, timeout: Duration | None = None) -> bool:
        """Returns whether the key exists, without transferring its value. See Client.exists."""
        return await self._run(_requests.exists(key), timeout)

    async def put_many(
        self, items: Items, *, ttl: Duration | None = None, keep_ttl: bool = False, timeout: Duration | None = None
    ) -> list[int]:
        """Writes a mapping or (key, value) pairs concurrently, and returns their versions. See Client.put_many."""
        puts = Puts(items)
        _requests.put(b"", b"", ttl, keep_ttl)  # validates the options
        timeout_s = self._seconds(timeout)
        await self._connected()
        rows = iter(puts.rows.items())

        async def write() -> None:
            while not puts.failed and (row := next(rows, None)) is not None:
                request = _requests.put(*row, ttl, keep_ttl)
                try:
                    await self._run((*request[:-1], partial(puts.record, row[0])), timeout_s)
                except NotDone as error:
                    puts.record(row[0], Answer(_library.NOT_DONE, error.code, 0, b""))

        await asyncio.gather(*(write() for _ in range(min(len(puts.rows), PUTS_IN_FLIGHT))))
        return puts.versions()

    def batch(self) -> Batch[Awaitable[list[Any]]]:
        """Collects commands to run concurrently; see Client.batch: await db.batch().put("a", "1").get("b").run()"""
        return Batch(self._run_batch)

    async def _run_batch(self, requests: list[Request[Any]], timeout: Duration | None) -> list[Any]:
        timeout_s = self._seconds(timeout)
        await self._connected()
        return list(await asyncio.gather(*(self._run(request, timeout_s) for request in requests), return_exceptions=True))

    async def append(self, key: Text, value: Text, *, timeout: Duration | None = None) -> int:
        """Appends to the value and returns the key's new version: await db.append("log", "paid;")"""
        return await self._run(_requests.append(key, value), timeout)

    async def delete(self, key: Text, *, timeout: Duration | None = None) -> None:
        """Deletes the key. A missing key is not an error: await db.delete("name")"""
        await self._run(_requests.delete(key), timeout)

    async def cas(
        self,
        key: Text,
        value: Text,
        *,
        version: int,
        ttl: Duration | None = None,
        keep_ttl: bool = False,
        timeout: Duration | None = None,
    ) -> int:
        """Sets the value if the key has this version (0: the key is absent). Otherwise raises VersionMismatch.

        await db.cas("name", "first", version=0)
        """
        return await self._run(_requests.cas(key, value, version, ttl, keep_ttl), timeout)

    async def ttl(self, key: Text, *, timeout: Duration | None = None) -> float | None:
        """Returns the TTL in seconds (math.inf: no TTL; None: no such key): await db.ttl("session")"""
        return await self._run(_requests.ttl(key), timeout)

    async def touch(self, key: Text, ttl: Duration, *, timeout: Duration | None = None) -> int:
        """Sets the key's TTL in seconds; see Client.touch: await db.touch("session", 30)"""
        return await self._run(_requests.touch(key, ttl), timeout)

    async def persist(self, key: Text, *, timeout: Duration | None = None) -> int:
        """Removes the key's TTL; see Client.persist: await db.persist("session")"""
        return await self._run(_requests.persist(key), timeout)

    async def txn(self, *steps: Step, request_id: Text | None = None, timeout: Duration | None = None) -> int:
        """Runs an atomic transaction; see Client.txn: await db.txn(shardkv.if_absent("{7}a"), ...)"""
        return await self._run(_requests.txn(steps), timeout, _requests.to_request_id(request_id))

    async def transact(self, function: Callable[[AsyncTransaction], Awaitable[T]], *, timeout: Duration | None = None) -> T:
        """Awaits function(tx) as a transaction; see Client.transact. Cancellation aborts it, unless it is committing."""
        return await transact_async(await self._connected(), function, self._seconds(timeout))

    @overload
    def transactional(self, function: Callable[..., T], *, timeout: Duration | None = None) -> Callable[..., T]: ...

    @overload
    def transactional(self, *, timeout: Duration | None = None) -> Callable[[Callable[..., T]], Callable[..., T]]: ...

    def transactional(self, function: Callable[..., Any] | None = None, *, timeout: Duration | None = None) -> Any:
        """Decorates an `async def` function; see Client.transactional. The client need not be open yet."""
        decorator = partial(decorate, self.transact, self._seconds(timeout))
        return decorator if function is None else decorator(function)

    async def _run(self, request: Request[T], timeout: Duration | None, request_id: bytes = b"") -> T:
        timeout_s = self._seconds(timeout)
        command, decode = to_command(request, timeout_s), request[-1]
        command.request_id = request_id
        await self._connected()
        answer: asyncio.Future[Answer] = self._loop.create_future()
        waiting = Waiting(command, answer, self._loop.time() + timeout_s)
        self._waiting.append(waiting)
        self._start_waiting()
        if waiting.started:
            return decode(await answer)
        timer = self._loop.call_at(waiting.end, self._out_of_time, waiting)
        try:
            return decode(await answer)
        finally:
            timer.cancel()

    def _check_loop(self) -> None:
        if not self._process:
            raise RuntimeError("this client is not open yet: use it in 'async with shardkv.connect_async(...) as db'")
        if self._process != os.getpid():
            _inherited_loops.append(self._loop)
            self._adopt_loop()
        if asyncio.get_running_loop() is not self._loop:
            raise RuntimeError("this client belongs to another event loop: connect in this one")

    async def _connected(self) -> Connection:
        self._check_loop()
        connection = self._connector.current
        if connection is None or not connection.was_opened:
            connection, opened = self._connector.start()
            check_opened(*await opened)
        return connection

    def _opened(self) -> Connection:
        """For methods that cannot await. It blocks only to reconnect after a fork."""
        self._check_loop()
        return self._connector.connect()

    def _retry_waiting(self) -> None:
        self._retry = None
        self._start_waiting()

    def _start_waiting(self) -> None:
        """A command that finds no free slot is tried again when another one ends, or after ROOM_RETRY_S."""
        connection = self._connector.connect()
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
                        self._retry = self._retry or self._loop.call_later(ROOM_RETRY_S, self._retry_waiting)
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
        start: Text | None = None,
        end: Text | None = None,
        tag: Text | None = None,
        reverse: bool = False,
        consistent: bool = False,
        keys_only: bool = False,
        limit: int = 0,
        cursor: Text | None = None,
        bytes_max: int = 0,
        timeout: Duration | None = None,
    ) -> AsyncScan:
        """Iterates over rows in key order. Takes the arguments of Client.scan.

        async for row in db.scan(prefix="user:"):
            print(row.key, row.value)
        """
        options = to_scan_options(
            prefix=prefix, start=start, end=end, tag=tag, reverse=reverse, consistent=consistent, keys_only=keys_only,
            limit=limit, cursor=cursor, bytes_max=bytes_max,
        )
        timeout_s = self._seconds(timeout)
        return AsyncScan(Scan(self._opened(), self, options, timeout_s), timeout_s, self._threads)

    def watch(
        self,
        key: Text | None = None,
        *,
        prefix: Text | None = None,
        tag: Text | None = None,
        token: Text | None = None,
        bytes_max: int = 0,
        outage_timeout: Duration | None = None,
        timeout: Duration | None = None,
    ) -> AsyncWatch:
        """Watches keys for changes. Takes the arguments of Client.watch. Any number of tasks may watch.

        async for change in db.watch(prefix="user:"):       # waits indefinitely for the next change
            print(change.kind, change.key, change.value)
        """
        options = to_watch_options(key, prefix, tag, token, bytes_max)
        timeout_s = self._seconds(timeout)
        begin = partial(Watch, self._opened(), self, options, timeout_s, OutageReporter(outage_timeout))
        return AsyncWatch(begin, self._threads)

    async def count(
        self,
        *,
        prefix: Text | None = None,
        start: Text | None = None,
        end: Text | None = None,
        tag: Text | None = None,
        consistent: bool = False,
        timeout: Duration | None = None,
    ) -> int:
        """Counts the keys that scan would return. See Client.count."""
        await self._connected()
        async with self.scan(
            prefix=prefix, start=start, end=end, tag=tag, consistent=consistent, keys_only=True, timeout=timeout,
        ) as rows:
            total = 0
            async for _ in rows:
                total += 1
            return total

    async def delete_prefix(
        self, prefix: Text, *, progress: Progress | None = None, timeout: Duration | None = None
    ) -> int:
        """Deletes the keys with a non-empty prefix, and returns their number. See Client.delete_prefix."""
        return await self.delete_range(prefix=to_key(prefix, "prefix"), progress=progress, timeout=timeout)

    async def delete_range(
        self,
        start: Text | None = None,
        end: Text | None = None,
        *,
        prefix: Text | None = None,
        unbounded: bool = False,
        dry_run: bool = False,
        skip_count: bool = False,
        batch_keys: int = 0,
        progress: Progress | None = None,
        timeout: Duration | None = None,
    ) -> int:
        """Deletes the keys from `start` up to but excluding `end`, and returns their number. See Client.delete_range."""
        timeout_s = self._seconds(timeout)
        options = to_deletion_options(unbounded, dry_run, batch_keys, timeout_s, prefix=prefix, start=start, end=end)
        options.skip_count = bool(skip_count)
        with contextlib.closing(Deletion(await self._connected(), options)) as deletion:
            while not deletion.totals.finished:
                if await self._threads.submit(deletion.step) and progress is not None:
                    reported = progress(deletion.totals.deleted)
                    if inspect.isawaitable(reported):
                        await reported
            return int(deletion.totals.deleted)

    # ---- locks and leader election

    def lock(self, name: Text, *, ttl: Duration = 10, wait: Duration | None = None, value: Text = b"") -> AsyncLock:
        """Returns a distributed lock, which a with block acquires and releases. See Client.lock."""
        return AsyncLock(self._connected, name, value, ttl, wait)

    def campaign(self, name: Text, value: Text, *, ttl: Duration = 10, wait: Duration | None = None) -> AsyncLock:
        """Returns a lock whose holder is the leader of an election. See Client.campaign."""
        return self.lock(name, ttl=ttl, wait=wait, value=value)

    async def leader(self, name: Text, *, timeout: Duration | None = None) -> Leader | None:
        """Returns the leader of an election or the holder of a lock, or None. See Client.leader."""
        name = to_key(name, "name")
        connection, timeout_s = await self._connected(), self._seconds(timeout)
        return await self._threads.submit(read_leader, connection, name, timeout_s)

    async def observe(self, name: Text, *, timeout: Duration | None = None) -> AsyncIterator[Leader | None]:
        """Yields the current leader or None, then each change, until the client closes. See Client.observe."""
        name = to_key(name, "name")
        connection, timeout_s = await self._connected(), self._seconds(timeout)
        observer = await self._threads.submit(Observer, connection, name, timeout_s)
        with contextlib.closing(observer):
            while not connection.closing:
                for state in await in_background(observer.step):
                    yield state

    # ---- its end

    async def close(self) -> None:
        """Closes the client after the commands in flight finish or time out. Unsent commands raise NotDone."""
        connection = self._connector.abandon() if self._process else None
        if connection is None:
            return
        while self._waiting:
            waiting = self._waiting.popleft()
            waiting.started = True
            set_unless_done(waiting.answer, Answer(_library.NOT_DONE, Code.SHUTDOWN, 0, b""))
        await connection.wait_closed_async()

    async def __aexit__(self, *error: object) -> None:
        await self.close()

    def __del__(self) -> None:
        connection = self._connector.current if hasattr(self, "_connector") else None
        if connection is not None and connection.is_open:
            connection.abandon()  # first, as a warning may be made an error
            warnings.warn("a shardkv client was not closed: use it in 'async with'", ResourceWarning, source=self)


class AsyncScan(AsyncIterator[Row]):
    """The asynchronous iterator over rows that AsyncClient.scan returns. See Scan; close() must be awaited."""

    def __init__(self, scan: Scan, timeout_s: float, threads: DaemonExecutor) -> None:
        self._scan = scan
        self._timeout_s = timeout_s
        self._threads = threads
        self._turn = asyncio.Lock()
        self._given = 0
        # A thread that waits for the next row. When the task that wanted it is cancelled, the row is for the next call.
        self._next: Promise[Row | bool | None] | None = None
        self._cursor = b""  # before that row

    def __aiter__(self) -> AsyncScan:
        return self

    async def __anext__(self) -> Row:
        async with self._turn:
            self._given += 1
            if self._given % ROWS_IN_A_ROW == 0:
                await asyncio.sleep(0)
            row = self._scan._step(0) if self._next is None else await self._wait()
            loop = asyncio.get_running_loop()
            end = loop.time() + self._timeout_s
            while row is None:
                if loop.time() >= end:
                    raise self._scan._error()
                row = await self._wait()
            if isinstance(row, Row):
                return row
            await self.close()
            raise StopAsyncIteration

    async def _wait(self) -> Row | bool | None:
        if self._next is None:
            self._cursor = self._scan.cursor
            self._next = self._threads.submit(self._scan._step, to_ms(min(SLICE_S, self._timeout_s)))
        await self._next.wait_async()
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
        # A thread that waits for a row holds the scan's lock.
        closed = self._scan._start_closing() if self._next is None else in_background(self._scan.close)
        if closed is not None:
            await closed.wait_async(cleanup_timeout())

    async def __aenter__(self) -> AsyncScan:
        return self

    async def __aexit__(self, *error: object) -> None:
        await self.close()


def connect_async(
    controllers: str | None = None,
    *,
    cluster: str | None = None,
    timeout: Duration = 10.0,
    open_timeout: Duration = 5.0,
    outstanding_max: int = 0,
    outstanding_bytes_max: int = 0,
    tls_ca_file: Path | None = None,
    tls_certificate_file: Path | None = None,
    tls_key_file: Path | None = None,
    token: str | None = None,
    token_file: Path | None = None,
    reads: str = "auto",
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
        reads,
    )
    return AsyncClient(options, timeout, to_login(token, token_file))
