"""The processes under test: a cluster with TLS, and the throwaway clusters that backups are restored into."""
# Memtables and Raft logs are 1 or 2 MiB, so flushes, compactions and Raft snapshots are frequent. About half of the
# replicas have caches of 1 MiB, and the others run with the smallest --memory.

from __future__ import annotations

import collections
import contextlib
import functools
import http.client
import json
import os
import re
import shutil
import signal
import ssl
import subprocess
import threading
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO, Any, Protocol

from keys import SHARD_COUNT
from network import HOST_COUNT, Network

import shardkv

# isort: split
# network.py has put the harness on the path.
import processes as harness
from servers import CONTROLLERS, server_command
from waiting import holds_within  # noqa: F401

PATIENCE_S = 120  # for anything that must happen eventually
USERS = ("root", "tenant", "worker", "analyst")
TLS_VARIABLES = ("SHARDKV_TLS_CA", "SHARDKV_TLS_CERT", "SHARDKV_TLS_KEY")
# With these commands the test observes the cluster. Most give each replica only two seconds to connect and reply.
OBSERVER_COMMANDS = ("health", "node", "query", "scrub", "status", "wait")
OBSERVER = "shardctl-observer"
EVENT = re.compile(r"^\S+ \w+ ((?:\w+=\S+ )*)([\w.]+)(.*)", re.MULTILINE)
FIELD = re.compile(r'(\w+)="?([^\s"]*)')


class Violation(Exception):
    """The cluster broke a guarantee."""


def expect(condition: object, message: str) -> None:
    if not condition:
        raise Violation(message)


def spawn(command: list[str], environment: dict[str, str], stdout: int | IO[bytes],
          stderr: int | IO[bytes]) -> subprocess.Popen[bytes]:
    """Starts a process that cannot outlive the test."""
    return harness.spawn(command, environment, stdout=stdout, stderr=stderr, start_new_session=True)


def terminate(processes: dict[str, subprocess.Popen[bytes]]) -> None:
    for process in processes.values():
        process.terminate()
    for name, process in processes.items():
        expect(process.wait(PATIENCE_S) == 0, f"{name} exited with {process.returncode} on SIGTERM")


@dataclass
class Result:
    code: int
    out: str
    err: str

    def __str__(self) -> str:
        return f"exit code {self.code}: {(self.err.strip() or self.out.strip())[-1500:]}"


class Shardctl:
    def __init__(self, bin_dir: Path, environment: dict[str, str]) -> None:
        self.program = str(bin_dir / "shardctl")
        self.observer = str(bin_dir / OBSERVER)
        self.environment = environment

    def start(self, *arguments: object) -> subprocess.Popen[bytes]:
        program = self.observer if arguments[0] in OBSERVER_COMMANDS else self.program
        return spawn([program, *map(str, arguments)], self.environment, subprocess.PIPE, subprocess.PIPE)

    def progress(self, err: bytes) -> int:
        """The finished tasks of a job, or the restarts of a backup, which gives up after ten. Both are bounded."""
        if job := re.search(rb"^job (\S+)$", err, re.MULTILINE):
            status = self.json("job", "status", job[1].decode())
            return sum(int(status.get(phase, {}).get("done", 0)) for phase in ("map", "reduce"))
        return min(err.count(b"starting over"), 10)

    def finish(self, process: subprocess.Popen[bytes]) -> Result:
        """A command hangs if it makes no progress for twice the patience."""
        progress = 0
        while True:
            try:
                out, err = process.communicate(timeout=2 * PATIENCE_S)
                break
            except subprocess.TimeoutExpired as expired:
                before, progress = progress, self.progress(expired.stderr or b"")
                if progress <= before:
                    process.kill()
                    raise Violation(f"{process.args!r} hangs: {process.communicate()[1][-1000:]!r}") from None
        result = Result(process.returncode, out.decode(errors="replace"), err.decode(errors="replace"))
        crashed = result.code < 0 and -result.code not in (signal.SIGINT, signal.SIGTERM, signal.SIGKILL)
        expect(not crashed, f"{process.args!r} crashed with {result}")
        return result

    def __call__(self, *arguments: object) -> Result:
        return self.finish(self.start(*arguments))

    def until_done(self, *arguments: object, done_if: str | None = None) -> Result:
        """Repeats a command until it succeeds, or fails with a message that matches `done_if`."""
        deadline = time.monotonic() + PATIENCE_S
        while True:
            result = self(*arguments)
            if result.code == 0 or (done_if is not None and re.search(done_if, result.err)):
                return result
            expect(time.monotonic() < deadline,
                   f"'shardctl {' '.join(map(str, arguments))}' keeps failing with {result.out[-1500:]} {result}")
            time.sleep(0.3)

    def json(self, *arguments: object) -> Any:
        return json.loads(self.until_done(*arguments, "--json").out)


