"""Users, roles and certificates during and after an upgrade from 0.4.0. Usage: test_access_rules_0_4.py BUILD_DIR

SHARDKV_OLD_BIN_DIR has the programs of 0.4.0.
"""
import contextlib
import json
import os
import socket
import subprocess
import sys
import unittest
from pathlib import Path

sys.path += [str(Path(__file__).resolve().parents[1] / path) for path in ("bench", "support", "support/python")]

from etcd_gateway import etcdctl
from nodes import TIMEOUT, Nodes, wait_for
from ports import free_ports
from users import await_rules, fill

OLD = Path(os.environ["SHARDKV_OLD_BIN_DIR"])
ROLES_MAX_0_4 = 1024


def listens(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class AccessRules(unittest.TestCase):
    def setUp(self):
        self.cluster = cluster = self.enterContext(Nodes(sys.argv[1]))
        self.new = cluster.bin
        with self.programs(OLD):
            cluster.create(3, "--shards=4")
        self.users = []

    @contextlib.contextmanager
    def programs(self, directory):
        self.cluster.bin = directory
        try:
            yield
        finally:
            self.cluster.bin = self.new

    def old_ctl(self, *arguments):
        with self.programs(OLD):
            return self.cluster.run(TIMEOUT, *arguments)

    def restart(self, numbers, directory):
        for number in numbers:
            self.assertEqual(self.cluster[number].stop(), 0)
            with self.programs(directory):
                self.cluster[number].start()
            self.cluster.ctl("node", "wait")

    def lead_from(self, number):
        """Moves the controllers' leadership to that node."""
        cluster = self.cluster
        replicas = next(group for group in cluster.report()["groups"] if group["id"] == 0)["replicas"]
        target = next(replica for replica in replicas if replica["node"] == cluster[number].address)
        if target["role"] != "leader":
            cluster.ctl("transfer", "controllers", f"--to={target['id']}")

    def token(self, user):
        return f"--token-file={self.cluster.work}/{user}.token"

    def add_user(self, user):
        cluster = self.cluster
        cluster.ctl("role", "add", user)
        cluster.ctl("role", "grant-permission", user, "readwrite", f"{user}/")
        (cluster.work / f"{user}.token").write_text(cluster.ctl("user", "add", user, f"--role={user}", "--token"))
        cluster.ctl("cert", "issue", user, f"--dir={cluster.work}/{user}")
        self.users.append(user)

    def change_rules(self, stage):
        """Adds a user, one that loses its permission, and one that loses its token."""
        for kind in ("kept", "permission", "token"):
            self.add_user(f"{stage}-{kind}")
        self.cluster.ctl("role", "revoke-permission", f"{stage}-permission", "readwrite", f"{stage}-permission/")
        self.cluster.ctl("user", "token", f"{stage}-token")
        self.assert_rules()

    def assert_rules(self):
        await_rules(self.cluster)
        for user in self.users:
            done = self.cluster.run(TIMEOUT, self.token(user), "put", f"{user}/key", "value")
            self.assertEqual(done.returncode, 0 if user.endswith("-kept") else 1, (user, done.stderr))
        issued = json.loads(self.cluster.ctl("cert", "status", "--json"))["issued"]
        self.assertEqual(sorted(item["user"] for item in issued), sorted([*self.users, "root"]))

    def journals(self):
        return list(self.cluster.work.glob("node*/**/roles.deltas"))

    def test_mixed_cluster_and_rollback(self):
        cluster = self.cluster
        fill(cluster, [f"u{number}" for number in range(200)])  # small rules get no journal
        self.restart([1], self.new)
        self.lead_from(1)
        self.change_rules("new-leader")
        self.lead_from(2)
        self.change_rules("old-leader")

        self.restart([2, 3], self.new)
        self.change_rules("upgraded")
        self.assertEqual(self.journals(), [])
        fill(cluster, [f"v{number}" for number in range(ROLES_MAX_0_4)])
        self.assertIn("upgrade finish", cluster.run(TIMEOUT, "role", "add", "more").stderr)

        self.restart([1, 2, 3], OLD)
        self.assert_rules()
        self.assertEqual(await_rules(cluster)["roles"], ROLES_MAX_0_4)
        self.assertFalse([log for log in cluster.work.glob("*.log") if "roles.not_trusted" in log.read_text()])

    @contextlib.contextmanager
    def old_gateway(self, program, *flags):
        [port] = free_ports(1)
        cluster = self.cluster
        files = [f"--{name}={cluster.profile / file}"
                 for name, file in (("tls-ca", "ca.pem"), ("tls-cert", "root.pem"), ("tls-key", "root.key"))]
        command = [OLD / program, f"--listen=127.0.0.1:{port}", f"--controllers={cluster.addresses}", *files, *flags]
        with subprocess.Popen(command, env=cluster.environment) as process:
            try:
                wait_for(lambda: listens(port), f"{program} listens")
                yield port
            finally:
                process.kill()

    def test_old_clients_of_a_finalized_cluster(self):
        cluster = self.cluster
        self.change_rules("before")
        self.restart([1, 2, 3], self.new)
        cluster.ctl("upgrade", "finish")
        names = [f"u{number}" for number in range(ROLES_MAX_0_4 + 50)]
        fill(cluster, names)
        self.change_rules("after")
        self.assertNotEqual(self.journals(), [])
        self.restart([1, 2, 3], self.new)
        self.assert_rules()

        backup = f"{cluster.work}/backup"
        for command in (["put", "a", "b"], ["role", "add", "by-old"], ["user", "delete", "u0"], ["cert", "status"],
                        ["cert", "issue", "u1", f"--dir={cluster.work}/u1"], ["backup", backup]):
            done = self.old_ctl(*command)
            self.assertEqual(done.returncode, 0, (command, done.stderr))
        cluster.ctl("backup", "verify", backup)
        # It cannot decode the rules, and must not act as if there were none.
        for command in (["user", "list"], ["role", "list"], ["auth", "status"], ["etcd", "create", "old"], ["restore", backup]):
            done = self.old_ctl(*command)
            self.assertNotEqual(done.returncode, 0, command)
            self.assertRegex(done.stderr, "bytes are corrupt|use a newer shardctl")

        cluster.ctl("etcd", "create", "app", f"--dir={cluster.work}/app")
        with self.old_gateway("shardkv-etcd", "--keyspace=app", "--allow-anonymous") as port:
            self.assertEqual(etcdctl(f"http://127.0.0.1:{port}", "get", "a"), "")
            # A finalized cluster lets no program of 0.4.0 write reserved keys.
            self.assertIn("permission denied", etcdctl(f"http://127.0.0.1:{port}", "put", "a", "b", check=False).stderr)
        with self.old_gateway("shardkv-redis") as port:
            def logs_in(user):
                with socket.create_connection(("127.0.0.1", port), 60) as client:
                    client.sendall(f"AUTH {(cluster.work / f'{user}.token').read_text()}\r\n".encode())
                    return client.recv(1000) == b"+OK\r\n"
            wait_for(lambda: logs_in("after-kept"), "a valid token logs in")
            self.assertFalse(logs_in("after-token"))


if __name__ == "__main__":
    unittest.main(argv=sys.argv[:1] + sys.argv[2:])
