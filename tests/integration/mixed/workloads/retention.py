"""Encrypted backups that are pruned by age while a follower writes their journal."""
from __future__ import annotations

import math
import random
import shutil
import subprocess
import threading
import time
from pathlib import Path

from backups import CLOCK_S, PointInTime, check_restore
from cluster import Shardctl, expect
from workload import now


class EncryptedRetention(PointInTime):
    """A time within the retention period is restorable after a prune."""

    name = "retention"
    pause_s = 10

    def set_up(self) -> None:
        super().set_up()
        self.key_file = self.place.with_suffix(".key")
        self.key_file.write_text(self.round.random(self.name).randbytes(32).hex())
        self.ctl = Shardctl(Path(self.ctl.program).parent,
                            {**self.ctl.environment, "SHARDKV_BACKUP_KEY_FILE": str(self.key_file)})

    def full_backup(self) -> bool:
        began = now()
        result = self.ctl("backup", self.place, "--full")
        if result.code != 0 and "another backup" not in result.err:  # the follower takes one after a gap
            self.round.tolerate(self.name, result, began)
        return result.code == 0

    def record_and_prune(self, follower: subprocess.Popen[bytes]) -> tuple[int, int] | None:
        """Returns a consistent point and a later time that must be restorable, both in Unix milliseconds."""
        if not self.await_journal(follower, 0) or not self.full_backup():
            return None
        point = self.await_journal(follower, time.time() * 1000 + 3000)
        target_ms = int(time.time() * 1000) + 1
        span = point and self.full_backup() and self.await_journal(follower, target_ms)
        if not point or not span or span["from_unix_ms"] > target_ms:
            return None
        age_s = math.ceil(time.time() - target_ms / 1000) + 2
        result = self.ctl("backup", "prune", self.place, f"--keep-within={age_s}s")
        expect(result.code == 0 or "another backup" in result.err, f"backup prune {self.place}: {result}")
        return (point["to_unix_ms"], target_ms) if time.time() - age_s < target_ms / 1000 else None

    def stop_when_asked(self, follower: subprocess.Popen[bytes]) -> None:
        while follower.poll() is None and not self.must_stop():
            time.sleep(0.1)
        follower.kill()

    def step(self, rng: random.Random, thread: int) -> bool:
        if self.must_stop():
            return False
        offset_s = time.time() - now()
        shutil.rmtree(self.place, ignore_errors=True)
        with self.active():
            began = now()
            follower = self.follower = self.ctl.start("backup", self.place, "--follow")
            threading.Thread(target=self.stop_when_asked, args=[follower], daemon=True).start()
            times = self.record_and_prune(follower)
            follower.kill()
            result = self.ctl.finish(follower)
            self.follower = None
        if result.code >= 0:
            self.round.tolerate("backup --follow", result, began)
        if times is None:
            return False
        for path in filter(Path.is_file, self.place.rglob("*")):
            expect(b"shkvcryp".startswith(path.read_bytes()[:8]), f"{path} is not encrypted")
        point_ms, target_ms = times
        until = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(target_ms // 1000)) + f".{target_ms % 1000:03}Z"
        check_restore(self.round, f"restore --until={until} after a prune", self.place,
                      point_ms / 1000 - offset_s - CLOCK_S, now(), f"--until={until}")
        return True
