"""One of four machines is full, slow, unreachable in one direction, or has a wrong clock.

Times and latencies are printed, not asserted. For figures, run these faults with `--workloads registers` on an idle machine.
"""
from __future__ import annotations

import contextlib
import itertools
import random
import threading
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING

from cluster import expect
from node_cluster import Machine
from workload import now

if TYPE_CHECKING:
    from node_faults import NodeFaults

SIGNALS = {"full-disk": "disk_space", "slow-disk": "sync_latency", "no-incoming": "unreachable", "no-outgoing": "unreachable",
           "wrong-clock": "clock_offset"}
NAMES = list(SIGNALS)
WINDOW_S, RECOVERED_S = 8, 30


@contextlib.contextmanager
def injected(faults: NodeFaults, machine: Machine, name: str, rng: random.Random) -> Iterator[None]:
    if name.startswith("no-"):
        with faults.cluster.network.firewalled(machine.namespace, incoming=name == "no-incoming"):
            yield
        return
    machine.set_faults(**{"full-disk": {"free_bytes": 1 << 20}, "slow-disk": {"sync_delay_ms": 400},
                          "wrong-clock": {"clock_offset_s": rng.choice([-1, 1]) * rng.choice([600, 150 * 86400])}}[name])
    try:
        yield
    finally:
        machine.set_faults()


@contextlib.contextmanager
def measured_calls(faults: NodeFaults) -> Iterator[list[tuple[float, float]]]:
    """Yields the start and the duration of each put and get so far. No call may fail."""
    calls: list[tuple[float, float]] = []
    stop = threading.Event()

    def work() -> None:
        with faults.round.reporting("calls beside a half-broken machine"):
            for number in itertools.takewhile(lambda _: not stop.wait(0.005), itertools.count()):
                key, began = f"half-broken/{number % 101}", now()
                db.put(key, str(number))
                expect(str(db.get(key)) == str(number), f"{key} is stale")
                calls.append((began, now() - began))

    with faults.cluster.connect(timeout=60) as db:  # a hang guard; the slowest call is printed
        thread = threading.Thread(target=work)
        thread.start()
        try:
            yield calls
        finally:
            stop.set()
            thread.join()


def p99_ms(calls: list[tuple[float, float]], end: float) -> float:
    times = sorted(seconds for began, seconds in list(calls) if end - WINDOW_S <= began + seconds and began < end)
    return 1000 * times[len(times) * 99 // 100] if times else float("nan")


def run(faults: NodeFaults, rng: random.Random, name: str) -> None:
    faults.grow_to(4)
    cluster = faults.cluster
    leading = [node["name"] for node in cluster.report()["nodes"] if node["leaders"] > 0 and node["fitness"] == "fit"]
    machine = rng.choice([cluster.controller_leader(), cluster.at(rng.choice(leading))])
    detail = f"{machine}, the controller leader" if machine is cluster.controller_leader() else str(machine)

    def leads_nothing() -> bool:
        cluster.read_logs()
        return machine not in {leader for _, leader in map(cluster.leaders.get, groups)}

    def is_judged() -> bool:
        report = cluster.report()
        node = next(node for node in report["nodes"] if node["name"] == machine.address)
        return report["health"] == "degraded" and SIGNALS[name] in {problem["signal"] for problem in node["problems"]}

    def is_empty() -> bool:
        node = faults.node(machine)
        return node["replicas"] == 0 and not node["controller"]

    groups = [group["id"] for group in cluster.report()["groups"]]
    with measured_calls(faults) as calls:
        time.sleep(WINDOW_S)
        normal_ms = p99_ms(calls, now())
        with faults.round.injecting(name, detail), injected(faults, machine, name, rng):
            began = now()
            faults.wait(leads_nothing, f"{machine} loses its leaders")
            moved_s = now() - began
            faults.wait(is_judged, f"{machine} is unfit for {SIGNALS[name]}")
            report = cluster.report()
            last_job = max(job["id"] for job in report["history"] + report["jobs"])
            time.sleep(max(0.0, began + RECOVERED_S - now()))
            faults.round.note(f"{name}: no leaders after {moved_s:.1f} s; slowest call {max(seconds for _, seconds in calls):.1f} s; p99 "
                              f"{normal_ms:.1f} ms before, {p99_ms(calls, began + RECOVERED_S):.1f} ms at {RECOVERED_S} s", show=True)
            faults.ctl.until_done("node", "set", "--repair-after=20s")
            faults.wait(is_empty, f"{machine} loses its replicas")
            faults.ctl.until_done("node", "set", "--repair-after=5m")
            returned = [job for job in cluster.report()["history"] if job["id"] > last_job and job["to"] == machine.address]
            expect(not returned, f"work went back to {machine}: {returned}")
        faults.wait(lambda: faults.node(machine)["fitness"] == "fit" and not is_empty(), f"{machine} is used again")
        faults.settle()
