#!/usr/bin/env python3
"""Any gRPC client can speak to shardkv: this one knows proto/shardkv.proto and nothing else.

    python_client.py PROTO_DIR CONTROLLER[,CONTROLLER...]

Generates Python messages with protoc, asks a controller for the config, finds the key's shard and its group's leader, and goes through
Put, Get, Append, CompareAndSet and Delete, with a retry under one sequence that must not execute twice. Then it appends until
shards have moved and a leader has died under it, and finds each piece once, in its place.
"""
import os
import random
import subprocess
import sys
import tempfile
import time

import grpc

proto_dir, controllers = sys.argv[1], sys.argv[2].split(",")
generated = tempfile.mkdtemp()
subprocess.run(["protoc", "-I", proto_dir, "--python_out", generated, "shardkv.proto"], check=True)
sys.path.insert(0, generated)
import shardkv_pb2 as pb  # noqa: E402  (made a moment ago)

# base/error.h
NOT_FOUND, BUSY, TIMEOUT, CANCELED, UNAVAILABLE, SHUTDOWN, IO, NOT_LEADER, LEADER_LOST = 3, 5, 6, 7, 8, 9, 10, 20, 21
WRONG_GROUP, SHARD_MOVING, CONFIG_BEHIND, SESSIONS_FULL, VERSION_MISMATCH, NO_QUORUM = 22, 23, 26, 33, 40, 63
# Not executed, or perhaps executed: under the same sequence it is safe to ask again after either.
RETRY = {BUSY, TIMEOUT, CANCELED, UNAVAILABLE, SHUTDOWN, IO, NOT_LEADER, LEADER_LOST}
RETRY |= {WRONG_GROUP, SHARD_MOVING, CONFIG_BEHIND, SESSIONS_FULL, NO_QUORUM}
DEADLINE_S = 30

channels = {}
broken = 0  # calls without an answer


def call(address, method, request, reply):
    if address not in channels:
        channels[address] = grpc.insecure_channel(address, options=[("grpc.max_receive_message_length", 20 << 20)])
    stub = channels[address].unary_unary(
        f"/shardkv.v1.{method}",
        request_serializer=lambda message: message.SerializeToString(),
        response_deserializer=reply.FromString,
    )
    return stub(request, timeout=5)


def anywhere(addresses, method, request, reply):
    """Tries each address, following leader hints, until one answers for good."""
    global broken
    candidates = list(addresses)
    begun = time.monotonic()
    while time.monotonic() < begun + DEADLINE_S:
        address = candidates.pop(0)
        candidates.append(address)
        if request.header.sequence:
            request.header.age_ms = int((time.monotonic() - begun) * 1000)
        try:
            response = call(address, method, request, reply)
        except grpc.RpcError:  # it may have been executed: the same request goes on to the next one
            broken += 1
            time.sleep(0.05)
            continue
        if response.header.code not in RETRY:
            return response
        if response.header.route.leader_address:
            candidates.insert(0, response.header.route.leader_address)
        time.sleep(0.02)
    raise AssertionError(f"{method}: nobody answered in {DEADLINE_S} s")


def newest_config():
    return anywhere(controllers, "Controller/Query", pb.QueryRequest(latest=True), pb.QueryResponse).config


config = newest_config()
assert config.number > 0, config
everybody = [replica.address for group in config.groups for replica in group.replicas]

client_id = random.getrandbits(63) | 1
sequence = 0


def header():
    global sequence
    sequence += 1
    return pb.RequestHeader(client_id=client_id, sequence=sequence, acked_below=sequence)


def kv(method, request):
    reply = pb.GetResponse if method == "Get" else pb.WriteResponse
    return anywhere(everybody, f"Kv/{method}", request, reply)


key = b"python \x00\xff key"
put = kv("Put", pb.PutRequest(header=header(), key=key, value=b"one"))
assert put.header.code == 0 and put.version > 0, put

append = pb.AppendRequest(header=header(), key=key, value=b", two")
first = kv("Append", append)
again = kv("Append", append)  # the same client and sequence: answered, not executed
assert first.header.code == again.header.code == 0 and first.version == again.version, (first, again)

got = kv("Get", pb.GetRequest(key=key))
assert got.value == b"one, two" and got.version == first.version, got

miss = kv("CompareAndSet", pb.CompareAndSetRequest(header=header(), key=key, expected_version=put.version, value=b"x"))
assert miss.header.code == VERSION_MISMATCH and miss.version == first.version, miss
hit = kv("CompareAndSet", pb.CompareAndSetRequest(header=header(), key=key, expected_version=first.version, value=b"three"))
assert hit.header.code == 0 and hit.version > first.version, hit
assert kv("Get", pb.GetRequest(key=key)).value == b"three"

large = bytes(8 * 1024 * 1024)
put = kv("Put", pb.PutRequest(header=header(), key=b"large", value=large))
assert put.header.code == 0, put
assert kv("Get", pb.GetRequest(key=b"large")).value == large

assert kv("Delete", pb.DeleteRequest(header=header(), key=key)).header.code == 0
assert kv("Get", pb.GetRequest(key=key)).header.code == NOT_FOUND

# One question and then only answers, which is what a generated client makes of a list with one request.
for controller in controllers:
    watch = grpc.insecure_channel(controller).stream_stream(
        "/shardkv.v1.Controller/Watch",
        request_serializer=lambda message: message.SerializeToString(),
        response_deserializer=pb.WatchResponse.FromString,
    )(iter([pb.WatchRequest(from_number=1)]), timeout=3)
    response = next(watch)
    if response.header.code == NOT_LEADER:
        continue
    numbers = [response.config.number]
    try:
        for more in watch:
            numbers.append(more.config.number)
        raise AssertionError(f"the watch ended by itself after {numbers}")
    except grpc.RpcError as error:
        assert error.code() == grpc.StatusCode.DEADLINE_EXCEEDED, error
    assert numbers == list(range(1, len(numbers) + 1)) and len(numbers) >= config.number, numbers
    break
else:
    raise AssertionError("no controller leads")

refused = kv("Put", pb.PutRequest(header=header(), key=b"", value=b"x"))
assert refused.header.code != 0 and refused.header.message, refused
# The test moves shards and kills leaders for as long as this runs.
logs = [f"log {i}".encode() for i in range(8)]  # in several shards
moved, lost, count = newest_config().number + 8, broken + 3, 0
end = time.monotonic() + 100
while (undisturbed := newest_config().number < moved or broken < lost) or count < 100:
    assert not undisturbed or time.monotonic() < end, f"config {newest_config().number} and {broken} broken calls: nobody disturbs"
    for log in logs:
        done = kv("Append", pb.AppendRequest(header=header(), key=log, value=b"%d;" % count))
        assert done.header.code == 0, done
    count += 1
for log in logs:
    found = kv("Get", pb.GetRequest(key=log)).value
    assert found == b"".join(b"%d;" % i for i in range(count)), (log, count, found)
print(f"python client: {count} appends to {len(logs)} keys, each once, over moves and {broken} broken calls")
print("python client: put, append with a retry, get, compare-and-set, 8 MiB, delete, watch, refusal: all as they should be")
