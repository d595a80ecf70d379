"""The blocking client."""
from __future__ import annotations

import ctypes
import os
import warnings
from collections.abc import Iterable
from queue import SimpleQueue
from typing import Union

from . import _library
from ._connection import Connection
from ._errors import Code, NotDone
from ._library import Login, Options
from ._scan import Scan, to_scan_options
from ._txn import Step, pack, to_outcome
from ._watch import Watch, to_watch_options
from ._words import (
    Answer,
    Row,
    Text,
    not_done,
    to_bytes,
    to_command,
    to_count,
    to_keys,
    to_ms,
    to_put,
    to_row,
    to_rows,
    to_seconds,
    to_ttl,
    to_ttl_ms,
    to_version,
)

Path = Union[str, "os.PathLike[str]"]


def to_options(
    controllers: str | None,
    cluster: str | None,
    open_timeout: float,
    outstanding_max: int,
    outstanding_bytes_max: int,
    tls_ca_file: Path | None,
    tls_certificate_file: Path | None,
    tls_key_file: Path | None,
) -> Options:
    for name, text in (("controllers", controllers), ("cluster", cluster)):
        if text is not None and not isinstance(text, str):
            raise TypeError(f"{name} is of type {type(text).__name__}; give str")
        if text is not None and "\0" in text:
            raise ValueError(f"{name} contains a NUL character")
    return Options(
        controllers=controllers.encode() if controllers is not None else None,
        cluster=cluster.encode() if cluster is not None else None,
        outstanding_max=to_count("outstanding_max", outstanding_max, 32),
        outstanding_bytes_max=to_count("outstanding_bytes_max", outstanding_bytes_max),
        open_timeout_ms=to_ms(to_seconds("open_timeout", open_timeout)),
        tls_ca_file=os.fsencode(tls_ca_file) if tls_ca_file is not None else None,
        tls_certificate_file=os.fsencode(tls_certificate_file) if tls_certificate_file is not None else None,
        tls_key_file=os.fsencode(tls_key_file) if tls_key_file is not None else None,
    )


def to_login(token: str | None, token_file: Path | None) -> Login:
    if token is not None and not isinstance(token, str):
        raise TypeError(f"token is of type {type(token).__name__}; give str")
    return Login(
        size=ctypes.sizeof(Login),
        token=token.encode() if token is not None else None,
        token_file=os.fsencode(token_file) if token_file is not None else None,
    )


def check_opened(code: int, why: str) -> None:
    if code == Code.INVALID:
        raise ValueError(why)
    if code != Code.OK:
        raise NotDone(f"not connected: {why}", code)


