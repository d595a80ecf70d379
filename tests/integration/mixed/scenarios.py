"""Scripted faults, for timings that random faults rarely hit. Each runs without any other fault."""
#   young-backup    a slow backup pins a new group's only, ingested SST file during a compaction
#   unwatched-join  shards migrate while all watchers are disconnected
#   txn-migration   a shard with a prepared TTL put and append migrates to a younger group
#   group-crash     a transfer commits while a participant's group is down; a backup follows the restart
#   sst-migration   a shard migrates as SST files and returns; the first destination's leader is killed
#   no-owner        all groups leave and rejoin; TTLs must keep running
#   lull            an idle group with a TTL restarts or changes leader; keys then expire during snapshots
#   ca-rotation     the CA is replaced without a restart; mixed.Short leaves this to mixed.CaRotation

from __future__ import annotations

import random
import shutil
import signal
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import bank
import ca_rotation
import sst_migration
from backups import PointInTime, check_restore
from bulk import Bulk
from cluster import PATIENCE_S, expect, holds_within
from faults import Faults
from keys import SHARD_COUNT, SHARD_WITHOUT_TTLS, key_in
from ttl import VALUE, Ttls
from watches import Watches
from workload import Round, Write, now

import shardkv

NAMES = ["unwatched-join", "txn-migration", "sst-migration", "group-crash", "no-owner", "lull", "ca-rotation"]
YOUNG_BACKUP = "young-backup"  # runs once, at the start of a round
QUIET_S = 7


def load_young_group(round_: Round, with_backup: bool) -> None:
    """Pins a snapshot of a group whose only SST file was ingested, and keeps it pinned through a compaction.

    It must run before any reader: a scan flushes the few rows written so far through RocksDB's memtable.
    """
    cluster, bulk = round_.cluster, round_.workloads["bulk"]
    assert isinstance(bulk, Bulk)
    servers = cluster.data_groups()[0].servers
    bulk.load_seed_rows(5000)
    while len(bulk.seed_rows) < 20000 and not all(any(server.data.glob("state/*.sst")) for server in servers):
        bulk.load_seed_rows(1000)
    if not with_backup:
        return
    place, rng = round_.directory / "first-backup", round_.random(YOUNG_BACKUP)
    backup = cluster.ctl.start("backup", place, "--rate=10kB/s")
    try:
        holds_within(lambda: any(place.rglob("*.rows*")) or backup.poll() is not None, 10)
        for _ in range(20):
            Write().perform(lambda: bulk.db.put("volume/first", rng.randbytes(1 << 20), timeout=PATIENCE_S))
        Write().perform(lambda: bulk.db.delete("volume/first", timeout=PATIENCE_S))
    finally:
        backup.kill()  # leaves the snapshot pinned
        cluster.ctl.finish(backup)
    round_.note(f"loaded {len(bulk.seed_rows)} rows into a new group under a slow backup", show=True)


