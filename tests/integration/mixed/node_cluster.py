"""A cluster of `shardkv node` processes, each in a network namespace, with TLS from a join token and the built-in CA."""
# The cluster has 16 shards. The built-in CA also issues the certificates of the users and of two MapReduce workers.
# Clients and API calls use the nodes' addresses. Backups are restored into clusters without nodes.

from __future__ import annotations

import collections
import contextlib
import os
import secrets
import shutil
import signal
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from cluster import (
    CONTROLLERS,
    PATIENCE_S,
    SMALL_LOG,
    Cluster,
    Process,
    Shardctl,
    expect,
    holds_within,
    plain_environment,
    spawn,
)
from keys import SHARD_COUNT
from network import Network

sys.path.append(str(Path(__file__).resolve().parents[2] / "support" / "python"))
from machine_faults import MachineFaults
from node_layout import NODE_PORT, NodeLayout

MACHINES_MIN, MACHINES_MAX = 3, 5
ADDRESS_COUNT = MACHINES_MAX + 1
# Three machines then have three groups, and more machines have four. A multiple keeps the tags of keys.py in distinct shards.
SHARDS = 2 * SHARD_COUNT


class Machine(NodeLayout):
    """One machine's life. A later machine may have the same address, but has a new directory and log."""

    def __init__(self, cluster: NodeCluster, host: int, number: int) -> None:
        super().__init__(cluster.network.ip(host), cluster.directory / f"node{number}")
        self.namespace = host
        self.metrics = f"{self.host}:9400"
        self.bin_dir = cluster.server_bin_dir
        self.log_offset = 0
        self.faults = cluster.faults_build and MachineFaults(cluster.faults_build, self.data.with_suffix(".faults"))
        self.led_term = 0  # the last term in which its controller was the leader
        self.expected_exits: collections.Counter[int] = collections.Counter()  # by group

    def set_faults(self, **faults: int) -> None:
        assert self.faults, "the round has no library of machine faults"
        self.faults.set(**faults)

    def __str__(self) -> str:
        return f"{self.data.name} ({self.host})"


