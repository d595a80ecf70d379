"""The built-in CA: rotation, backups, and the certificates of users."""
import json
import secrets
import shutil
from concurrent.futures import ThreadPoolExecutor

from fixture import NodesTest, main
from nodes import wait_for
from processes import spawn
from servers import server_command
from test_security import tls_flags


def certificates(cluster):
    return cluster.report()["certificates"]


def create_alone(cluster):
    cluster.join = cluster[1].host
    cluster.create(1, "--shards=4", "--replicas=1")


def issue(cluster, user, *flags, directory=None):
    directory = cluster.work / (directory or user)
    cluster.ctl("cert", "issue", user, f"--dir={directory}", *flags)
    return tls_flags(directory, user)


def add_shop(cluster):
    cluster.ctl("role", "add", "all")
    cluster.ctl("role", "grant-permission", "all", "readwrite")
    cluster.ctl("user", "add", "shop", "--role=all")
    shop = issue(cluster, "shop")
    wait_for(lambda: json.loads(cluster.ctl("auth", "status", "--json"))["servers_behind"] == 0, "all servers know the user")
    cluster.ctl(*shop, "put", "a", "b")
    return shop


def create_key(cluster):
    key = cluster.work / "backup.key"
    key.touch(0o600)
    key.write_text(secrets.token_hex(32))
    return f"--key-file={key}"


