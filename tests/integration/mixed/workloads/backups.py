"""Backups that finish, crawl or are interrupted, and point-in-time recovery.

Each one is restored into an empty cluster, and the writers' models check the restored rows. That cluster must also
have the users, and a rollback must undo later writes to it.
"""
from __future__ import annotations

import datetime
import json
import math
import random
import shutil
import signal
import subprocess
import time
from pathlib import Path
from typing import Any

from bank import Bank
from cluster import PATIENCE_S, Result, Shardctl, expect, holds_within, scratch_cluster
from etcd_clients import EtcdClients
from readers import image_of_export
from redis_workload import audit_restored
from tenants import Quotas, is_denied
from workload import Image, Round, Workload, now

import shardkv

CLOCK_S = 0.01  # printed times are whole milliseconds


def listed(ctl: Shardctl, place: Path, field: str) -> list[dict[str, Any]]:
    """A list from `backup ls`. It is empty if the backup was stopped before it had written anything."""
    listing = ctl("backup", "ls", place, "--json").out if place.exists() else ""
    entries: list[dict[str, Any]] = json.loads(listing).get(field, []) if listing else []
    return entries


def connect(ctl: Shardctl, user: str) -> shardkv.Client:
    ca = Path(ctl.environment["SHARDKV_TLS_CA"])
    return shardkv.connect(ctl.environment["SHARDKV_CONTROLLERS"], timeout=PATIENCE_S, open_timeout=PATIENCE_S,
                           tls_ca_file=str(ca), tls_certificate_file=str(ca.with_name(f"{user}.pem")),
                           tls_key_file=str(ca.with_name(f"{user}.key")))


def check_users(round_: Round, ctl: Shardctl) -> None:
    with connect(ctl, "tenant") as tenant:
        expect(is_denied(lambda: tenant.get("secret/")) is True, "after a restore the tenant may read secret/")
        expect(is_denied(lambda: tenant.get("tenant/")) is False, "after a restore the tenant may not read tenant/")
    if Quotas.name in round_.workloads:
        expect(Quotas.prefix in ctl.until_done("quota", "list").out, "the quotas were not restored")


def lasting_rows(db: shardkv.Client) -> dict[bytes, tuple[bytes, int]]:
    """Without etcd keyspaces, which every restore renews. EtcdClients checks them after the rollback."""
    return {row.key: (row.value, row.version) for row in db.scan() if row.ttl == math.inf and not row.key.startswith(b"etcd:{")}


def check_rollback(ctl: Shardctl, db: shardkv.Client, place: Path, point: str, *flags: str) -> None:
    """A rollback to the printed point undoes later writes, and writes no other row."""
    before = lasting_rows(db)
    changed, deleted = [key for key in before if not key.startswith(Quotas.prefix.encode())][:2]
    db.txn(shardkv.then_append(changed, "later"), shardkv.then_delete(deleted), shardkv.then_put("later", ""))
    result = ctl("restore", place, f"--until={point}", "--rollback", "--yes", *flags)
    expect(result.code == 0, f"the rollback to {point} of {place} failed: {result}")
    after = lasting_rows(db)
    written = {key for key in before | after if before.get(key) != after.get(key)}
    expect(written == {changed, deleted}, f"after the rollback to {point} these rows differ: {sorted(written)[:5]}")
    expect(all(key in after and after[key][0] == before[key][0] for key in written), f"the rollback did not restore {written}")


def check_restore(round_: Round, source: str, place: Path, began: float, ended: float, *flags: str) -> None:
    """The rows must date from between `began` and `ended`, or from up to the end of the interval that restore prints."""
    with round_.restore_lock, scratch_cluster(round_.cluster, round_.directory / "scratch") as ctl:
        if (key_file := place.with_suffix(".key")).exists():
            ctl.environment = {**ctl.environment, "SHARDKV_BACKUP_KEY_FILE": str(key_file)}
        restore_began = now()
        result = ctl("restore", place, "--json", *flags)
        expect(result.code == 0, f"{source} in {place} cannot be restored: {result}")
        printed = json.loads(result.out)
        point, latest = (printed[field] / 1000 - time.time() + now() for field in ("point_unix_ms", "latest_unix_ms"))
        if printed["journal"]:
            ended = max(ended, latest + CLOCK_S)
            round_.count("points within 10 ms" if latest - point <= CLOCK_S else "points with a wider interval")
        if round_.timed:
            began, ended = max(began, point - CLOCK_S), min(ended, latest + CLOCK_S)
        export = ctl.until_done("export", "--confirm=never").out
        check_users(round_, ctl)
        with connect(ctl, "root") as db:
            check_rollback(ctl, db, place, printed["point"], *(flag for flag in flags if not flag.startswith("--until")))
            for workload in list(round_.workloads.values()):
                workload.check_restored(db, restore_began)
        audit_restored(round_, ctl, window := Image(source, {}, began, ended, True))
        if isinstance(etcd := round_.workloads.get(EtcdClients.name), EtcdClients):
            etcd.audit_restored(ctl, window)
    image = image_of_export(source, export, began, ended, True)
    image.causal = "before the upgrade" not in result.err
    expect(image.causal, f"{source} is not exact: {result}")
    round_.check_image(image)


