"""The order of faults in a round: every selected fault once, then whatever the overlap matrix lacks most."""
from __future__ import annotations

import contextlib
import itertools
import threading

import scenarios
from faults import Faults
from workload import Round, now

# Ordered so that the cluster has enough groups for each step.
TOUR = [["unwatched-join"], ["join", "pause"], ["txn-migration"], ["lull"], ["group-crash"], ["no-owner"],
        ["kill", "migration", "gateway-kill"], ["wipe", "partition"], ["blocked-log", "stuck-apply"],
        ["rolling-restart", "leave", "gateway-kill"], ["sst-migration"], ["ca-rotation"]]


class Schedule:
    def __init__(self, round_: Round, selected: list[str]) -> None:
        self.round = round_
        self.selected = selected
        self.rng = round_.random("schedule")
        self.faults = Faults(round_)
        self.scenarios = scenarios.Scenarios(self.faults)
        self.episodes = 0

    def is_possible(self, name: str) -> bool:
        check = self.scenarios.is_possible if name in scenarios.NAMES else self.faults.is_possible
        return name in self.selected and check(name)

    def run(self, seconds: float) -> None:
        deadline = now() + seconds
        if now() < self.round.upgraded_since:
            self.upgrade()
        for names in TOUR:
            if "txn-migration" in names and "txn-migration" in self.selected:
                self.grow_to(3)
            if {"sst-migration", "group-crash"} & set(names) & set(self.selected):
                self.grow_to(2)
            self.episode(names)
        while now() < deadline and not self.round.aborted.is_set():
            self.episode(self.choose())

    def grow_to(self, groups: int) -> None:
        while len(self.faults.members) < groups and not self.round.aborted.is_set():
            with self.round.disturbance():
                self.faults.join(self.rng)

    def choose(self) -> list[str]:
        possible = [name for name in self.selected if self.is_possible(name)]
        plain = [name for name in possible if name not in scenarios.NAMES]
        candidates = [[name] for name in possible] + [list(pair) for pair in itertools.combinations(plain, 2)]
        if not candidates:
            return []
        missing = self.round.matrix.missing()
        running = set(self.round.workloads)

        def weight(names: list[str]) -> int:
            gain = sum(bool(set(pair) & set(names)) and set(pair) <= running | set(names) for pair in missing)
            return (3 if names[0] in scenarios.NAMES else 1) + 20 * min(gain, 2) + 200 * (sorted(names) in missing)

        return self.rng.choices(candidates, [weight(names) for names in candidates])[0]

    def episode(self, names: list[str]) -> None:
        """Runs the faults at the same time, then lets the cluster rest for a moment."""
        if self.round.aborted.is_set():
            return
        self.episodes += 1
        names = [name for name in names if self.is_possible(name)]
        threads = [threading.Thread(target=self.inject, args=(name,), daemon=True) for name in names]
        with self.round.disturbance() if names else contextlib.nullcontext():
            for thread in threads:
                thread.start()
            for thread in threads:
                thread.join()
            self.faults.remove_departed()
        # An occasional long rest lets the oracles apply their fault-free bounds.
        self.round.aborted.wait(25 if self.episodes % 25 == 0 else self.rng.uniform(0.3, 1.5))

    def inject(self, name: str) -> None:
        owner = self.scenarios if name in scenarios.NAMES else self.faults
        with self.round.reporting(name):
            getattr(owner, name.replace("-", "_"))(self.round.random(f"{name} {self.episodes}"))

    def upgrade(self) -> None:
        """Replaces the old binaries one server at a time, with faults between the groups. One group rolls back once."""
        cluster = self.round.cluster
        self.grow_to(3)
        self.episode(["kill", "migration"])
        groups = self.rng.sample(list(cluster.groups.values()), len(cluster.groups))
        steps = [(group, cluster.bin_dir) for group in groups]
        steps[2:2] = [(groups[0], cluster.server_bin_dir), (groups[0], cluster.bin_dir)]
        for group, bin_dir in steps:
            detail = f"group {group.name}" + ("" if bin_dir == cluster.bin_dir else " rolls back")
            with self.round.disturbance(), self.faults.injecting("upgrade", detail), group.claim:
                self.faults.restart(group, bin_dir)
            self.episode(["migration", self.rng.choice(["kill", "pause", "partition", "wipe"])])
        cluster.server_bin_dir = cluster.bin_dir
        self.episode(["migration", "kill"])
        with self.round.disturbance():
            self.round.finalize_upgrade()
