"""A cluster of `shardkv node` processes. Each machine is a loopback address of its own, with the default port."""
from __future__ import annotations

import contextlib
import itertools
import json
import os
import secrets
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Self

from machine_faults import MachineFaults
from node_layout import NodeLayout
from processes import spawn
from waiting import T, wait_until

SOURCE = Path(__file__).resolve().parents[3]
TIMEOUT = "--timeout=30s"  # for calls that need the controllers, which have no leader while the shared disk stalls


def wait_for(condition: Callable[[], T | None], what: str, seconds: float = 90) -> T:
    """Polls slowly: most conditions start shardctl, which competes with the servers."""
    return wait_until(condition, what, seconds, pause=0.05, pause_max=0.25)


class Machine(NodeLayout):
    def __init__(self, cluster: Nodes, number: int) -> None:
        super().__init__(f"{cluster.network}.{number}", cluster.work / f"node{number}")
        self.cluster = cluster
        self.environment: dict[str, str] = {}  # added to the cluster's
        self.faults: MachineFaults | None = None

    def set_faults(self, **faults: int) -> None:
        """As MachineFaults.set. Call it once before the machine starts, and then at any time."""
        if self.faults is None:
            self.faults = MachineFaults(self.cluster.build, self.log.with_suffix(".faults"))
            self.environment |= self.faults.environment
        self.faults.set(**faults)

    def command(self, *flags: str) -> list[str]:
        return [*self.node_command(self.cluster.bin), *self.cluster.common_flags, *flags]

    def start(self, *flags: str) -> Machine:
        """Without flags, it uses those of the last start, or else joins with the cluster's token."""
        self.flags = list(flags) or self.flags or [f"--join={self.cluster.join}", f"--token={self.cluster.token}"]
        self.process = spawn(self.command(*self.flags), self.cluster.environment | self.environment, self.log, stdout=None)
        return self

    def refuses(self, *flags: str) -> subprocess.CompletedProcess[str]:
        """Runs a start that is expected to fail."""
        return subprocess.run(self.command(*flags), env=self.cluster.environment, capture_output=True, text=True,
                              timeout=60, check=False)

    def stop(self) -> int:
        self.process.terminate()
        code = self.process.wait(90)
        self.process = None
        return code

    def destroy(self) -> None:
        self.kill()
        shutil.rmtree(self.data)


