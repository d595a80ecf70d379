"""Machines with host names. The tests run in their own namespaces, with a hosts file and a silent name server."""
from __future__ import annotations

import os
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

from fixture import NodesTest, main
from node_layout import CONTROLLER_PORT

# isort: split
from nodes import wait_for

UNSHARE = ["unshare", "--map-root-user", "--net", "--mount", "--uts"]


class HostNames(NodesTest):
    def setUp(self):
        self.assertIn("HOST_NAMES_TEST_INSIDE", os.environ, "run this file as a program")
        work = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.hosts = work / "hosts"
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        for name, text in {"hosts": "", "resolv.conf": "nameserver 127.0.0.1\noptions timeout:30 attempts:5\n"}.items():
            (work / name).write_text(text)
            subprocess.run(["mount", "--bind", work / name, f"/etc/{name}"], check=True)
            self.addCleanup(subprocess.run, ["umount", f"/etc/{name}"], check=True)
        self.name_server = self.enterContext(socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
        self.name_server.bind(("127.0.0.1", 53))
        self.name_server.setblocking(False)

    def test_HostsFileWithoutDns(self):
        self.hosts.write_text("127.0.0.2 a alias\n")
        with self.cluster() as cluster:
            cluster[1].start("--listen=a", "--join=a", f"--token={cluster.token}")
            cluster.ctl("init", "--join=a", f"--token={cluster.token}", "--replicas=1", "--shards=4")
            self.put_rows(cluster, "a:7400")
            for text in ("::1 a", "::1 a\n127.0.0.2 a", "192.0.2.1 a\n127.0.0.2 a"):
                self.hosts.write_text(f"{text}\n127.0.0.2 alias\n")
                cluster.ctl("get", "row/1")
            self.assertRaises(BlockingIOError, self.name_server.recv, 512)

            cluster.environment["SHARDKV_PROFILE"] = str(cluster.profile)
            self.assertEqual(cluster.run("--controllers=alias:7400", "--timeout=2s", "query").returncode, 6,
                             "the certificate must match the name")

            # Lookups that never end block neither the other connections nor closing the client.
            self.assert_rows(cluster, f"unlisted:7400,a:7400,a:{CONTROLLER_PORT}")
            self.assertNotEqual(cluster.run("--controllers=unlisted:7400", "--timeout=1s", "query").returncode, 0)
            self.assertIn(b"unlisted", self.name_server.recv(512))

            self.assertEqual(cluster[1].stop(), 0)
            self.hosts.write_text("192.0.2.1 a\n")
            cluster[1].log.write_text("")
            cluster[1].start("--listen=a", "--join=a,unlisted")
            wait_for(lambda: cluster[1].logged("node.no_contact"), "the node has tried the old address")
            self.hosts.write_text("127.0.0.3 a\n")
            wait_for(lambda: cluster[1].logged("node.ready"), "the node follows the hosts file")
            self.assert_rows(cluster, "a:7400")
            self.assertEqual(cluster[1].stop(), 0)

    def test_ListenerOnLoopbackName(self) -> None:
        self.hosts.write_text("127.0.1.1 a\n")
        with self.cluster() as cluster:
            cluster[1].start("--listen=a", "--join=a", f"--token={cluster.token}", "--redis-listen=a:6379")
            cluster.ctl("init", "--join=a", f"--token={cluster.token}", "--replicas=1", "--shards=4")
            self.assert_fails(cluster.run("health"), 1, "--redis-listen", "loopback", "IP address")

    def test_AddedMachineByHostName(self):
        self.hosts.write_text("192.0.2.4 d\n192.0.2.5 e\n127.0.1.1 self\n")
        socket.sethostname("self")
        subprocess.run(["ip", "address", "add", "192.0.2.4/32", "dev", "lo"], check=True)
        with self.cluster() as cluster:
            cluster.join = cluster[1].host
            cluster.create(1, "--replicas=1", "--shards=4")
            cluster.ctl("node", "pause")
            added = cluster[4]
            added.host = "192.0.2.4"
            added.start()
            wait_for(lambda: added.logged("node.ready"), "the machine has joined")
            for name in ("d", "D:7400", "self"):
                cluster.ctl("node", "drain", name, "--no-wait")
                self.assertEqual(cluster.node(added)["mode"], "drained")
                cluster.ctl("node", "activate", name)
            for name in ("e", "d:7500"):
                self.assert_fails(cluster.run("node", "drain", name), 4, f"no node '{name}'")
            added.kill()
            cluster.ctl("node", "resume")
            cluster.ctl("node", "remove", "d")
            self.assertEqual(cluster.node(added), {})

    def test_AccessKeyStaysOffThePlaintextNetwork(self) -> None:
        subprocess.run(["ip", "address", "add", "192.0.2.4/32", "dev", "lo"], check=True)
        with self.cluster() as cluster:
            flags = ("--join=192.0.2.4", "--insecure")
            cluster[1].host = "192.0.2.4"
            cluster[1].start(*flags)
            cluster.ctl("init", *flags, "--replicas=1", "--shards=4")
            cluster.ctl_flags = ["--controllers=192.0.2.4:7400"]
            cluster.environment |= {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret", "SHARDKV_PROFILE": ""}
            refused = cluster.run("backup", "schedule", "s3://bucket/prod", "--endpoint=https://127.0.0.1:9000", "--every=1d",
                                  "--keep-within=7d")
            self.assert_fails(refused, 1, "plaintext", "--node-credentials")
            self.assertIsNone(cluster.report()["backups"])


if __name__ == "__main__":
    if "HOST_NAMES_TEST_INSIDE" not in os.environ:
        if subprocess.run([*UNSHARE, "true"], check=False).returncode != 0:
            print("SKIP: this test needs user namespaces")
            sys.exit(77)
        os.execvpe("unshare", [*UNSHARE, sys.executable, "-B", *sys.argv], os.environ | {"HOST_NAMES_TEST_INSIDE": "1"})
    main()
