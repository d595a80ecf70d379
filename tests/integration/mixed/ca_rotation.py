"""Replaces the cluster's CA without a restart. Servers, clients and the worker reload their files."""
from __future__ import annotations

import signal
import subprocess
import time
from pathlib import Path

from cluster import PATIENCE_S, ManualCluster, Shardctl, expect, holds_within

CERTS_SH = Path(__file__).resolve().parents[3] / "deploy" / "certs.sh"
CLIENT_RELOAD_S = 11  # the library reads its files every ten seconds


def run_step(cluster: ManualCluster, step: str) -> None:
    """Runs one step of `certs.sh rotate`, and waits until all servers have loaded the result."""
    reloads = [(server, server.log.read_bytes().count(b"tls.renewed")) for server in cluster.servers()]
    done = subprocess.run([CERTS_SH, "--dir", cluster.directory / "certs", "rotate", step], capture_output=True, check=False)
    expect(done.returncode == 0, f"certs.sh rotate {step} failed: {done.stderr!r}")
    for server, _ in reloads:
        assert server.process is not None
        server.process.send_signal(signal.SIGHUP)
    expect(holds_within(lambda: all(server.log.read_bytes().count(b"tls.renewed") > count for server, count in reloads),
                      PATIENCE_S), f"a server did not reload its certificates after 'rotate {step}'")


def rotate(cluster: ManualCluster) -> None:
    old_certificate = cluster.directory / "old-root.pem"
    old_certificate.write_bytes((cluster.directory / "certs" / "root.pem").read_bytes())
    old_ctl = Shardctl(cluster.bin_dir, cluster.ctl.environment | {"SHARDKV_TLS_CERT": str(old_certificate)})
    run_step(cluster, "begin")
    time.sleep(CLIENT_RELOAD_S)
    run_step(cluster, "reissue")
    time.sleep(CLIENT_RELOAD_S)
    old_ctl.until_done("query")
    run_step(cluster, "finish")
    for server in cluster.servers():
        cluster.await_healthy(server)
    expect(old_ctl("query", "--timeout=1s").code != 0, "a certificate of the old CA is still accepted")
