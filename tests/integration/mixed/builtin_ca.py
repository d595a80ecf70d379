"""Rotates the built-in CA of a cluster of nodes. One machine is off while the old CA is retired."""
from __future__ import annotations

import random
from typing import TYPE_CHECKING

from cluster import Shardctl, expect, plain_environment

if TYPE_CHECKING:
    from node_faults import NodeFaults


def rotate(faults: NodeFaults, rng: random.Random) -> None:
    cluster, certs = faults.cluster, faults.cluster.certs
    admin = Shardctl(cluster.bin_dir, plain_environment("mixed", cluster.controllers) | {"SHARDKV_PROFILE": str(certs)})
    machine = rng.choice([cluster.controller_leader(), rng.choice(cluster.machines)])
    old = cluster.directory / "old-root.pem"
    old.write_bytes((certs / "root.pem").read_bytes())
    with cluster.ca_lock, faults.round.injecting("rotate-ca", f"without {machine}"):
        admin.until_done("cert", "rotate", "begin")
        for user in {item["user"] for item in admin.json("cert", "status")["issued"] if item["needs_reissue"]}:
            if (certs / f"{user}.key").exists():
                host = [f"--host={cluster.network.ip(None)}"] if user == "worker" else []
                admin.until_done("cert", "issue", user, f"--dir={certs}", *host)
        cluster.stop(machine)
        admin.until_done("cert", "rotate", "finish", "--force")  # the guest's certificate is replaced by its workload
        cluster.start(machine)
        faults.settle()
        expect(faults.ctl("query", f"--tls-cert={old}", "--timeout=1s").code != 0, "the old CA is still trusted")
