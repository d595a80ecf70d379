"""The quick run: all workloads under a fixed sequence of faults, with a verdict that does not depend on speed.

Each phase ends on a condition or on a count of checked steps. The only time limits are hang guards. Workloads that run
shardctl commands complete one checked step each, which starts with the faults. The others run all the time.
"""
# --quick runs all workloads on two groups over loopback, with a fixed seed. It kills a leader, migrates a shard, kills a
# Redis and an etcd gateway, pauses a leader, kills the controller leader and migrates another shard. Only the kill of its
# gateway may fail a Redis command.
#
# Expiry, permissions and storage quotas need only take effect eventually, and commands may fail before they succeed.
# Point-in-time recovery must be consistent and include every write acknowledged before an earlier consistent point. Other
# runs check the printed times to 10 ms.

from __future__ import annotations

import contextlib
import signal
import time
from collections.abc import Callable, Iterator

from backups import Backups, PointInTime
from bank import Bank
from bulk import Bulk
from cluster import CONTROLLERS, Group, Server, Violation, expect
from faults import Faults
from interactive import Interactive
from keys import SHARD_COUNT
from ranges import Ranges
from readers import Exports, Jobs
from registers import Appends, Registers
from tenant_jobs import TenantJobs
from ttl import Ttls
from watches import Watches
from workload import Round, Workload, now

SEED = 1
SEED_ROWS = 2000
FAULTS = ["kill", "migration", "pause", "gateway-kill"]
HANG_S = 300
SINGLE_STEP = (Backups, PointInTime, Exports, Jobs, TenantJobs)
WRITERS = (Registers, Appends, Bank, Interactive, Ttls, Watches)
STEPS_PER_PHASE = 10  # of each of the WRITERS
REST = 10  # the pause of a resting workload, in lengths of its last step


def prepare(round_: Round) -> None:
    """Loads the seed rows and adds the second group."""
    bulk = round_.workloads[Bulk.name]
    assert isinstance(bulk, Bulk)
    bulk.load_seed_rows(SEED_ROWS)
    round_.cluster.join(round_.cluster.start_group(buffer_mib=1))


def loop(workload: Workload, thread: int) -> None:
    """While the round is resting, a workload that has made all of its checks slows down, except for the WRITERS."""
    round_, single_step = workload.round, isinstance(workload, SINGLE_STEP)
    rng = round_.random(f"{workload.name} {thread}")
    if single_step:
        round_.faults_began.wait()
    while not round_.aborted.is_set() and not round_.ending.is_set():
        began = now()
        if workload.attempt(rng, thread) and single_step:
            return
        if round_.resting.is_set() and workload.is_covered() and not isinstance(workload, WRITERS):
            round_.ending.wait(REST * (now() - began))
        round_.ending.wait(rng.uniform(0, 2 * min(2 * workload.pause_s, 1)))


def steps_of(workload: Workload) -> int:
    """A contended interactive transaction takes about as many round trips as five steps of another writer."""
    return 5 * workload.commits if isinstance(workload, Interactive) else workload.progress


class QuickSchedule:
    def __init__(self, round_: Round, workloads: list[Workload]) -> None:
        self.round = round_
        self.cluster = round_.cluster
        self.workloads = workloads

    def inject_faults(self) -> None:
        raise NotImplementedError

    def run(self) -> None:
        self.await_steps(3 * STEPS_PER_PHASE)
        with self.round.disturbance():
            self.round.faults_began.set()
            self.inject_faults()
        self.await_steps()
        self.round.resting.set()  # leaves the CPU to the restores and jobs that are still running
        self.await_workloads("has not made all of its checks", Workload, lambda workload: workload.is_covered())

    def await_condition(self, pending: Callable[[], str | None]) -> None:
        """Waits until `pending` no longer names something to wait for."""
        deadline = now() + HANG_S
        while (reason := pending()) is not None:
            expect(now() < deadline, f"after {HANG_S} s, {reason}")
            if self.round.aborted.is_set() or self.round.failures:
                raise Violation("the round has failed")
            time.sleep(0.1)

    def await_workloads(self, problem: str, kinds: type | tuple[type, ...], done: Callable[[Workload], bool]) -> None:
        self.await_condition(lambda: next((f"{workload.name} {problem}; its last error was {workload.last_error!r}"
                                           for workload in self.workloads
                                           if isinstance(workload, kinds) and not done(workload)), None))

    def await_steps(self, count: int = STEPS_PER_PHASE) -> None:
        goals = {workload.name: steps_of(workload) + count for workload in self.workloads}
        self.await_workloads("makes no progress", WRITERS, lambda workload: steps_of(workload) >= goals[workload.name])


class QuickManualSchedule(QuickSchedule):
    def __init__(self, round_: Round, workloads: list[Workload]) -> None:
        super().__init__(round_, workloads)
        self.faults = Faults(round_)

    def inject_faults(self) -> None:
        first, second = self.cluster.data_groups()
        if now() < self.round.upgraded_since:
            self.upgrade(first, second)
        with self.leader_killed(first):
            self.await_steps()
        self.round.migrate(0, first.id, second.id)
        self.round.kill_gateway(down_s=0.2)
        with self.leader_paused(second):
            self.await_steps()
        with self.leader_killed(self.cluster.groups[CONTROLLERS]):
            self.round.migrate(SHARD_COUNT - 2, first.id, second.id)
        if isinstance(ranges := self.round.workloads.get(Ranges.name), Ranges):
            ranges.fail_each_step(lambda group: self.leader_killed(self.cluster.groups[group]))

    def upgrade(self, first: Group, second: Group) -> None:
        """A shard migrates while the two groups run different releases."""
        for group in (first, self.cluster.groups[CONTROLLERS], second):
            with self.faults.injecting("upgrade", f"group {group.name}"):
                self.faults.restart(group, self.cluster.bin_dir)
            if group is first:
                self.round.migrate(1, first.id, second.id)
        self.cluster.server_bin_dir = self.cluster.bin_dir
        self.round.finalize_upgrade()

    def await_leader(self, group: Group, other_than: Server | None = None) -> Server:
        leader = None

        def pending() -> str | None:
            nonlocal leader
            leader = self.cluster.leader(group)
            return f"group {group.name} has elected no leader" if leader in (None, other_than) else None

        self.await_condition(pending)
        assert leader is not None
        return leader

    @contextlib.contextmanager
    def leader_killed(self, group: Group) -> Iterator[None]:
        leader = self.await_leader(group)
        with self.faults.injecting("kill", f"{leader}, the leader of group {group.name}"):
            self.cluster.stop(leader, signal.SIGKILL)
            self.await_leader(group, other_than=leader)
            yield
            self.cluster.start(leader)
            self.cluster.await_healthy(leader)

    @contextlib.contextmanager
    def leader_paused(self, group: Group) -> Iterator[None]:
        """The old leader resumes after its successor has served writes, and must not serve stale reads."""
        leader = self.await_leader(group)
        with self.faults.injecting("pause", f"{leader}, the leader of group {group.name}"), self.cluster.paused([leader]):
            self.await_leader(group, other_than=leader)
            yield
        self.cluster.await_healthy(leader)
