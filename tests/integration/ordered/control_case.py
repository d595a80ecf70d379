"""One controller and two groups of one replica each, whose disks a test can copy, revert or lose."""
import json
import os
import shutil
import unittest

import ordered
from cluster import Cluster
from two_groups import BIN_DIR

import shardkv

KEYS = [f"o/{letter}" for letter in "adhmqtx"] + ["hashed"]


class ControlCase(unittest.TestCase):
    def setUp(self):
        self.cluster = Cluster(BIN_DIR, groups=False, shards=4)
        self.addCleanup(self.cluster.__exit__)
        for name in "c12":
            self.start(name, *(["--new-group"] if name == "c" else []))
        ordered.ctl(self.cluster, "query")
        self.ctl("join", f"1={self.cluster.replicas[1]}", f"2={self.cluster.replicas[2]}", "--wait", "--timeout=25s")

    def start(self, name, *flags):
        if name == "c":
            self.cluster.start(name, "shardctrler", "--id=1", f"--peers=1={self.cluster.controllers}", "--shards=4", *flags)
        else:
            self.cluster.start(name, "shardkv", f"--group={name}", "--id=1", f"--peers=1={self.cluster.replicas[int(name)]}")

    def kill(self, name):
        self.cluster.processes[name].kill()
        self.cluster.processes[name].wait()

    def path(self, name):
        return os.path.join(self.cluster.work, name)

    def lose_controller(self):
        self.kill("c")
        shutil.rmtree(self.path("c"))
        self.start("c", "--new-group")
        ordered.ctl(self.cluster, "query")

    def ctl(self, *arguments, code=0, stdin=""):
        result = self.cluster.ctl(*arguments, stdin=stdin)
        self.assertEqual(result.returncode, code, result)
        return result

    def listed(self):
        return ordered.ctl(self.cluster, "ordered", "list")

    def starts(self):
        return [item.start.decode() for item in ordered.ranges(self.cluster)]

    def connect(self):
        return shardkv.connect(self.cluster.controllers, timeout=30, open_timeout=30)

    def write(self, value):
        with self.connect() as client:
            for key in KEYS:
                client.put(key, value)

    def read(self):
        with self.connect() as client:
            return {row.key.decode(): row.value for row in client.scan()}

    def repair(self, *arguments, code=0):
        """Runs `config restore` or `config rebuild`, and confirms it unless a shard would be lost."""
        arguments = ("config", *arguments, "--from=" + ",".join(self.cluster.replicas[1:]), "--timeout=20s")
        plan = json.loads(self.ctl(*arguments, "--dry-run", "--json").stdout)
        return self.ctl(*arguments, stdin=f"config {plan['config']}\n", code=code)