class Client:
    """The blocking client that shardkv.connect returns. It is thread-safe.

    Every command takes `timeout`, in seconds. The default is the timeout given to connect.
    """

    def __init__(self, options: Options, timeout: float, login: Login | None = None) -> None:
        self._timeout_s = to_seconds("timeout", timeout)
        connection = Connection()
        opened: SimpleQueue[tuple[int, str]] = SimpleQueue()
        try:
            connection.open(options, login or to_login(None, None), opened.put)
            check_opened(*opened.get())
            self._connection = connection
        except BaseException:
            connection.abandon()
            raise

    # ---- commands

    def get(self, key: Text, *, timeout: float | None = None) -> Row | None:
        """Returns the row, or None if the key does not exist.

        row = db.get("name")
        if row is not None:
            print(row.value, row.version, str(row))
        """
        return to_row(key, self._run(_library.GET, key, b"", 0, timeout))

    def get_many(self, keys: Iterable[Text], *, timeout: float | None = None) -> list[Row | None]:
        """Reads several keys concurrently and returns a row or None for each. For an atomic read, use snapshot.

        name, mail = db.get_many(["user:7:name", "user:7:mail"])
        """
        return self._read_many(keys, False, timeout)

    def snapshot(self, keys: Iterable[Text], *, timeout: float | None = None) -> list[Row | None]:
        """Reads up to 1024 keys, in any shards, from one consistent snapshot. Returns a row or None for each.

        total = sum(int(row.value) for row in db.snapshot(["account:1", "account:2"]))
        """
        return self._read_many(keys, True, timeout)

    def _read_many(self, keys: Iterable[Text], at_once: bool, timeout: float | None) -> list[Row | None]:
        given = to_keys(keys)
        timeout_s = self._timeout_s if timeout is None else to_seconds("timeout", timeout)
        answers: SimpleQueue[list[Answer]] = SimpleQueue()
        self._connection.read_many(given, at_once, timeout_s, answers.put)
        return to_rows(given, answers.get())

    def put(self, key: Text, value: Text, *, ttl: float | None = None, timeout: float | None = None) -> int:
        """Sets the value and returns the new version. The key expires after `ttl` seconds, or never without `ttl`.

        db.put("name", "value")
        db.put(b"\\x00\\xff", b"any bytes", timeout=0.5)
        db.put("session", "1", ttl=30)
        """
        op, ttl_ms = to_put(ttl)
        return to_version(op, self._run(op, key, value, ttl_ms, timeout))

    def append(self, key: Text, value: Text, *, timeout: float | None = None) -> int:
        """Appends to the value, creating the key if necessary. Returns the new version.

        db.append("log", "one more line\\n")
        """
        return to_version(_library.APPEND, self._run(_library.APPEND, key, value, 0, timeout))

    def delete(self, key: Text, *, timeout: float | None = None) -> None:
        """Deletes the key. A missing key is not an error.

        db.delete("name")
        """
        to_version(_library.DELETE, self._run(_library.DELETE, key, b"", 0, timeout))

    def cas(self, key: Text, value: Text, *, version: int, timeout: float | None = None) -> int:
        """Compare and set: sets the value if the key has this version (0: it is absent). Returns the new version.

        row = db.get("name")
        try:
            db.cas("name", row.value.upper(), version=row.version)
        except shardkv.VersionMismatch as error:
            print("conflict; the current version is", error.version)
        """
        return to_version(_library.CAS, self._run(_library.CAS, key, value, version, timeout))

    def ttl(self, key: Text, *, timeout: float | None = None) -> float | None:
        """Returns the remaining TTL in seconds, math.inf if the key has no TTL, or None if it does not exist.

        db.put("session", "1", ttl=30)
        db.ttl("session")  # 29.998
        """
        return to_ttl(self._run(_library.TTL, key, b"", 0, timeout))

    def touch(self, key: Text, ttl: float, *, timeout: float | None = None) -> int:
        """Makes the key expire `ttl` seconds from now, replacing any earlier TTL. Returns the new version.

        db.touch("session", 30)  # raises NotDone with Code.NOT_FOUND when there is no such key
        """
        return to_version(_library.TOUCH, self._run(_library.TOUCH, key, b"", to_ttl_ms(ttl), timeout))

    def persist(self, key: Text, *, timeout: float | None = None) -> int:
        """Removes the key's TTL and returns its version.

        db.persist("session")  # raises NotDone with Code.NOT_FOUND when there is no such key
        """
        return to_version(_library.PERSIST, self._run(_library.PERSIST, key, b"", 0, timeout))

    def txn(self, *steps: Step, timeout: float | None = None) -> int:
        """Runs a transaction: if all conditions hold, applies all changes atomically. It is fastest when the keys share
        a {tag}. Returns the version of the last row that was put or appended to, which may be 0 (unknown) across
        shards.

        db.txn(
            shardkv.if_value("{7}state", "open"),
            shardkv.then_put("{7}state", "paid"),
            shardkv.then_append("{7}log", "paid;"),
        )

        Raises ConditionFailed if a condition does not hold. Conditions see the rows as they were before the
        transaction.
        """
        key, packed = pack(steps)
        return to_outcome(steps, self._run(_library.TXN, key, packed, 0, timeout))

    def _run(self, op: int, key: Text, value: Text, version: int, timeout: float | None) -> Answer:
        timeout_s = self._timeout_s if timeout is None else to_seconds("timeout", timeout)
        command = to_command(op, key, value, version, timeout_s)
        answers: SimpleQueue[Answer] = SimpleQueue()
        code = self._connection.start_when_room(command, answers.put, timeout_s)
        if code != Code.OK:
            return Answer(_library.NOT_DONE, code, 0, b"")
        return answers.get()  # the library answers by the deadline

    # ---- rows

    def scan(
        self,
        *,
        prefix: Text | None = None,
        from_: Text | None = None,
        to: Text | None = None,
        tag: Text | None = None,
        backward: bool = False,
        consistent: bool = False,
        keys_only: bool = False,
        limit: int = 0,
        cursor: bytes | None = None,
        bytes_max: int = 0,
        timeout: float | None = None,
    ) -> Scan:
        """Iterates over the rows of all shards in bytewise key order. A row must satisfy all given bounds.

        for row in db.scan(prefix="user:"):
            print(row.key, row.value)
        for row in db.scan(from_="a", to="b", backward=True, limit=10): ...     # from "a" on, before "b"
        for row in db.scan(tag="user1", keys_only=True): ...                    # keys with {user1} in them; values are b""

        `timeout` applies to each row. `cursor` resumes an earlier scan; see Scan.cursor. `bytes_max` limits the read-
        ahead memory (0: 64 MiB). With `consistent`, all rows come from one snapshot of the cluster, which never
        contains part of a transaction.
        """
        options = to_scan_options(prefix, from_, to, tag, cursor, limit, bytes_max, keys_only, backward, consistent)
        timeout_s = self._timeout_s if timeout is None else to_seconds("timeout", timeout)
        return Scan(self._connection, self, options, timeout_s)

    def watch(
        self,
        key: Text | None = None,
        *,
        prefix: Text | None = None,
        tag: Text | None = None,
        token: bytes | None = None,
        bytes_max: int = 0,
        timeout: float | None = None,
    ) -> Watch:
        """Watches a key, a prefix, a {tag}, or all keys. Delivers each change once, in order for each key.

        for change in db.watch(prefix="user:"):     # waits indefinitely for the next change
            print(change.kind, change.key, change.value)

        The watch starts now, or resumes after `token`; see Watch.token. `timeout` applies only to opening the watch.
        `bytes_max` limits the memory for unread changes (0: 16 MiB).
        """
        options = to_watch_options(key, prefix, tag, token, bytes_max)
        timeout_s = self._timeout_s if timeout is None else to_seconds("timeout", timeout)
        return Watch(self._connection, self, options, timeout_s)

    # ---- its end

    def close(self) -> None:
        """Closes the client after the commands in flight finish or time out. Later commands raise NotDone."""
        self._connection.close()

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def __del__(self) -> None:
        connection: Connection | None = getattr(self, "_connection", None)
        if connection is not None and connection.is_open:
            connection.abandon()  # first, as a warning may be made an error
            warnings.warn("a shardkv client was not closed: use it in a with block", ResourceWarning, source=self)


