"""The sections of the benchmark page. Each starts its systems, and yields a label, a unit and two measurements for each row:
shardkv's and the peer's. Reads come first, because etcd reads more slowly after many writes."""
from __future__ import annotations

import contextlib
import functools
import itertools
import signal
import time

import deployments
from etcd_api import Etcd, Gateways, build_client
from ordered_keys import ranges_of, start_ordered
from workloads import Sample, Workloads

RATE, MS = "/s", "ms"
QUIET_CORES, QUIET_STEP_S, QUIET_STEPS = 0.4, 0.2, 10
GAP_SECONDS = 7


class Pair:
    """Two systems that run side by side. Only one is under load at a time."""

    def __init__(self, *systems):
        self.systems = systems

    def wait_until_quiet(self):
        """Lets the last measurement's background work finish, for a limited time."""
        def used():
            return sum(system.deployment.cpu_seconds() for system in self.systems)
        for _ in range(QUIET_STEPS):
            before = used()
            time.sleep(QUIET_STEP_S)
            if used() - before < QUIET_CORES * QUIET_STEP_S:
                break

    def measure(self, system, workload):
        self.wait_until_quiet()
        before = system.deployment.cpu_seconds()
        figure, operations = workload(system)
        cpu_us = (system.deployment.cpu_seconds() - before) * 1e6
        return {"figure": figure} | ({"cpu_us": cpu_us / operations} if operations else {})

    def row(self, label, unit, workload, peer_workload=None):
        ours, peer = self.systems
        return label, unit, lambda: self.measure(ours, workload), lambda: self.measure(peer, peer_workload or workload)


def take_turns(label, unit, *measurements, rounds):
    """Measures a row. The system that goes first changes with each round."""
    row = {"label": label, "unit": unit, "shardkv": [], "peer": []}
    turns = list(zip(("shardkv", "peer"), measurements, strict=True))
    for _ in range(rounds):
        for side, measurement in turns:
            row[side].append(measurement())
        turns.reverse()
    return row


def workloads(deployment, args):
    return Workloads(deployment, args.build, args.seconds, args.keys)


def native(stack, args):
    cluster, deployment = deployments.secure_nodes(stack, args.build)
    row = Pair(workloads(deployment, args).load(), workloads(Etcd(stack).deployment, args).load()).row
    unbatched = "--unary", f"--via={cluster[1].address}"
    yield row("scan of hashed keys", RATE, Workloads.scan)
    for kind in ("get", "put"):
        yield row(f"single {kind}, p50", MS, lambda system, kind=kind: system.latency("p50", kind, 1))
        yield row(f"{kind}, 64 in flight, unbatched", RATE, lambda system, kind=kind: system.rate(kind, 64, *unbatched),
                  lambda system, kind=kind: system.rate(kind, 64))
        yield row(f"{kind}, 1,000 in flight", RATE, lambda system, kind=kind: system.rate(kind, 1000))
    yield row("500 puts per second, p99", MS, lambda system: system.latency("p99", "put", 1000, "--rate=500"))
    yield row("single transaction across groups, p50", MS, lambda system: Sample(system.ycsb("two-groups")["p50_ns"] / 1e6),
              lambda system: system.latency("p50", "txn", 1))


def ordered(stack, args):
    cluster, ours = start_ordered(stack, args)
    row = Pair(ours.load(), workloads(Etcd(stack).deployment, args).load()).row
    deadline = time.monotonic() + args.spread_seconds
    ours.scan()
    while {item["group"] for item in ranges_of(cluster)} != set(ours.deployment.owners) and time.monotonic() < deadline:
        ours.scan()
    print("the groups of the ranges:", *(item["group"] for item in ranges_of(cluster)), flush=True)
    yield row("scan", RATE, Workloads.scan)
    yield row("ordered put, 1,000 in flight", RATE, lambda system: system.rate("put", 1000))


def redis(stack, args):
    row = Pair(*(workloads(system, args).load_redis() for system in (deployments.secure(stack, args.build), deployments.valkey(stack)))).row
    yield row("GET", RATE, lambda system: system.redis("get"))
    yield row("GET, pipelines of 16", RATE, lambda system: system.redis("get", 16))
    yield row("SET", RATE, lambda system: system.redis("set"))
    yield row("SET, against SET and WAITAOF 1 1", RATE, lambda system: system.redis("set"), Workloads.replicated_set)
    yield row("SET, pipelines of 16", RATE, lambda system: system.redis("set", 16))
    yield row("MSET of ten keys", RATE, lambda system: system.redis("mset"))
    yield row("LPUSH to one list", RATE, lambda system: system.redis("lpush"))


def groups(stack, args):
    clusters = {count: deployments.secure_nodes(stack, args.build, cores)[1] for count, cores in ((12, 16), (3, 2))}
    for count, deployment in clusters.items():
        assert len(set(deployment.owners)) == count, deployment.owners
    row = Pair(*(workloads(deployment, args).load().load_redis() for deployment in clusters.values())).row
    for kind, in_flight in itertools.product(("get", "put"), (64, 1000)):
        yield row(f"{kind}, {in_flight:,} in flight", RATE, functools.partial(Workloads.rate, kind=kind, in_flight=in_flight))
    for test in ("get", "set", "mset"):
        yield row(f"Redis {test.upper()}", RATE, functools.partial(Workloads.redis, test=test))


def etcd(stack, args):
    build_client()
    pair = Pair(Gateways(stack, args.build), Etcd(stack))
    flags = f"-keys={args.keys}", f"-duration={args.seconds}s", f"-watchers={args.watchers}"
    for system in pair.systems:
        system.run("load", *flags)
    yield pair.row("get, 64 in flight", RATE, lambda system: system.rate("get", *flags))
    yield pair.row("keys listed, pages of 500", RATE, lambda system: system.rate("list", *flags, "-in-flight=1"))
    yield pair.row(f"events to {args.watchers:,} watch streams", RATE, lambda system: system.rate("watch", *flags))
    yield pair.row("single put, p50", MS, lambda system: Sample(system.run("latency", *flags, "-in-flight=1")))
    yield pair.row("put, 64 in flight", RATE, lambda system: system.rate("put", *flags))
    yield pair.row("transaction, 64 in flight", RATE, lambda system: system.rate("txn", *flags))


def failover(_stack, args):
    """Each measurement has a new cluster, because a failure affects the next one."""
    def gap(number, is_peer):
        with contextlib.ExitStack() as stack:
            system = Etcd(stack) if is_peer else Gateways(stack, args.build)
            return {"figure": system.run("gap", f"-kill={system.leader()}", f"-signal={number:d}", f"-duration={GAP_SECONDS}s")}

    build_client()
    for label, number in (("leader killed", signal.SIGKILL), ("leader frozen", signal.SIGSTOP)):
        yield label, MS, functools.partial(gap, number, is_peer=False), functools.partial(gap, number, is_peer=True)


# name: title, peer, rows
SECTIONS = {
    "native": ("Native API", "etcd", native),
    "ordered": ("Ordered prefixes", "etcd", ordered),
    "redis": ("Redis gateway", "Valkey", redis),
    "etcd": ("etcd gateway", "etcd", etcd),
    "groups": ("12 groups", "3 groups", groups),
    "failover": ("Failover", "etcd", failover),
}
