"""Gives a client one connection in each process, so that it keeps working after a fork."""
from __future__ import annotations

import os
from _thread import LockType

from ._connection import Connection
from ._errors import Code, NotDone
from ._events import Promise
from ._green import native_lock
from ._library import Login, Options
from ._words import not_done

Opened = Promise[tuple[int, str]]


class Connector:
    def __init__(self, options: Options, login: Login) -> None:
        self._options = options
        self._login = login
        self._locks: dict[int, LockType] = {}  # by process ID, because a child may inherit a held lock
        self._attempt: tuple[Connection, Opened] | None = None
        self._closed = False

    @property
    def current(self) -> Connection | None:
        """This process's connection, which may still be opening."""
        attempt = self._attempt
        return attempt[0] if attempt is not None and not attempt[0].detached else None

    def start(self) -> tuple[Connection, Opened]:
        """Starts to connect if necessary. Concurrent callers share one attempt."""
        with self._locks.setdefault(os.getpid(), native_lock()):
            if self._closed:
                raise not_done("a command", Code.SHUTDOWN)
            attempt = self._attempt
            if attempt is None or attempt[0].detached or (attempt[1].is_set and attempt[1].result()[0] != Code.OK):
                attempt = Connection(), Promise()
                attempt[0].open(self._options, self._login, attempt[1].resolve)
                self._attempt = attempt
                if self._closed:
                    attempt[0].abandon()
            return attempt

    def connect(self) -> Connection:
        """Returns this process's connection, and blocks to open it if necessary."""
        attempt = self._attempt
        if attempt is not None and attempt[0].was_opened and not attempt[0].detached:
            return attempt[0]
        connection, opened = self.start()
        check_opened(*opened.result())
        return connection

    def abandon(self) -> Connection | None:
        """Prevents new connections. Starts to close the current one, and returns it."""
        self._closed = True
        connection = self.current
        if connection is not None:
            connection.abandon()
        return connection


def check_opened(code: int, why: str) -> None:
    if code == Code.INVALID:
        raise ValueError(why)
    if code != Code.OK:
        raise NotDone(f"not connected: {why}", code)
