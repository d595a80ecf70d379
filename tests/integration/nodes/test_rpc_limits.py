"""Connections, handshakes and uploads on the ports of a node with a small memory budget."""
import contextlib
import functools
import resource
import socket
import ssl
import time

import grpc
from fixture import NodesTest, main

# isort: split
from key_value_api import OPTIONS
from node_layout import CONTROLLER_PORT, NODE_PORT
from nodes import wait_for
from test_ca import add_shop

MIB = 1 << 20
UPLOAD_WAIT_S = 10
HEALTH = "/grpc.health.v1.Health/Check"
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes([0, 0, 0, 4, 0, 0, 0, 0, 0])


class RpcLimits(NodesTest):
    def start(self, *flags):
        files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
        self.nodes = self.enterContext(self.cluster())
        self.host = self.nodes[1].host
        join = (f"--join={self.host}", *(flags or [f"--token={self.nodes.token}"]))
        self.nodes[1].start(*join)
        self.nodes.ctl("init", *join, "--shards=4", "--replicas=1")
        if not flags:
            add_shop(self.nodes)

    def channel(self, port, user="shop"):
        directory = self.nodes.profile if user == "root" else self.nodes.work / user
        files = ((directory / file).read_bytes() for file in ("ca.pem", f"{user}.key", f"{user}.pem"))
        return self.enterContext(grpc.secure_channel(f"{self.host}:{port}", grpc.ssl_channel_credentials(*files),
                                                     [*OPTIONS, ("grpc.use_local_subchannel_pool", 1)]))

    def test_ConnectionsAreCharged(self):
        self.start()
        channels = []
        with self.assertRaises(grpc.RpcError):
            for _ in range(700):
                channels.append(self.channel(CONTROLLER_PORT))
                channels[-1].unary_unary(HEALTH)(b"", timeout=60)
        self.assertGreater(len(channels), 500)
        channels[0].unary_unary(HEALTH)(b"", timeout=60)
        for _ in range(80):
            self.channel(CONTROLLER_PORT, "root").unary_unary(HEALTH)(b"", timeout=60)
        for channel in channels:
            channel.close()
        self.channel(CONTROLLER_PORT).unary_unary(HEALTH)(b"", timeout=60)

    def test_UploadsWait(self):
        self.start()
        request = b"\x0a\x01k\x12\x80\x80\x80\x04" + bytes(8 * MIB)  # key and value
        channels = [self.channel(NODE_PORT) for _ in range(24)]
        for channel in channels:
            channel.unary_unary(HEALTH)(b"", timeout=60)
        began = time.monotonic()
        calls = [channel.unary_unary("/shardkv.api.v1.KeyValue/Put").future(request, timeout=90) for channel in channels]
        codes = {call.code() for call in calls}
        if time.monotonic() - began > UPLOAD_WAIT_S:  # a slow machine
            codes.discard(grpc.StatusCode.RESOURCE_EXHAUSTED)
        self.assertEqual(codes, {grpc.StatusCode.OK}, {call.details() for call in calls})

    def test_HandshakesWait(self):
        nodes = self.enterContext(self.cluster())
        host, ports = nodes[1].host, {"redis-listen": 6379, "web": 7380, "metrics": 7381}
        join = (f"--join={host}", f"--token={nodes.token}")
        nodes[1].start(*join, "--metrics-tls", *(f"--{flag}={host}:{port}" for flag, port in ports.items()))
        nodes.ctl("init", *join, "--shards=4", "--replicas=1")
        tls, output = ssl.create_default_context(cafile=nodes.profile / "ca.pem"), ssl.MemoryBIO()
        with contextlib.suppress(ssl.SSLWantReadError):
            tls.wrap_bio(ssl.MemoryBIO(), output, server_hostname=host).do_handshake()
        hello = output.read()

        def shake_hands(port, source):
            with contextlib.suppress(OSError), socket.create_connection((host, port), 60, source) as connection:
                return tls.wrap_socket(connection, server_hostname=host).close() is None

        for number, port in enumerate((*ports.values(), NODE_PORT)):
            source = (f"127.9.9.{number + 1}", 0)
            wait_for(functools.partial(shake_hands, port, source), "the port is open")
            began = time.monotonic()
            for _ in range(18):
                with contextlib.ExitStack() as stack:
                    connections = [stack.enter_context(socket.create_connection((host, port), 60, source)) for _ in range(50)]
                    for connection in connections:
                        connection.sendall(hello)
                    self.assertTrue(shake_hands(port, source))
                    self.assertEqual({connection.recv(1) for connection in connections}, {hello[:1]})
            with self.subTest(port=port):  # 400 more than the burst; a slow machine cannot fail this
                self.assertGreater(time.monotonic() - began, 4)

    def test_PlaintextServerAtFullAddress(self):
        self.start("--insecure")
        files = 400
        resource.prlimit(self.nodes[1].replicas()[0], resource.RLIMIT_NOFILE, (files, files))

        def flood():
            for _ in range(files):
                with contextlib.suppress(ConnectionError):
                    connection = self.enterContext(socket.create_connection((self.host, CONTROLLER_PORT), timeout=60))
                    connection.sendall(PREFACE)
                    connection.recv(1)

        flood()
        channel = self.enterContext(grpc.insecure_channel(f"{self.host}:{CONTROLLER_PORT}", OPTIONS))
        with contextlib.suppress(grpc.RpcError):  # the request is invalid, but the method is for servers
            channel.unary_unary("/shardkv.v1.Controller/Heartbeat")(b"", timeout=60)
        watch = channel.unary_stream("/grpc.health.v1.Health/Watch")(b"", timeout=90)
        next(watch)
        flood()
        channel.unary_unary(HEALTH)(b"", timeout=60)
        self.assertFalse(watch.done())


if __name__ == "__main__":
    main()
