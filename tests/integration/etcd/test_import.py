"""`shardkv-etcd import`, with Debian's etcd as the source."""
import contextlib
import shutil
import signal
import subprocess
import threading
import time
import unittest
from pathlib import Path

import etcd_gateway
import grpc
from etcd_client import Etcd, prefix
from etcd_gateway import PROGRAM, Gateway, SmallCluster
from nodes import wait_for
from server_process import ServerProcess

ALL = prefix(b"")


class Import(ServerProcess):
    def __init__(self, cluster, *flags):
        super().__init__(cluster.environment)
        self.command = ["setpriv", "--pdeathsig=KILL", PROGRAM, "import", *flags]

    def start(self):
        with open(f"{self.work}/log", "wb") as log:
            self.process = subprocess.Popen(self.command, env=self.environment, stdout=log, stderr=log)

    def wait_for_line(self, text):
        wait_for(lambda: text in self.log() or self.process.poll() is not None, text)
        assert text in self.log(), self.log()

    def reach(self, response):
        self.wait_for_line(f"following: revision {response.header.revision},")

    def finish(self, code, text):
        actual = self.process.wait(120)
        self.process = None
        assert actual == code and text in self.log(), f"exit code {actual}:\n{self.log()}"

    def cut_over(self, code=0, text="is open"):
        self.process.send_signal(signal.SIGUSR1)
        self.finish(code, text)


def put_many(etcd, keys, value=b"v", step=100):
    for start in range(0, len(keys), step):
        etcd.Txn(success=[{"request_put": {"key": key, "value": value}} for key in keys[start:start + step]])


