"""Changes of keys, as they are made."""
from __future__ import annotations

import ctypes
import math
import time
import warnings
import weakref
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Literal

from . import _library
from ._connection import Connection, Handle
from ._errors import Code, NotDone, OutageWarning
from ._events import Event
from ._green import current_hub, native_lock
from ._library import WatchOptions
from ._waiting import SLICE_S, share_thread
from ._words import Duration, Text, not_done, to_bytes, to_count, to_ms, to_seconds

Kind = Literal["put", "delete", "expired", "lost"]
KINDS: dict[int, Kind] = {1: "put", 2: "delete", 3: "expired", 4: "lost"}
RECHECK_S = 1  # if threads share a watch, one may clear the news that another has not seen


@dataclass(frozen=True)
class Change:
    """A change to a key. `kind` is "put", "delete", "expired" or "lost". `version` grows with each change of the key.

    `time` is the Unix time in seconds on the group's leader, or None if the servers are too old to report it. For a
    put, `ttl` is the key's TTL in seconds at that time, or math.inf if it had none.

    A "lost" change has no key. It means that the servers no longer have some changes. Read the rows again, then
    continue.
    """

    kind: Kind
    key: bytes
    value: bytes
    version: int
    time: float | None = field(default=None, compare=False)
    ttl: float | None = field(default=None, compare=False)


def to_watch_options(
    key: Text | None, prefix: Text | None, tag: Text | None, token: Text | None, bytes_max: int
) -> WatchOptions:
    options = WatchOptions(size=ctypes.sizeof(WatchOptions), bytes_max=to_count("bytes_max", bytes_max))
    if isinstance(token, str):
        raise TypeError(f"token is of type {type(token).__name__}; give the bytes from watch.token")
    for name, text in {"key": key, "prefix": prefix, "tag": tag, "token": token}.items():
        if text is not None:
            given = to_bytes(name, text)
            setattr(options, name, given)
            setattr(options, name + "_size", len(given))
    return options


class OutageReporter:
    """Reports each outage once as a warning. With a timeout, raises NotDone after each such interval instead."""

    def __init__(self, timeout: Duration | None) -> None:
        self._timeout_s = None if timeout is None else to_seconds("outage_timeout", timeout)
        self._reported_s = 0.0

    def report(self, outage_s: float) -> None:
        if outage_s < self._reported_s:
            self._reported_s = 0
        if outage_s == 0:
            return
        text = f"watched keys have been unreachable for {outage_s:.0f} seconds; check 'shardctl health'"
        if self._timeout_s is None and self._reported_s == 0:
            self._reported_s = outage_s
            # warnings.warn would show only the first outage of a process.
            warnings.warn_explicit(f"{text}. The watch will resume automatically", OutageWarning, "shardkv", 0, "shardkv")
        elif self._timeout_s is not None and outage_s >= self._reported_s + self._timeout_s:
            self._reported_s = outage_s
            raise NotDone(text, Code.UNAVAILABLE)


