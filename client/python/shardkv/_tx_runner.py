"""Drives one struct skv_tx (shardkv_tx.h) without blocking.

Callers only queue operations and wait for promises. The connection's dispatcher thread makes every C call, in the order
of the queue. So concurrent use is serialized, and an interrupted caller never leaves a C call half done.
"""
from __future__ import annotations

import ctypes
from collections import deque
from collections.abc import Callable, Generator
from typing import Any, TypeVar

from . import _library
from ._connection import Connection, Handle
from ._errors import Code, NotDone
from ._events import Promise
from ._library import Key, Result, ScanOptions, TxnStep, TxOptions
from ._scan import copy_row
from ._txn import Step, check_commit
from ._waiting import ITEMS_PER_TURN
from ._words import Answer, Row, not_done, to_ms

T = TypeVar("T")
Work = Generator[None, None, T]  # yields until the next `ready`

RETRY, PENDING = 44, 45


def attempt_ended() -> RuntimeError:
    return RuntimeError("this transaction has ended; use tx only inside the function that received it")


class TxRunner:
    def __init__(self, connection: Connection, timeout_s: float) -> None:
        self.connection = connection
        self.attempt = 0
        self.failure: int = Code.OK  # of this attempt
        self._library = connection.library
        self._timeout_s = timeout_s
        self._pointer = ctypes.c_void_p()
        self._client: Handle | None = None
        self._queue: deque[tuple[int, Work[Any], Promise[Any] | None]] = deque()
        self._steps: list[Step] = []  # of this attempt
        self._token = 0
        self._finishing = self._abandoned = self._ended = False

    # ---- any thread

    def start(self) -> None:
        self._token = self.connection.dispatcher.add(self._advance)
        self.connection.scans[id(self)] = lambda: self
        self.submit(0, self._open())
        self._wake()

    def check_open(self) -> None:
        self.connection.handle()  # raises after a fork
        if self.connection.closing:
            raise not_done("the transaction", Code.SHUTDOWN)

    def submit(self, attempt: int, work: Work[T], promise: Promise[T] | None = None) -> None:
        """Work without a promise may wait in the queue for the next work that has one."""
        self.check_open()
        self._queue.append((attempt, work, promise))
        if promise is None:
            return
        self._wake()
        if self._ended or (self.connection.closing and self._client is None):  # the dispatcher may have stopped
            self._refuse(promise)

    def close(self) -> None:
        """The connection is closing. A commit in flight continues, so that its caller learns the outcome."""
        self._wake()

    def abandon(self) -> None:
        """Aborts the transaction unless its commit has been sent. Waits for nothing."""
        self._abandoned = True
        if not self._ended and not self.connection.detached:
            self._wake()

    def _wake(self) -> None:
        self.connection.dispatcher.wake(self._token)

    def _refuse(self, promise: Promise[Any] | None) -> None:
        if promise is not None and not promise.is_set:
            promise.reject(not_done("the transaction", Code.SHUTDOWN) if self.connection.closing else attempt_ended())

    # ---- the dispatcher's thread

    def _advance(self) -> None:
        for _ in range(ITEMS_PER_TURN):
            if self._abandoned or (self.connection.closing and not self._finishing):
                self._end()
                return
            if not self._queue or not self._advance_first():
                return
            self._queue.popleft()
        self._wake()

    def _advance_first(self) -> bool:
        """Returns whether the first operation has completed."""
        attempt, work, promise = self._queue[0]
        if attempt != self.attempt:
            self._refuse(promise)
            return True
        try:
            next(work)
        except StopIteration as stop:
            if promise is not None:
                promise.resolve(stop.value)
        except Exception as error:  # noqa: BLE001 (the promise delivers it)
            if promise is None:
                self._abandoned = True  # it must not commit without this write
            else:
                promise.reject(error.with_traceback(None))
        else:
            return False
        return True

    def _end(self) -> None:
        self._ended = True
        self._library.skv_tx_close(self._pointer)
        self.connection.dispatcher.remove(self._token)
        self.connection.scans.pop(id(self), None)
        self._client = None
        self._steps.clear()
        while self._queue:
            self._refuse(self._queue.popleft()[2])

    def _call(self, function: Callable[..., int], *args: object) -> Work[int]:
        while (code := function(self._pointer, *args)) == PENDING:
            yield
        return code

    def _read(self, function: Callable[..., int], *args: object) -> Work[None]:
        code = yield from self._call(function, *args)
        if code != Code.OK:
            self.failure = code
            raise self._error(code)

    def _error(self, code: int) -> NotDone | ValueError:
        why: bytes = self._library.skv_tx_error(self._pointer)
        if code == Code.INVALID:
            return ValueError(why.decode(errors="replace"))
        return not_done("the transaction", code, b"" if why == self._library.skv_code_text(code) else why)

    def _open(self) -> Work[None]:
        options = TxOptions(ctypes.sizeof(TxOptions), to_ms(self._timeout_s), self.connection.dispatcher.ready, self._token)
        self._client = self.connection.handle()
        code = self._library.skv_tx_open(self._client, ctypes.byref(options), ctypes.byref(self._pointer))
        if code != Code.OK:
            raise not_done("the transaction", code)
        yield from ()

    # ---- operations for submit()

    def add_step(self, step: Step) -> Work[None]:
        """The library repeats a failure at the next read or at the commit."""
        key, packed = _library.address_of(step.key), _library.address_of(step.packed)
        value = packed + len(step.packed) - step.value_size if step.value_size else None
        fields = TxnStep(step.packed[0], key, len(step.key), value, step.value_size, step.number)
        code = yield from self._call(self._library.skv_tx_step, ctypes.byref(fields), ctypes.sizeof(fields))
        self.failure = self.failure or code
        self._steps.append(step._replace(packed=b""))

    def get_many(self, keys: list[bytes]) -> Work[list[Row | None]]:
        given = (Key * len(keys))(*[Key(key, len(key)) for key in keys])
        results = (Result * len(keys))()
        yield from self._read(self._library.skv_tx_get_many, given, len(keys), results)
        try:
            return [
                Row(key, ctypes.string_at(result.value, result.value_size), result.version) if result.code == Code.OK else None
                for key, result in zip(keys, results)
            ]
        finally:
            for result in results:
                self._library.skv_result_free(ctypes.byref(result))

    def scan(self, options: ScanOptions) -> Work[list[Row]]:
        count = ctypes.c_size_t()
        yield from self._read(self._library.skv_tx_scan, ctypes.byref(options), ctypes.byref(count))
        rows = []
        for index in range(count.value):
            rows.append(copy_row(self._library.skv_tx_row(self._pointer, index).contents))
            if len(rows) % ITEMS_PER_TURN == 0:
                self._wake()
                yield
        return rows

    def finish(self, commit: bool) -> Work[bool]:
        """Returns whether to run the function again. Raises the transaction's error, unless the function's own applies."""
        result = Result()
        self._finishing = True
        code = yield from self._call(self._library.skv_tx_finish, commit, ctypes.byref(result))
        failure, steps = self.failure, self._steps
        self._finishing, self.failure, self._steps = False, Code.OK, []
        self.attempt += 1
        if code != RETRY:
            self._abandoned = True
        if code in (Code.OK, RETRY) or (not commit and Code.CONFLICT not in (code, failure)):
            return code == RETRY
        if failure == Code.OK:
            check_commit(steps, Answer(result.outcome, code, result.version, b""))
        raise self._error(code)
