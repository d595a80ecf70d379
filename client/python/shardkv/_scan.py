"""Rows in the order of their keys."""
from __future__ import annotations

import ctypes
import math
import weakref
from collections.abc import Callable, Iterator
from functools import partial

from . import _library
from ._connection import Connection, Handle
from ._errors import Code, NotDone
from ._events import Event
from ._green import native_lock
from ._library import ScanOptions, ScanRow
from ._waiting import cleanup_timeout, in_background, poll, share_thread
from ._words import Row, Text, not_done, set_texts, to_count

# What asking again does not mend.
FINAL = {Code.INVALID, Code.TOO_LARGE, Code.UNSUPPORTED, Code.WRONG_CLUSTER, Code.SNAPSHOT_LOST, Code.DENIED}


def copy_row(given: ScanRow) -> Row:
    value = ctypes.string_at(given.value, given.value_size) if given.value_size else b""
    row = Row(ctypes.string_at(given.key, given.key_size), value, given.version)
    row.ttl = given.ttl_ms / 1000 if given.ttl_ms else math.inf
    return row


def to_scan_options(
    *, limit: int, keys_only: bool, cursor: Text | None = None, bytes_max: int = 0, consistent: bool = False, **given: object
) -> ScanOptions:
    """`given` has the bounds, the tag and the direction."""
    options = ScanOptions(
        size=ctypes.sizeof(ScanOptions),
        limit=to_count("limit", limit),
        bytes_max=to_count("bytes_max", bytes_max),
        keys_only=bool(keys_only),
        reverse=bool(given.get("reverse")),
        consistent=bool(consistent),
    )
    if isinstance(cursor, str):
        raise TypeError(f"cursor is of type {type(cursor).__name__}; give the bytes from scan.cursor")
    set_texts(options, ("prefix", "start", "end", "tag", "cursor"), {**given, "cursor": cursor})
    return options


class Scan(Iterator[Row]):
    """The iterator over rows that Client.scan returns.

    It reads ahead within a memory limit. If no row arrives within the timeout, it raises NotDone, and the next call
    continues from the same position. It closes after the last row, on close(), at the end of a with block, or when it
    is garbage collected.
    """

    def __init__(self, connection: Connection, owner: object, options: ScanOptions, timeout_s: float) -> None:
        self._connection = connection
        self._owner = owner  # the client stays open as long as somebody reads
        self._timeout_s = timeout_s
        self._lock = native_lock()  # one thread at a time may use a scan
        self._pointer = ctypes.c_void_p()
        self._cursor = b""
        self._changed = 0
        self._end = False
        self._calls = 0
        self._code: int = Code.TIMEOUT  # why the last step found no row
        self._consistent = bool(options.consistent)
        self._handle: Handle | None = None
        why = ctypes.create_string_buffer(_library.ERROR_TEXT_BYTES)
        connection.scans[id(self)] = weakref.ref(self)
        try:
            with self._lock:
                self._handle = connection.handle()  # so that the client is closed after this
                code = connection.library.skv_scan_open(
                    self._handle, ctypes.byref(options), ctypes.byref(self._pointer), why, len(why)
                )
            if code in (Code.INVALID, Code.TOO_LARGE):
                raise ValueError(why.value.decode(errors="replace"))
            if code != Code.OK or connection.closing:
                raise not_done("scan", code or Code.SHUTDOWN)
        except BaseException:
            self.close()
            raise

    # ---- rows

    def __iter__(self) -> Scan:
        return self

    def __next__(self) -> Row:
        self._calls += 1
        share_thread(self._calls)
        found = self._step(0) or poll(self._step, self._timeout_s)
        if isinstance(found, Row):
            return found
        if found is None:
            raise self._error()
        self.close()
        raise StopIteration

    def _error(self) -> NotDone:
        return not_done("scan", self._code, self._connection.reason(self._code) if self._handle is not None else b"")

    def _step(self, wait_ms: int) -> Row | bool | None:
        """Returns the next row, True at the end, or None if no row arrives in time."""
        if self._connection.detached:
            self._connection.handle()  # says what is wrong
        if self._connection.closing and not self._end:
            raise not_done("scan", Code.SHUTDOWN)
        with self._lock:
            if self._end:
                return True
            if not self._pointer:
                raise not_done("scan", Code.SHUTDOWN)
            given = self._connection.library.skv_scan_next(self._pointer, wait_ms).contents
            if given.outcome != _library.DONE:
                self._code = given.code
                if given.code in FINAL:
                    raise self._error()
                return None
            self._end = given.code == Code.NOT_FOUND
            return True if self._end else copy_row(given)

    # ---- where it is

    @property
    def cursor(self) -> bytes:
        """The position after the last row returned. Any process can pass it to a scan with the same bounds.

        page = db.scan(prefix="user:", limit=20)
        rows = list(page)
        more = db.scan(prefix="user:", limit=20, cursor=page.cursor)
        """
        self._look()
        return self._cursor

    @property
    def changed(self) -> int:
        """The number of shards that may have changed between pages. 0: each shard was read at one point in time."""
        self._look()
        return self._changed

    def _look(self) -> None:
        if not self._connection.detached:
            with self._lock:
                self._look_locked()

    def _look_locked(self) -> None:
        if self._pointer:
            size = ctypes.c_size_t()
            cursor = self._connection.library.skv_scan_cursor(self._pointer, ctypes.byref(size))
            self._cursor = ctypes.string_at(cursor, size.value)
            self._changed = self._connection.library.skv_scan_changed(self._pointer)

    # ---- its end

    def close(self) -> None:
        """Closes the scan and frees its memory. `cursor` and `changed` remain available."""
        released = self._start_closing()
        if released is not None:
            self._connection.wait(partial(released.wait, cleanup_timeout()), self._timeout_s)

    def _start_closing(self) -> Event | None:
        """For a consistent scan, returns an event for the release of its snapshot."""
        if self._connection.detached:
            return None
        with self._lock:
            self._look_locked()
            return self._free()

    def _free(self) -> Event | None:
        pointer, self._pointer = self._pointer, ctypes.c_void_p()
        close: Callable[..., None] = self._connection.library.skv_scan_close
        try:
            if pointer and self._consistent:  # releasing the snapshot waits for the servers
                return in_background(lambda _client: close(pointer), self._handle)
            close(pointer)
            return None
        finally:
            self._connection.scans.pop(id(self), None)
            self._handle = None

    def __enter__(self) -> Scan:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def __del__(self) -> None:
        if hasattr(self, "_handle") and not self._connection.detached:
            self._free()  # nobody else has it, so without the lock
