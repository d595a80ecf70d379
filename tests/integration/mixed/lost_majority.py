"""The controllers or a data group lose their majority, and `shardkv node recover` restores it while the workloads run."""
from __future__ import annotations

import os
import random
import shutil
import signal
import subprocess
from typing import TYPE_CHECKING

from cluster import CONTROLLERS, PATIENCE_S, expect, plain_environment, wait_until
from node_cluster import Machine, NodeCluster

if TYPE_CHECKING:
    from node_faults import NodeFaults

NAMES = ["lost-controllers", "lost-majority"]


def isolate_leader(cluster: NodeCluster, group: int) -> Machine:
    """Freezes the followers. Once the leader has stepped down, its log has every acknowledged write."""
    cluster.read_logs()
    term, leader = cluster.leaders[group]
    changes = cluster.group_events[group, "raft.role"]
    for machine in cluster.servers():
        if machine is not leader and (pid := machine.replicas().get(group)):
            os.kill(pid, signal.SIGSTOP)

    def has_stepped_down() -> bool:
        cluster.read_logs()
        return cluster.group_events[group, "raft.role"] > changes

    expect(wait_until(has_stepped_down, PATIENCE_S), f"{leader} still leads term {term} without its followers")
    return cluster.leaders[group][1]


def run(faults: NodeFaults, rng: random.Random, name: str) -> None:
    """No write may be lost. Watch tokens do not survive, so these faults are optional."""
    cluster = faults.cluster
    group = CONTROLLERS if name == "lost-controllers" else rng.choice(cluster.owners())
    with faults.round.injecting(name, f"the followers of group {group}"):
        survivor = isolate_leader(cluster, group)
        with cluster.crashing(group):
            for machine in cluster.servers():
                for path in machine.stored():
                    if machine is not survivor and path.name.startswith(f"{group}-"):
                        shutil.rmtree(path)
        cluster.read_logs()
        del cluster.instance_ids[group]
        del cluster.leaders[group]
        machine = rng.choice(cluster.servers())
        command = [*cluster.network.command_prefix(machine.namespace), str(cluster.bin_dir / "shardkv"), "node", "recover",
                   f"--data={machine.data}", "--lost=", "--confirm=recover"]
        done = subprocess.run(command, env=plain_environment("mixed", ""), capture_output=True, text=True,
                              timeout=4 * PATIENCE_S, check=False)
        expect(done.returncode == 0 and ("recovered group" in done.stdout) == (group != CONTROLLERS),
               f"the recovery went wrong: {done}")
        faults.settle()
