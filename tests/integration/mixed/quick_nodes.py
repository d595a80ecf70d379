"""The quick run on nodes. As in quick.py, no step depends on the speed of the machine."""
# --quick --nodes runs all workloads on three nodes, with the checks of the quick run and an election timeout of two
# seconds. It kills and restarts the controller leader's machine, migrates a shard, kills a Redis gateway and runs clone.
#
# In mixed.SanitizedNodes, the Python clients use the release build's library. The commands that observe the cluster, such
# as status, use its shardctl (--observer), because a sanitized one on a busy machine misses their fixed deadlines.

from __future__ import annotations

import quick
from node_faults import NodeFaults
from workload import Round, Workload

# Not `revert`: if a slow machine causes an election at that time, no leader knows which entries the reverted disk had.
FAULTS = ["kill", "migration", "gateway-kill", "clone"]
# With the default timing, sanitized replicas on a busy machine would spend their time on elections.
SETTINGS = ["heartbeat=250ms", "election-timeout=2s"]
SHARING_METRICS = ["rpc_bundled_messages_sent_total", "shared_log_record_total", "raft_heartbeats_saved_total"]


class QuickNodeSchedule(quick.QuickSchedule):
    def __init__(self, round_: Round, workloads: list[Workload], machines: NodeFaults) -> None:
        super().__init__(round_, workloads)
        self.machines = machines

    def inject_faults(self) -> None:
        self.kill_leader_machine()
        self.round.migrate(0, *sorted(set(self.cluster.owners())))
        self.round.kill_gateway(down_s=0.2)
        self.machines.clone(self.round.random("clone"))

    def kill_leader_machine(self) -> None:
        cluster = self.machines.cluster
        machine = cluster.controller_leader()
        with self.round.injecting("kill", f"{machine}, the controller leader"):
            cluster.kill(machine)
            self.await_condition(lambda: "the controllers have no leader" if cluster.controller_leader() is machine else None)
            self.await_steps()
            self.await_sharing()
            cluster.start(machine)
            self.machines.settle()

    def await_sharing(self) -> None:
        """Two machines lead three groups now, so one of them can use each of the host's shared mechanisms."""
        running = [machine.metrics for machine in self.machines.cluster.servers() if machine.process]

        def pending() -> str | None:
            unused = (name for name in SHARING_METRICS if not any(self.cluster.metric(address, name) for address in running))
            return next((f"{name} is 0 on every machine" for name in unused), None)

        self.await_condition(pending)
