"""Machines that restart with other addresses."""
from __future__ import annotations

import random
import subprocess
from typing import TYPE_CHECKING

from cluster import PATIENCE_S, expect, plain_environment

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
        first.metrics, second.metrics = second.metrics, first.metrics
        for machine, other in (pair, pair[::-1]):
            # With another MAC address, it looks like a clone of the whole disk.
            refused = subprocess.run(cluster.command(machine), env=plain_environment("mixed", ""), capture_output=True,
                                     timeout=PATIENCE_S, check=False)
            expect(refused.returncode == 5, f"{machine} was not refused as a clone: {refused}")
            cluster.start(machine, f"--moved-from={other.address}")
        faults.settle()
        expect(stored <= {*first.stored(), *second.stored()}, "replicas were lost with the addresses")
