"""`shardkv recover` in a cluster of 0.3.0. Usage: test_recover_from_0_3.py BIN_DIR [TEST...]

SHARDKV_OLD_BIN_DIR has the programs of 0.3.0.
"""
import os
import re
import shutil
import subprocess
import sys
import unittest
from pathlib import Path

BIN = str(Path(sys.argv.pop(1)).resolve())
OLD_BIN = os.environ["SHARDKV_OLD_BIN_DIR"]
sys.path += [str(Path(__file__).resolve().parents[1] / path) for path in ("support", "support/python")]

from cluster import Cluster, wait_until  # noqa: E402
from ports import free_ports  # noqa: E402

KEYS = [f"key{number}" for number in range(8)]


class Recover(unittest.TestCase):
    def setUp(self):
        """Group 1 is recovered from a disk that has missed a migration to group 2. Both are stopped."""
        self.cluster = cluster = Cluster(OLD_BIN, shards=2).__enter__()
        self.addCleanup(cluster.__exit__)
        self.work = Path(cluster.work)
        self.other = f"127.0.0.1:{free_ports(1)[0]}"
        self.put_all("old")
        self.survivor = cluster.leader()
        data = self.work / f"r{self.survivor}"
        cluster.kill(self.survivor)
        data.rename(self.work / "image")
        self.start_other()
        self.ctl("join", f"2={self.other}", "--wait")
        self.put_all("new")
        for number in {1, 2, 3} - {self.survivor}:
            cluster.kill(number)
            shutil.rmtree(self.work / f"r{number}")
        cluster.kill(4)
        (self.work / "image").rename(data)
        cluster.bin_dir = BIN
        subprocess.run([f"{BIN}/shardkv", "recover", f"--data={data}", "--confirm=recover"], check=True, capture_output=True)

    def ctl(self, *arguments):
        done = self.cluster.ctl("--timeout=25s", *arguments)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        return done.stdout.strip()

    def put_all(self, value):
        for key in KEYS:
            self.ctl("put", key, value)

    def values(self):
        return {self.ctl("get", key) for key in KEYS}

    def start_other(self):
        self.cluster.start("r4", f"{OLD_BIN}/shardkv", "--group=2", "--id=1", f"--peers=1={self.other}")

    def start_old(self, number):
        self.cluster.start(f"r{number}", f"{OLD_BIN}/shardkv", "--group=1", f"--id={number}", f"--peers={self.cluster.peers}")

    def await_log(self, number, words):
        wait_until(lambda: words in (self.work / f"r{number}.log").read_text(), words)

    def rebuild(self, *flags):
        command = [f"{BIN}/shardctl", "config", "rebuild", "--timeout=10s", *flags]
        options = {"env": self.cluster.environment, "capture_output": True, "text": True, "timeout": 60}
        phrase = re.search("Type '(.*)' to", subprocess.run(command, input="", check=False, **options).stderr)
        return phrase is not None and subprocess.run(command, input=phrase[1], check=False, **options).returncode == 0

    def test_OldReplicasAreRefused(self):
        self.cluster.start_replica(self.survivor)
        self.start_other()
        self.await_log(self.survivor, "verdict=stale")
        self.start_old(self.survivor % 3 + 1)
        self.await_log(self.survivor, "run_the_newer_one")
        self.assertEqual(self.values(), {"old", "new"})
        self.cluster.kill(self.survivor)
        self.start_old(self.survivor)
        self.await_log(self.survivor, "written by a newer version")

    def test_LostControllers(self):
        self.cluster.processes["c"].kill()
        self.cluster.processes["c"].wait()
        shutil.rmtree(self.work / "c")
        self.cluster.start("c", f"{OLD_BIN}/shardctrler", "--id=1", f"--peers=1={self.cluster.controllers}", "--shards=2")
        self.cluster.start_replica(self.survivor)
        self.start_other()
        self.await_log(self.survivor, "lost configs")
        self.assertTrue(self.rebuild(f"--from={self.cluster.replicas[self.survivor - 1]},{self.other}"))
        self.assertEqual(self.values(), {"old", "new"})

    def test_AbandonedOwner(self):
        for number in (1, 2, 3):
            self.cluster.start_replica(number)
        self.await_log(self.survivor, "--without=2")
        for command in (["export"], ["count"], ["backup", str(self.work / "backup")]):
            self.assertIn(self.cluster.ctl("--timeout=1s", *command).returncode, (1, 6), command)
        self.assertFalse(self.rebuild("--force", "--timeout=1s"))
        self.assertTrue(self.rebuild("--force", "--without=2"))
        self.assertEqual(self.values(), {"old"})
        self.ctl("scrub", "--wait")


if __name__ == "__main__":
    unittest.main()
