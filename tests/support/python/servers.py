"""One replica of a group that is configured by hand, or one controller.

As a command, it prints a server's command line for the shell tests, one word a line:

    servers.py BIN_DIR GROUP ID DATA ADDRESS[,ADDRESS...]
"""
from __future__ import annotations

import http.client
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterable, Mapping
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, Any

from waiting import wait_until

if TYPE_CHECKING:
    from cluster import Cluster

CONTROLLERS = 0  # their group ID


def server_command(bin_dir: str | Path, group: int, number: int, data: str | Path, peers: Mapping[int, str]) -> list[str]:
    """`peers` has the address of each of the group's first members. A member that is added later has none."""
    program = [f"{bin_dir}/shardctrler"] if group == CONTROLLERS else [f"{bin_dir}/shardkv", f"--group={group}"]
    members = ["--peers=" + ",".join(f"{peer}={address}" for peer, address in peers.items())] if peers else []
    return [*program, f"--id={number}", f"--data={data}", *members]


def addresses(servers: Iterable[Server]) -> str:
    return ",".join(server.address for server in servers)


def read_metrics(address: str, timeout: float = 60) -> str:
    with closing(http.client.HTTPConnection(address, timeout=timeout)) as connection:
        connection.request("GET", "/metrics")
        response = connection.getresponse()
        assert response.status == 200, response.status
        assert response.headers["Content-Type"].startswith("text/plain; version=0.0.4"), response.headers
        return response.read().decode()


class Server:
    """A change of its attributes takes effect at the next start."""

    process: subprocess.Popen  # of the last start

    def __init__(self, cluster: Cluster, group: int, number: int) -> None:
        self.cluster, self.group, self.id = cluster, group, number
        self.name = f"server-{group}-{number}"
        self.address = cluster.new_address(group, number)
        self.listen = ""  # if it differs from `address`, as behind a proxy
        self.metrics = ""  # the address of its metrics, if it serves them
        self.data = Path(cluster.work, self.name)
        self.log_path = self.data.with_suffix(".log")
        self.peers: list[Server] = []
        self.flags: list[str] = []  # added to the cluster's
        self.environment: dict[str, str] = {}  # added to the cluster's
        self.launcher: list[str] = []  # a command that runs the server, such as prlimit
        self.bin_dir: str | Path | None = None  # instead of the cluster's
        self._log_start = 0

    def __repr__(self) -> str:
        return self.name

    @property
    def port(self) -> int:
        return int(self.address.rpartition(":")[2])

    def command(self, *flags: str) -> list[str]:
        cluster = self.cluster
        own = [f"--shards={cluster.shards}"] if self.group == CONTROLLERS else [*cluster.replica_flags]
        if self.listen or not self.peers:
            own.append(f"--listen={self.listen or self.address}")
        if self.metrics:
            own.append(f"--metrics={self.metrics}")
        peers = {peer.id: peer.address for peer in self.peers}
        return [*server_command(self.bin_dir or cluster.bin_dir, self.group, self.id, self.data, peers), *cluster.flags, *own,
                *self.flags, *flags]

    def start(self, *flags: str, **options: Any) -> None:
        """The flags apply to this start only. `options` are those of Cluster.spawn."""
        self._log_start = self.log_path.stat().st_size if self.log_path.exists() else 0
        options = {"environment": self.cluster.environment | self.environment, "log": self.log_path} | options
        self.process = self.cluster.spawn([*self.launcher, *self.command(*flags)], **options)

    def is_running(self) -> bool:
        return hasattr(self, "process") and self.process.poll() is None

    def stop(self, how: signal.Signals = signal.SIGTERM, timeout: float | None = None) -> int:
        """Returns the exit code. A clean stop saves the state, so the next start replays no log and has no change history."""
        self.process.send_signal(how)
        return self.process.wait(timeout)

    def kill(self, wipe: bool = False) -> None:
        self.stop(signal.SIGKILL)
        if wipe:
            shutil.rmtree(self.data)

    def log(self) -> str:
        """Since the last start."""
        return self.log_path.read_bytes()[self._log_start:].decode(errors="replace")

    def await_log(self, text: str, seconds: float = 20) -> None:
        wait_until(lambda: text in self.log(), f"{self} logs '{text}'", seconds, pause=0.05)

    def scrape(self, timeout: float = 60) -> str:
        return read_metrics(self.metrics, timeout)

    def metric(self, name: str, timeout: float = 60) -> float:
        """`name` has no shardkv_ in front, and includes the labels."""
        found = re.search(rf"^shardkv_{re.escape(name)} (\S+)", self.scrape(timeout), re.MULTILINE)
        assert found, f"{self} has no metric {name}"
        return float(found[1])


if __name__ == "__main__":
    programs, group_id, member_id, directory, members = sys.argv[1:]
    print(*server_command(programs, int(group_id), int(member_id), directory, dict(enumerate(members.split(","), 1))), sep="\n")