def connect(
    controllers: str | None = None,
    *,
    cluster: str | None = None,
    timeout: float = 10.0,
    open_timeout: float = 5.0,
    outstanding_max: int = 0,
    outstanding_bytes_max: int = 0,
    tls_ca_file: Path | None = None,
    tls_certificate_file: Path | None = None,
    tls_key_file: Path | None = None,
    token: str | None = None,
    token_file: Path | None = None,
) -> Client:
    """Connects to the cluster with these controllers, "host:port,host:port,...".

    with shardkv.connect("127.0.0.1:7001", timeout=2.5) as db:
        db.put("name", "value")

    `controllers` defaults to the environment variable SHARDKV_CONTROLLERS. Every server checks the name in `cluster`.
    `timeout` applies to each command and `open_timeout` to connecting, both in seconds. `outstanding_max` (0: 4096) and
    `outstanding_bytes_max` (0: 64 MiB) limit the commands in flight; further commands wait.

    The three TLS files are in PEM format. To authenticate, pass the output of 'shardctl user token' as `token` or in
    `token_file`. The default is the environment variable SHARDKV_TOKEN. Without a token, the certificate identifies the
    user. Tokens are sent over TLS only.
    """
    options = to_options(
        controllers,
        cluster,
        open_timeout,
        outstanding_max,
        outstanding_bytes_max,
        tls_ca_file,
        tls_certificate_file,
        tls_key_file,
    )
    return Client(options, timeout, to_login(token, token_file))
