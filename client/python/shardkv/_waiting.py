"""Ways to wait for the C library that Ctrl-C can interrupt.

Python handles a signal only after a C call returns. So a long call either runs in short slices, or runs on a thread
that the interpreter does not join at exit. A greenlet never waits inside the C library, which would block all others.
"""
from __future__ import annotations

import math
import sys
import time
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any, TypeVar

from ._events import Promise
from ._green import current_hub, native_lock, new_sleeper, start_native_thread

T = TypeVar("T")

SLICE_S = 0.1
GRACE_S = 0.25  # how long cleanup may delay an interrupted program
POLL_MAX_S = 0.05
ITEMS_PER_TURN = 1024  # of a long loop; other greenlets or transactions then get the thread


class DaemonExecutor:
    """Starts threads on demand. They exit when idle, and do not delay the exit of the process."""

    def __init__(self, threads_max: int) -> None:
        self._spare_threads = threads_max
        self._lock = native_lock()
        self._queue: deque[tuple[Promise[Any], Callable[[], Any]]] = deque()

    def submit(self, function: Callable[..., T], /, *args: Any, **kwargs: Any) -> Promise[T]:
        promise: Promise[T] = Promise()
        with self._lock:
            self._queue.append((promise, partial(function, *args, **kwargs)))
            if self._spare_threads == 0:
                return promise
            self._spare_threads -= 1
        try:
            start_native_thread(self._work, ())
        except RuntimeError:  # Python 3.12 starts no threads during shutdown
            self._work()
        return promise

    def _work(self) -> None:
        while self._run_next():
            pass

    def _run_next(self) -> bool:
        with self._lock:
            if not self._queue:
                self._spare_threads += 1
                return False
            promise, call = self._queue.popleft()
        try:
            result = call()
        except Exception as error:  # noqa: BLE001 (the promise delivers it)
            promise.reject(error)
        else:
            del call  # the caller may expect the arguments to be freed
            promise.resolve(result)
        return True


def in_background(function: Callable[..., T], *args: Any) -> Promise[T]:
    return DaemonExecutor(1).submit(function, *args)


def run_slice(function: Callable[[], T]) -> T:
    """Returns function(), which blocks in the C library for up to SLICE_S."""
    return function() if current_hub() is None else in_background(function).result()


def share_thread(items: int) -> None:
    """Lets other greenlets run from time to time, in a loop that has handled this many items."""
    if items % ITEMS_PER_TURN == 0 and current_hub() is not None:
        new_sleeper().sleep(1e-6)


def cleanup_timeout() -> float | None:
    """Returns GRACE_S if the caller is handling Ctrl-C, an exit or a cancellation, and otherwise None."""
    error = sys.exc_info()[1]
    return None if error is None or isinstance(error, (Exception, GeneratorExit)) else GRACE_S


def poll(step: Callable[[int], T | None], timeout_s: float | None = None) -> T | None:
    """Calls step(wait_ms) until it returns a result. Returns None after the timeout."""
    end = math.inf if timeout_s is None else time.monotonic() + timeout_s
    slice_s = SLICE_S if current_hub() is None else 0
    pause_s = 0.001
    while True:
        result = step(math.ceil(1000 * max(0, min(slice_s, end - time.monotonic()))))
        if result is not None or (left_s := end - time.monotonic()) <= 0:
            return result
        if slice_s == 0:
            new_sleeper().sleep(min(pause_s, left_s))
            pause_s = min(1.5 * pause_s, POLL_MAX_S)
