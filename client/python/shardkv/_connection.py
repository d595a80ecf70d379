"""One struct skv_client, and who may be inside the C library with it.

Two things must hold whatever happens, also when Ctrl-C raises KeyboardInterrupt between any two steps: every callback
finds its Python object, and skv_close runs once, when nobody is inside with the client any more.

- Whoever calls the C library passes a Handle that is on no variable of its own, so the interpreter drops it when the
  call ends, however it ends. Closing takes the connection's own Handle away and waits for the last one to go.
- skv_open and skv_close run on threads that get no signals. The caller waits in Python, where Ctrl-C ends the waiting.
- No destructor waits or takes a lock: the garbage collector may run it anywhere, also in a callback of the library.

Every command ends by its deadline, so closing ends, too. An exiting process does not wait that long: it stops the
library's callbacks instead.
"""
from __future__ import annotations

import asyncio
import atexit
import contextlib
import ctypes
import itertools
import math
import os
import sys
import time
import weakref
from typing import Any, Callable, Protocol, TypeVar

from . import _library
from ._dispatcher import Dispatcher
from ._errors import Code, NotDone
from ._events import Event
from ._green import NativeQueue, native_thread_id, start_native_thread
from ._library import Command, Key, Login, Options, Result
from ._waiting import GRACE_S, cleanup_timeout
from ._words import Answer, not_done, to_ms

Done = Callable[[Answer], object]
T = TypeVar("T")

STATS = ("commands", "batches", "retries", "reroutes", "config_number")  # struct skv_stats
EXIT_WAIT_S = 2  # for commands in flight
ROOM_RETRY_S = 0.05  # the library's own commands, such as those of a deletion, free their slots without a callback

# A thread of the library that calls Python gets a thread state, which costs more than all else in a callback. It is kept
# until the thread has ended, which it has when skv_close returns.
_python = ctypes.PyDLL(None)
_keep_state = _python.PyGILState_Ensure
_get_state = _python.PyThreadState_Get
_get_state.restype = ctypes.c_void_p
_clear_state = _python.PyThreadState_Clear
_clear_state.argtypes = [ctypes.c_void_p]
_clear_state.restype = None
_delete_state = _python.PyThreadState_Delete
_delete_state.argtypes = [ctypes.c_void_p]
_delete_state.restype = None


class Handle:
    """Passed for a struct skv_client *."""

    __slots__ = ("_as_parameter_", "__weakref__")

    def __init__(self, pointer: ctypes.c_void_p) -> None:
        self._as_parameter_ = pointer


class Closable(Protocol):
    def close(self) -> None: ...