def check_point(round_: Round, place: Path, point_ms: int) -> None:
    until = datetime.datetime.fromtimestamp(point_ms / 1000, datetime.timezone.utc).isoformat(timespec="milliseconds")
    point = point_ms / 1000 - time.time() + now()
    check_restore(round_, f"restore --until={until}", place, point - CLOCK_S, point + CLOCK_S, f"--until={until}")


class Backups(Workload):
    """A chain of full and incremental backups in one directory, pruned as it grows."""

    name = "backups"
    pause_s = 6
    whole_step_is_active = False

    def set_up(self) -> None:
        self.place = self.round.directory / self.name
        self.newest: str | None = None

    def take(self, rng: random.Random) -> Result:
        return self.ctl("backup", self.place, *(["--full"] if rng.random() < 0.25 else []))

    def new_backup(self) -> bool:
        """Whether the directory has a complete backup that has not been checked yet."""
        complete = [backup["backup"] for backup in listed(self.ctl, self.place, "backups") if backup["complete"]]
        before, self.newest = self.newest, complete[-1] if complete else None
        expect(before is None or before in complete, f"backup {before} has disappeared from {self.place}")
        return self.newest != before

    def step(self, rng: random.Random, thread: int) -> bool:
        with self.active():
            began = now()
            result = self.take(rng)
        ended = now()
        if result.code != 0:
            self.round.tolerate(self.name, result, began)
        created = self.new_backup()
        expect(created == (result.code == 0), f"backup ended with {result}, but a new backup exists: {created}")
        if created:
            self.check(began, ended)
        return created

    def check(self, began: float, ended: float) -> None:
        check_restore(self.round, f"{self.name} {self.newest}", self.place, began, ended)
        for command in (["verify"], ["prune", "--keep=2"]):
            result = self.ctl("backup", command[0], self.place, *command[1:])
            expect(result.code == 0, f"backup {command[0]} {self.place}: {result}")


class SlowBackups(Backups):
    """Full backups that pin their snapshot for several seconds, through flushes, compactions and migrations."""

    name = "slow-backups"

    def take(self, rng: random.Random) -> Result:
        rate = rng.choice([500, 1000, 2000]) if self.round.timed else 2000  # the quick run waits for this backup
        # A backup starts over only after waiting this long for a group that has left and was shut down.
        return self.ctl("backup", self.place, "--full", f"--rate={rate}kB/s", "--timeout=20s")


class InterruptedBackups(Backups):
    """An interrupted backup either completes or leaves nothing to restore, and it does not spoil the next one."""

    name = "aborted-backups"

    def step(self, rng: random.Random, thread: int) -> bool:
        with self.active():
            began = now()
            process = self.ctl.start("backup", self.place, "--full", "--rate=2MB/s")
            holds_within(lambda: process.poll() is not None, rng.uniform(0.1, 2.5))
            process.send_signal(rng.choice([signal.SIGINT, signal.SIGTERM, signal.SIGKILL]))
            result = self.ctl.finish(process)
        ended = now()
        if self.new_backup():
            check_restore(self.round, f"{self.name} {self.newest}", self.place, began, ended)
        else:
            expect(result.code != 0, "an interrupted backup exited with 0, but there is no new backup")
            if self.newest is None and self.place.exists():
                with self.round.restore_lock, scratch_cluster(self.cluster, self.round.directory / "scratch") as ctl:
                    expect(ctl("restore", self.place).code != 0, f"restore accepts the incomplete backup in {self.place}")
        with self.active():
            began = now()
            result = self.ctl("backup", self.place)
        if result.code != 0:
            self.round.tolerate("backup after an interrupted one", result, began)
            return False
        ended = now()
        expect(self.new_backup(), f"backup exited with 0, but {self.place} has no new backup")
        check_restore(self.round, f"the backup after an interrupted one, {self.newest}", self.place, began, ended)
        if rng.random() < 0.5:
            shutil.rmtree(self.place)
            self.newest = None
        return True


