"""A plain gRPC client of shardkv.api.v1.KeyValue, built from the .proto file alone."""
from __future__ import annotations

import functools
import subprocess
import tempfile
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import grpc
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

SERVICE = "shardkv.api.v1.KeyValue"
PROTO_DIR = Path(__file__).resolve().parents[3] / "proto"
OPTIONS = [("grpc.max_receive_message_length", 20 << 20), ("grpc.enable_http_proxy", 0),
           ("grpc.use_local_subchannel_pool", 1)]


@functools.cache
def message_classes() -> dict[str, tuple[Any, Any]]:
    """The request and response class of each method."""
    with tempfile.NamedTemporaryFile() as out:
        subprocess.run(["protoc", f"-I{PROTO_DIR}", f"-o{out.name}", "shardkv_api.proto"], check=True)
        (file,) = descriptor_pb2.FileDescriptorSet.FromString(out.read()).file
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    class_of = message_factory.MessageFactory(pool).GetPrototype
    return {method.name: (class_of(method.input_type), class_of(method.output_type))
            for method in pool.FindServiceByName(SERVICE).methods}


def trailers(error: grpc.RpcError) -> dict[str, str]:
    return dict(error.trailing_metadata() or ())


class KeyValue:
    """One connection. Keyword arguments that are not call options are the fields of the request."""

    def __init__(self, address: str, credentials: grpc.ChannelCredentials | None = None,
                 compression: grpc.Compression | None = None, small_window: bool = False) -> None:
        options = [*OPTIONS, ("grpc.http2.bdp_probe", int(not small_window))]
        self.channel = (grpc.secure_channel(address, credentials, options, compression) if credentials
                        else grpc.insecure_channel(address, options, compression))

    def close(self) -> None:
        self.channel.close()

    def start(self, method: str, timeout: float | None = 60, metadata: Any = None, **fields: Any) -> grpc.Future:
        request, response = message_classes()[method]
        stub = self.channel.unary_unary(f"/{SERVICE}/{method}", request.SerializeToString, response.FromString)
        return stub.future(request(**fields), timeout=timeout, metadata=metadata)

    def __call__(self, method: str, **arguments: Any) -> Any:
        return self.start(method, **arguments).result()

    def stream(self, method: str, timeout: float | None = 60, metadata: Any = None, **fields: Any) -> Any:
        request, response = message_classes()[method]
        stub = self.channel.unary_stream(f"/{SERVICE}/{method}", request.SerializeToString, response.FromString)
        return stub(request(**fields), timeout=timeout, metadata=metadata)

    def interact(self, requests: Iterable[dict], timeout: float | None = 60) -> Any:
        request, response = message_classes()["Interact"]
        stub = self.channel.stream_stream(f"/{SERVICE}/Interact", request.SerializeToString, response.FromString)
        return stub((request(**fields) for fields in requests), timeout=timeout)
