"""The lifetime of a lock, observer or deletion of the C library."""
from __future__ import annotations

import ctypes
import weakref
from collections.abc import Callable
from functools import partial
from typing import Any

from . import _library
from ._connection import Connection, Handle
from ._errors import Code
from ._waiting import in_background
from ._words import not_done

Dispose = Callable[[ctypes.c_void_p, Handle], None]  # frees the C object without blocking, and then drops the handle


def check(what: str, code: int, why: bytes) -> None:
    if code in (Code.INVALID, Code.TOO_LARGE):
        raise ValueError(why.decode(errors="replace"))
    if code != Code.OK:
        raise not_done(what, code, why)


def _close_in_background(close: Callable[..., object], pointer: ctypes.c_void_p, client: Handle) -> None:
    in_background(lambda _client: close(pointer), client)


class _Pointer:
    """Closes the C object when the last call that uses it has returned. Keeps the C client open until then."""

    def __init__(self, connection: Connection, dispose: Dispose) -> None:
        self._as_parameter_ = ctypes.c_void_p()
        self._connection = connection
        self._dispose = dispose
        self._client = connection.handle()

    def __del__(self) -> None:
        if self._as_parameter_ and not self._connection.detached:
            self._dispose(self._as_parameter_, self._client)


class Resource:
    """Any thread may close it, even during a call. Closing its connection closes it too."""

    def __init__(
        self, connection: Connection, kind: str, open_: Callable[..., int], *args: object, dispose: Dispose | None = None
    ) -> None:
        """Calls open_(client, *args, &out, why, why_size). `dispose` or skv_KIND_close frees the result."""
        self.connection = connection
        self._kind = kind
        dispose = dispose or partial(_close_in_background, getattr(connection.library, f"skv_{kind}_close"))
        self._pointers = [_Pointer(connection, dispose)]
        why = ctypes.create_string_buffer(_library.ERROR_TEXT_BYTES)
        try:
            code = open_(connection.handle(), *args, ctypes.byref(self._pointers[0]._as_parameter_), why, len(why))
            connection.scans[id(self)] = weakref.ref(self)
            check(kind, Code.SHUTDOWN if connection.closing else code, why.value)
        except BaseException:
            self.close()
            raise

    def call(self, verb: str, *args: object, copy: Callable[[Any], Any] = lambda result: result) -> Any:
        """Returns copy(skv_KIND_VERB(pointer, *args)). The C object stays alive during `copy`."""
        if self.connection.detached:
            self.connection.handle()  # raises the error
        pointers = self._pointers[:]
        try:
            if not pointers:
                raise not_done(self._kind, Code.SHUTDOWN)
            return copy(getattr(self.connection.library, f"skv_{self._kind}_{verb}")(pointers[0], *args))
        finally:
            pointers.clear()  # a traceback must not keep the client open

    def close(self) -> None:
        self.connection.scans.pop(id(self), None)
        self._pointers.clear()

    def __del__(self) -> None:
        self.close()
