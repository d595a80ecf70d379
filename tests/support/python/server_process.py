"""A server process on a loopback port of its own."""
import contextlib
import glob
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable

sys.path.append(os.path.join(os.path.dirname(os.path.abspath(__file__)), ".."))
from ports import free_ports

BIN_DIR = os.environ.get("SHARDKV_BIN_DIR", "build/release/bin")


def wait_until(condition: Callable[[], bool], what: str) -> None:
    end = time.monotonic() + 20
    while not condition():
        assert time.monotonic() < end, f"not within 20 s: {what}"
        time.sleep(0.01)


def is_stopped(process: int) -> bool:
    for path in glob.glob(f"/proc/{process}/task/*/stat"):
        with open(path, encoding="ascii") as stat:
            if stat.read().rpartition(")")[2].split()[0] != "T":
                return False
    return True


class ServerProcess(contextlib.AbstractContextManager):
    """A subclass sets `command`. The process exits with the test, however the test exits."""

    def __init__(self, environment=None):
        self.port = free_ports(1)[0]
        self.environment = environment
        self.work = tempfile.mkdtemp(prefix="shardkv-server-")
        self.process = None

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *error):
        code = self.process and self.process.poll()
        self.kill()
        log = self.log()
        shutil.rmtree(self.work)
        assert not code, f"{self.command[0]} exited with {code}:\n{log[-8000:]}"

    def start(self):
        with open(os.path.join(self.work, "log"), "ab") as log:
            self.process = subprocess.Popen(["setpriv", "--pdeathsig=KILL", *self.command], env=self.environment,
                                            stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        deadline = time.monotonic() + 60
        while True:
            with contextlib.suppress(ConnectionRefusedError), socket.create_connection(("127.0.0.1", self.port)):
                return
            assert self.process.poll() is None and time.monotonic() < deadline, self.log()
            time.sleep(0.02)

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()
            self.process = None

    def log(self):
        with open(os.path.join(self.work, "log"), errors="replace") as log:
            return log.read()

    def await_log(self, pattern):
        """Returns the match. A thread writes the log, so a line can appear after the reply that it precedes."""
        wait_until(lambda: re.search(pattern, self.log()), f"the log matches {pattern}")
        return re.search(pattern, self.log())

    @contextlib.contextmanager
    def paused(self):
        process = self.process
        process.send_signal(signal.SIGSTOP)
        try:
            wait_until(lambda: is_stopped(process.pid), "every thread of the server has stopped")
            yield
        finally:
            process.send_signal(signal.SIGCONT)
