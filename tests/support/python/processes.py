"""Starts, freezes and measures the processes of a test."""
from __future__ import annotations

import contextlib
import functools
import os
import signal
import subprocess
import threading
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from waiting import wait_until

BIN_DIR = os.environ.get("SHARDKV_BIN_DIR", "build/release/bin")

# The parent-death signal follows the thread that forked, so short-lived threads start their processes through this one.
_spawner = ThreadPoolExecutor(1)


def spawn(command: Sequence[str | Path], environment: Mapping[str, str] | None, log: Path | None = None,
          **options: Any) -> subprocess.Popen:
    """Starts a process that cannot outlive the test. Its output is appended to `log`. `options` are those of Popen."""
    with log.open("ab") if log else contextlib.nullcontext() as output:
        start = functools.partial(subprocess.Popen, ["setpriv", "--pdeathsig=KILL", *command], env=environment,
                                  **{"stdin": subprocess.DEVNULL, "stdout": output, "stderr": output} | options)
        return start() if threading.current_thread() is threading.main_thread() else _spawner.submit(start).result()


def _state(stat: Path) -> str:
    return stat.read_text().rpartition(")")[2].split()[0]


def is_alive(pid: int) -> bool:
    try:
        return _state(Path(f"/proc/{pid}/stat")) != "Z"
    except OSError:
        return False


def is_stopped(pid: int) -> bool:
    """No thread runs. That is also true of a process that has exited."""
    try:
        return all(_state(stat) in "TtZ" for stat in Path(f"/proc/{pid}/task").glob("*/stat"))
    except (FileNotFoundError, ProcessLookupError):  # a thread has just exited
        return False


def freeze(process: subprocess.Popen | int) -> None:
    """Sends SIGSTOP to a child or a PID, and waits for its effect: on a busy machine, threads can answer for a while longer."""
    if isinstance(process, int):
        os.kill(process, signal.SIGSTOP)
    else:
        process.send_signal(signal.SIGSTOP)
    pid = process if isinstance(process, int) else process.pid
    wait_until(lambda: is_stopped(pid), "every thread of the process has stopped", pause=0.002)


def status_kib(pid: int, field: str) -> int:
    """A field of /proc/PID/status, such as VmRSS."""
    return int(Path(f"/proc/{pid}/status").read_text().split(f"{field}:")[1].split()[0])


@contextlib.contextmanager
def frozen(*processes: subprocess.Popen) -> Iterator[None]:
    """Meanwhile the processes take messages, and answer none."""
    try:
        for process in processes:
            freeze(process)
        yield
    finally:
        for process in processes:
            process.send_signal(signal.SIGCONT)
