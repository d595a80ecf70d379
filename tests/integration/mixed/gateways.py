"""Redis and etcd gateways with TLS on both sides, and their clients."""
from __future__ import annotations

import contextlib
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from cluster import (
    PATIENCE_S,
    Cluster,
    Shardctl,
    Violation,
    expect,
    holds_within,
    spawn,
    tls_files,
)

sys.path.append(str(Path(__file__).resolve().parents[2] / "support" / "python"))
import redis_gateway
from etcd_client import Etcd
from keys import SHARD_COUNT, tag_of

KILL = "gateway-kill"


class Refused(Exception):
    """An error reply: the command was not executed."""


class Disconnected(Exception):
    """The outcome of the commands in flight is unknown."""


class Connection(redis_gateway.Client):
    def __init__(self, gateway: Gateway, tls: ssl.SSLContext) -> None:
        self.gateway = gateway
        self.process = gateway.process
        self.may_fail = True  # False: only a kill of the gateway may fail a command
        with self._translating():
            super().__init__(gateway.port, tls=tls, timeout=2 * PATIENCE_S)

    @contextlib.contextmanager
    def _translating(self) -> Iterator[None]:
        try:
            yield
        except TimeoutError:
            raise Violation(f"{self.gateway} neither replies nor closes the connection") from None
        except (ConnectionError, ssl.SSLError) as error:
            killed = self.process is None or self.process is not self.gateway.process
            expect(self.may_fail or killed, f"{self.gateway} closed a connection")
            raise Disconnected(f"{self.gateway}: {error}") from None

    def send(self, *arguments: object) -> None:
        self.send_all([arguments])

    def send_all(self, commands: list[tuple[object, ...]]) -> None:
        with self._translating():
            self.socket.sendall(b"".join(redis_gateway.encode(*command) for command in commands))
        self.gateway.command_sent.set()

    def log_in(self, token: str, user: str = "redis") -> None:
        """A gateway that has just started, or that reaches no group either, cannot verify a token without the controllers."""
        self.send("AUTH", user, token)
        self.read(refusals=("TRYAGAIN", "CLUSTERDOWN"))

    def read(self, refusals: tuple[str, ...] = ("TRYAGAIN",)) -> Any:
        with self._translating():
            reply = super().read()
        if isinstance(reply, redis_gateway.Error):
            reason = reply.text.removeprefix("EXECABORT Transaction discarded because of: ")
            expect(self.may_fail and reason.startswith(refusals), f"{self.gateway} replied {reply.text}")
            raise Refused(reply.text)
        return reply

    def pipeline(self, commands: list[tuple[object, ...]]) -> list[Any]:
        self.send_all(commands)
        return [self.read() for _ in commands]

    def transaction(self, *commands: tuple[object, ...]) -> Any:
        return self.pipeline([("MULTI",), *commands, ("EXEC",)])[-1]


class Gateway:
    def __init__(self, cluster: Cluster, program: str, log: Path, environment: dict[str, str], flags: list[str]) -> None:
        self.address = cluster.network.new_address(None)
        self.port = int(self.address.partition(":")[2])
        self.bin_dir = cluster.bin_dir
        self.log = log
        self.log_offset = 0
        self.process: subprocess.Popen[bytes] | None = None
        self.command_sent = threading.Event()
        self._program = program
        self._environment = environment
        self._flags = flags

    def __str__(self) -> str:
        return self.log.stem

    def start(self) -> None:
        command = [str(self.bin_dir / self._program), f"--listen={self.address}", *self._flags]
        with open(self.log, "ab") as log:
            process = self.process = spawn(command, self._environment, log, log)

        def listens() -> bool:
            expect(process.poll() is None, f"{self} exited with {process.returncode}; see {self.log}")
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", self.port)) == 0

        expect(holds_within(listens, PATIENCE_S), f"{self} does not open its port; see {self.log}")

    def kill_during_command(self) -> None:
        """If no command is sent for a second, the clients are already waiting for replies."""
        self.command_sent.clear()
        self.command_sent.wait(1)
        self.kill()

    def kill(self) -> None:
        process, self.process = self.process, None
        if process is not None:
            process.kill()
            expect(process.wait() == -signal.SIGKILL, f"{self} exited by itself with {process.returncode}; see {self.log}")


class GatewayPair:
    """Two gateways of one protocol, with the certificate of `user`. The faults kill only the second."""

    def __init__(self, cluster: Cluster, protocol: str, user: str, *flags: str) -> None:
        self.cluster = cluster
        self._program = f"shardkv-{protocol}"
        self._certs = cluster.directory / f"{protocol}-certs"  # a copy, which a CA rotation does not change
        shutil.copytree(cluster.scratch_certs, self._certs)
        self._ca, certificate, key = tls_files(self._certs, "scratch")
        self._flags = [f"--listen-tls-cert={certificate}", f"--listen-tls-key={key}", *flags]
        environment = cluster.ctl_of(user).environment
        self.pair = [self._new(f"{protocol}-gateway{i}.log", environment, cluster.timeout_s) for i in range(2)]
        self.started = threading.Event()
        cluster.gateways += self.pair

    def _new(self, log: str, environment: dict[str, str], timeout_s: float) -> Gateway:
        return Gateway(self.cluster, self._program, self.cluster.directory / log, environment, [*self._flags, f"--timeout={timeout_s}s"])

    def start(self) -> None:
        """The cluster's upgrade must be finalized."""
        for gateway in self.pair:
            gateway.start()
        self.started.set()

    def connect(self, gateway: Gateway) -> Any:
        raise NotImplementedError

    @contextlib.contextmanager
    def connect_to_restored(self, ctl: Shardctl) -> Iterator[Any]:
        gateway = self._new(f"scratch/{self._program}.log", ctl.environment, PATIENCE_S)
        try:
            gateway.start()
            with self.connect(gateway) as connection:
                yield connection
        finally:
            gateway.kill()


class Gateways(GatewayPair):
    """The Redis gateways. Their own certificate has no permission for Redis keys; the clients' token has."""

    def __init__(self, cluster: Cluster) -> None:
        for command in ("role add redis", "role grant-permission redis readwrite redis:", "user add redis --role=redis"):
            cluster.ctl.until_done(*command.split(), done_if="already")
        self._token = cluster.ctl.json("user", "token", "redis")["token"]
        super().__init__(cluster, "redis", "tenant", "--sweep-interval=20s")
        self._tls = ssl.create_default_context(cafile=self._ca)

    def connect(self, gateway: Gateway) -> Connection:
        with contextlib.ExitStack() as on_error:
            connection = on_error.enter_context(Connection(gateway, self._tls))
            connection.log_in(self._token)
            on_error.pop_all()
        return connection


class EtcdGateways(GatewayPair):
    """Their keyspace is in shard 0, which the quick run migrates. Nodes have twice as many shards.

    Clients present a certificate to the first gateway, and a token to the second.
    """

    def __init__(self, cluster: Cluster) -> None:
        for command in ("role add etcd", "role grant-permission etcd readwrite etcd:{", "user add etcd --role=etcd"):
            cluster.ctl.until_done(*command.split(), done_if="already")
        self._token = cluster.ctl.json("user", "token", "etcd")["token"]
        super().__init__(cluster, "etcd", "root", f"--keyspace={tag_of(0, 2 * SHARD_COUNT)}",
                         f"--listen-tls-ca={cluster.directory}/etcd-certs/ca.pem")

    def connect(self, gateway: Gateway) -> Etcd:
        if gateway is self.pair[1]:
            return Etcd(gateway.address, self._ca, token=self._token)
        return Etcd(gateway.address, *tls_files(self._certs, "root"))
