"""A small cluster of real processes on loopback, each with --metrics: one controller, a group of three, and a group of one."""
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import urllib.request

sys.path.append(os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "support"))
from ports import free_ports  # noqa: E402  (found a moment ago)

DEADLINE_S = 30


def until(what, condition):
    """Waits until condition() is true, and returns what it gave."""
    end = time.monotonic() + DEADLINE_S
    while True:
        result = condition()
        if result:
            return result
        assert time.monotonic() < end, f"not within {DEADLINE_S} s: {what}"
        time.sleep(0.02)


class Server:
    def __init__(self, work, name, command):
        self.name = name
        self.log = os.path.join(work, f"{name}.log")
        self.command = [*command, "--data", os.path.join(work, name), "--metrics", "127.0.0.1:0"]
        self.process = None
        self.start()

    def start(self):
        with open(self.log, "ab") as log:
            self.begins_at = log.tell()
            self.process = subprocess.Popen(self.command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def logged(self, pattern):
        """The groups of the first such line since it was last started."""
        with open(self.log, encoding="utf-8") as log:
            log.seek(self.begins_at)
            found = re.search(pattern, log.read())
        assert found or self.process.poll() is None, f"{self.name} has ended with {self.process.returncode}: see {self.log}"
        return found

    def count_logged(self, text):
        with open(self.log, encoding="utf-8") as log:
            return log.read().count(text)

    def scrape(self):
        port = until(f"{self.name} says where its metrics are", lambda: self.logged(r"metrics\.ready .* port=(\d+)"))[1]
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=DEADLINE_S) as answer:
            assert answer.headers["Content-Type"].startswith("text/plain; version=0.0.4"), answer.headers
            return answer.read().decode()

    def end(self, number=signal.SIGKILL):
        if self.process.poll() is None:
            self.process.send_signal(number)
        return self.process.wait(DEADLINE_S)


class Cluster:
    def __init__(self, binaries):
        self.binaries = binaries
        self.work = tempfile.mkdtemp(prefix="monitor-test.")
        self.servers = {}
        ports = free_ports(5)
        self.controller, *replicas, lone = [f"127.0.0.1:{port}" for port in ports]
        self.addresses = {"c1": self.controller, "g1-1": replicas[0], "g1-2": replicas[1], "g1-3": replicas[2], "g2-1": lone}
        self.environment = {**os.environ, "SHARDKV_CLUSTER": "monitor", "SHARDKV_CONTROLLERS": self.controller}

    def __enter__(self):
        return self

    def __exit__(self, *error):
        complaints = []  # of the sanitizers, when the programs were built with them
        for server in self.servers.values():
            server.end()
            with open(server.log, encoding="utf-8") as log:
                complaints += re.findall(r".*(?:Sanitizer: |runtime error: ).*", log.read())
        if error[0] is None and not complaints:
            shutil.rmtree(self.work)
        else:
            print(f"logs and data are kept in {self.work}")
        assert not complaints, complaints

    def start(self):
        self.set_log_level("info")
        common = ["--config", f"{self.work}/servers.conf", "--cluster", "monitor", "--id"]
        peers = ",".join(f"{i}={self.addresses[f'g1-{i}']}" for i in (1, 2, 3))
        replica = [f"{self.binaries}/shardkv", "--controllers", self.controller, *common]
        commands = {
            "c1": [f"{self.binaries}/shardctrler", *common, "1", "--peers", f"1={self.controller}", "--shards", "8"],
            **{f"g1-{i}": [*replica, str(i), "--group", "1", "--peers", peers] for i in (1, 2, 3)},
            "g2-1": [*replica, "1", "--group", "2", "--peers", f"1={self.addresses['g2-1']}"],
        }
        for name, command in commands.items():
            self.servers[name] = Server(self.work, name, command)

    def set_log_level(self, level):
        """In the servers' file, which they read when they start and on SIGHUP."""
        with open(f"{self.work}/servers.conf", "w", encoding="utf-8") as file:
            file.write(f"log-level = {level}\n")

    def ctl(self, *words, text=None):
        """Runs shardctl; its exit code must be 0."""
        done = subprocess.run([f"{self.binaries}/shardctl", *words], env=self.environment, input=text, text=True,
                              capture_output=True, timeout=2 * DEADLINE_S, stdin=subprocess.DEVNULL if text is None else None)
        assert done.returncode == 0, (words, done.returncode, done.stderr)
        return done.stdout

    def group(self, number):
        return [server for name, server in self.servers.items() if name.startswith(f"g{number}-")]
