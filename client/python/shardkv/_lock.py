"""Distributed locks. One thread of the C library acquires, renews and releases a client's locks, without the GIL."""
from __future__ import annotations

import contextlib
import ctypes
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from typing import Any, Self

from . import _library
from ._connection import Connection
from ._errors import Code, LockBusy, LockLost, NotDone, Unknown
from ._library import LockOptions
from ._lock_resource import Check, LockResource
from ._resource import check
from ._txn import Step, if_value
from ._waiting import cleanup_timeout
from ._words import Duration, Text, to_bytes, to_key, to_ms, to_seconds, to_wait

WAIT_FOREVER = 2**32 - 1

# Locks in use. Garbage collection must not release a lock while its critical section runs.
_in_use: dict[tuple[_LockState, Connection], object] = {}


class _LockState:
    def __init__(self, name: Text, value: Text, ttl: Duration, wait: Duration | None) -> None:
        self._name = to_key(name, "name")
        self._value = to_bytes("value", value)
        self._ttl_ms = to_ms(to_seconds("ttl", ttl))
        self._wait_s = to_wait("wait", wait)
        self._label = f"lock {self._name.decode(errors='backslashreplace')!r}"
        self._resource: LockResource | None = None
        self._token = 0
        self._guard: Step | None = None

    @property
    def token(self) -> int:
        """The fencing token of the last acquisition, which is higher than that of every earlier holder; or 0."""
        return self._token

    @property
    def guard(self) -> Step:
        """A transaction condition that holds only while this acquisition owns the lock."""
        if self._guard is None or (self._resource is not None and self._resource.connection.detached):
            raise RuntimeError(f"this process has not acquired {self._label}")
        return self._guard

    @property
    def held(self) -> bool:
        """Whether this process certainly holds the lock now. Sends nothing."""
        return self.remaining > 0

    @property
    def remaining(self) -> float:
        """For how many seconds the lock is certain to stay held without another renewal, or 0. Sends nothing."""
        resource = self._resource
        with contextlib.suppress(NotDone):
            return 0 if resource is None else int(resource.call("remaining_ms")) / 1000
        return 0

    @contextlib.contextmanager
    def _acquiring(self, connection: Connection, wait: Duration | None) -> Iterator[LockResource]:
        """Starts an attempt, and withdraws it unless it succeeds."""
        wait_s = self._wait_s if wait is None else to_wait("wait", wait)
        wait_ms = WAIT_FOREVER if wait_s is None else to_ms(wait_s)
        options = LockOptions(
            ctypes.sizeof(LockOptions), self._name, len(self._name), self._value, len(self._value), self._ttl_ms, wait_ms
        )
        if _in_use.setdefault((self, connection), options) is not options:
            raise RuntimeError(f"this object for {self._label} is in use; call db.lock() in each thread or task")
        self._resource, self._guard, self._token = None, None, 0
        acquired = False
        try:
            self._resource = resource = LockResource(connection, options)
            yield resource
            acquired = self._token != 0
        finally:
            if not acquired:
                self._forget(connection)

    def _acquire_step(self, resource: LockResource, wait_ms: int) -> bool | None:
        why = ctypes.create_string_buffer(_library.ERROR_TEXT_BYTES)
        code = resource.call("wait", wait_ms, why, len(why))
        if code in (Code.TIMEOUT, Code.BUSY):
            return None if code == Code.TIMEOUT else False
        check(f"acquiring {self._label}", code, why.value)
        self._guard = resource.call("guard", copy=_copy_guard)
        self._token = resource.call("token")
        return True

    def _forget(self, connection: Connection) -> None:
        resource, self._resource = self._resource, None
        if resource is not None:
            resource.close()
        if connection.detached:
            self._guard = None
        _in_use.pop((self, connection), None)

    def _lost_step(self, wait_ms: int) -> bool | None:
        resource = self._resource
        with contextlib.suppress(NotDone):
            if resource is not None and resource.call("wait_lost", wait_ms, None, 0) == Code.TIMEOUT:
                return None
        return True

    @contextlib.contextmanager
    def _releasing(self, resource: LockResource) -> Iterator[Check]:
        try:
            yield partial(self._release_step, resource)
        finally:
            self._forget(resource.connection)

    def _release_step(self, resource: LockResource, wait_ms: int) -> bool | None:
        if resource.connection.detached:
            return True
        try:
            code = resource.call("release", wait_ms)
        except NotDone:
            raise LockLost(f"{self._label} was released early, because its client was closed") from None
        if code == Code.VERSION_MISMATCH:
            raise LockLost(f"{self._label} was lost before its release; another client may have held it meanwhile")
        if code not in (Code.OK, Code.TIMEOUT):
            raise Unknown(f"the release of {self._label} was not confirmed; it expires after its TTL", code)
        return True if code == Code.OK else None

    def _busy(self) -> LockBusy:
        return LockBusy(f"{self._label} has another holder or an earlier waiter; try again, or wait longer", Code.BUSY)


