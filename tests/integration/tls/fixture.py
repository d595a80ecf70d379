"""A cluster whose servers and clients each have their own TLS settings, and a load that tolerates no failed call."""
from __future__ import annotations

import functools
import json
import os
import shutil
import signal
import subprocess
import threading
import time
from pathlib import Path
from typing import Self

import waiting
from cluster import Cluster
from servers import Server, addresses

import shardkv

CERTS_SH = Path(__file__).resolve().parents[3] / "deploy" / "certs.sh"
HANG_S = 120
FLAGS = ("--segment-size=256KiB", "--cpu-priority=0", "--disk-reserve=0", "--election-timeout=300ms", "--stop-grace=200ms")
wait_until = functools.partial(waiting.wait_until, seconds=HANG_S, pause=0.05)


def tls_flags(certs: Path | None, name: str) -> list[str]:
    """Here and below, `certs` is a directory of certs.sh, and None means plaintext."""
    return [f"--tls-ca={certs}/ca.pem", f"--tls-cert={certs}/{name}.pem", f"--tls-key={certs}/{name}.key"] if certs else []


class TlsCluster(Cluster):
    command_timeout_s = 2 * HANG_S

    def __init__(self, bin_dir: Path, controllers: int, *groups: int) -> None:
        super().__init__(bin_dir, groups, shards=4, controllers=controllers, name="tls", flags=FLAGS)
        self.directory = Path(self.work)
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("SHARDKV_")}
        self.environment |= {"SHARDKV_CLUSTER": self.name, "SHARDKV_CONTROLLERS": self.controllers}
        self.worker: subprocess.Popen[bytes] | None = None
        self.certs_sh("authority")
        self.certs_sh("server", "server", "127.0.0.1")
        self.certs = self.certs_sh("client", "root")

    def certs_sh(self, *arguments: str) -> Path:
        """Returns a copy of the resulting files, which later commands do not change."""
        subprocess.run([CERTS_SH, *arguments], cwd=self.directory, check=True, stdout=subprocess.DEVNULL)
        return Path(shutil.copytree(self.directory / "certs", self.directory / "-".join(arguments)))

    def stop(self, server: Server) -> None:
        if hasattr(server, "process"):
            assert (code := server.stop(timeout=HANG_S)) == 0, f"{server} exited with {code}"

    def restart(self, server: Server, certs: Path | None, *flags: str) -> None:
        self.stop(server)
        server.start(*tls_flags(certs, "server"), *flags)
        server.await_log(" ready ", HANG_S)

    def restart_worker(self, certs: Path | None) -> None:
        if self.worker:
            self.worker.terminate()
            assert (code := self.worker.wait(HANG_S)) == 0, f"the worker exited with {code}"
        (self.directory / "worker").mkdir(exist_ok=True)
        self.worker = self.spawn([f"{self.bin_dir}/shardkv-worker", "--slots=1", f"--dir={self.directory / 'worker'}",
                                  f"--writable={self.directory}", *tls_flags(certs, "server")], log=self.directory / "worker.log")

    def reload(self, server: Server, event: str = "tls.renewed") -> None:
        server.process.send_signal(signal.SIGHUP)
        server.await_log(event, HANG_S)

    def start(self, certs: Path | None) -> None:
        for server in self.servers():
            self.restart(server, certs)
        for group in list(self.groups.values())[1:]:
            self.must(*tls_flags(certs, "root"), "health", group[0].address, seconds=HANG_S)
            self.succeed(certs, "join", "--wait", f"{group[0].group}={addresses(group)}")
        self.await_healthy(certs)

    def attempt(self, certs: Path | None, *arguments: str) -> subprocess.CompletedProcess[str]:
        return self.run(*tls_flags(certs, "root"), *arguments)

    def succeed(self, certs: Path | None, *arguments: str) -> str:
        """The command must succeed at its first attempt."""
        result = self.attempt(certs, f"--timeout={HANG_S}s", *arguments)
        assert result.returncode == 0, result
        return result.stdout

    def await_healthy(self, certs: Path | None) -> None:
        self.must(*tls_flags(certs, "root"), "health", seconds=HANG_S)

    def migrate(self, certs: Path | None) -> None:
        """Moves shard 0 to the other one of groups 1 and 2."""
        target = 3 - json.loads(self.succeed(certs, "query", "--json"))["owners"][0]
        self.succeed(certs, "move", "0", str(target), "--wait")

    def connect(self, certs: Path | None) -> shardkv.Client:
        files = {"tls_ca_file": f"{certs}/ca.pem", "tls_certificate_file": f"{certs}/root.pem",
                 "tls_key_file": f"{certs}/root.key"} if certs else {}
        return shardkv.connect(self.controllers, cluster=self.name, timeout=HANG_S, open_timeout=HANG_S, **files)


class Load:
    """Writes keys of all shards in turn. Each write must be read back, and must reach a watch exactly once."""

    KEY_COUNT = 16

    def __init__(self, cluster: TlsCluster, certs: Path | None) -> None:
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
