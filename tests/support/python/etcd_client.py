"""A thin gRPC client of the etcd API. It retries nothing, so that tests see every error.

    with Etcd("127.0.0.1:PORT") as etcd:
        etcd.Txn(success=[{"request_put": {"key": b"a"}}], timeout=1)
        with etcd.Watch() as watch:
            watch.send(create_request={"key": b"a"})
            watch.receive()

Each method of etcd.proto takes a message, such as pb.PutRequest(), or its fields. Failures raise grpc.RpcError.
"""
import functools
import queue
import subprocess
import tempfile
import threading
from pathlib import Path
from types import SimpleNamespace

import grpc
from google.protobuf import descriptor_pb2, message_factory

TIMEOUT_S = 30
PACKAGES = {"Lock": "v3lockpb", "Election": "v3electionpb", "Health": "grpc.health.v1"}


def load_schema():
    directory = Path(__file__).resolve().parents[3] / "gateway/etcd/wire"
    with tempfile.NamedTemporaryFile() as out:
        subprocess.run(["protoc", f"-I{directory}", f"-o{out.name}", "etcd.proto"], check=True)
        return descriptor_pb2.FileDescriptorSet.FromString(out.read()).file[0]


SCHEMA = load_schema()
MESSAGES = message_factory.GetMessages([SCHEMA])
pb = SimpleNamespace(**{name.rpartition(".")[2]: message for name, message in MESSAGES.items()})


def prefix(key):
    """The fields that select all keys with this prefix."""
    stem = key.rstrip(b"\xff")
    return {"key": key or b"\0", "range_end": stem[:-1] + bytes([stem[-1] + 1]) if stem else b"\0"}


class Stream:
    """It reads only within receive(), so a test can be a slow client."""

    def __init__(self, call, request_type, requests):
        self.call, self.request_type, self.requests = call, request_type, requests
        self.replies = queue.SimpleQueue()
        self.is_reading = False

    def send(self, request=None, **fields):
        self.requests.put(request or self.request_type(**fields))

    def close_send(self):
        self.requests.put(None)

    def _read(self):
        try:
            self.replies.put(next(self.call, None))
        except grpc.RpcError as error:
            self.replies.put(error)

    def receive(self, timeout=TIMEOUT_S):
        """Returns None at the end. The stream stays usable after a TimeoutError."""
        if not self.is_reading:
            self.is_reading = True
            threading.Thread(target=self._read, daemon=True).start()
        try:
            reply = self.replies.get(timeout=timeout)
        except queue.Empty:
            raise TimeoutError(f"no reply in {timeout} s") from None
        self.is_reading = False
        if isinstance(reply, grpc.RpcError):
            raise reply
        return reply

    def close(self):
        self.call.cancel()
        self.close_send()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()


class Method:
    def __init__(self, channel, service, method, metadata=None):
        self.method, self.metadata = method, metadata
        self.request_type = MESSAGES[method.input_type[1:]]
        shape = "_".join("stream" if streams else "unary" for streams in (method.client_streaming, method.server_streaming))
        self.stub = getattr(channel, shape)(f"/{PACKAGES.get(service, SCHEMA.package)}.{service}/{method.name}",
                                            self.request_type.SerializeToString, MESSAGES[method.output_type[1:]].FromString)
        self.future = functools.partial(self, is_future=True)

    def __call__(self, request=None, *, timeout=None, metadata=None, wait_for_ready=None, is_future=False, **fields):
        options = {"metadata": metadata or self.metadata, "wait_for_ready": wait_for_ready}
        message = request or self.request_type(**fields)
        if not self.method.server_streaming:
            return (self.stub.future if is_future else self.stub)(message, timeout=timeout or TIMEOUT_S, **options)
        requests = queue.SimpleQueue()
        if request or fields:
            requests.put(message)
        call = self.stub(iter(requests.get, None) if self.method.client_streaming else message, timeout=timeout, **options)
        return Stream(call, self.request_type, requests)


class Etcd:
    """One connection. `ca`, `cert` and `key` are paths. Each call presents `token`."""

    def __init__(self, address, ca=None, cert=None, key=None, options=(), token=None):
        options = [*options, ("grpc.max_receive_message_length", -1), ("grpc.use_local_subchannel_pool", 1),
                   ("grpc.enable_http_proxy", 0), ("grpc.enable_retries", 0), ("grpc.initial_reconnect_backoff_ms", 100),
                   ("grpc.max_reconnect_backoff_ms", 200)]
        if ca:
            credentials = grpc.ssl_channel_credentials(*(path and Path(path).read_bytes() for path in (ca, key, cert)))
            self.channel = grpc.secure_channel(address, credentials, options)
        else:
            self.channel = grpc.insecure_channel(address, options)
        for service in SCHEMA.service:
            for method in service.method:
                setattr(self, method.name, Method(self.channel, service.name, method, token and [("token", token)]))

    def close(self):
        self.channel.close()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()
