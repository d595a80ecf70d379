"""Events that any thread can set, and that threads, greenlets and asyncio tasks can wait for. They take no locks."""
from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Generator
from functools import partial
from typing import Any, Generic, TypeVar

from ._green import new_sleeper

T = TypeVar("T")


def set_unless_done(future: asyncio.Future[Any], result: object) -> None:
    if not future.done():
        future.set_result(result)


def _wake_task(future: asyncio.Future[None]) -> None:
    with contextlib.suppress(RuntimeError):  # the loop has been closed
        future.get_loop().call_soon_threadsafe(set_unless_done, future, None)


class Event:
    def __init__(self) -> None:
        self.is_set = False
        self._wakers: dict[Callable[[], None], None] = {}  # in order of arrival

    def set(self) -> None:
        self.is_set = True
        for wake in self._wakers.copy():
            wake()

    def clear(self) -> None:
        self.is_set = False

    def wait(self, timeout_s: float | None = None) -> bool:
        sleeper = new_sleeper()
        try:
            self._wakers[sleeper.wake] = None
            if not self.is_set:
                sleeper.sleep(timeout_s and max(0, timeout_s))
        finally:
            self._wakers.pop(sleeper.wake, None)
        return self.is_set

    async def wait_async(self, timeout_s: float | None = None) -> bool:
        woken: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        wake = partial(_wake_task, woken)
        try:
            self._wakers[wake] = None
            if not self.is_set:
                await (woken if timeout_s is None else asyncio.wait([woken], timeout=timeout_s))
        finally:
            self._wakers.pop(wake, None)
        return self.is_set


class Promise(Event, Generic[T]):
    """The result of work on another thread. Interrupting or cancelling a waiter does not affect the work."""

    error: Exception | None = None

    def resolve(self, value: T) -> None:
        self._value = value
        self.set()

    def reject(self, error: Exception) -> None:
        self.error = error
        self.set()

    def result(self) -> T:
        while not self.is_set:
            self.wait()
        if self.error is None:
            return self._value
        try:
            raise self.error
        finally:
            del self  # avoids a cycle through the traceback

    def __await__(self) -> Generator[Any, None, T]:
        yield from self.wait_async().__await__()
        try:
            return self.result()
        finally:
            del self
