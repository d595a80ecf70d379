"""One controller and two groups of one replica each, whose disks a test can copy, revert or lose."""
import json
import os
import unittest

import ordered
from cluster import BIN_DIR, Cluster
from servers import addresses

import shardkv

KEYS = [f"o/{letter}" for letter in "adhmqtx"] + ["hashed"]


class ControlCase(unittest.TestCase):
    def setUp(self):
        self.cluster = Cluster(BIN_DIR, groups=(1, 1), shards=4)
        self.addCleanup(self.cluster.close)
        self.cluster.controller.start("--new-group")
        for group in 1, 2:
            self.cluster.start_group(group)
        ordered.ctl(self.cluster, "query")
        self.ctl("join", *(f"{server.group}={server.address}" for server in self.cluster.data_servers()), "--wait", "--timeout=25s")

    def path(self, name):
        return os.path.join(self.cluster.work, name)

    def lose_controller(self):
        self.cluster.controller.kill(wipe=True)
        self.cluster.controller.start("--new-group")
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
        arguments = ("config", *arguments, "--from=" + addresses(self.cluster.data_servers()), "--timeout=20s")
        plan = json.loads(self.ctl(*arguments, "--dry-run", "--json").stdout)
        return self.ctl(*arguments, stdin=f"config {plan['config']}\n", code=code)
