"""Exceptions and result codes."""
from __future__ import annotations

import enum


class Code(enum.IntEnum):
    """Result codes, with the same numbers as in shardkv.h."""

    OK = 0
    INVALID = 1
    TOO_LARGE = 2
    NOT_FOUND = 3
    BUSY = 5
    TIMEOUT = 6
    CANCELED = 7
    UNAVAILABLE = 8
    SHUTDOWN = 9
    IO = 10
    NO_SPACE = 11
    UNSUPPORTED = 14
    DENIED = 15
    SLOW_DOWN = 16
    SNAPSHOT_LOST = 17
    WRONG_CLUSTER = 24
    SESSION_EXPIRED = 30
    VERSION_MISMATCH = 40
    NOT_INTEGER = 41
    OVERFLOW = 42
    CONFLICT = 43

    @classmethod
    def _missing_(cls, value: object) -> Code:
        return cls.UNAVAILABLE  # of a later library


# Why a command was not done, and what helps.
REASONS = {
    Code.INVALID: "the servers rejected the request as malformed: check that their version is compatible",
    Code.NOT_FOUND: "there is no such key",
    Code.TOO_LARGE: "the value would have more than 8 MiB: spread it over several keys",
    Code.BUSY: "too many requests are in flight: try again later, or use a longer timeout",
    Code.TIMEOUT: "the request timed out before it could run: try again, or use a longer timeout",
    Code.UNAVAILABLE: "no leader could be reached, or the key's shard has no owner: try again, and check "
    "'shardctl health'",
    Code.SHUTDOWN: "this client is closed: connect again",
    Code.IO: "a file could not be read: check the paths of the TLS files",
    Code.NO_SPACE: "the disk of the key's group is full: free some space, then try again",
    Code.UNSUPPORTED: "the servers' version does not support this request: upgrade them (shardctl upgrade finish), or use their libshardkv",
    Code.DENIED: "the user lacks permission, which an administrator can grant with 'shardctl role'; or a storage "
    "quota is full: see 'shardctl quota list'",
    Code.SLOW_DOWN: "a rate limit quota was exceeded: send fewer requests, or use a longer timeout; see "
    "'shardctl quota list'",
    Code.SNAPSHOT_LOST: "the servers no longer have the snapshot of this scan: start the scan again",
    Code.WRONG_CLUSTER: "the servers belong to another cluster: check the addresses and cluster=",
    Code.SESSION_EXPIRED: "the client's session has expired: try again",
    Code.NOT_INTEGER: "the value is not a signed 64-bit decimal integer: put a number, or use another key",
    Code.OVERFLOW: "the result would not fit into a signed 64-bit integer",
    Code.CONFLICT: "other clients changed the keys that it read: try again, or use a longer timeout",
}


class ShardkvError(Exception):
    """Base class of cluster and library errors. Invalid arguments raise TypeError or ValueError instead."""


class LibraryError(ShardkvError):
    """libshardkv is missing or too old. The message names the path that was tried."""


class NotDone(ShardkvError):
    """The command was not executed and never will be, so a retry is safe. `code` gives the reason.

    try:
        db.put("name", "value")
    except shardkv.NotDone as error:
        if error.code == shardkv.Code.NO_SPACE: ...
    """

    def __init__(self, text: str, code: int = Code.UNAVAILABLE) -> None:
        super().__init__(text, code)
        self.code = Code(code)

    def __str__(self) -> str:
        return str(self.args[0])


class VersionMismatch(NotDone):
    """cas found a different version and changed nothing. `version` is the current version (0: no such key)."""

    def __init__(self, text: str, version: int) -> None:
        super().__init__(text, Code.VERSION_MISMATCH)
        self.args = (text, version)  # what pickle calls this with
        self.version = version


class StepFailed(NotDone):
    """The transaction changed nothing. `step` is the zero-based index of the step that failed."""

    def __init__(self, text: str, step: int, code: int = Code.VERSION_MISMATCH) -> None:
        super().__init__(text, code)
        self.args = (text, step, code)  # what pickle calls this with
        self.step = step


class ConditionFailed(StepFailed):
    """A condition of the transaction was false."""


class ChangeFailed(StepFailed):
    """A change of the transaction is impossible: `code` is NOT_INTEGER, OVERFLOW or TOO_LARGE. A retry does not help."""


class Conflict(NotDone):
    """An interactive transaction conflicted with other writes until its timeout. It changed nothing."""

    def __init__(self, text: str, code: int = Code.CONFLICT) -> None:
        super().__init__(text, code)


class Unknown(ShardkvError):
    """The command may have been executed, or may be executed later. Read the key before you repeat an append.

    try:
        db.append("log", "line\\n")
    except shardkv.Unknown:
        ...  # check whether the line was appended
    """

    def __init__(self, text: str, code: int = Code.TIMEOUT) -> None:
        super().__init__(text, code)
        self.code = Code(code)

    def __str__(self) -> str:
        return str(self.args[0])


class Incomplete(ShardkvError):
    """put_many or a range deletion failed partway: it changed `done` keys, and may have changed `unknown` more.

    For put_many, `errors` maps each key that was not certainly written to its NotDone or Unknown.
    """

    def __init__(
        self, text: str, code: int, done: int, unknown: int, errors: dict[bytes, NotDone | Unknown] | None = None
    ) -> None:
        super().__init__(text, code, done, unknown)
        self.code = Code(code)
        self.done = done
        self.unknown = unknown
        self.errors = errors or {}

    def __str__(self) -> str:
        return str(self.args[0])


class LockBusy(NotDone):
    """The lock had another holder throughout the wait."""


class LockLost(ShardkvError):
    """The lock was lost before its release, so another client may have held it meanwhile."""


class OutageWarning(RuntimeWarning):
    """A watch cannot reach the servers of some of its keys. It resumes automatically."""
