"""The CPU time that watchers cost while they catch up, in shardkv and in etcd.

    PYTHONPATH=tests/support/python /usr/bin/python3 tests/bench/etcd/catch_up.py [ROUNDS]

Each of 5,000 watchers asks for the 20 changes of its key or prefix among 100,000. The time is that of etcd's process, or of
the gateway and all servers of its cluster, without TLS. Both sides run in turn, and each figure is a range over the rounds.
"""
import contextlib
import os
import sys
from pathlib import Path

import etcd_gateway
from etcd_client import Etcd, prefix

WATCHERS = 5000
CHANGES = 100_000
TXN_PUTS = 100


def cpu_s(pids):
    fields = (Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in pids)
    return sum(int(words[11]) + int(words[12]) for words in fields) / os.sysconf("SC_CLK_TCK")


def key_of(number):
    return b"/watched/%d/" % (number % WATCHERS)


def fill(client):
    for first in range(0, CHANGES, TXN_PUTS):
        client.Txn(success=[{"request_put": {"key": key_of(first + i), "value": b"v" * 100}} for i in range(TXN_PUTS)])


def catch_up(client, select, stream_count):
    with contextlib.ExitStack() as stack:
        streams = [stack.enter_context(client.Watch()) for _ in range(stream_count)]
        for number in range(WATCHERS):
            streams[number % stream_count].send(create_request={**select(key_of(number)), "start_revision": 2})
        for stream in streams:
            missing = CHANGES // stream_count
            while missing > 0:
                missing -= len(next(stream.call).events)


def main():
    rounds = int(sys.argv[1]) if len(sys.argv) > 1 else 3
    with etcd_gateway.gateways() as (cluster, [gateway]), etcd_gateway.Etcd() as peer, contextlib.ExitStack() as stack:
        sides = {"shardkv": (gateway, [gateway.process, *(server.process for server in cluster.servers())]), "etcd": (peer, [peer.process])}
        clients = {name: stack.enter_context(Etcd(server.address)) for name, (server, _) in sides.items()}
        for client in clients.values():
            fill(client)
        for kind, select in (("keys", lambda key: {"key": key}), ("prefixes", prefix)):
            for stream_count in 1, 100:
                times = {name: [] for name in sides}
                for _ in range(rounds):
                    for name, (_, processes) in sides.items():
                        pids = [process.pid for process in processes]
                        before = cpu_s(pids)
                        catch_up(clients[name], select, stream_count)
                        times[name].append(cpu_s(pids) - before)
                figures = ", ".join(f"{name} {min(found):.2f}-{max(found):.2f} s" for name, found in times.items())
                print(f"{kind}, {stream_count} streams: {figures}", flush=True)


if __name__ == "__main__":
    main()
