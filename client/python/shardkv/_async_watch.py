"""Changes of keys for asyncio. Nothing waits in a thread: the library says when there is something, and wakes the loop."""
from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Generator
from typing import Any

from ._events import Event, Promise
from ._waiting import SLICE_S, DaemonExecutor, cleanup_timeout
from ._watch import Change, Watch
from ._words import Duration, to_seconds

CHANGES_IN_A_ROW = 256  # then others get their turn


class AsyncWatch(AsyncIterator[Change]):
    """The asynchronous iterator over changes that AsyncClient.watch returns. See Watch.

    The watch starts when it is first awaited. To start it before another operation, await it or use a with block:

    async with db.watch("name") as watch:
        await db.put("name", "value")
        change = await watch.next(timeout=5)        # None if nothing changes in 5 seconds
    """

    def __init__(self, begin: Callable[[Event], Watch], threads: DaemonExecutor) -> None:
        self._begin = begin
        self._threads = threads
        self._turn = asyncio.Lock()
        self._news = Event()
        self._given = 0
        self._begun: Promise[Watch] | None = None
        self._closed = False

    async def _open(self) -> Watch:
        """When the task that began it is cancelled, it is for the next one."""
        if self._begun is None:
            self._begun = self._threads.submit(self._begin, self._news)
        begun = self._begun
        if not begun.is_set:
            await begun.wait_async()
        if begun.error is not None and self._begun is begun:
            self._begun = None  # the next call tries again
        return begun.result()

    async def _take(self) -> Change | None:
        async with self._turn:
            self._given += 1
            if self._given % CHANGES_IN_A_ROW == 0:
                await asyncio.sleep(0)
            while not self._closed:
                watch = await self._open()
                change = watch._take()
                if change is None or isinstance(change, Change):
                    return change
                await self._news.wait_async(SLICE_S if watch.outage else None)  # for outage_timeout
            return None

    def __aiter__(self) -> AsyncWatch:
        return self

    async def __anext__(self) -> Change:
        change = await self._take()
        if change is None:
            raise StopAsyncIteration
        return change

    async def next(self, timeout: Duration) -> Change | None:
        """Returns the next change, or None if none arrives within `timeout` seconds or the watch is closed."""
        try:
            return await asyncio.wait_for(self._take(), to_seconds("timeout", timeout))
        except asyncio.TimeoutError:
            return None

    @property
    def token(self) -> bytes:
        """The position after the last change returned, or b"" before the watch starts; see Watch.token."""
        begun = self._begun
        return begun.result().token if begun is not None and begun.is_set and begun.error is None else b""

    @property
    def outage(self) -> float:
        """See Watch.outage."""
        begun = self._begun
        return begun.result().outage if begun is not None and begun.is_set and begun.error is None else 0

    async def close(self) -> None:
        """Closes the watch. `token` remains available."""
        self._closed = True
        self._news.set()
        if self._begun is not None and (self._begun.is_set or cleanup_timeout() is None):
            watch = await self._open()
            watch.close()

    def __await__(self) -> Generator[Any, None, AsyncWatch]:
        """Starts the watch: watch = await db.watch("name")"""
        return self.__aenter__().__await__()

    async def __aenter__(self) -> AsyncWatch:
        await self._open()
        return self

    async def __aexit__(self, *error: object) -> None:
        await self.close()
