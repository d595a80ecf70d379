"""Tests the packed Node.js package and the Go example. Usage: test_languages.py BUILD_DIR [TEST...]"""
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
BUILD = Path(sys.argv[1]).resolve()
sys.path += [str(ROOT / path) for path in ("tests/support", "tests/support/python", "client/python")]

import node_package  # noqa: E402
import ordered  # noqa: E402
from checks import run_tests  # noqa: E402
from cluster import Cluster  # noqa: E402
from ports import free_ports  # noqa: E402
from secured_cluster import SecuredCluster  # noqa: E402
from waiting import eventually  # noqa: E402

HANG_S = 240
PROGRESS_LINES = 50
os.environ.update(no_grpc_proxy="127.0.0.0/8", NODE_OPTIONS="--throw-deprecation --pending-deprecation",
                  PATH=f"{BUILD}/bin:{os.environ['PATH']}")


class Language(unittest.TestCase):
    def setUp(self):
        self.work = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="shardkv-languages-")))

    def run_program(self, *command, code=0, environment=None):
        result = subprocess.run(command, cwd=self.work, env=environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                                stderr=subprocess.STDOUT, text=True, timeout=HANG_S, check=False)
        self.assertEqual(result.returncode, code, result.stdout)
        return result.stdout

    def start_cluster(self):
        self.cluster = self.enterContext(Cluster(str(BUILD / "bin")))

    def ctl(self, *arguments):
        return self.run_program("shardctl", *arguments, environment=self.cluster.environment).strip()

    def run_through_faults(self, *command):
        """Kills the leader and migrates every shard while the program runs.

        The program gets the servers as its last argument, with the leader first. It increments the key "counter" and prints
        each sum until SIGINT.
        """
        cluster, leader = self.cluster, self.cluster.leader()
        servers = sorted(cluster.replicas, key=lambda address: address != cluster.replicas[leader - 1])
        second_group = cluster.start_group(2)[0].address
        output = self.work / "sums"
        with output.open("w") as file:
            program = self.enterContext(subprocess.Popen(["setpriv", "--pdeathsig=KILL", *command, ",".join(servers)],
                                                         cwd=self.work, stdout=file))
        self.addCleanup(program.kill)

        def await_progress():
            goal = output.read_text().count("\n") + PROGRESS_LINES
            eventually(lambda: output.read_text().count("\n") >= goal or program.poll() is not None)
            self.assertIsNone(program.poll())

        await_progress()
        cluster.kill(leader)
        await_progress()
        eventually(lambda: self.ctl("health", second_group))
        self.ctl("join", f"2={second_group}", "--wait")
        await_progress()
        self.ctl("leave", "1", "--wait")
        await_progress()
        program.send_signal(signal.SIGINT)
        self.assertEqual(program.wait(HANG_S), 0)
        sums = sorted(map(int, output.read_text().split()))
        self.assertEqual(int(self.ctl("get", "counter")), len(sums))
        self.assertEqual([(i, total) for i, total in enumerate(sums, 1) if i != total][:5], [])


class Node(Language):
    def setUp(self):
        super().setUp()
        shutil.copytree(HERE / "node", self.work, dirs_exist_ok=True)
        shutil.copy(ROOT / "proto/shardkv_api.proto", self.work)
        (self.work / "node_modules").symlink_to(node_package.install(BUILD))

    def test_Package(self):
        packages = json.loads((ROOT / "client/node/package-lock.json").read_text())["packages"]
        self.assertEqual([name for name, package in packages.items() if "resolved" in package], [])
        self.assertIn(f"project(shardkv VERSION {packages['']['version']} ", (ROOT / "CMakeLists.txt").read_text())
        shutil.copy(self.work / "types.mts", self.work / "types.cts")
        self.run_program("node", node_package.typescript_compiler(BUILD), "--strict", "--noEmit", "--module", "nodenext",
                         "--lib", "es2026", "types.mts", "types.cts")

    def test_Retries(self):
        self.run_program("node", "retries.test.mjs")

    def test_Calls(self):
        self.start_cluster()
        self.run_program("node", "calls.test.mjs", ",".join(self.cluster.replicas), environment=self.cluster.environment)

    def test_Transactions(self):
        self.start_cluster()
        self.run_program("node", "transactions.test.mjs", ",".join(self.cluster.replicas), environment=self.cluster.environment)

    def test_Locks(self):
        self.start_cluster()
        self.run_program("node", "locks.test.mjs", ",".join(self.cluster.replicas), environment=self.cluster.environment)

    def test_Ordered(self):
        """The bounds divide the keys of the scans, watches and transactions."""
        self.start_cluster()
        for prefix, bound in (("row/", "row/01"), ("w/", "w/b"), ("bulk/", "bulk/02"), ("own/", "own/b"), ("many/", "many/001"),
                              (b"p", b"p\xff\xff")):
            ordered.add(self.cluster, prefix)
            ordered.split(self.cluster, bound)
        for suite in (["--test-name-pattern=^(scans|a watch|a cursor|bulk)", "calls.test.mjs"], ["transactions.test.mjs"]):
            self.run_program("node", *suite, ",".join(self.cluster.replicas), environment=self.cluster.environment)

    def test_Failover(self):
        self.start_cluster()
        self.run_through_faults("node", "failover.mjs")

    def test_Credentials(self):
        cluster = self.enterContext(SecuredCluster(BUILD / "bin", controllers=3, work=self.work))
        group = cluster.groups[1]
        for command in ("user add root --role=admin", "role add k", "role grant-permission k read k/", "user add reader --role=k"):
            cluster.ctl(command)
        (self.work / "reader.token").write_text(json.loads(cluster.ctl("user token reader --json"))["token"] + "\n")
        cluster.ctl("auth enable")
        cluster.await_rules()
        self.run_program("node", "credentials.test.mjs", group[0].address)
        self.run_program("node", "settings.test.mjs", group[0].address)


class Go(Language):
    def test_Example(self):
        self.run_program(ROOT / "client/go/go.sh", "build", "-o", "counter", *(ROOT / "client/go/counter").glob("*.go"))
        self.start_cluster()

        def failure(server, *flags):
            return self.run_program("./counter", "-workers=1", "-servers", server, *flags, code=1)

        self.assertIn("not executed: ", failure(f"127.0.0.1:{free_ports(1)[0]}", "-timeout=200ms"))
        self.ctl("put", "text", "abc")
        self.assertIn("FailedPrecondition", failure(self.cluster.controllers, "-key=text", "-timeout=60s"))
        self.run_through_faults("./counter", "-workers=16", "-count=1000000", "-timeout=60s", "-servers")


if __name__ == "__main__":
    run_tests(sys.argv[2:])