class ImportCase(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(SmallCluster())

    def setUp(self):
        self.name = self._testMethodName[:60]
        self.gateway = self.enterContext(Gateway(self.cluster, f"--keyspace={self.name}"))
        self.target = self.enterContext(Etcd(self.gateway.address))
        self.target.Range(**ALL)

    def start_source(self, *flags):
        self.server = self.enterContext(etcd_gateway.Etcd(*flags))
        self.source = self.enterContext(Etcd(self.server.address))

    def restart_source(self):
        self.server.start()
        self.source = self.enterContext(Etcd(self.server.address))
        wait_for(lambda: not self.source.Range.future(key=b"a").exception(), "the source answers")

    def start_import(self, *flags, keyspace=None, quiet="200ms"):
        flags += (f"--quiet-time={quiet}",) if quiet else ()
        return self.enterContext(Import(self.cluster, f"--from={self.server.url}", f"--keyspace={keyspace or self.name}", *flags))

    def assert_closed(self):
        for call in self.target.Range, self.target.Put:
            with self.assertRaisesRegex(grpc.RpcError, "import"):
                call(key=b"a")

    def assert_copied(self):
        copy, original = self.target.Range(**ALL), self.source.Range(**ALL)
        self.assertTrue(copy.kvs == original.kvs, f"the keys differ; there are {copy.count} and {original.count}")
        self.assertGreater(copy.header.revision, original.header.revision)


class ImportTest(ImportCase):
    def test_keys_keep_their_revisions_and_leases(self):
        self.start_source("--max-txn-ops=20")
        leases = {7: 600, 2**63 - 1: 900, **{1000 + i: 700 for i in range(70)}}
        for grant in [self.source.LeaseGrant.future(ID=lease, TTL=ttl) for lease, ttl in leases.items()]:
            grant.result()
        for key in b"lock/z", b"lock/a", b"lock/z":
            self.source.Put(key=key, lease=7)
        put_many(self.source, [b"\xff\xff", b"\0", b"k" * 5000, *(b"%d" % i for i in range(200))], step=20)
        last = self.source.Put(key=b"large", value=bytes(range(256)) * 5000).header.revision
        self.start_import().finish(0, "imported 206 keys and 72 leases")
        self.assert_copied()
        copies = [self.target.LeaseTimeToLive(ID=lease.ID) for lease in self.target.LeaseLeases().leases]
        self.assertEqual({lease.ID: lease.grantedTTL for lease in copies if lease.TTL > 400}, leases)
        with self.target.Watch(create_request={**ALL, "start_revision": last}) as watch:
            self.assertGreater(watch.receive().compact_revision or watch.receive().compact_revision, last)
        self.gateway.kill()
        self.gateway.start()
        self.target = self.enterContext(Etcd(self.gateway.address))
        self.assert_copied()
        self.target.LeaseRevoke(ID=7)
        self.start_import().finish(1, "has been written to")
        self.assertEqual(self.target.Range(**prefix(b"lock/")).count, 0)

    def test_follow_survives_restarts_and_compaction(self):
        self.start_source()
        put_many(self.source, [b"a", b"b", b"c", b"d", b"z"])
        first = self.start_import("--follow")
        first.wait_for_line("verified 5 keys")
        self.assert_closed()
        self.source.DeleteRange(key=b"a")
        first.reach(self.source.Put(key=b"b", value=b"watched"))
        with first.paused():
            self.server.kill()
            self.restart_source()
            self.source.DeleteRange(key=b"b", range_end=b"d")
            self.source.Put(key=b"c", value=b"again")
            last = self.source.DeleteRange(key=b"z")
            self.source.Compact(revision=last.header.revision, physical=True)
        first.reach(last)
        second = self.start_import("--follow")
        first.finish(1, "taken over")
        second.kill()
        self.assert_closed()
        second.start()
        second.wait_for_line("verified 2 keys")
        self.source.Put(key=b"last", lease=self.source.LeaseGrant(TTL=600).ID)
        second.cut_over()
        self.assert_copied()

    def test_a_wrong_copy_or_source_is_refused(self):
        self.start_source()
        self.source.Put(key=b"a", value=b"right")
        run = self.start_import("--follow")
        run.wait_for_line("verified")
        run.kill()
        [row] = self.cluster.ctl("ls", f"etcd:{{{self.name}}}v").stdout.split()
        self.cluster.ctl_as_gateway("put", row, "wrong").check_returncode()
        self.start_import().finish(1, "the copy of 'a' differs")
        self.server.kill()
        shutil.rmtree(f"{self.server.work}/data")
        self.restart_source()
        self.start_import().finish(1, "does not match the source's history")
        self.start_source()
        self.start_import().finish(1, "another etcd cluster")
        self.assert_closed()

    def test_a_lost_source_leaves_its_last_complete_revision(self):
        self.start_source("--max-request-bytes=10000000")
        self.start_import("--source-lost").finish(1, "no unfinished import")
        put_many(self.source, [b"changed", b"deleted"])
        self.source.Put(key=b"leased", lease=self.source.LeaseGrant(ID=7, TTL=600).ID)

        def interrupt_a_pass():
            put_many(self.source, [b"%d" % i for i in range(20)])
            self.source.Put(key=b"too large", value=bytes(8 * 2**20 + 1))
            self.start_import().finish(1, "exceeds 8 MiB")
            self.source.DeleteRange(key=b"too large")

        interrupt_a_pass()
        self.start_import("--source-lost").finish(1, "first copy is incomplete")
        self.assert_closed()
        run = self.start_import("--follow")
        run.wait_for_line("verified")
        run.reach(self.source.Put(key=b"followed"))
        run.kill()
        saved = self.source.Range(**ALL)
        self.source.DeleteRange(key=b"deleted")
        put_many(self.source, [b"changed", b"added"], b"later")
        interrupt_a_pass()
        self.server.kill()
        with Import(self.cluster, "--source-lost", "--lease-ttl=5m", f"--keyspace={self.name}") as run:
            run.finish(0, f"1 leases of revision {saved.header.revision}, unverified")
        copy = self.target.Range(**ALL)
        self.assertEqual(*([(kv.key, kv.value, kv.create_revision, kv.version, kv.lease) for kv in each.kvs] for each in (copy, saved)))
        self.assertGreater(copy.header.revision, 10**13)
        self.assertEqual(self.target.LeaseTimeToLive(ID=7).grantedTTL, 300)
        self.start_import("--source-lost").finish(1, "no unfinished import")

    def test_leases_that_end_do_not_delay_the_cut_over(self):
        self.start_source()
        leases = range(1, 401)
        for grant in [self.source.LeaseGrant.future(ID=lease, TTL=600) for lease in leases]:
            grant.result()
        for put in [self.source.Put.future(key=b"%d" % lease, lease=lease) for lease in leases]:
            put.result()
        run = self.start_import()
        for lease in leases:
            if run.process.poll() is None:
                self.source.LeaseRevoke(ID=lease)  # what etcd does at an expiry
                time.sleep(0.05)
        run.finish(0, "is open")
        kept = {kv.lease for kv in self.target.Range(**ALL).kvs}
        self.assertIn(leases[-1], kept)
        self.assertEqual({lease.ID for lease in self.target.LeaseLeases().leases}, kept)

    def test_password_and_bad_arguments(self):
        self.start_source("--bcrypt-cost=4")
        for flag, text in (("--from=http://u:secret@127.0.0.1", "--from-user"), ("--from=etcd", "expected http"),
                           ("--from-user=root", "password"), ("--from-tls-ca=x", "https"),
                           ("--lease-ttl=5s", "--source-lost")):
            self.start_import(flag).finish(2, text)
        self.start_import(keyspace="{").finish(2, "letters")
        self.start_import(keyspace="absent").finish(1, "no such keyspace")
        self.source.Put(key=b"a")
        self.server.etcdctl("user", "add", "root:secret")
        self.server.etcdctl("auth", "enable")
        password = Path(self.server.work, "password")
        login = ["--from-user=root", f"--from-password-file={password}"]
        self.start_import().finish(1, "use --from-user")
        password.write_text("wrong\n")
        self.start_import(*login).finish(1, "authentication failed")
        self.assertEqual(self.target.Range(**ALL).count, 0)
        password.write_text("secret\n")
        run = self.start_import("--follow", *login)
        run.wait_for_line("verified")
        self.server.etcdctl("--user=root:secret", "put", "b", "watched")
        run.cut_over(text="imported 2 keys")
        self.assertNotIn("interrupted", run.log())


@contextlib.contextmanager
def repeating(action, interval_s):
    stop = threading.Event()

    def run():
        for count in range(1000):
            action(count)
            if stop.wait(interval_s):
                break
    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


class ForgottenClients(ImportCase):
    def test_a_slow_writer_is_named(self):
        self.start_source()
        with repeating(lambda count: self.source.Put(key=b"orders", value=b"%d" % count), 1.5):
            run = self.start_import(quiet=None)
            run.finish(1, "most recently to 'orders'")
        self.assertIn(f"shardctl etcd delete {self.name}", run.log())
        self.assert_closed()
        self.start_import().finish(0, "is open")
        self.assert_copied()


class LostHistory(ImportCase):
    def follow(self):
        self.follower = self.start_import("--follow")
        self.follower.wait_for_line("following")

    def save_source(self):
        self.server.kill()
        shutil.copytree(f"{self.server.work}/data", f"{self.server.work}/saved")
        self.restart_source()

    @contextlib.contextmanager
    def replaced_source(self, is_empty):
        """The import continues once the source has passed the copy's revision."""
        with self.follower.paused():
            self.server.kill()
            shutil.rmtree(f"{self.server.work}/data")
            if not is_empty:
                shutil.copytree(f"{self.server.work}/saved", f"{self.server.work}/data")
            self.restart_source()
            yield

    def assert_copy_is_kept(self, saved):
        self.follower.process.send_signal(signal.SIGUSR1)
        self.follower.finish(1, "emptied or restored")
        self.start_import("--source-lost").finish(0, "is open")
        self.assertEqual(self.target.Range(**ALL).kvs, saved.kvs)

    def test_a_restored_source_deletes_nothing(self):
        self.start_source()
        put_many(self.source, [b"old", b"busy"])
        self.save_source()
        self.source.Put(key=b"new")
        saved = self.source.Range(**ALL)
        self.follow()
        with self.replaced_source(is_empty=False):
            put_many(self.source, [b"busy"] * 3, step=1)
        self.assert_copy_is_kept(saved)

    def test_an_emptied_and_compacted_source_deletes_nothing(self):
        self.start_source()
        self.source.Put(key=b"old")
        saved = self.source.Range(**ALL)
        self.follow()
        with self.replaced_source(is_empty=True):
            self.source.Put(key=b"other")
            self.source.DeleteRange(key=b"other")
            self.source.Compact(revision=self.source.Put(key=b"other").header.revision)
        self.assert_copy_is_kept(saved)

    def test_other_values_at_the_same_revisions_are_found(self):
        self.start_source()
        self.source.Put(key=b"a", value=b"before")
        self.follow()
        with self.replaced_source(is_empty=True):
            self.source.Put(key=b"a", value=b"later!")
        self.follower.cut_over(1, "the copy of 'a' differs")


if __name__ == "__main__":
    unittest.main()
