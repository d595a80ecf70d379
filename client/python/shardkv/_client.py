"""The blocking client."""
from __future__ import annotations

import contextlib
import ctypes
import os
import pathlib
import time
import warnings
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Any, Union, overload

from . import _library, _requests
from ._batch import Batch, result_or_error
from ._bulk import Deletion, Items, Progress, Puts, send_all, to_deletion_options
from ._connection import Connection
from ._connector import Connector
from ._election import Leader, Observer, read_leader
from ._errors import Code
from ._events import Event, Promise
from ._green import current_hub
from ._library import Login, Options
from ._lock import Lock
from ._requests import Request, T, to_command
from ._scan import Scan, to_scan_options
from ._transaction import Transaction, decorate, transact
from ._txn import Step
from ._waiting import in_background, run_slice
from ._watch import OutageReporter, Watch, to_watch_options
from ._words import Answer, Duration, Row, Text, to_count, to_key, to_keys, to_ms, to_rows, to_seconds

Path = Union[str, "os.PathLike[str]"]


def to_path(path: Path | None) -> bytes | None:
    """Makes the path absolute, because a forked child may reconnect from another directory."""
    return None if path is None else os.fsencode(pathlib.Path(os.fsdecode(path)).absolute())


def to_options(
    controllers: str | None,
    cluster: str | None,
    open_timeout: Duration,
    outstanding_max: int,
    outstanding_bytes_max: int,
    tls_ca_file: Path | None,
    tls_certificate_file: Path | None,
    tls_key_file: Path | None,
    reads: str = "auto",
) -> Options:
    if reads not in _library.READ_POLICIES:
        raise ValueError(f"reads is {reads!r}; give 'auto', 'leader' or 'followers'")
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
        tls_ca_file=to_path(tls_ca_file),
        tls_certificate_file=to_path(tls_certificate_file),
        tls_key_file=to_path(tls_key_file),
        read_policy=_library.READ_POLICIES.index(reads),
    )


def to_login(token: str | None, token_file: Path | None) -> Login:
    if token is not None and not isinstance(token, str):
        raise TypeError(f"token is of type {type(token).__name__}; give str")
    return Login(
        size=ctypes.sizeof(Login),
        token=token.encode() if token is not None else None,
        token_file=to_path(token_file),
    )


