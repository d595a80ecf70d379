"""Disk space comes back on all three replicas, and a small disk stops no server.

    disk_space_test.py BIN_DIR LIBRARY CASE

The FullDisk cases mount small disks in a namespace of their own, and exit with 77 if they cannot.
"""
from __future__ import annotations

import contextlib
import hashlib
import importlib
import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
BIN_DIR, LIBRARY, CASE = os.path.abspath(sys.argv[1]), os.path.abspath(sys.argv[2]), sys.argv[3]
sys.dont_write_bytecode = True
sys.path[:0] = [str(ROOT / "client/python"), str(ROOT / "tests/support/python")]
os.environ["SHARDKV_LIBRARY"] = LIBRARY
shardkv = importlib.import_module("shardkv")
support = importlib.import_module("cluster")

MB = 1_000_000
SMALL, LARGE = 2000, 50_000  # bytes of a value in an SST file, and in a blob file
REPLICAS = (1, 2, 3)
PATIENCE_S = 240


class Group(support.Cluster):
    def __init__(self, disk_mb: int = 0) -> None:
        super().__init__(BIN_DIR, metrics=True, disk_bytes=disk_mb * MB)

    def __exit__(self, *error: object) -> None:
        if any(error):
            print(self.sizes(), *(server.log()[-2500:] for server in self.data_servers()), sep="\n")
        super().__exit__()

    def restart(self) -> None:
        """A clean shutdown also writes all rows to the store's files."""
        for server in self.data_servers():
            assert server.stop(timeout=PATIENCE_S) == 0
            server.start()
            self.wait(lambda address=server.address: self.ctl("health", address).returncode == 0, "the replica is healthy")

    def sizes(self) -> list[int]:
        def size(path: Path) -> int:
            with contextlib.suppress(FileNotFoundError):
                return path.stat().st_size if path.suffix in (".sst", ".blob") else 0
            return 0

        return [sum(map(size, server.data.glob("state/*"))) for server in self.data_servers()]

    def counter(self, name: str) -> float:
        """The sum over the replicas."""
        return sum(server.metric(f"{name}_total", PATIENCE_S) for server in self.data_servers())

    def wait(self, condition: Callable[[], bool], what: str) -> None:
        def is_met() -> bool:
            met = condition()
            assert all(server.is_running() for server in self.servers()), "a server has exited"
            return met

        support.wait_until(is_met, what, PATIENCE_S, pause=0.1)

    def await_size(self, limit: float) -> None:
        self.wait(lambda: max(self.sizes()) < limit, f"each store is smaller than {limit} bytes")

    def await_replication(self) -> None:
        def applied() -> set[int]:
            return {replica.get("applied") for replica in json.loads(self.ctl("status", "--json").stdout)["groups"][0]["replicas"]}

        self.wait(lambda: len(applied()) == 1, "all replicas have applied the log")

    def compact(self) -> dict:
        self.await_replication()
        result = self.ctl("compact", "--json")
        assert result.returncode == 0, result
        return json.loads(result.stdout)


@contextlib.contextmanager
def running(disk_mb: int = 0) -> Iterator[tuple[Group, shardkv.Client]]:
    with Group(disk_mb) as group, shardkv.connect(group.controllers, cluster=support.CLUSTER, timeout=60) as db:
        yield group, db


def value_of(key: str, size: int) -> bytes:
    return hashlib.shake_128(key.encode()).digest(size)