class Connection:
    callbacks_stopped = False
    _getpid = staticmethod(os.getpid)  # destructors may run after the module's globals are gone

    def __init__(self) -> None:
        if Connection.callbacks_stopped:
            raise NotDone("not connected: the process is exiting", Code.SHUTDOWN)
        self.library = _library.library()
        self.scans: dict[int, Callable[[], Closable | None]] = {}  # to be closed before the client
        self.dispatcher = Dispatcher()
        self.closing = False
        self.was_opened = False
        self._process = os.getpid()
        self._interrupted_until = 0.0  # the deadline of the last call whose caller was interrupted
        self._pointer = ctypes.c_void_p()
        self._handles: list[Handle] = []  # one while it is open; who takes it out closes the client
        self._nobody_inside: NativeQueue[object] = NativeQueue()
        self._closed = Event()
        self._abandoned = False  # whoever wanted it open has gone
        self._under_way: dict[int, Done] = {}
        self._tokens = itertools.count(1)
        self._callback = _library.DoneFunction(self._done)
        self._states: dict[int, int] = {}  # of the library's threads, by their idents
        self._room = Event()
        self._room_waiters = 0

    @property
    def detached(self) -> bool:
        """The library no longer serves this object: it was inherited through fork(), or the process is exiting."""
        return self._process != self._getpid() or self.callbacks_stopped

    @property
    def interrupted(self) -> bool:
        return time.monotonic() < self._interrupted_until

    def wait(self, result: Callable[[], T], timeout_s: float) -> T:
        """Returns result(). If Ctrl-C interrupts it, close() does not wait for the abandoned call."""
        try:
            return result()
        except (KeyboardInterrupt, SystemExit):
            self._interrupted_until = max(self._interrupted_until, time.monotonic() + timeout_s)
            raise

    # ---- open and close

    def open(self, options: Options, login: Login, opened: Callable[[tuple[int, str]], object]) -> None:
        """Calls opened((code, why)) on another thread."""
        start_native_thread(self._open, (options, login, opened))

    def _open(self, options: Options, login: Login, opened: Callable[[tuple[int, str]], object]) -> None:
        _connections[id(self)] = self
        why = ctypes.create_string_buffer(_library.ERROR_TEXT_BYTES)
        code = self.library.skv_open_login(
            ctypes.byref(options), ctypes.byref(login), ctypes.byref(self._pointer), why, len(why)
        )
        if code == Code.OK:
            self.library.skv_set_read_policy(self._pointer, options.read_policy)
            handle = Handle(self._pointer)
            self._watch = weakref.ref(handle, self._nobody_inside.put)
            self._handles.append(handle)
            del handle
            self.was_opened = True
        else:
            self._has_closed()
        opened((code, why.value.decode(errors="replace")))
        if self._abandoned:
            self._close()

    def abandon(self) -> None:
        """Closes it, now or when it has been opened, and waits for nothing."""
        self._abandoned = True
        if self._handles:
            try:
                start_native_thread(self._close, ())
            except RuntimeError:  # Python 3.12 starts no threads during shutdown
                if not self._under_way and not self.interrupted:
                    self._close()

    def wait_closed(self) -> None:
        """After abandon(), waits for the commands in flight. Ctrl-C ends the waiting, not the closing."""
        if native_thread_id() not in (*self._states, self.dispatcher.thread_id):  # a destructor there would wait for itself
            timeout_s = GRACE_S if self.interrupted else cleanup_timeout()
            if not self.wait(lambda: self._closed.wait(timeout_s), math.inf):
                self._interrupted_until = math.inf

    async def wait_closed_async(self) -> None:
        task = asyncio.current_task()
        timeout_s = GRACE_S if task is not None and task.cancelling() else cleanup_timeout()
        try:
            await self._closed.wait_async(timeout_s)
        finally:
            self._interrupted_until = math.inf  # if it is still closing, the exit does not wait again

    def _close(self) -> None:
        self.closing = True
        while self.scans:
            try:
                scan = self.scans.popitem()[1]()
            except KeyError:  # another thread took the last one
                break
            if scan is not None:
                scan.close()
            del scan
        try:
            self._handles.pop()
        except IndexError:  # another thread closes it
            return
        self._room.set()
        self._nobody_inside.get()
        self.library.skv_close(self._pointer)
        for state in self._states.values():
            _clear_state(state)
            _delete_state(state)
        self._has_closed()

    def _has_closed(self) -> None:
        del self._callback  # it refers to this object, which refers to it
        self.dispatcher.stop()
        _connections.pop(id(self), None)
        self._closed.set()

    @property
    def is_open(self) -> bool:
        return bool(self._handles) and not self.detached

    def handle(self) -> Handle:
        """For an argument of a call; never keep it in a variable."""
        if self._process != os.getpid():
            raise NotDone("this object was opened before fork(), and works only in the parent: open a new one", Code.SHUTDOWN)
        if self.callbacks_stopped:
            raise not_done("a command", Code.SHUTDOWN)
        try:
            return self._handles[0]
        except IndexError:
            raise not_done("a command", Code.SHUTDOWN) from None

    # ---- commands

    def start(self, command: Command, done: Done) -> int:
        """Code.OK: done(answer) is called once, on a thread of the library. Else it was not started."""
        token = next(self._tokens)
        self._under_way[token] = done
        code: int = Code.SHUTDOWN
        try:
            if name := command.request_id:
                code = self.library.skv_start_once(self.handle(), ctypes.byref(command), name, len(name), self._callback, token)
            else:
                code = self.library.skv_start(self.handle(), ctypes.byref(command), self._callback, token)
        finally:
            if code != Code.OK:
                self._under_way.pop(token, None)
        return code

    def read_many(self, keys: list[bytes], at_once: bool, timeout_s: float, done: Callable[[list[Answer]], object]) -> None:
        """Calls done(answers) on another thread."""
        self.handle()  # says what is wrong, if it is not open
        start_native_thread(self._read_many, (keys, at_once, timeout_s, done))

    def _read_many(self, keys: list[bytes], at_once: bool, timeout_s: float, done: Callable[[list[Answer]], object]) -> None:
        if at_once and len(keys) > _library.SNAPSHOT_KEYS_MAX:  # converting them first would outlast the timeout
            done([Answer(_library.NOT_DONE, Code.TOO_LARGE, 0, b"a snapshot reads at most %d keys" % _library.SNAPSHOT_KEYS_MAX)])
            return
        given = (Key * len(keys))(*[Key(key, len(key)) for key in keys])
        results = (Result * len(keys))()
        read = self.library.skv_snapshot if at_once else self.library.skv_get_many
        answers = [Answer(_library.NOT_DONE, Code.SHUTDOWN, 0, b"")] * len(keys)
        with contextlib.suppress(NotDone):  # it was closed meanwhile
            read(self.handle(), given, len(keys), to_ms(timeout_s), results)
            answers = [self._to_answer(result) for result in results]
        for result in results:
            self.library.skv_result_free(ctypes.byref(result))
        done(answers)

    def _to_answer(self, result: Result) -> Answer:
        value = ctypes.string_at(result.value, result.value_size) if result.value_size else self.reason(result.code)
        return Answer(result.outcome, result.code, result.version, value)

    def reason(self, code: int) -> bytes:
        """What the servers said when they refused something with this code: which right is missing, or which quota is full."""
        if code not in (Code.DENIED, Code.SLOW_DOWN):
            return b""
        why = ctypes.create_string_buffer(_library.ERROR_TEXT_BYTES)
        self.library.skv_denied(self._pointer, why, len(why))
        return why.value

    def stats(self) -> dict[str, int]:
        numbers = (ctypes.c_uint64 * len(STATS))()
        self.library.skv_stats(self.handle(), numbers)
        return dict(zip(STATS, numbers))

    def _keep_thread(self) -> None:
        """First in each callback."""
        thread = native_thread_id()
        if thread not in self._states:
            _keep_state()
            self._states[thread] = _get_state()

    def _done(self, token: int, result: Any) -> None:
        self._keep_thread()
        answer = self._to_answer(result.contents)
        done = self._under_way.pop(token, None)
        if done is not None:  # else Ctrl-C came just when it was started
            done(answer)
        if self._room_waiters:
            self._room.set()

    def start_when_room(self, command: Command, done: Done, timeout_s: float) -> int:
        """Like start, but waits up to timeout_s while too much is under way."""
        code = self.start(command, done)
        if code != Code.BUSY:
            return code
        end = time.monotonic() + timeout_s
        self._room_waiters += 1  # before trying again, so that no end of a command is missed
        try:
            while (code := self.start(command, done)) == Code.BUSY:
                self.wait(lambda: self._room.wait(min(ROOM_RETRY_S, end - time.monotonic())), timeout_s)
                self._room.clear()
                if time.monotonic() >= end:
                    break
                command.timeout_ms = max(0, to_ms(end - time.monotonic()))
        finally:
            self._room_waiters -= 1
        return code


_connections: dict[int, Connection] = {}  # from before skv_open until after skv_close


def _at_exit() -> None:
    """No callback may arrive once the interpreter is finalizing."""
    connections = [connection for connection in list(_connections.values()) if not connection.detached]
    interrupted = isinstance(getattr(sys, "last_value", None), KeyboardInterrupt)
    start = time.monotonic()
    with contextlib.suppress(KeyboardInterrupt):
        for connection in connections:
            connection.abandon()
        for connection in connections:
            if connection.was_opened:
                wait_s = GRACE_S if interrupted or connection.interrupted else EXIT_WAIT_S
                connection._closed.wait(start + wait_s - time.monotonic())
    if any(connection.was_opened and not connection._closed.is_set for connection in connections):
        Connection.callbacks_stopped = True
        _library.library().skv_stop_callbacks()


atexit.register(_at_exit)