class Client:
    """The blocking client that shardkv.connect returns. It is thread-safe, and reconnects in a forked child.

    Every command takes `timeout`, in seconds or as a timedelta. The default is the timeout given to connect.
    """

    def __init__(self, options: Options, timeout: Duration, login: Login | None = None) -> None:
        self._timeout_s = to_seconds("timeout", timeout)
        self._connector = Connector(options, login or to_login(None, None))
        try:
            self._connector.connect()
        except BaseException:
            self._connector.abandon()
            raise

    @property
    def _connection(self) -> Connection:
        return self._connector.connect()

    def _seconds(self, timeout: Duration | None) -> float:
        return self._timeout_s if timeout is None else to_seconds("timeout", timeout)

    def stats(self) -> dict[str, int]:
        """Returns this client's counts of commands, batches, retries and reroutes, and its config_number. Sends nothing."""
        return self._connection.stats()

    # ---- commands

    def get(
        self, key: Text, *, with_ttl: bool = False, max_staleness: Duration | None = None, timeout: Duration | None = None
    ) -> Row | None:
        """Returns the row, or None if the key does not exist. `with_ttl` also reads row.ttl, atomically.

        row = db.get("name")
        if row is not None:
            print(row.value, row.version, str(row))

        With `max_staleness`, the nearest replica answers, and may miss the writes of that many seconds.
        """
        return self._run(_requests.get(key, with_ttl, max_staleness), timeout)

    def get_many(self, keys: Iterable[Text], *, timeout: Duration | None = None) -> list[Row | None]:
        """Reads several keys concurrently and returns a row or None for each. For an atomic read, use snapshot.

        name, mail = db.get_many(["user:7:name", "user:7:mail"])
        """
        return self._read_many(keys, False, timeout)

    def snapshot(self, keys: Iterable[Text], *, timeout: Duration | None = None) -> list[Row | None]:
        """Reads up to 4,194,304 keys, in any shards, from one consistent snapshot. Returns a row or None for each.

        total = sum(int(row.value) for row in db.snapshot(["account:1", "account:2"]))
        """
        return self._read_many(keys, True, timeout)

    def _read_many(self, keys: Iterable[Text], at_once: bool, timeout: Duration | None) -> list[Row | None]:
        given = to_keys(keys)
        timeout_s = self._seconds(timeout)
        answers: Promise[list[Answer]] = Promise()
        self._connection.read_many(given, at_once, timeout_s, answers.resolve)
        return to_rows(given, self._connection.wait(answers.result, timeout_s))

    def put(
        self,
        key: Text,
        value: Text,
        *,
        ttl: Duration | None = None,
        keep_ttl: bool = False,
        timeout: Duration | None = None,
    ) -> int:
        """Sets the value and returns the new version. The key expires after `ttl` seconds, or never without `ttl`.

        db.put("name", "value")
        db.put(b"\\x00\\xff", b"any bytes", timeout=0.5)
        db.put("session", "1", ttl=30)

        With `keep_ttl`, a key that has a TTL keeps it, and `ttl` applies only to a key without one.
        """
        return self._run(_requests.put(key, value, ttl, keep_ttl), timeout)

    def incr(
        self,
        key: Text,
        delta: int = 1,
        *,
        ttl: Duration | None = None,
        keep_ttl: bool = False,
        timeout: Duration | None = None,
    ) -> int:
        """Atomically adds `delta` to a counter and returns the new value. A missing key counts as 0.

        db.incr("requests:alice", ttl=60, keep_ttl=True)    # the first increment starts a 60-second window

        The key keeps its TTL unless you pass `ttl`; see put. Raises NotDone with Code.NOT_INTEGER or Code.OVERFLOW.
        """
        return self._run(_requests.incr(key, delta, ttl, keep_ttl), timeout)

    def exists(self, key: Text, *, timeout: Duration | None = None) -> bool:
        """Returns whether the key exists, without transferring its value."""
        return self._run(_requests.exists(key), timeout)

    def put_many(
        self, items: Items, *, ttl: Duration | None = None, keep_ttl: bool = False, timeout: Duration | None = None
    ) -> list[int]:
        """Writes a mapping or (key, value) pairs concurrently, and returns their versions. It is not atomic; see txn.

        The last value of a repeated key wins. `timeout` applies to each put. After a failure it sends no more, and
        raises NotDone if nothing was written, or else Incomplete.
        """
        puts = Puts(items)
        connection, timeout_s = self._connection, self._seconds(timeout)
        connection.wait(lambda: puts.run(connection, ttl, keep_ttl, timeout_s), timeout_s)
        return puts.versions()

    def batch(self) -> Batch[list[Any]]:
        """Collects commands to run concurrently. A batch is neither atomic nor ordered.

        version, row, total = db.batch().put("a", "1").get("b").incr("c").run()
        """
        return Batch(self._run_batch)

    def _run_batch(self, requests: list[Request[Any]], timeout: Duration | None) -> list[Any]:
        connection, timeout_s = self._connection, self._seconds(timeout)
        end = time.monotonic() + timeout_s
        answers: dict[int, Answer] = {}
        calls = ((request, end - time.monotonic(), partial(answers.__setitem__, i)) for i, request in enumerate(requests))
        connection.wait(partial(send_all, connection, calls), timeout_s)
        return [result_or_error(request, answers[i]) for i, request in enumerate(requests)]

    def append(self, key: Text, value: Text, *, timeout: Duration | None = None) -> int:
        """Appends to the value, creating the key if necessary. Returns the new version.

        db.append("log", "one more line\\n")
        """
        return self._run(_requests.append(key, value), timeout)

    def delete(self, key: Text, *, timeout: Duration | None = None) -> None:
        """Deletes the key. A missing key is not an error.

        db.delete("name")
        """
        self._run(_requests.delete(key), timeout)

    def cas(
        self,
        key: Text,
        value: Text,
        *,
        version: int,
        ttl: Duration | None = None,
        keep_ttl: bool = False,
        timeout: Duration | None = None,
    ) -> int:
        """Compare and set: sets the value if the key has this version (0: it is absent). Returns the new version.

        row = db.get("name")
        try:
            db.cas("name", row.value.upper(), version=row.version)
        except shardkv.VersionMismatch as error:
            print("conflict; the current version is", error.version)

        Like put, it removes the key's TTL unless you pass `ttl` or `keep_ttl`.
        """
        return self._run(_requests.cas(key, value, version, ttl, keep_ttl), timeout)

    def ttl(self, key: Text, *, timeout: Duration | None = None) -> float | None:
        """Returns the remaining TTL in seconds, math.inf if the key has no TTL, or None if it does not exist.

        db.put("session", "1", ttl=30)
        db.ttl("session")  # 29.998
        """
        return self._run(_requests.ttl(key), timeout)

    def touch(self, key: Text, ttl: Duration, *, timeout: Duration | None = None) -> int:
        """Makes the key expire `ttl` seconds from now, replacing any earlier TTL. Returns the new version.

        db.touch("session", 30)  # raises NotDone with Code.NOT_FOUND when there is no such key
        """
        return self._run(_requests.touch(key, ttl), timeout)

    def persist(self, key: Text, *, timeout: Duration | None = None) -> int:
        """Removes the key's TTL and returns its version.

        db.persist("session")  # raises NotDone with Code.NOT_FOUND when there is no such key
        """
        return self._run(_requests.persist(key), timeout)

    def txn(self, *steps: Step, request_id: Text | None = None, timeout: Duration | None = None) -> int:
        """Runs a transaction: if all conditions hold, applies all changes atomically. It is fastest when the keys share
        a {tag}. Returns the version of the last row that was put or appended to, which may be 0 (unknown) across
        shards.

        db.txn(
            shardkv.if_value("{7}state", "open"),
            shardkv.then_put("{7}state", "paid"),
            shardkv.then_append("{7}log", "paid;"),
        )

        Raises ConditionFailed if a condition does not hold. Conditions see the rows as they were before the
        transaction. Raises ChangeFailed if a change is impossible, which a retry does not cure.

        With a unique `request_id`, any process can repeat the call for 10 minutes, and it executes only once.
        """
        return self._run(_requests.txn(steps), timeout, _requests.to_request_id(request_id))

    def transact(self, function: Callable[[Transaction], T], *, timeout: Duration | None = None) -> T:
        """Runs function(tx) as a strictly serializable transaction, and returns its result.

        db.transact(lambda tx: tx.put("copy", tx.get("name").value))

        After a conflict the function runs again, so it should have no other side effects. If it raises an exception,
        nothing is written. `timeout` covers all attempts. Raises Conflict if conflicts last that long.
        """
        connection, timeout_s = self._connection, self._seconds(timeout)
        return connection.wait(partial(transact, connection, function, timeout_s), timeout_s)

    @overload
    def transactional(self, function: Callable[..., T], *, timeout: Duration | None = None) -> Callable[..., T]: ...

    @overload
    def transactional(self, *, timeout: Duration | None = None) -> Callable[[Callable[..., T]], Callable[..., T]]: ...

    def transactional(self, function: Callable[..., Any] | None = None, *, timeout: Duration | None = None) -> Any:
        """Decorates a function or method so that each call runs through transact, which supplies the first argument.

        @db.transactional                   # or @db.transactional(timeout=30)
        def double(tx, key):
            tx.put(key, str(2 * int(tx.get(key) or 0)))

        double("score") runs a new transaction, and double(tx, "score") joins the caller's.
        """
        decorator = partial(decorate, self.transact, self._seconds(timeout))
        return decorator if function is None else decorator(function)

    def _run(self, request: Request[T], timeout: Duration | None, request_id: bytes = b"") -> T:
        timeout_s = self._seconds(timeout)
        command, decode = to_command(request, timeout_s), request[-1]
        command.request_id = request_id
        answers: Promise[Answer] = Promise()
        connection = self._connection
        code = connection.start_when_room(command, answers.resolve, timeout_s)
        if code != Code.OK:
            return decode(Answer(_library.NOT_DONE, code, 0, b""))
        return decode(connection.wait(answers.result, timeout_s))  # the library answers by the deadline

    # ---- rows

    def scan(
        self,
        *,
        prefix: Text | None = None,
        start: Text | None = None,
        end: Text | None = None,
        tag: Text | None = None,
        reverse: bool = False,
        consistent: bool = False,
        keys_only: bool = False,
        limit: int = 0,
        cursor: Text | None = None,
        bytes_max: int = 0,
        timeout: Duration | None = None,
    ) -> Scan:
        """Iterates over the rows of all shards in bytewise key order. A row must satisfy all given bounds.

        for row in db.scan(prefix="user:"):
            print(row.key, row.value)
        for row in db.scan(start="a", end="b", reverse=True, limit=10): ...     # from "a" on, before "b"
        for row in db.scan(tag="user1", keys_only=True): ...                    # keys with {user1} in them; values are b""

        `timeout` applies to each row. `cursor` resumes an earlier scan; see Scan.cursor. `bytes_max` limits the read-
        ahead memory (0: 64 MiB). With `consistent`, all rows come from one snapshot of the cluster, which never
        contains part of a transaction.
        """
        options = to_scan_options(
            prefix=prefix, start=start, end=end, tag=tag, reverse=reverse, consistent=consistent, keys_only=keys_only,
            limit=limit, cursor=cursor, bytes_max=bytes_max,
        )
        timeout_s = self._seconds(timeout)
        return Scan(self._connection, self, options, timeout_s)

    def watch(
        self,
        key: Text | None = None,
        *,
        prefix: Text | None = None,
        tag: Text | None = None,
        token: Text | None = None,
        bytes_max: int = 0,
        outage_timeout: Duration | None = None,
        timeout: Duration | None = None,
    ) -> Watch:
        """Watches a key, a prefix, a {tag}, or all keys. Delivers each change once, in order for each key.

        for change in db.watch(prefix="user:"):     # waits indefinitely for the next change
            print(change.kind, change.key, change.value)

        The watch starts now, or resumes after `token`; see Watch.token. `timeout` applies only to opening the watch.
        `bytes_max` limits the memory for unread changes (0: 16 MiB).

        The watch survives outages, and reports each with an OutageWarning. With `outage_timeout`, it raises NotDone
        after an outage of that length instead, and remains usable. See also Watch.outage.
        """
        options = to_watch_options(key, prefix, tag, token, bytes_max)
        timeout_s = self._seconds(timeout)
        reporter, connection = OutageReporter(outage_timeout), self._connection
        news = None if current_hub() is None else Event()
        return connection.wait(in_background(Watch, connection, self, options, timeout_s, reporter, news).result, timeout_s)

    def count(
        self,
        *,
        prefix: Text | None = None,
        start: Text | None = None,
        end: Text | None = None,
        tag: Text | None = None,
        consistent: bool = False,
        timeout: Duration | None = None,
    ) -> int:
        """Counts the keys that scan would return. It reads every such key, but no values."""
        with self.scan(
            prefix=prefix, start=start, end=end, tag=tag, consistent=consistent, keys_only=True, timeout=timeout,
        ) as rows:
            return sum(1 for _ in rows)

    def delete_prefix(self, prefix: Text, *, progress: Progress | None = None, timeout: Duration | None = None) -> int:
        """Deletes the keys with a non-empty prefix, and returns their number. See delete_range."""
        return self.delete_range(prefix=to_key(prefix, "prefix"), progress=progress, timeout=timeout)

    def delete_range(
        self,
        start: Text | None = None,
        end: Text | None = None,
        *,
        prefix: Text | None = None,
        unbounded: bool = False,
        dry_run: bool = False,
        skip_count: bool = False,
        batch_keys: int = 0,
        progress: Progress | None = None,
        timeout: Duration | None = None,
    ) -> int:
        """Deletes the keys from `start` up to but excluding `end`, and returns their number.

        It needs a prefix, both ends, or `unbounded`. It works in batches, is not atomic, and calls progress(total)
        after each batch. `timeout` applies to each request. After Incomplete, call it again to delete the rest.
        With `dry_run`, it only counts the keys. `batch_keys` is the size of a batch, up to 4096 (0: automatic).
        With `skip_count`, an ordered prefix takes constant time per shard, and the result is a lower bound.
        """
        timeout_s = self._seconds(timeout)
        options = to_deletion_options(unbounded, dry_run, batch_keys, timeout_s, prefix=prefix, start=start, end=end)
        options.skip_count = bool(skip_count)
        with contextlib.closing(Deletion(self._connection, options)) as deletion:
            while not deletion.totals.finished:
                if deletion.connection.wait(partial(run_slice, deletion.step), timeout_s) and progress is not None:
                    progress(deletion.totals.deleted)
            return int(deletion.totals.deleted)

    # ---- locks and leader election

    def lock(self, name: Text, *, ttl: Duration = 10, wait: Duration | None = None, value: Text = b"") -> Lock:
        """Returns a distributed lock, which a with block acquires and releases. It is renewed automatically.

        with db.lock("report") as lock:
            db.txn(lock.guard, shardkv.then_put("report", "done"))

        `ttl` is how long the lock outlives a crashed holder. `wait` limits the wait for another holder (0: try once).
        """
        return Lock(lambda: self._connection, name, value, ttl, wait)

    def campaign(self, name: Text, value: Text, *, ttl: Duration = 10, wait: Duration | None = None) -> Lock:
        """Returns a lock whose holder is the leader of an election. Other clients read `value` with leader or observe.

        with db.campaign("scheduler", "host1:8080") as leadership:
            while not leadership.wait_lost(timeout=1):
                schedule_jobs()
        """
        return self.lock(name, ttl=ttl, wait=wait, value=value)

    def leader(self, name: Text, *, timeout: Duration | None = None) -> Leader | None:
        """Returns the leader of an election or the holder of a lock, or None."""
        name = to_key(name, "name")
        connection, timeout_s = self._connection, self._seconds(timeout)
        return connection.wait(in_background(read_leader, connection, name, timeout_s).result, timeout_s)

    def observe(self, name: Text, *, timeout: Duration | None = None) -> Iterator[Leader | None]:
        """Yields the current leader or None, then each change, until the client closes."""
        name = to_key(name, "name")
        connection, timeout_s = self._connection, self._seconds(timeout)
        observer = connection.wait(in_background(Observer, connection, name, timeout_s).result, timeout_s)
        with contextlib.closing(observer):
            while not connection.closing:
                yield from run_slice(observer.step)

    # ---- its end

    def close(self) -> None:
        """Closes the client after the commands in flight finish or time out. Later commands raise NotDone."""
        connection = self._connector.abandon()
        if connection is not None:
            connection.wait_closed()

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def __del__(self) -> None:
        connection = self._connector.current if hasattr(self, "_connector") else None
        if connection is not None and connection.is_open:
            connection.abandon()  # first, as a warning may be made an error
            warnings.warn("a shardkv client was not closed: use it in a with block", ResourceWarning, source=self)


