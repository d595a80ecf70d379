"""One user takes all it can from the nodes, replicas and gateways, while a machine is drained and restarted."""
from __future__ import annotations

import contextlib
import random
import sys
import threading
import time
from pathlib import Path
from typing import TYPE_CHECKING

import grpc
from gateways import Connection, Disconnected, Gateways, Refused

if TYPE_CHECKING:
    from node_faults import NodeFaults

sys.path.append(str(Path(__file__).resolve().parents[1] / "limits"))
import redis_inputs
import rpc_inputs

METHODS = [f"/{service}/{name}" for service in ("shardkv.v1.Kv", "shardkv.api.v1.KeyValue") for name in ("Get", "Scan", "Watch")]
COMMANDS = ["BLPOP KEYS... 0", "EVAL GROW 0", "EVAL_RO SPIN 0", "SRANDMEMBER E -MAX", "SSCAN E 0 MATCH GLOB"]


def send_unread(gateways: Gateways, token: str, rng: random.Random) -> None:
    with contextlib.suppress(Disconnected, Refused), contextlib.ExitStack() as stack:
        for command in COMMANDS:
            connection = stack.enter_context(Connection(rng.choice(gateways.pair), gateways._tls))
            connection.log_in(token, "greedy")
            connection.send_all([tuple(redis_inputs.expand(template)) for template in ("SADD E LONG", command)])
        time.sleep(1)


def run(faults: NodeFaults, rng: random.Random) -> None:
    cluster, gateways, over = faults.cluster, faults.round.gateways, threading.Event()
    for command in ("role add greedy", "role grant-permission greedy readwrite tenant/", "user add greedy --role=greedy",
                    f"role grant-permission greedy readwrite redis:0:{redis_inputs.PREFIX}"):
        faults.ctl.until_done(*command.split(), done_if="already")
    token = faults.ctl.json("user", "token", "greedy")["token"]
    ca, certificate, key = (Path(path).read_bytes() for path in cluster._tls_files("greedy"))
    credentials = grpc.ssl_channel_credentials(ca, key, certificate)

    def put_large() -> None:
        db.put(rpc_inputs.LARGE[0], b"x" * (2 << 20))

    def take_all(rng: random.Random) -> None:
        with faults.round.reporting("the greedy client"):
            while not over.is_set():
                for path in METHODS:
                    group = next(item for item in cluster.report()["groups"] if item["id"] == cluster.owners()[rpc_inputs.SHARD])
                    leader = max(group["replicas"], key=lambda replica: replica["role"] == "leader")
                    address = leader["node" if "KeyValue" in path else "address"]
                    rpc_inputs.flood(address, credentials, path, rpc_inputs.requests(path)[0], put_large)
                if gateways is not None:
                    send_unread(gateways, token, rng)

    with cluster.connect(timeout=60) as db, faults.round.injecting("greedy-client", "reads no reply"):
        put_large()
        thread = threading.Thread(target=take_all, args=(random.Random(rng.random()),))
        thread.start()
        try:
            faults.drain(rng)
        finally:
            over.set()
            thread.join()
        db.delete(rpc_inputs.LARGE[0])
        faults.settle()
