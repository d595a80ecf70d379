"""The CPU time that idle keyspaces cost three secure nodes.

    PYTHONPATH=tests/support/python /usr/bin/python3 tests/bench/etcd/idle.py [KEYSPACES]

The keyspaces (100) are first only loaded on one gateway, then each has a watch there, and then one on each gateway. A figure is
the share of one core that all processes of the nodes use, as a range over three periods of 10 s.
"""
import contextlib
import json
import sys
import time

import grpc
from catch_up import cpu_s
from etcd_client import Etcd
from etcd_gateway import EtcdNodes
from nodes import wait_for

PERIOD_S = 10


def can_write(client):
    with contextlib.suppress(grpc.RpcError):
        return client.Put(key=b"a").header.revision > 0
    return False


def report(label, nodes):
    pids = [pid for number in (1, 2, 3) for pid in nodes[number].pids()]
    time.sleep(PERIOD_S)
    shares = []
    for _ in range(3):
        before = cpu_s(pids)
        time.sleep(PERIOD_S)
        shares.append(100 * (cpu_s(pids) - before) / PERIOD_S)
    print(f"{label}: {min(shares):.1f}-{max(shares):.1f} % of a core", flush=True)


def main():
    count = int(sys.argv[1]) if len(sys.argv) > 1 else 100
    with EtcdNodes() as nodes, contextlib.ExitStack() as stack:
        def connect(number, made):
            address = nodes.url(number).removeprefix("https://")
            client = stack.enter_context(Etcd(address, made["ca"], made["certificate"], made["key"]))
            wait_for(lambda: can_write(client), "the keyspace is served")
            return client

        def watch(client):
            stream = stack.enter_context(client.Watch())
            stream.send(create_request={"key": b"watched"})
            assert stream.receive().created

        nodes.create()
        report("no keyspaces", nodes)
        keyspaces = [json.loads(nodes.ctl("etcd", "create", f"k{number}", f"--dir={nodes.work}/certs", "--json"))
                     for number in range(count)]
        clients = [connect(1, made) for made in keyspaces]
        report("loaded on one gateway", nodes)
        for client in clients:
            watch(client)
        report("watched on one gateway", nodes)
        for made in keyspaces:
            watch(connect(2, made))
            watch(connect(3, made))
        report("watched on three gateways", nodes)


if __name__ == "__main__":
    main()
