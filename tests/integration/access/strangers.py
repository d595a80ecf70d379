"""What a machine without credentials gets from a port, in each protocol that the programs speak."""
import contextlib
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor

HTTP2_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + b"\0\0\0\x04\0\0\0\0\0"
PATIENCE_S = 30


def exchange(address, request, tls=None):
    """The start of the reply."""
    with (
        contextlib.suppress(ConnectionError, ssl.SSLError),
        socket.create_connection(address, PATIENCE_S) as plain,
        tls.wrap_socket(plain) if tls else plain as connection,
    ):
        connection.sendall(request)
        return connection.recv(4096)
    return b""


def tls_context(protocol, certificate=None):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols([protocol])
    if certificate:
        context.load_cert_chain(*certificate)
    return context


def serves_grpc(address, tls):
    return exchange(address, HTTP2_PREFACE, tls)[3:4] == b"\x04"  # a SETTINGS frame


def serves_http(address, tls):
    return any(exchange(address, b"GET %s HTTP/1.0\r\n\r\n" % path, tls)[8:12] == b" 200" for path in (b"/metrics", b"/"))


def serves_redis(address, tls):
    """In plaintext, asking for a token counts too, because the client would then send it."""
    reply = exchange(address, b"EXISTS key\r\n", tls)
    guess = exchange(address, b"AUTH root.%s\r\n" % (b"0" * 64), tls) if reply.startswith(b"-NOAUTH") else b""
    return reply.startswith(b":") or guess.startswith(b"+OK") or (tls is None and reply.startswith(b"-NOAUTH"))


def serves_etcd(address, tls):
    """Clients with a password have no certificate, so a handshake proves nothing. In plaintext, any reply counts."""
    body = b'{"key": "YQ=="}'
    request = b"POST /v3/kv/range HTTP/1.1\r\n%sContent-Length: %d\r\n\r\n%s"
    replies = [exchange(address, request % (header, len(body), body), tls) for header in (b"", b"Authorization: root.%s\r\n" % (b"0" * 64))]
    return any(reply[8:12] == b" 200" or (tls is None and reply.startswith(b"HTTP/")) for reply in replies)


PROBES = {"grpc": (serves_grpc, "h2"), "http": (serves_http, "http/1.1"), "redis": (serves_redis, "redis"),
          "etcd": (serves_etcd, "http/1.1")}


def serves(address, kind, certificate=None):
    """Whether the port serves this protocol, in plaintext or over TLS."""
    probe, protocol = PROBES[kind]
    with ThreadPoolExecutor() as pool:
        return any(pool.map(lambda tls: probe(address, tls), (None, tls_context(protocol, certificate))))
