"""A server process on a loopback port of its own."""
import contextlib
import os
import re
import shutil
import socket
import sys
import tempfile
from pathlib import Path

sys.path.append(os.path.join(os.path.dirname(os.path.abspath(__file__)), ".."))
from ports import free_ports
from processes import BIN_DIR, frozen, spawn  # noqa: F401
from waiting import wait_until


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
        def listens():
            with contextlib.suppress(ConnectionRefusedError), socket.create_connection(("127.0.0.1", self.port)):
                return True
            assert self.process.poll() is None, self.log()

        self.process = spawn(self.command, self.environment, Path(self.work, "log"))
        wait_until(listens, f"{self.command[0]} listens", seconds=60, pause=0.02)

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
        return wait_until(lambda: re.search(pattern, self.log()), f"the log matches {pattern}")

    def paused(self):
        return frozen(self.process)
