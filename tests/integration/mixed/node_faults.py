"""Faults of whole machines in a cluster of nodes. They run one at a time, and each ends with a settled cluster."""
# All faults on nodes, including those of other modules:
#
#   revert-to-alone     a machine is reverted to before the others joined; it must stop serving
#   clone               a copy of a machine runs beside it, and then while it is off; status must name the copy, which
#                       must not count
#   revert              a machine loses power and starts from an older image of its disk; it must notice and repair its
#                       loss
#   scheduled-backups   their runner fails
#   journal-faults      a journal is recorded through slow clocks, a large Redis commit, a stopped follower and a group's
#                       crash, which pauses TTLs
#   full-disk, slow-disk, no-incoming, no-outgoing, wrong-clock
#                       one of four machines must become unfit, lose its leaders and replicas, and get none back; a
#                       client's calls must all succeed
#   add-machine         the cluster grows to five machines, which creates a group
#   gateway-kill        a Redis gateway is killed during a command
#   replication-factor  the factor rises to five and returns to three
#   lost-controllers, lost-majority
#                       optional: node recover
#   greedy-client       optional: one user floods with uploads and canceled calls, reads no replies and must not see others'
#                       scripts, another sends costly batches, and callers without credentials flood the ports, during a drain
#   lost-machines       optional: two of three machines are given up, and return
#   kill, migration, rest
#                       optional, for --check-growth: the last machine loses power, a shard moves, or nothing happens for a
#                       while; the other machines' processes keep running
#   repair-failover     the controller leader's machine is destroyed; the controllers fail over in each step of two
#                       repairs
#   isolate             a machine is partitioned until its replicas are replaced; it must then delete them and receive new
#                       ones
#   drain               a machine is drained and restarted
#   swap-addresses      two machines restart with each other's address
#   rotate-ca           the built-in CA is rotated while a machine is off
#   destroy             a machine loses its processes and disk; after the repair, so does the controller leader's
#   remove-machine      the cluster shrinks to three machines, which retires a group
#
# After each fault, every group must have its voters on distinct live machines, and no machine may store another replica.
# The round also fails if a replica exits by itself, or if a group has a second instance ID. At the end, the gateways,
# workers and nodes must shut down gracefully.

from __future__ import annotations

import contextlib
import math
import random
import shutil
import time
from collections.abc import Callable
from typing import Any, TypeVar

import address_faults
import builtin_ca
import greedy_client
import half_broken
import health_promise
import journal_faults
import lost_majority
import node_upgrade
import scheduled_backups
import support_bundle
from bulk import Bulk
from cluster import CONTROLLERS, PATIENCE_S, Violation, expect
from node_cluster import MACHINES_MAX, MACHINES_MIN, SHARDS, Machine, NodeCluster
from node_layout import group_of
from repair_failover import RepairFailover
from workload import SLOW_STEP_S, Round, now

# In the order of a round's first pass, which needs the fewest additional machines.
NAMES = ["revert-to-alone", "clone", "revert", "journal-faults", *half_broken.NAMES, "add-machine", "gateway-kill", "replication-factor",
         "repair-failover", "scheduled-backups", "isolate", "drain", "swap-addresses", "destroy", "remove-machine", "rotate-ca"]
SEED_ROWS = 5000
REST_S = 40
OPTIONAL = [*lost_majority.NAMES, "greedy-client", "kill", "migration", "rest"]  # only if --faults names them
T = TypeVar("T")


def prepare(round_: Round, seed_rows: int) -> None:
    bulk = round_.workloads[Bulk.name]
    assert isinstance(bulk, Bulk)
    bulk.load_seed_rows(seed_rows)


def data_groups(report: dict[str, Any]) -> set[int]:
    return {group["id"] for group in report["groups"]} - {CONTROLLERS}


