"""The largest and slowest requests of each RPC, from a user who may read and write PREFIX."""
from __future__ import annotations

import contextlib
import functools
import os
import subprocess
import tempfile
import threading
import time

import grpc
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from key_value_api import OPTIONS, PROTO_DIR
from keys import key_in

MIB = 1 << 20
SHARD = 0
PREFIX = key_in(SHARD, "tenant/greedy/", "").encode()
HOME = key_in(SHARD + 1, "tenant/", "").encode()
VALUE = os.urandom(8 * MIB)
LARGE = [PREFIX + b"large%d" % i for i in range(3)]  # the caller stores VALUE there
DISTINCT = [PREFIX + b"zeros%d" % i for i in range(32)]  # and 8 MiB of zeros there
TARGET = (PREFIX + b"target").ljust(4096, b"-")
KEYS = [(PREFIX + b"long%05d" % i).ljust(4096, b"-") for i in range(1024)]
MANY = [PREFIX + b"many%06d" % i for i in range(200_000)]
GET, PUT, APPEND, CAS, TOUCH, PERSIST = 1, 2, 3, 5, 9, 10  # proto/operations.h
STEP_IF_PRESENT, STEP_PUT, STEP_APPEND, VERB_PREPARE = 3, 16, 17, 1  # proto/transaction.h


def varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def sized(data):
    return varint(len(data)) + data


def block(kind, operands):
    """proto/command.h"""
    return b"\1" + bytes(10) + varint(len(operands)) + b"".join(bytes([kind, 0, SHARD]) + item for item in operands)


def crc32c(data):
    table = [functools.reduce(lambda crc, _: crc >> 1 ^ (crc & 1) * 0x82F63B78, range(8), i) for i in range(256)]
    return functools.reduce(lambda crc, byte: table[(crc ^ byte) & 255] ^ crc >> 8, data, 2**32 - 1) ^ 2**32 - 1


@functools.cache
def inputs():
    read, write = [{"key": LARGE[0]}], [{"key": TARGET, "value": VALUE}]
    shared = {"Get": read, "Put": write, "Persist": read, "Delete": [{"key": TARGET}], "CompareAndSet": write + read,
              "Append": [*write, {"key": LARGE[0], "value": b""}], "Touch": [{**read[0], "ttl_ms": 10**8}]}
    steps = varint(len(KEYS)) + b"".join(bytes([STEP_PUT]) + sized(key) + sized(VALUE[:4000]) for key in KEYS)
    rows = b"".join(sized(key) + sized(b"") for key in MANY[:150_000])
    observe = {"step": "SNAPSHOT_STEP_OBSERVE", "id": 1, "shards": [SHARD], "pause_ms": 500}
    # Small requests that read or rewrite large values. The walk waits for one batch, so it has only 64 operations.
    costly = [{"operations": block(kind, [sized(LARGE[i % 3]) + operand(i) for i in range(64)])} for kind, operand in (
        (PERSIST, lambda _: b""), (TOUCH, lambda i: varint(10**8 + i)), (APPEND, lambda _: sized(b"")), (CAS, lambda _: b"\0\0"))]
    costly_steps = [varint(len(keys)) + b"".join(bytes([kind]) + sized(key) + operand for key in keys)
                    for keys in (LARGE[:1] * 1024, DISTINCT) for kind, operand in ((STEP_IF_PRESENT, b""), (STEP_APPEND, sized(b"")))]
    native = shared | {
        "PutTtl": [{**write[0], "ttl_ms": 10**8}], "Ttl": read, "Clock": [{}],
        "Transact": [{"key": KEYS[0], "steps": steps}, *({"key": LARGE[0], "steps": packed} for packed in costly_steps)],
        "TransactPart": [{"header": {"client_id": 1, "sequence": 1}, "key": KEYS[0],
                          "part": bytes([VERB_PREPARE]) + VALUE[:16] + varint(1000) + sized(HOME) + steps}],
        "Batch": [{"reads": True, "operations": block(GET, [sized(LARGE[0])] * 8192)}, *costly,
                  {"operations": block(PUT, [sized(PREFIX + b"%d" % i) + sized(VALUE[:990]) for i in range(8192)])}],
        "Scan": [{"shard": SHARD, "prefix": PREFIX + name, "keys_only": keys_only} for name in (b"large", b"") for keys_only in (False, True)] + [
            {"parts": [bytes([2 << 3, SHARD, 8 << 3 | 2]) + sized(PREFIX + b"large")] * 32}],
        "CountRedisKeys": [{"shard": SHARD, "shards": b"\xff" * 2048, "prefix": PREFIX, "databases": 0xffff,
                            "excluded": sized(PREFIX + b"0:") * 8000}],
        "CheckEtcdAccess": [{"default_keyspace": b"default", "clients": sized(b"\1" * 500) * 64}],
        "Hold": [{"shard": SHARD}],
        "Snapshot": [{**observe, "keys": KEYS}, {**observe, "prefix": PREFIX},
                     {"step": "SNAPSHOT_STEP_ADD_KEYS", "id": 2, "keys": KEYS, "key_count": 4 * MIB}],
        "Fill": [{"shard": SHARD, "prefix": PREFIX, "rows": rows, "rows_crc32c": crc32c(rows)}],
        "Watch": [{"watch_id": 1, "shard": SHARD, "what": "PREFIX", "name": PREFIX}],
    }
    forwarded = shared | {
        "Increment": [{"key": TARGET[:-1]}, *read],
        "Batch": [{"operations": [{"get": read[0]}] * 1000}, {"operations": [{"put": write[0]}] * 2}],
        "Transaction": [{"mutations": [{"put": {"key": key, "value": VALUE[:4000]}} for key in KEYS]}],
        "SnapshotRead": [{"keys": LARGE[:1]}, {"keys": MANY}], "SnapshotStream": [{"keys": LARGE}, {"keys": MANY}],
        "Scan": [{"prefix": PREFIX + b"large"}, {"prefix": b"tenant/", "consistent": True}],
        "Interact": [{"get": {"keys": keys}} for keys in (LARGE[:1], DISTINCT, MANY)] + [
            {"scan": {"prefix": PREFIX + b"large"}}, {"mutations": [{"put": write[0]}] * 2, "finish": True},
            {"mutations": [{"put": {"key": key}} for key in MANY[:131_072]], "finish": True}, {"resolve": VALUE[:16] + TARGET}],
        "Watch": [{"prefix": b"tenant/"}], "DeleteRange": [{"prefix": PREFIX + b"many"}],
    }
    return {"shardkv.v1.Kv": native, "shardkv.api.v1.KeyValue": forwarded}


