"""Single-key workloads: linearizable registers, and exactly-once appends."""
from __future__ import annotations

import itertools
import json
import random
import subprocess
import threading
import time

from cluster import expect
from keys import SHARD_COUNT, key_in
from workload import Image, Outcome, Workload, Write, check_transient, now

import shardkv


class Registers(Workload):
    """Clients get, put, delete and compare-and-set shared keys. lincheck checks the history, versions included."""

    name = "registers"
    prefix = "register/"
    threads = 2
    pause_s = 0.03

    def set_up(self) -> None:
        self.keys = [key_in(shard, self.prefix, "") for shard in range(SHARD_COUNT)]
        self.path = self.round.directory / f"{self.name}.jsonl"
        self.history = open(self.path, "w", encoding="utf-8")  # noqa: SIM115  (open for the whole round)
        self.lock = threading.Lock()
        self.values = itertools.count()

    def record(self, thread: int, kind: str, operation: str, key: str, **fields: object) -> None:
        event = {"process": thread, "type": kind, "f": operation, "key": key, "time": time.monotonic_ns(), **fields}
        with self.lock:
            print(json.dumps(event), file=self.history)

    def read(self, thread: int, key: str, via_snapshot: bool = False) -> shardkv.Row | None:
        self.record(thread, "invoke", "get", key)
        try:
            row = self.db.snapshot([key, self.keys[0] + "absent"])[0] if via_snapshot else self.db.get(key)
        except shardkv.NotDone:
            self.record(thread, "fail", "get", key)
            raise
        self.record(thread, "ok", "get", key, value=str(row) if row else None, version=row.version if row else 0)
        return row

    def step(self, rng: random.Random, thread: int) -> bool:
        key, value = rng.choice(self.keys), str(next(self.values))
        operation = rng.choice(["get", "put", "put", "cas", "cas", "delete"])
        if operation == "get":
            self.read(thread, key, via_snapshot=rng.random() < 0.1)
            return True
        expected = 0
        if operation == "cas":
            row = self.read(thread, key)
            expected = row.version if row else 0
            self.record(thread, "invoke", "cas", key, value=[str(row) if row else None, value], expected=expected)
        else:
            self.record(thread, "invoke", operation, key, **({"value": value} if operation == "put" else {}))
        try:
            if operation == "delete":
                self.db.delete(key)
                self.record(thread, "ok", operation, key)
            else:
                version = self.db.put(key, value) if operation == "put" else self.db.cas(key, value, version=expected)
                self.record(thread, "ok", operation, key, version=version)
        except shardkv.VersionMismatch as error:
            self.record(thread, "fail", operation, key, version=error.version)
        except shardkv.NotDone as error:
            self.record(thread, "fail", operation, key)
            check_transient(error)
            return False
        except shardkv.Unknown:
            self.record(thread, "info", operation, key)
            return False
        return True

    def finish(self) -> None:
        for key in self.keys:
            self.read(0, key)
        self.history.flush()
        command = [str(self.cluster.bin_dir / "lincheck"), "--time-limit=5m", str(self.path)]
        result = subprocess.run(command, capture_output=True, text=True, check=False)
        expect(result.returncode == 0, f"lincheck {self.path}: {result.stdout[:3000]}{result.stderr}")

    def close(self) -> None:
        with self.lock:
            self.history.flush()


class Appends(Workload):
    """One client appends consecutive numbers to a key in each shard."""

    name = "appends"
    prefix = "append/"

    def set_up(self) -> None:
        self.writes: dict[str, list[Write]] = {key_in(shard, self.prefix, ""): [] for shard in range(SHARD_COUNT)}
        self.last_read = dict.fromkeys(self.writes, "")

    def step(self, rng: random.Random, thread: int) -> bool:
        key = rng.choice(list(self.writes))
        if rng.random() < 0.1:
            self.read(key)
            return True
        write, number = Write(), len(self.writes[key])
        self.writes[key].append(write)
        # A short timeout produces unknown outcomes without any fault.
        timeout = 0.003 if rng.random() < 0.05 else None
        return write.perform(lambda: self.db.append(key, f"{number};", timeout=timeout))

    def read(self, key: str) -> None:
        began = now()
        value = str(self.db.get(key) or "")
        expect(value.startswith(self.last_read[key]), f"{key} does not extend the value that was read before")
        self.last_read[key] = value
        self.check_key(key, Image("get", {key: value}, began, now(), True))

    def check_key(self, key: str, image: Image) -> None:
        writes = list(self.writes[key])
        numbers = [int(number) for number in image.rows.get(key, "").split(";")[:-1]]
        present = set(numbers)
        expect(len(present) == len(numbers), f"an append to {key} was applied twice")
        newest_done = -1
        for number in numbers:
            expect(number < len(writes) and writes[number].possible_in(image), f"{key} has append {number}, which was not done")
            if writes[number].outcome == Outcome.DONE:
                expect(number > newest_done, f"{key} has append {number} after {newest_done}")
                newest_done = number
        for number, write in enumerate(writes):
            required = write.required_in(image) or (write.outcome == Outcome.DONE and number < newest_done)
            expect(number in present or not required, f"{key} lacks the acknowledged append {number}")

    def check_image(self, image: Image) -> None:
        for key in self.writes:
            self.check_key(key, image)

    def check_restored(self, db: shardkv.Client, restore_began: float) -> None:
        """Versions serve as fencing tokens, so they must also exceed those issued after the backup."""
        for key, writes in self.writes.items():
            issued = max((write.version or 0 for write in list(writes) if write.acknowledged < restore_began), default=0)
            version = db.append(key, "")
            expect(version > issued, f"after a restore {key} got version {version}, but {issued} had been issued before")

    def finish(self) -> None:
        for key in self.writes:
            self.read(key)