class NodeFaults:
    def __init__(self, round_: Round) -> None:
        assert isinstance(round_.cluster, NodeCluster)
        self.round = round_
        self.cluster = round_.cluster
        self.ctl = round_.cluster.ctl
        self.copies = 3

    def run(self, names: list[str], seconds: float) -> None:
        deadline, rng = now() + seconds, self.round.random("schedule")
        self.settle()
        if now() < self.round.upgraded_since:
            node_upgrade.run(self, rng)
        pending = [name for name in NAMES + OPTIONAL if name in names]
        with health_promise.checked(self.round):
            while not self.round.aborted.wait(rng.uniform(0.3, 1.5)) and (pending or now() < deadline):
                if names:
                    self.inject(pending.pop(0) if pending else rng.choice(names), random.Random(rng.random()))

    def inject(self, name: str, rng: random.Random) -> None:
        with contextlib.nullcontext() if name == "rest" else self.round.disturbance():
            if name in half_broken.NAMES:
                half_broken.run(self, rng, name)
            elif name in lost_majority.NAMES:
                lost_majority.run(self, rng, name)
            else:
                getattr(self, name.replace("-", "_"))(rng)

    def gateway_kill(self, rng: random.Random) -> None:
        self.round.kill_gateway(rng.uniform(0.2, 1.5))

    def greedy_client(self, rng: random.Random) -> None:
        greedy_client.run(self, rng)

    # ---- checks

    def wait(self, condition: Callable[[], T | None], what: str | Callable[[], str]) -> T:
        began = now()
        while not (result := condition()):
            expect(not self.round.aborted.is_set(), "the round has failed")
            if now() > began + PATIENCE_S:
                raise Violation(f"not within {PATIENCE_S} s: {what() if callable(what) else what}\n"
                                f"{self.ctl('status').out}{self.ctl('node', 'jobs', '--history').out}")
            time.sleep(0.2)
        if now() > began + SLOW_STEP_S:
            self.round.note(f"waited {now() - began:.0f} s: {what() if callable(what) else what}\n"
                            f"{self.ctl('node', 'jobs', '--history').out}", show=True)
        return result

    def flaw_of(self, report: dict[str, Any]) -> str | None:
        """Why the cluster is not in its final state."""
        machines = {machine.address: machine for machine in self.cluster.servers()}
        up = {node["name"] for node in report["nodes"] if node["state"] == "up" and node["mode"] == "active"}
        if not report["settled"] or report["health"] != "healthy" or up != set(machines):
            return f"the cluster is {report['health']}, settled is {report['settled']}, and {sorted(up)} are up"
        for group in report["groups"]:
            voters = {replica["node"] for replica in group["replicas"] if replica["role"] in ("leader", "voter") and replica["up"]}
            if not len(voters & up) == len(group["replicas"]) == self.copies:
                return f"group {group['id']} has the replicas {group['replicas']}"
        for machine in machines.values():
            if misplaced := machine.misplaced_replicas(report, with_trash=True):
                return f"the disk of {machine} and the report differ in the replicas {sorted(misplaced)}"
        return None

    def settle(self) -> dict[str, Any]:
        """Waits until every group is on distinct live machines, and no machine stores anything else."""
        report: dict[str, Any] = {}

        def is_final() -> bool:
            report.update(self.cluster.report())
            return self.flaw_of(report) is None

        self.wait(is_final, lambda: f"a settled cluster: {self.flaw_of(report)}")
        self.cluster.read_logs()
        status = self.ctl.json("status")
        for group in [{"id": CONTROLLERS, "replicas": status["controllers"]}, *status["groups"]]:
            for replica in group["replicas"]:
                if "foundation" in replica:
                    self.cluster.check_instance_id(group["id"], replica["foundation"], replica["address"])
        unknown = {group["id"] for group in report["groups"]} - set(self.cluster.instance_ids)
        expect(not unknown, f"the groups {unknown} have no instance ID")
        return report

    def expect_job(self, since: dict[str, Any], report: dict[str, Any], **wanted: object) -> None:
        """A job with these fields was completed between the two reports."""
        known = {job["id"] for job in since["history"]}
        jobs = [job for job in report["history"] if job["id"] not in known]
        expect(any(job["step"] == "done" and wanted.items() <= job.items() for job in jobs), f"no job with {wanted} in {jobs}")

    def expect_replaced(self, machine: Machine, since: dict[str, Any], report: dict[str, Any]) -> None:
        for group in since["groups"]:
            if any(replica["node"] == machine.address for replica in group["replicas"]):
                self.expect_job(since, report, group=group["id"], reason="node_dead", **{"from": machine.address})

    # ---- helpers

    def node(self, machine: Machine) -> dict[str, Any]:
        return next((node for node in self.cluster.report()["nodes"] if node["name"] == machine.address), {})

    def await_death(self, machine: Machine) -> None:
        """The waiting time is short only meanwhile, so that a slow test machine rarely causes other repairs."""
        self.ctl.until_done("node", "set", "--repair-after=4s")
        self.wait(lambda: self.node(machine)["state"] == "dead", f"{machine} is declared dead")
        self.ctl.until_done("node", "set", "--repair-after=5m")

    def remove(self, address: str) -> None:
        self.round.group_left_at = math.inf
        self.ctl.until_done("node", "remove", address, f"--wait-timeout={PATIENCE_S}s", done_if="there is no node")
        self.round.group_left_at = now()

    def destroy_and_repair(self, machine: Machine, once_dead: Callable[[], None] = lambda: None) -> None:
        """The machine's address drops all packets until the repair has ended. The operator then removes the node."""
        before = self.cluster.report()
        with self.cluster.network.muted(machine.namespace):
            self.cluster.destroy(machine)
            self.await_death(machine)
            once_dead()
            self.expect_replaced(machine, before, self.settle())
        self.remove(machine.address)
        self.settle()

    def grow_to(self, count: int) -> None:
        if (missing := count - len(self.cluster.machines)) <= 0:
            return
        with self.round.injecting("add-machine", f"from {count - missing} to {count} machines"):
            before = self.cluster.report()
            added = [self.cluster.add().address for _ in range(missing)]

            def are_used() -> bool:
                return set(added) <= {node["name"] for node in self.cluster.report()["nodes"] if node["replicas"] > 0}

            self.wait(are_used, f"{added} receive replicas")
            report = self.settle()
            if len(data_groups(before)) == MACHINES_MIN:
                self.expect_job(before, report, kind="create")

    # ---- faults

    def kill(self, rng: random.Random) -> None:
        machine = self.cluster.machines[-1]
        with self.round.injecting("kill", str(machine)):
            self.cluster.kill(machine)
            time.sleep(rng.uniform(1, 8))
            self.cluster.start(machine)
            self.ctl.until_done("node", "wait", f"--wait-timeout={PATIENCE_S}s")
            self.settle()

    def migration(self, rng: random.Random) -> None:
        groups = sorted(data_groups(self.cluster.report()))
        self.round.migrate(rng.randrange(SHARDS), *rng.sample(groups, len(groups)))

    def rest(self, _rng: random.Random) -> None:
        """Lets long backups finish, and the workloads apply their fault-free bounds."""
        with self.round.injecting("rest", f"{REST_S} s"):
            self.round.aborted.wait(REST_S)

    def add_machine(self, rng: random.Random) -> None:
        if len(self.cluster.machines) == MACHINES_MAX:
            self.remove_machine(rng)
        self.grow_to(MACHINES_MAX)

    def remove_machine(self, rng: random.Random) -> None:
        """Shrinks the cluster to its smallest size, which retires a group."""
        self.grow_to(MACHINES_MIN + 1)
        before = self.cluster.report()
        while len(self.cluster.machines) > MACHINES_MIN:
            machine = rng.choice(self.cluster.machines)
            with self.round.injecting("remove-machine", str(machine)):
                self.remove(machine.address)
                expect(not self.node(machine), f"{machine} is still listed after its removal")
                self.cluster.stop(machine)
                self.cluster.destroy(machine)
                report = self.settle()
        self.expect_job(before, report, kind="retire")

    def destroy(self, rng: random.Random) -> None:
        for has_leader in (False, True):
            self.grow_to(MACHINES_MAX)
            leader = self.cluster.controller_leader()
            machine = leader if has_leader else rng.choice([other for other in self.cluster.machines if other is not leader])
            with self.round.injecting("destroy", f"{machine}, the controller leader" if has_leader else str(machine)):
                self.destroy_and_repair(machine)

    def repair_failover(self, rng: random.Random) -> None:
        self.grow_to(MACHINES_MAX)
        machine = self.cluster.controller_leader()

        def step_through_repairs() -> None:
            for of_controllers in (True, False):
                RepairFailover(self, rng, machine, of_controllers).run()
            self.ctl.until_done("node", "resume")

        with self.round.injecting("repair-failover", f"destroys {machine}, the controller leader"):
            self.ctl.until_done("node", "pause")
            self.destroy_and_repair(machine, step_through_repairs)

    def isolate(self, rng: random.Random) -> None:
        """Clients still reach the machine, and its replicas still run after they have been replaced."""
        self.grow_to(MACHINES_MIN + 1)
        machine, before = rng.choice(self.cluster.machines), self.cluster.report()
        stale = set(machine.stored())

        def is_replaced() -> bool:
            return all(replica["node"] != machine.address for group in self.cluster.report()["groups"] for replica in group["replicas"])

        with self.round.injecting("isolate", str(machine)):
            with self.cluster.network.isolated([machine.namespace]):
                self.await_death(machine)
                self.wait(is_replaced, f"the replicas of {machine} are replaced")
                self.expect_replaced(machine, before, self.cluster.report())
                expect(stale <= set(machine.stored()), f"{machine} has deleted replicas while it was isolated")
            self.wait(lambda: self.node(machine)["replicas"] > 0, f"{machine} receives replicas again")
            self.settle()
            expect(stale.isdisjoint(machine.stored()), f"{machine} keeps replicas that were replaced")

    def drain(self, rng: random.Random) -> None:
        leading = [node["name"] for node in self.cluster.report()["nodes"] if node["leaders"] > 0]
        machine = self.cluster.at(rng.choice(leading)) if leading else self.cluster.controller_leader()
        with self.round.injecting("drain", str(machine)):
            self.ctl.until_done("node", "drain", machine.address)
            node, stored = self.node(machine), set(machine.stored())
            expect(node["mode"] == "drained", f"after a drain, {machine} is {node}")
            self.cluster.stop(machine)
            support_bundle.check(self.cluster, machine)
            self.cluster.start(machine)
            self.settle()
            expect(stored <= set(machine.stored()), f"{machine} has lost replicas in a restart")

    def swap_addresses(self, rng: random.Random) -> None:
        address_faults.swap(self, rng)

    def clone(self, rng: random.Random) -> None:
        """A copy of a machine runs beside it, and then while it is off."""
        machine = rng.choice([self.cluster.controller_leader(), rng.choice(self.cluster.machines)])
        network = self.cluster.network

        def is_named() -> bool:
            reasons = "\n".join(self.ctl.json("status")["reasons"])
            source = network.ip(copy.namespace)
            return f"at {source}, claims to be node {machine.address}" in reasons and f"second process, at {source}:" in reasons

        def is_missing() -> bool:
            replicas = [replica for group in self.cluster.report()["groups"] for replica in group["replicas"]]
            return self.node(machine)["state"] != "up" and not any(item["up"] for item in replicas if item["node"] == machine.address)

        with self.round.injecting("clone", str(machine)):
            copy = self.cluster.take_image(machine)
            with network.aliased(copy.namespace, of=machine.namespace):
                try:
                    self.cluster.start(copy)
                    self.wait(is_named, f"the copy of {machine} is named")
                    self.cluster.stop(machine)
                    self.wait(lambda: is_missing() and is_named(), f"the copy does not count as {machine}")
                finally:
                    copy.kill()
            shutil.rmtree(copy.data)
            self.cluster.start(machine)
            self.settle()

    def revert(self, rng: random.Random) -> None:
        """A machine loses power, and starts from an image of its disk that is a few seconds old."""
        machine = rng.choice([self.cluster.controller_leader(), rng.choice(self.cluster.machines)])

        def count(event: str) -> int:
            self.cluster.read_logs()
            return sum(number for (_, name), number in self.cluster.group_events.copy().items() if name == event)

        def matches() -> dict[int, dict[str, int]]:
            """For each data group, the last entry that each host has acknowledged."""
            return {group: {member["address"].split(":")[0]: member.get("match") or 0
                            for member in self.ctl.json("member", "list", group)} for group in set(self.cluster.owners())}

        def has_new_entries() -> bool:
            for number in range(16):
                self.ctl.until_done("put", f"revert/{number}", "")
            return any(hosts.get(machine.address.split(":")[0], 0) > max(before[group].values()) + 16
                       for group, hosts in matches().items() if group in before)

        with self.round.injecting("revert", str(machine)):
            image = self.cluster.take_image(machine)
            self.settle()
            before = matches()  # the cluster can look settled before the restarted machine has stored anything
            self.wait(has_new_entries, f"{machine} acknowledges entries that its image lacks")
            lost, restored = count("replica.lost_entries"), count("replica.entries_restored")
            self.cluster.revert(machine, image)
            self.wait(lambda: count("replica.entries_restored") - restored >= count("replica.lost_entries") - lost > 0,
                      f"{machine} notices and repairs its loss")
            self.settle()

    def revert_to_alone(self, rng: random.Random) -> None:
        """The first machine starts from an image of the time when it was the only one. Clients know its address."""
        machine, image, self.cluster.lone_image = self.cluster.machines[0], self.cluster.lone_image, None
        if image is None:  # once per round, because later faults move the machine's replicas away
            return
        groups = [group_of(path) for path in image.stored()]
        (rng.choice(image.stored()) / "vouchers").unlink()  # as on a disk from before 0.4.0
        with self.round.injecting("revert-to-alone", str(machine)):
            self.cluster.revert(machine, image)
            self.wait(lambda: all(self.cluster.group_events[group, "replica.split"] for group in groups),
                      f"the groups {groups} stop on {machine}")
            self.wait(lambda: "has diverged" in self.ctl("status").out, f"status names {machine}")
            self.cluster.replace_disk(machine)
            self.settle()

    def journal_faults(self, rng: random.Random) -> None:
        journal_faults.run(self, rng)

    def rotate_ca(self, rng: random.Random) -> None:
        builtin_ca.rotate(self, rng)

    def scheduled_backups(self, rng: random.Random) -> None:
        scheduled_backups.run(self, rng)

    def replication_factor(self, _rng: random.Random) -> None:
        self.grow_to(5)
        for self.copies in (5, 3):
            with self.round.injecting("replication-factor", str(self.copies)):
                self.ctl.until_done("node", "set", f"--replicas={self.copies}")
                self.settle()
