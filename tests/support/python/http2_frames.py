"""An HTTP/2 client that sends and receives single frames, so that a test controls flow and timing."""
import collections
import contextlib
import socket
import struct

DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4
Frame = collections.namedtuple("Frame", "kind flags stream payload")


def frame(kind, flags=0, stream=0, payload=b""):
    return len(payload).to_bytes(3, "big") + struct.pack(">BBI", kind, flags, stream) + payload


def headers(stream, path, *more):
    fields = {":method": "POST", ":scheme": "http", ":authority": "localhost", ":path": path, "content-type": "application/grpc"}
    block = "".join(f"\0{len(name):c}{name}{len(value):c}{value}" for name, value in (*fields.items(), *more))
    return frame(HEADERS, END_HEADERS, stream, block.encode())


def grpc_message(payload, flag=0):
    return struct.pack(">BI", flag, len(payload)) + payload


def call(stream, path, request):
    return headers(stream, path) + frame(DATA, END_STREAM, stream, grpc_message(request.SerializeToString()))


class Http2(contextlib.AbstractContextManager):
    """It never opens a stream's window beyond the first 64 KiB."""

    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=90)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input = self.socket.makefile("rb")
        self.send = self.socket.sendall
        self.send(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(SETTINGS) + frame(WINDOW_UPDATE, payload=struct.pack(">I", 1 << 30)))
        self.expect(SETTINGS)
        self.send(frame(SETTINGS, ACK))

    def __exit__(self, *_):
        self.input.close()
        self.socket.close()

    def frames(self):
        while head := self.input.read(9):
            yield Frame(*struct.unpack(">BBI", head[3:]), self.input.read(int.from_bytes(head[:3], "big")))

    def expect(self, kind, stream=None):
        return next(found for found in self.frames() if found.kind == kind and stream in (None, found.stream))

    def ping(self):
        self.send(frame(PING, payload=b"12345678"))
        assert self.expect(PING).payload == b"12345678"
