"""A test case with a cluster of nodes, the first of which runs a gateway."""
import contextlib
import re
import ssl
import unittest
from pathlib import Path

from nodes import Nodes, wait_for
from redis_gateway import BIN_DIR, Client, free_ports


class NodeGatewayTest(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Nodes(Path(BIN_DIR).parent))
        self.node = self.cluster[1]
        [self.port] = free_ports(1)
        self.listen = f"--redis-listen={self.node.host}:{self.port}"

    def gateway_pids(self):
        return [int(pid) for pid in re.findall(r"node\.gateway_started.* pid=(\d+)", self.node.log.read_text())]

    def connect(self, ca=None):
        def attempt():
            with contextlib.suppress(ConnectionRefusedError):
                return Client(self.port, self.node.host, ca and ssl.create_default_context(cafile=ca))
        return self.enterContext(wait_for(attempt, "the gateway listens"))

    def log_in(self, token):
        client = self.connect(self.cluster.profile / "ca.pem")
        self.assertRegex(client("GET", "a").text, "^NOAUTH")
        self.assertEqual(client("AUTH", token), "OK")
        return client

    def add_user(self, name, prefix):
        for command in (f"role add {name}", f"role grant-permission {name} readwrite {prefix}", f"user add {name} --role={name}"):
            self.cluster.ctl(*command.split())
        return self.cluster.ctl("user", "token", name)
