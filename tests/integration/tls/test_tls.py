#!/usr/bin/env python3
"""The procedures of docs/operations/tls.md on real processes. Usage: test_tls.py BUILD_DIR [TEST...]"""
from __future__ import annotations

import contextlib
import http.client
import os
import shutil
import socket
import ssl
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

sys.dont_write_bytecode = True
ROOT = Path(__file__).resolve().parents[3]
sys.path += [str(ROOT / "client/python"), str(ROOT / "tests/support"), str(ROOT / "tests/support/python")]

from checks import keywords, run_tests  # noqa: E402
from fixture import HANG_S, Load, TlsCluster, tls_flags, wait_until  # noqa: E402
from servers import Server  # noqa: E402

import shardkv  # noqa: E402

BUILD = Path(sys.argv[1]).resolve()
OPTIONAL, REQUIRED = "--tls-mode=optional", "--tls-mode=required"
SETTINGS_FRAME = 4
HTTP2_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes([0, 0, 0, SETTINGS_FRAME, 0, 0, 0, 0, 0])


def connect(server: Server) -> socket.socket:
    return socket.create_connection(("127.0.0.1", server.port), HANG_S)


def is_served(connection: socket.socket, certs: Path | None) -> bool:
    """Returns whether the server starts HTTP/2 on the connection, and closes it."""
    with contextlib.ExitStack() as stack, contextlib.suppress(ssl.SSLError, ConnectionError):
        stack.enter_context(connection)
        if certs:
            context = ssl.create_default_context(cafile=certs / "ca.pem")
            context.load_cert_chain(certs / "root.pem", certs / "root.key")
            context.set_alpn_protocols(["h2"])
            connection = stack.enter_context(context.wrap_socket(connection, server_hostname="127.0.0.1"))
        connection.sendall(HTTP2_PREFACE)
        header = connection.recv(9)
        return len(header) == 9 and header[0] == 0 and header[3] == SETTINGS_FRAME
    return False


