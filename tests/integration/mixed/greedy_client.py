"""One user takes all it can from the nodes, replicas and gateways, while a machine is drained and restarted.

Meanwhile, callers without credentials hold idle connections, repeat TLS handshakes and send wrong tokens.
"""
from __future__ import annotations

import contextlib
import random
import resource
import socket
import ssl
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING, Any

import grpc
from cluster import expect, holds_within
from gateways import Connection, Disconnected, Gateways, Refused
from node_layout import ENROLLMENT_PORT, NODE_PORT

if TYPE_CHECKING:
    from node_faults import NodeFaults

sys.path.append(str(Path(__file__).resolve().parents[1] / "limits"))
import connections as raw_connections
import redis_inputs
import rpc_inputs

METHODS = [f"/{service}/{name}" for service in ("shardkv.v1.Kv", "shardkv.api.v1.KeyValue") for name in ("Get", "Scan", "Watch")]
COMMANDS = ["BLPOP KEYS... 0", "EVAL GROW 0", "EVAL_RO SPIN 0", "SRANDMEMBER E -MAX", "SSCAN E 0 MATCH GLOB"]
IDLE_CONNECTIONS = 1100  # above every port's limit for one address
WRONG_LOGINS = 20
COSTLY_WRITES = 12
HANDSHAKES = 300
BLOCKING_KEY = rpc_inputs.PREFIX + b"blocking"
PADDING = rpc_inputs.varint(1000 << 3 | 2) + rpc_inputs.sized(bytes(4 << 20))  # an unknown field: the upload stores nothing


def hold_idle(host: str, port: int) -> None:
    with contextlib.suppress(ConnectionError, TimeoutError), contextlib.ExitStack() as stack:  # the machine may be restarting
        for _ in range(IDLE_CONNECTIONS):
            stack.enter_context(socket.create_connection((host, port), timeout=5))
        time.sleep(1)


def repeat_handshakes(host: str, port: int) -> None:
    hello = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        ssl.create_default_context().wrap_bio(ssl.MemoryBIO(), hello, server_hostname=host).do_handshake()
    message = hello.read()
    with contextlib.suppress(ConnectionError, TimeoutError):
        for _ in range(HANDSHAKES):
            with socket.create_connection((host, port), timeout=5) as connection:
                connection.sendall(message)


def guess_tokens(gateways: Gateways, rng: random.Random) -> None:
    with contextlib.suppress(Disconnected), contextlib.ExitStack() as stack:
        connections = [stack.enter_context(Connection(rng.choice(gateways.pair), gateways._tls)) for _ in range(WRONG_LOGINS)]
        for connection in connections:
            connection.send("AUTH", f"redis.{rng.randbytes(32).hex()}")
        for connection in connections:
            with contextlib.suppress(Refused):
                reply = connection.read(refusals=("WRONGPASS", "TRYAGAIN", "CLUSTERDOWN"))
                expect(False, f"{connection.gateway} replied {reply} to a wrong token")


def call_without_credentials(faults: NodeFaults, over: threading.Event, rng: random.Random) -> None:
    gateways = faults.round.gateways
    with faults.round.reporting("the callers without credentials"):
        files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
        while not over.is_set():
            for port in (NODE_PORT, ENROLLMENT_PORT):
                hold_idle(rng.choice(faults.cluster.machines).host, port)
                repeat_handshakes(rng.choice(faults.cluster.machines).host, port)
            if gateways is not None:
                hold_idle("127.0.0.1", rng.choice(gateways.pair).port)
                guess_tokens(gateways, rng)


def send_unread(gateways: Gateways, token: str, rng: random.Random) -> None:
    with contextlib.suppress(Disconnected, Refused), contextlib.ExitStack() as stack:
        for command in COMMANDS:
            connection = stack.enter_context(Connection(rng.choice(gateways.pair), gateways._tls))
            connection.log_in(token, "greedy")
            connection.send_all([tuple(redis_inputs.expand(template)) for template in ("SADD E LONG", command)])
        time.sleep(1)


def load_private_script(gateways: Gateways, token: str, rng: random.Random) -> None:
    with (contextlib.suppress(Disconnected, Refused), gateways.connect(gateways.pair[0]) as author,
          gateways.connect(gateways.pair[1]) as reader, Connection(rng.choice(gateways.pair), gateways._tls) as stranger):
        stranger.log_in(token, "greedy")
        [sha] = author.pipeline([("SCRIPT", "LOAD", f"return {rng.getrandbits(32)}")])
        found = [connection.pipeline([("SCRIPT", "EXISTS", sha)])[0] for connection in (author, reader, stranger)]
        expect(found == [[1], [1], [0]], f"SCRIPT EXISTS returned {found} to its author at two gateways, and to another user")


