"""Starts shardkv, etcd and Redis on loopback, and runs load generators against them."""
import contextlib
import json
import os
import re
import shutil
import subprocess
import tempfile
import time
import urllib.request
from pathlib import Path

from ports import free_ports
from processes import spawn
from servers import server_command
from waiting import wait_until

REPLICAS = (1, 2, 3)


def run(*command, timeout=900):
    result = subprocess.run([str(word) for word in command], capture_output=True, text=True, timeout=timeout,
                            check=False)
    if result.returncode:
        raise RuntimeError(f"{command} exited with {result.returncode}: {result.stderr} {result.stdout}")
    return result.stdout


def timed(function, *arguments, **options):
    start = time.monotonic()
    function(*arguments, **options)
    return time.monotonic() - start


def await_ready(condition):
    def is_ready():
        with contextlib.suppress(RuntimeError, OSError):
            return condition()

    wait_until(is_ready, "the servers are ready", seconds=600, pause=0.1)


def new_address():
    return f"127.0.0.1:{free_ports(1)[0]}"


class Servers:
    """Processes and their data, which last for one `with` block."""

    def __init__(self, programs):
        self.programs = programs
        self.directory = Path(tempfile.mkdtemp(prefix="shardkv-bench-"))
        self.processes = {}
        self.target = []  # the flags that direct shardkv-bench to these servers

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for process in self.processes.values():
            process.kill()
            process.wait()
        shutil.rmtree(self.directory)
        os.sync()

    def spawn(self, name, *command):
        self.processes[name] = spawn(list(map(str, command)), None, self.directory / "log")

    def cpu_seconds(self, name):
        fields = Path(f"/proc/{self.processes[name].pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def is_idle(self):
        before = sum(map(self.cpu_seconds, self.processes))
        time.sleep(0.5)
        return sum(map(self.cpu_seconds, self.processes)) - before < 0.08

    def generate(self, *flags, **options):
        options = {"outstanding": 1000, **options}
        return run(self.programs / "shardkv-bench", "--no-progress", *self.target, *flags,
                   *(f"--{name.replace('_', '-')}={value}" for name, value in options.items()))

    def preload(self, **options):
        self.generate("--preload-only", **options)

    def bench(self, operation, *flags, **options):
        options = {"mix": f"{operation}=100", "warm_up": "500ms", "duration": "2s",
                   "seed": time.monotonic_ns(), **options}
        result = json.loads(self.generate("--json", "--no-preload", *flags, **options))
        if result["outcomes"]["absent"]:
            raise RuntimeError(f"some keys were missing: {result}")
        return result

    def rate(self, operation, **options):
        return self.bench(operation, **options)["per_second"]


class Shardkv(Servers):
    """Three controllers (group 0) and groups of three replicas. The last `spare` groups do not join."""

    def __init__(self, programs, groups=1, spare=0, shards=64, servers=None):
        super().__init__(programs)
        self.servers = servers or programs
        self.shards = shards
        self.addresses = {(group, i): new_address() for group in range(groups + 1) for i in REPLICAS}
        self.metrics = {name: new_address() for name in self.addresses}
        self.target = [f"--controllers={self.members(0)}"]
        for name in self.addresses:
            self.start(name)
        self.ctl("join", "--wait", *(f"{group}={self.members(group)}" for group in range(1, groups - spare + 1)))

    def members(self, group):
        return ",".join(self.addresses[group, i] for i in REPLICAS)

    def start(self, name, *flags):
        group, replica = name
        peers = {i: self.addresses[group, i] for i in REPLICAS}
        self.spawn(name, *server_command(self.servers, group, replica, self.directory / f"{group}-{replica}", peers),
                   *(self.target if group else [f"--shards={self.shards}"]), *flags, "--cluster=bench",
                   f"--listen={self.addresses[name]}", f"--metrics={self.metrics[name]}")

    def restart(self, *flags):
        for replica in REPLICAS:
            self.processes[1, replica].terminate()
        for replica in REPLICAS:
            self.processes[1, replica].wait()
            self.start((1, replica), *flags)
        await_ready(self.leader)

    def ctl(self, *arguments):
        return run(self.programs / "shardctl", *self.target, "--timeout=60s", *arguments)

    def metric(self, name, metric):
        with urllib.request.urlopen(f"http://{self.metrics[name]}/metrics", timeout=30) as page:
            return float(re.search(rf"^{metric}(?:{{.*}})? (\S+)", page.read().decode(), re.MULTILINE)[1])

    def leader(self):
        return next(((1, i) for i in REPLICAS if self.metric((1, i), "shardkv_raft_is_leader")), None)

    def ycsb(self, workload, keys, seconds):
        return json.loads(run(self.programs / "shardkv-ycsb", self.members(0), workload, keys, seconds))


class Etcd(Servers):
    def __init__(self, programs):
        super().__init__(programs)
        peers = {i: f"http://{new_address()}" for i in REPLICAS}
        clients = {i: new_address() for i in REPLICAS}
        for i in REPLICAS:
            self.spawn(i, "etcd", f"--name=n{i}", f"--data-dir={self.directory}/{i}",
                       f"--listen-client-urls=http://{clients[i]}", f"--advertise-client-urls=http://{clients[i]}",
                       f"--listen-peer-urls={peers[i]}", f"--initial-advertise-peer-urls={peers[i]}",
                       "--initial-cluster=" + ",".join(f"n{j}={peers[j]}" for j in REPLICAS),
                       f"--quota-backend-bytes={8 << 30}")
        self.target = ["--target=etcd", "--endpoints=" + ",".join(clients.values())]
        await_ready(lambda: run("etcdctl", self.target[1], "put", "ready", "yes"))


class Redis(Servers):
    """One server that syncs every write. Valkey is used if it is on the PATH."""

    NAME = "valkey" if shutil.which("valkey-server") else "redis"

    def __init__(self):
        super().__init__(None)
        self.port = free_ports(1)[0]
        self.spawn(1, f"{self.NAME}-server", "--bind", "127.0.0.1", "--port", self.port, "--dir", self.directory,
                   "--appendonly", "yes", "--appendfsync", "always", "--save", "")
        await_ready(lambda: run(f"{self.NAME}-cli", "-p", self.port, "ping"))

    def requests_per_second(self, command, pipeline, requests):
        output = run(f"{self.NAME}-benchmark", "-p", self.port, "-t", command, "-c", 64, "-P", pipeline, "-d", 128,
                     "-r", 100_000, "-n", requests, "--csv")
        return float(output.splitlines()[-1].split(",")[1].strip('"'))
