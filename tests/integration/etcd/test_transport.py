"""gRPC framing, flow control, limits and shutdown of the etcd gateway."""
import contextlib
import gzip
import http.client
import json
import random
import re
import socket
import struct
import subprocess
import tempfile
import unittest

import grpc
import http2_frames as h2
from etcd_client import Etcd, pb
from etcd_gateway import ENVIRONMENT, Gateway, SmallCluster
from nodes import wait_for
from server_process import free_ports

PUT, RANGE, WATCH = "/etcdserverpb.KV/Put", "/etcdserverpb.KV/Range", "/etcdserverpb.Watch/Watch"
LEADER = [("hasleader", "true")]


def get(port, path):
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode()


class Transport(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(SmallCluster())

    def start(self, *flags):
        [self.metrics_port] = free_ports(1)
        self.gateway = self.enterContext(Gateway(self.cluster, f"--metrics=127.0.0.1:{self.metrics_port}", *flags))
        wait_for(lambda: get(self.gateway.port, "/readyz")[0] == 200, "the gateway is ready")
        return self.enterContext(Etcd(self.gateway.address))

    def connect(self):
        return self.enterContext(h2.Http2(self.gateway.port))

    def metric(self, pattern):
        return sum(map(float, re.findall(rf"(?m)^shardkv_etcd_{pattern}\S* (\S+)$", get(self.metrics_port, "/metrics")[1])))

    def status(self, path, body, *headers):
        command = ["curl", "-sS", "--http2-prior-knowledge", "-D-", "-o/dev/null", "-Hcontent-type: application/grpc",
                   *(f"-H{header}" for header in headers), "--data-binary", "@-", self.gateway.url + path]
        done = subprocess.run(command, input=body, env=ENVIRONMENT, capture_output=True, timeout=60, check=False)
        found = re.search(rb"grpc-status: (\d+)", done.stdout)
        self.assertTrue(found, done)
        return int(found[1])

    def fails(self, message):
        return self.assertRaisesRegex(grpc.RpcError, message)

    def test_framing_and_compression(self):
        etcd = self.start()
        put = pb.PutRequest(key=b"zip", value=b"x" * 100_000).SerializeToString()
        zipped = gzip.compress(put)
        for body, header, code in ((h2.grpc_message(zipped, 1), "grpc-encoding: gzip", 0),
                                   (h2.grpc_message(zipped[:-5], 1), "grpc-encoding: gzip", 13),
                                   (h2.grpc_message(gzip.compress(bytes(10 << 20)), 1), "grpc-encoding: gzip", 8),
                                   (h2.grpc_message(zipped, 1), "grpc-encoding: snappy", 12),
                                   (h2.grpc_message(b"\xff"), "x: y", 13), (h2.grpc_message(put)[:50], "x: y", 3),
                                   (b"", "x: y", 3), (b"\0\xff\xff\xff\xff", "x: y", 8)):
            self.assertEqual(self.status(PUT, body, header), code, body[:20])
        self.assertEqual([(len(kv.value), kv.version) for kv in etcd.Range(key=b"zip").kvs], [(100_000, 1)])
        self.assertEqual(self.metric('calls_total{method="etcdserverpb.KV/Put",code="Internal"'), 2)
        client = self.connect()
        client.send(h2.headers(1, RANGE))
        for byte in h2.grpc_message(pb.RangeRequest(key=b"zip", count_only=True).SerializeToString()):
            client.ping()
            client.send(h2.frame(h2.DATA, 0, 1, bytes([byte])))
        self.assertEqual(pb.RangeResponse.FromString(client.expect(h2.DATA).payload[5:]).count, 1)

    def test_health_unknown_methods_and_sizes(self):
        etcd = self.start("--max-request-bytes=64KiB")
        check = etcd.channel.unary_unary("/grpc.health.v1.Health/Check")
        self.assertEqual(check(b""), b"\x08\x01")
        self.assertEqual(next(etcd.channel.unary_stream("/grpc.health.v1.Health/Watch")(b"")), b"\x08\x01")
        with self.fails("NOT_FOUND"):
            check(b"\x0a\x01x")
        with self.fails("(?s)UNIMPLEMENTED.*does not implement /etcdserverpb.KV/100%25"):
            etcd.channel.unary_unary("/etcdserverpb.KV/100%25")(b"")
        etcd.Put(key=b"size", value=bytes(65_000))
        with self.fails("etcdserver: request is too large"):
            etcd.Put(key=b"size", value=bytes(66_000))
        with self.fails("received message larger than max"):
            etcd.Put(key=b"size", value=bytes(5_000_000))

    def test_one_tls_port_carries_large_replies_in_every_protocol(self):
        work = self.enterContext(tempfile.TemporaryDirectory())
        cert, key = f"{work}/cert", f"{work}/key"
        subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=test",
                        "-addext", "subjectAltName=IP:127.0.0.1", "-out", cert, "-keyout", key], check=True, capture_output=True)
        gateway = self.enterContext(Gateway(self.cluster, f"--listen-tls-cert={cert}", f"--listen-tls-key={key}"))
        etcd = self.enterContext(Etcd(gateway.address, ca=cert))
        values = [random.Random(seed).randbytes(900_000) for seed in range(8)]
        for put in [etcd.Put.future(key=b"t%d" % number, value=value) for number, value in enumerate(values)]:
            put.result()
        for read in [etcd.Range.future(key=b"t", range_end=b"u") for _ in range(3)]:
            self.assertTrue([kv.value for kv in read.result().kvs] == values)
        for version in ("1.1", "2"):
            command = ["curl", "-sS", f"--http{version}", "--cacert", cert, "-w", " %{http_version}",
                       "-d", '{"key":"dA==","range_end":"dQ=="}', f"{gateway.url}/v3/kv/range"]
            body, used = subprocess.check_output(command, env=ENVIRONMENT, text=True, timeout=60).split()
            self.assertEqual((used, [len(kv["value"]) for kv in json.loads(body)["kvs"]]), (version, [1_200_000] * 8))

    def test_the_gateway_enforces_deadlines(self):
        self.start()
        request = h2.grpc_message(pb.WatchRequest(create_request={"key": b"a"}).SerializeToString())
        self.assertEqual(self.status(WATCH, request, "grpc-timeout: 100m"), 4)
        wait_for(lambda: self.metric("open_calls") == 0, "the handler has ended the call")

    def test_an_unread_stream_blocks_nothing_and_loses_nothing(self):
        etcd = self.start()
        client = self.connect()
        client.send(h2.call(1, WATCH, pb.WatchRequest(create_request={"key": b"slow"})))
        client.expect(h2.DATA)
        written = [etcd.Put(key=b"slow", value=bytes(200_000)).header.revision for _ in range(12)]
        client.send(h2.call(3, RANGE, pb.RangeRequest(key=b"none")))
        body, seen = b"", []
        while len(seen) < len(written):
            data = client.expect(h2.DATA)
            if data.stream == 3:
                client.send(h2.frame(h2.WINDOW_UPDATE, 0, 1, struct.pack(">I", 1 << 30)))
                continue
            body += data.payload
            while len(body) >= (end := 5 + int.from_bytes(body[1:5], "big")):
                seen += [event.kv.mod_revision for event in pb.WatchResponse.FromString(body[5:end]).events]
                body = body[end:]
        self.assertEqual(seen, written)

    def test_unread_replies_are_limited_and_then_dropped(self):
        etcd = self.start("--memory=64MiB")
        etcd.Put(key=b"large", value=bytes(1 << 20))
        client = self.connect()
        for stream in range(1, 120, 2):
            client.send(h2.call(stream, RANGE, pb.RangeRequest(key=b"large", serializable=True)))
            if client.expect(h2.HEADERS, stream).flags & h2.END_STREAM:
                break
        else:
            self.fail("60 MiB of replies fit into a budget of 20 MiB")
        self.assertEqual(get(self.gateway.port, "/livez")[0], 200)
        wait_for(lambda: self.metric("unread_replies_total") > 0, "replies are dropped before the usual minute", 40)
        wait_for(lambda: etcd.Range.future(key=b"large").exception() is None, "the account can read again")

    def test_incomplete_requests_are_limited(self):
        etcd = self.start("--memory=64MiB")
        with h2.Http2(self.gateway.port) as client:
            for stream in range(1, 4000, 2):
                client.send(h2.headers(stream, PUT) + h2.frame(h2.DATA, 0, stream, b"\0\0\1\0\0" + bytes(7000)))
            client.expect(h2.RST_STREAM)
        wait_for(lambda: self.metric("open_calls") == 0, "the calls have ended")
        self.assertGreater(self.metric('calls_total.*code="ResourceExhausted"'), 0)
        etcd.Put(key=b"large", value=bytes(1 << 20))

    def test_inflated_health_requests_are_limited(self):
        self.start("--memory=64MiB")
        client, streams = self.connect(), range(1, 80, 2)
        client.send(b"".join(h2.headers(stream, "/grpc.health.v1.Health/Watch", ("grpc-encoding", "gzip")) for stream in streams))
        client.ping()
        request = h2.grpc_message(gzip.compress(bytes(1_000_000)), 1)
        client.send(b"".join(h2.frame(h2.DATA, h2.END_STREAM, stream, request) for stream in streams))
        served = sum(not client.expect(h2.HEADERS).flags & h2.END_STREAM for _ in streams)
        self.assertIn(served, range(1, 23))  # the budget is 20 MiB

    def test_connections_and_streams_are_limited(self):
        etcd = self.start("--max-clients=4")
        for _ in range(8):
            self.enterContext(socket.create_connection(("127.0.0.1", self.gateway.port)))  # these take no slot
        etcd.Range(key=b"a")
        client = self.connect()
        with self.fails("too many requests"):
            for _ in range(4):
                self.enterContext(Etcd(self.gateway.address)).Range(key=b"a")
        client.send(b"".join(h2.headers(2 * number + 1, WATCH) for number in range(8193)))
        self.assertEqual(client.expect(h2.GOAWAY).payload[:4], struct.pack(">I", 2 * 8191 + 1))
        etcd.Range(key=b"a")

    def test_a_flood_of_resets_ends_only_its_connection(self):
        etcd = self.start()
        client = self.connect()
        with contextlib.suppress(ConnectionError):
            client.send(h2.headers(1, PUT) + h2.frame(h2.RST_STREAM, 0, 1, bytes(4)) * 100_000)
        client.expect(h2.GOAWAY)
        etcd.Range(key=b"a")

    def test_an_early_reply_lets_the_request_end_before_any_reset(self):
        """From 1.67 on, nghttp2 closes a connection after 1,000 frames for streams that were reset."""
        self.start()
        client = self.connect()
        for stream in range(1, 2400, 2):
            client.send(h2.headers(stream, "/etcdserverpb.KV/Unknown"))
            client.expect(h2.HEADERS, stream)
            client.send(h2.frame(h2.DATA, h2.END_STREAM, stream, h2.grpc_message(b"")))
        client.send(h2.headers(2401, "/etcdserverpb.KV/Unknown"))
        client.expect(h2.HEADERS, 2401)
        client.send(h2.frame(h2.PING, payload=bytes(8)))
        kinds = (found.kind for found in client.frames() if found.kind in (h2.PING, h2.RST_STREAM))
        self.assertEqual([next(kinds), next(kinds)], [h2.PING, h2.RST_STREAM])

    def test_the_goaway_of_grpc_go_is_no_protocol_error(self):
        self.start()
        client = self.connect()
        client.send(h2.headers(1, WATCH) + h2.frame(h2.GOAWAY, payload=struct.pack(">II", 1, 0)))
        list(client.frames())
        self.assertEqual(self.metric("protocol_errors_total"), 0)

    def test_corrupt_and_abandoned_calls_leave_nothing_behind(self):
        etcd = self.start()
        rng = random.Random(1)
        valid = (h2.call(1, WATCH, pb.WatchRequest(create_request={"key": b"r"})) + h2.call(3, PUT, pb.PutRequest(key=b"r"))
                 + h2.frame(h2.RST_STREAM, 0, 3, bytes(4)) + h2.call(5, RANGE, pb.RangeRequest(key=b"r")))
        for _ in range(300):
            data = bytearray(valid)
            data[rng.randrange(len(data))] ^= 1 << rng.randrange(8)
            with h2.Http2(self.gateway.port) as client:
                client.send(data[:rng.randrange(2 * len(data))])
        wait_for(lambda: self.metric("(?:open_calls|clients)") == 0, "all calls and connections have ended")
        etcd.Put(key=b"r")

    def test_only_streams_that_require_a_leader_end_in_an_outage(self):
        etcd = self.start("--timeout=2s")
        strict, patient = (self.enterContext(etcd.Watch(create_request={"key": b"o"}, metadata=m)) for m in (LEADER, None))
        self.assertTrue(strict.receive().created and patient.receive().created)
        with self.cluster.stopped_group():
            self.assertEqual([get(self.gateway.port, path)[0] for path in ("/health", "/livez")], [503, 200])
            with self.fails("etcdserver: no leader"):
                strict.receive()
            with self.fails("etcdserver: no leader"):
                etcd.Put(key=b"o", value=b"refused", metadata=LEADER)
        wait_for(lambda: etcd.Put.future(key=b"o", value=b"later").exception() is None, "the outage is over")
        self.assertEqual(patient.receive().events[0].kv.value, b"later")

    def test_a_shutdown_ends_streams_and_completes_writes(self):
        etcd = self.start("--stop-grace=60s", "--timeout=60s")
        watch = self.enterContext(etcd.Watch(create_request={"key": b"s"}))
        watch.receive()
        with h2.Http2(self.gateway.port) as client:
            with self.cluster.stopped_group():
                client.send(h2.call(1, PUT, pb.PutRequest(key=b"s")))
                client.ping()
                self.gateway.process.terminate()
                self.assertEqual(client.expect(h2.GOAWAY).payload, struct.pack(">II", 2**31 - 1, 0))
                client.send(h2.frame(h2.PING, h2.ACK, 0, client.expect(h2.PING).payload))
                self.assertEqual(client.expect(h2.GOAWAY).payload, struct.pack(">II", 1, 0))
                with self.fails("etcdserver: server stopped"):
                    watch.receive()
            self.assertGreater(pb.PutResponse.FromString(client.expect(h2.DATA).payload[5:]).header.revision, 1)
        etcd.close()
        self.assertEqual(self.gateway.process.wait(30), 0)


if __name__ == "__main__":
    unittest.main()
