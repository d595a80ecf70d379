"""The base class of the liveness tests. Their command line is BUILD_DIR [TEST...]."""
from __future__ import annotations

import json
import os
import re
import subprocess
import sys
import tempfile
import time
import unittest
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import NoReturn, TypeVar

sys.path.append(str(Path(__file__).resolve().parents[2] / "support"))
import links
from ports import free_ports
from python.checks import run_tests

BUILD = Path(sys.argv[1]).resolve()
HANG_S = 90
CONTROLLERS = 0
T = TypeVar("T")


def main() -> NoReturn:
    run_tests(sys.argv[2:], verbosity=2)


def wait_for(condition: Callable[[], T | None], what: str) -> T:
    deadline = time.monotonic() + HANG_S
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.05)
    return result


@dataclass
class Server:
    group: int
    id: int
    data: Path
    link: links.Link
    command: list[str] = field(init=False)
    process: subprocess.Popen[bytes] = field(init=False)

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.link.port}"

    def log(self) -> str:
        return self.data.with_suffix(".log").read_text()

    def stall_file(self, part: str) -> Path:
        """See support/cluster/stall_server.c."""
        return self.data.with_suffix(f".stall-{part}")


def addresses(group: list[Server]) -> str:
    return ",".join(server.address for server in group)


def term(group: list[Server]) -> int:
    return max(int(number) for server in group for number in re.findall(r" term=(\d+)", server.log()))


class ClusterTest(unittest.TestCase):
    def setUp(self) -> None:
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="shardkv-liveness-")))
        self.environment = os.environ | {"SHARDKV_CLUSTER": "liveness"}

    def spawn(self, command: list[str], stderr: int, **variables: str) -> subprocess.Popen[bytes]:
        process = subprocess.Popen(["setpriv", "--pdeathsig=KILL", BUILD / "bin" / command[0], *command[1:]],
                                   env=self.environment | variables, stdin=subprocess.DEVNULL, stderr=stderr)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process

    def start(self, server: Server, stderr: int | None = None) -> None:
        with open(server.data.with_suffix(".log"), "ab") as log:
            server.process = self.spawn(server.command, stderr or log.fileno(), STALL_PREFIX=str(server.data),
                                        LD_PRELOAD=str(BUILD / "tests/libstall-server.so"))

    def start_group(self, number: int, size: int, *flags: str, stderr: int | None = None) -> list[Server]:
        group = [Server(number, i, self.directory / f"{number}-{i}", links.Link(*free_ports(2))) for i in range(1, size + 1)]
        self.enterContext(links.running([server.link for server in group]))
        program = ["shardkv", f"--group={number}"]
        if number == CONTROLLERS:
            program = ["shardctrler", "--shards=4"]
            self.environment["SHARDKV_CONTROLLERS"] = addresses(group)
        peers = ",".join(f"{server.id}={server.address}" for server in group)
        for server in group:
            server.command = [*program, f"--id={server.id}", f"--peers={peers}", f"--data={server.data}", "--segment-size=1MiB",
                              f"--listen=127.0.0.1:{server.link.server_port}", "--disk-reserve=0", *flags]
            self.start(server, stderr)
        self.await_healthy(group)
        if number != CONTROLLERS:
            self.ctl("join", "--wait", f"{number}={addresses(group)}")
        return group

    def try_ctl(self, *arguments: str, stdin: bytes = b"", timeout_s: int = 2) -> subprocess.CompletedProcess[bytes]:
        return subprocess.run([BUILD / "bin/shardctl", f"--timeout={timeout_s}s", *arguments], input=stdin,
                              env=self.environment, capture_output=True, timeout=2 * HANG_S, check=False)

    def ctl(self, *arguments: str, stdin: bytes = b"") -> bytes:
        result = self.try_ctl(*arguments, stdin=stdin, timeout_s=HANG_S)
        self.assertEqual(result.returncode, 0, f"{arguments}: {result.stderr!r}")
        return result.stdout

    def await_healthy(self, group: list[Server]) -> None:
        wait_for(lambda: all(self.try_ctl("health", server.address).returncode == 0 for server in group), "healthy replicas")

    def leader(self, group: list[Server]) -> Server:
        def ask() -> Server | None:
            result = self.try_ctl("member", "list", str(group[0].group or "controllers"), "--json", timeout_s=5)
            members = json.loads(result.stdout) if result.returncode == 0 else []
            return next((group[member["id"] - 1] for member in members if member["leader"]), None)

        return wait_for(ask, "a leader")
