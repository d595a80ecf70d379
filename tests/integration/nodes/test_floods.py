"""A node's ports serve real users while callers without credentials flood them."""
import contextlib
import resource
import select
import socket
import ssl
import subprocess
from pathlib import Path

import grpc
from fixture import NodesTest, main

# isort: split
from key_value_api import OPTIONS
from node_layout import CONTROLLER_PORT, ENROLLMENT_PORT, FIRST_REPLICA_PORT, NODE_PORT
from nodes import wait_for
from test_ca import add_shop

METRICS, WEB, REDIS = 7500, 7580, 7590
FLOOD, MAX_CLIENTS = 1100, 300


def is_closed(connection):
    poll = select.poll()
    poll.register(connection, select.POLLRDHUP)
    return bool(poll.poll(0))


def ask(connection, request):
    connection.sendall(request.encode() + b"\r\n")
    return connection.recv(4096).decode()


class Floods(NodesTest):
    def setUp(self):
        files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
        self.nodes = self.enterContext(self.cluster())
        self.host = host = self.nodes[1].host
        settings = self.nodes.work / "redis.conf"
        settings.write_text(f"max-clients = {MAX_CLIENTS}\n")
        join = (f"--join={host}", f"--token={self.nodes.token}")
        self.nodes[1].start(*join, f"--web={host}:{WEB}", f"--metrics={host}:{METRICS}", "--metrics-tls",
                            f"--redis-listen={host}:{REDIS}", f"--redis-config={settings}")
        self.nodes.ctl("init", *join, "--shards=4", "--replicas=1")
        self.root = self.nodes.ctl("user", "token", "root")
        add_shop(self.nodes)
        self.shop = self.nodes.ctl("user", "token", "shop")
        self.tls = ssl.create_default_context(cafile=self.nodes.profile / "ca.pem")
        wait_for(lambda: self.nodes[1].logged("redis.listening"), "the gateway listens")

    def connect(self, port):
        return self.open.enter_context(socket.create_connection((self.host, port), timeout=60))

    def secure(self, connection):
        return self.open.enter_context(self.tls.wrap_socket(connection, server_hostname=self.host))

    def channel(self, port, directory, user):
        files = ((directory / file).read_bytes() for file in ("ca.pem", f"{user}.key", f"{user}.pem"))
        return self.open.enter_context(grpc.secure_channel(f"{self.host}:{port}", grpc.ssl_channel_credentials(*files),
                                                           [*OPTIONS, ("grpc.use_local_subchannel_pool", 1)]))

    def log_in(self, token):
        return ask(self.secure(self.connect(REDIS)), f"AUTH {token}").strip()

    def assert_serves(self, port):
        if port == REDIS:
            self.assertEqual(self.log_in(self.root), "+OK")
        elif port in (WEB, METRICS):
            request = f"GET /{'metrics' if port == METRICS else ''} HTTP/1.0\r\nAuthorization: Bearer {self.root}\r\n"
            self.assertIn(" 200 ", ask(self.secure(self.connect(port)), request))
        elif port == ENROLLMENT_PORT:
            self.nodes.ctl("init", f"--join={self.host}", f"--token={self.nodes.token}")
        else:
            self.assertEqual(self.nodes.ctl("get", "a"), "b")

    def check_idle_connections(self):
        for port in (NODE_PORT, ENROLLMENT_PORT, CONTROLLER_PORT, FIRST_REPLICA_PORT, METRICS, WEB, REDIS):
            with self.subTest(port), self.open:
                idle = [self.connect(port) for _ in range(FLOOD)]
                self.assert_serves(port)
                wait_for(lambda idle=idle: is_closed(idle[0]), "the oldest is closed")
        for name in ("grpc", "enrollment", "http", "redis"):
            wait_for(lambda name=name: self.nodes[1].logged(f"listener={name}", "limit=unauthenticated"), f"{name} logs it")

    def check_wrong_tokens(self):
        strangers = [self.secure(self.connect(REDIS)) for _ in range(600)]
        for number, stranger in enumerate(strangers):
            stranger.sendall(f"AUTH nobody.{number:064}\r\n".encode() * 3)
        self.assertEqual(self.log_in(self.shop), "+OK")

    def check_redis_slots(self):
        burst = [self.connect(REDIS) for _ in range(MAX_CLIENTS)]
        for connection in map(self.secure, burst):
            self.assertEqual(ask(connection, f"AUTH {self.shop}"), "+OK\r\n")
        self.assertEqual(self.log_in(self.shop), "-ERR max number of clients reached")
        self.assert_serves(REDIS)

    def check_enrollment_requests(self):
        channel = self.open.enter_context(grpc.insecure_channel(f"{self.host}:{ENROLLMENT_PORT}", OPTIONS))
        with self.assertRaisesRegex(grpc.RpcError, "too many requests"):
            for _ in range(2000):
                channel.unary_unary("/shardkv.v1.Controller/Enroll")(b"", timeout=60)
        self.assert_serves(ENROLLMENT_PORT)
        with self.assertRaisesRegex(grpc.RpcError, "UNAVAILABLE"):
            channel.unary_unary("/shardkv.v1.Node/Superseded")(bytes(1 << 20), timeout=60)

    def check_old_tls(self):
        for port in (WEB, METRICS):
            for version in ("-tls1", "-tls1_1", "-tls1_2"):
                done = subprocess.run(["openssl", "s_client", version, "-cipher", "ALL:@SECLEVEL=0", f"{self.host}:{port}"],
                                      input=b"", capture_output=True, timeout=60, check=False)
                self.assertEqual(b"New, TLS" in done.stdout, version == "-tls1_2", (port, version))

    def check_token_is_erased(self):
        command = [f"{self.nodes.bin}/shardctl", "init", f"--join={self.nodes[2].host}", "--token", self.nodes.token,
                   f"--token={self.nodes.token}"]
        process = self.open.enter_context(subprocess.Popen(command, env=self.nodes.environment))
        self.open.callback(process.kill)
        arguments = Path(f"/proc/{process.pid}/cmdline")
        wait_for(lambda: arguments.read_text().count("*" * len(self.nodes.token)) == 2, "both are overwritten")

    def check_grpc_slots(self):
        files = 400
        resource.prlimit(self.nodes[1].process.pid, resource.RLIMIT_NOFILE, (files, files))
        with self.assertRaises(grpc.RpcError):
            for _ in range(files):
                self.channel(NODE_PORT, self.nodes.work / "shop", "shop").unary_unary("/shardkv.v1.Admin/Status")(b"", timeout=60)
        self.channel(NODE_PORT, self.nodes.profile, "root").unary_unary("/shardkv.v1.Admin/Status")(b"", timeout=60)

    def test_UnauthenticatedLimit(self):
        for check in (self.check_idle_connections, self.check_wrong_tokens, self.check_redis_slots, self.check_enrollment_requests,
                      self.check_old_tls, self.check_token_is_erased, self.check_grpc_slots):
            with self.subTest(check.__name__), contextlib.ExitStack() as self.open:
                check()


if __name__ == "__main__":
    main()
