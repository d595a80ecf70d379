"""Addresses for servers, and partitions between them.

The test runs in a user and network namespace of its own, which needs no root. Each server gets a further namespace,
connected to the test's by a veth pair. The test's namespace routes between them, so a routing rule cuts a link.
Clients run in the test's namespace and reach every server, including those on the minority side of a partition.

Where the kernel refuses namespaces, all servers use loopback and there are no partitions.
"""
from __future__ import annotations

import contextlib
import itertools
import os
import subprocess
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "support"))
sys.path.append(str(Path(__file__).resolve().parents[2] / "support" / "python"))
from node_layout import ALL_PORTS
from ports import free_ports

HOST_COUNT = 15  # three controllers and four groups of three
_INSIDE = "SHARDKV_MIXED_NAMESPACE"
_UNSHARE = ["unshare", "--user", "--map-root-user", "--net"]
_FORWARD = "echo 1 >/proc/sys/net/ipv4/ip_forward"


def enter_namespace() -> None:
    """Re-executes this program in a new namespace. Returns if it is already inside, or if the kernel refuses."""
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    if _INSIDE in os.environ:
        return
    probe = f"ip link add host0 type veth peer name eth0 && ip rule add to 10.0.0.1 blackhole && {_FORWARD} && nsenter -V"
    if subprocess.run([*_UNSHARE, "sh", "-c", probe], capture_output=True, check=False).returncode == 0:
        os.environ[_INSIDE] = os.readlink("/proc/self/ns/net")
        os.execvp(_UNSHARE[0], [*_UNSHARE, sys.executable, *sys.argv])


def is_in_namespace() -> bool:
    own = os.readlink("/proc/self/ns/net")
    return os.environ.get(_INSIDE, own) != own


def _ip(commands: Iterable[str], prefix: Iterable[str] = ()) -> None:
    subprocess.run([*prefix, "ip", "-batch", "-"], input="\n".join(commands) + "\n", text=True, check=True)


class Network:
    """Hosts are numbered from 0. Create it on the main thread: the namespaces last as long as that thread."""

    def __init__(self) -> None:
        self.can_partition = is_in_namespace()
        self._holders: list[subprocess.Popen[bytes]] = []
        self._ports = itertools.cycle(range(10000, 30000))
        if self.can_partition:
            subprocess.run(["sh", "-c", f"ip link set lo up && {_FORWARD}"], check=True)
            _ip(["rule add priority 2 lookup local", "rule del priority 0"])  # so that `firewalled` can come first
            for host in range(HOST_COUNT):
                self._add_host(host)

    def _add_host(self, host: int) -> None:
        holder = subprocess.Popen(
            ["setpriv", "--pdeathsig=KILL", "unshare", "--net", "sh", "-c", "echo; exec sleep infinity"],
            stdout=subprocess.PIPE, start_new_session=True)
        self._holders.append(holder)
        assert holder.stdout is not None and holder.stdout.readline(), "cannot create a network namespace"
        _ip([f"link add host{host} type veth peer name eth0 netns {holder.pid}",
             f"address add 10.77.{host}.1/24 dev host{host}", f"link set host{host} up"])
        _ip(["link set lo up", f"address add {self.ip(host)}/24 dev eth0", "link set eth0 up",
             f"route add default via 10.77.{host}.1",
             "rule add priority 2 lookup local", "rule del priority 0"],  # so that `muted` can come first
            self.command_prefix(host))

    def ip(self, host: int | None) -> str:
        """Host None is the test's own loopback."""
        return f"10.77.{host}.2" if self.can_partition and host is not None else "127.0.0.1"

    def new_address(self, host: int | None) -> str:
        return f"{self.ip(host)}:{next(self._ports) if self.can_partition else free_ports(1)[0]}"

    def command_prefix(self, host: int | None) -> list[str]:
        if not self.can_partition or host is None:
            return []
        return ["nsenter", f"--net=/proc/{self._holders[host].pid}/ns/net"]

    @contextlib.contextmanager
    def cut(self, links: list[tuple[int, int]]) -> Iterator[None]:
        """Silently drops the packets of each (source, destination) pair."""
        assert self.can_partition
        rules = [f"from {self.ip(source)} to {self.ip(destination)} priority 100 blackhole" for source, destination in links]
        _ip(f"rule add {rule}" for rule in rules)
        try:
            yield
        finally:
            _ip(f"rule del {rule}" for rule in rules)

    @contextlib.contextmanager
    def muted(self, host: int, port: int | None = None, towards: int | None = None) -> Iterator[None]:
        """Drops what a host sends, also to clients and to itself. It still receives."""
        assert self.can_partition
        rule = "priority 1 blackhole" + (f" ipproto tcp sport {port}" if port else "")
        rule += f" to {self.ip(towards)}" if towards is not None else ""
        _ip([f"rule add {rule} iif lo"], self.command_prefix(host))
        try:
            yield
        finally:
            _ip([f"rule del {rule} iif lo"], self.command_prefix(host))

    @contextlib.contextmanager
    def firewalled(self, host: int, incoming: bool) -> Iterator[None]:
        """Drops the connections to a node's ports, or those that it opens to other nodes."""
        assert self.can_partition
        rule = f"from {self.ip(host)} ipproto tcp {'sport' if incoming else 'dport'} {ALL_PORTS} priority 1 blackhole"
        _ip([f"rule add {rule}"])
        try:
            yield
        finally:
            _ip([f"rule del {rule}"])

    @contextlib.contextmanager
    def aliased(self, host: int, of: int) -> Iterator[None]:
        """Lets a host listen on another's address, at which only it reaches itself."""
        assert self.can_partition
        _ip([f"address add {self.ip(of)}/32 dev lo"], self.command_prefix(host))
        try:
            yield
        finally:
            _ip([f"address del {self.ip(of)}/32 dev lo"], self.command_prefix(host))

    def isolated(self, hosts: list[int]) -> contextlib.AbstractContextManager[None]:
        """Cuts the hosts off from all others."""
        return self.cut([link for a in hosts for b in range(HOST_COUNT) if b not in hosts for link in ((a, b), (b, a))])

    def close(self) -> None:
        for holder in self._holders:
            holder.kill()
            holder.communicate()
