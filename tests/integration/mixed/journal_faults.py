"""A fault on nodes: one journal is recorded through wrong clocks, a stopped follower and the crash of a whole group."""
from __future__ import annotations

import json
import random
import shutil
import subprocess
import time
from typing import TYPE_CHECKING, Any

from backups import check_point, listed
from cluster import PATIENCE_S, expect, holds_within
from keys import SHARD_COUNT, SHARD_WITHOUT_TTLS, tag_of
from node_cluster import SHARDS
from redis_large import RedisLargeCommits
from workload import Outcome, Write, now

import shardkv

if TYPE_CHECKING:
    from node_faults import NodeFaults

NAME = "journal-faults"
PREFIX = "paused/"
SLOW_CLOCK_S = 0.4  # the default of support/cluster/stall_server.c


def now_ms() -> int:
    return int(time.time() * 1000)


class Recording:
    def __init__(self, faults: NodeFaults, name: str) -> None:
        self.ctl = faults.ctl
        self.place = faults.round.directory / f"{name}-{faults.round.counts[NAME]}"
        self.follower: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        self.follower = self.ctl.start("backup", self.place, "--follow", "--rate=none")

    def stop(self) -> int | None:
        """Returns the exit code, if a follower was running."""
        follower, self.follower = self.follower, None
        if follower is None:
            return None
        follower.terminate()
        return self.ctl.finish(follower).code

    def dry_run(self, time_ms: int) -> dict[str, Any]:
        report: dict[str, Any] = json.loads(self.ctl.until_done(
            "restore", self.place, f"--until={time_ms}", f"--prefix={PREFIX}", "--dry-run", "--json").out)
        return report

    def covers(self, time_ms: int) -> bool:
        return any(span["from_unix_ms"] <= time_ms <= span["to_unix_ms"] for span in listed(self.ctl, self.place, "journal"))

    def catch_up(self) -> None:
        time_ms = now_ms()
        expect(holds_within(lambda: time.sleep(0.2) or any(span["to_unix_ms"] > time_ms
                                                         for span in listed(self.ctl, self.place, "journal")), PATIENCE_S),
               f"the journal in {self.place} does not advance")


def during_large_commit(faults: NodeFaults) -> int | None:
    """Waits for a gateway's next large commit. Returns a time near its end, or None if that workload does not run."""
    large, began = faults.round.workloads.get(RedisLargeCommits.name), now()
    if not isinstance(large, RedisLargeCommits):
        return None

    def newest() -> list[Write]:
        return [write for write in large.wide + large.blobs[::2] if write.sent > began and write.outcome == Outcome.DONE]

    expect(holds_within(newest, PATIENCE_S), "the gateways make no large commit")
    write = newest()[0]
    return int((0.2 * write.sent + 0.8 * write.acknowledged - now() + time.time()) * 1000)


def put_expiring_keys(faults: NodeFaults, group: int) -> list[str]:
    """One of them expires every 250 ms, so that a restore loses some if it counts an outage."""
    shards = [shard for shard, owner in enumerate(faults.cluster.owners())
              if owner == group and shard % SHARD_COUNT != SHARD_WITHOUT_TTLS]
    keys = [f"{PREFIX}{{{tag_of(shards[0], SHARDS)}}}{number}" for number in range(120)]
    faults.round.workloads["ttls"].db.txn(
        *(shardkv.then_put(key, "", ttl=1 + number / 4) for number, key in enumerate(keys)), timeout=PATIENCE_S)
    return keys


def run(faults: NodeFaults, rng: random.Random) -> None:
    cluster, recording, interrupted = faults.cluster, Recording(faults, NAME), Recording(faults, "interrupted-journal")
    leaders = {group["id"]: replica["node"] for group in faults.settle()["groups"] for replica in group["replicas"]
               if replica["role"] == "leader"}
    slow_group, crashed = rng.sample(sorted(set(cluster.owners())), 2)
    slow = cluster.at(leaders[slow_group])

    def during(seconds: float) -> int:
        """Waits, and returns a time in the middle."""
        began_ms = now_ms()
        time.sleep(seconds)
        return began_ms + int(rng.uniform(0.3, 0.7) * seconds * 1000)

    faults.round.slow_clock_s = SLOW_CLOCK_S
    try:
        with (faults.round.injecting(NAME, f"the clock of {slow} is slow, and group {crashed} crashes"),
              cluster.stalled([slow], "clock")):
            recording.start()
            recording.catch_up()
            in_commit = during_large_commit(faults)
            recording.stop()
            without_follower = during(1.5)
            faults.ctl.until_done("user", "add", recording.place.name, done_if="already")
            recording.start()
            interrupted.start()
            recording.catch_up()
            interrupted.catch_up()
            expiring = put_expiring_keys(faults, crashed)
            recording.stop()  # so that it gets the group's last changes from the replay of its log
            before_crash = during(0.5)
            with cluster.crashing(crashed):
                code = interrupted.stop()
            expect(code == 1, f"a follower that was stopped while a group was down exited with {code}")
            faults.settle()
            recording.start()
            recording.catch_up()
            after_crash = now_ms()
            live = sum(row is not None for row in faults.round.workloads["ttls"].db.get_many(expiring, timeout=PATIENCE_S))
            recording.catch_up()
    finally:
        interrupted.stop()
        recording.stop()
        time.sleep(0.2)  # until the servers' clocks are right again
        faults.round.slow_clock_s = 0
    expect(recording.covers(without_follower), f"the journal in {recording.place} has a gap although no server failed")
    expect("users, roles and quotas" in recording.dry_run(without_follower).get("warning", ""),
           f"{recording.place} gives no warning of a user who was added while the follower was stopped")
    restored = recording.dry_run(after_crash)["rows"]
    # One key may expire within the width of a clock sample.
    expect(restored >= live - 1, f"{live} keys with a TTL outlived the crash, but {recording.place} restores {restored}")
    faults.round.count("points with TTLs after a group crash" if live else "group crashes without TTLs")

    def check() -> None:
        if in_commit is not None:
            check_point(faults.round, recording.place, in_commit)
            faults.round.count("points in a large commit")
        check_point(faults.round, recording.place, without_follower)
        if recording.covers(before_crash):  # the group may have flushed changes that it had not delivered
            check_point(faults.round, recording.place, before_crash)
            faults.round.count("points before a group crash")
        shutil.rmtree(recording.place)
        shutil.rmtree(interrupted.place)

    faults.round.check_later(NAME, check)
