"""The base class of the liveness tests. Their command line is BUILD_DIR [TEST...]."""
from __future__ import annotations

import contextlib
import functools
import json
import re
import subprocess
import sys
import unittest
from pathlib import Path
from typing import NoReturn

sys.path.append(str(Path(__file__).resolve().parents[2] / "support/python"))
import links
import servers
from checks import run_tests
from cluster import Cluster, free_ports
from servers import CONTROLLERS, addresses
from waiting import wait_until

BUILD = Path(sys.argv[1]).resolve()
HANG_S = 90
wait_for = functools.partial(wait_until, seconds=HANG_S, pause=0.05)


def main() -> NoReturn:
    run_tests(sys.argv[2:], verbosity=2)


class Server(servers.Server):
    """It is reached through a link, and parts of it can be stalled."""

    def __init__(self, cluster: Cluster, group: int, number: int) -> None:
        super().__init__(cluster, group, number)
        self.link = links.Link(self.port, free_ports(1)[0])
        self.listen = f"127.0.0.1:{self.link.server_port}"
        self.environment = {"STALL_PREFIX": str(self.data), "LD_PRELOAD": str(BUILD / "tests/libstall-server.so")}

    def log(self) -> str:
        """Of all its starts."""
        return self.log_path.read_text()

    def stall_file(self, part: str) -> Path:
        """See support/cluster/stall_server.c."""
        return self.data.with_suffix(f".stall-{part}")


class LinkedCluster(Cluster):
    server_class = Server


def term(group: list[Server]) -> int:
    return max(int(number) for server in group for number in re.findall(r" term=(\d+)", server.log()))


class ClusterTest(unittest.TestCase):
    def setUp(self) -> None:
        self.cluster = LinkedCluster(BUILD / "bin", (), shards=4, name="liveness", flags=["--segment-size=1MiB", "--disk-reserve=0"])
        self.directory, self.environment = Path(self.cluster.work), self.cluster.environment
        self.links = contextlib.ExitStack()
        self.addCleanup(self.links.close)
        self.addCleanup(self.cluster.close)

    def start_group(self, number: int, size: int, *flags: str, stderr: int | None = None, stalled: str = "") -> list[Server]:
        """`stalled` is a part that is stalled from the start."""
        group = self.cluster.new_group(number, size)
        self.links.enter_context(links.running([server.link for server in group]))
        if number == CONTROLLERS:
            self.environment["SHARDKV_CONTROLLERS"] = addresses(group)
        for server in group:
            server.flags = list(flags)
            if stalled:
                server.stall_file(stalled).touch()
            server.start(**{"stderr": stderr} if stderr else {})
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
