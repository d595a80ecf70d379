"""Runs the handlers for one connection's `ready` callbacks on one thread, which starts on first use.

The C library calls `ready` with a mutex held, and sometimes on the main thread. Python code there could swallow Ctrl-C, or
deadlock in a destructor. So the callback is a queue's built-in method, which runs no Python code.
"""
from __future__ import annotations

import ctypes
import itertools
from collections.abc import Callable

from ._green import NativeQueue, native_lock, native_thread_id, start_native_thread
from ._library import ReadyFunction


class Dispatcher:
    def __init__(self) -> None:
        self._queue: NativeQueue[int | None] = NativeQueue()
        self._handlers: dict[int, Callable[[], object]] = {}
        self._tokens = itertools.count(1)
        self._claim = native_lock()  # concurrent first uses may start several threads
        self._started = False
        self.thread_id = 0
        self.wake = self._queue.put
        self.ready = ctypes.cast(ReadyFunction(self.wake), ctypes.c_void_p)

    def add(self, handler: Callable[[], object]) -> int:
        """Returns the token for wake() and `ready_context`. The handler must neither block nor raise."""
        if not self._started:
            start_native_thread(self._run, ())
            self._started = True
        token = next(self._tokens)
        self._handlers[token] = handler
        return token

    def remove(self, token: int) -> None:
        self._handlers.pop(token, None)

    def stop(self) -> None:
        self._queue.put(None)

    def _run(self) -> None:
        if self._claim.acquire(blocking=False):
            self.thread_id = native_thread_id()
            while (token := self._queue.get()) is not None:
                self._handlers.get(token, lambda: None)()