class Nodes:
    def __init__(self, build: str | Path, *common_flags: str) -> None:
        self.build = Path(build).resolve()
        self.bin = self.build / "bin"
        self.work = Path(tempfile.mkdtemp(prefix="shardkv-nodes-"))
        self.network = f"127.{secrets.randbelow(250) + 2}.{secrets.randbelow(256)}"
        self.token = secrets.token_hex(16)
        self.common_flags = ["--cpu-priority=0", "--memory=1GiB", *common_flags]
        self.profile = self.work / "config" / "shardkv"
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("SHARDKV_")}
        self.environment["XDG_CONFIG_HOME"] = str(self.profile.parent)
        self.machines = {number: Machine(self, number) for number in range(1, 10)}
        self.join = ",".join(self[number].host for number in (1, 2, 3))
        self.addresses = ",".join(self[number].address for number in (1, 2, 3))
        self.ctl_flags: list[str] = []

    def __getitem__(self, number: int) -> Machine:
        return self.machines[number]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, *error: object) -> None:
        try:
            if kind is not None:
                self.print_state()
        finally:
            for machine in self.machines.values():
                machine.kill()
        if not os.environ.get("KEEP_WORK"):
            shutil.rmtree(self.work)

    def print_state(self) -> None:
        print(self.run("status", "--timeout=2s").stdout, self.run("node", "jobs", "--history", "--timeout=2s").stdout)
        for log in sorted(self.work.glob("*.log")):
            lines = [line for line in log.read_text().splitlines() if " shard." not in line and " move." not in line]
            print(f"---- {log.name}", *lines[-40:], sep="\n")

    def create(self, count: int = 3, *init_flags: str) -> None:
        """Starts a secure cluster, and waits until it has nothing left to do."""
        for number in range(1, count + 1):
            self[number].start()
        self.ctl("init", f"--join={self.join}", f"--token={self.token}", *init_flags)
        self.settle(count)

    def run(self, *arguments: str, program: str = "shardctl", **options: Any) -> subprocess.CompletedProcess[str]:
        # Until there is a profile, naming it keeps shardctl away from the default address.
        named = {} if "init" in arguments or (self.profile / "controllers").exists() else {"SHARDKV_PROFILE": str(self.profile)}
        return subprocess.run([f"{self.bin}/{program}", *self.ctl_flags, *arguments], env=named | self.environment,
                              capture_output=True, text=True, timeout=600, check=False, **options)

    def ctl(self, *arguments: str) -> str:
        done = self.run(TIMEOUT, *arguments)
        assert done.returncode == 0, f"shardctl {' '.join(arguments)}: {done.returncode}: {done.stderr}"
        return done.stdout.strip()

    def report(self) -> dict[str, Any]:
        return json.loads(self.ctl("node", "list", "--json"))

    def history(self) -> list[dict[str, Any]]:
        return self.report()["history"]

    def node(self, machine: Machine) -> dict[str, Any]:
        return next((node for node in self.report()["nodes"] if node["name"] == machine.address), {})

    def settle(self, up: int, seconds: float = 180) -> dict[str, Any]:
        """Waits until the cluster has `up` live nodes, is healthy and has nothing to move."""
        def settled() -> dict[str, Any] | None:
            report = self.report()
            done = report["settled"] and sum(node["state"] == "up" for node in report["nodes"]) == up
            time.sleep(0.1 if done else 0.4)  # each report starts a process, which takes CPU time from the nodes
            return report if done else None
        return wait_for(settled, f"a settled cluster of {up} nodes", seconds)

    def at(self, address: str) -> Machine:
        return next(machine for machine in self.machines.values() if machine.address == address)

    def holders(self, group: int) -> list[Machine]:
        """The machines with a replica of the group, its leader first."""
        replicas = next(item for item in self.report()["groups"] if item["id"] == group)["replicas"]
        return [self.at(replica["node"]) for replica in sorted(replicas, key=lambda replica: replica["role"] != "leader")]

    def tls_files(self) -> dict[str, str]:
        if not self.profile.exists():
            return {}
        return {"tls_ca_file": f"{self.profile}/ca.pem", "tls_certificate_file": f"{self.profile}/root.pem",
                "tls_key_file": f"{self.profile}/root.key"}

    def connect(self, controllers: str | None = None, **options: Any) -> Any:
        os.environ["SHARDKV_LIBRARY"] = f"{self.build}/lib/libshardkv.so"
        sys.path.insert(0, f"{SOURCE}/client/python")
        import shardkv
        return shardkv.connect(controllers or self.addresses, open_timeout=30, timeout=30, **(self.tls_files() | options))

    @contextlib.contextmanager
    def load(self, controllers: str | None = None, **options: Any) -> Iterator[Any]:
        """Appends to keys in all shards meanwhile. Every call must succeed, and take effect exactly once."""
        keys = [f"load/{secrets.token_hex(4)}/{number}" for number in range(200)]
        counts = dict.fromkeys(keys, 0)
        failures: list[BaseException] = []
        stop = threading.Event()

        def work(own: list[str]) -> None:
            try:
                while not stop.is_set():
                    for key in itertools.takewhile(lambda _: not stop.is_set(), own):
                        counts[key] += 1
                        db.append(key, "x")
                        assert len(db.get(key).value) == counts[key], f"{key} has not {counts[key]} bytes"
                        stop.wait(0.01)
            except Exception as error:  # noqa: BLE001
                failures.append(error)

        with self.connect(controllers, **options) as db:
            threads = [threading.Thread(target=work, args=(keys[first::2],)) for first in (0, 1)]
            for thread in threads:
                thread.start()
            try:
                yield db
            finally:
                stop.set()
                for thread in threads:
                    thread.join()
            assert not failures, f"calls failed: {failures!r}"
            assert [len(row.value) if row else 0 for row in db.get_many(keys)] == list(counts.values())
