"""The parts of put_many and delete_range that both clients share."""
from __future__ import annotations

import ctypes
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from itertools import takewhile
from typing import Any

from . import _library, _requests
from ._connection import Connection, Done
from ._errors import REASONS, Code, Incomplete, NotDone, Unknown
from ._events import Promise
from ._library import DeletionOptions, DeletionProgress
from ._resource import Resource
from ._waiting import SLICE_S, share_thread
from ._words import (
    Answer,
    Duration,
    Text,
    not_done,
    set_texts,
    to_count,
    to_key,
    to_ms,
    to_value,
    to_version,
)

Items = Mapping[Any, Text] | Iterable[tuple[Text, Text]]
Progress = Callable[[int], object]


def send_all(connection: Connection, calls: Iterable[tuple[_requests.Request[Any], float, Done]]) -> None:
    """Starts each request with its timeout and callback, and blocks until all callbacks have run."""
    finished: Promise[None] = Promise()
    pending = {0}  # 0 stands for the loop below

    def answered(number: int, done: Done, answer: Answer) -> None:
        done(answer)
        pending.remove(number)
        if not pending:
            finished.resolve(None)

    for number, (request, timeout_s, done) in enumerate(calls, 1):
        pending.add(number)
        callback = partial(answered, number, done)
        code: int = Code.TIMEOUT
        try:
            if timeout_s > 0:
                code = connection.start_when_room(_requests.to_command(request, timeout_s), callback, timeout_s)
        except NotDone as error:
            code = error.code
        if code != Code.OK:
            callback(Answer(_library.NOT_DONE, code, 0, b""))
        share_thread(number)
    pending.remove(0)
    if pending:
        finished.result()


class Puts:
    """The validated rows of a put_many, and their answers. The last value of a repeated key wins."""

    def __init__(self, items: Items) -> None:
        self._keys: list[bytes] = []
        self.rows: dict[bytes, bytes] = {}
        self.answers: dict[bytes, Answer] = {}
        self.failed = False
        for item in items.items() if isinstance(items, Mapping) else items:
            if not isinstance(item, (tuple, list)) or len(item) != 2:
                raise TypeError("items must be a mapping, or an iterable of (key, value) pairs")
            self._keys.append(to_key(item[0]))
            self.rows[self._keys[-1]] = to_value(item[1])

    def record(self, key: bytes, answer: Answer) -> None:
        if answer.outcome != _library.DONE:
            self.failed = True
        self.answers[key] = answer

    def run(self, connection: Connection, ttl: Duration | None, keep_ttl: bool, timeout_s: float) -> None:
        """Sends the puts until one fails, and blocks until all that were sent have an answer."""
        rows = takewhile(lambda _: not self.failed, self.rows.items())
        send_all(connection, ((_requests.put(*row, ttl, keep_ttl), timeout_s, partial(self.record, row[0])) for row in rows))

    def versions(self) -> list[int]:
        if not self.failed:
            return [self.answers[key].version for key in self._keys]
        errors: dict[bytes, NotDone | Unknown] = {}
        unsent = NotDone("put was not sent, because an earlier one failed", Code.CANCELED)
        for key in self.rows:
            try:
                to_version("put", self.answers[key])
            except KeyError:
                errors[key] = unsent
            except (NotDone, Unknown) as error:
                errors[key] = error.with_traceback(None)
        first = next(iter(errors.values()))
        done = len(self.rows) - len(errors)
        unknown = sum(isinstance(error, Unknown) for error in errors.values())
        if done == unknown == 0:
            raise first
        text = f"put_many wrote {done} of {len(self.rows)} keys, and possibly {unknown} more: {first}"
        raise Incomplete(text, first.code, done, unknown, errors)


def to_deletion_options(
    unbounded: bool, dry_run: bool, batch_keys: int, timeout_s: float, **bounds: Text | None
) -> DeletionOptions:
    options = DeletionOptions(
        size=ctypes.sizeof(DeletionOptions), timeout_ms=to_ms(timeout_s), unbounded=bool(unbounded), dry_run=bool(dry_run)
    )
    options.batch_keys = to_count("batch_keys", batch_keys, 32)
    set_texts(options, ("prefix", "start", "end"), bounds)
    if options.end is not None and options.end_size == 0:  # the C library would read it as "no upper bound"
        raise ValueError("end is empty; give a key, or None for no upper bound")
    return options


class Deletion(Resource):
    def __init__(self, connection: Connection, options: DeletionOptions) -> None:
        super().__init__(connection, "deletion", connection.library.skv_deletion_open, ctypes.byref(options))
        self.totals = DeletionProgress()

    def step(self) -> bool:
        """Works for one slice at most. Returns whether more keys were deleted."""
        before = self.totals.deleted
        try:
            code, why = self.call(
                "step", to_ms(SLICE_S), ctypes.byref(self.totals), copy=lambda code: (code, self.connection.reason(code))
            )
        except NotDone as error:
            code, why = error.code, b""
        done, unknown = self.totals.deleted, self.totals.unknown
        if code == Code.OK:
            return bool(done > before)
        if done == unknown == 0:
            raise not_done("the deletion", code, why)
        reason = why.decode(errors="replace") or REASONS.get(Code(code), Code(code).name)
        raise Incomplete(f"the deletion stopped after {done} keys, and possibly {unknown} more: {reason}", code, done, unknown)
