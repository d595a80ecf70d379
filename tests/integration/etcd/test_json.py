"""JSON over HTTP, compared with Debian's etcd."""
import base64
import contextlib
import http.client
import json
import socket
import subprocess
import unittest

from etcd_gateway import ENVIRONMENT, Etcd, gateways


def b64(text):
    return base64.b64encode(text.encode()).decode()


def parse(text):
    """Drops the fields that identify a server."""
    own = ("cluster_id", "member_id", "raft_term")
    return json.loads(text, object_hook=lambda fields: {name: value for name, value in fields.items() if name not in own})


def connect(server):
    return contextlib.closing(http.client.HTTPConnection("127.0.0.1", server.port, timeout=60))


def fetch(server, path, body=None, **headers):
    with connect(server) as connection:
        connection.request("GET" if body is None else "POST", path, json.dumps(body) if isinstance(body, dict) else body, headers)
        response = connection.getresponse()
        return response.status, response.read()


class Json(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        _, [cls.gateway] = cls.enterClassContext(gateways())
        cls.etcd = cls.enterClassContext(Etcd())

    def test_the_deepest_json_fits_the_stack(self):
        for depth, status in ((2046, 200), (5000, 400)):
            body = f'{{"key": "YQ==", "padding": "{"x" * 100_000}", "nested": {"[" * depth}{"]" * depth}}}'
            self.assertEqual(fetch(self.gateway, "/v3/kv/range", body)[0], status)

    def compare(self, path, body, status=200):
        expected, actual = (fetch(server, path, body) for server in (self.etcd, self.gateway))
        self.assertEqual((expected[0], actual[0]), (status, status), actual[1][:200])
        self.assertEqual(parse(actual[1]), parse(expected[1]), path)

    def exchange(self, request):
        with socket.create_connection(("127.0.0.1", self.gateway.port), timeout=60) as client, client.makefile("rb") as replies:
            client.sendall(request)
            return replies.read()

    def test_keys_under_every_prefix(self):
        key = {"key": b64("k")}
        for prefix in ("/v3", "/v3beta"):
            self.compare(f"{prefix}/kv/put", {**key, "value": b64(prefix), "prev_kv": True, "unknown": None})
            self.compare(f"{prefix}/kv/txn", {"compare": [{**key, "target": "VERSION", "version": "1"}],
                                              "success": [{"requestRange": key}], "failure": [{"request_put": key}]})
        self.assertEqual(fetch(self.gateway, "/v3alpha/kv/range?x=1", key), fetch(self.gateway, "/v3/kv/range", key))
        self.compare("/v3/kv/deleterange", {**key, "prev_kv": True})

    def test_leases_and_their_aliases(self):
        for prefix in ("/v3/lease", "/v3/kv/lease"):
            self.compare("/v3/lease/grant", {"ID": 7, "TTL": 600})
            self.compare("/v3/lease/keepalive", {"ID": "7"})
            self.compare(f"{prefix}/leases", "")
            self.compare(f"{prefix}/revoke", {"ID": 7})
            self.compare(f"{prefix}/timetolive", {"ID": 7})

    def test_errors(self):
        self.compare("/v3/kv/put", {}, 400)
        self.compare("/v3/kv/put", {"key": b64("k"), "lease": 99}, 404)
        self.compare("/v3/kv/range", {"key": b64("k"), "revision": 1 << 40}, 400)
        self.compare("/v3/kv/put", {"key": b64("k"), "value": b64("x" * 1_600_000)}, 400)
        self.compare("/v3/kv/put", {"key": b64("k"), "value": b64("x" * 2_200_000)}, 429)
        for path, body, status in (("/v3/kv/put", "{", 400), ("/v3/kv/put", None, 405), ("/version", "", 405), ("/x", None, 404)):
            self.assertEqual([fetch(server, path, body)[0] for server in (self.etcd, self.gateway)], [status] * 2)
        self.assertEqual(fetch(self.gateway, "/v3/kv/put", "x" * 6_000_000)[0], 429)
        status, body = fetch(self.gateway, '/v3/auth/"enable', {})
        self.assertEqual((status, parse(body)["code"]), (501, 12))
        for text in ("{", "}", '{"create_request":7}'):
            status, body = fetch(self.gateway, "/v3/watch", text)
            self.assertEqual((status, parse(body)["error"]["grpc_code"]), (400, 3))

    def test_watch_streams_small_and_large_events_in_order(self):
        streams = []
        for server in (self.etcd, self.gateway):
            connection = self.enterContext(connect(server))
            connection.request("POST", "/v3/watch", json.dumps({"create_request": {"key": b64("w")}}))
            streams.append(connection.getresponse())
        self.assertEqual(*(parse(stream.readline()) for stream in streams))
        sizes = (1, 1_400_000, 2, 100_000, 3)
        for size in sizes:
            self.compare("/v3/kv/put", {"key": b64("w"), "value": b64("x" * size)})
            self.compare("/v3/kv/range", {"key": b64("w")})
        events = [], []
        for stream, seen in zip(streams, events, strict=True):
            while len(seen) < len(sizes):
                seen += parse(stream.readline())["result"]["events"]
        self.assertEqual(*events)

    def test_each_streamed_request_gets_one_chunk(self):
        body = rb' {"ID":1,"x":"}\"\\"}{"ID":2}' + b'\n{"ID":3}\n'
        chunks = b"".join(b"1\r\n%c\r\n" % byte for byte in body)
        reply = self.exchange(b"POST /v3/lease/keepalive HTTP/1.1\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n\r\n"
                              + chunks + b"0\r\nTrailer: x\r\n\r\n")
        lines = reply.split(b"\r\n\r\n")[1].split(b"\r\n")
        self.assertEqual(sorted(parse(line)["result"]["ID"] for line in lines[1::2]), ["1", "2", "3"])

    def test_pages_in_a_pipeline(self):
        requests = (b"GET /health", b"HEAD /version", b"GET /readyz", b"GET /livez", b"GET /health?serializable=true")
        reply = self.exchange(b"".join(line + b" HTTP/1.1\r\n\r\n" for line in requests) + b"GET /version HTTP/1.0\r\n\r\n")
        *bodies, version = (part.partition(b"\r\n\r\n")[2] for part in reply.split(b"HTTP/1.1 200 OK")[1:])
        healthy = b'{"health":"true","reason":""}'
        self.assertEqual(bodies, [healthy, b"", b"ok\n", b"ok\n", healthy])
        self.assertEqual(parse(version).keys(), parse(fetch(self.etcd, "/version")[1]).keys())

    def test_every_http_version_gives_the_same_body(self):
        for path, body in (("/v3/kv/range", {"key": b64("none")}), ("/v3/kv/put", {}), ("/v3/lease/keepalive", {"ID": 1})):
            for flag in ("--http1.0", "--http2", "--http2-prior-knowledge", "-HExpect: 100-continue"):
                command = ["curl", "-sS", flag, "--expect100-timeout", "99", "-d", json.dumps(body), self.gateway.url + path]
                self.assertEqual(subprocess.check_output(command, env=ENVIRONMENT, timeout=60), fetch(self.gateway, path, body)[1])

    def test_malformed_http_is_refused(self):
        start = b"POST /v3/kv/put HTTP/1.1\r\n"
        for request in (b"\x16\x03\x01\x02\x00", start + b"Content-Length: x\r\n\r\n", start + b"X: y\r\n" * 20_000,
                        start + b"Content-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n"):
            self.assertTrue(self.exchange(request).startswith(b"HTTP/1.1 400 "), request[:60])

    def test_requests_that_a_proxy_could_read_differently_are_refused(self):
        start, chunked = b"POST /v3/kv/range HTTP/1.1\r\nHost: x\r\n", b"Transfer-Encoding: chunked\r\n\r\n"
        body = b'e\r\n{"key":"YQ=="}\r\n0\r\n\r\n'
        self.assertTrue(self.exchange(start + b"Connection: close\r\n" + chunked + body).startswith(b"HTTP/1.1 200 "))
        for rest in (b"X:\rx" + chunked + body, b"X: a\n" + chunked + body, b": y\r\n" + chunked + body,
                     chunked.replace(b":", b" :") + body, b"\rXGET /livez HTTP/1.1\r\n\r\n",
                     chunked + body.replace(b"e\r\n", b"e;\nx\r\n"), chunked + body.replace(b"}\r\n", b"}xx")):
            self.assertTrue(self.exchange(start + rest).startswith(b"HTTP/1.1 400 "), rest)

    def test_the_limit_on_headers_applies_to_each_request(self):
        def request(size, version):
            return (b"GET /livez HTTP/%s\r\nX: " % version).ljust(size - 4, b"y") + b"\r\n\r\n"
        limit = 80 * 1024
        self.assertEqual(self.exchange(request(limit, b"1.1") * 2 + request(limit, b"1.0")).count(b"HTTP/1.1 200 OK"), 3)
        self.assertTrue(self.exchange(request(limit + 1, b"1.1")).startswith(b"HTTP/1.1 400 "))

    def test_a_web_page_cannot_write(self):
        for origin in (self.gateway.url, "null", ""):
            self.assertEqual(fetch(self.gateway, "/v3/kv/put", {"key": b64("page")}, Empty="", Origin=origin, After="x")[0], 403)
        self.compare("/v3/kv/range", {"key": b64("page")})


if __name__ == "__main__":
    unittest.main()
