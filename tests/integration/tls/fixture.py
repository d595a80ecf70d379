"""A cluster whose servers and clients each have their own TLS settings, and a load that tolerates no failed call."""
from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from ports import free_ports

import shardkv

CERTS_SH = Path(__file__).resolve().parents[3] / "deploy" / "certs.sh"
HANG_S = 120
SHARD_COUNT = 4


def wait_until(condition: Callable[[], object], what: str) -> None:
    deadline = time.monotonic() + HANG_S
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.05)


def tls_flags(certs: Path | None, name: str) -> list[str]:
    """Here and below, `certs` is a directory of certs.sh, and None means plaintext."""
    return [f"--tls-ca={certs}/ca.pem", f"--tls-cert={certs}/{name}.pem", f"--tls-key={certs}/{name}.key"] if certs else []


@dataclass
class Server:
    group: int  # 0: a controller
    id: int
    port: int
    data: Path

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.port}"

    def log(self) -> str:
        """Since the last start."""
        return self.data.with_suffix(".log").read_text(errors="replace")

    def await_log(self, text: str) -> None:
        wait_until(lambda: text in self.log(), f"{self.data.name} logs '{text}'")


class Cluster:
    def __init__(self, bin_dir: Path, directory: Path, group_sizes: list[int]) -> None:
        self.bin_dir = bin_dir
        self.directory = directory
        self.groups = [[Server(group, i, port, directory / f"{group}-{i}") for i, port in enumerate(free_ports(size), 1)]
                       for group, size in enumerate(group_sizes)]
        self.servers = [server for group in self.groups for server in group]
        self.controllers = ",".join(server.address for server in self.groups[0])
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("SHARDKV_")}
        self.environment |= {"SHARDKV_CLUSTER": "tls", "SHARDKV_CONTROLLERS": self.controllers}
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.certs_sh("authority")
        self.certs_sh("server", "server", "127.0.0.1")
        self.certs = self.certs_sh("client", "root")

    def close(self) -> None:
        for process in self.processes.values():
            process.kill()
            process.wait()

    def certs_sh(self, *arguments: str) -> Path:
        """Returns a copy of the resulting files, which later commands do not change."""
        subprocess.run([CERTS_SH, *arguments], cwd=self.directory, check=True, stdout=subprocess.DEVNULL)
        return Path(shutil.copytree(self.directory / "certs", self.directory / "-".join(arguments)))

    def spawn(self, name: str, program: str, *flags: str) -> None:
        with open(self.directory / f"{name}.log", "wb") as log:
            self.processes[name] = subprocess.Popen(["setpriv", "--pdeathsig=KILL", self.bin_dir / program, *flags],
                                                    env=self.environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def terminate(self, name: str) -> None:
        if name in self.processes:
            self.processes[name].terminate()
            code = self.processes[name].wait(HANG_S)
            del self.processes[name]
            assert code == 0, f"{name} exited with {code}"

    def stop(self, server: Server) -> None:
        self.terminate(server.data.name)

    def restart(self, server: Server, certs: Path | None, *flags: str) -> None:
        self.stop(server)
        program = ["shardkv", f"--group={server.group}"] if server.group else ["shardctrler", f"--shards={SHARD_COUNT}"]
        peers = ",".join(f"{peer.id}={peer.address}" for peer in self.groups[server.group])
        self.spawn(server.data.name, *program, f"--id={server.id}", f"--peers={peers}", f"--data={server.data}",
                   "--segment-size=256KiB", "--cpu-priority=0", "--disk-reserve=0", "--election-timeout=300ms",
                   "--stop-grace=200ms", *tls_flags(certs, "server"), *flags)
        server.await_log(" ready ")

    def restart_worker(self, name: str, certs: Path | None) -> None:
        self.terminate(name)
        (self.directory / name).mkdir(exist_ok=True)
        self.spawn(name, "shardkv-worker", "--slots=1", f"--dir={self.directory / name}", f"--writable={self.directory}",
                   *tls_flags(certs, "server"))

    def reload(self, server: Server, event: str = "tls.renewed") -> None:
        self.processes[server.data.name].send_signal(signal.SIGHUP)
        server.await_log(event)

    def start(self, certs: Path | None) -> None:
        for server in self.servers:
            self.restart(server, certs)
        for group in self.groups[1:]:
            wait_until(lambda group=group: self.ctl(certs, "health", group[0].address).returncode == 0, "a group is up")
            self.run(certs, "join", "--wait", f"{group[0].group}={','.join(server.address for server in group)}")
        self.await_healthy(certs)

    def ctl(self, certs: Path | None, *arguments: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run([self.bin_dir / "shardctl", *tls_flags(certs, "root"), *arguments], env=self.environment,
                              stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=2 * HANG_S, check=False)

    def run(self, certs: Path | None, *arguments: str) -> str:
        """The command must succeed at its first attempt."""
        result = self.ctl(certs, f"--timeout={HANG_S}s", *arguments)
        assert result.returncode == 0, result
        return result.stdout

    def await_healthy(self, certs: Path | None) -> None:
        wait_until(lambda: self.ctl(certs, "health").returncode == 0, "the cluster is healthy")

    def migrate(self, certs: Path | None) -> None:
        """Moves shard 0 to the other one of groups 1 and 2."""
        target = 3 - json.loads(self.run(certs, "query", "--json"))["owners"][0]
        self.run(certs, "move", "0", str(target), "--wait")

    def connect(self, certs: Path | None) -> shardkv.Client:
        files = {"tls_ca_file": f"{certs}/ca.pem", "tls_certificate_file": f"{certs}/root.pem",
                 "tls_key_file": f"{certs}/root.key"} if certs else {}
        return shardkv.connect(self.controllers, cluster="tls", timeout=HANG_S, open_timeout=HANG_S, **files)


class Load:
    """Writes keys of all shards in turn. Each write must be read back, and must reach a watch exactly once."""

    KEY_COUNT = 16

    def __init__(self, cluster: Cluster, certs: Path | None) -> None:
        self.db = cluster.connect(certs)
        self.prefix = f"{time.monotonic_ns()}/"
        self.watch = self.db.watch(prefix=self.prefix)
        self.count = 0
        self.error: Exception | None = None
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self._run, daemon=True)

    def _run(self) -> None:
        try:
            while not self.stopping.wait(0.005):
                key, value = f"{self.prefix}{self.count % self.KEY_COUNT}".encode(), b"%d" % self.count
                self.db.put(key, value)
                row = self.db.get(key)
                assert row is not None and row.value == value, row
                change = self.watch.next(timeout=HANG_S)
                assert change is not None and (change.kind, change.key, change.value) == ("put", key, value), change
                self.count += 1
        except Exception as error:  # noqa: BLE001  (raised again on the test's thread)
            self.error = error

    def await_progress(self) -> None:
        goal = self.count + self.KEY_COUNT
        wait_until(lambda: self.error or self.count >= goal, "the load makes progress")
        if self.error:
            raise self.error

    def __enter__(self) -> Self:
        self.thread.start()
        self.await_progress()
        return self

    def __exit__(self, error_type: object, *_: object) -> None:
        self.stopping.set()
        if error_type is None:
            self.thread.join()
            self.db.close()
            if self.error:
                raise self.error
            print(f"{self.count} writes, reads and watch events without a failure")
