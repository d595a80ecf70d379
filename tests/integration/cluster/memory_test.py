"""A replica under an address-space limit stays within its memory budget, and uses it for its rows.

    memory_test.py BIN_DIR CASE
"""
from __future__ import annotations

import importlib
import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

BIN_DIR, CASE = os.path.abspath(sys.argv[1]), sys.argv[2]
sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "support/python"))
support = importlib.import_module("cluster")

MIB = 1 << 20
PATIENCE_S = 500


class Replica(support.Cluster):
    """A controller, and a group of one replica."""

    def __init__(self) -> None:
        super().__init__(BIN_DIR, groups=(), replica_flags=["--cpu-priority=0"], metrics=True)

    def create(self) -> None:
        super().create()
        [self.replica] = self.new_group(1)

    def launch(self, address_space_mib: int, *flags: str) -> None:
        replica, was_running = self.replica, hasattr(self.replica, "process")
        if was_running:
            assert replica.stop(timeout=PATIENCE_S) == 0
        replica.launcher = ["prlimit", f"--as={address_space_mib * MIB}"]
        replica.start(*flags, log=None)
        if not was_running:
            self.wait(lambda: self.ctl("join", f"1={replica.address}", "--wait").returncode == 0)
        self.wait(lambda: self.ctl("health", replica.address).returncode == 0)
        self.wait(lambda: self.metric("row_cache_warming") == 0)

    def wait(self, condition: Callable[[], bool]) -> None:
        support.wait_until(lambda: condition() or not self.replica.is_running(), seconds=PATIENCE_S, pause=0.05)
        assert self.replica.is_running(), "the replica has exited"

    def metric(self, name: str) -> float:
        return self.replica.metric(name, PATIENCE_S)

    def bench(self, keys: int, *flags: str) -> None:
        subprocess.run([f"{BIN_DIR}/shardkv-bench", f"--keys={keys}", "--outstanding=1000", "--warm-up=0s",
                        "--timeout=2m", "--no-progress", *flags],
                       env=self.environment, stdout=subprocess.DEVNULL, check=True, timeout=3 * PATIENCE_S)

    def check_peak(self, budget_mib: int) -> None:
        assert self.metric("memory_budget_bytes") == budget_mib * MIB
        status = Path(f"/proc/{self.replica.process.pid}/status").read_text()
        peak_mib, mapped_mib = (int(status.split(field)[1].split()[0]) / 1024 for field in ("VmHWM:", "VmPeak:"))
        print(f"peak {peak_mib:.0f} of {budget_mib} MiB; address space {mapped_mib:.0f} MiB; "
              f"row cache {self.metric('row_cache_bytes') / MIB:.0f} MiB", flush=True)
        assert peak_mib <= budget_mib

    def check_all_gets_hit(self, keys: int) -> None:
        assert self.metric("row_cache_rows") >= keys
        hits, misses = self.metric("row_cache_hits_total"), self.metric("row_cache_misses_total")
        self.bench(keys, "--no-preload", "--mix=get=100", "--operations=20000")
        assert self.metric("row_cache_hits_total") - hits >= 20000
        assert self.metric("row_cache_misses_total") - misses < 100  # background work looks for absent rows


def budget(replica: Replica) -> None:
    refused = subprocess.run(replica.replica.command("--memory=100MiB"), env=replica.environment, capture_output=True,
                             text=True, check=False, timeout=PATIENCE_S)
    assert refused.returncode == 2 and "--memory" in refused.stderr and "128MiB" in refused.stderr, refused

    replica.launch(1280)
    for keys in (100_000, 1_000_000):
        replica.bench(keys, "--mix=get=50,put=50", "--operations=100000")
        replica.check_peak(128)
    assert 0 < replica.metric("row_cache_rows") < 1_000_000

    replica.launch(4096, "--memory=512MiB", "--block-cache-size=3MiB")
    replica.check_all_gets_hit(1_000_000)
    replica.check_peak(512)
    assert replica.metric("rocksdb_cache_size_bytes") == 3 * MIB


def ten_million_keys(replica: Replica) -> None:
    replica.launch(2048)
    replica.bench(10_000_000, "--mix=get=50,put=50", "--operations=1000000")
    replica.check_peak(512)
    replica.launch(8192, "--memory=2560MiB")
    replica.check_all_gets_hit(10_000_000)
    replica.check_peak(2560)
    replica.bench(10_000_000, "--no-preload", "--mix=put=100", "--operations=5000000")  # fills the larger memtables
    replica.check_peak(2560)


def large_values(replica: Replica) -> None:
    replica.launch(2048)
    replica.bench(10_000, "--value-size=64KiB", "--outstanding=64", "--mix=get=50,put=50", "--operations=20000")
    replica.check_peak(512)


with Replica() as started:
    {"Budget": budget, "TenMillionKeys": ten_million_keys, "LargeValues": large_values}[CASE](started)
