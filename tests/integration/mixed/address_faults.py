"""Machines that restart with other addresses."""
from __future__ import annotations

import random
from typing import TYPE_CHECKING

from cluster import expect

if TYPE_CHECKING:
    from node_faults import NodeFaults


def swap(faults: NodeFaults, rng: random.Random) -> None:
    cluster = faults.cluster
    first, second = pair = rng.sample(cluster.machines, 2)
    with faults.round.injecting("swap-addresses", f"{first} and {second}"):
        stored = {*first.stored(), *second.stored()}
        for machine in pair:
            cluster.stop(machine)
        first.namespace, second.namespace = second.namespace, first.namespace
        first.host, second.host = second.host, first.host
        first.address, second.address = second.address, first.address
        first.metrics, second.metrics = second.metrics, first.metrics
        for machine in pair:
            cluster.start(machine)
        faults.settle()
        expect(stored <= {*first.stored(), *second.stored()}, "replicas were lost with the addresses")
