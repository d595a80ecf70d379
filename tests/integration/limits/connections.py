"""As many connections to a gRPC port as one user can get. They speak raw HTTP/2, which opens faster than a channel."""
from __future__ import annotations

import contextlib
import socket
import struct
import time

import grpc
import rpc_inputs
from key_value_api import OPTIONS

HEALTH = "/grpc.health.v1.Health/Check"
DATA, HEADERS, RST_STREAM, SETTINGS, WINDOW_UPDATE = 0, 1, 3, 4, 8
ACK, END_STREAM, END_HEADERS, INITIAL_WINDOW_SIZE = 1, 1, 4, 4
FILL_S, LOAD_S = 120, 3
CANCELING_CONNECTIONS, CANCELED_CALLS = 48, 2000
BLOCKING_BYTES = 256 * 1024  # more than the kernel buffers for a connection with SMALL_BUFFERS
SMALL_BUFFERS = ((socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1000), (socket.SOL_SOCKET, socket.SO_RCVBUF, 4096))


def frame(kind, flags, stream, body):
    return len(body).to_bytes(3, "big") + struct.pack(">BBI", kind, flags, stream) + body


def call(stream, path, request):
    fields = {":method": "POST", ":scheme": "https", ":path": path, ":authority": "x", "te": "trailers", "content-type": "application/grpc"}
    headers = b"".join(b"\0" + rpc_inputs.sized(name.encode()) + rpc_inputs.sized(value.encode()) for name, value in fields.items())
    return frame(HEADERS, END_HEADERS, stream, headers) + frame(DATA, END_STREAM, stream, struct.pack(">BI", 0, len(request)) + request)


def padding(size):
    """A field that no request knows."""
    return rpc_inputs.varint(1000 << 3 | 2) + rpc_inputs.sized(bytes(size))


def connect(stack, address, tls, session, options=()):
    """The windows are large, so the server also encrypts replies that are never read."""
    host, port = address.split(":")
    connection = stack.enter_context(socket.socket())
    for option in ((socket.IPPROTO_TCP, socket.TCP_NODELAY, 1), *options):
        connection.setsockopt(*option)
    connection.settimeout(2)
    connection.connect((host, int(port)))
    connection = stack.enter_context(tls.wrap_socket(connection, server_hostname=host, session=session))
    connection.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(SETTINGS, 0, 0, struct.pack(">HI", INITIAL_WINDOW_SIZE, 1 << 30))
                       + frame(WINDOW_UPDATE, 0, 0, struct.pack(">I", 1 << 30)) + frame(SETTINGS, ACK, 0, b"") + call(1, HEALTH, b""))
    received = b""
    while b"grpc-status" not in received:
        if not (more := connection.recv(4096)):
            raise ConnectionResetError
        received += more
    return connection


def fill(stack, address, tls):
    """Connects until the server refuses."""
    held, session, end = [], None, time.monotonic() + FILL_S
    while time.monotonic() < end:
        try:
            held.append(connect(stack, address, tls, session))
            session = session or held[0].session  # resuming takes less CPU
        except TimeoutError:
            continue
        except OSError:
            return held
    raise AssertionError(f"{address} has accepted {len(held)} connections, and refused none")


def send(connections, data):
    for connection in connections:
        with contextlib.suppress(OSError):
            connection.sendall(data)


def large_reads():
    """One for each kind of server."""
    paths = ("/shardkv.api.v1.KeyValue/Get", "/shardkv.v1.Kv/Get", "/shardkv.v1.Controller/Watch")
    return b"".join(call(3 + 2 * i, path, rpc_inputs.requests(path)[0]) for i, path in enumerate(paths))


def cancel_unread(address, tls, path, request):
    """On each connection, the unread reply to `request` blocks the server's writes. Then calls are canceled.

    The reply must have BLOCKING_BYTES. Larger ones would use up the caller's budget on a few connections.
    """
    canceled = b"".join(call(stream, path, b"") + frame(RST_STREAM, 0, stream, bytes(4)) for stream in range(5, 5 + 2 * CANCELED_CALLS, 2))
    held = []
    with contextlib.ExitStack() as stack:
        with contextlib.suppress(OSError):
            for _ in range(CANCELING_CONNECTIONS):
                held.append(connect(stack, address, tls, None, SMALL_BUFFERS))
        send(held, call(3, path, request))
        time.sleep(1)
        send(held, canceled)
        time.sleep(LOAD_S)


def occupy(address, tls, credentials, reads):
    """With `reads`, it also uploads. Returns the number of connections."""
    with contextlib.ExitStack() as stack:
        options = [*OPTIONS, ("grpc.use_local_subchannel_pool", 1)]
        uploaders = [stack.enter_context(grpc.secure_channel(address, credentials, options)).unary_unary(HEALTH) for _ in range(3 if reads else 0)]
        for upload in uploaders:  # once the account is full, a connection's first large request closes it
            with contextlib.suppress(grpc.RpcError):
                upload(padding(60_000), timeout=2)
        held = fill(stack, address, tls)
        if reads:
            request, end = padding(19 * rpc_inputs.MIB), time.monotonic() + LOAD_S
            send(held[:40], reads)
            while (left := end - time.monotonic()) > 0:
                for started in [upload.future(request, timeout=left) for upload in uploaders * 3]:
                    started.code()
        else:
            send(held, call(3, HEALTH, padding(16_000)))  # enlarges the connections' buffers
            time.sleep(1)
        return len(held)
