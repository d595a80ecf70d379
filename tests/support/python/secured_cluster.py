"""A cluster with TLS whose servers each have their own loopback address and certificate."""
from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

sys.path.append(os.path.join(os.path.dirname(os.path.abspath(__file__)), ".."))
from ports import free_ports

if TYPE_CHECKING:
    import shardkv

HANG_S = 60
CA_CONFIG = """[ca]
default_ca = test
[test]
database = index
new_certs_dir = .
certificate = ca.pem
private_key = ca.key
default_md = sha256
rand_serial = yes
serial = serial
unique_subject = no
copy_extensions = copy
policy = names
[names]
commonName = supplied
"""
NEW_KEY = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes")


def eventually(check: Callable[[], object]) -> None:
    """Repeats `check` while it returns False or fails an assertion."""
    deadline = time.monotonic() + HANG_S
    while True:
        try:
            assert check() is not False, f"still false after {HANG_S} s"
            return
        except AssertionError:
            if time.monotonic() > deadline:
                raise
        time.sleep(0.1)


class Server:
    def __init__(self, cluster: Cluster, group: int, number: int) -> None:
        self.cluster, self.group, self.id = cluster, group, number
        self.name, self.host = f"server-{group}-{number}", f"127.0.{group + 1}.{number}"
        self.address = f"{self.host}:{free_ports(1)[0]}"
        self.data = cluster.dir / self.name
        self.peers: list[Server] = []
        self.flags: list[str] = []
        self.tuning = ["--segment-size=256KiB", "--cpu-priority=0"]
        self.bin_dir = cluster.bin_dir
        self.process: subprocess.Popen | None = None
        cluster.issue(self.name, self.host)

    def log(self) -> str:
        return self.data.with_suffix(".log").read_text()

    def start(self, tls: bool = True) -> None:
        program = ["shardkv", f"--group={self.group}"] if self.group else ["shardctrler", "--shards=8"]
        program = [str(self.bin_dir / program[0]), *program[1:], *self.flags]
        peers = ["--peers=" + ",".join(f"{peer.id}={peer.address}" for peer in self.peers)] if self.peers else []
        with self.data.with_suffix(".log").open("w") as log:
            self.process = self.cluster.spawn(self.name if tls else "", *program, *peers, f"--id={self.id}", f"--listen={self.address}",
                                              f"--data={self.data}", *self.tuning, stderr=log)
        eventually(lambda: " ready " in self.log() or self.process.poll() is not None)
        assert self.process.poll() is None, self.log()

    def kill(self, wipe: bool = False) -> None:
        self.process.kill()
        self.process.communicate()
        if wipe:
            shutil.rmtree(self.data)

    def start_probe(self, rights: object, name: str, *more: str) -> subprocess.Popen:
        return self.cluster.spawn(name, self.cluster.probe, self.address, "replicas" if self.group else "controllers",
                                  str(rights), "ca.pem", f"{name}.pem", f"{name}.key", *more)

    def walk(self, rights: object, name: str, token: str = "") -> None:
        """Calls every RPC. auth_probe.c describes `rights`."""
        finish(self.start_probe(rights, name, token))


def finish(process: subprocess.Popen, code: int = 0) -> str:
    out, err = process.communicate(timeout=2 * HANG_S)
    assert process.returncode == code, f"{process.args[2:]} exited with {process.returncode}: {out}{err}"
    return (err if code else out).strip()


class Cluster:
    def __init__(self, directory: Path, bin_dir: Path, probe: str) -> None:
        self.dir, self.bin_dir, self.probe = directory, bin_dir, probe
        self.processes: list[subprocess.Popen] = []
        (directory / "ca.conf").write_text(CA_CONFIG)
        (directory / "index").touch()
        self.openssl("req", "-x509", *NEW_KEY, "-subj", "/CN=ca", "-keyout", "ca.key", "-out", "ca.pem")
        for name in ("root", "reader", "nobody"):
            self.issue(name)
        self.controllers = self.new_group(0, 3)

    def openssl(self, *arguments: str) -> str:
        return subprocess.run(["openssl", *arguments], cwd=self.dir, check=True, capture_output=True, text=True).stdout.strip()

    def issue(self, name: str, host: str = "", user: str = "", lifetime_s: int = 86400) -> None:
        self.openssl("req", *NEW_KEY, "-subj", f"/CN={user or name}", "-keyout", f"{name}.key", "-out", "request",
                     *(["-addext", f"subjectAltName=IP:{host}"] if host else []))
        self.openssl("ca", "-batch", "-notext", "-config", "ca.conf", "-in", "request", "-out", f"{name}.pem",
                     "-enddate", time.strftime("%y%m%d%H%M%SZ", time.gmtime(time.time() + lifetime_s)))

    def new_group(self, group: int, size: int) -> list[Server]:
        servers = [Server(self, group, number + 1) for number in range(size)]
        for server in servers:
            server.peers = servers
        return servers

    def environment(self, name: str) -> dict[str, str]:
        """An empty `name` means no TLS."""
        environment = {key: value for key, value in os.environ.items() if not key.startswith("SHARDKV_") or key == "SHARDKV_MUTANT"} | {
            "SHARDKV_CLUSTER": "access", "SHARDKV_CONTROLLERS": addresses(self.controllers)}
        if name:
            environment |= {"SHARDKV_TLS_CA": f"{self.dir}/ca.pem", "SHARDKV_TLS_CERT": f"{self.dir}/{name}.pem",
                            "SHARDKV_TLS_KEY": f"{self.dir}/{name}.key"}
        return environment

    def spawn(self, name: str, program: str, *arguments: str, stderr: object = subprocess.PIPE) -> subprocess.Popen:
        self.processes.append(subprocess.Popen(
            ["setpriv", "--pdeathsig=KILL", str(self.bin_dir / program), *arguments], cwd=self.dir, env=self.environment(name),
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=stderr, text=True))
        return self.processes[-1]

    def ctl(self, command: str, name: str = "root", code: int = 0) -> str:
        timeout = [] if "--timeout" in command else [f"--timeout={HANG_S}s"]
        return finish(self.spawn(name, "shardctl", *command.split(), *timeout), code)

    def ctl_as_gateway(self, command: str, stdin: str = "") -> str:
        """May write the gateways' rows."""
        return subprocess.run([self.bin_dir / "shardctl-as-gateway", *command.split(), f"--timeout={HANG_S}s"], input=stdin,
                              env=self.environment("root"), stdout=subprocess.PIPE, text=True, check=True).stdout

    def options(self, name: str) -> dict:
        return {"controllers": addresses(self.controllers), "cluster": "access", "timeout": HANG_S, "open_timeout": HANG_S,
                "tls_ca_file": str(self.dir / "ca.pem"), "tls_certificate_file": str(self.dir / f"{name}.pem"),
                "tls_key_file": str(self.dir / f"{name}.key")}

    def connect(self, name: str, token: str = "") -> shardkv.Client:
        import shardkv  # only tests that connect need the library

        return shardkv.connect(token=token or None, **self.options(name))

    def join(self, servers: list[Server]) -> None:
        for server in servers:
            server.start()
        eventually(lambda: self.ctl(f"health {servers[0].address}"))
        self.ctl(f"join {servers[0].group}={addresses(servers)} --wait")

    def await_rules(self, behind: int = 0) -> None:
        eventually(lambda: json.loads(self.ctl("auth status --json"))["servers_behind"] == behind)

    def close(self) -> None:
        for process in self.processes:
            with process:
                process.kill()


def addresses(servers: list[Server]) -> str:
    return ",".join(server.address for server in servers)
