"""Gateways and real Redis servers on loopback, and a client that returns replies without interpreting them."""
import contextlib
import fcntl
import os
import shutil
import socket
import subprocess
from dataclasses import dataclass

from server_process import BIN_DIR, ServerProcess, free_ports  # noqa: F401


@dataclass(frozen=True)
class Error:
    text: str


def encode(*arguments):
    parts = [argument if isinstance(argument, bytes) else str(argument).encode() for argument in arguments]
    return b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(part), part) for part in parts)


class Client(contextlib.AbstractContextManager):
    """A status is a str, a bulk string is bytes, and an error is an Error. A RESP3 type is (type character, value)."""

    def __init__(self, port, host="127.0.0.1", tls=None, timeout=90):
        self.socket = socket.create_connection((host, port), timeout)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname=host)
        self.file = self.socket.makefile("rb")

    def __exit__(self, *error):
        self.close()

    def __call__(self, *arguments):
        self.send(*arguments)
        return self.read()

    def close(self):
        self.file.close()
        self.socket.close()

    def send(self, *arguments):
        self.socket.sendall(encode(*arguments))

    def pipeline(self, commands):
        self.socket.sendall(b"".join(encode(*command) for command in commands))
        return [self.read() for _ in commands]

    def read(self):
        line = self.file.readline()
        if not line.endswith(b"\r\n"):
            raise ConnectionError("the server closed the connection")
        kind, text = chr(line[0]), line[1:-2].decode(errors="replace")
        if kind in "+-:":
            return {"+": str, "-": Error, ":": int}[kind](text)
        if kind == "_" or (kind in "$*" and text == "-1"):
            return None
        value = text
        if kind in "$=":
            value = self.file.read(int(text) + 2)[:-2]
            if len(value) != int(text):
                raise ConnectionError("the server closed the connection")
        elif kind in "*~>%":
            value = [self.read() for _ in range(int(text) * (2 if kind == "%" else 1))]
        return value if kind in "$*" else (kind, value)


class Server(ServerProcess):
    def client(self, **options):
        return Client(self.port, **options)


class Gateway(Server):
    """`cluster.environment` names the controllers. SHARDKV_REDIS_PROGRAM selects a build with a sanitizer."""

    def __init__(self, cluster, *flags, user=None):
        """`user` names its certificate in a SecuredCluster."""
        super().__init__(cluster.environment if user is None else cluster.environment_of(user))
        program = os.environ.get("SHARDKV_REDIS_PROGRAM", os.path.join(BIN_DIR, "shardkv-redis"))
        self.command = [program, f"--listen=127.0.0.1:{self.port}", *flags]


def server_program(version):
    """Installs Valkey or a version of Redis, such as "7.4", from conda-forge into build/tools."""
    name, number = ("valkey-server", "9") if version == "valkey" else ("redis-server", version)
    tools = os.path.abspath(os.path.join(__file__, "../../../../build/tools"))
    prefix = f"{tools}/{name}-{number}"
    os.makedirs(tools, exist_ok=True)
    with open(f"{prefix}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not os.path.exists(f"{prefix}/bin/{name}"):
            assert shutil.which("micromamba"), f"install micromamba, or {name} {number} in {prefix}"
            subprocess.run(["micromamba", "create", "--yes", "--quiet", "--prefix", prefix, "--override-channels",
                            "--channel", "conda-forge", f"{name}={number}"], check=True, timeout=600)
    return f"{prefix}/bin/{name}"


class Redis(Server):
    """Debian's Redis. Only the full tier may ask for another version."""

    def __init__(self, *flags, version=None):
        super().__init__()
        program = server_program(version) if version else "redis-server"
        self.command = [program, "--bind", "127.0.0.1", "--port", str(self.port), "--dir", self.work, "--save", "", *flags]