class Process(Protocol):
    """A server, a node or a gateway."""

    bin_dir: Path
    process: subprocess.Popen[bytes] | None
    log_offset: int

    @property
    def address(self) -> str: ...

    @property
    def log(self) -> Path: ...


@dataclass
class Server:
    group: int
    id: int
    host: int
    address: str
    bin_dir: Path
    data: Path
    process: subprocess.Popen[bytes] | None = None  # None while the test keeps it down
    log_offset: int = 0
    metrics: str = ""  # the address of a data server's metrics

    @property
    def log(self) -> Path:
        return self.data.with_suffix(".log")

    def __str__(self) -> str:
        return self.data.name


@dataclass
class Group:
    id: int
    servers: list[Server]
    flags: list[str]
    # Held by the fault that disturbs the group. One fault at a time leaves a quorum with all data.
    claim: threading.Lock = field(default_factory=threading.Lock)

    @property
    def name(self) -> str:
        return "controllers" if self.id == CONTROLLERS else str(self.id)


def plain_environment(name: str, controllers: str) -> dict[str, str]:
    inherited = {key: value for key, value in os.environ.items()
                 if not key.startswith("SHARDKV_") and not key.lower().endswith("_proxy")}
    return inherited | {"SHARDKV_CLUSTER": name, "SHARDKV_CONTROLLERS": controllers}


def tls_files(directory: Path, name: str) -> list[str]:
    return [str(directory / file) for file in ("ca.pem", f"{name}.pem", f"{name}.key")]


SMALL_LOG = ["--segment-size=256KiB", "--log-cache-size=1MiB", "--cpu-priority=0", "--disk-reserve=0"]
SMALL_CACHES = ["--block-cache-size=1MiB", "--row-cache-size=1MiB"]
SMALL_BUDGET = ["--memory=128MiB"]  # the replica resizes its caches under load


