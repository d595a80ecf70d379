"""The rows of run.py. A workload returns its figure, or None if the deployment cannot run it."""
from __future__ import annotations

import contextlib
import csv
import json
import os
import subprocess
import time

from deployments import wait_for

KEYS = 100_000
LARGE_KEYS = 10_000_000
CROWD = 2000


class Workloads:
    def __init__(self, deployment, build, seconds):
        self.deployment, self.bin, self.seconds = deployment, f"{build}/bin", seconds
        self.loaded_keys, self.has_redis_keys = 0, False

    def output(self, *command, **options):
        done = subprocess.run(list(map(str, command)), env=os.environ | self.deployment.environment, capture_output=True, text=True,
                              timeout=1800, check=False, **options)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def load(self, keys):
        if self.loaded_keys < keys:
            self.output(f"{self.bin}/shardkv-bench", *self.deployment.bench_flags, f"--keys={keys}", "--preload-only", "--timeout=60s",
                        "--outstanding=1000")
            self.loaded_keys = keys

    def bench(self, kind, in_flight, *flags, keys=KEYS):
        self.load(keys)
        return json.loads(self.output(f"{self.bin}/shardkv-bench", *self.deployment.bench_flags, f"--keys={keys}", f"--mix={kind}=100",
                                      f"--outstanding={in_flight}", f"--duration={self.seconds}s", "--warm-up=500ms", "--no-preload",
                                      "--no-progress", "--json", *flags))

    def rate(self, kind, in_flight):
        return self.bench(kind, in_flight)["per_second"] if self.deployment.bench_flags else None

    def tail(self):
        if not self.deployment.bench_flags:
            return None
        latency = self.bench("put", 16384, f"--rate={self.rate('put', 1000) / 2:.0f}")["latency"]
        return latency["p99_ns"] / latency["p50_ns"]

    def ycsb(self, name, groups=1):
        if len(set(self.deployment.owners)) < groups:
            return None
        self.load(KEYS)
        return json.loads(self.output(f"{self.bin}/shardkv-ycsb", self.deployment.controllers, name, KEYS, self.seconds,
                                      *self.deployment.owners))["per_second"]

    def redis(self, test, pipeline, keys=KEYS):
        if not self.deployment.redis_flags:
            return None
        if not self.has_redis_keys:
            self.output("valkey-cli", *self.deployment.redis_flags, "--pipe",
                        input="".join(f"SET key:{number:012} {os.urandom(64).hex()}\n" for number in range(KEYS)))
            self.has_redis_keys = True
        text = self.output("valkey-benchmark", *self.deployment.redis_flags, "-t", test, "-P", pipeline, "-c", 50, "-d", 128, "-r", keys,
                           "--warmup", 1, "--duration", self.seconds, "--csv")
        return float(next(csv.DictReader(text.splitlines()))["rps"])

    def redis_beside(self, command):
        """SET beside a crowd of connections. Each has sent `command`, with its own number in place of {}."""
        if not self.deployment.redis_flags:
            return None
        with contextlib.ExitStack() as stack:
            observer, *crowd = self.deployment.redis_clients(stack, 1 + CROWD)
            for number, client in enumerate(crowd):
                client.send(*command.format(number).split())
            if command.startswith("BLPOP"):
                wait_for(lambda: b"blocked_clients:%d" % CROWD in observer("INFO", "clients"), "all clients are blocked")
            else:
                assert all(isinstance(client.read(), str | list) for client in crowd)
            return self.redis("set", 1)

    def large_load(self):
        began = time.monotonic()
        self.load(LARGE_KEYS)
        return LARGE_KEYS / (time.monotonic() - began)

    def large_puts(self):
        return self.bench("put", 1000, "--duration=30s", keys=LARGE_KEYS)["per_second"]


# name: label, workload, arguments
ROWS = {
    "put-1": ("one put at a time", Workloads.rate, "put", 1),
    "put-64": ("put, 64 in flight", Workloads.rate, "put", 64),
    "put-1000": ("put, 1,000 in flight", Workloads.rate, "put", 1000),
    "get-64": ("get, 64 in flight", Workloads.rate, "get", 64),
    "get-1000": ("get, 1,000 in flight", Workloads.rate, "get", 1000),
    "txn-1": ("one transaction at a time, in one group", Workloads.ycsb, "one-group"),
    "txn-2": ("one transaction at a time, over two groups", Workloads.ycsb, "two-groups", 2),
    "scan": ("50 rows from a random key, 16 threads", Workloads.ycsb, "fifty"),
    "tail": ("p99 over p50 of puts, at half of peak", Workloads.tail),
    "SET": ("Redis `SET`", Workloads.redis, "set", 1),
    "GET": ("Redis `GET`", Workloads.redis, "get", 1),
    "SET-16": ("Redis `SET`, pipelines of 16", Workloads.redis, "set", 16),
    "GET-16": ("Redis `GET`, pipelines of 16, a tenth absent", Workloads.redis, "get", 16, KEYS * 10 // 9),
    "MSET": ("Redis `MSET` of ten keys", Workloads.redis, "mset", 1),
    "beside-idle": (f"Redis `SET` beside {CROWD:,} idle clients", Workloads.redis_beside, "PING"),
    "beside-blocked": (f"Redis `SET` beside {CROWD:,} blocked clients", Workloads.redis_beside, "BLPOP queue:{} 0"),
    "beside-subscribed": (f"Redis `SET` beside {CROWD:,} subscribers", Workloads.redis_beside, "SUBSCRIBE channel:{}"),
    "large-load": ("loading 10 million keys", Workloads.large_load),
    "large-put": ("put over 10 million keys, 1,000 in flight", Workloads.large_puts),
}
