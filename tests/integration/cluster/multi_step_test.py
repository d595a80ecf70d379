"""Commands that make several changes must fail safely. Usage: multi_step_test.py BIN_DIR [unittest arguments]"""
from __future__ import annotations

import json
import re
import sys
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc

sys.path.append(str(Path(__file__).resolve().parents[2] / "support" / "python"))
from checks import run_tests
from cluster import Cluster, free_ports, wait_until
from key_value_api import OPTIONS
from servers import Server

BIN = sys.argv[1]


class Proxy(grpc.GenericRpcHandler):
    """Forwards unary calls, and runs a function before each."""

    def __init__(self, channel, before):
        self.channel, self.before = channel, before

    def service(self, details):
        def forward(request, _):
            self.before(details.method)
            return self.channel.unary_unary(details.method)(request, timeout=30)
        return grpc.unary_unary_rpc_method_handler(forward)


class MultiStep(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Cluster(BIN, groups=()))

    def ctl(self, command, code=0):
        done = self.cluster.ctl("--timeout=20s", *command.split())
        self.assertEqual(done.returncode, code, done.stderr)
        return done.stderr if code else done.stdout

    def test_UserAdd(self):
        for flags in ("", "--token", "--token --ttl=1h"):
            self.assertIn("no role 'orders'", self.ctl(f"user add shop --role=orders {flags}", 4))
            self.assertEqual(self.ctl("user list"), "")

        def delete_role(method):
            if method.endswith("/ChangeRoles"):
                self.cluster.ctl("role", "delete", "orders")
        self.ctl("role add orders")
        channel = self.enterContext(grpc.insecure_channel(self.cluster.controllers, OPTIONS))
        proxy = grpc.server(ThreadPoolExecutor(2), [Proxy(channel, delete_role)])
        port = proxy.add_insecure_port("127.0.0.1:0")
        proxy.start()
        self.addCleanup(proxy.stop, 0)
        self.ctl(f"--controllers=127.0.0.1:{port} user add shop --role=orders --token", 4)
        self.assertEqual(self.ctl("user list"), "")

        self.ctl("role add orders")
        self.ctl("user add shop --role=orders --token --ttl=1h")
        self.ctl("user add shop --role=admin", 1)
        self.assertRegex(self.ctl("user list"), r"^shop +orders \(has a token\) \(expires")

    def test_UserAddIsOneChange(self):
        """Killing the command before any of its requests leaves no user, or a complete one."""
        self.ctl("upgrade finish")
        states = set()
        channel = self.enterContext(grpc.insecure_channel(self.cluster.controllers, OPTIONS))
        proxy = grpc.server(ThreadPoolExecutor(2), [Proxy(channel, lambda _: states.add(self.ctl("user list")))])
        port = proxy.add_insecure_port("127.0.0.1:0")
        proxy.start()
        self.addCleanup(proxy.stop, 0)
        self.ctl(f"--controllers=127.0.0.1:{port} user add shop --role=admin --token --ttl=1h")
        self.assertEqual(states, {"", self.ctl("user list")})

    def test_AddVoter(self):
        def learners(group):
            return [member["learner"] for member in json.loads(self.ctl(f"member list {group} --json"))]
        first, second, third, absent = (f"127.0.0.1:{port}" for port in free_ports(4))
        founder, added = self.cluster.new_group(1)[0], Server(self.cluster, 1, 2)
        founder.address, added.address = first, second
        founder.start()
        self.ctl(f"join 1={first} --force --wait")
        for group, address in (("1", second), ("controllers", absent)):
            self.assertIn("learner", self.ctl(f"member add {group} 2={address} --voter --timeout=3s", 1))
            self.assertEqual(learners(group), [False, True])
            self.ctl("put key value")

        added.start()
        self.ctl(f"member add 1 2={second} --voter")
        self.assertIn("no change", self.ctl(f"member add 1 2={second} --voter"))
        # Two of three voters are a quorum, so the third may start later.
        self.ctl(f"member add 1 3={third} --voter")
        self.assertEqual(learners(1), [False] * 3)
        self.ctl(f"member add 1 4={absent} --voter --timeout=3s", 1)
        self.ctl("put key value")

    def test_RebuildReclaimsReleasedShards(self):
        """The test sends the calls of a destination that is lost just before it confirms the migration."""
        [server] = self.cluster.start_group(1)
        source, lost = server.address, self.cluster.new_address(2, 1)
        self.ctl(f"join 1={source} --force --wait")
        version = json.loads(self.ctl("put key value --json"))["version"]
        self.ctl("leave 1 --force")
        self.ctl(f"join 2={lost} --force")
        number = json.loads(self.ctl("query --json"))["number"]
        channel = self.enterContext(grpc.insecure_channel(source, OPTIONS))
        release = channel.unary_unary("/shardkv.peer.v1.ShardMove/Freeze")
        wait_until(lambda: re.search(f"config.applied.* config={number}", server.log()), "the source knows the destination")
        status = channel.unary_unary("/shardkv.v1.Admin/Status")(b"", timeout=30)
        cluster_id = bytes([1 << 3 | 1]) + status.partition(bytes([2 << 3 | 1]))[2][:8]
        for shard in range(self.cluster.shards):
            release(cluster_id + bytes([2 << 3, shard, 3 << 3, number, 4 << 3, 1, 5 << 3, 2]), timeout=30)

        rebuild = ("config", "rebuild", "--force", "--without=2")
        phrase = re.search("Type '(.*)'", self.cluster.ctl(*rebuild).stderr)[1]
        done = self.cluster.ctl(*rebuild, stdin=phrase)
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertEqual(self.ctl("get key").strip(), "value")
        self.assertGreater(json.loads(self.ctl("put key new --json"))["version"], version + 2**32)


if __name__ == "__main__":
    run_tests(sys.argv[2:])