class Cluster:
    """What the workloads use. ManualCluster starts each replica itself; NodeCluster leaves that to `shardkv node`."""

    worker_slots: tuple[int, ...] = (2,)  # of each MapReduce worker

    def __init__(self, directory: Path, network: Network, bin_dir: Path, server_bin_dir: Path, timeout_s: float) -> None:
        self.directory = directory
        self.certs = directory / "certs"
        self.scratch_certs = self.certs
        self.network = network
        self.bin_dir = bin_dir
        self.server_bin_dir = server_bin_dir  # of groups that are created from now on
        self.timeout_s = timeout_s  # of a client's calls
        self.controllers = ""  # the addresses that clients list
        self.event_counts: collections.Counter[str] = collections.Counter()  # of the servers' logs
        self.history_dropped_at = 0.0  # when a replica last lost its change log and its pinned snapshots
        self.ca_lock = threading.Lock()  # held during a CA rotation, and while a workload needs the CA unchanged
        self.gateways: list[Process] = []
        self.stall_library: Path | None = None  # preloaded into the servers
        self._lock = threading.RLock()
        self._workers: list[subprocess.Popen[bytes]] = []

    def create(self) -> None:
        """Starts the first servers, and returns when every shard has a group."""
        raise NotImplementedError

    def servers(self) -> Sequence[Process]:
        raise NotImplementedError

    def metrics_addresses(self) -> list[str]:
        """Together, they serve the metrics of all data replicas."""
        raise NotImplementedError

    def metric(self, address: str, name: str) -> int:
        """The sum over all labels. Beyond loopback, the metrics need TLS and a user."""
        connection = http.client.HTTPConnection(address, timeout=PATIENCE_S)
        if not address.startswith("127."):
            ca, certificate, key = (self.ctl.environment[variable] for variable in TLS_VARIABLES)
            context = ssl.create_default_context(cafile=ca)
            context.load_cert_chain(certificate, key)
            connection = http.client.HTTPSConnection(address, timeout=PATIENCE_S, context=context)
        with contextlib.closing(connection):
            connection.request("GET", "/metrics")
            text = connection.getresponse().read().decode()
        return sum(int(float(count)) for count in re.findall(rf"^shardkv_{name}(?:{{.*}})? (\S+)", text, re.MULTILINE))

    def renew_guest(self) -> None:
        """Writes a new key to guest.key, and a certificate without permissions to guest.pem."""
        raise NotImplementedError

    def owners(self) -> list[int]:
        owners: list[int] = self.ctl.json("query")["owners"]
        return owners

    def await_migrations(self) -> None:
        """In one call: each new `wait` also includes the range migrations that have started meanwhile."""
        try:
            self.ctl.until_done("wait", f"--wait-timeout={PATIENCE_S}s")
        except Violation as error:
            raise Violation(f"{error}\n{self._describe_migrations()}") from None

    def _describe_migrations(self) -> str:
        """For a failure's message, because the data directory may not outlive the run."""
        events = sorted(f"{line[:240]} ({server})" for server in self.servers()
                        for line in server.log.read_text(errors="replace").splitlines()
                        if re.search(r" (move|mover|job|shard|apply|raft)\.\w+", line))
        return "\n".join([self.ctl("moves").out, self.ctl("status").out, *events[-80:]])

    # ---- identities

    def _make_certificates(self, directory: Path) -> None:
        directory.mkdir()

        def make(name: str, *more: str) -> None:
            subprocess.run(
                ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes",
                 "-days", "30", "-subj", f"/CN={name}", "-keyout", f"{name}.key", "-out", f"{name}.pem", *more],
                cwd=directory, check=True, capture_output=True)

        make("ca")
        signed = ["-CA", "ca.pem", "-CAkey", "ca.key", "-addext", "basicConstraints=CA:FALSE"]
        hosts = sorted({f"IP:{self.network.ip(host)}" for host in range(HOST_COUNT)})
        make("scratch", *signed, "-addext", "subjectAltName=IP:127.0.0.1")
        make("server", *signed, "-addext", "subjectAltName=" + ",".join(hosts))
        for user in USERS:
            make(user, *signed, *(["-addext", "subjectAltName=IP:127.0.0.1"] if user == "worker" else []))

    def _tls_files(self, name: str) -> list[str]:
        return tls_files(self.certs, name)

    def _environment_of(self, name: str) -> dict[str, str]:
        return plain_environment("mixed", self.controllers) | dict(zip(TLS_VARIABLES, self._tls_files(name)))

    @functools.cached_property
    def ctl(self) -> Shardctl:
        return self.ctl_of("root")

    def ctl_of(self, user: str) -> Shardctl:
        return Shardctl(self.bin_dir, self._environment_of(user))

    def connect(self, user: str = "root", reads: str = "auto", timeout: float = 0) -> shardkv.Client:
        ca, certificate, key = self._tls_files(user)
        return shardkv.connect(self.controllers, cluster="mixed", timeout=timeout or self.timeout_s, open_timeout=PATIENCE_S,
                               tls_ca_file=ca, tls_certificate_file=certificate, tls_key_file=key, reads=reads)

    # ---- processes

    def start_worker(self) -> None:
        if self._workers:
            return
        for number, slots in enumerate(self.worker_slots):
            directory = self.directory / f"worker{number}"
            directory.mkdir()
            command = [str(self.bin_dir / "shardkv-worker"), f"--slots={slots}", f"--dir={directory}",
                       f"--address={self.network.new_address(None)}"]
            if b"--readable" in Path(command[0]).read_bytes():  # workers before 0.5 write to all of /tmp
                command.append(f"--writable={self.directory}")
            with open(self.directory / "worker.log", "ab") as log:
                self._workers.append(spawn(command, self._environment_of("worker"), log, log))

    def _preload(self, server: Process) -> dict[str, str]:
        return {"LD_PRELOAD": str(self.stall_library), "STALL_PREFIX": str(server.log)} if self.stall_library else {}

    @contextlib.contextmanager
    def stalled(self, servers: Sequence[Process], part: str) -> Iterator[None]:
        """Blocks a part of each server, or sets its clock back; see support/cluster/stall_server.c."""
        with contextlib.ExitStack() as stack:
            for server in servers:
                path = Path(f"{server.log}.stall-{part}")
                path.touch()
                stack.callback(path.unlink)
            yield

    def process_ids(self) -> dict[str, int]:
        """Of the running servers, gateways and workers, by name."""
        processes = {server.log.stem: server.process for server in [*self.servers(), *self.gateways]}
        processes |= {f"worker{number}": worker for number, worker in enumerate(self._workers)}
        return {name: process.pid for name, process in processes.items() if process is not None}

    def check_processes(self) -> None:
        with self._lock:
            for server in [*self.servers(), *self.gateways]:
                # A gateway is killed without the lock, after its `process` is cleared.
                if (process := server.process) is not None and process.poll() is not None and process is server.process:
                    last = "\n".join(server.log.read_text(errors="replace").splitlines()[-4:])
                    raise Violation(f"server {server} exited by itself with {process.returncode}:\n{last}")
            expect(all(worker.poll() is None for worker in self._workers), "a MapReduce worker exited; see worker.log")

    def read_logs(self) -> None:
        """Counts the events that the servers have logged since the last call."""
        with self._lock:
            for server in self.servers():
                self._read_log(server)

    def _read_log(self, server: Process) -> None:
        with contextlib.suppress(FileNotFoundError), open(server.log, "rb") as log:
            log.seek(server.log_offset)
            text = log.read()
            text = text[:text.rfind(b"\n") + 1]
            server.log_offset += len(text)
            for context, event, details in EVENT.findall(text.decode(errors="replace")):
                self.event_counts[event] += 1
                self._on_event(server, event, dict(FIELD.findall(context + details)))

    def _on_event(self, server: Process, event: str, fields: dict[str, str]) -> None:
        expect(event != "move.mismatch", f"a shard's copy differed from its source; see {server.log}")
        if event == "snapshot.restored" and fields.get("group") != str(CONTROLLERS):
            self.history_dropped_at = time.monotonic()

    def shut_down(self) -> None:
        """Stops every process gracefully, which is when a sanitizer looks for leaks."""
        def take(servers: Sequence[Process]) -> dict[str, subprocess.Popen[bytes]]:
            processes = {str(server): server.process for server in servers if server.process is not None}
            for server in servers:
                server.process = None
            return processes

        with self._lock:
            clients = take(self.gateways) | {f"worker{number}": worker for number, worker in enumerate(self._workers)}
            self._workers = []
        terminate(clients)
        with self._lock:
            servers = take(self.servers())
        terminate(servers)

    def close(self) -> None:
        with self._lock:
            processes = [*self._workers, *(server.process for server in [*self.servers(), *self.gateways])]
            self._workers = []
            for server in self.servers():
                server.process = None
        for process in filter(None, processes):
            process.kill()
            process.wait()


