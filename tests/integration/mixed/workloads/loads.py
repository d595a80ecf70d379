"""Loads unsorted rows with duplicates through the ingest path. The report must be true, and the last duplicate must win."""
from __future__ import annotations

import contextlib
import itertools
import json
import random

from cluster import expect
from workload import Workload, Write, now

import shardkv

KEYS = 300


class Loads(Workload):
    name = "loads"
    prefix = "loads/"
    pause_s = 2

    def set_up(self) -> None:
        self.numbers = itertools.count()

    def step(self, rng: random.Random, thread: int) -> bool:
        prefix = f"{self.prefix}{next(self.numbers)}/"
        keys = [f"{prefix}{rng.randrange(KEYS)}" for _ in range(2 * KEYS)]
        if not Write().perform(lambda: self.db.put(keys[0], "0")):  # one shard must fall back to puts
            return False
        path = self.round.directory / "loads.jsonl"
        path.write_text("".join(json.dumps({"key": key, "value": f"{line:0100}"}) + "\n" for line, key in enumerate(keys, 1)))
        began = now()
        result = self.ctl("load", "--json", "--ingest=always", "--sort-buffer=64KiB", path)
        if result.code != 0:
            self.round.tolerate("load", result, began)
        report = json.loads(result.out)
        lines = {row.key.decode(): int(row.value) for row in self.db.scan(prefix=prefix)}
        loaded = keys if result.code == 0 else keys[:report.get("resume_line", 1) - 1]
        lost = [key for line, key in enumerate(loaded, 1) if lines.get(key, 0) < line]
        expect(not lost, f"load reported {report}, but {lost[:3]} are missing or outdated")
        expect(all(keys[max(line - 1, 0)] == key for key, line in lines.items()), "a key has another row's value")
        expect(len(lines) - 1 <= report.get("done", 0) + report.get("unknown", 0), f"{len(lines)} keys exist after {report}")
        if report.get("ingested"):
            self.round.count("loads that ingested")
        with contextlib.suppress(shardkv.Incomplete):  # only frees space; the next step uses another prefix
            Write().perform(lambda: self.db.delete_prefix(prefix))
        return result.code == 0
