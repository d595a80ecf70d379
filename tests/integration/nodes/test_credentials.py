"""Which certificates count after removals, moves, CA rotations and wrong clocks."""
import json
import shutil
import subprocess
import time

from fixture import NodesTest, main
from nodes import wait_for
from test_addresses import move_disks
from test_ca import certificates, create_alone, create_key, issue
from test_clocks import YEAR, in_1970, is_valid, restart, set_clocks
from test_security import tls_flags


def copy_files(machine, name):
    return tls_flags(shutil.copytree(machine.tls_dir, machine.cluster.work / name), "node")


def join(machine):
    machine.log.unlink(missing_ok=True)
    machine.start()
    wait_for(lambda: machine.logged("node.ready"), "the node is a member")


def query(cluster, flags):
    return cluster.run(*flags, f"--controllers={cluster[1].address}", "query", "--timeout=3s")


class Credentials(NodesTest):
    def test_FormerKeysAreRevoked(self):
        with self.cluster() as cluster:
            create_alone(cluster)
            cluster.ctl("node", "pause")  # all replicas stay on the first machine

            def assert_revoked(flags):
                wait_for(lambda: "revoked" in query(cluster, flags).stderr, "the former key is revoked")
            join(cluster[2])
            rekeyed = copy_files(cluster[2], "rekeyed")
            cluster.ctl(*rekeyed, "query")
            cluster[2].kill()
            shutil.rmtree(cluster[2].tls_dir)
            join(cluster[2])
            assert_revoked(rekeyed)

            cluster.ctl("node", "resume")
            cluster.settle(2)
            move_disks(cluster, {2: 3})
            join(cluster[3])
            moved = copy_files(cluster[3], "moved")
            cluster.ctl("node", "remove", cluster[3].host)
            cluster[3].kill()
            cluster.ctl("node", "pause")
            join(cluster[2])
            assert_revoked(moved)

            replaced = copy_files(cluster[2], "replaced")
            cluster[2].destroy()
            join(cluster[2])
            cluster.ctl("node", "resume")
            assert_revoked(replaced)
            cluster.ctl(*tls_flags(cluster[2].tls_dir, "node"), "query")

    def test_OnlyMembersOutliveExpiry(self):
        with self.cluster() as cluster:
            set_clocks(cluster.machines.values(), 0)
            cluster.create(3, "--shards=4")
            former = copy_files(cluster[3], "former")
            cluster[3].destroy()
            cluster[3].start()
            wait_for(lambda: "revoked" in query(cluster, former).stderr, "the former key is revoked")
            cluster.ctl("cert", "unrevoke", f"{cluster.work}/former/node.pem")  # as if 0.3.0 had replaced the disk
            cluster.settle(3)
            wait_for(lambda: "former node" in query(cluster, former).stderr, "the key list refuses it")
            current = copy_files(cluster[3], "current")
            cluster[3].kill()
            set_clocks(cluster.machines.values(), 2 * YEAR)
            restart([cluster[1], cluster[2]])
            wait_for(lambda: query(cluster, current).returncode == 0, "a member's expired certificate counts")
            self.assertNotEqual(query(cluster, former).returncode, 0)

    def test_OutdatedKeyList(self):
        """A node that was off needs a peer whose key is newer than its list."""
        with self.cluster() as cluster:
            cluster.create(3, "--shards=4")
            self.put_rows(cluster)
            cluster[1].kill()
            snapshot = shutil.copytree(cluster[1].data, cluster.work / "snapshot")
            restart([cluster[1]])
            cluster[3].kill()
            shutil.rmtree(cluster[3].tls_dir)
            cluster[3].log.unlink()
            cluster[3].start()
            wait_for(lambda: cluster[3].logged("node.ready"), "the node has enrolled with a new key")
            cluster.settle(3)
            for number in (1, 2, 3):
                cluster[number].kill()
            shutil.copy(snapshot / cluster[1].state_file.name, cluster[1].data)
            restart([cluster[1], cluster[3]])
            self.assert_rows(cluster)

    def test_RecoveryLosesNewKey(self):
        with self.cluster() as cluster:
            create_alone(cluster)
            cluster.ctl("node", "pause")
            cluster[2].start()
            wait_for(lambda: cluster[2].logged("node.ready"), "the node is a member")
            former, controller = copy_files(cluster[2], "former"), cluster[1].replica_dir(0)
            cluster[2].kill()
            cluster[1].kill()
            snapshot = shutil.copytree(cluster[1].data, cluster.work / "snapshot")
            restart([cluster[1]])
            shutil.rmtree(cluster[2].tls_dir)
            cluster[2].start()
            wait_for(lambda: "revoked" in query(cluster, former).stderr, "the node has a new key")
            cluster[2].kill()
            cluster[1].destroy()
            snapshot.rename(cluster[1].data)
            subprocess.run([cluster.bin / "shardctrler", "recover", f"--data={controller}", "--confirm=recover"], check=True, timeout=60)
            restart([cluster[1]])
            cluster.ctl("user", "add", "ann")  # the key list becomes newer than the certificate
            restart([cluster[1]])
            restart([cluster[2]])
            wait_for(lambda: "certificate of" in query(cluster, former).stderr, "the former key is refused again")

    def test_RecoveryLosesPostdatedNode(self):
        """A node joins while the clocks are ahead, in the part of the log that a recovery discards."""
        with self.cluster() as cluster:
            set_clocks([cluster[1]], 0)
            create_alone(cluster)
            cluster.ctl("node", "pause")
            controller = cluster[1].replica_dir(0)
            cluster[1].kill()
            snapshot = shutil.copytree(cluster[1].data, cluster.work / "snapshot")
            set_clocks([cluster[1], cluster[2]], 3600)
            restart([cluster[1]])
            cluster.ctl("user", "add", "ann")
            join(cluster[2])
            former = copy_files(cluster[2], "former")
            cluster[2].destroy()
            cluster[1].destroy()
            snapshot.rename(cluster[1].data)
            set_clocks([cluster[1], cluster[2]], 0)
            subprocess.run([cluster.bin / "shardctrler", "recover", f"--data={controller}", "--confirm=recover"], check=True, timeout=60)
            restart([cluster[1]])
            join(cluster[2])
            self.assert_fails(query(cluster, former), 1, "former node")

    def test_RevertedKeyListAdmitsVouchers(self):
        """The reverted machine knows the other hosts with former keys, and changes its rules while it is alone."""
        with self.cluster() as cluster:
            first, others = cluster[1], [cluster[2], cluster[3]]
            cluster.join = first.host
            cluster.create(1, "--shards=4")
            cluster.ctl("node", "pause")
            for machine in others:
                machine.start()
                wait_for(lambda machine=machine: machine.logged("node.ready"), "the node is a member")
                machine.kill()
                shutil.rmtree(machine.tls_dir)
            first.kill()
            snapshot = shutil.copytree(first.data, cluster.work / "snapshot")
            for machine in (first, *others):
                machine.start()
            cluster.ctl("node", "resume")
            self.assert_placed(cluster, copies=3, up=3)
            for machine in (first, *others):
                machine.kill()
            first.destroy()
            snapshot.rename(first.data)
            restart([first])
            cluster.ctl("user", "add", "ann")
            later = copy_files(cluster[2], "later")
            wait_for(lambda: "former node" in query(cluster, later).stderr, "its key list is newer than the certificates")
            for machine in others:
                machine.start()
            for group in (0, 1):
                wait_for(lambda group=group: first.logged("replica.split", f"group={group} replica="), f"group {group} stops there")

    def test_NodeThatBackupLacks(self):
        """It joins while the clocks are ahead, so its epoch exceeds the restored cluster's."""
        with self.cluster() as cluster, self.cluster() as new:
            set_clocks([cluster[1]], 0)
            create_alone(cluster)
            backup = (f"{cluster.work}/backup", create_key(cluster))
            cluster.ctl("backup", *backup)
            set_clocks([cluster[1], cluster[2]], 3600)
            cluster.ctl("user", "add", "ann")
            cluster[2].start(f"--join={cluster.join}", f"--token={cluster.token}", f"--listen={new[1].host}")
            wait_for(lambda: cluster[2].logged("node.ready"), "a node joins after the backup")
            for machine in cluster.machines.values():
                machine.kill()
            create_alone(new)
            self.assertEqual(json.loads(new.ctl("restore", *backup, "--json"))["ca"], "restored")
            self.assert_fails(query(new, copy_files(cluster[2], "former")), 1, "former node")
            new.ctl("put", "a", "b")

    def test_WorkerReservesItsHost(self):
        with self.cluster() as cluster, self.cluster() as new:
            cluster[1].set_faults(clock_offset_s=0)
            create_alone(cluster)
            cluster.ctl("user", "add", "worker")
            issue(cluster, "worker", f"--host={cluster[2].host}", "--ttl=1h")
            issue(cluster, "worker", f"--host={cluster[3].host}")
            issue(cluster, "worker", f"--host={new[1].host}")
            self.assertEqual([item["user"] for item in certificates(cluster)["issued"]], ["worker", "root"])
            backup = (f"{cluster.work}/backup", create_key(cluster))
            cluster.ctl("backup", *backup)
            cluster.ctl("cert", "revoke", f"{cluster.work}/worker/worker.pem")  # clients do not see this
            cluster[2].start()
            wait_for(lambda: cluster[2].logged("node.not_enrolled", "worker"), "the enrollment is refused")
            cluster[1].set_faults(clock_offset_s=7200)
            wait_for(lambda: cluster[2].logged("node.ready"), "the host is free after the expiry")
            move_disks(cluster, {2: 3})
            cluster[3].start()
            wait_for(lambda: cluster[3].logged("node.refused", "worker"), "the move is refused")
            for machine in cluster.machines.values():
                machine.kill()
            create_alone(new)
            self.assert_fails(new.run("restore", *backup), 1, "certified a worker")

    def test_ProfilesAreTracked(self):
        with self.cluster() as cluster:
            create_alone(cluster)
            init = ("init", f"--join={cluster.join}", f"--token={cluster.token}")
            cluster.ctl(*init)
            self.assertEqual([item["user"] for item in certificates(cluster)["issued"]], ["root"])
            first = cluster.environment
            cluster.environment = first | {"SHARDKV_PROFILE": f"{cluster.work}/other"}
            cluster.ctl(*init)
            cluster.ctl("cert", "rotate", "begin")
            self.assert_fails(cluster.run("cert", "rotate", "finish"), 1, "root", "old CA")
            cluster.environment = first
            self.assertNotIn("old CA", cluster.ctl("cert", "rotate", "begin"))

    def test_MissedRotationExpiredAndMoved(self):
        with self.cluster() as cluster:
            set_clocks(cluster.machines.values(), 0)
            cluster.create(3, "--shards=4")
            self.put_rows(cluster)
            move_disks(cluster, {3: 4})
            cluster.ctl("cert", "rotate", "begin")
            cluster.ctl("cert", "rotate", "finish")
            set_clocks(cluster.machines.values(), 2 * YEAR)
            wait_for(lambda: is_valid(cluster[1], 2 * YEAR) and is_valid(cluster[2], 2 * YEAR), "renewal")

            # The disk of a node that is being removed may have been stolen.
            cluster.ctl("node", "pause")
            cluster.run("node", "remove", cluster[3].host, "--wait-timeout=1s")
            cluster[4].start(f"--join={cluster.join}")
            wait_for(lambda: cluster[4].logged("node.rotation_missed"), "it gets no certificate")
            cluster.ctl("node", "activate", cluster[3].host)
            cluster.ctl("node", "resume")
            self.assert_placed(cluster, copies=3, up=3)
            self.assert_rows(cluster, cluster[4].address)

    def test_CaExpiresDuringRotation(self):
        with self.cluster() as cluster:
            machine = cluster[1]
            set_clocks([machine], 0)
            create_alone(cluster)
            cluster.ctl("cert", "rotate", "begin")
            set_clocks([machine], 150 * YEAR)
            wait_for(lambda: is_valid(machine, 150 * YEAR), "the CA gets new dates")
            set_clocks([machine], 0)
            wait_for(lambda: cluster.run("query").returncode == 0, "the administrator's certificate is valid again")
            cluster.ctl("cert", "rotate", "finish")
            self.assertGreater(certificates(cluster)["ca_expires_at_ms"] / 1000, time.time() + 150 * YEAR)
            cluster.ctl("put", "a", "b")

    def test_LeaderClockWrong(self):
        with self.cluster() as cluster:
            set_clocks(cluster.machines.values(), 0)
            cluster.create(3, "--shards=4")
            for offset_s in (40 * YEAR, -YEAR):
                group = next(item for item in cluster.report()["groups"] if item["id"] == 0)
                replica = next(item for item in group["replicas"] if item["role"] != "leader")
                machine = cluster.at(replica["node"])
                cluster.ctl("node", "pause")  # or the leadership would move away at once
                set_clocks([machine], offset_s)
                cluster.ctl("transfer", "controllers", f"--to={replica['id']}")
                token = json.loads(cluster.ctl("node", "token", "--ttl=1h", "--json"))
                cluster.ctl(*issue(cluster, "root", "--ttl=1h"), "put", "a", "b")
                for item in (token, certificates(cluster)["issued"][0]):
                    self.assertAlmostEqual(item["expires_at_ms"] / 1000, time.time() + 3600, delta=1800)
                set_clocks([machine], 0)
                cluster.ctl("node", "resume")
                cluster.settle(3)

    def test_UnsetClockLosesTie(self):
        with self.cluster() as cluster:
            cluster.create(3, "--shards=4")
            cluster[3].kill()
            set_clocks([cluster[2]], in_1970())
            restart([cluster[1], cluster[2]])
            token = json.loads(cluster.ctl("node", "token", "--ttl=1h", "--json"))
            self.assertGreater(token["expires_at_ms"] / 1000, time.time())


if __name__ == "__main__":
    main()
