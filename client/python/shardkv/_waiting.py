"""Ways to wait for the C library that Ctrl-C can interrupt.

Python handles a signal only after a C call returns. So a long call either runs in short slices, or runs on a thread
that the interpreter does not join at exit.
"""
from __future__ import annotations

import asyncio
import math
import sys
import threading
import time
from _thread import start_new_thread
from collections import deque
from collections.abc import Callable
from concurrent.futures import Executor, Future
from functools import partial
from typing import Any, TypeVar

T = TypeVar("T")

SLICE_S = 0.1
GRACE_S = 0.25  # how long cleanup may delay an interrupted program
POLL_MAX_S = 0.05


class DaemonExecutor(Executor):
    """Starts threads on demand. They exit when idle, and do not delay the exit of the process."""

    def __init__(self, threads_max: int) -> None:
        self._spare_threads = threads_max
        self._lock = threading.Lock()
        self._queue: deque[tuple[Future[Any], Callable[[], Any]]] = deque()

    def submit(self, function: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        future: Future[T] = Future()
        future.set_running_or_notify_cancel()
        with self._lock:
            self._queue.append((future, partial(function, *args, **kwargs)))
            if self._spare_threads == 0:
                return future
            self._spare_threads -= 1
        try:
            start_new_thread(self._work, ())
        except RuntimeError:  # Python 3.12 starts no threads during shutdown
            self._work()
        return future

    def _work(self) -> None:
        while self._run_next():
            pass

    def _run_next(self) -> bool:
        with self._lock:
            if not self._queue:
                self._spare_threads += 1
                return False
            future, call = self._queue.popleft()
        try:
            result = call()
        except Exception as error:  # noqa: BLE001 (the future delivers it)
            future.set_exception(error)
        else:
            del call  # the caller may expect the arguments to be freed
            future.set_result(result)
        return True


def in_background(function: Callable[..., T], *args: Any) -> Future[T]:
    return DaemonExecutor(1).submit(function, *args)


def cleanup_timeout() -> float | None:
    """Returns GRACE_S if the caller is handling Ctrl-C, an exit or a cancellation, and otherwise None."""
    interrupted = isinstance(sys.exc_info()[1], (KeyboardInterrupt, SystemExit, asyncio.CancelledError))
    return GRACE_S if interrupted else None


def poll(step: Callable[[int], T | None], timeout_s: float | None = None) -> T | None:
    """Calls step(wait_ms) until it returns a result. Returns None after the timeout."""
    end = math.inf if timeout_s is None else time.monotonic() + timeout_s
    while True:
        result = step(math.ceil(1000 * max(0, min(SLICE_S, end - time.monotonic()))))
        if result is not None or time.monotonic() >= end:
            return result


async def poll_async(step: Callable[[int], T | None], timeout_s: float | None = None) -> T | None:
    """Like poll, but sleeps between the calls. It needs no thread, and cancellation loses no result."""
    end = math.inf if timeout_s is None else time.monotonic() + timeout_s
    pause_s = 0.001
    while (result := step(0)) is None and time.monotonic() < end:
        await asyncio.sleep(min(pause_s, end - time.monotonic()))
        pause_s = min(1.5 * pause_s, POLL_MAX_S)
    return result
