"""A secure node that runs both gateways, and the member list when gateways stop."""
import os
import signal
import ssl
import struct
import unittest
import urllib.error
import urllib.request

from etcd_client import Etcd
from etcd_gateway import EtcdNodes, Gateway, etcdctl, free_ports, gateways
from nodes import wait_for
from processes import is_alive

DAY_S = 24 * 3600
BASE_PORT = 8700  # unique among the tests, because the children serve their metrics on 127.0.0.1


def get(url, context=None):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context))
    with opener.open(url, timeout=60) as page:
        return page.read().decode()


class Node(unittest.TestCase):
    def setUp(self):
        self.nodes = self.enterContext(EtcdNodes())
        self.node = self.nodes[1]
        self.settings = self.nodes.work / "etcd.conf"
        self.settings.write_text("timeout = 1m\n")
        self.nodes.join = f"{self.node.host}:{BASE_PORT}"
        self.node.flags += [f"--join={self.nodes.join}", f"--listen={self.nodes.join}", f"--etcd-config={self.settings}"]

    def read(self):
        return etcdctl(self.nodes.url(1), "get", "a", tls=self.nodes.root_tls)

    def test_settings_cannot_weaken_authentication(self):
        for name, value in (("allow-anonymous", "on"), ("listen-tls-ca", "other.pem")):
            self.settings.write_text(f"{name} = {value}\n")
            done = self.node.refuses(*self.node.flags, "--check")
            self.assertNotEqual(done.returncode, 0)
            self.assertIn(f"'{name}'", done.stderr)

    def test_supervision_metrics_and_memory(self):
        nodes, node = self.nodes, self.node
        redis_port, metrics_port = free_ports(2)
        node.flags += [f"--redis-listen={node.host}:{redis_port}", f"--metrics=127.0.0.1:{metrics_port}"]
        nodes.create(1, "--replicas=1")
        etcdctl(nodes.url(1), "put", "a", "1", tls=nodes.root_tls)
        read = urllib.request.Request(nodes.url(1) + "/v3/kv/range", b'{"key": "YQ=="}')
        with self.assertRaises(urllib.error.HTTPError) as refusal:
            get(read, ssl.create_default_context(cafile=nodes.root_tls[0]))
        self.assertEqual(refusal.exception.code, 401)
        samples = [f'shardkv_{name}_clients{{group="{name}",server="{name}"}}' for name in ("etcd", "redis")]
        wait_for(lambda: all(sample in get(f"http://127.0.0.1:{metrics_port}/metrics") for sample in samples), "the metrics")
        for settings in node.gateway_settings():
            self.assertIn(f"memory = {128 << 20}\n", settings)
        self.check_restarts()
        pid = nodes.gateway_pid(1)
        self.assertEqual(node.stop(), 0)
        self.assertFalse(is_alive(pid))
        self.assertEqual(node.log.read_text().count("redis.listening"), 1)

    def check_restarts(self):
        self.settings.write_text("timeout = 2m\n")
        self.node.process.send_signal(signal.SIGHUP)
        wait_for(lambda: self.node.log.read_text().count("etcd.listening") == 2, "a restart with the new settings")
        os.kill(self.nodes.gateway_pid(1), signal.SIGKILL)
        wait_for(lambda: self.node.log.read_text().count("etcd.listening") == 3, "a restart after the crash")
        self.assertEqual(self.read(), "a\n1")


class Members(unittest.TestCase):
    """Rewriting a gateway's row stands in for the passing of time."""

    def row(self, gateway):
        rows = self.cluster.ctl("ls", "etcd:{@gateways}").stdout.split()
        return next((row.encode().hex() for row in rows if row.endswith(gateway.url)), None)

    def age_s(self, gateway):
        return struct.unpack("<Q", bytes.fromhex(self.cluster.ctl("get", "--hex", self.row(gateway)).stdout))[0] // 1000

    def pretend(self, gateway, ran_s, silent_s):
        self.cluster.ctl_as_gateway("put", "--hex", f"--ttl={DAY_S - silent_s}s", self.row(gateway),
                                    struct.pack("<Q", ran_s * 1000).hex()).check_returncode()

    def listed(self, gateway):
        with Etcd(gateway.address) as etcd:
            return {member.clientURLs[0] for member in etcd.MemberList(linearizable=True).members}

    def test_a_stopped_gateway_stays_until_a_new_address_replaces_it(self):
        self.cluster, [first, second] = self.enterContext(gateways(2))
        for gateway in first, second:
            wait_for(lambda gateway=gateway: self.row(gateway), "the gateway has joined")
            gateway.kill()
            self.assertGreater(int(self.cluster.ctl("ttl", "--hex", self.row(gateway)).stdout), (DAY_S - 3600) * 1000)
            self.pretend(gateway, ran_s=7200, silent_s=3600)
        first.start()
        wait_for(lambda: self.age_s(first) >= 10800, "a restart keeps the gateway's age")
        self.assertEqual(self.listed(first), {first.url, second.url})
        health = first.etcdctl("endpoint", "health", "--cluster", "--command-timeout=2s", check=False)
        self.assertIn(f"{second.url} is unhealthy", health.stderr)

        third = self.enterContext(Gateway(self.cluster))
        wait_for(lambda: self.row(third), "the new gateway has joined")
        self.assertEqual([self.listed(first), self.listed(third)], [{first.url, third.url}] * 2)
        second.start()
        wait_for(lambda: self.listed(third) == {first.url, second.url, third.url}, "the replaced gateway returns")


if __name__ == "__main__":
    unittest.main()
