"""--nodes --old: the rolling upgrade of docs/operations/upgrade.md, with a complete rollback before it."""
from __future__ import annotations

from typing import TYPE_CHECKING

from cluster import PATIENCE_S

if TYPE_CHECKING:
    import random
    from pathlib import Path

    from node_faults import NodeFaults


def roll(faults: NodeFaults, rng: random.Random, bin_dir: Path) -> None:
    """A shard migrates after each restart, and one machine loses power while the releases are mixed."""
    cluster, round_ = faults.cluster, faults.round
    for number, machine in enumerate(rng.sample(cluster.machines, len(cluster.machines))):
        with round_.disturbance(), round_.injecting("upgrade", str(machine) + ("" if bin_dir == cluster.bin_dir else " rolls back")):
            faults.ctl.until_done("node", "drain", machine.address)
            cluster.stop(machine)
            machine.bin_dir = bin_dir
            cluster.start(machine)
            faults.ctl.until_done("node", "wait", f"--wait-timeout={PATIENCE_S}s")
        faults.inject("migration", rng)
        if number == 1:
            faults.inject("kill", rng)


def run(faults: NodeFaults, rng: random.Random) -> None:
    cluster, round_ = faults.cluster, faults.round
    for bin_dir in (cluster.bin_dir, cluster.server_bin_dir, cluster.bin_dir):
        roll(faults, rng, bin_dir)
    cluster.server_bin_dir = cluster.bin_dir
    faults.inject("migration", rng)
    with round_.disturbance():
        round_.finalize_upgrade()
    faults.settle()
