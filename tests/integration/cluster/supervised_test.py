"""What a supervisor relies on: settings that SIGHUP reloads, and members that start without --peers.

    supervised_test.py BIN_DIR CASE
"""
from __future__ import annotations

import importlib
import json
import os
import pty
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

BIN_DIR, CASE = os.path.abspath(sys.argv[1]), sys.argv[2]
sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "support/python"))
support = importlib.import_module("cluster")

MIB = 1 << 20
PATIENCE_S = 120


def wait(condition: Callable[[], object], what: str) -> None:
    support.wait_until(condition, what, PATIENCE_S, pause=0.05)


class Group(support.Cluster):
    """A controller, and replicas that are started as a supervisor starts them."""

    def __init__(self) -> None:
        super().__init__(BIN_DIR, groups=(), flags=["--cpu-priority=0"], metrics=True)
        self.environment["SHARDKV_SUPERVISED"] = "1"

    def create(self) -> None:
        super().create()
        self.new_group(1, 3)

    def path(self, number: int, suffix: str = "") -> Path:
        return Path(f"{self.server(1, number).data}{suffix}")

    def launch(self, number: int, first_members: int = 0, *flags: str) -> None:
        server = self.server(1, number)
        server.listen, server.peers = server.address, self.groups[1][:first_members]
        self.path(number, ".conf").touch()
        server.start(f"--config={self.path(number, '.conf')}", *flags)

    def bootstrap(self, size: int, config: str = "") -> None:
        for number in range(1, size + 1):
            self.path(number, ".conf").write_text(config)
            self.launch(number, size)
        self.must("join", "1=" + ",".join(self.replicas[:size]), "--wait")

    def logged(self, number: int, text: str) -> int:
        return self.server(1, number).log_path.read_text().count(text)

    def reload(self, number: int, config: str, event: str = "reload.applied") -> None:
        before = self.logged(number, event)
        self.path(number, ".conf").write_text(config)
        self.server(1, number).process.send_signal(signal.SIGHUP)
        wait(lambda: self.logged(number, event) > before, event)

    def metric(self, name: str) -> float:
        return self.server(1).metric(name, PATIENCE_S)

    def resident_mib(self) -> int:
        return int(Path(f"/proc/{self.server(1).process.pid}/status").read_text().split("VmRSS:")[1].split()[0]) // 1024

    def bench(self, *flags: str) -> subprocess.Popen[bytes]:
        return self.spawn([f"{BIN_DIR}/shardkv-bench", "--value-size=1000B", "--outstanding=500", "--warm-up=0s",
                           "--timeout=2m", "--no-progress", "--mix=put=100", *flags], stdout=subprocess.DEVNULL)

    def fill(self, keys: int) -> None:
        assert self.bench(f"--keys={keys}", "--operations=1000").wait(3 * PATIENCE_S) == 0

    def voters(self) -> set[int]:
        members: list[dict[str, Any]] = json.loads(self.ctl("member", "list", "1", "--json").stdout or "[]")
        return {member["id"] for member in members if member["active"] and not member["learner"]}


def memory(group: Group) -> None:
    keys = 200_000
    group.bootstrap(1, "memory = 128MiB\n")
    group.fill(keys)
    assert group.metric("row_cache_rows") < keys / 2

    group.reload(1, "memory = 1GiB\n")
    assert group.metric("memory_budget_bytes") == 1024 * MIB
    wait(lambda: group.metric("row_cache_rows") > keys * 0.9, "the row cache to grow")
    group.fill(keys)
    print(f"resident at 1GiB: {group.resident_mib()} MiB")
    assert group.resident_mib() > 200

    for wrong in ("100MiB", "plenty"):
        group.reload(1, f"memory = {wrong}\n", "reload.refused")
        assert group.metric("memory_budget_bytes") == 1024 * MIB

    group.reload(1, "memory = 128MiB\n")
    assert group.metric("memory_budget_bytes") == 128 * MIB
    wait(lambda: group.resident_mib() <= 128, "memory to be released")
    print(f"resident at 128MiB: {group.resident_mib()} MiB")
    group.fill(keys)
    print(f"after more writes: {group.resident_mib()} MiB")
    wait(lambda: group.resident_mib() <= 128, "memory to stay within the budget")


def paced_learner(group: Group) -> None:
    group.bootstrap(2, "memory = 256MiB\n")
    group.fill(600_000)  # about 300 MiB after compression
    for number in (1, 2):
        group.reload(number, "memory = 256MiB\nsnapshot-rate = 1KiB\n", "reload.refused")
        group.reload(number, "memory = 256MiB\nsnapshot-rate = 32MiB\n")
    load = group.bench("--keys=600000", "--no-preload", "--rate=1000", "--duration=10m")
    group.launch(3, 0, "--memory=256MiB")
    group.must("member", "add", "1", f"3={group.replicas[2]}")
    begun = time.monotonic()
    group.must("member", "promote", "1", "3")
    wait(lambda: any(group.logged(number, "snapshot.made") for number in (1, 2)), "the snapshot to be logged")
    made = [line for number in (1, 2) for line in group.path(number, ".log").read_text().splitlines() if "snapshot.made" in line]
    print(f"promoted after {time.monotonic() - begun:.1f} s; {made}")
    assert load.poll() is None
    assert len(made) == 1
    wait(lambda: group.voters() == {1, 2, 3}, "three voters")


def terminal(group: Group) -> None:
    """The first SIGHUP is pending when the server starts."""
    reader, writer = pty.openpty()
    os.set_blocking(reader, False)
    output = bytearray()

    def reloads() -> int:
        assert process.poll() is None, output
        try:
            output.extend(os.read(reader, 65536))
        except BlockingIOError:
            pass
        return output.count(b"reload.done")

    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGHUP})
    server = group.server(1)
    server.peers, server.metrics = [], ""
    server.start(stderr=writer)
    process = server.process
    process.send_signal(signal.SIGHUP)
    wait(lambda: reloads() == 1, "the first reload")
    process.send_signal(signal.SIGHUP)
    wait(lambda: reloads() == 2, "the second reload")
    process.terminate()
    assert process.wait(PATIENCE_S) == 0


def lost_data(group: Group) -> None:
    group.bootstrap(3)
    group.must("put", "key", "value")

    def returns() -> int:
        return sum(group.logged(number, "what=votes_again") for number in (1, 2, 3))

    for is_corrupt in (False, True):
        number, before = group.leader(), returns()
        group.kill(number)
        if is_corrupt:
            group.path(number, "/state/CURRENT").write_text("garbage")
            group.launch(number)
            assert group.server(1, number).process.wait(PATIENCE_S) == 6
        else:
            shutil.rmtree(group.path(number))
        group.launch(number)
        wait(lambda: returns() > before and group.voters() == {1, 2, 3}, "the member to vote again")  # noqa: B023
    wait(lambda: group.logged(number, "data.healed"), "the corrupt data to be deleted")
    assert group.ctl("get", "key").stdout.strip() == "value"


def moved_sole_voter(group: Group) -> None:
    group.bootstrap(1)
    group.must("put", "key", "value")
    group.kill(1)
    group.server(1).address = group.replicas[1]
    group.launch(1)
    group.must("member", "set-address", "1", f"1={group.replicas[0]}")
    group.must("put", "other", "value")
    assert group.ctl("get", "key").stdout.strip() == "value"


with Group() as started:
    {"Memory": memory, "PacedLearner": paced_learner, "Terminal": terminal, "LostData": lost_data,
     "MovedSoleVoter": moved_sole_voter}[CASE](started)
