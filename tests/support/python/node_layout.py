"""The ports, processes and files of a `shardkv node`. No other test code knows them."""
from __future__ import annotations

import contextlib
import json
import os
import re
import signal
import subprocess
from pathlib import Path
from typing import Any

from processes import is_alive
from servers import CONTROLLERS
from waiting import wait_until

NODE_PORT, ENROLLMENT_PORT, CONTROLLER_PORT, FIRST_REPLICA_PORT, TRUNK_PORT = 7400, 7401, 7402, 7403, 7449
# For firewall rules. The replicas include the controller.
ALL_PORTS, REPLICA_PORTS = f"{NODE_PORT}-{TRUNK_PORT}", f"{CONTROLLER_PORT}-{TRUNK_PORT}"


def _children(pid: int) -> dict[int, list[str]]:
    """The command line of each child process."""
    found = {}
    with contextlib.suppress(OSError):
        for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split():
            with contextlib.suppress(OSError):
                found[int(child)] = Path(f"/proc/{child}/cmdline").read_text().split("\0")
    return found


def cpu_ticks(pid: int) -> int:
    """The user and system time of a process, such as a node, and of its descendants."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except (FileNotFoundError, ProcessLookupError):
        return 0
    return sum(map(int, fields[11:15])) + sum(map(cpu_ticks, _children(pid)))


def group_of(directory: Path) -> int:
    """Of a replica's directory."""
    return int(directory.name.split("-")[0])


