"""A fault on nodes: the machine that runs the scheduled backups is cut off or dies, and a machine is cloned."""
from __future__ import annotations

import random
import shutil
from typing import TYPE_CHECKING, Any

from backups import check_point
from cluster import expect
from journal_faults import now_ms

if TYPE_CHECKING:
    from node_faults import NodeFaults

NAME = "scheduled-backups"


def run(faults: NodeFaults, rng: random.Random) -> None:
    cluster = faults.cluster
    place = faults.round.directory.resolve() / f"{NAME}-{faults.round.counts[NAME]}"
    points: list[int] = []

    def await_new(field: str, since_ms: int) -> dict[str, Any]:
        state = faults.wait(lambda: (found := cluster.report()["backups"])[field] > since_ms and found["node"] and found,
                            lambda: f"a new {field} in {cluster.report()['backups']}")
        points.append(state["restorable_at_ms"])
        return state

    with faults.round.injecting(NAME, str(place)):
        faults.ctl.until_done("backup", "schedule", place, "--every=15s", "--keep-within=1d", "--rate=none")
        machine = cluster.at(await_new("verified_at_ms", 0)["node"])
        with cluster.network.isolated([machine.namespace]):
            faults.wait(lambda: cluster.report()["backups"]["node"] != machine.address, f"{machine} loses the backups")
            machine = cluster.at(await_new("restorable_at_ms", now_ms())["node"])
        faults.settle()
        cluster.kill(machine)
        await_new("restorable_at_ms", now_ms())
        cluster.start(machine)
        faults.settle()
    faults.clone(rng)
    await_new("restorable_at_ms", now_ms())
    faults.ctl.until_done("backup", "schedule", "off")
    faults.wait(lambda: "backup-runner" not in faults.ctl.until_done("user", "list").out, "the runner exits")

    def check() -> None:
        expect(all(points), f"the restorable point was withdrawn: {points}")
        for point_ms in points[1:]:
            check_point(faults.round, place, point_ms)
        shutil.rmtree(place)

    faults.round.check_later(NAME, check)
