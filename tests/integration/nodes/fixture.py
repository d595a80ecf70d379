"""What the tests of nodes share. Each test file is run as: FILE BUILD_DIR [unittest arguments]"""
from __future__ import annotations

import sys
import unittest
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "support" / "python"))
from checks import keywords, run_tests
from nodes import Nodes, wait_for

BUILD = sys.argv[1]
ROWS = {f"row/{number}": f"{number:0100}" for number in range(2000)}


class NodesTest(unittest.TestCase):
    def cluster(self, *flags: str) -> Nodes:
        return Nodes(BUILD, *flags)

    def assert_fails(self, done, code: int, *words: str) -> None:
        self.assertEqual(done.returncode, code, done.stderr)
        self.assertRegex(done.stderr, keywords(*words))

    def put_rows(self, cluster: Nodes, controllers: str | None = None, **options) -> None:
        with cluster.connect(controllers, **options) as db:
            db.put_many(ROWS)

    def assert_rows(self, cluster: Nodes, controllers: str | None = None, **options) -> None:
        with cluster.connect(controllers, **options) as db:
            self.assertEqual([str(row) for row in db.get_many(ROWS)], list(ROWS.values()))

    def assert_placed(self, cluster: Nodes, copies: int, up: int) -> dict:
        """Waits for the cluster to settle. Every group then has its voters, and no disk has anything else."""
        report = cluster.settle(up)
        live = {node["name"] for node in report["nodes"] if node["state"] == "up"}
        for group in report["groups"]:
            nodes = {replica["node"] for replica in group["replicas"] if replica["role"] in ("leader", "voter")}
            wanted = copies if group["id"] != 0 else min(max(copies, 3), up)
            self.assertEqual((len(nodes & live), len(group["replicas"])), (wanted, wanted), group)
        for name in live:
            wait_for(lambda name=name: not cluster.at(name).misplaced_replicas(report), f"{name} stores only its replicas")
        return report

    def assert_balanced(self, cluster: Nodes, up: int) -> None:
        """Leaders may move after the cluster has settled, because a node gets none for a while after a slow sync."""
        report = self.assert_placed(cluster, copies=3, up=up)
        self.assertEqual([(node["mode"], node["replicas"]) for node in report["nodes"]], [("active", 3)] * up)
        wait_for(lambda: [node["leaders"] for node in cluster.report()["nodes"]] == [1] * up, "each node leads one group")

    def assert_reverted_node_stops(self, cluster: Nodes, snapshot: Path) -> None:
        """Reverts the first of three machines to a snapshot from when it was alone."""
        first, others = cluster[1], f"{cluster[2].address},{cluster[3].address}"
        self.assert_placed(cluster, copies=3, up=3)
        self.put_rows(cluster)
        first.destroy()
        snapshot.rename(first.data)
        first.start()
        for group in (0, 1):
            wait_for(lambda group=group: first.logged("replica.split", f"group={group} replica="), f"group {group} stops there")
        (cluster.profile / "controllers").write_text(others)
        wait_for(lambda: "has diverged" in cluster.run("status").stdout, "status names the reverted machine")
        self.assert_rows(cluster, others)


def main() -> None:
    run_tests(sys.argv[2:])
