"""Checks under every fault that `healthy` means: each shard is served, and each group could lose a machine.

The evidence comes from a client's own calls to the replicas. The controllers poll, so they have GRACE_S to notice.
"""
from __future__ import annotations

import contextlib
import json
import threading
from collections.abc import Iterator
from typing import Any

from cluster import expect
from workload import Round, now

import shardkv

GRACE_S = 15
KEYS = [f"promise/{number}" for number in range(200)]  # in all shards


def find_flaws(db: shardkv.Client, status: dict[str, Any]) -> set[str]:
    flaws = set()
    try:
        db.put_many(dict.fromkeys(KEYS, ""))
    except (shardkv.Incomplete, shardkv.NotDone, shardkv.Unknown):
        flaws.add("some shard takes no writes")
    for group in [{"id": 0, "replicas": status["controllers"]}, *(group for group in status["groups"] if group["shards"])]:
        hosts = {replica["address"].split(":")[0] for replica in group["replicas"] if replica.get("role") in ("leader", "follower")}
        if len(hosts) < 3:
            flaws.add(f"group {group['id']} has voters only on {sorted(hosts)}")
    return flaws


def claims_health(round_: Round) -> bool:
    report = round_.cluster.ctl("node", "list", "--json")
    return report.code == 0 and json.loads(report.out)["health"] == "healthy"


def watch(round_: Round, stop: threading.Event) -> None:
    since: dict[str, float] = {}  # of each flaw, while the cluster has called itself healthy
    with round_.reporting("the promise of `healthy`"), round_.cluster.connect(timeout=GRACE_S) as db:
        while not stop.wait(2):
            is_healthy = claims_health(round_)
            status = round_.cluster.ctl("status", "--json").out if is_healthy else ""
            flaws = find_flaws(db, json.loads(status)) if '"groups"' in status else set()
            round_.count("healthy reports" if is_healthy else "other reports")
            if flaws and not claims_health(round_):  # a fault began during the check
                flaws = set()
            since = {flaw: since.get(flaw, now()) for flaw in flaws}
            overdue = [flaw for flaw, began in since.items() if now() - began >= GRACE_S]
            expect(not overdue, f"the cluster stays healthy although {overdue}")


@contextlib.contextmanager
def checked(round_: Round) -> Iterator[None]:
    stop = threading.Event()
    thread = threading.Thread(target=watch, args=(round_, stop), daemon=True)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