@functools.cache
def methods():
    """The descriptor of every method in proto/, by its path. control.proto only describes the JSON of other files' methods."""
    with tempfile.NamedTemporaryFile() as out:
        subprocess.run(["protoc", f"-I{PROTO_DIR}", "--include_imports", f"-o{out.name}", *sorted(PROTO_DIR.rglob("*.proto"))],
                       check=True)
        files = descriptor_pb2.FileDescriptorSet.FromString(out.read()).file
    pool = descriptor_pool.DescriptorPool()
    for file in files:
        pool.Add(file)
    services = [pool.FindServiceByName(f"{file.package}.{service.name}") for file in files for service in file.service
                if file.package != "shardkv.control"]
    return {f"/{service.full_name}/{method.name}": method for service in services for method in service.methods}


def class_of(descriptor):
    return message_factory.MessageFactory(descriptor.file.pool).GetPrototype(descriptor)


def has_inputs(path):
    return path.split("/")[1] in inputs()


def requests(path):
    """A method on keys without inputs is an error. The others get their costliest options, and the largest message."""
    method = methods()[path]
    request = class_of(method.input_type)
    if has_inputs(path):
        return [request(**fields).SerializeToString() for fields in inputs()[path.split("/")[1]][method.name]]
    options = {"with_operations": True, "latest": True, "with_moved": True, "json": b"{}", "file_containing_symbol": "shardkv.v1.Kv"}
    small = request(**{name: value for name, value in options.items() if name in method.input_type.fields_by_name})
    large = [varint(1000 << 3 | 2) + sized(bytes(20 * MIB - 16))]
    if "json" in method.input_type.fields_by_name:
        large.append(request(json=b'{"a":[' + b"{}," * MIB + b"{}]}").SerializeToString())
    if method.name == "Grants":
        large.append(request(names=range(16), note=bytes(16384)).SerializeToString())
    return [small.SerializeToString(), *large]


@contextlib.contextmanager
def calls(address, credentials, path, request, count):
    """Starts calls on a new connection. They read only when the caller iterates over them."""
    over = threading.Event()

    def send():
        yield from [request] * (1000 if path.endswith("Grants") and 0 < len(request) < MIB else 1)  # each passes a note on
        if path.endswith(("Kv/Watch", "Kv/Batch", "Controller/Watch", "Interact", "Messages", "Info")):
            over.wait()

    with grpc.secure_channel(address, credentials, [*OPTIONS, ("grpc.http2.bdp_probe", 0)]) as channel:
        try:
            yield [channel.stream_stream(path)(send(), timeout=90) for _ in range(count)]
        finally:
            over.set()


def flood(address, credentials, path, request, change):
    """Never reads. `change` writes large values, so that watches have something to send."""
    count = min(300 if has_inputs(path) else 50, 320 * MIB // (len(request) + 1))
    with calls(address, credentials, path, request, count) as started:
        end = time.monotonic() + 1.5
        while time.monotonic() < end and not all(call.done() for call in started):
            time.sleep(0.05)
        if has_inputs(path) and path.endswith("/Watch"):
            change()
            time.sleep(3)
            change()  # now the watches hold all the memory that they can get
