"""Watches, leases and locks during faults, and their other tests against etcd. The sleeps let TTLs pass."""
import contextlib
import tempfile
import time
import unittest

import etcd_gateway
import grpc
import test_lease_lock
import test_watch
from cluster import Cluster
from etcd_client import Etcd
from nodes import wait_for
from two_clients import TwoClients


class Reference(test_watch.Compatible, test_lease_lock.Compatible, TwoClients):
    @classmethod
    def start_servers(cls):
        return [cls.enterClassContext(etcd_gateway.Etcd())] * 2


class Faults(TwoClients):
    @classmethod
    def start_servers(cls):
        cls.cluster = cls.enterClassContext(Cluster(etcd_gateway.BIN_DIR))
        return [cls.enterClassContext(etcd_gateway.Gateway(cls.cluster, "--timeout=3s")) for _ in range(2)]

    def ctl(self, *arguments):
        done = self.cluster.ctl(*arguments)
        self.assertEqual(done.returncode, 0, done.stderr)

    def test_progress_during_a_failover(self):
        seen = acknowledged = self.put()
        stream = self.watch()
        for turn in range(40):
            if turn == 10:
                leader = self.cluster.leader()
                self.cluster.kill(leader)
                self.addCleanup(self.cluster.start_replica, leader)
            write = self.a.Put.future(key=self.key)
            stream.send(progress_request={})
            while (reply := stream.receive()).events:
                for event in reply.events:
                    seen += 1
                    self.assertEqual(event.kv.mod_revision, seen)
            self.assertEqual(reply.header.revision, seen)
            self.assertGreaterEqual(seen, acknowledged)
            with contextlib.suppress(grpc.RpcError):
                acknowledged = write.result().header.revision
        self.assertGreater(self.put(), seen)

    def test_progress_notification(self):
        stream = self.watch(progress_notify=True, watch_id=7)
        revision = self.a.Put(key=b"other").header.revision
        reply = stream.receive()
        self.assertEqual((reply.watch_id, reply.header.revision, len(reply.events)), (7, revision, 0))

    def test_compaction_cancels_a_stalled_watcher(self):
        revisions = [self.put(value=bytes(400_000)) for _ in range(30)]
        slow = self.enterContext(Etcd(self.servers[1].address, options=[("grpc.http2.bdp_probe", 0)]))
        stream = self.watch(slow, start_revision=revisions[0], prev_kv=True)
        self.a.Compact(revision=revisions[-1])
        time.sleep(8)
        while (reply := stream.receive()).events:
            for event in reply.events:
                self.assertEqual(event.kv.mod_revision, revisions.pop(0))
                self.assertEqual(event.prev_kv.version, event.kv.version - 1)
        self.assertEqual((reply.canceled, reply.compact_revision), (True, revisions[-1]))

    def test_paused_gateway_skips_nothing(self):
        stream = self.watch()
        with self.servers[1].paused():
            revisions = [self.put(value=bytes(1000)) for _ in range(100)]
            self.a.Compact(revision=revisions[50])
            time.sleep(8)
        while revisions and not (reply := stream.receive()).canceled:
            for event in reply.events:
                self.assertEqual(event.kv.mod_revision, revisions.pop(0))
        if revisions:
            stream = self.watch(start_revision=reply.compact_revision)
            self.assert_revisions(stream, revisions[-50:])
        self.assert_revisions(stream, [self.put()])

    def test_outage(self):
        renewed, abandoned = self.grant(3), self.grant(3)
        self.put(b"renewed", lease=renewed)
        self.put(b"abandoned", lease=abandoned)
        stream = self.watch()
        strict = self.enterContext(self.b.Watch(create_request=self.keys, metadata=[("hasleader", "true")]))
        strict.receive()
        with self.cluster.stopped_group():
            stream.send(progress_request={})
            self.assert_fails("UNAVAILABLE", "etcdserver: no leader", self.renew, lease=renewed)
            self.assert_fails("UNAVAILABLE", "etcdserver: no leader", strict.receive)
        self.assertEqual(stream.receive().watch_id, -1)
        time.sleep(1)
        wait_for(lambda: self.assertEqual(self.renew(renewed), 3) or self.count() == 1, "one lease expires")
        self.assertEqual(self.events(stream, 1)[0].kv.key, self.key + b"abandoned")
        self.a.LeaseRevoke(ID=renewed)

    def test_rows_expire_without_a_gateway(self):
        renewed = self.grant(3)
        self.put(b"renewed", lease=renewed)
        self.put(b"abandoned", lease=self.grant(3))
        for server, client in zip(self.servers, (self.a, self.b), strict=True):
            server.kill()
            with self.assertRaises(grpc.RpcError):  # an idle client may not notice that its connection is closed
                client.Status()
        time.sleep(3.5)
        for server, client in zip(self.servers, (self.a, self.b), strict=True):
            server.start()
            self.assertEqual(client.LeaseTimeToLive(ID=renewed, wait_for_ready=True).TTL, 0)
        wait_for(lambda: self.assertEqual(self.renew(renewed), 3) or self.count() == 1, "one lease expires")
        self.a.LeaseRevoke(ID=renewed)

    def test_renewal_races_with_expiry(self):
        grants = [(self.grant(2), time.monotonic()) for _ in range(200)]
        with self.b.LeaseKeepAlive() as stream:
            for n, (lease, granted_at) in enumerate(grants):
                time.sleep(max(0, granted_at + 1.98 + n / 2500 - time.monotonic()))
                stream.send(ID=lease)
            renewed = {reply.ID for reply in (stream.receive() for _ in grants) if reply.TTL}
        time.sleep(0.1)
        listed = {status.ID for status in self.a.LeaseLeases().leases} & dict(grants).keys()
        self.assertLessEqual(listed, renewed)
        self.assertLessEqual({lease for lease, at in grants if lease in renewed and time.monotonic() < at + 3.9}, listed)

    def test_restore(self):
        backup = self.enterContext(tempfile.TemporaryDirectory()) + "/backup"
        lease = self.grant()
        self.a.Campaign(name=self.key, lease=lease, value=b"saved")
        self.ctl("backup", backup)
        revision = self.a.Campaign(name=self.key, lease=lease, value=b"lost").header.revision
        observer = self.enterContext(self.b.Observe(name=self.key))
        self.assertEqual(observer.receive().kv.value, b"lost")
        waiter = self.b.Lock.future(name=self.key)
        wait_for(lambda: self.count() == 2, "the waiter has a key")
        streams = [self.watch(), self.watch(start_revision=2**62)]
        self.ctl("restore", backup, "--prefix=etcd:{default}", "--rollback", "--yes")
        for stream in streams:
            reply = stream.receive()
            self.assertTrue(reply.canceled)
            self.assertGreater(reply.compact_revision, revision)
        self.assertEqual(observer.receive().kv.value, b"saved")
        self.assert_fails("UNKNOWN", "mutex: session is expired", waiter.result)
        self.assertEqual(self.renew(lease), 600)
        self.assert_revisions(self.watch(), [self.put()])


if __name__ == "__main__":
    unittest.main()
