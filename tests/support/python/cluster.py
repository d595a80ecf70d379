"""A cluster of real processes on loopback, whose groups are configured by hand. nodes.py has clusters of nodes."""
from __future__ import annotations

import contextlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Self

sys.path.append(os.path.join(os.path.dirname(os.path.abspath(__file__)), ".."))
from ports import free_ports
from processes import BIN_DIR, frozen, spawn  # noqa: F401
from servers import CONTROLLERS, Server, addresses
from waiting import eventually, wait_until

CLUSTER = "python"


class Cluster:
    """Entering it starts the controllers and the groups, and joins the groups. Leaving it kills all its processes.

    A test that starts the servers itself does not enter it, and calls close().
    """

    server_class = Server
    command_timeout_s = 30  # of shardctl

    def __init__(self, bin_dir: str | Path = BIN_DIR, groups: Sequence[int] = (3,), shards: int = 8, *, controllers: int = 1,
                 name: str = CLUSTER, flags: Sequence[str] = (), replica_flags: Sequence[str] = (), metrics: bool = False,
                 disk_bytes: int = 0, work: Path | None = None) -> None:
        """`groups` has the size of group 1, 2 and so on. `flags` are for all servers.

        `replica_flags`, `metrics` and `disk_bytes` are for data replicas: each then serves its metrics, or gets a file
        system of that size, which needs a mount namespace. `work` is a directory to use instead of a temporary one.
        """
        self.bin_dir, self.shards, self.name = bin_dir, shards, name
        self.flags, self.replica_flags = list(flags), list(replica_flags)
        self.has_metrics, self.disk_bytes = metrics, disk_bytes
        self.work = str(work or tempfile.mkdtemp(prefix=f"shardkv-{name}-"))
        self.groups: dict[int, list[Server]] = {}
        self._cleanup = contextlib.ExitStack()
        if not work:
            self._cleanup.callback(shutil.rmtree, self.work)
        self.controllers = addresses(self.new_group(CONTROLLERS, controllers))
        self.environment = os.environ | {"SHARDKV_CONTROLLERS": self.controllers, "SHARDKV_CLUSTER": name}
        for group, size in enumerate(groups, 1):
            self.new_group(group, size)

    def __enter__(self) -> Self:
        try:
            self.create()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def create(self) -> None:
        for server in self.servers():
            server.start()
        if groups := [group for group in self.groups if group != CONTROLLERS]:
            self.join(*groups, seconds=20)
        else:
            self.must("query", seconds=20)

    def close(self) -> None:
        self._cleanup.close()

    # ---- servers

    def new_address(self, group: int, number: int) -> str:
        return f"127.0.0.1:{free_ports(1)[0]}"

    def new_group(self, group: int, size: int = 1) -> list[Server]:
        """Neither starts nor joins it."""
        servers = self.groups[group] = [self.server_class(self, group, number) for number in range(1, size + 1)]
        for server in servers:
            server.peers = servers
            if group != CONTROLLERS and self.has_metrics:
                server.metrics = self.new_address(group, server.id)
            if group != CONTROLLERS and self.disk_bytes:
                server.data.mkdir()
                subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={self.disk_bytes}", "tmpfs", server.data], check=True)
                self._cleanup.callback(subprocess.run, ["umount", "--lazy", server.data], check=True)
        return servers

    def start_group(self, group: int, size: int = 1) -> list[Server]:
        """Starts a group's servers, and does not join it. `size` applies if the group is new."""
        servers = self.groups.get(group) or self.new_group(group, size)
        for server in servers:
            server.start()
        return servers

    def join(self, *groups: int, seconds: float = 120) -> None:
        """Returns when the groups serve their shards."""
        self.must("join", *(f"{group}={addresses(self.groups[group])}" for group in groups), "--wait", seconds=seconds)

    def servers(self) -> list[Server]:
        return [server for group in self.groups.values() for server in group]

    def data_servers(self) -> list[Server]:
        return [server for server in self.servers() if server.group != CONTROLLERS]

    def server(self, group: int, number: int = 1) -> Server:
        return self.groups[group][number - 1]

    @property
    def controller(self) -> Server:
        """The first one."""
        return self.server(CONTROLLERS)

    @property
    def replicas(self) -> list[str]:
        """The addresses of group 1."""
        return [server.address for server in self.groups[1]]

    def start_replica(self, number: int) -> None:
        self.server(1, number).start()

    def kill(self, number: int) -> None:
        """Kills a replica of group 1."""
        self.server(1, number).kill()

    def leader(self, group: int = 1) -> int:
        """Waits for a leader, and returns its ID."""
        def find(output: str) -> int:
            return next((int(member["id"]) for member in json.loads(output) if member["leader"]), 0)

        return find(self.must("member", "list", str(group or "controllers"), "--json", accept=find))

    def stopped_group(self) -> contextlib.AbstractContextManager[None]:
        """All data replicas take messages, and answer none."""
        return frozen(*(server.process for server in self.data_servers() if server.is_running()))

    # ---- programs

    def spawn(self, command: Sequence[str | Path], environment: Mapping[str, str] | None = None,
              **options: Any) -> subprocess.Popen:
        """As processes.spawn. The process is killed with the cluster."""
        process = self._cleanup.enter_context(spawn(command, environment or self.environment, **options))
        self._cleanup.callback(process.kill)
        return process

    def run(self, *arguments: str, stdin: str = "", program: str = "shardctl", **options: Any) -> subprocess.CompletedProcess[str]:
        return subprocess.run([os.path.join(self.bin_dir, program), *arguments], input=stdin, capture_output=True, text=True,
                              timeout=self.command_timeout_s, check=False, **{"env": self.environment} | options)

    ctl = run

    def ctl_as_gateway(self, *arguments: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        """May write the gateways' rows. It is always of this version, whatever the servers are."""
        return self.run(*arguments, stdin=stdin, program=os.path.abspath(f"{BIN_DIR}/shardctl-as-gateway"))

    def must(self, *arguments: str, accept: Callable[[str], object] = lambda output: True, seconds: float = 120) -> str:
        """Repeats a shardctl command until it succeeds with an output that is accepted, and returns that."""
        results = []

        def attempt() -> None:
            results.append(result := self.run(*arguments))
            assert result.returncode == 0 and accept(result.stdout), result

        eventually(attempt, seconds)
        return results[-1].stdout

    @contextlib.contextmanager
    def paused_ctl(self, sleeps: int, *arguments: str) -> Iterator[tuple[subprocess.Popen[str], Callable[[], None]]]:
        """Runs shardctl until its --rate makes it sleep for the `sleeps`th time; see support/cluster/stall_sleep.c.

        Yields the process, and a function that lets it finish at full speed.
        """
        marker = os.path.join(tempfile.mkdtemp(dir=self.work), "paused")
        environment = self.environment | {"LD_PRELOAD": os.path.join(self.bin_dir, "../tests/libstall-sleep.so"),
                                          "STALL_SLEEP_FILE": marker, "STALL_SLEEP_NUMBER": str(sleeps)}
        with spawn([f"{self.bin_dir}/shardctl", *arguments], environment, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
                   text=True) as process:
            try:
                wait_until(lambda: os.path.exists(marker) or process.poll() is not None, "shardctl is paused")
                assert process.poll() is None, process.communicate()
                yield process, lambda: os.remove(marker)
            finally:
                process.kill()
