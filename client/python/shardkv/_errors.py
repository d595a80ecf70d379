"""How a command can end other than well."""
from __future__ import annotations

import enum


class Code(enum.IntEnum):
    """Why, with the numbers of shardkv.h."""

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

    @classmethod
    def _missing_(cls, value: object) -> Code:
        return cls.UNAVAILABLE  # of a later library


# Why a command was not done, and what helps.
REASONS = {
    Code.INVALID: "the servers refuse it as malformed: are they of another version?",
    Code.NOT_FOUND: "there is no such key",
    Code.TOO_LARGE: "the value would have more than 8 MiB: spread it over several keys",
    Code.BUSY: "too much is under way: try again later, or with a longer timeout",
    Code.TIMEOUT: "it did not get its turn in time: try again, or with a longer timeout",
    Code.UNAVAILABLE: "no leader could be reached, or the key's shard has no owner: try again, and see what "
    "'shardctl health' says",
    Code.SHUTDOWN: "this client is closed: connect again",
    Code.IO: "a file could not be read: check the paths of the TLS files",
    Code.NO_SPACE: "the disk of the key's group is full: make room there, then try again",
    Code.UNSUPPORTED: "the servers speak another version: upgrade them (shardctl upgrade finish), or use their libshardkv",
    Code.DENIED: "this user has no right to it, which an administrator can grant with 'shardctl role'; or a quota of "
    "bytes is full: see 'shardctl quota list'",
    Code.SLOW_DOWN: "a quota of operations a second is used up: ask less often, or with a longer timeout; see "
    "'shardctl quota list'",
    Code.SNAPSHOT_LOST: "the servers no longer have the snapshot of this scan, as after restarts: start the scan again",
    Code.WRONG_CLUSTER: "these are the servers of another cluster: check the addresses and cluster=",
    Code.SESSION_EXPIRED: "the client's session has expired: try again",
}


class ShardkvError(Exception):
    """Whatever goes wrong with the cluster or the library. Wrong arguments are TypeError and ValueError instead."""


class LibraryError(ShardkvError):
    """There is no libshardkv, or one that is too old. The text says where it was looked for."""


class NotDone(ShardkvError):
    """Surely not executed, now or later; so trying again is safe. The text says why and what to do.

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
    """The key has another version than cas expected, and is as it was. `version` is the present one; 0: no such key."""

    def __init__(self, text: str, version: int) -> None:
        super().__init__(text, Code.VERSION_MISMATCH)
        self.args = (text, version)  # what pickle calls this with
        self.version = version


class ConditionFailed(NotDone):
    """Nothing of a transaction was done. `step` is the number of the one that stood in the way, from 0."""

    def __init__(self, text: str, step: int, code: int = Code.VERSION_MISMATCH) -> None:
        super().__init__(text, code)
        self.args = (text, step, code)  # what pickle calls this with
        self.step = step


class Unknown(ShardkvError):
    """It may have been executed, or may yet be. Read the key to see; do not just repeat an append.

    try:
        db.append("log", "line\\n")
    except shardkv.Unknown:
        ...  # look whether the line is there
    """

    def __init__(self, text: str, code: int = Code.TIMEOUT) -> None:
        super().__init__(text, code)
        self.code = Code(code)

    def __str__(self) -> str:
        return str(self.args[0])
