"""Support for gevent and eventlet, which replace threads, locks and queues with versions for greenlets.

The replacements cannot be used from the C library's threads. So this package takes only native primitives from here,
never holds a lock while it waits, and always waits through a Sleeper. It looks for a hub (the greenlets' event loop) at
each wait, because a program may patch at any time.
"""
from __future__ import annotations

import _thread
import contextlib
import io
import os
import sys
from collections import deque
from collections.abc import Callable
from functools import partial
from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    import queue as _queue
else:
    import _queue

PIPE_BYTES = 65536


def _patched_by_gevent() -> bool:
    return bool(getattr(sys.modules.get("gevent.monkey"), "saved", None))


def _patched_by_eventlet() -> bool:
    return bool(getattr(sys.modules.get("eventlet.patcher"), "already_patched", None))


def _native(name: str) -> Any:
    if _patched_by_eventlet():
        return getattr(sys.modules["eventlet.patcher"].original("_thread"), name)
    if _patched_by_gevent():
        return sys.modules["gevent.monkey"].get_original("_thread", name)
    return getattr(_thread, name)


start_native_thread: Callable[[Callable[..., object], tuple[Any, ...]], int] = _native("start_new_thread")
native_thread_id: Callable[[], int] = _native("get_ident")
native_lock: Callable[[], _thread.LockType] = _native("allocate_lock")
NativeQueue = _queue.SimpleQueue
_this_thread = _native("_local")()


class Sleeper:
    """Blocks the calling thread once. Any thread may wake it, even before it sleeps. It may also wake early."""

    def __init__(self) -> None:
        self._wakes: NativeQueue[None] = NativeQueue()

    def wake(self) -> None:
        self._wakes.put(None)

    def sleep(self, timeout_s: float | None) -> None:
        with contextlib.suppress(_queue.Empty):
            self._wakes.get(timeout=timeout_s)


class _Relay:
    """Carries wake-ups from native threads to one hub. Its greenlet runs only while others sleep."""

    def __init__(self, library: str, hub: object) -> None:
        self.owner = hub, os.getpid()
        if library == "gevent":
            self.semaphore = import_module("gevent.lock").Semaphore
            self._wait_readable = import_module("gevent.socket").wait_read
        else:
            self.semaphore = import_module("eventlet.semaphore").Semaphore
            self._wait_readable = partial(import_module("eventlet.hubs").trampoline, read=True)
        self._spawn = import_module(library).spawn
        self._woken: deque[Any] = deque()
        self._sleeping: set[Any] = set()
        self._running = False
        self._pipe = os.pipe2(os.O_CLOEXEC | os.O_NONBLOCK)
        self._reader = io.FileIO(self._pipe[0], "r", closefd=False)  # os.read and os.write may be patched
        self._writer = io.FileIO(self._pipe[1], "w", closefd=False)

    def wake(self, semaphore: Any) -> None:
        self._woken.append(semaphore)
        self._writer.write(b".")

    def sleep(self, semaphore: Any, timeout_s: float | None) -> None:
        try:
            self._sleeping.add(semaphore)
            if not self._running:
                self._spawn(self._run)
                self._running = True
            semaphore.acquire(timeout=timeout_s)
        finally:
            self._sleeping.discard(semaphore)
            if self._running and not self._sleeping:
                self._writer.write(b".")

    def _run(self) -> None:
        try:
            while self._release_woken():
                self._wait_readable(self._pipe[0])
                if self.owner[1] != os.getpid():  # a child must not consume its parent's wake-ups
                    return
                self._reader.read(PIPE_BYTES)
        finally:
            self._running = False
            if self.owner[1] == os.getpid():
                for semaphore in self._sleeping:  # a signal handler raised an exception here; they restart the relay
                    semaphore.release()

    def _release_woken(self) -> bool:
        """Returns whether any greenlet still sleeps."""
        while self._woken:
            self._woken[0].release()
            self._sleeping.discard(self._woken.popleft())
        return bool(self._sleeping)

    def __del__(self, close: Callable[[int], None] = os.close, getpid: Callable[[], int] = os.getpid) -> None:
        if hasattr(self, "_pipe") and self.owner[1] == getpid():  # a daemonized child may have reused the numbers
            for descriptor in self._pipe:
                close(descriptor)


class _GreenSleeper(Sleeper):
    def __init__(self, relay: _Relay) -> None:
        self._relay = relay
        self._semaphore = relay.semaphore(0)

    def wake(self) -> None:
        self._relay.wake(self._semaphore)

    def sleep(self, timeout_s: float | None) -> None:
        self._relay.sleep(self._semaphore, timeout_s)


def current_hub() -> tuple[str, object] | None:
    """Returns the library and the hub that the caller must yield to, or None if it may block its thread.

    A thread without a hub has no other greenlets. The hub itself, which may run a signal handler, cannot yield.
    """
    if _patched_by_gevent() and "gevent._hub_local" in sys.modules:
        hub = sys.modules["gevent._hub_local"].get_hub_if_exists()
        if hub is not None and hub is not sys.modules["greenlet"].getcurrent():
            return "gevent", hub
    if _patched_by_eventlet():
        hub = getattr(sys.modules["eventlet.hubs"]._threadlocal, "hub", None)
        if hub is not None and hub.greenlet is not sys.modules["greenlet"].getcurrent():
            return "eventlet", hub
    return None


def new_sleeper() -> Sleeper:
    found = current_hub()
    if found is None:
        return Sleeper()
    relay: _Relay | None = getattr(_this_thread, "relay", None)
    if relay is None or relay.owner != (found[1], os.getpid()):
        relay = _this_thread.relay = _Relay(*found)
    return _GreenSleeper(relay)
