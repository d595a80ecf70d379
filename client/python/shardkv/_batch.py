"""Batches: independent commands that run concurrently."""
from __future__ import annotations

from collections.abc import Callable
from typing import Any, Generic, Self, TypeVar

from . import _requests
from ._errors import NotDone, Unknown
from ._requests import Request
from ._words import Answer, Duration, Text, to_count, to_key, to_value

Results = TypeVar("Results")


def result_or_error(request: Request[Any], answer: Answer) -> Any:
    try:
        return request[-1](answer)
    except (NotDone, Unknown) as error:
        return error.with_traceback(None)


class Batch(Generic[Results]):
    """The builder that Client.batch returns. Each method adds the client's command of the same name."""

    def __init__(self, run: Callable[[list[Request[Any]], Duration | None], Results]) -> None:
        self._run = run
        self._requests: list[Request[Any]] = []

    def _add(self, request: Request[Any]) -> Self:
        self._requests.append(request)
        return self

    def get(self, key: Text, *, with_ttl: bool = False) -> Self:
        return self._add(_requests.get(key, with_ttl))

    def put(self, key: Text, value: Text, *, ttl: Duration | None = None, keep_ttl: bool = False) -> Self:
        return self._add(_requests.put(to_key(key), to_value(value), ttl, keep_ttl))

    def cas(self, key: Text, value: Text, *, version: int, ttl: Duration | None = None, keep_ttl: bool = False) -> Self:
        return self._add(_requests.cas(to_key(key), value, to_count("version", version), ttl, keep_ttl))

    def incr(self, key: Text, delta: int = 1, *, ttl: Duration | None = None, keep_ttl: bool = False) -> Self:
        return self._add(_requests.incr(to_key(key), delta, ttl, keep_ttl))

    def append(self, key: Text, value: Text) -> Self:
        return self._add(_requests.append(to_key(key), to_value(value)))

    def delete(self, key: Text) -> Self:
        return self._add(_requests.delete(to_key(key)))

    def touch(self, key: Text, ttl: Duration) -> Self:
        return self._add(_requests.touch(to_key(key), ttl))

    def persist(self, key: Text) -> Self:
        return self._add(_requests.persist(to_key(key)))

    def run(self, *, timeout: Duration | None = None) -> Results:
        """Sends the commands and empties the batch. Returns each command's result, or its NotDone or Unknown.

        `timeout` covers the whole batch. With an AsyncClient, await this call.
        """
        requests, self._requests = self._requests, []
        return self._run(requests, timeout)
