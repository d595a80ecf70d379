"""Interactive transactions: the `tx` argument, the retry loops and the decorator."""
from __future__ import annotations

import functools
import inspect
from collections.abc import Awaitable, Callable, Coroutine, Generator, Iterable
from typing import Any, Generic, TypeVar

from ._connection import Connection
from ._errors import Code
from ._events import Promise
from ._library import ScanOptions
from ._scan import to_scan_options
from ._tx_runner import TxRunner, Work, attempt_ended
from ._txn import PUT, Step, then_append, then_delete, then_incr, then_put
from ._words import Duration, Row, Text, to_keys

T = TypeVar("T")
Written = TypeVar("Written")
Rows = TypeVar("Rows")


class Buffered:
    """The result of a write in an AsyncTransaction. Awaiting it is optional."""

    def __await__(self) -> Generator[Any, None, None]:
        yield from ()


class _Attempt(Generic[Written, Rows]):
    _written: Written

    def __init__(self, runner: TxRunner) -> None:
        runner.check_open()
        self._runner = runner
        self._number = runner.attempt
        self._ended = False

    def scan(
        self,
        *,
        prefix: Text | None = None,
        start: Text | None = None,
        end: Text | None = None,
        tag: Text | None = None,
        reverse: bool = False,
        keys_only: bool = False,
        limit: int = 0,
    ) -> Rows:
        """Returns the rows of a range as a list. The options are those of Client.scan."""
        options = to_scan_options(
            prefix=prefix, start=start, end=end, tag=tag, reverse=reverse, keys_only=keys_only, limit=limit,
        )
        return self._scan(options)

    def put(self, key: Text, value: Text, *, ttl: Duration | None = None, keep_ttl: bool = False) -> Written:
        """Sets the value at the commit. The TTL options are those of Client.put."""
        return self._add(then_put(key, value, ttl=ttl, keep_ttl=keep_ttl))

    def append(self, key: Text, value: Text) -> Written:
        """Appends to the value at the commit. It does not read the key, so it causes no conflict."""
        return self._add(then_append(key, value))

    def delete(self, key: Text) -> Written:
        """Deletes the key at the commit. A missing key is not an error."""
        return self._add(then_delete(key))

    def incr(self, key: Text, delta: int = 1, *, ttl: Duration | None = None, keep_ttl: bool = False) -> Written:
        """Adds to a counter at the commit. It does not read the key; call get for the new value."""
        return self._add(then_incr(key, delta, ttl=ttl, keep_ttl=keep_ttl))

    def require(self, condition: Step) -> Written:
        """Adds a condition on the stored data, such as lock.guard. If it is false, the commit raises ConditionFailed."""
        if not isinstance(condition, Step) or condition.packed[0] >= PUT:
            raise TypeError("require takes a condition: if_version, if_value, if_present, if_absent or a lock's guard")
        return self._add(condition)

    def _add(self, step: Step) -> Written:
        self._submit(self._runner.add_step(step), None)
        return self._written

    def _submit(self, work: Work[T], promise: Promise[T] | None) -> None:
        if self._ended:
            raise attempt_ended()
        self._runner.submit(self._number, work, promise)

    def _request(self, work: Work[T]) -> Promise[T]:
        promise: Promise[T] = Promise()
        self._submit(work, promise)
        return promise

    def _scan(self, options: ScanOptions) -> Rows:
        raise NotImplementedError

    def _finish(self, *, commit: bool) -> Promise[bool]:
        """Promises whether to run the function again."""
        retry: Promise[bool] = Promise()
        self._ended = True
        if commit or self._runner.failure != Code.OK:
            self._runner.submit(self._number, self._runner.finish(commit), retry)
        else:  # the function's own error need not wait for reads in flight
            retry.resolve(False)
        return retry


