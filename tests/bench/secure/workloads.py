"""Runs shardkv-bench, shardkv-ycsb and valkey-benchmark against a deployment. A failed operation raises an error."""
from __future__ import annotations

import csv
import itertools
import json
import os
import subprocess
from typing import NamedTuple

KEYS = 100_000
LARGE_KEYS = 10_000_000
WARM_UP_S = 1
YCSB_WARM_UP_S = 0.5  # fixed in shardkv-ycsb


class Sample(NamedTuple):
    figure: float
    operations: float = 0  # estimated for the client's whole run; 0 if the figure is not a rate


class Workloads:
    def __init__(self, deployment, build, seconds, keys=KEYS):
        self.deployment, self.bin, self.seconds, self.keys = deployment, f"{build}/bin", seconds, keys
        self.seeds = itertools.count(1)

    def output(self, *command, **options):
        done = subprocess.run(list(map(str, command)), env=os.environ | self.deployment.environment, capture_output=True, text=True,
                              timeout=1800, check=False, **options)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def load(self):
        self.output(f"{self.bin}/shardkv-bench", *self.deployment.bench_flags, f"--keys={self.keys}", "--preload-only", "--timeout=60s",
                    "--outstanding=1000")
        return self

    def bench(self, kind, in_flight, *flags):
        return json.loads(self.output(f"{self.bin}/shardkv-bench", *self.deployment.bench_flags, f"--keys={self.keys}", f"--mix={kind}=100",
                                      f"--outstanding={in_flight}", f"--duration={self.seconds}s", f"--warm-up={WARM_UP_S}s",
                                      f"--seed={next(self.seeds)}", "--no-preload", "--no-progress", "--json", *flags))

    def sample(self, rate, in_flight, warm_up_s=WARM_UP_S):
        return Sample(rate, rate * (self.seconds + warm_up_s) + in_flight)

    def rate(self, kind, in_flight, *flags):
        return self.sample(self.bench(kind, in_flight, *flags)["per_second"], in_flight)

    def latency(self, quantile, kind, in_flight, *flags):
        return Sample(self.bench(kind, in_flight, *flags)["latency"][f"{quantile}_ns"] / 1e6)

    def ycsb(self, name):
        return json.loads(self.output(f"{self.bin}/shardkv-ycsb", self.deployment.controllers, name, self.keys, self.seconds,
                                      *self.deployment.owners))

    def scan(self):
        """Reads 50 rows from a random key, with 16 in flight."""
        if self.deployment.controllers:
            return self.sample(self.ycsb("fifty")["per_second"], 16, YCSB_WARM_UP_S)
        return self.rate("range", 16, "--range-rows=50")

    def load_redis(self):
        self.output("valkey-cli", *self.deployment.redis_flags, "--pipe",
                    input="".join(f"SET key:{number:012} {os.urandom(64).hex()}\n" for number in range(self.keys)))
        return self

    def commands_per_second(self, *arguments):
        text = self.output("valkey-benchmark", *self.deployment.redis_flags, "-c", 50, "-d", 128, "-r", self.keys,
                           "--warmup", WARM_UP_S, "--duration", self.seconds, "--csv", *arguments)
        return float(next(csv.DictReader(text.splitlines()))["rps"])

    def redis(self, test, pipeline=1):
        return self.sample(self.commands_per_second("-t", test, "-P", pipeline), 50 * pipeline)

    def replicated_set(self):
        """Each SET is sent together with a WAITAOF for the syncs of the primary and one replica. The pair counts once."""
        return self.sample(self.commands_per_second("--", "set", "key:__rand_int__", "__data__", ";", "waitaof", 1, 1, 0) / 2, 50)
