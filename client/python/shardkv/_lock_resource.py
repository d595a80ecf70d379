"""A struct skv_lock. Neither waiting for it nor closing it takes a thread of its own."""
from __future__ import annotations

import contextlib
import ctypes
import math
import time
from collections.abc import Callable, Generator

from ._connection import Connection, Handle
from ._errors import Code, NotDone
from ._events import Event
from ._green import current_hub
from ._library import LockOptions
from ._resource import Resource
from ._waiting import poll

Check = Callable[[int], bool | None]  # takes wait_ms, and returns None if there is no result yet

RECHECK_S = 1  # no notification arrives after fork()


class _Listener:
    """Receives the lock's notifications on the dispatcher's thread. It outlives the resource, to free the lock."""

    def __init__(self, connection: Connection) -> None:
        self.next_change = Event()
        self._library = connection.library
        self._dispatcher = connection.dispatcher
        self._tokens: list[int] = []  # several if threads subscribe at the same time
        self._closing: tuple[ctypes.c_void_p, Handle] | None = None

    def subscription(self) -> tuple[ctypes.c_void_p, int]:
        """The arguments of skv_lock_notify. Repeating that call has no effect."""
        if not self._tokens:
            self._tokens.append(self._dispatcher.add(self._changed))
        return self._dispatcher.ready, self._tokens[0]

    def dispose(self, pointer: ctypes.c_void_p, client: Handle) -> None:
        """Starts the release, and frees the lock after it. Keeps the client open until then."""
        if self._library.skv_lock_release(pointer, 0) == Code.TIMEOUT or self._tokens:
            with contextlib.suppress(RuntimeError):  # Python 3.12 starts no threads during shutdown
                self._library.skv_lock_notify(pointer, *self.subscription())
                self._closing = pointer, client
                self._dispatcher.wake(self._tokens[0])
                return
        self._library.skv_lock_close(pointer)

    def _changed(self) -> None:
        if self._closing is not None and self._library.skv_lock_release(self._closing[0], 0) != Code.TIMEOUT:
            self._library.skv_lock_close(self._closing[0])
            self._closing = None
            for token in self._tokens:
                self._dispatcher.remove(token)
        change, self.next_change = self.next_change, Event()
        change.set()


class LockResource(Resource):
    def __init__(self, connection: Connection, options: LockOptions) -> None:
        self._listener = _Listener(connection)
        super().__init__(connection, "lock", connection.library.skv_lock_start, ctypes.byref(options), dispose=self._listener.dispose)

    def wait(self, check: Check, timeout_s: float | None = None) -> bool:
        """Returns the first result of `check`, or False after the timeout."""
        if current_hub() is None:
            return bool(poll(check, timeout_s))
        for change, wait_s in self._changes(timeout_s):
            if (result := check(0)) is not None:
                return result
            change.wait(wait_s)
        return bool(check(0))

    async def wait_async(self, check: Check, timeout_s: float | None = None) -> bool:
        for change, wait_s in self._changes(timeout_s):
            if (result := check(0)) is not None:
                return result
            await change.wait_async(wait_s)
        return bool(check(0))

    def _changes(self, timeout_s: float | None) -> Generator[tuple[Event, float], None, None]:
        """Yields the next change and how long to wait for it, until the timeout or the closing."""
        end = math.inf if timeout_s is None else time.monotonic() + timeout_s
        try:
            # The first call keeps the lock alive, so that dispose() sees the subscription.
            self.call("token", copy=lambda _: self.call("notify", *self._listener.subscription()))
        except NotDone:
            return
        while (left_s := end - time.monotonic()) > 0:
            yield self._listener.next_change, min(left_s, RECHECK_S)