def _copy_guard(pointer: Any) -> Step:
    step = pointer.contents
    return if_value(ctypes.string_at(step.key, step.key_size), ctypes.string_at(step.value, step.value_size))


def _ignored_at_exit(error: object) -> contextlib.suppress:
    """An unconfirmed release does not fail a with block, and a lost lock does not hide the block's own exception."""
    return contextlib.suppress(Unknown) if error is None else contextlib.suppress(Unknown, LockLost)


class Lock(_LockState):
    """The lock that Client.lock and Client.campaign return. It is not reentrant.

    A with block raises LockBusy on entry if the wait expires, and LockLost on exit if the lock was lost meanwhile.
    """

    def __init__(self, connect: Callable[[], Connection], name: Text, value: Text, ttl: Duration, wait: Duration | None):
        super().__init__(name, value, ttl, wait)
        self._connect = connect

    def acquire(self, *, wait: Duration | None = None) -> bool:
        """Returns False if the lock had a holder or an earlier waiter throughout `wait`. The default is that of db.lock()."""
        with self._acquiring(self._connect(), wait) as resource:
            return resource.wait(partial(self._acquire_step, resource))

    def release(self) -> None:
        """Releases the lock if this process acquired it. Raises LockLost, or Unknown if the cluster does not answer."""
        if resource := self._resource:
            with self._releasing(resource) as step:
                resource.wait(step, cleanup_timeout())

    def wait_lost(self, timeout: Duration | None = None) -> bool:
        """Returns True as soon as the lock is not held, or False after `timeout`."""
        resource, timeout_s = self._resource, to_wait("timeout", timeout)
        return resource is None or resource.wait(self._lost_step, timeout_s)

    def __enter__(self) -> Self:
        if not self.acquire():
            raise self._busy()
        return self

    def __exit__(self, error: object, *_: object) -> None:
        with _ignored_at_exit(error):
            self.release()


class AsyncLock(_LockState):
    """The lock that AsyncClient.lock and AsyncClient.campaign return. See Lock."""

    def __init__(
        self, connect: Callable[[], Awaitable[Connection]], name: Text, value: Text, ttl: Duration, wait: Duration | None
    ):
        super().__init__(name, value, ttl, wait)
        self._connect = connect

    async def acquire(self, *, wait: Duration | None = None) -> bool:
        """See Lock.acquire. Cancelling the task withdraws the attempt."""
        with self._acquiring(await self._connect(), wait) as resource:
            return await resource.wait_async(partial(self._acquire_step, resource))

    async def release(self) -> None:
        """See Lock.release."""
        if resource := self._resource:
            with self._releasing(resource) as step:
                await resource.wait_async(step, cleanup_timeout())

    async def wait_lost(self, timeout: Duration | None = None) -> bool:
        """See Lock.wait_lost."""
        resource, timeout_s = self._resource, to_wait("timeout", timeout)
        return resource is None or await resource.wait_async(self._lost_step, timeout_s)

    async def __aenter__(self) -> Self:
        if not await self.acquire():
            raise self._busy()
        return self

    async def __aexit__(self, error: object, *_: object) -> None:
        with _ignored_at_exit(error):
            await self.release()