class Transaction(_Attempt[None, list[Row]]):
    """One attempt of a transaction; see Client.transact. Reads see one consistent state and the attempt's own writes."""

    _written = None

    def get(self, key: Text) -> Row | None:
        """Returns the row, or None if the key does not exist. A row that this attempt has written has version 0."""
        return self.get_many([key])[0]

    def get_many(self, keys: Iterable[Text]) -> list[Row | None]:
        """Reads several keys concurrently, and returns a row or None for each."""
        return self._request(self._runner.get_many(to_keys(keys))).result()

    def _scan(self, options: ScanOptions) -> list[Row]:
        return self._request(self._runner.scan(options)).result()


class AsyncTransaction(_Attempt[Buffered, Coroutine[Any, Any, list[Row]]]):
    """The Transaction of an AsyncClient. Await its reads. Its writes are buffered, and need no await."""

    _written = Buffered()

    async def get(self, key: Text) -> Row | None:
        """See Transaction.get."""
        return (await self.get_many([key]))[0]

    async def get_many(self, keys: Iterable[Text]) -> list[Row | None]:
        """See Transaction.get_many."""
        return await self._request(self._runner.get_many(to_keys(keys)))

    async def _scan(self, options: ScanOptions) -> list[Row]:
        return await self._request(self._runner.scan(options))


def _check_ran(value: object) -> None:
    """Rejects a function whose body would run only after the commit."""
    if inspect.iscoroutine(value):
        value.close()
        raise TypeError("the transaction's function returned a coroutine; await it, with a client from connect_async")
    if inspect.isasyncgen(value) or (inspect.isgenerator(value) and value.gi_code.co_name != "<genexpr>"):
        raise TypeError("a transaction's function cannot be a generator; return a list instead")


def transact(connection: Connection, function: Callable[[Transaction], T], timeout_s: float) -> T:
    runner = TxRunner(connection, timeout_s)
    try:
        runner.start()
        while True:  # the library stops retrying at the deadline
            tx = Transaction(runner)
            try:
                value = function(tx)
                _check_ran(value)
            except Exception:
                if not tx._finish(commit=False).result():
                    raise
            else:
                if not tx._finish(commit=True).result():
                    return value
            finally:
                tx._ended = True
    finally:
        runner.abandon()


async def transact_async(connection: Connection, function: Callable[[AsyncTransaction], Awaitable[T]], timeout_s: float) -> T:
    runner = TxRunner(connection, timeout_s)
    try:
        runner.start()
        while True:
            tx = AsyncTransaction(runner)
            try:
                call = function(tx)
                if not inspect.isawaitable(call):
                    raise TypeError("an asyncio client needs an 'async def' function for a transaction")
                value: T = await call
                _check_ran(value)
            except Exception:
                if not await tx._finish(commit=False):
                    raise
            else:
                if not await tx._finish(commit=True):
                    return value
            finally:
                tx._ended = True
    finally:
        runner.abandon()


def decorate(run: Callable[..., Any], timeout: Duration | None, function: Callable[..., Any]) -> Callable[..., Any]:
    """Implements `transactional` with `run`, a client's transact method."""
    if not callable(function):
        raise TypeError(f"transactional takes a function, not {type(function).__name__}; pass a timeout as timeout=")
    signature = inspect.signature(function)
    parameters = list(signature.parameters.values())
    position = 1 if parameters and parameters[0].name in ("self", "cls") else 0
    if position == len(parameters):
        raise TypeError("a transactional function takes the transaction as its first parameter")
    name = parameters[position].name
    if parameters[position].kind != inspect.Parameter.VAR_POSITIONAL:
        del parameters[position]

    def call(*args: Any, **kwargs: Any) -> Any:
        if isinstance(args[position] if position < len(args) else kwargs.get(name), _Attempt):
            return function(*args, **kwargs)
        return run(lambda tx: function(*args[:position], tx, *args[position:], **kwargs), timeout=timeout)

    async def call_async(*args: Any, **kwargs: Any) -> Any:
        return await call(*args, **kwargs)

    wrapper = functools.wraps(function)(call_async if inspect.iscoroutinefunction(run) else call)
    vars(wrapper)["__signature__"] = signature.replace(parameters=parameters)  # frameworks bind arguments by it
    return wrapper
