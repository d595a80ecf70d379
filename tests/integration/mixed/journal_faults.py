"""A scripted fault: one journal is recorded through wrong clocks, a stopped follower and the crash of a whole group."""
from __future__ import annotations

import random
import shutil
import signal
import subprocess
import time

from backups import check_point, listed
from cluster import PATIENCE_S, expect, wait_until
from faults import Faults

NAME = "journal-faults"


def now_ms() -> int:
    return int(time.time() * 1000)


class Recording:
    def __init__(self, faults: Faults) -> None:
        self.ctl = faults.ctl
        self.place = faults.round.directory / f"{NAME}-{faults.round.counts[NAME]}"
        self.follower: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        self.follower = self.ctl.start("backup", self.place, "--follow", "--rate=none")

    def stop(self) -> None:
        if self.follower is not None:
            self.follower.terminate()
            self.ctl.finish(self.follower)
            self.follower = None

    def covers(self, time_ms: int) -> bool:
        return any(span["from_unix_ms"] <= time_ms <= span["to_unix_ms"] for span in listed(self.ctl, self.place, "journal"))

    def catch_up(self) -> None:
        time_ms = now_ms()
        expect(wait_until(lambda: time.sleep(0.2) or any(span["to_unix_ms"] > time_ms
                                                         for span in listed(self.ctl, self.place, "journal")), PATIENCE_S),
               f"the journal in {self.place} does not advance")


def run(faults: Faults, rng: random.Random) -> None:
    cluster, recording = faults.cluster, Recording(faults)
    slow, crashed = rng.sample([cluster.groups[group] for group in faults.members], 2)

    def during(seconds: float) -> int:
        """Waits, and returns a time in the middle."""
        began_ms = now_ms()
        time.sleep(seconds)
        return began_ms + int(rng.uniform(0.3, 0.7) * seconds * 1000)

    try:
        with (faults.injecting(NAME, f"the clocks of group {slow.id} are slow, and group {crashed.id} crashes"),
              cluster.stalled(slow.servers, "clock")):
            recording.start()
            recording.catch_up()
            recording.stop()
            without_follower = during(1.5)
            recording.start()
            recording.catch_up()
            before_crash = during(0.5)
            for server in crashed.servers:
                cluster.stop(server, signal.SIGKILL)
            time.sleep(1)
            for server in crashed.servers:
                cluster.start(server)
            for server in crashed.servers:
                cluster.await_healthy(server)
            recording.catch_up()
    finally:
        recording.stop()
    expect(recording.covers(without_follower), f"the journal in {recording.place} has a gap although no server failed")

    def check() -> None:
        check_point(faults.round, recording.place, without_follower)
        if recording.covers(before_crash):  # the group may have flushed changes that it had not delivered
            check_point(faults.round, recording.place, before_crash)
            faults.round.count("points before a group crash")
        shutil.rmtree(recording.place)

    faults.round.check_later(NAME, check)
