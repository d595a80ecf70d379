"""etcd gateways, the clusters behind them, and a real etcd, all on loopback."""
import contextlib
import os
import socket
import subprocess
from pathlib import Path

from cluster import Cluster
from nodes import Nodes, wait_for
from server_process import BIN_DIR, ServerProcess, free_ports

PROGRAM = os.environ.get("SHARDKV_ETCD", os.path.join(BIN_DIR, "shardkv-etcd"))
# Without variables that could direct etcd's programs to another server.
ENVIRONMENT = {name: value for name, value in os.environ.items()
               if not name.startswith("ETCD") and not name.lower().endswith("_proxy")}


def etcdctl_command(url, *arguments, tls=None):
    """`tls` has the paths of the CA, the certificate and the key."""
    files = [f"--{flag}={path}" for flag, path in zip(("cacert", "cert", "key"), tls or (), strict=False)]
    return ["etcdctl", f"--endpoints={url}", "--dial-timeout=30s", "--command-timeout=30s", *files, *map(str, arguments)]


def etcdctl(url, *arguments, tls=None, stdin="", check=True):
    """Returns the output, or with check=False the completed process."""
    done = subprocess.run(etcdctl_command(url, *arguments, tls=tls), env=ENVIRONMENT, input=stdin, capture_output=True,
                          text=True, timeout=120, check=False)
    assert not check or done.returncode == 0, f"etcdctl {arguments}: {done.stderr}"
    return done.stdout.strip() if check else done


class SmallCluster(Cluster):
    """One controller and groups of one replica, without TLS."""

    def __init__(self, groups=1):
        super().__init__(BIN_DIR, groups=(), shards=4)
        self.group_ids = range(1, groups + 1)

    def create(self):
        super().create()
        for group in self.group_ids:
            self.start_group(group)
        self.join(*self.group_ids, seconds=90)


class Endpoint(ServerProcess):
    def __init__(self, environment):
        super().__init__(environment)
        self.address = f"127.0.0.1:{self.port}"
        self.url = f"http://{self.address}"

    def etcdctl(self, *arguments, **options):
        return etcdctl(self.url, *arguments, **options)


class Gateway(Endpoint):
    """`cluster.environment` or the flags name the controllers."""

    def __init__(self, cluster, *flags):
        super().__init__(cluster.environment)
        self.command = [PROGRAM, f"--listen={self.address}", *flags]
        if any(flag.startswith("--listen-tls-key") for flag in flags):
            self.url = f"https://{self.address}"


class Etcd(Endpoint):
    """Debian's etcd, with one member."""

    def __init__(self, *flags):
        super().__init__(ENVIRONMENT)
        peer = f"http://127.0.0.1:{free_ports(1)[0]}"
        self.command = ["etcd", f"--data-dir={self.work}/data", f"--listen-client-urls={self.url}",
                        f"--advertise-client-urls={self.url}", f"--listen-peer-urls={peer}",
                        f"--initial-advertise-peer-urls={peer}", f"--initial-cluster=default={peer}",
                        "--heartbeat-interval=20", "--election-timeout=200", *flags]

    def start(self):
        super().start()
        wait_for(lambda: "ready to serve client requests" in self.log(), "etcd has a leader")


@contextlib.contextmanager
def gateways(count=1, *flags, groups=1):
    """Yields a SmallCluster and a list of its gateways."""
    with SmallCluster(groups) as cluster, contextlib.ExitStack() as stack:
        yield cluster, [stack.enter_context(Gateway(cluster, *flags)) for _ in range(count)]


class EtcdNodes(Nodes):
    """Secure nodes with --etcd-listen. Call create(). They run the gateway in SHARDKV_BIN_DIR."""

    def __init__(self, *flags):
        super().__init__(Path(BIN_DIR).parent, *flags)
        [self.port] = free_ports(1)
        self.root_tls = tuple(str(self.profile / name) for name in ("ca.pem", "root.pem", "root.key"))
        for machine in self.machines.values():
            machine.flags = [f"--join={self.join}", f"--token={self.token}", f"--etcd-listen={machine.host}:{self.port}"]

    def create(self, count=3, *init_flags):
        super().create(count, *init_flags)
        for number in range(1, count + 1):
            self.wait_for_gateway(number)

    def url(self, number):
        return f"https://{self[number].host}:{self.port}"

    def wait_for_gateway(self, number):
        def listens():
            with socket.socket() as probe:
                return probe.connect_ex((self[number].host, self.port)) == 0
        wait_for(listens, f"the etcd gateway of node {number} listens")

    def gateway_pid(self, number):
        return self[number].gateway_pid("shardkv-etcd")
