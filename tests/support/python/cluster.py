"""A small cluster of real processes on loopback: one controller, and one group of three replicas."""
from __future__ import annotations

import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from typing import Any

sys.path.append(os.path.join(os.path.dirname(os.path.abspath(__file__)), ".."))
from ports import free_ports  # noqa: E402  (found a moment ago)
from server_process import BIN_DIR, is_stopped, wait_until  # noqa: E402

CLUSTER = "python"


class Cluster:
    def __init__(self, bin_dir: str, groups: bool = True, shards: int = 8) -> None:
        self.groups = groups
        self.shards = shards
        self.bin_dir = bin_dir
        self.work = tempfile.mkdtemp(prefix="shardkv-python-")
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        ports = free_ports(4)
        self.controllers = f"127.0.0.1:{ports[0]}"
        self.replicas = [f"127.0.0.1:{port}" for port in ports[1:]]
        self.environment = os.environ | {"SHARDKV_CONTROLLERS": self.controllers, "SHARDKV_CLUSTER": CLUSTER}
        self.peers = ",".join(f"{i}={address}" for i, address in enumerate(self.replicas, 1))

    def __enter__(self) -> Cluster:
        try:
            self.start("c", "shardctrler", "--id", "1", "--peers", f"1={self.controllers}", "--shards", str(self.shards))
            for i in (1, 2, 3) if self.groups else ():
                self.start_replica(i)
            end = time.monotonic() + 20
            while True:
                joined = self.ctl("join", "1=" + ",".join(self.replicas), "--wait") if self.groups else self.ctl("query")
                if joined.returncode == 0:
                    return self
                assert time.monotonic() < end, joined.stderr
                time.sleep(0.05)
        except BaseException:
            self.__exit__()
            raise

    def __exit__(self, *error: object) -> None:
        for process in self.processes.values():
            process.kill()
            process.wait()
        shutil.rmtree(self.work)

    def start(self, name: str, program: str, *arguments: str) -> None:
        data = os.path.join(self.work, name)
        with open(data + ".log", "ab") as log:
            # They end with this process, however it ends.
            command = ["setpriv", "--pdeathsig=KILL", os.path.join(self.bin_dir, program), "--data", data, *arguments]
            self.processes[name] = subprocess.Popen(
                command, env=self.environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def start_replica(self, number: int, *flags: str) -> None:
        self.start(f"r{number}", "shardkv", "--group", "1", "--id", str(number), "--peers", self.peers, *flags)

    def kill(self, number: int) -> None:
        process = self.processes.pop(f"r{number}")
        process.kill()
        process.wait()

    @contextlib.contextmanager
    def stopped_group(self) -> Iterator[None]:
        """Its replicas take messages, and answer none."""
        group = [process for name, process in self.processes.items() if name != "c"]
        try:
            for process in group:
                process.send_signal(signal.SIGSTOP)
            for process in group:
                wait_until(lambda: is_stopped(process.pid), "every thread of a replica has stopped")
            yield
        finally:
            for process in group:
                process.send_signal(signal.SIGCONT)

    @contextlib.contextmanager
    def paused_ctl(self, sleeps: int, *arguments: str) -> Iterator[tuple[subprocess.Popen[str], Callable[[], None]]]:
        """Runs shardctl until its --rate makes it sleep for the `sleeps`th time; see support/cluster/stall_sleep.c.

        Yields the process, and a function that lets it finish at full speed.
        """
        marker = os.path.join(tempfile.mkdtemp(dir=self.work), "paused")
        environment = self.environment | {"LD_PRELOAD": os.path.join(self.bin_dir, "../tests/libstall-sleep.so"),
                                          "STALL_SLEEP_FILE": marker, "STALL_SLEEP_NUMBER": str(sleeps)}
        command = ["setpriv", "--pdeathsig=KILL", os.path.join(self.bin_dir, "shardctl"), *arguments]
        with subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                              stderr=subprocess.PIPE, text=True) as process:
            try:
                wait_until(lambda: os.path.exists(marker) or process.poll() is not None, "shardctl is paused")
                assert process.poll() is None, process.communicate()
                yield process, lambda: os.remove(marker)
            finally:
                process.kill()

    def ctl_as_gateway(self, *arguments: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        """May write the gateways' rows. It is always of this version, whatever the servers are."""
        return self.run_program(os.path.join(BIN_DIR, "shardctl-as-gateway"), arguments, stdin)

    def ctl(self, *arguments: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        return self.run_program(os.path.join(self.bin_dir, "shardctl"), arguments, stdin)

    def run_program(self, program: str, arguments: tuple[str, ...], stdin: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [program, *arguments],
            env=self.environment,
            input=stdin,
            capture_output=True,
            text=True,
            timeout=30,
            check=False,
        )

    def leader(self) -> int:
        members: list[dict[str, Any]] = json.loads(self.ctl("member", "list", "1", "--json").stdout)
        return next(int(member["id"]) for member in members if member["leader"])
