"""Restores users into a cluster that `shardctl init` has just created."""
import json

from fixture import NodesTest, main
from nodes import wait_for


class Restore(NodesTest):
    def create(self, cluster):
        cluster.join = cluster[1].host
        cluster.create(1, "--shards=4", "--replicas=1")

    def users(self, cluster):
        return {user["user"] for user in json.loads(cluster.ctl("user", "list", "--json"))}

    def test_RestoreUsers(self):
        with self.cluster() as old, self.cluster() as new:
            backup, without_root = f"{old.work}/backup", f"{old.work}/without-root"
            self.create(old)
            old.ctl("role", "add", "orders")
            old.ctl("role", "grant-permission", "orders", "readwrite", "orders/")
            old.ctl("user", "add", "shop", "--role=orders")
            old.ctl("put", "orders/1", "open")
            old.ctl("backup", backup)

            def flags_of(cluster, user):
                certs = cluster.work / "certs"
                cluster.ctl("cert", "issue", user, f"--dir={certs}")
                return [f"--tls-ca={certs}/ca.pem", f"--tls-cert={certs}/{user}.pem", f"--tls-key={certs}/{user}.key"]
            old.ctl("user", "add", "ann", "--role=admin")
            (old.work / "token").write_text(old.ctl("user", "token", "root"))
            old.ctl_flags = flags_of(old, "ann")
            old.ctl("user", "revoke-role", "root", "admin")
            wait_for(lambda: json.loads(old.ctl("auth", "status", "--json"))["servers_behind"] == 0, "every server knows ann")
            old.ctl("backup", without_root)
            old[1].kill()

            self.create(new)
            self.assertEqual(json.loads(new.ctl("restore", backup, "--json"))["users"], "restored")
            self.assertEqual(new.ctl(*flags_of(new, "shop"), "get", "orders/1"), "open")

            # A cluster with users of its own keeps them, and the result names those that it lacks.
            self.assertEqual(json.loads(new.ctl("restore", without_root, "--json"))["missing_users"], ["ann"])
            self.assertIn("users: ann", new.ctl("restore", without_root))

            # The operator stays an administrator, but the token of the backup's unprivileged root does not become one.
            new.ctl("restore", without_root, "--users=replace")
            self.assertLessEqual({"root", "ann", "shop", new[1].host}, self.users(new))
            self.assert_fails(new.run(f"--token-file={old.work}/token", "user", "list"), 1, "token")
            new[1].stop()
            new[1].start()
            new[2].start(f"--join={new.join}", f"--token={new.token}")
            new.settle(2)
            self.assertEqual(new.ctl("get", "orders/1"), "open")


if __name__ == "__main__":
    main()
