"""Uses every blocking feature from greenlets. Usage: green_user.py gevent|eventlet before|after REPLICA_PID...

"before" patches before the package is imported, and "after" once a client has been used.
"""
import os
import signal
import sys
import threading
from collections.abc import Callable
from importlib import import_module
from typing import Any

LIBRARY, ORDER, *REPLICAS = sys.argv[1:]
green = import_module(LIBRARY)
patch = import_module("gevent.monkey").patch_all if LIBRARY == "gevent" else green.monkey_patch
if ORDER == "before":
    patch()
shardkv = import_module("shardkv")
db = shardkv.connect(timeout=600, open_timeout=60, outstanding_max=8)
db.delete_range(unbounded=True)
db.transact(lambda tx: tx.put("row", "1"))
early_watch = db.watch("put")
if ORDER == "after":
    patch()


def join(greenlet: Any) -> Any:
    return greenlet.get() if LIBRARY == "gevent" else greenlet.wait()


def signal_replicas(number: int) -> None:
    for replica in REPLICAS:
        os.kill(int(replica), number)


def forbid_waiting(name: str) -> None:
    """Even a short wait in this C function would stall all greenlets."""
    function = getattr(db._connection.library, name)

    def checked(pointer: object, wait_ms: int, *arguments: object) -> object:
        assert wait_ms == 0 or threading.get_native_id() != os.getpid(), name
        return function(pointer, wait_ms, *arguments)

    setattr(db._connection.library, name, checked)


def double(tx: Any) -> None:
    tx.put("power", str(2 * int(tx.get("power") or 1)))


def hold_lock() -> bool:
    with db.lock("lock", ttl=60) as lock:
        return not lock.wait_lost(0.01)


def use_new_client() -> bool:
    with shardkv.connect(timeout=600, open_timeout=60) as other:
        return bool(other.exists("row"))


CALLS: list[Callable[[], object]] = [
    lambda: next(early_watch).value == b"x",
    lambda: db.put("put", "x"),
    lambda: db.get_many(["row"])[0],
    lambda: db.snapshot(["row", "none"])[0],
    lambda: len(db.put_many({f"many{i}": "x" for i in range(20)})) == 20,
    lambda: db.batch().incr("batch").run() == [1],
    lambda: db.count(prefix="row") == 1,
    lambda: db.count(prefix="row", consistent=True) == 1,
    lambda: db.delete_prefix("none") == 0,
    lambda: db.watch("none").next(0.01) is None,
    lambda: db.leader("none") is None,
    lambda: next(db.observe("none")) is None,
    *[lambda: db.transact(double) is None] * 8,
    *[hold_lock] * 2,
    use_new_client,
]


def check_calls_yield() -> None:
    """The servers resume only if every call lets this greenlet run."""
    signal_replicas(signal.SIGSTOP)
    try:
        greenlets = [green.spawn(call) for call in CALLS]
        green.sleep(0.05)
    finally:
        signal_replicas(signal.SIGCONT)
    results = [join(greenlet) for greenlet in greenlets]
    assert all(results), results
    assert int(db.get("power")) == 2**8


def check_timeout_aborts() -> None:
    with green.Timeout(0.05, False):
        db.transact(lambda tx: (tx.put("aborted", "x"), next(early_watch)))
    assert db.get("aborted") is None


def check_many_waiters_share_one_pipe() -> None:
    before = len(os.listdir("/proc/self/fd"))
    greenlets = [green.spawn(list, early_watch) for _ in range(200)]
    green.sleep(0.01)
    assert len(os.listdir("/proc/self/fd")) < before + 20
    db.close()
    assert not any(map(join, greenlets))


for call in ("scan_next", "watch_next", "deletion_step", "observer_next", "lock_wait", "lock_wait_lost", "lock_release"):
    forbid_waiting("skv_" + call)
check_calls_yield()
check_timeout_aborts()
check_many_waiters_share_one_pipe()
print("passed")
