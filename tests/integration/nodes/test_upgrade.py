"""Upgrades of nodes from release 0.4.0, whose programs are in SHARDKV_OLD_BIN_DIR."""
import json
import os
import shutil
from pathlib import Path

from fixture import NodesTest, main
from nodes import wait_for
from test_ca import create_key, issue
from test_credentials import copy_files, query

OLD = Path(os.environ["SHARDKV_OLD_BIN_DIR"])
OLD_LEVEL = 11


class Upgrade(NodesTest):
    def start(self, cluster, number, bin_dir, *flags):
        current, cluster.bin = cluster.bin, bin_dir
        cluster[number].start(*flags)
        cluster.bin = current

    def roll(self, cluster, numbers, bin_dir):
        """As docs/operations/upgrade.md describes it."""
        for number in numbers:
            cluster.ctl("node", "drain", cluster[number].host)
            self.assertEqual(cluster[number].stop(), 0)
            self.start(cluster, number, bin_dir)
            cluster.ctl("node", "wait")

    def levels(self, cluster):
        """A group is silent while its leadership moves, which may happen after `node wait` has returned."""
        def ask():
            groups = json.loads(cluster.ctl("upgrade", "status", "--json"))["groups"]
            return all(group["state"] != "silent" for group in groups) and [(group["state"], group["level"]) for group in groups]
        return wait_for(ask, "every group has a leader")

    def test_UpgradeCa(self):
        """The CA and a worker's certificate are from the old release."""
        with self.cluster() as cluster:
            cluster.join = cluster[1].host
            self.start(cluster, 1, OLD)
            cluster.ctl("init", f"--join={cluster.join}", f"--token={cluster.token}", "--shards=4", "--replicas=1")
            cluster.ctl("user", "add", "worker")
            worker = issue(cluster, "worker", f"--host={cluster[3].host}")
            cluster.ctl("backup", f"{cluster.work}/backup", create_key(cluster))
            self.start(cluster, 2, OLD)
            cluster.settle(2)
            for number in (1, 2):
                cluster[number].stop()
                cluster[number].start()
            cluster.settle(2)
            self.assert_fails(cluster.run(*worker, "query"), 1, "permission")
            issue(cluster, "root")
            cluster.ctl("upgrade", "finish")
            cluster.ctl("backup", "schedule", f"{cluster.work}/scheduled", "--every=1d", "--keep-within=30d")
            cluster.ctl("cert", "rotate", "begin")
            self.assert_fails(cluster.run("cert", "rotate", "finish"), 1, "worker")
            cluster.ctl("cert", "rotate", "finish", "--force")
            cluster.ctl("put", "a", "b")

    def test_UpgradeKeys(self):
        """A former key stays refused, and a node that is off during the upgrade returns with its key."""
        with self.cluster() as cluster:
            def join(number, bin_dir):
                cluster[number].kill()
                cluster[number].log.unlink(missing_ok=True)
                self.start(cluster, number, bin_dir)
                wait_for(lambda: cluster[number].logged("node.ready"), "the node is a member")
            cluster.join = cluster[1].host
            self.start(cluster, 1, OLD)
            cluster.ctl("init", f"--join={cluster.join}", f"--token={cluster.token}", "--shards=4", "--replicas=1")
            cluster.settle(1)
            cluster.ctl("node", "pause")  # all replicas stay on the first machine
            join(2, OLD)
            former = copy_files(cluster[2], "former")
            cluster[2].kill()
            shutil.rmtree(cluster[2].tls_dir)
            join(2, OLD)
            join(3, OLD)
            cluster[3].kill()
            join(1, cluster.bin)
            join(2, cluster.bin)
            cluster.ctl("user", "add", "ann", "--role=admin", "--token", "--ttl=1h")
            self.assertRegex(cluster.ctl("user", "list"), r"ann +admin \(has a token\) \(expires")
            cluster.ctl("upgrade", "finish")
            self.assertIn("revoked", query(cluster, former).stderr)
            cluster.ctl("node", "revoke-tokens")
            join(3, cluster.bin)

    def test_UpgradeAndRollBack(self):
        with self.cluster() as cluster:
            for number in (1, 2, 3):
                self.start(cluster, number, OLD)
            cluster.ctl("init", f"--join={cluster.join}", f"--token={cluster.token}", "--shards=4")
            cluster.settle(3)
            self.put_rows(cluster)
            with cluster.load():
                cluster.ctl("node", "drain", cluster[1].host)
                cluster.settle(3)
                cluster[1].kill()  # the controllers do not notice this for seconds, but `node wait` must
                self.assert_fails(cluster.run("node", "wait", "--wait-timeout=1s"), 7, "timed out")
                self.start(cluster, 1, cluster.bin)
                cluster.ctl("node", "wait")
                self.assert_fails(cluster.run("upgrade", "finish"), 1, "older version")
                self.assertTrue(cluster[2].former_settings_files())
                self.roll(cluster, [2, 3], cluster.bin)
                self.assertEqual(cluster[2].former_settings_files(), [], "replicas share their settings files")
                self.assertEqual(set(self.levels(cluster)), {("kept", OLD_LEVEL)})
                self.roll(cluster, [1, 2, 3], OLD)
            self.assertEqual(set(self.levels(cluster)), {("done", OLD_LEVEL)})
            self.assert_rows(cluster)

            for number in (1, 2, 3):
                cluster[number].kill()
                self.start(cluster, number, cluster.bin)
            cluster.ctl("node", "wait")
            cluster.ctl("upgrade", "finish")
            for state, level in self.levels(cluster):
                self.assertEqual(state, "done")
                self.assertGreater(level, OLD_LEVEL)
            self.assert_rows(cluster)

    def test_RevertToOldRelease(self):
        """The snapshot is of the only node, and has no `vouchers` file."""
        with self.cluster() as cluster:
            first, snapshot = cluster[1], cluster.work / "snapshot"
            flags = (f"--join={first.host}", f"--token={cluster.token}")
            self.start(cluster, 1, OLD, *flags)
            cluster.ctl("init", *flags, "--shards=4")
            cluster.settle(1)
            self.assertEqual(first.stop(), 0)
            shutil.copytree(first.data, snapshot, ignore=shutil.ignore_patterns("vouchers"))
            first.start()
            cluster.settle(1)
            cluster.ctl("upgrade", "finish")
            for number in (2, 3):
                cluster[number].start(*flags)
            self.assert_reverted_node_stops(cluster, snapshot)


if __name__ == "__main__":
    main()