def connect(
    controllers: str | None = None,
    *,
    cluster: str | None = None,
    timeout: Duration = 10.0,
    open_timeout: Duration = 5.0,
    outstanding_max: int = 0,
    outstanding_bytes_max: int = 0,
    tls_ca_file: Path | None = None,
    tls_certificate_file: Path | None = None,
    tls_key_file: Path | None = None,
    token: str | None = None,
    token_file: Path | None = None,
    reads: str = "auto",
) -> Client:
    """Connects to the cluster with these controllers, "host:port,host:port,...".

    with shardkv.connect("127.0.0.1:7001", timeout=2.5) as db:
        db.put("name", "value")

    Addresses, TLS files and the token that you omit come from the SHARDKV_* variables or shardctl's profile; see
    docs/reference/connection-settings.md. With no settings, it connects to a local node.

    Every server checks the name in `cluster`.
    `timeout` applies to each command and `open_timeout` to connecting, both in seconds. `outstanding_max` (0: 4096) and
    `outstanding_bytes_max` (0: 64 MiB) limit the commands in flight; further commands wait.
    `reads` selects the replicas that serve linearizable gets: "auto", "leader" or "followers".

    The three TLS files are in PEM format. To authenticate, pass the output of 'shardctl user token' as `token` or in
    `token_file`. Without a token, the certificate identifies the user. Tokens are sent over TLS only.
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
        reads,
    )
    return Client(options, timeout, to_login(token, token_file))
