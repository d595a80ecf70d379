"""The etcd gateway's timeouts of 30 and 60 seconds. All cases wait at the same time."""
import socket
import unittest

import http2_frames as h2
from etcd_client import Etcd, pb
from etcd_gateway import gateways


class SlowClients(unittest.TestCase):
    def test_stalled_calls_end_but_idle_streams_stay(self):
        _, [gateway] = self.enterContext(gateways())
        etcd = self.enterContext(Etcd(gateway.address))
        etcd.Put(key=b"large", value=bytes(200_000))
        idle = self.enterContext(etcd.Watch())
        start = b"POST /v3/kv/put HTTP/1.1\r\n"
        stalled = []
        for request, reply in ((b"", b""), (start, b""), (start + b"Content-Length: 9\r\n\r\n{", b"HTTP/1.1 504")):
            client = self.enterContext(socket.create_connection(("127.0.0.1", gateway.port), timeout=120))
            client.sendall(request)
            stalled.append((self.enterContext(client.makefile("rb")), reply))
        with h2.Http2(gateway.port) as client:
            client.send(h2.headers(1, "/etcdserverpb.KV/Put") + h2.call(3, "/etcdserverpb.KV/Range", pb.RangeRequest(key=b"large")))
            self.assertEqual([client.expect(h2.RST_STREAM).stream for _ in range(2)], [1, 3])
        for replies, reply in stalled:
            self.assertEqual(replies.read()[:12], reply)
        idle.send(create_request={"key": b"a"})
        self.assertTrue(idle.receive().created)


if __name__ == "__main__":
    unittest.main()