class NodeCluster(Cluster):
    worker_slots = (1, 1)  # they fetch from each other, with certificates of the built-in CA

    def __init__(self, directory: Path, network: Network, bin_dir: Path, server_bin_dir: Path, timeout_s: float) -> None:
        super().__init__(directory, network, bin_dir, server_bin_dir, timeout_s)
        self.scratch_certs = directory / "scratch-certs"  # the built-in CA certifies only nodes and users
        self._make_certificates(self.scratch_certs)
        # Clients keep this list for the whole round. Some of its addresses have no machine.
        self.controllers = ",".join(f"{network.ip(host)}:{NODE_PORT}" for host in range(ADDRESS_COUNT))
        self.machines: list[Machine] = []
        self.settings: list[str] = []  # further ones, for all replicas
        self.server_settings: list[str] = []  # further ones, for data replicas
        self.starts_alone = False
        self.lone_image: Machine | None = None  # of the first machine, from before the others joined
        # From the logs:
        self.instance_ids: dict[int, str] = {}  # by group
        self.step_terms: dict[tuple[int, str], int] = {}  # the controllers' term in which a job first entered a step
        self.group_events: collections.Counter[tuple[int, str]] = collections.Counter()
        self.leaders: dict[int, tuple[int, Machine]] = {}  # the newest term of each group, and who won it
        self.faults_build: Path | None = None  # has the library of MachineFaults, if a fault needs it
        self._free_hosts = list(range(ADDRESS_COUNT))
        self._machine_count = 0
        self._issue_lock = threading.Lock()

    def create(self) -> None:
        shared = [flag.removeprefix("--") for flag in SMALL_LOG if not flag.startswith(("--cpu-priority", "--disk-reserve"))]
        shared += [f"disk-reserve={'64MiB' if self.faults_build else 0}", "flush-log-size=1MiB", *self.settings]
        (self.directory / "controller.conf").write_text("\n".join([*shared, ""]))
        threads = ["compaction-threads=3"] if self.server_bin_dir == self.bin_dir else []  # 0.3 lacks the flag
        (self.directory / "server.conf").write_text("\n".join([*shared, "memtable-size=1MiB", *threads, *self.server_settings, ""]))
        count = 1 if self.starts_alone else MACHINES_MIN
        flags = ["--join=" + ",".join(map(self.network.ip, range(count))), f"--token={secrets.token_hex(16)}"]
        for _ in range(count):
            self._add(flags)
        first = Shardctl(self.bin_dir, plain_environment("mixed", self.controllers) | {"SHARDKV_PROFILE": str(self.certs)})
        result = first("init", *flags, f"--shards={SHARDS}")
        expect(result.code == 0, f"init failed: {result}")
        self.ctl.until_done("user", "add", "shared", done_if="already")
        if self.starts_alone:
            self.ctl.until_done("node", "wait")
            self.lone_image = self.take_image(self.machines[0])
            while len(self.machines) < MACHINES_MIN:
                self._add(flags)
            expect(holds_within(lambda: time.sleep(0.2) or len(set(self.owners())) == MACHINES_MIN, 2 * PATIENCE_S),
                   "the cluster does not grow")
            self.ctl.until_done("node", "wait")

    def servers(self) -> list[Machine]:
        with self._lock:
            return list(self.machines)

    def metrics_addresses(self) -> list[str]:
        return [machine.metrics for machine in self.servers()]

    def process_ids(self) -> dict[str, int]:
        return super().process_ids() | {f"{machine.data.name} group {group}": pid
                                        for machine in self.servers() for group, pid in machine.replicas().items()}

    # ---- identities

    def _tls_files(self, name: str) -> list[str]:
        """The workload that needs a certificate has created its user."""
        with self._issue_lock:
            if name != "root" and not (self.certs / f"{name}.pem").exists():
                host = [f"--host={self.network.ip(None)}"] if name == "worker" else []
                self.ctl.until_done("cert", "issue", name, f"--dir={self.certs}", *host)
        return super()._tls_files(name)

    def renew_guest(self) -> None:
        self.ctl.until_done("cert", "issue", "shared", f"--dir={self.certs}")
        for suffix in (".key", ".pem"):
            (self.certs / f"shared{suffix}").replace(self.certs / f"guest{suffix}")

    # ---- machines

    def _join_flags(self) -> list[str]:
        token = self.ctl.json("node", "token")["token"]
        return ["--join=" + ",".join(machine.host for machine in self.servers()), f"--token={token}"]

    def add(self) -> Machine:
        return self._add(self._join_flags())

    def _add(self, flags: list[str]) -> Machine:
        self._machine_count += 1
        machine = Machine(self, self._free_hosts.pop(0), self._machine_count)
        machine.flags = flags
        self.start(machine)
        with self._lock:
            self.machines.append(machine)
        return machine

    def _preload(self, server: Process) -> dict[str, str]:
        assert isinstance(server, Machine)
        stalls = super()._preload(server)
        if not server.faults:
            return stalls
        faults = server.faults.environment
        return stalls | faults | {"LD_PRELOAD": f"{faults['LD_PRELOAD']} {stalls.get('LD_PRELOAD', '')}"}

    def command(self, machine: Machine) -> list[str]:
        return [*self.network.command_prefix(machine.namespace), *machine.node_command(machine.bin_dir),
                f"--metrics={machine.metrics}", "--cpu-priority=0",
                "--memory=1GiB", f"--server-config={self.directory / 'server.conf'}",
                f"--controller-config={self.directory / 'controller.conf'}", *machine.flags]

    def start(self, machine: Machine, *flags: str) -> None:
        command = [*self.command(machine), *flags]
        with open(machine.log, "ab") as log:
            machine.process = spawn(command, plain_environment("mixed", "") | self._preload(machine), log, log)

    def stop(self, machine: Machine) -> None:
        with self._lock:
            process, machine.process = machine.process, None
        assert process is not None
        self.history_dropped_at = time.monotonic()
        process.send_signal(signal.SIGTERM)
        code = process.wait(PATIENCE_S)
        self.history_dropped_at = time.monotonic()
        expect(code == 0, f"{machine} exited with {code} on SIGTERM")

    def take_image(self, machine: Machine) -> Machine:
        """Restarts the machine to copy its disk. The result has its settings, and a host that no machine uses."""
        self._machine_count += 1
        image = Machine(self, machine.namespace, self._machine_count)
        image.flags, image.namespace = machine.flags, ADDRESS_COUNT
        self.stop(machine)
        shutil.copytree(machine.data, image.data, symlinks=True)
        self.start(machine)
        return image

    def kill(self, machine: Machine) -> None:
        with self._lock:
            machine.kill()
            self.history_dropped_at = time.monotonic()

    def revert(self, machine: Machine, image: Machine) -> None:
        self.kill(machine)
        shutil.rmtree(machine.data)
        image.data.rename(machine.data)
        self.start(machine)

    def replace_disk(self, machine: Machine) -> None:
        self.kill(machine)
        shutil.rmtree(machine.data)
        machine.flags = self._join_flags()
        self.start(machine)

    @contextlib.contextmanager
    def crashing(self, group: int) -> Iterator[None]:
        """Freezes the processes of a group's replicas, and kills them afterward. Their nodes restart them."""
        replicas = {machine: pid for machine in self.servers() if (pid := machine.replicas().get(group))}
        for pid in replicas.values():
            os.kill(pid, signal.SIGSTOP)
        # Now, because the caller may delete the directories.
        groups = {machine: [one for one, process in machine.replicas().items() if process == pid] for machine, pid in replicas.items()}
        try:
            yield
        finally:
            self.history_dropped_at = time.monotonic()
            for machine, pid in replicas.items():
                machine.expected_exits.update(groups[machine])
                os.kill(pid, signal.SIGKILL)

    def destroy(self, machine: Machine) -> None:
        """Kills whatever runs on the machine, and deletes its disk."""
        with self._lock:
            self.kill(machine)
            self._read_log(machine)
            self.machines.remove(machine)
        shutil.rmtree(machine.data)
        self._free_hosts.append(machine.namespace)

    def close(self) -> None:
        with self._lock:
            for machine in self.machines:
                with contextlib.suppress(ProcessLookupError):
                    machine.kill()
        super().close()

    # ---- observations

    def report(self) -> dict[str, Any]:
        report: dict[str, Any] = self.ctl.json("node", "list")
        return report

    def at(self, address: str) -> Machine:
        """The machine of a node's or a replica's address."""
        return next(machine for machine in self.servers() if machine.host == address.partition(":")[0])

    def controller_leader(self) -> Machine:
        """According to the logs, which need no quorum."""
        self.read_logs()
        return max(self.servers(), key=lambda machine: machine.led_term)

    def check_instance_id(self, group: int, instance_id: str, source: object) -> None:
        first = self.instance_ids.setdefault(group, instance_id)
        expect(instance_id == first, f"group {group} was bootstrapped twice: {source} has instance ID {instance_id}, not {first}")

    def _on_event(self, server: Process, event: str, fields: dict[str, str]) -> None:
        super()._on_event(server, event, fields)
        assert isinstance(server, Machine)
        group = int(fields.get("group", -1))
        self.group_events[group, event] += 1
        if event in ("replica.founded", "replica.joins"):
            self.check_instance_id(group, fields["foundation"], server)
        elif event == "raft.role" and fields["role"] == "leader":
            term = int(fields["term"])
            server.led_term = term if group == CONTROLLERS else server.led_term
            if term >= self.leaders.get(group, (0, server))[0]:
                self.leaders[group] = (term, server)
        elif event == "placement.job":
            key = (int(fields["id"]), fields["step"])
            self.step_terms[key] = min(server.led_term, self.step_terms.get(key, server.led_term))
        elif event == "node.replica_deleted" and group != CONTROLLERS:
            self.history_dropped_at = time.monotonic()
        elif event == "node.replica_exited":
            server.expected_exits[group] -= 1
            expect(fields["exit_code"] == str(128 + signal.SIGKILL) and server.expected_exits[group] >= 0,
                   f"a replica of group {group} exited by itself with {fields['exit_code']}; see {server.log}")
