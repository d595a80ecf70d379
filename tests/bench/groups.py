#!/usr/bin/python3
"""How long controllers take that know very many groups.

    groups.py BUILD_DIR [GROUPS [SHARDS]]      1000 groups of three, 4096 shards

Three controllers on loopback are told of groups that nobody runs, and then asked for the newest config, and given changes
of it, one after the other over one connection. Milliseconds, with their median and the longest; in Markdown."""
import os
import statistics
import sys
import time

import grpc

ROOT = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
sys.path[:0] = [os.path.join(ROOT, "tests", "integration", "monitor"), os.path.join(ROOT, "tests", "support", "python")]
from cluster import Cluster  # noqa: E402
from grpc_tools import classes_of, compiled  # noqa: E402

TIMES = 200


class Controllers:
    def __init__(self, build, shards):
        self.cluster = Cluster(os.path.join(build, "bin"), (), shards, controllers=3, name="groups")
        self.channels = [grpc.insecure_channel(server.address, [("grpc.max_receive_message_length", -1)])
                         for server in self.cluster.start_group(0)]
        self.classes = classes_of(compiled(os.path.join(ROOT, "proto"), "shardkv.proto"))
        self.leader = 0

    def stop(self):
        self.cluster.close()

    def call(self, method, answer, **fields):
        """Of whoever leads."""
        request = self.classes(f"shardkv.v1.{method}Request")(**fields)
        reply = self.classes(f"shardkv.v1.{answer}Response")
        until = time.monotonic() + 60
        while time.monotonic() < until:
            stub = self.channels[self.leader].unary_unary(
                f"/shardkv.v1.Controller/{method}", request_serializer=lambda message: message.SerializeToString(),
                response_deserializer=reply.FromString)
            try:
                got = stub(request, timeout=10, wait_for_ready=True)
                if got.header.code == 0:
                    return got
                error = got.header
            except grpc.RpcError as failed:
                error = failed
            self.leader = (self.leader + 1) % 3
        sys.exit(f"{method}: {error}")


def group_of(number):
    return {"id": number, "replicas": [{"id": i, "address": f"127.1.0.{i}:{number}"} for i in (1, 2, 3)]}


def main():
    build = os.path.abspath(sys.argv[1])
    groups, shards = (int(text) for text in (sys.argv[2:] + ["1000", "4096"][len(sys.argv) - 2:]))
    controllers = Controllers(build, shards)
    try:
        controllers.call("Join", "Change", groups=[group_of(i + 1) for i in range(groups)])
        print(f"| {groups} groups, {shards} shards | median ms | longest ms |\n|---|---:|---:|")
        for title, call in {
            "the newest config": lambda i: controllers.call("Query", "Query", latest=True),
            "a shard moves": lambda i: controllers.call("Move", "Change", shard=i, group_id=i + 2),
            "a group joins, or leaves": lambda i: controllers.call("Join", "Change", groups=[group_of(groups + 1)])
                                        if i % 2 == 0 else controllers.call("Leave", "Change", group_ids=[groups + 1]),
        }.items():
            times = []
            for i in range(TIMES):
                begun = time.monotonic()
                call(i)
                times.append((time.monotonic() - begun) * 1000)
            print(f"| {title} | {statistics.median(times):.1f} | {max(times):.1f} |", flush=True)
    finally:
        controllers.stop()


main()
