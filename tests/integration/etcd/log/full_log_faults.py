"""A keyspace's log during failures, and when space or memory runs out."""
import time
import unittest
from pathlib import Path
from unittest import mock

from cluster import Cluster
from etcd_client import prefix
from etcd_gateway import PROGRAM, SmallCluster
from log_case import ROWS, LogCase, compact, error_of, fill, metric, state
from machine_faults import MachineFaults
from nodes import wait_for
from server_process import BIN_DIR


class Faults(LogCase):
    def test_failover_under_load(self):
        self.cluster = self.enterContext(Cluster(BIN_DIR))
        with self.load([self.connect(), self.connect()]) as progress:
            progress()
            self.cluster.kill(self.cluster.leader())
            progress()

    def test_migration_under_load(self):
        self.cluster = self.enterContext(SmallCluster(2))
        with self.load([self.connect(), self.connect()]) as progress:
            for arguments in ("leave", "1"), ("join", f"1={self.cluster.replicas[0]}"), ("leave", "2"):
                progress()
                self.ctl(*arguments, "--wait")
            progress()


class OneGroup(LogCase):
    def setUp(self):
        self.cluster = self.enterContext(SmallCluster())

    def test_competing_gateways_lose_few_commits(self):
        clients = [self.connect() for _ in range(3)]
        with self.load(clients, threads=16) as progress:
            progress(puts=1000)
        lost, won = (sum(metric(client, name) for client in clients) for name in ("commit_lost", "commit"))
        print(f"{lost} commits lost, {won} won")
        self.assertLess(lost, won / 2)

    def test_a_large_revision_is_atomic_when_its_gateway_dies(self):
        survivor = self.connect()
        for delay in 0.03, 0.15:
            fill(survivor, b"k", 20000, b"")
            before = survivor.Range(key=b"a").header.revision
            victim = self.connect()
            deletion = victim.DeleteRange.future(**prefix(b"k"))
            time.sleep(delay)
            victim.gateway.kill()
            outcomes = [(0, before + 2), (20000, before + 1)] if deletion.exception() else [(0, before + 2)]
            survivor.Put(key=b"a")
            for client in survivor, self.connect():
                reply = client.Range(**prefix(b"k"), count_only=True)
                self.assertIn((reply.count, reply.header.revision), outcomes)

    def test_a_busy_gateway_does_not_starve_a_large_revision(self):
        busy, deleter = self.connect(), self.connect()
        fill(deleter, b"k", 60000, b"")
        deletion = deleter.DeleteRange.future(**prefix(b"k"))
        while not deletion.done():
            busy.Put(key=b"a")
        self.assertEqual(deletion.result().deleted, 60000)
        self.assertLess(metric(deleter, "commit_lost"), 6)

    def test_the_sweep_keeps_up_with_updates_while_gateways_load(self):
        writer = self.connect()
        written = []
        for _ in range(8):
            end, count = time.monotonic() + 1, 0
            while time.monotonic() < end:
                fill(writer, b"k", 100)
                count += 101 + writer.DeleteRange(**prefix(b"k00000")).deleted
                compact(writer)
            written.append(count)
            fresh = self.connect()
            self.assertEqual(state(fresh), state(writer))
            fresh.gateway.kill()
        self.assertLess(self.rows("r"), sum(written[-5:]))

    def test_a_gateway_reloads_when_the_records_that_it_lacks_are_swept(self):
        writer, paused = self.connect(), self.connect()
        writer.Put(key=b"gone")
        state(paused)
        with paused.gateway.paused():
            for _ in range(90):  # more than the watch history
                writer.Put(key=b"big", value=bytes(1 << 20))
            writer.DeleteRange(key=b"gone")
            compact(writer)
            wait_for(lambda: self.rows("r") == 2, "the sweep has finished")
        self.assertEqual(state(paused), state(writer))
        self.assertEqual(metric(paused, "load"), 2)

    def check_removals(self, exhaust):
        client = self.connect()
        self.ctl("etcd", "create", "default", "--retention=manual")
        fill(client, b"k", 1500, bytes(1000))
        lease = client.LeaseGrant(TTL=600).ID
        exhaust()
        wait_for(lambda: "space exceeded" in error_of(client.Put, key=b"a"), "puts are refused")
        pairs = [(client.Put.future(key=b"a"), client.DeleteRange.future(key=b"k%06d" % i)) for i in range(20)]
        for put, deletion in pairs:
            self.assertIn("space exceeded", put.exception().details())
            self.assertEqual(deletion.result().deleted, 1)
        client.LeaseRevoke(ID=lease)
        client.Compact(revision=client.DeleteRange(**prefix(b"k")).header.revision)
        wait_for(lambda: self.rows("v") == 0, "the values are swept")
        return client

    def test_a_full_quota_refuses_only_growth(self):
        client = self.check_removals(lambda: self.ctl("quota", "set", f"--prefix={ROWS}", "--bytes=1MiB"))
        wait_for(lambda: not error_of(client.Put, key=b"a"), "puts work again")

    def test_a_full_disk_refuses_only_growth(self):
        faults = MachineFaults(Path(PROGRAM).parents[1], Path(self.cluster.work) / "faults")
        self.cluster.server(1).kill()
        with mock.patch.dict(self.cluster.environment, faults.environment):
            self.cluster.start_group(1)
        self.check_removals(lambda: faults.set(free_bytes=64 << 20))

    def test_a_full_index_refuses_only_growth(self):
        client = self.connect("--memory=64MiB")
        self.ctl("etcd", "create", "default", "--retention=manual")
        errors = (error_of(client.Put, key=b"k%d" % i + bytes(100_000)) for i in range(640))
        self.assertIn("space exceeded", next(filter(None, errors)))
        client.DeleteRange(**prefix(b"k1"))
        client.Compact(revision=client.DeleteRange(**prefix(b"k0")).header.revision)
        wait_for(lambda: not error_of(client.Put, key=b"a"), "puts work again")


if __name__ == "__main__":
    unittest.main()