def append_in_costly_batches(faults: NodeFaults, over: threading.Event, db: Any) -> None:
    """Each persist reads a large value, so the replicas cut the batches. The appends among them must run exactly once."""
    key, count = rpc_inputs.PREFIX + b"appended", 0
    with faults.round.reporting("the costly batches"), ThreadPoolExecutor(2 * COSTLY_WRITES) as pool:
        while not over.wait(0.5):
            calls = [pool.submit(*call) for call in [(db.persist, rpc_inputs.LARGE[0]), (db.append, key, b"x")] * COSTLY_WRITES]
            for call in calls:
                call.result()
            count += COSTLY_WRITES
            size = len(db.get(key).value)
            expect(size == count, f"{count} appends of one byte have stored {size}")
        db.delete(key)


def run(faults: NodeFaults, rng: random.Random) -> None:
    cluster, gateways, over = faults.cluster, faults.round.gateways, threading.Event()
    for command in ("role add greedy", "role grant-permission greedy readwrite tenant/", "user add greedy --role=greedy",
                    "role grant-permission greedy readwrite redis:script:",
                    f"role grant-permission greedy readwrite redis:0:{redis_inputs.PREFIX}"):
        faults.ctl.until_done(*command.split(), done_if="already")
    token = faults.ctl.json("user", "token", "greedy")["token"]
    ca, certificate, key = cluster._tls_files("greedy")
    credentials = grpc.ssl_channel_credentials(*(Path(path).read_bytes() for path in (ca, key, certificate)))
    tls = ssl.create_default_context(cafile=ca)
    tls.load_cert_chain(certificate, key)
    tls.set_alpn_protocols(["h2"])

    def put_large() -> None:
        db.put(rpc_inputs.LARGE[0], b"x" * (2 << 20))

    def leader_address(path: str) -> str:
        group = next(item for item in cluster.report()["groups"] if item["id"] == cluster.owners()[rpc_inputs.SHARD])
        leader = max(group["replicas"], key=lambda replica: replica["role"] == "leader")
        return str(leader["node" if "KeyValue" in path else "address"])

    def cancel_unread(path: str) -> None:
        request = rpc_inputs.class_of(rpc_inputs.methods()[path].input_type)(key=BLOCKING_KEY)
        raw_connections.cancel_unread(leader_address(path), tls, path, request.SerializeToString())

    def count_drops() -> int:
        return sum(server.log.read_bytes().count(b"limit=unread-errors") for server in cluster.servers())

    def take_all(rng: random.Random) -> None:
        with faults.round.reporting("the greedy client"):
            while not over.is_set():
                for path in METHODS:
                    address = leader_address(path)
                    rpc_inputs.flood(address, credentials, path, rpc_inputs.requests(path)[0], put_large)
                    if path.endswith("/Get"):
                        rpc_inputs.flood(address, credentials, path, rpc_inputs.requests(path)[0] + PADDING, put_large)
                        cancel_unread(path)
                if gateways is not None:
                    load_private_script(gateways, token, rng)
                    send_unread(gateways, token, rng)

    with cluster.connect(timeout=60) as db, faults.round.injecting("greedy-client", "reads no reply"):
        put_large()
        db.put(BLOCKING_KEY, bytes(raw_connections.BLOCKING_BYTES))
        drops = count_drops()
        cancel_unread("/shardkv.api.v1.KeyValue/Get")  # any node serves it, so a change of leader does not matter
        expect(holds_within(lambda: count_drops() > drops, 30), "no server closed a connection that cancels calls and does not read")
        threads = [threading.Thread(target=take_all, args=(random.Random(rng.random()),)),
                   threading.Thread(target=append_in_costly_batches, args=(faults, over, db)),
                   threading.Thread(target=call_without_credentials, args=(faults, over, random.Random(rng.random())))]
        for thread in threads:
            thread.start()
        try:
            faults.drain(rng)
        finally:
            over.set()
            for thread in threads:
                thread.join()
        db.delete(rpc_inputs.LARGE[0])
        db.delete(BLOCKING_KEY)
        faults.settle()