class Ca(NodesTest):
    def test_Rotation(self):
        with self.cluster() as cluster, ThreadPoolExecutor() as pool:
            cluster.create(3, "--shards=4")
            shop, files = add_shop(cluster), cluster.work / "shop"
            old = shutil.copytree(files, cluster.work / "old")
            off = cluster[3]
            with cluster.load(tls_ca_file=f"{files}/ca.pem", tls_certificate_file=f"{files}/shop.pem",
                              tls_key_file=f"{files}/shop.key"):
                off.kill()
                cluster.ctl("cert", "rotate", "begin")
                self.assertIn("shop (old CA)", cluster.ctl("cert", "rotate", "begin"))
                self.assertEqual(cluster.ctl(*shop, "get", "a"), "b")
                self.assert_fails(cluster.run(*shop, "cert", "rotate", "finish"), 1, "permission")
                self.assert_fails(cluster.run("cert", "rotate", "finish"), 1, "shop", "old CA")
                issue(cluster, "shop")
                finish = pool.submit(cluster.ctl, "cert", "rotate", "finish")
                wait_for(lambda: certificates(cluster)["rotation"] == "switch", "the nodes switch")
                leader = cluster.holders(0)[0]
                leader.kill()
                leader.start()
                finish.result()

                # Only the node's own key catches up, and not any other that the old CA has signed.
                own = off.tls_dir.rename(cluster.work / "own")
                shutil.copytree(own, off.tls_dir)
                for suffix in ("pem", "key"):
                    shutil.copy(old / f"shop.{suffix}", off.tls_dir / f"node.{suffix}")
                off.start(f"--join={cluster.join}")
                wait_for(lambda: off.logged("node.rotation_missed", "unknown"), "another key is refused")
                off.kill()
                shutil.copytree(own, off.tls_dir, dirs_exist_ok=True)
                off.start()
                self.assert_placed(cluster, copies=3, up=3)
            ca = (cluster.profile / "ca.pem").read_text()
            self.assertNotIn((old / "ca.pem").read_text(), ca)
            self.assertEqual({(cluster[number].tls_dir / "ca.pem").read_text() for number in (1, 2, 3)}, {ca})
            self.assertEqual(cluster.run(shop[0], *tls_flags(old, "shop")[1:], "get", "a", "--timeout=1s").returncode, 6)
            self.assertEqual(cluster.ctl(*issue(cluster, "shop", directory="old"), "get", "a"), "b")
            cluster[4].start()
            wait_for(lambda: cluster[4].logged("node.not_enrolled", "not valid"), "the old token is refused")

    def test_RestoreCa(self):
        with self.cluster() as old, self.cluster() as new:
            create_alone(old)
            shop, key = add_shop(old), create_key(old)
            old.ctl("backup", f"{old.work}/plain")
            old.ctl(*shop, "backup", f"{old.work}/by-shop", key)
            old.ctl("backup", f"{old.work}/full", key)
            for manifest in old.work.glob("*/manifest"):
                self.assertNotIn(b"PRIVATE KEY", manifest.read_bytes())
            old[1].kill()
            create_alone(new)

            def restore(name, *flags):
                return json.loads(new.ctl("restore", f"{old.work}/{name}", "--json", *flags))["ca"]
            self.assertEqual(restore("plain", "--dry-run"), "not_saved")
            self.assertEqual(restore("by-shop", key, "--dry-run"), "not_saved")
            self.assertEqual(restore("full", key, "--dry-run"), "would_restore")
            self.assertEqual(restore("full", key, "--users=skip"), "kept")
            for _ in range(2):
                self.assertEqual(restore("full", key), "restored")
            self.assertEqual(new.ctl(*shop, "get", "a"), "b")
            self.assertEqual((new.profile / "ca.pem").read_text(), (old.profile / "ca.pem").read_text())
            self.assertEqual([item["user"] for item in certificates(new)["issued"]], ["shop", "root", "root"])
            self.assert_fails(new.run(*tls_flags(old[1].tls_dir, "node"), "query"), 1, "revoked")
            self.assertFalse(new[1].logged("PRIVATE KEY") or old[1].logged("PRIVATE KEY"))

    def test_RestoreCaDuringRotation(self):
        with self.cluster() as old, self.cluster() as new:
            create_alone(old)
            before, backup = add_shop(old), (f"{old.work}/backup", create_key(old))
            old.ctl("cert", "rotate", "begin")
            after = issue(old, "shop", directory="after")
            old.ctl("backup", *backup)
            old[1].kill()
            create_alone(new)

            # The applications' certificates would not work, so the restore must not report success.
            new.ctl("cert", "rotate", "begin")
            self.assert_fails(new.run("restore", *backup), 1, "a CA rotation is in progress")
            new.ctl("cert", "rotate", "finish", "--force")

            # A restore does not lock out the target's own certificates.
            own = issue(new, "root")
            self.assertEqual(json.loads(new.ctl("restore", *backup, "--json"))["ca"], "rotating")
            self.assert_fails(new.run(*own, "cert", "rotate", "finish", "--force"), 1, "your own certificate")
            new.ctl("cert", "rotate", "finish", "--force")
            new.ctl("restore", *backup)
            self.assertEqual([new.ctl(*flags, "get", "a") for flags in (before, after)], ["b", "b"])

    def test_IssuedCertificates(self):
        with self.cluster() as cluster:
            cluster[1].set_faults()
            create_alone(cluster)

            def users():
                return [item["user"] for item in certificates(cluster)["issued"] if item["user"] != "root"]
            for user, ttl in (("c", "3d"), ("a", "1d"), ("b", "2d")):
                cluster.ctl("user", "add", user)
                issue(cluster, user, f"--ttl={ttl}")
            self.assertEqual(users(), ["a", "b", "c"])
            issue(cluster, "a")
            cluster[1].kill()
            cluster[1].start()
            self.assertEqual(users(), ["b", "c", "a"])
            cluster.ctl("cert", "revoke", f"{cluster.work}/b/b.pem")
            cluster.ctl("user", "delete", "c")
            self.assertEqual(users(), ["a"])
            issue(cluster, "a", "--ttl=1s", directory="brief")
            wait_for(lambda: users() == ["a"], "an expired certificate with a successor is not listed")
            cluster[1].set_faults(free_bytes=1 << 20)
            wait_for(lambda: "nearly full" in cluster.run("status").stdout, "the disk is full")
            issue(cluster, "a", directory="second")
            self.assertEqual(users(), ["a", "a"])

    def test_WorkerIsNoServer(self):
        with self.cluster() as cluster:
            create_alone(cluster)
            host = cluster[2].host
            cluster.ctl("user", "add", "worker")
            # The cluster forgets this certificate, like one from version 0.3.0.
            cluster[1].stop()
            snapshot = shutil.copytree(cluster[1].data, cluster.work / "snapshot")
            cluster[1].start()
            worker = issue(cluster, "worker", f"--host={host}")
            cluster[1].destroy()
            snapshot.rename(cluster[1].data)
            cluster[1].start()
            cluster[2].start()
            cluster.settle(2)
            node = tls_flags(cluster[2].tls_dir, "node")
            cluster.ctl(*node, "query")
            for change in (("add", host, "--role=node"), ("grant-role", "worker", "node"), ("delete", "worker")):
                cluster.ctl("user", *change)
                self.assert_fails(cluster.run(*worker, "query"), 1, "permission")

            # A client talks to a server at that host only if it has the node's certificate.
            address, log = f"{host}:7490", cluster.work / "server.log"
            for flags, timeout, code in ((node, "30s", 0), (worker, "3s", 6)):
                command = server_command(cluster.bin, 0, 1, cluster.work / "server", {1: address})
                with spawn([*command, "--cluster=other", "--shards=4", f"--listen={address}", *flags], None, log) as server:
                    done = cluster.run(f"--controllers={address}", *tls_flags(cluster.profile, "root"), "query", f"--timeout={timeout}")
                    exit_code = server.poll()
                    server.kill()
                self.assertEqual((done.returncode, exit_code), (code, None), done.stderr)


if __name__ == "__main__":
    main()
