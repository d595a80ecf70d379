"""Readers of many rows: scans, exports and MapReduce jobs. The writers' models check what they return."""
from __future__ import annotations

import json
import random
import shutil

import bank
from cluster import Violation, expect
from workload import RECOVERY_S, Image, Workload, now

import shardkv


def image_of_export(source: str, text: str, began: float, ended: float, consistent: bool, prefix: str = "") -> Image:
    """Leaves out binary rows, which no model checks."""
    rows = [row for row in map(json.loads, text.splitlines()) if "key" in row and "value" in row]
    expiring = {row["key"] for row in rows if "ttl_ms" in row}
    return Image(source, unique([(row["key"], row["value"]) for row in rows]), began, ended, consistent, prefix, expiring)


def unique(rows: list[tuple[str, str]]) -> dict[str, str]:
    by_key = dict(rows)
    expect(len(by_key) == len(rows), f"{len(rows) - len(by_key)} keys were returned twice")
    return by_key


class Scans(Workload):
    """Plain scans: ordered, and each row as it was at some time during the scan."""

    name = "scans"
    pause_s = 1.5
    prefixes = ("bulk/", "append/", "append/")
    consistent = False

    def step(self, rng: random.Random, thread: int) -> bool:
        prefix, backward, began = rng.choice(self.prefixes), rng.random() < 0.3, now()
        with self.db.scan(prefix=prefix, reverse=backward, timeout=10, consistent=self.consistent) as scan:
            rows = [(row.key.decode(), str(row)) for row in scan]
        expect(rows == sorted(rows, reverse=backward), f"a scan of {prefix} is out of order")
        self.round.check_image(Image(f"{self.name} of {prefix}", unique(rows), began, now(), self.consistent, prefix))
        return True


class ConsistentScans(Scans):
    name = "consistent-scans"
    pause_s = 0.5
    prefixes = [bank.PREFIX] * 8 + ["append/", "b"]  # "b" covers the bank and the bulk rows
    consistent = True

    def step(self, rng: random.Random, thread: int) -> bool:
        began = now()
        try:
            return super().step(rng, thread)
        except shardkv.NotDone as error:
            self.cluster.read_logs()
            restarted = self.cluster.history_dropped_at > (began - RECOVERY_S if self.round.timed else 0)
            left = self.round.group_left_at > began  # a pause or a partition can then pass for a shutdown
            lost_pin = error.code == shardkv.Code.SNAPSHOT_LOST and (restarted or left)
            if lost_pin:
                return False
            raise


class Exports(Workload):
    name = "exports"
    pause_s = 4

    def step(self, rng: random.Random, thread: int) -> bool:
        prefix, began = rng.choice(["", bank.PREFIX]), now()
        result = self.ctl("export", *([f"--prefix={prefix}"] if prefix else []))
        if result.code != 0:
            self.round.tolerate("export", result, began)
            return False
        image = image_of_export("export", result.out, began, now(), True, prefix)
        image.causal = not prefix
        self.round.check_image(image)
        return True


class Jobs(Workload):
    """A MapReduce job that copies the bank to files, so its output shows its input."""

    name = "jobs"
    pause_s = 5

    def set_up(self) -> None:
        self.program = self.round.directory / "copy.sh"
        self.program.write_text("#!/bin/sh\nexec cat\n")
        self.program.chmod(0o755)
        self.number = 0
        self.cluster.start_worker()

    def step(self, rng: random.Random, thread: int) -> bool:
        self.number += 1
        output, began = self.round.directory / f"job-{self.number}", now()
        result = self.ctl("job", "run", self.program, f"--input=key:{bank.PREFIX}", f"--output={output}", "--parts=2",
                          "--timeout=1m")
        if result.code != 0:
            self.round.tolerate("job", result, began)
            return False
        lines = [line.partition("\t") for part in output.glob("part-*") for line in part.read_text().splitlines()]
        if not lines:
            raise Violation(f"a job succeeded, but {output} has no rows")
        rows = unique([(key, value) for key, _, value in lines])
        self.round.check_image(Image("job input", rows, began, now(), True, bank.PREFIX))
        shutil.rmtree(output)
        return True
