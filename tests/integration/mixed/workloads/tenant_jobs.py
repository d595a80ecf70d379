"""MapReduce jobs of a user with limited permissions."""
from __future__ import annotations

import random
import shlex

from cluster import expect
from keys import SHARD_COUNT, key_in
from tenants import Authorization, is_denied
from workload import Image, Workload, now

import shardkv


class TenantJobs(Workload):
    """A job copies the analyst's rows. It gets neither forbidden rows nor the worker's key."""

    name = "tenant-jobs"
    prefix = "analyst/"
    pause_s = 8

    def set_up(self) -> None:
        for command in ("role add analyst", "role grant-permission analyst readwrite analyst/",
                        "role grant-permission analyst readwrite {mapreduce", "user add analyst --role=analyst"):
            self.ctl.until_done(*command.split(), done_if="already")
        self.rows = {key_in(shard, "analyst/in/", ""): "own" for shard in range(SHARD_COUNT)}
        self.db.txn(*(shardkv.then_put(key, value) for key, value in self.rows.items()), timeout=60)
        key_file = shlex.quote(str(self.round.directory / "certs" / "worker.key"))
        self.program = self.round.directory / "copy-with-key.sh"
        self.program.write_text(f"#!/bin/sh\ncat {key_file} 2>/dev/null\nexec cat\n")
        self.program.chmod(0o755)
        self.number = 0
        self.cluster.start_worker()

    def step(self, rng: random.Random, thread: int) -> bool:
        self.number += 1
        analyst, output, began = self.cluster.ctl_of("analyst"), f"analyst/out/{self.number}/", now()
        run = ("job", "run", self.program, f"--output=key:{output}", "--parts=1", "--timeout=1m")
        expect(analyst(*run, f"--input=key:{Authorization.prefix}").code != 0, "a job read forbidden rows")
        with self.cluster.connect("analyst") as client:
            denied = is_denied(lambda: client.put("{mapreduce}job/20260101-000000-00000", "{}"))
            expect(denied is not False, "the analyst created a job without an owner")
        result = analyst(*run, "--input=key:analyst/in/")
        if result.code != 0:
            expect("user 'analyst'" not in result.err, f"a permitted job was denied: {result}")
            self.round.tolerate("tenant job", result, began)
            return False
        with self.db.scan(prefix=output, timeout=30) as scan:
            copied = {row.key.decode().removeprefix(output): str(row) for row in scan}
        expect(copied == self.rows, f"the analyst's job wrote {copied}")
        return True

    def check_image(self, image: Image) -> None:
        foreign = [key for key, value in image.rows.items() if key.startswith(self.prefix) and value != "own"]
        expect(not foreign, f"a job gave the analyst the rows {foreign[:3]}")