class PointInTime(Workload):
    """Runs `backup --follow` for a while, then restores some moments that its journal covers."""

    name = "pitr"
    pause_s = 2
    whole_step_is_active = False

    def set_up(self) -> None:
        self.place = self.round.directory / self.name
        self.follower: subprocess.Popen[bytes] | None = None

    def must_stop(self) -> bool:
        return self.round.lull or self.round.watchers_away or self.round.aborted.is_set()

    def follow(self, rng: random.Random) -> None:
        with self.active():
            began = now()
            follower = self.follower = self.ctl.start("backup", self.place, "--follow")
            duration_s = rng.uniform(6, 20)
            holds_within(lambda: follower.poll() is not None or self.must_stop()
                       or (self.round.ending.is_set() and now() > began + 6), duration_s)
            exited = follower.poll() is not None
            follower.send_signal(signal.SIGKILL if self.must_stop() else rng.choice([signal.SIGTERM, signal.SIGKILL]))
            result = self.ctl.finish(follower)
            self.follower = None
        if exited:
            self.round.tolerate("backup --follow", result, began)

    def choose_moments(self, rng: random.Random, first_ms: int, last_ms: int, offset_s: float) -> list[int]:
        """Unix times at which a transfer was probably committing, since a random time rarely splits one."""
        bank = self.round.workloads[Bank.name]
        assert isinstance(bank, Bank)
        done = [write for writes in bank.transfers for write in writes[-2000:] if write.acknowledged < now()]
        moments = [int((write.sent + rng.uniform(0.5, 0.9) * (write.acknowledged - write.sent) + offset_s) * 1000)
                   for write in done]
        moments = [moment for moment in moments if first_ms <= moment <= last_ms]
        return rng.sample(moments, min(3, len(moments))) or [rng.randint(first_ms, last_ms)]

    def step(self, rng: random.Random, thread: int) -> bool:
        if self.must_stop():
            return False
        if not self.round.timed:
            return self.untimed_step(rng)
        offset_s = time.time() - now()
        began = now()
        self.follow(rng)
        # Only moments since this follower started: the earlier ones had their turn.
        spans = [(max(span["from_unix_ms"], int((began + offset_s) * 1000)), span["to_unix_ms"])
                 for span in listed(self.ctl, self.place, "journal")]
        spans = [span for span in spans if span[0] < span[1]]
        if not spans:
            return False
        for moment_ms in self.choose_moments(rng, *rng.choice(spans), offset_s):
            check_point(self.round, self.place, moment_ms)
        self.check_latest()
        if rng.random() < 0.5:  # otherwise the next follower resumes this journal
            shutil.rmtree(self.place)
        return True

    def check_latest(self) -> None:
        """The default point is the end of the journal, however the follower exited."""
        end_ms = listed(self.ctl, self.place, "journal")[-1]["to_unix_ms"]
        with self.round.restore_lock, scratch_cluster(self.cluster, self.round.directory / "scratch") as ctl:
            result = ctl("restore", self.place, "--json", "--dry-run", "--prefix=none/")
        chains = {path.stem.split("-")[1] for path in self.place.glob("journal/*.log")}
        if result.code == 1 and len(chains) > 1 and "no backup was completed after it" in result.err:
            return  # the follower lost changes, and was stopped during its next backup
        expect(result.code == 0 and json.loads(result.out)["point_unix_ms"] >= end_ms,
               f"the journal in {self.place} ends at {end_ms}, but restore reports {result.out} {result}")

    def check_until(self, moment_ms: int, began: float, ended: float) -> None:
        until = datetime.datetime.fromtimestamp(moment_ms / 1000, datetime.timezone.utc).isoformat(timespec="milliseconds")
        check_restore(self.round, f"restore --until={until}", self.place, began, ended, f"--until={until}")

    def await_journal(self, follower: subprocess.Popen[bytes], after_ms: float) -> dict[str, Any] | None:
        """Waits until the journal's newest span ends after a Unix time. Returns None if the follower exits."""
        deadline = now() + 2 * PATIENCE_S
        while follower.poll() is None:
            spans = listed(self.ctl, self.place, "journal")
            if spans and spans[-1]["to_unix_ms"] > after_ms:
                return spans[-1]
            expect(now() < deadline, f"the journal in {self.place} does not advance")
            time.sleep(0.3)
        return None

    def untimed_step(self, rng: random.Random) -> bool:
        """Does not trust the times of changes, which a slow failover or migration shifts.

        A write that was acknowledged before one consistent point is in the journal when that point is listed. Its time
        is therefore earlier than the listing, and a restore to any later moment must contain it.
        """
        offset_s = time.time() - now()
        shutil.rmtree(self.place, ignore_errors=True)
        with self.active():
            began = now()
            follower = self.follower = self.ctl.start("backup", self.place, "--follow")
            first = self.await_journal(follower, 0) and self.await_journal(follower, time.time() * 1000)
            listed_ms = int(time.time() * 1000) + 1
            last = first and self.await_journal(follower, listed_ms)
            follower.terminate()
            result = self.ctl.finish(follower)
            self.follower = None
        if not first or not last:
            self.round.tolerate("backup --follow", result, began)
            return False
        if last["from_unix_ms"] > listed_ms:  # the journal has a gap
            return False
        moment_ms = self.choose_moments(rng, listed_ms, last["to_unix_ms"], offset_s)[0]
        self.check_until(moment_ms, first["to_unix_ms"] / 1000 - offset_s - CLOCK_S, now())
        self.check_latest()
        return True

    def close(self) -> None:
        if (follower := self.follower) is not None:
            follower.kill()
