"""The controllers or a data group lose their majority, and `shardkv node recover` restores it while the workloads run."""
from __future__ import annotations

import os
import random
import shutil
import signal
import subprocess
from typing import TYPE_CHECKING

from cluster import CONTROLLERS, PATIENCE_S, expect, holds_within, plain_environment
from node_cluster import MACHINES_MIN, Machine, NodeCluster

if TYPE_CHECKING:
    from node_faults import NodeFaults

NAMES = ["lost-controllers", "lost-majority", "lost-machines"]
KEY_LIST_DELAY_S = 10  # heartbeats are one second apart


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

    expect(holds_within(has_stepped_down, PATIENCE_S), f"{leader} still leads term {term} without its followers")
    return cluster.leaders[group][1]


def recover(cluster: NodeCluster, survivor: Machine, lost: list[Machine]) -> str:
    command = [*cluster.network.command_prefix(survivor.namespace), str(cluster.bin_dir / "shardkv"), "node", "recover",
               f"--data={survivor.data}", "--lost=" + ",".join(machine.host for machine in lost), "--confirm=recover"]
    done = subprocess.run(command, env=plain_environment("mixed", ""), capture_output=True, text=True,
                          timeout=4 * PATIENCE_S, check=False)
    expect(done.returncode == 0, f"the recovery failed: {done}")
    return done.stdout


def lose_machines(faults: NodeFaults, rng: random.Random) -> None:
    """Two of three machines are given up. They then return, at addresses that the clients still use."""
    cluster = faults.cluster
    if len(cluster.machines) > MACHINES_MIN:
        faults.remove_machine(rng)
    survivor, *lost = rng.sample(cluster.machines, MACHINES_MIN)
    with faults.round.injecting("lost-machines", f"all but {survivor}"):
        cluster.kill(lost[0])
        # Each commit now needs the survivor, so it has every earlier write of that group.
        for number in range(32):
            faults.ctl.until_done("put", f"lost-machines/{number}", "")
        cluster.kill(lost[1])
        cluster.read_logs()
        cluster.instance_ids.clear()
        cluster.leaders.clear()
        recover(cluster, survivor, lost)
        for machine in lost:
            cluster.start(machine)
        faults.wait(lambda: not any(machine.stored() for machine in lost), "the lost machines set their replicas aside")
        former = shutil.copytree(lost[0].tls_dir, lost[0].data.with_suffix(".tls"), dirs_exist_ok=True)
        for machine in lost:
            cluster.replace_disk(machine)
        faults.settle()

        def is_refused() -> bool:
            query = faults.ctl(f"--tls-cert={former}/node.pem", f"--tls-key={former}/node.key", "query")
            return query.code != 0 and "certificate of" in query.err

        # The removal may have just finished, and each node learns of it from its next heartbeat.
        expect(holds_within(is_refused, KEY_LIST_DELAY_S), "the cluster still accepts a lost machine's key")


def run(faults: NodeFaults, rng: random.Random, name: str) -> None:
    """No write may be lost. Watch tokens do not survive, so these faults are optional."""
    if name == "lost-machines":
        lose_machines(faults, rng)
        return
    cluster = faults.cluster
    group = CONTROLLERS if name == "lost-controllers" else rng.choice(cluster.owners())
    with faults.round.injecting(name, f"the followers of group {group}"):
        survivor = isolate_leader(cluster, group)
        with cluster.crashing(group):
            for machine in cluster.servers():
                for path in machine.replica_dirs(group):
                    if machine is not survivor:
                        shutil.rmtree(path)
        cluster.read_logs()
        del cluster.instance_ids[group]
        del cluster.leaders[group]
        output = recover(cluster, rng.choice(cluster.servers()), [])
        expect(("recovered group" in output) == (group != CONTROLLERS), f"the recovery went wrong: {output}")
        faults.settle()