def batches(name: str, megabytes: int, size: int) -> list[list[str]]:
    """Each batch is in one shard, and its keys interleave with those of the other batches."""
    return [[f"{{{batch % 8}}}{i}/{name}/{batch}" for i in range(MB // 5 // size)] for batch in range(5 * megabytes)]


def put(db: shardkv.Client, rows: list[list[str]], size: int, **more: float) -> None:
    for keys in rows:
        db.txn(*[shardkv.then_put(key, value_of(key, size), **more) for key in keys])


def delete(db: shardkv.Client, rows: list[list[str]]) -> None:
    for keys in rows:
        db.txn(*map(shardkv.then_delete, keys))


def check(db: shardkv.Client, rows: list[list[str]], size: int) -> None:
    found = {row.key.decode(): row.value for row in db.scan()}
    assert all(found[key] == value_of(key, size) for keys in rows for key in keys)


def halves(rows: list[list[str]]) -> tuple[list[list[str]], list[list[str]]]:
    return [keys[::2] for keys in rows], [keys[1::2] for keys in rows]


def refresh_leases(db: shardkv.Client) -> None:
    """Leaves 6 MB of stale expiry index entries behind one valid entry."""
    db.put("{lease}", "first", ttl=3600)
    keys = ["{lease}" + value_of(str(i), 1000).hex() for i in range(100)]
    for day in range(1, 31):
        put(db, [keys], 1, ttl=day * 86400)
        put(db, [keys], 1)


def compact() -> None:
    with running() as (group, db):
        small, large = batches("small", 4, SMALL), batches("large", 6, LARGE)
        put(db, small, SMALL)
        put(db, large, LARGE)
        group.compact()
        assert min(group.sizes()) > 10 * MB
        kept, deleted = halves(large)
        put(db, small, 1)
        delete(db, deleted)
        refresh_leases(db)
        report = group.compact()
        assert sorted(replica["replica"] for replica in report["replicas"]) == list(REPLICAS), report
        assert all(3 * MB < replica["bytes_after"] < 4 * MB for replica in report["replicas"]), report
        assert report["freed_bytes"] == sum(r["bytes_before"] - r["bytes_after"] for r in report["replicas"]) > 0, report
        group.await_size(4 * MB)
        check(db, kept, LARGE)
        check(db, small, 1)

        assert group.ctl("compact", "7").returncode == 4
        assert group.ctl("compact", "seven").returncode == 2
        group.kill(3)
        result = group.ctl("compact", "1", "--timeout=3s")
        assert result.returncode == 1 and "2 of 3" in result.stdout and "replica 3" in result.stderr, result


def full_disk(size: int, disk_mb: int) -> None:
    if "DISK_SPACE_TEST_INSIDE" not in os.environ:
        if subprocess.run(["unshare", "-rm", "true"], check=False).returncode != 0:
            print("SKIP: cannot create a mount namespace")
            sys.exit(77)
        os.execvpe("unshare", ["unshare", "-rm", sys.executable, *sys.argv], os.environ | {"DISK_SPACE_TEST_INSIDE": "1"})

    def try_put(keys: list[str]) -> bool:
        """False: it was refused for lack of space."""
        for _ in range(PATIENCE_S):
            try:
                db.txn(*[shardkv.then_put(key, value_of(key, size)) for key in keys], timeout=1)
                return True
            except (shardkv.NotDone, shardkv.Unknown) as error:
                if error.code == shardkv.Code.NO_SPACE:
                    return False
                group.wait(lambda: True, "")
        raise AssertionError("a put was neither done nor refused")

    with running(disk_mb) as (group, db):
        rows, stored = batches("first", disk_mb, size), 0
        for stored, keys in enumerate(rows):
            if stored < len(rows) * 0.6:
                group.wait(lambda keys=keys: try_put(keys), "most of the disk is used")
            elif not try_put(keys):
                break
        print(f"puts were refused after {stored // 5} of {disk_mb} MB")
        kept, deleted = halves(rows[:stored])
        delete(db, deleted)
        group.await_size(stored / 5 * MB * 0.65)
        for keys in batches("second", disk_mb // 8, size):
            group.wait(lambda keys=keys: try_put(keys), "puts are accepted again")
        group.await_replication()
        check(db, kept, size)


def idle() -> None:
    """Nothing is written after each kind of change."""
    with running() as (group, db):
        deleted, overwritten = batches("deleted", 8, SMALL), batches("overwritten", 8, SMALL)
        large = batches("large", 16, LARGE)
        kept, expiring = halves(large)
        put(db, large, LARGE)
        group.compact()
        put(db, deleted + overwritten, SMALL)
        group.compact()
        assert min(group.sizes()) > 32 * MB
        delete(db, deleted)
        group.await_size(25 * MB)
        put(db, overwritten, 1)
        group.await_size(17 * MB)
        put(db, expiring, LARGE, ttl=1)
        group.await_size(9 * MB)
        refresh_leases(db)
        group.wait(lambda: group.counter("expiry_stale_dropped") >= 3 * 2900, "the stale index entries are dropped")
        check(db, kept, LARGE)


def restart() -> None:
    with running() as (group, db):
        rows = batches("rows", 16, SMALL)
        put(db, rows, SMALL)
        group.compact()
        put(db, rows, 1)
        group.await_replication()
        group.restart()
        group.await_size(1 * MB)
        check(db, rows, 1)


def queue() -> None:
    """The tombstones are in SST files, and the queue keeps being consumed."""
    with running() as (group, db):
        rows = [[f"{{q}}/{batch:03}{i:03}" for i in range(1000)] for batch in range(101)]
        put(db, rows, 1, ttl=3600)
        delete(db, rows[:50] + rows[51:])
        group.restart()
        for backward, keys in ((False, rows[50][:500]), (True, rows[50][:499:-1])):
            list(db.scan(prefix="{q}/", limit=1, reverse=backward))
            before = group.counter("scan_skipped")
            for key in keys:
                assert [row.key.decode() for row in db.scan(prefix="{q}/", limit=1, reverse=backward)] == [key]
                db.delete(key)
            skipped = (group.counter("scan_skipped") - before) / len(keys)
            print(f"{skipped:.0f} entries skipped for each item")
            assert 0 < skipped < 2000


{
    "Compact": compact,
    "FullDisk": lambda: full_disk(SMALL, 64),
    "FullDiskBlobs": lambda: full_disk(LARGE, 200),
    "Idle": idle,
    "Restart": restart,
    "Queue": queue,
}[CASE]()
