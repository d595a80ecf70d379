"""A controller failover in the middle of each step of one repair.

All jobs are paused, and `shardctl node step` runs one step. Most steps would end within milliseconds, so the test drops
the replies of the group's replicas to the controller leader. The leader still sends its action, but cannot see the
result. The logs must then show that a leader of a later term ended the step.
"""
# The test runs one repair of the controllers and one of a data group. In each step, it kills the controller leader or,
# for the data group, may cut off its machine. Catch-up is held differently:
#
#   catch_up of a data group  --repair-rate is 1 MiB/s, and the leader fails while a part of the Raft snapshot is on the
#                             learner's disk
#   catch_up of the controllers
#                             the learner is stopped with SIGSTOP

from __future__ import annotations

import contextlib
import json
import os
import random
import signal
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from bulk import Bulk
from cluster import CONTROLLERS, PATIENCE_S, expect, holds_within
from keys import tag_of
from node_cluster import SHARDS, Machine

if TYPE_CHECKING:
    from node_faults import NodeFaults

STEPS = ["start", "add_learner", "catch_up", "promote", "remove", "done"]
BALLAST_MIB = 6
INCOMING = "snapshot/in-*/*"


class RepairFailover:
    def __init__(self, faults: NodeFaults, rng: random.Random, dead: Machine, of_controllers: bool) -> None:
        self.round, self.cluster, self.ctl, self.wait = faults.round, faults.cluster, faults.ctl, faults.wait
        self.rng = rng

        def planned() -> dict[str, Any] | None:
            return next((job for job in self.cluster.report()["jobs"] if job["from"] == dead.address and job["kind"] == "replace"
                         and (job["group"] == CONTROLLERS) == of_controllers), None)

        job = self.wait(planned, f"a repair of {'the controllers' if of_controllers else 'a data group'} is planned")
        self.id, self.group, self.target = job["id"], job["group"], self.cluster.at(job["to"])
        self.term = 0  # of the controllers, before the last failover
        self.learner = 0  # its process ID

    def run(self) -> None:
        # A controller repair has no spare voter, so its leader must come back before there can be another.
        cuts = [False] * 5 if self.group == CONTROLLERS else self.rng.sample([True, True, False, False, self.rng.random() < 0.5], 5)
        self.fail_over("start", cuts[0])
        self.await_end("start")
        with self.slow_copy(), self.learner_paused():  # it must not catch up before that step
            self.fail_over("add_learner", cuts[1])
            self.await_end("add_learner")
            self.fail_over("catch_up", cuts[2])
        self.await_end("catch_up")
        for step, cut in zip(("promote", "remove"), cuts[3:]):
            self.fail_over(step, cut)
            self.await_end(step)

    @contextlib.contextmanager
    def learner_paused(self) -> Iterator[None]:
        self.learner = self.target.replicas()[self.group]
        os.kill(self.learner, signal.SIGSTOP)
        yield
        os.kill(self.learner, signal.SIGCONT)

    @contextlib.contextmanager
    def slow_copy(self) -> Iterator[None]:
        """Makes the group's Raft snapshot take several seconds."""
        if self.group == CONTROLLERS:  # they send their short log instead
            yield
            return
        rate = self.cluster.report()["settings"]["repair_bytes_per_s"]
        self.ctl.until_done("node", "set", "--repair-rate=1MiB/s")
        db, tag = self.round.workloads[Bulk.name].db, tag_of(self.cluster.owners().index(self.group), SHARDS)
        keys = [f"volume/{{{tag}}}repair/{number}" for number in range(BALLAST_MIB)]
        for key in keys:
            db.put(key, self.rng.randbytes(1 << 20), timeout=PATIENCE_S)
        yield
        self.ctl.until_done("node", "set", f"--repair-rate={rate}B/s")
        for key in keys:
            db.delete(key, timeout=PATIENCE_S)

    def is_copying(self) -> bool:
        return any(any(path.glob(INCOMING)) for path in self.target.replica_dirs(self.group))

    def has_begun(self, step: str, membership_changes: int) -> bool:
        """Whether the step has had an effect."""
        if step == "start":
            return self.group in self.target.replicas()
        self.cluster.read_logs()
        return step == "catch_up" or self.cluster.group_events[self.group, "raft.members"] > membership_changes

    def expect_running(self, step: str, *flags: str) -> None:
        jobs = json.loads(self.ctl.until_done("node", "list", "--json", *flags).out)["jobs"]
        expect(any((job["id"], job["step"], job["paused"]) == (self.id, step, False) for job in jobs),
               f"job {self.id} is not running its step {step}: {jobs}")

    @contextlib.contextmanager
    def blinded(self, leader: Machine, replicas: list[dict[str, Any]], step: str) -> Iterator[None]:
        if step == "catch_up":  # the learner holds it up
            replicas = []
        elif self.group == CONTROLLERS:  # the leader needs the other controllers to commit
            replicas = [replica for replica in replicas
                        if replica["node"] == (self.target if step == "start" else leader).address]
        live = {machine.address: machine for machine in self.cluster.servers()}
        with contextlib.ExitStack() as stack:
            for replica in replicas:
                if replica["node"] in live:
                    port = int(replica["address"].partition(":")[2])
                    stack.enter_context(self.cluster.network.muted(live[replica["node"]].namespace, port, leader.namespace))
            yield

    def fail_over(self, step: str, cut: bool) -> None:
        def groups_with_leaders() -> dict[int, list[dict[str, Any]]] | None:
            groups = {group["id"]: group["replicas"] for group in self.cluster.report()["groups"]}
            led = all(any(replica["role"] == "leader" for replica in groups[number]) for number in (CONTROLLERS, self.group))
            return groups if led else None

        groups = self.wait(groups_with_leaders, f"the controllers and group {self.group} have leaders")
        leader = self.cluster.controller_leader()
        term = self.term = leader.led_term
        # The node on the leader's machine may be unable to reach it.
        direct = "--controllers=" + ",".join(replica["address"] for replica in groups[CONTROLLERS] if replica["node"] == leader.address)
        changes = self.cluster.group_events[self.group, "raft.members"]
        with self.blinded(leader, groups[self.group], step), contextlib.ExitStack() as partition:
            self.ctl.until_done("node", "step", self.id, direct)
            copies = step == "catch_up" and self.group != CONTROLLERS
            if copies:
                os.kill(self.learner, signal.SIGCONT)
                self.wait(self.is_copying, f"{self.target} receives a Raft snapshot")
            # The leader acts only on a fresh view, so it may not act at all.
            begun = holds_within(lambda: self.has_begun(step, changes), 1.5)
            self.expect_running(step, direct)
            self.round.note(f"repair-failover: {'cuts off' if cut else 'kills'} the controller leader on {leader} in step {step} "
                            f"of group {self.group}, {'after' if begun else 'before'} its effect", show=True)
            expect(not copies or self.is_copying(), f"the copy to {self.target} has ended before the failover")
            if cut:
                partition.enter_context(self.cluster.network.isolated([leader.namespace]))
                self.await_leader(term)
            else:
                leader.expected_exits[CONTROLLERS] += 1
                leader.signal_replica(CONTROLLERS, signal.SIGKILL)
        self.await_leader(term)

    def await_leader(self, after_term: int) -> None:
        self.wait(lambda: self.cluster.controller_leader().led_term > after_term, "the controllers elect a leader")

    def await_end(self, step: str) -> None:
        def ending_term() -> int | None:
            self.cluster.read_logs()
            expect((self.id, "canceled") not in self.cluster.step_terms, f"job {self.id} was canceled in its step {step}")
            return self.cluster.step_terms.get((self.id, STEPS[STEPS.index(step) + 1]))

        term = self.wait(ending_term, f"job {self.id} ends its step {step}")
        expect(term > self.term, f"job {self.id} ended its step {step} in term {term}, before the failover")
        self.round.count(f"failover in {step}")