class Scenarios:
    def __init__(self, faults: Faults) -> None:
        self.faults = faults
        self.round = faults.round
        self.cluster = faults.cluster
        self.ctl = faults.ctl
        self.bank, self.ttls = self.round.workloads["transactions"], self.round.workloads["ttls"]

    def is_possible(self, name: str) -> bool:
        if name == "unwatched-join":
            return self.faults.is_possible("join")
        needs_groups = {"txn-migration": 3, "sst-migration": 2, "group-crash": 2, "no-owner": 2}.get(name, 1)
        return len(self.faults.members) >= needs_groups and now() > self.round.upgraded_since

    def place(self, shard: int, group: int) -> None:
        if self.cluster.owners()[shard] != group:
            self.faults.move(shard, group)
            self.cluster.await_migrations()

    def ca_rotation(self, _rng: random.Random) -> None:
        with self.faults.injecting("ca-rotation", "all certificates"), self.cluster.ca_lock:
            ca_rotation.rotate(self.cluster)

    def sst_migration(self, rng: random.Random) -> None:
        sst_migration.there_and_back(self.faults, rng)

    def unwatched_join(self, rng: random.Random) -> None:
        """Shards migrate to a new group while every watcher is disconnected. Their changes must not be lost."""
        watches, pitr = self.round.workloads.get("watches"), self.round.workloads.get("pitr")

        def caught_up() -> None:
            moment = now()
            holds_within(lambda: not isinstance(watches, Watches) or watches.all_past(moment), 10)

        with self.faults.injecting("unwatched-join", "a new group joins while the watchers are away"):
            group = self.cluster.start_group(buffer_mib=1)
            caught_up()
            self.round.watchers_away = True
            try:
                holds_within(lambda: (not isinstance(watches, Watches) or watches.all_away())
                           and (not isinstance(pitr, PointInTime) or pitr.follower is None), 10)
                self.cluster.join(group)
                time.sleep(0.5)
            finally:
                self.round.watchers_away = False
            self.faults.members.append(group.id)
            caught_up()  # before the next fault gives a loss an excuse

    def txn_migration(self, rng: random.Random) -> None:
        """A shard migrates from the oldest group to the youngest while a put with a TTL is prepared in it."""
        assert isinstance(self.ttls, Ttls)
        source, coordinator, *_, target = self.cluster.data_groups()
        owners = self.cluster.owners()
        home = min((shard for shard in range(SHARD_COUNT - 1) if owners[shard] == coordinator.id), default=0)
        repeated = self.round.counts["txn-migration"] % 2
        shard = rng.randrange(home + 1, SHARD_COUNT) if repeated else SHARD_WITHOUT_TTLS
        with self.faults.injecting("txn-migration", f"shard {shard} from group {source.id} to {target.id}"):
            self.place(home, coordinator.id)
            self.place(shard, source.id)
            db, lease = self.ttls.db, self.ttls.new_lease(shard, 2)
            # The client must know the coordinator shard's epoch, or it would not prepare anything.
            Write().perform(lambda: db.txn(lease.steps(home)[-1], shardkv.then_delete(lease.key + "-other"), timeout=30))

            def installs() -> int:
                return sum(server.log.read_text(errors="replace").count(f"shard.installed shard={shard} ")
                           for server in target.servers)

            with ThreadPoolExecutor(1) as pool, self.cluster.paused(coordinator.servers):
                before = installs()
                outcome = pool.submit(lease.write.perform, lambda: db.txn(*lease.steps(home), timeout=60))
                time.sleep(0.2)
                self.ctl("move", "--force", shard, target.id)
                holds_within(lambda: installs() > before, 8)
            outcome.result()
            self.cluster.await_migrations()
            began = now()
            self.ttls.check_row(lease, db.get(lease.key, timeout=PATIENCE_S), began)
            self.ttls.check_remaining(lease)

    def group_crash(self, rng: random.Random) -> None:
        """A transfer commits while a participant's whole group is dead, and its client exits. A backup follows at once."""
        assert isinstance(self.bank, bank.Bank)
        owners = self.cluster.owners()
        others = [shard for shard in range(SHARD_COUNT) if owners[shard] != owners[0]]
        if not others:
            return
        shard = rng.choice(others)
        coordinator, participant = self.cluster.groups[owners[0]], self.cluster.groups[owners[shard]]
        with self.faults.injecting("group-crash", f"group {participant.id}, then {coordinator.id}"):
            with self.cluster.connect() as db, ThreadPoolExecutor(1) as pool:
                write, steps = self.bank.plan(rng, bank.SCRIPT_TELLER, bank.SCRIPT_ACCOUNTS[shard], timeout=PATIENCE_S)
                write.perform(lambda: db.txn(*steps, timeout=30))  # teaches the client the epoch
                write, steps = self.bank.plan(rng, bank.SCRIPT_TELLER, bank.SCRIPT_ACCOUNTS[shard], timeout=PATIENCE_S)
                with self.cluster.paused(coordinator.servers):
                    outcome = pool.submit(write.perform, lambda: db.txn(*steps, timeout=20))
                    time.sleep(0.4)
                    for server in participant.servers:
                        self.cluster.stop(server, signal.SIGKILL)
                if outcome.result():
                    self.round.count("transfers acknowledged with a dead participant")
                for server in coordinator.servers:  # delays the recovery of the transaction
                    self.cluster.stop(server, signal.SIGKILL)
            for server in participant.servers + coordinator.servers:
                self.cluster.start(server)
            place, began = self.round.directory / f"backup-after-crash-{self.round.counts['group-crash']}", now()
            result = self.ctl("backup", place)
            ended = now()
            for server in participant.servers + coordinator.servers:
                self.cluster.await_healthy(server)
        if result.code != 0:
            self.round.tolerate("the backup after a group crash", result, began)

        def check() -> None:
            if result.code == 0:
                check_restore(self.round, "the backup after a group crash", place, began, ended)
            shutil.rmtree(place, ignore_errors=True)

        self.round.check_later("group-crash", check)

    def no_owner(self, rng: random.Random) -> None:
        """All groups leave, which freezes every shard, and join again. A TTL must keep running meanwhile."""
        assert isinstance(self.ttls, Ttls)
        shard = rng.randrange(SHARD_WITHOUT_TTLS)
        with self.faults.injecting("no-owner", f"all groups leave for {QUIET_S} s"):
            lease, source = self.ttls.new_lease(shard, 600), self.cluster.owners()[shard]
            lease.write.perform(lambda: self.ttls.db.put(lease.key, VALUE, ttl=lease.ttl_s, timeout=PATIENCE_S))
            self.ctl.until_done("leave", "--force", *self.faults.members, done_if="already|no group|not in")
            time.sleep(QUIET_S)
            for group in sorted(self.faults.members, key=lambda group: group == source):  # another group gets the shard
                self.cluster.join(self.cluster.groups[group])
            self.ttls.check_remaining(lease, paused_s=0)

    def lull(self, rng: random.Random) -> None:
        """All workloads rest. A TTL in an idle group must keep running through a restart and a leader transfer."""
        assert isinstance(self.ttls, Ttls)
        shard = rng.randrange(SHARD_WITHOUT_TTLS)
        group = self.cluster.groups[self.cluster.owners()[shard]]
        whole_group = self.round.counts["lull"] % 2
        self.round.note(f"lull: group {group.id} is idle, then {'it' if whole_group else 'a follower'} restarts", show=True)
        self.round.count("lull")
        self.round.lull = True
        try:
            holds_within(self.round.matrix.is_idle, 40)
            lease = self.ttls.new_lease(shard, 600)
            lease.write.perform(lambda: self.ttls.db.put(lease.key, VALUE, ttl=lease.ttl_s, timeout=PATIENCE_S))
            time.sleep(QUIET_S)
            follower = group.servers[(self.cluster.leader(group) or group.servers[0]).id % 3]
            restarted, began = group.servers if whole_group else [follower], now()
            for server in restarted:
                self.cluster.stop(server, signal.SIGKILL if whole_group else signal.SIGTERM)
            for server in restarted:
                self.cluster.start(server)
            self.ctl.until_done("transfer", group.id, f"--to={follower.id}", done_if="already")
            with self.round.reporting("lull"):
                self.ttls.check_remaining(lease, paused_s=now() - began if whole_group else 0)
            self.snapshot_expiring_keys(rng)
        finally:
            self.round.lull = False

    def snapshot_expiring_keys(self, rng: random.Random) -> None:
        """A key that expires during a snapshot must not stall the snapshot until its locks are recovered.

        Slowness alone proves nothing on a loaded machine. It counts only if the servers also had to recover a lock,
        while writes to other keys of the same shards stayed fast.
        """
        db = self.ttls.db
        keys = [key_in(1, "stall/", "idle"), key_in(3, "stall/", "hot"), key_in(5, "stall/", "lease")]
        took: dict[str, list[float]] = {"snapshot": [0.01], "hot": [], "lease": [], "other": []}
        self.cluster.read_logs()
        recovered, deadline = self.cluster.event_counts["txn.settled"], now() + 3

        def repeat(name: str, call: Callable[[], object], pause_s: float) -> None:
            while now() < deadline or (name == "other" and not snapshots.done()):
                began = now()
                call()
                took[name].append(now() - began)
                time.sleep(pause_s)

        def lease() -> None:
            ttl_s = 0.001 + rng.random() * min(2 * took["snapshot"][-1], 0.2)
            db.put(keys[2], "x", ttl=ttl_s, timeout=PATIENCE_S)
            time.sleep(ttl_s)

        def other() -> None:
            for shard in (1, 3, 5):
                db.put(key_in(shard, "stall/", "other"), "x", timeout=PATIENCE_S)

        with ThreadPoolExecutor(4) as pool:
            snapshots = pool.submit(repeat, "snapshot", lambda: db.snapshot(keys, timeout=10), 0.002)
            writers = [pool.submit(repeat, "hot", lambda: db.put(keys[1], "x", timeout=PATIENCE_S), 0.001),
                       pool.submit(repeat, "lease", lease, 0), pool.submit(repeat, "other", other, 0.02)]
            for future in [snapshots, *writers]:
                future.result()
        self.cluster.read_logs()
        stalled = max(took["snapshot"]) > 1.9 and max(took["other"]) < 0.6
        expect(not (stalled and self.cluster.event_counts["txn.settled"] > recovered),
               f"a snapshot of an expiring key stalled for {max(took['snapshot']):.1f} s on its own lock")