class ManualCluster(Cluster):
    def __init__(self, directory: Path, network: Network, bin_dir: Path, server_bin_dir: Path, timeout_s: float) -> None:
        super().__init__(directory, network, bin_dir, server_bin_dir, timeout_s)
        self.groups: dict[int, Group] = {}
        self._free_hosts = list(range(HOST_COUNT))
        self._next_group = CONTROLLERS
        self._make_certificates(self.certs)
        controllers = self._new_group([f"--shards={SHARD_COUNT}", "--flush-log-size=1MiB"])
        self.controllers = ",".join(server.address for server in controllers.servers)

    def create(self) -> None:
        self.start_controllers()
        self.join(self.start_group(buffer_mib=2))

    def metrics_addresses(self) -> list[str]:
        return [server.metrics for group in self.data_groups() for server in group.servers]

    def renew_guest(self) -> None:
        subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
                        "-keyout", "guest.key", "-subj", "/CN=shared", "-CA", "ca.pem", "-CAkey", "ca.key",
                        "-addext", "basicConstraints=CA:FALSE", "-out", "guest.pem"], cwd=self.certs, check=True, capture_output=True)

    # ---- groups

    def _new_group(self, flags: list[str]) -> Group:
        with self._lock:
            number, self._next_group = self._next_group, self._next_group + 1
            hosts = [self._free_hosts.pop(0) for _ in range(3)]
            servers = [Server(number, i, host, self.network.new_address(host), self.server_bin_dir,
                              self.directory / f"{number}-{i}") for i, host in enumerate(hosts, 1)]
            group = Group(number, servers, flags)
            group.claim.acquire()
            self.groups[number] = group
            return group

    def start_controllers(self) -> None:
        for server in self.groups[CONTROLLERS].servers:
            self.start(server)
        self.groups[CONTROLLERS].claim.release()
        self.ctl.until_done("query")

    def start_group(self, buffer_mib: int) -> Group:
        """Starts three new replicas, and waits for their leader. The caller joins the group."""
        group = self._new_group([f"--memtable-size={buffer_mib}MiB", f"--flush-log-size={buffer_mib}MiB"])
        try:
            for server in group.servers:
                self.start(server)
            for server in group.servers:
                self.await_healthy(server)
            if self.server_bin_dir != self.bin_dir:
                # Release 0.2 loses rows if a backup pins a database whose only SST file was ingested. An orderly
                # restart makes the first write go through RocksDB's memtable instead.
                for server in group.servers:
                    self.stop(server)
                    self.start(server)
                    self.await_healthy(server)
        finally:
            group.claim.release()
        return group

    def join(self, group: Group) -> None:
        addresses = ",".join(server.address for server in group.servers)
        self.ctl.until_done("join", f"{group.id}={addresses}", done_if="already")
        self.await_migrations()

    def remove_group(self, group: Group) -> None:
        with group.claim:
            for server in group.servers:
                self.stop(server)
                shutil.rmtree(server.data)
            self.read_logs()
            with self._lock:
                del self.groups[group.id]
                self._free_hosts += [server.host for server in group.servers]

    def data_groups(self) -> list[Group]:
        """Oldest first."""
        with self._lock:
            return [group for group in self.groups.values() if group.id != CONTROLLERS]

    def servers(self) -> list[Server]:
        with self._lock:
            return [server for group in self.groups.values() for server in group.servers]

    def leader(self, group: Group) -> Server | None:
        result = self.ctl("member", "list", group.name, "--json", "--timeout=2s")
        leaders = [member["id"] for member in json.loads(result.out) if member["leader"]] if result.code == 0 else []
        return group.servers[leaders[0] - 1] if leaders else None

    def await_healthy(self, server: Server) -> None:
        self.ctl.until_done("health", server.address)

    # ---- processes

    def start(self, server: Server) -> None:
        group = self.groups[server.group]
        peers = {peer.id: peer.address for peer in group.servers}
        command = [*self.network.command_prefix(server.host), *server_command(server.bin_dir, group.id, server.id, server.data, peers),
                   "--election-timeout=500ms", *SMALL_LOG, *group.flags]
        if group.id != CONTROLLERS:
            server.metrics = server.metrics or self.network.new_address(server.host)
            command.append(f"--metrics={server.metrics}")
            has_budget = server.bin_dir == self.bin_dir and (group.id + server.id) % 2 == 0  # 0.2 lacks --memory
            command += SMALL_BUDGET if has_budget else SMALL_CACHES
        with open(server.log, "ab") as log:
            server.process = spawn(command, self._environment_of("server") | self._preload(server), log, log)

    def stop(self, server: Server, how: signal.Signals = signal.SIGTERM) -> None:
        with self._lock:
            process, server.process = server.process, None
        assert process is not None
        expect(process.poll() is None, f"server {server} exited by itself with {process.returncode}; see {server.log}")
        if server.group != CONTROLLERS:
            self.history_dropped_at = time.monotonic()
        process.send_signal(how)
        try:
            code = process.wait(PATIENCE_S)
        except subprocess.TimeoutExpired:
            server.process = process
            raise Violation(f"server {server} ignores {how.name}; see {server.log}") from None
        if server.group != CONTROLLERS:
            self.history_dropped_at = time.monotonic()  # again: it may have flushed more before it exited
        expect(code == (0 if how == signal.SIGTERM else -how), f"server {server} exited with {code} on {how.name}")

    @contextlib.contextmanager
    def paused(self, servers: list[Server]) -> Iterator[None]:
        processes = [server.process for server in servers if server.process is not None]
        for process in processes:
            process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            for process in processes:
                process.send_signal(signal.SIGCONT)


@contextlib.contextmanager
def scratch_cluster(source: Cluster, directory: Path) -> Iterator[Shardctl]:
    """An empty cluster of one controller and one replica, with another number of shards than `source`."""
    controller, replica = source.network.new_address(None), source.network.new_address(None)
    environment, root = (plain_environment("scratch", controller) | dict(zip(TLS_VARIABLES, tls_files(source.scratch_certs, name)))
                         for name in ("scratch", "root"))
    ctl = Shardctl(source.bin_dir, root)
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir()
    with contextlib.ExitStack() as stack:
        def start(group: int, address: str, *flags: str) -> None:
            command = [*server_command(source.bin_dir, group, 1, directory / str(group), {1: address}),
                       "--election-timeout=50ms", "--heartbeat=20ms", *flags, *SMALL_LOG]
            with open(directory / f"{group}.log", "ab") as log:
                process = spawn(command, environment, log, log)
            stack.callback(process.wait)
            stack.callback(process.kill)

        start(CONTROLLERS, controller, "--shards=4")
        ctl.until_done("query")
        start(1, replica)
        ctl.until_done("join", "--wait", f"1={replica}", done_if="already")
        yield ctl