class NodeLayout:
    """A node on the default port. A subclass starts it."""

    def __init__(self, host: str, data: Path) -> None:
        self.host, self.data = host, data
        self.log = data.with_suffix(".log")
        self.flags: list[str] = []
        self.process: subprocess.Popen[bytes] | None = None

    def node_command(self, bin_dir: Path) -> list[str]:
        return [f"{bin_dir}/shardkv", "node", f"--data={self.data}", f"--listen={self.host}"]

    def logged(self, *words: str) -> bool:
        return any(all(word in line for word in words) for line in self.log.read_text().splitlines())

    # ---- addresses

    @property
    def address(self) -> str:
        """For clients and health checks. It is also the node's name."""
        return f"{self.host}:{NODE_PORT}"

    @property
    def enrollment_address(self) -> str:
        """For machines that have no certificate yet."""
        return f"{self.host}:{ENROLLMENT_PORT}"

    @property
    def controller_address(self) -> str:
        return f"{self.host}:{CONTROLLER_PORT}"

    @property
    def first_replica_address(self) -> str:
        """Of the first data replica that the node has created."""
        return f"{self.host}:{FIRST_REPLICA_PORT}"

    # ---- processes

    def _children(self) -> dict[int, list[str]]:
        process = self.process  # another thread may clear it
        return _children(process.pid) if process else {}

    def pids(self) -> list[int]:
        """Of all its processes, the node's own first."""
        assert self.process is not None
        return [self.process.pid, *self._children()]

    def replicas(self) -> dict[int, int]:
        """The process of each group that runs here, to measure it or to notice its restart. The data replicas share one."""
        found = {}
        for pid in self._children():
            with contextlib.suppress(OSError):
                for descriptor in Path(f"/proc/{pid}/fd").iterdir():
                    with contextlib.suppress(OSError):
                        path = descriptor.readlink()
                        if path.name == "lock" and path.parent.parent == self.replicas_dir.resolve():
                            found[group_of(path.parent)] = pid
        return found

    def signal_replica(self, group: int, number: signal.Signals) -> None:
        """Freezes, resumes or kills the process of one group's replica. The node restarts one that was killed."""
        os.kill(self.replicas()[group], number)

    def host_pid(self) -> int | None:
        """Of the process that runs the data replicas."""
        return next((pid for pid, words in self._children().items() if words[1:2] == ["host"]), None)

    def gateway_pid(self, program: str) -> int | None:
        """`program` is shardkv-redis or shardkv-etcd."""
        return next((pid for pid, words in self._children().items() if words[0].endswith(program)), None)

    def backup_runner_pid(self) -> int:
        return next(pid for pid, words in self._children().items() if any("schedule" in word for word in words))

    def memory_budgets(self, total_bytes: int) -> dict[int, tuple[str, int]]:
        """The name and the budget of each process. The node has what it does not give to its children."""
        assert self.process is not None
        found = {}
        for pid, words in self._children().items():
            configs = [Path(word.removeprefix("--config=")) for word in words if word.startswith("--config=")]
            name = configs[0].stem if configs else "replicas"
            configs = configs or [self._settings_file(group_of(path)) for path in self.stored() if group_of(path) != CONTROLLERS]
            found[pid] = (name, sum(int(re.findall(r"^memory = (\d+)", path.read_text(), re.MULTILINE)[0]) for path in configs))
        return found | {self.process.pid: ("node", total_bytes - sum(size for _, size in found.values()))}

    def kill(self) -> None:
        """A power failure."""
        if self.process is not None:
            self.process.send_signal(signal.SIGSTOP)
            children = list(self._children())
            for child in children:
                os.kill(child, signal.SIGKILL)
            self.process.kill()
            self.process.wait()
            self.process = None
            wait_until(lambda: not any(map(is_alive, children)), "the replicas are gone", seconds=90, pause=0.05)

    # ---- files

    @property
    def tls_dir(self) -> Path:
        """Has ca.pem, node.pem and node.key."""
        return self.data / "tls"

    @property
    def state_file(self) -> Path:
        return self.data / "node.json"

    @property
    def recoveries_file(self) -> Path:
        return self.data / "recoveries.json"

    @property
    def copy_marker(self) -> Path:
        """Exists while the node takes its disk for a copy."""
        return self.data / "copy"

    @property
    def replicas_dir(self) -> Path:
        return self.data / "replicas"

    @property
    def shared_log_dir(self) -> Path:
        return self.data / "shared-log"

    def state(self) -> dict[str, Any]:
        return json.loads(self.state_file.read_text())["node"]

    def stored(self) -> list[Path]:
        """The directories of its replicas, the controller's first."""
        return sorted(path for path in self.replicas_dir.glob("*") if path.is_dir())

    def replica_dirs(self, group: int) -> list[Path]:
        return [path for path in self.stored() if group_of(path) == group]

    def replica_dir(self, group: int) -> Path:
        [directory] = self.replica_dirs(group)
        return directory

    def misplaced_replicas(self, report: dict[str, Any], with_trash: bool = False) -> set[str]:
        """Those that it stores or that `node list --json` assigns to it, but not both. Deleted ones pass through the trash."""
        assigned = {f"{group['id']}-{replica['id']}" for group in report["groups"] for replica in group["replicas"]
                    if replica["node"] == self.address}
        return assigned ^ {path.name for path in [*self.stored(), *(self.data.glob("trash/*") if with_trash else ())]}

    def superseded_groups(self) -> list[int]:
        """Of the replicas that it has set aside after a recovery elsewhere."""
        return [group_of(path) for path in self.data.glob("superseded/*")]

    def _settings_file(self, group: int) -> Path:
        return self.replicas_dir / ("controller.conf" if group == CONTROLLERS else "data.conf")

    def former_settings_files(self) -> list[Path]:
        """Those of single replicas, which 0.4.0 writes."""
        return list(self.replicas_dir.glob("*-*.conf"))

    def replica_settings(self) -> dict[int, str]:
        """What the node has configured for each group's replica."""
        return {group_of(path): self._settings_file(group_of(path)).read_text() for path in self.stored()}

    def gateway_settings(self) -> list[str]:
        """What the node has configured for the Redis gateway and for the etcd gateway."""
        return [(self.data / name).read_text() for name in ("gateway.conf", "etcd-gateway.conf")]
