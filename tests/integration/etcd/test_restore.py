"""Restores, forced recoveries and migrations beneath a running gateway."""
import json
import shutil
import subprocess
import threading
import unittest

from etcd_client import Etcd
from etcd_gateway import gateways
from etcd_keyspaces import KeyspaceTest, contents, failure
from nodes import wait_for
from server_process import BIN_DIR


class Restores(KeyspaceTest):
    def start(self, groups=1):
        self.cluster, [self.gateway] = self.enterContext(gateways(groups=groups))
        self.etcd = self.enterContext(Etcd(self.gateway.address))
        contents(self.etcd)
        return f"{self.cluster.work}/backup"

    def ctl(self, *arguments, code=0):
        done = self.cluster.ctl("--timeout=25s", *arguments)
        self.assertEqual(done.returncode, code, done.stderr)
        return done.stdout if code == 0 else done.stderr

    def put(self, key, **fields):
        return self.etcd.Put(key=key, value=key * 100, **fields).header.revision

    def assert_new_history(self, etcd, *arguments):
        super().assert_new_history(etcd, *arguments)
        self.assertLess(etcd.Range(key=b"a").header.revision, 10**14)  # Lua's JSON library rounds longer numbers

    def listed(self, name="default"):
        return json.loads(self.ctl("etcd", "list", name, "--json"))["keyspaces"][0]

    def test_every_restore_starts_a_new_history(self):
        place = self.start()
        lease, revoked = (self.etcd.LeaseGrant(TTL=1000).ID for _ in range(2))
        self.put(b"leased", lease=lease)
        self.etcd.LeaseRevoke(ID=revoked)
        for batch in range(5):  # more rows than one transaction of the restore takes
            self.etcd.Txn(success=[{"request_put": {"key": b"%d/%d" % (batch, i), "value": b"v"}} for i in range(120)])
        unrelated = ("etcd:old", "etcd:{old}h", "etcd:{old}r0000000000000001", "etcd:{default}note")
        for key in unrelated:
            self.cluster.ctl_as_gateway("put", key, "old").check_returncode()
        self.assertIn("other keys", self.ctl("etcd", "create", "old", code=1))
        saved = contents(self.etcd)
        self.ctl("backup", place)
        self.ctl("etcd", "create", "newer")
        self.assertIn("only a part", self.ctl("restore", place, "--prefix=etcd:{default}r", code=2))
        self.assertIn("no keyspace", self.ctl("restore", place, "--keyspace=newer", "--rollback", "--yes", code=4))
        self.ctl("restore", place, "--prefix=etcd:{old}r")
        for flags in (["--overwrite"], ["--prefix=etc", "--overwrite"], ["--keyspace=default", "--overwrite"], ["--rollback", "--yes"]):
            self.etcd.LeaseRevoke(ID=lease)
            issued = self.put(b"later")
            watch = self.watch(self.etcd)
            self.assertIn("--overwrite", self.ctl("restore", place, code=1))
            self.assertIn("would replace", self.ctl("restore", place, "--dry-run"))
            self.assertEqual((self.listed()["revision"], self.listed("newer")["revision"]), (issued, 1))
            self.ctl("restore", place, *flags)
            self.assert_new_history(self.etcd, saved, issued, watch)
        self.assertGreater(self.listed("newer")["revision"], 1)

        issued = self.put(b"later")
        self.start()
        for _ in range(2):
            self.ctl("restore", place)
            self.assert_new_history(self.etcd, saved, issued)
            issued = self.listed()["revision"]
        self.assertEqual(self.ctl("ls", "etcd:{default}l").split(), [f"etcd:{{default}}l{lease:016x}"])
        self.assertGreater(self.etcd.LeaseTimeToLive(ID=lease).TTL, 900)
        self.assertEqual([self.ctl("get", key).strip() for key in unrelated], ["old"] * len(unrelated))
        self.assertLessEqual(len(self.ctl("ls", "etcd:{@").split()), 1)

    def test_an_interrupted_restore_of_one_keyspace_resumes(self):
        place = self.start()
        self.put(b"saved")
        saved = contents(self.etcd)
        self.ctl("backup", place, "--keyspace=default")
        self.ctl("backup", "verify", place)
        self.assertIn("another destination", self.ctl("backup", place, code=2))
        self.ctl("backup", place + "-none", "--keyspace=none", code=4)
        self.ctl("put", "other", "1")
        issued = [self.put(b"long" * 2000)]

        def write():
            while not failure(lambda: issued.append(self.put(b"busy"))):
                pass
        writer = threading.Thread(target=write, daemon=True)
        writer.start()
        with subprocess.Popen([f"{BIN_DIR}/shardctl", "restore", place, "--overwrite", "--rate=1KiB/s"],
                              env=self.cluster.environment, stderr=subprocess.DEVNULL) as slow:
            try:
                wait_for(lambda: self.listed()["state"] == "restoring", "the head is marked", 30)
            finally:
                slow.kill()
        writer.join()
        self.assertIn("being restored", failure(self.etcd.Range, key=b"saved"))
        self.ctl("backup", place + "-torn")
        self.ctl("restore", place)
        self.assert_new_history(self.etcd, saved, issued[-1])
        self.assertIn("skipped", self.ctl("restore", place + "-torn", "--overwrite", code=1))
        self.assertEqual(contents(self.etcd), saved)
        self.ctl("restore", place, "--rollback", "--yes")
        self.ctl("get", "other")

    def test_revisions_rise_although_all_clocks_are_behind_them(self):
        place = self.start()
        self.ctl("etcd", "create", "ahead")
        older = json.loads(self.ctl("backup", place, "--json"))["backup"]
        future = 1 << 52
        key = b"etcd:{ahead}h".hex()
        head = bytearray.fromhex(self.ctl("get", "--hex", key))
        head[30:38] = future.to_bytes(8, "little")  # the revision
        self.cluster.ctl_as_gateway("put", "--hex", key, head.hex()).check_returncode()
        self.assertEqual(self.listed("ahead")["revision"], future)
        self.ctl("restore", place)
        self.assertGreater(self.listed("ahead")["revision"], future)

        # Only a newer backup remembers that revision.
        self.ctl("backup", place)
        issued = self.listed("ahead")["revision"]
        self.ctl("etcd", "delete", "ahead", "--yes")
        self.ctl("restore", place, f"--backup={older}", "--keyspace=ahead")
        self.assertGreater(self.listed("ahead")["revision"], issued)

    def test_a_point_in_the_journal_is_restored(self):
        place = self.start()

        def latest():
            done = self.cluster.ctl("restore", place, "--dry-run", "--json")
            plan = json.loads(done.stdout) if done.returncode == 0 else None
            return plan and plan["journal"] and plan["keyspaces"][0]["action"] == "restore" and plan["point"]
        with subprocess.Popen([f"{BIN_DIR}/shardctl", "backup", place, "--follow"], env=self.cluster.environment,
                              stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as follower:
            try:
                wait_for(latest, "the journal has begun", 30)
                self.put(b"saved")
                saved = contents(self.etcd)
                point = wait_for(latest, "the journal has the first put", 30)
                issued = self.put(b"later")
                wait_for(latest, "the journal has the second put", 30)
            finally:
                follower.kill()
        watch = self.watch(self.etcd)
        self.ctl("restore", place, f"--until={point}", "--overwrite")
        self.assert_new_history(self.etcd, saved, issued, watch)

    def test_a_recovery_starts_a_new_history_but_a_migration_does_not(self):
        self.start(groups=2)
        self.put(b"saved")
        saved = contents(self.etcd)
        group = self.listed()["group"]
        data, stop = str(self.cluster.server(group).data), self.cluster.server(group).kill

        def recover():
            stop()
            shutil.rmtree(data)
            shutil.copytree(data + ".old", data)
            subprocess.run([f"{BIN_DIR}/shardkv", "recover", f"--data={data}", "--confirm=recover"],
                           env=self.cluster.environment, capture_output=True, check=True)
            self.cluster.start_group(group)
        stop()
        shutil.copytree(data, data + ".old")
        self.cluster.start_group(group)
        contents(self.etcd)
        issued = self.put(b"lost")
        watch = self.watch(self.etcd)
        recover()
        self.assert_new_history(self.etcd, saved, issued, watch)

        # No gateway remembers the lost revisions, and the mark migrates.
        stop()
        shutil.rmtree(data + ".old")
        shutil.copytree(data, data + ".old")
        self.cluster.start_group(group)
        contents(self.etcd)
        issued = self.put(b"lost")
        self.gateway.kill()
        recover()
        self.assertEqual(self.listed()["state"], "recovered")
        self.ctl("etcd", "move", "default", str(3 - group), "--wait")
        self.assertEqual(self.listed()["group"], 3 - group)
        self.gateway.start()
        self.assert_new_history(self.etcd, saved, issued)

        issued = self.put(b"kept")
        watch = self.watch(self.etcd)
        self.ctl("etcd", "move", "default", str(group), "--wait")
        self.assertEqual(self.put(b"next"), issued + 1)
        self.assertEqual(watch.receive().events[0].kv.key, b"next")


if __name__ == "__main__":
    unittest.main()
