"""Collects a support bundle under load, while a machine is off."""
from __future__ import annotations

import tarfile
import tempfile

from cluster import expect
from node_cluster import Machine, NodeCluster


def check(cluster: NodeCluster, stopped: Machine) -> None:
    with tempfile.TemporaryDirectory() as directory:
        result = cluster.ctl.json("support-bundle", f"{directory}/bundle.tar.gz")
        with tarfile.open(result["file"]) as archive:
            logs = [name for name in archive.getnames() if name.endswith("/node.log")]
    missing = [item["source"] for item in result["missing"] if item["what"] == "node"]
    expect(stopped.address in missing and len(logs) > 0, f"without {stopped}, a bundle has {logs} and lacks {missing}")
