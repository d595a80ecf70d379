"""Python client for shardkv.

    import shardkv

    with shardkv.connect("127.0.0.1:7001") as db:
        db.put("name", "value")             # str or bytes; returns the version
        row = db.get("name")                # None when absent; row.value (bytes), row.version, str(row)
        for row in db.scan(prefix="user:"):
            print(row.key, row.value)
        for change in db.watch(prefix="user:"):     # every change from now on
            print(change.kind, change.key, change.value)
        db.txn(shardkv.if_absent("{7}id"), shardkv.then_put("{7}id", "x"), shardkv.then_append("{7}log", "made;"))

    async with shardkv.connect_async("127.0.0.1:7001") as db:
        await asyncio.gather(*(db.put(f"user:{i}", "x") for i in range(10_000)))
        async for change in db.watch(prefix="user:"):
            print(change.kind, change.key, change.value)

A command that returns was executed exactly once. Otherwise it raises NotDone (it was not executed and never will be) or
Unknown (it may have been executed). Invalid arguments raise TypeError or ValueError before anything is sent.
"""
from ._async import AsyncClient, AsyncScan, connect_async
from ._async_watch import AsyncWatch
from ._batch import Batch
from ._client import Client, connect
from ._election import Leader
from ._errors import (
    ChangeFailed,
    Code,
    ConditionFailed,
    Conflict,
    Incomplete,
    LibraryError,
    LockBusy,
    LockLost,
    NotDone,
    OutageWarning,
    ShardkvError,
    Unknown,
    VersionMismatch,
)
from ._lock import AsyncLock, Lock
from ._scan import Scan
from ._transaction import AsyncTransaction, Transaction
from ._txn import if_absent, if_present, if_value, if_version, then_append, then_delete, then_incr, then_put
from ._watch import Change, Watch
from ._words import Row

__all__ = [
    "AsyncClient",
    "AsyncLock",
    "AsyncScan",
    "AsyncTransaction",
    "AsyncWatch",
    "Batch",
    "Change",
    "ChangeFailed",
    "Client",
    "Code",
    "ConditionFailed",
    "Conflict",
    "Incomplete",
    "Leader",
    "LibraryError",
    "Lock",
    "LockBusy",
    "LockLost",
    "NotDone",
    "OutageWarning",
    "Row",
    "Scan",
    "ShardkvError",
    "Transaction",
    "Unknown",
    "VersionMismatch",
    "Watch",
    "connect",
    "connect_async",
    "if_absent",
    "if_present",
    "if_value",
    "if_version",
    "then_append",
    "then_delete",
    "then_incr",
    "then_put",
]
