"""The controllers lose their majority, and `shardkv node recover` rebuilds them while the workloads run."""
from __future__ import annotations

import random
import shutil
import subprocess
from typing import TYPE_CHECKING

from cluster import CONTROLLERS, PATIENCE_S, expect, plain_environment

if TYPE_CHECKING:
    from node_faults import NodeFaults

NAME = "lost-controllers"


def run(faults: NodeFaults, rng: random.Random) -> None:
    """The data groups keep their majority, so no write may be lost. Watch tokens do not survive, so this fault is optional."""
    cluster = faults.cluster
    survivor = cluster.controller_leader()
    with faults.round.injecting(NAME, f"all but that of {survivor}"):
        with cluster.crashing(CONTROLLERS):
            for machine in cluster.servers():
                for path in machine.stored():
                    if machine is not survivor and path.name.startswith(f"{CONTROLLERS}-"):
                        shutil.rmtree(path)
        cluster.read_logs()
        del cluster.instance_ids[CONTROLLERS]
        machine = rng.choice(cluster.servers())
        command = [*cluster.network.command_prefix(machine.namespace), str(cluster.bin_dir / "shardkv"), "node", "recover",
                   f"--data={machine.data}", "--lost=", "--confirm=recover"]
        done = subprocess.run(command, env=plain_environment("mixed", ""), capture_output=True, text=True,
                              timeout=4 * PATIENCE_S, check=False)
        expect(done.returncode == 0 and "recovered group" not in done.stdout, f"the recovery went wrong: {done}")
        faults.settle()