class Tls(unittest.TestCase):
    def create(self, *group_sizes: int) -> TlsCluster:
        return self.enterContext(contextlib.closing(TlsCluster(BUILD / "bin", *group_sizes)))

    def assert_refused(self, servers: list[Server], certs: Path | None) -> None:
        self.assertEqual([server for server in servers if is_served(connect(server), certs)], [])

    def assert_disconnected(self, db: shardkv.Client) -> None:
        with self.assertRaises((shardkv.NotDone, shardkv.Unknown)):
            db.get("key", timeout=0.5)

    def roll(self, cluster: TlsCluster, client_certs: Path | None, server_certs: Path, *flags: str) -> None:
        """A rolling restart under load, with a migration in each direction after each group."""
        with Load(cluster, client_certs) as load:
            for group in cluster.groups.values():
                for server in group:
                    cluster.restart(server, server_certs, *flags)
                    cluster.await_healthy(client_certs)
                    load.await_progress()
                for _ in range(2):
                    cluster.migrate(client_certs)
                    load.await_progress()

    def assert_job_runs(self, cluster: TlsCluster, certs: Path | None) -> None:
        directory = Path(tempfile.mkdtemp(dir=cluster.directory))
        (directory / "copy.sh").write_text("#!/bin/sh\nexec cat\n")
        (directory / "copy.sh").chmod(0o755)
        cluster.succeed(certs, "put", "input/a", "1")
        cluster.succeed(certs, "job", "run", f"{directory}/copy.sh", "--input=key:input/", f"--output={directory}/out", "--parts=2")
        self.assertEqual("".join(part.read_text() for part in directory.glob("out/part-*")), "input/a\t1\n")

    def test_EnableUnderLoad(self) -> None:
        cluster = self.create(3, 3, 3)
        cluster.start(None)
        cluster.restart_worker(None)
        self.roll(cluster, None, cluster.certs, OPTIONAL)
        self.assert_job_runs(cluster, cluster.certs)
        cluster.restart_worker(cluster.certs)
        self.assert_job_runs(cluster, None)
        self.roll(cluster, cluster.certs, cluster.certs, REQUIRED)
        self.assert_job_runs(cluster, cluster.certs)
        self.assert_refused(cluster.servers(), None)

    def test_ReplaceCaUnderLoad(self) -> None:
        cluster = self.create(3, 3, 3)
        certs = cluster.certs
        cluster.start(certs)
        cluster.succeed(certs, "user", "add", "root", "--role=admin")
        cluster.succeed(certs, "auth", "enable")
        steps = [cluster.certs_sh("rotate", step) for step in ("begin", "reissue", "finish")]
        for next_certs in steps:
            self.roll(cluster, certs, next_certs)
            certs = next_certs
        self.assert_refused(cluster.servers(), steps[0])
        cluster.await_healthy(certs)

    def test_ReloadCa(self) -> None:
        cluster = self.create(1, 3)
        old, both, new = (cluster.certs_sh("rotate", step) for step in ("begin", "reissue", "finish"))
        live = Path(shutil.copytree(both, cluster.directory / "live"))
        cluster.start(live)

        def install(bundle: bytes, event: str) -> None:
            (live / "next").write_bytes(bundle)
            (live / "next").rename(live / "ca.pem")
            for server in cluster.servers():
                cluster.reload(server, event)

        with cluster.connect(old) as outdated, Load(cluster, both) as load:
            install((old / "ca.pem").read_bytes(), "tls.renewed")  # the same CAs in another order
            install((both / "ca.pem").read_bytes()[:-100], "the last certificate is incomplete")
            self.assertFalse(any("tls.ca_removed" in server.log() for server in cluster.servers()))
            outdated.put("key", "value")
            install((new / "ca.pem").read_bytes(), "tls.ca_removed")
            load.await_progress()
            self.assert_disconnected(outdated)
        self.assert_refused(cluster.servers(), old)

    def test_EnableWithoutMode(self) -> None:
        cluster = self.create(1, 3, 1)
        *others, last = cluster.servers()
        cluster.start(None)
        for shard in range(4):
            cluster.attempt(None, "move", str(shard), "1", "--wait")  # fails if it is there already
        with Load(cluster, None) as load:
            # The second restart of a replica finds the last plaintext server only through the shard map.
            for server in [*others, others[1]]:
                cluster.restart(server, cluster.certs)
                cluster.await_healthy(None)
                load.await_progress()
            cluster.migrate(None)
            cluster.migrate(None)
        self.assertNotEqual(cluster.attempt(cluster.certs, "health", last.address, "--timeout=500ms").returncode, 0)
        with cluster.connect(None) as plaintext, Load(cluster, cluster.certs) as load:
            plaintext.put("key", "value")
            cluster.restart(last, cluster.certs)
            for server in cluster.servers():
                server.await_log('tls.required reason="all servers have TLS"', HANG_S)
            cluster.migrate(cluster.certs)
            cluster.migrate(cluster.certs)
            load.await_progress()
            self.assert_disconnected(plaintext)
        self.assert_refused(cluster.servers(), None)

        # A server that loses its TLS flags does not downgrade the others, even if they restart.
        cluster.restart(others[1], None)
        cluster.restart(others[2], cluster.certs)
        self.assert_refused([others[0], *others[2:]], None)

    def test_PlaintextStaysRefused(self) -> None:
        cluster = self.create(1, 3)
        cluster.start(None)
        controller, required, emptied, other = cluster.servers()
        cluster.restart(required, cluster.certs, REQUIRED)
        self.assert_refused([required], None)
        cluster.restart(required, cluster.certs)
        cluster.stop(emptied)
        shutil.rmtree(emptied.data)
        cluster.restart(emptied, cluster.certs)
        self.assert_refused([required, emptied], None)

        for server in cluster.servers():
            cluster.stop(server)
        for server in cluster.servers():
            cluster.restart(server, cluster.certs)
            self.assert_refused([server], None)
        for server in (controller, other):
            server.await_log("tls.required", HANG_S)
            self.assertNotIn("tls.optional", server.log())

    def test_OptionalMode(self) -> None:
        cluster = self.create(1, 1)
        certs, (controller, replica) = cluster.certs, cluster.servers()
        cluster.start(None)
        cluster.restart(controller, certs, OPTIONAL, "--audit-log=-", f"--metrics=127.0.0.2:{controller.port}")

        # Silent connections delay no others, and can still choose either protocol.
        late = [(connect(controller), kind) for kind in [None, certs] * 5]
        self.assertTrue(is_served(connect(controller), certs))
        self.assertEqual([is_served(connection, kind) for connection, kind in late], [True] * len(late))
        with contextlib.closing(http.client.HTTPConnection("127.0.0.2", controller.port, timeout=HANG_S)) as metrics:
            metrics.request("GET", "/metrics")
            self.assertEqual(metrics.getresponse().status, 200)

        cluster.succeed(None, "user", "add", "root", "--role=admin")
        controller.await_log('"peer":"ipv4:127.0.0.1:', HANG_S)
        self.assertIn("still accepts plaintext", cluster.attempt(certs, "auth", "enable").stderr)

        # Authorization overrides the flag on a server that still has it.
        cluster.restart(replica, certs, OPTIONAL)
        cluster.restart(controller, certs, REQUIRED)
        self.assertTrue(is_served(connect(replica), None))
        cluster.succeed(certs, "auth", "enable")
        wait_until(lambda: not is_served(connect(replica), None), "the replica refuses plaintext")
        cluster.restart(replica, certs, OPTIONAL)
        self.assert_refused([replica], None)
        cluster.succeed(certs, "put", "key", "value")

    def test_InvalidMode(self) -> None:
        command = [BUILD / "bin/shardctrler", "--check", "--cluster=tls", "--id=1", "--listen=127.0.0.1:0", "--data=unused"]
        for flags, words in (([REQUIRED], ["--tls-mode", "--tls-ca"]),
                             (["--tls-mode=on", *tls_flags(Path("certs"), "a")], ["--tls-mode=on", "optional", "required"])):
            result = subprocess.run([*command, *flags], capture_output=True, text=True, check=False)
            self.assertEqual(result.returncode, 2)
            self.assertRegex(result.stderr, keywords(*words))


if __name__ == "__main__":
    os.environ["SHARDKV_LIBRARY"] = str(BUILD / "lib/libshardkv.so")
    run_tests(sys.argv[2:], verbosity=2)
