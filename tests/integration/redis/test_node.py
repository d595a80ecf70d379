"""`shardkv node --redis-listen` supervises a gateway."""
import os
import signal
import socket
import subprocess
import unittest
import urllib.request

from node_gateway import NodeGatewayTest
from nodes import SOURCE, wait_for
from processes import is_alive
from redis_gateway import Redis, free_ports


class Supervision(NodeGatewayTest):
    def setUp(self):
        super().setUp()
        self.settings = self.cluster.work / "redis.conf"
        self.settings.write_text("max-clients = 77\n")
        self.flags = [self.listen, f"--redis-config={self.settings}"]

    def await_restart(self, former):
        wait_for(lambda: self.gateway_pids()[-1] != former, "the gateway restarts")

    def reload(self, text):
        self.settings.write_text(text)
        self.node.process.send_signal(signal.SIGHUP)

    def test_restarts_reloads_and_metrics(self):
        node = self.node
        [metrics_port] = free_ports(1)
        base = 8300  # unique among the tests, because the children serve their metrics on 127.0.0.1

        def metrics():
            with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://127.0.0.1:{metrics_port}/metrics", timeout=60) as page:
                return page.read().decode()

        with socket.create_server((node.host, self.port)):
            node.start(*self.flags, f"--listen={node.host}:{base}", f"--metrics=127.0.0.1:{metrics_port}")
            wait_for(lambda: node.logged("node.gateway_exited", "exit_code=1"), "the gateway finds its port in use")
        self.assertEqual(self.connect()("SET", "a", 1), "OK")
        wait_for(lambda: 'shardkv_redis_clients{group="redis",server="redis"} 1' in metrics(), "the node serves the gateway's metrics")

        pid = self.gateway_pids()[-1]
        self.reload("max-clients = many\n")
        wait_for(lambda: node.logged("reload.refused"), "the node refuses the settings")
        os.kill(pid, signal.SIGKILL)
        self.await_restart(pid)
        self.assertEqual(self.connect().pipeline([("GET", "a"), ("CONFIG", "GET", "maxclients")]), [b"1", [b"maxclients", b"77"]])

        pid = self.gateway_pids()[-1]
        self.reload("max-clients = 88\n")
        self.await_restart(pid)
        self.assertEqual(self.connect()("CONFIG", "GET", "maxclients"), [b"maxclients", b"88"])
        self.assertEqual(node.stop(), 0)
        self.assertFalse(is_alive(self.gateway_pids()[-1]))

    def test_single_node_becomes_secure(self):
        cluster, node = self.cluster, self.node
        node.start(*self.flags)
        self.assertEqual(self.connect()("SET", "orders:1", "paid"), "OK")
        self.assertEqual(node.stop(), 0)
        secure = [f"--join={node.host}", f"--token={cluster.token}"]
        node.start(*self.flags, *secure)
        cluster.ctl("init", *secure, "--replicas=1")
        client = self.log_in(self.add_user("shop", "redis:0:orders:"))
        self.assertEqual(client("GET", "orders:1"), b"paid")
        self.assertRegex(client("GET", "other").text, "^NOPERM")

        with Redis("--repl-diskless-sync-delay", "0") as redis, redis.client() as source:
            source("MSET", "orders:1", "paid", "orders:2", "open")
            subprocess.run([cluster.bin / "shardkv-redis", "import", f"--from=127.0.0.1:{redis.port}", f"--to=rediss://{node.host}:{self.port}",
                            f"--to-tls-ca={cluster.profile}/ca.pem"], check=True, timeout=120,
                           env=os.environ | {"SHARDKV_IMPORT_TO_PASSWORD": self.add_user("importer", "redis:")})
        self.assertEqual(client("GET", "orders:2"), b"open")

        certs, pid = cluster.work / "certs", self.gateway_pids()[-1]
        for arguments in (["authority"], ["server", "own", node.host]):
            subprocess.run([SOURCE / "deploy/certs.sh", "--dir", certs, *arguments], check=True, capture_output=True, timeout=60)
        self.reload(f"listen-tls-cert = {certs}/own.pem\nlisten-tls-key = {certs}/own.key\n")
        self.await_restart(pid)
        self.assertRegex(self.connect(certs / "ca.pem")("PING").text, "^NOAUTH")

    def test_check_validates_the_settings(self):
        for flags, text, code, message in (
            (["--redis-listen=6379"], "", 2, "HOST:PORT"),
            (self.flags[1:], "", 2, "requires --redis-listen"),
            (self.flags, "listen = 127.0.0.1:1", 2, "sets 'listen' itself"),
            (self.flags, "allow-anonymous = on", 2, "act as this node"),
            (self.flags, "max-client = 1", 2, "did you mean"),
            (self.flags, "token-file = token", 2, "requires --tls-ca"),
            ([*self.flags, f"--token={self.cluster.token}"], "token-file = token\nlisten-tls-ca = ca.pem", 0, "valid"),
        ):
            with self.subTest(message):
                self.settings.write_text(text)
                done = self.node.refuses(*flags, "--check")
                self.assertEqual(done.returncode, code, done.stderr)
                self.assertIn(message, done.stdout + done.stderr)


if __name__ == "__main__":
    unittest.main()
