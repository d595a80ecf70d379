"""A cluster with TLS whose servers each have their own loopback address and certificate."""
from __future__ import annotations

import json
import os
import subprocess
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from cluster import BIN_DIR, CONTROLLERS, Cluster, free_ports
from servers import Server, addresses
from waiting import eventually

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


def finish(process: subprocess.Popen, code: int = 0) -> str:
    out, err = process.communicate(timeout=2 * HANG_S)
    assert process.returncode == code, f"{process.args[2:]} exited with {process.returncode}: {out}{err}"
    return (err if code else out).strip()


class SecuredServer(Server):
    """Its certificate has its name."""

    cluster: SecuredCluster

    def __init__(self, cluster: SecuredCluster, group: int, number: int) -> None:
        super().__init__(cluster, group, number)
        self.listen, self.host = self.address, self.address.partition(":")[0]
        cluster.issue(self.name, self.host)

    def start(self, *flags: str, tls: bool = True, **options: Any) -> None:
        """Returns when it is ready."""
        environment = self.cluster.environment_of(self.name if tls else "") | self.environment
        super().start(*flags, environment=environment, cwd=self.cluster.work, **options)
        eventually(lambda: " ready " in self.log() or not self.is_running())
        assert self.is_running(), self.log()

    def start_probe(self, rights: object, name: str, *more: str) -> subprocess.Popen:
        return self.cluster.spawn_as(name, self.cluster.probe, self.address, "replicas" if self.group else "controllers",
                                     str(rights), "ca.pem", f"{name}.pem", f"{name}.key", *more)

    def walk(self, rights: object, name: str, token: str = "") -> None:
        """Calls every RPC. auth_probe.c describes `rights`."""
        finish(self.start_probe(rights, name, token))


class SecuredCluster(Cluster):
    """`environment` is that of the user root. `dir` has the certificates, and is the programs' working directory."""

    server_class = SecuredServer
    command_timeout_s = 2 * HANG_S

    def __init__(self, bin_dir: str | Path = BIN_DIR, groups: Sequence[int] = (1,), *, authorization: bool = False,
                 probe: str = "", **options: Any) -> None:
        """`authorization` enables it, with root as the administrator. `probe` is the program of SecuredServer.walk."""
        self.authorization, self.probe = authorization, probe
        super().__init__(Path(bin_dir).resolve(), groups, name="access", flags=["--segment-size=256KiB", "--cpu-priority=0"],
                         **options)
        for name in ("root", "reader", "nobody"):
            self.issue(name)
        self.environment = self.environment_of("root")

    def create(self) -> None:
        self.start_group(CONTROLLERS)
        for group in list(self.groups)[1:]:
            self.add_group(group)
        if self.authorization:
            self.ctl("user add root --role=admin")
            self.ctl("auth enable")

    def add_group(self, group: int, size: int = 1) -> list[Server]:
        """As start_group, and joins it at the first attempt."""
        servers = self.start_group(group, size)
        eventually(lambda: self.ctl(f"health {servers[0].address}"))
        self.ctl(f"join {group}={addresses(servers)} --wait")
        return servers

    def new_address(self, group: int, number: int) -> str:
        return f"127.0.{group + 1}.{number}:{free_ports(1)[0]}"

    # ---- identities

    @property
    def dir(self) -> Path:
        return Path(self.work)

    def openssl(self, *arguments: str) -> str:
        return subprocess.run(["openssl", *arguments], cwd=self.dir, check=True, capture_output=True, text=True).stdout.strip()

    def issue(self, name: str, host: str = "", user: str = "", lifetime_s: int = 86400) -> None:
        """The first call also creates the CA."""
        if not (self.dir / "ca.conf").exists():
            (self.dir / "ca.conf").write_text(CA_CONFIG)
            (self.dir / "index").touch()
            self.openssl("req", "-x509", *NEW_KEY, "-subj", "/CN=ca", "-keyout", "ca.key", "-out", "ca.pem")
        self.openssl("req", *NEW_KEY, "-subj", f"/CN={user or name}", "-keyout", f"{name}.key", "-out", "request",
                     *(["-addext", f"subjectAltName=IP:{host}"] if host else []))
        self.openssl("ca", "-batch", "-notext", "-config", "ca.conf", "-in", "request", "-out", f"{name}.pem",
                     "-enddate", time.strftime("%y%m%d%H%M%SZ", time.gmtime(time.time() + lifetime_s)))

    def environment_of(self, name: str) -> dict[str, str]:
        """An empty `name` means no TLS."""
        environment = {key: value for key, value in os.environ.items() if not key.startswith("SHARDKV_") or key == "SHARDKV_MUTANT"} | {
            "SHARDKV_CLUSTER": self.name, "SHARDKV_CONTROLLERS": self.controllers}
        if name:
            environment |= {"SHARDKV_TLS_CA": f"{self.dir}/ca.pem", "SHARDKV_TLS_CERT": f"{self.dir}/{name}.pem",
                            "SHARDKV_TLS_KEY": f"{self.dir}/{name}.key"}
        return environment

    # ---- clients

    def spawn_as(self, name: str, program: str, *arguments: str) -> subprocess.Popen:
        return self.spawn([Path(self.bin_dir, program), *arguments], self.environment_of(name), cwd=self.dir,
                          stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)

    def run(self, *arguments: str, user: str = "root", **options: Any) -> subprocess.CompletedProcess[str]:
        return super().run(*arguments, env=self.environment_of(user), cwd=self.dir, **options)

    def ctl(self, command: str, name: str = "root", code: int = 0) -> str:  # type: ignore[override]
        """Splits `command` into words, and checks the exit code. Returns the output, or the error if `code` is not 0."""
        timeout = [] if "--timeout" in command else [f"--timeout={HANG_S}s"]
        return finish(self.spawn_as(name, "shardctl", *command.split(), *timeout), code)

    def ctl_as_gateway(self, command: str, stdin: str = "") -> str:  # type: ignore[override]
        result = self.run(*command.split(), f"--timeout={HANG_S}s", stdin=stdin, program="shardctl-as-gateway")
        assert result.returncode == 0, result
        return result.stdout

    def options(self, name: str) -> dict:
        return {"controllers": self.controllers, "cluster": self.name, "timeout": HANG_S, "open_timeout": HANG_S,
                "tls_ca_file": str(self.dir / "ca.pem"), "tls_certificate_file": str(self.dir / f"{name}.pem"),
                "tls_key_file": str(self.dir / f"{name}.key")}

    def connect(self, name: str, token: str = "") -> shardkv.Client:
        import shardkv  # only tests that connect need the library

        return shardkv.connect(token=token or None, **self.options(name))

    def add_users(self, grants: Mapping[str, str]) -> dict[str, str]:
        """Gives each user a role of the same name with one permission, such as "read k/". Returns their tokens."""
        for name, grant in grants.items():
            for command in f"role add {name}", f"role grant-permission {name} {grant}", f"user add {name} --role={name}":
                self.ctl(command)
        tokens = {name: self.ctl(f"user token {name}") for name in grants}
        self.await_rules()
        return tokens

    def await_rules(self, behind: int = 0) -> None:
        eventually(lambda: json.loads(self.ctl("auth status --json"))["servers_behind"] == behind)