class Watch(Iterator[Change]):
    """The iterator over changes that Client.watch returns. It runs until the watch or its client is closed.

    It raises NotDone with Code.DENIED once the client has lost access. A new watch can resume from its `token`.

    with db.watch("name") as watch:
        change = watch.next(timeout=5)              # None if nothing changes in 5 seconds
    """

    def __init__(
        self,
        connection: Connection,
        owner: object,
        options: WatchOptions,
        timeout_s: float,
        reporter: OutageReporter,
        news: Event | None,
    ) -> None:
        """Blocks in the C library. After _take finds nothing, a change, an outage or close() sets `news`.

        Without `news`, calls wait in the C library. Its thread, which also renews locks, then never needs the GIL.
        """
        self._connection = connection
        self._reporter = reporter
        self._news = news
        self._calls = 0
        self._handler = 0
        if news is not None:
            self._handler = connection.dispatcher.add(news.set)
            options.ready, options.ready_context = connection.dispatcher.ready, self._handler
        self._owner = owner  # the client stays open as long as somebody watches
        self._lock = native_lock()  # one thread at a time may use a watch
        self._pointer = ctypes.c_void_p()
        self._token = b""
        self._handle: Handle | None = None
        why = ctypes.create_string_buffer(_library.ERROR_TEXT_BYTES)
        connection.scans[id(self)] = weakref.ref(self)
        try:
            with self._lock:
                self._handle = connection.handle()  # so that the client is closed after this
                code = connection.library.skv_watch_open(
                    self._handle, ctypes.byref(options), to_ms(timeout_s), ctypes.byref(self._pointer), why, len(why)
                )
            if code in (Code.INVALID, Code.TOO_LARGE):
                raise ValueError(why.value.decode(errors="replace"))
            if code != Code.OK or connection.closing:
                raise not_done("watch", code or Code.SHUTDOWN, why.value if code == Code.DENIED else b"")
        except BaseException:
            self.close()
            raise

    def __iter__(self) -> Watch:
        return self

    def __next__(self) -> Change:
        change = self._next_before(math.inf)
        if change is None:
            raise StopIteration
        return change

    def next(self, timeout: Duration) -> Change | None:
        """Returns the next change, or None if none arrives within `timeout` seconds or the watch is closed."""
        return self._next_before(time.monotonic() + to_seconds("timeout", timeout))

    def _next_before(self, end: float) -> Change | None:
        self._calls += 1
        share_thread(self._calls)
        wait_s = 0.0
        while isinstance(change := self._take(wait_s), int):
            left_s = end - time.monotonic()
            if left_s <= 0:
                return None
            if self._news is None and current_hub() is None:
                wait_s = min(left_s, SLICE_S)
            elif self._news is None:  # it was opened before monkey-patching
                Event().wait(min(left_s, SLICE_S))
            else:
                self._news.wait(min(left_s, SLICE_S if self.outage else RECHECK_S))
        return change

    def _take(self, wait_s: float = 0) -> Change | int | None:
        """Returns the next change, None if the watch is closed, or a Code that explains why no change arrived."""
        if self._connection.detached:
            self._connection.handle()  # says what is wrong
        if self._news is not None:
            self._news.clear()  # before the call, so that no change goes unnoticed
        self._reporter.report(self.outage)  # first, so that an exception loses no change
        with self._lock:
            if not self._pointer:
                return None
            given = self._connection.library.skv_watch_next(self._pointer, to_ms(wait_s)).contents
            if given.outcome != _library.DONE:
                if given.code == Code.DENIED:
                    raise not_done("watch", given.code, self._connection.reason(given.code))
                return int(given.code)
            kind = KINDS.get(given.kind, "put")
            ttl = given.ttl_ms / 1000 if given.ttl_ms else math.inf
            return Change(
                kind,
                ctypes.string_at(given.key, given.key_size) if given.key_size else b"",
                ctypes.string_at(given.value, given.value_size) if given.value_size else b"",
                given.version,
                given.time_ms / 1000 if given.time_ms else None,
                ttl if kind == "put" else None,
            )

    @property
    def outage(self) -> float:
        """For how many seconds some watched keys have been unreachable, or 0. Less than 3 seconds is no outage."""
        if self._connection.detached:
            return 0
        with self._lock:
            return int(self._connection.library.skv_watch_outage_ms(self._pointer)) / 1000 if self._pointer else 0

    @property
    def token(self) -> bytes:
        """The position after the last change returned. Any process can pass it to a watch of the same keys."""
        if not self._connection.detached:
            with self._lock:
                self._look_locked()
        return self._token

    def _look_locked(self) -> None:
        if self._pointer:
            size = ctypes.c_size_t()
            token = self._connection.library.skv_watch_token(self._pointer, ctypes.byref(size))
            self._token = ctypes.string_at(token, size.value)

    def close(self) -> None:
        """Closes the watch. `token` remains available."""
        if not self._connection.detached:
            with self._lock:
                self._look_locked()
                self._free()
            if self._news is not None:
                self._news.set()

    def _free(self) -> None:
        pointer, self._pointer = self._pointer, ctypes.c_void_p()
        self._connection.library.skv_watch_close(pointer)
        self._connection.dispatcher.remove(self._handler)
        self._connection.scans.pop(id(self), None)
        self._handle = None

    def __enter__(self) -> Watch:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def __del__(self) -> None:
        if hasattr(self, "_handle") and not self._connection.detached:
            self._free()  # nobody else has it, so without the lock
