"""The Lease, Lock and Election services. full_coordination.py also runs the Compatible tests against etcd."""
import subprocess
import time
import unittest

from etcd_gateway import ENVIRONMENT, etcdctl_command
from two_clients import TwoClients

NO_LEASE = "etcdserver: requested lease not found"


class Compatible:
    def test_grant_and_revoke(self):
        lease = self.grant()
        self.assert_fails("FAILED_PRECONDITION", "etcdserver: lease already exists", self.b.LeaseGrant, ID=lease, TTL=5)
        revision = [self.put(suffix, lease=lease) for suffix in (b"b", b"a")][-1]
        reply = self.b.LeaseTimeToLive(ID=lease, keys=True)
        self.assertEqual((reply.grantedTTL, sorted(reply.keys)), (600, [self.key + b"a", self.key + b"b"]))
        self.assertIn(reply.TTL, range(500, 600))
        self.assertIn(lease, [status.ID for status in self.b.LeaseLeases().leases])
        self.assertEqual(self.b.LeaseRevoke(ID=lease).header.revision, revision + 1)
        self.assertEqual((self.count(), self.a.LeaseTimeToLive(ID=lease).TTL, self.renew(lease)), (0, -1, 0))
        self.assertNotIn(lease, [status.ID for status in self.a.LeaseLeases().leases])
        self.assert_fails("NOT_FOUND", NO_LEASE, self.a.LeaseRevoke, ID=lease)

    def test_longest_ttl(self):
        longest = 9_000_000_000
        self.assert_fails("OUT_OF_RANGE", "etcdserver: too large lease TTL", self.a.LeaseGrant, TTL=longest + 1)
        lease = self.grant(longest)
        self.assertEqual(self.renew(lease), longest)
        self.assertAlmostEqual(self.b.LeaseTimeToLive(ID=lease).TTL, longest, delta=100)

    def test_keep_alive_replies_in_order(self):
        expected = [(self.grant(500), 500), (12345, 0), (self.grant(), 600)] * 120
        with self.b.LeaseKeepAlive() as stream:
            for lease, _ in expected:
                stream.send(ID=lease)
            stream.close_send()
            self.assertEqual([(reply.ID, reply.TTL) for reply in iter(stream.receive, None)], expected)

    def test_expiry_spares_a_reused_id(self):
        reused = self.grant(4)
        self.a.LeaseRevoke(ID=reused)
        self.b.LeaseGrant(ID=reused, TTL=600)
        self.put(lease=reused)
        stream = self.watch(filters=["NOPUT"])
        lease = self.grant(4)
        self.a.Txn(success=[{"request_put": {"key": self.key + suffix, "lease": lease}} for suffix in (b"a", b"b")])
        time.sleep(0.5)
        renewed_at = time.monotonic()
        self.assertEqual(self.renew(lease), 4)
        self.assertEqual(len(stream.receive().events), 2)
        self.assertGreater(time.monotonic() - renewed_at, 3.99)
        self.assertEqual((self.count(), self.renew(lease), self.renew(reused)), (1, 0, 600))

    def queue(self, method, **fields):
        stream = self.watch()
        future = method.future(name=self.key, **fields)
        self.events(stream, 1)
        return future

    def test_lock_order_and_cancellation(self):
        leases = [self.a.LeaseGrant(ID=lease, TTL=600).ID for lease in (0xf, 0xe, -0xd, 0xc)]
        held = self.a.Lock(name=self.key, lease=leases[0])
        canceled, second, third = (self.queue(self.b.Lock, lease=lease) for lease in leases[1:])
        stream = self.watch()
        canceled.cancel()
        self.assertEqual(self.events(stream, 1)[0].kv.key, self.key + b"/e")
        self.assertEqual(self.b.Lock(name=self.key, lease=leases[0]).key, held.key)
        self.assertFalse(second.done())
        self.a.Unlock(key=held.key)
        self.assertEqual((second.result().key, self.count(), third.done()), (self.key + b"/-d", 2, False))
        self.a.LeaseRevoke(ID=leases[2])
        third.result()

    def test_lock_without_a_lease(self):
        self.assert_fails("UNKNOWN", NO_LEASE, self.a.Lock, name=self.key, lease=12345)
        self.assert_fails("UNKNOWN", "etcdserver: key is not provided", self.a.Unlock)
        [kv] = self.b.Range(key=self.a.Lock(name=self.key).key).kvs
        self.assertEqual(self.b.LeaseTimeToLive(ID=kv.lease).grantedTTL, 60)

    def test_election(self):
        self.assert_fails("UNKNOWN", "election: no leader", self.b.Leader, name=self.key)
        self.assert_fails("UNKNOWN", '"leader" field must be provided', self.b.Resign)
        observer = self.enterContext(self.b.Observe(name=self.key))
        leader = self.a.Campaign(name=self.key, lease=self.grant(), value=b"first").leader
        self.assertEqual(observer.receive().kv.value, b"first")
        successor = self.queue(self.b.Campaign, lease=self.grant(), value=b"second")
        calls = {b"%d" % n: self.a.Proclaim.future(leader=leader, value=b"%d" % n) for n in range(20)}
        values = sorted(calls, key=lambda value: calls[value].result().header.revision)
        self.assertEqual(self.b.Leader(name=self.key).kv.value, values[-1])
        self.a.Resign(leader={"key": leader.key, "lease": leader.lease, "rev": leader.rev + 1})
        self.assertEqual((self.count(), successor.done()), (2, False))
        self.a.Resign(leader=leader)
        self.assertEqual(successor.result().leader.rev, leader.rev + 1)
        self.assertEqual([observer.receive().kv.value for _ in range(21)], [*values, b"second"])
        self.assert_fails("UNKNOWN", "election: not leader", self.a.Proclaim, leader=leader)

    def test_etcdctl_shares_the_queue(self):
        for recipe in (["lock", self.key.decode()], ["elect", self.key.decode(), "value"]):
            held = self.a.Lock(name=self.key)
            stream = self.watch()
            process = self.enterContext(subprocess.Popen(etcdctl_command(self.servers[1].url, *recipe), env=ENVIRONMENT,
                                                         stdout=subprocess.PIPE))
            self.addCleanup(process.kill)
            [entry] = self.events(stream, 1)
            last = self.queue(self.a.Lock)
            self.a.Unlock(key=held.key)
            self.assertEqual((process.stdout.readline().strip(), last.done()), (entry.kv.key, False))
            process.terminate()
            self.a.Unlock(key=last.result().key)


class LeaseAndLock(Compatible, TwoClients):
    def test_shortest_ttl(self):
        self.assertEqual([self.a.LeaseGrant(TTL=ttl).TTL for ttl in (-1, 0, 1, 3)], [2, 2, 2, 3])

    def test_leases_are_listed_in_the_order_of_expiry(self):
        ids = [3, -1, 2**63 - 1, 1, 2]
        expected = [self.a.LeaseGrant(ID=lease, TTL=1000 * (1 + i)).ID for i, lease in enumerate(ids)]
        renewed, other = self.grant(9000), self.grant(9000)
        time.sleep(0.05)
        self.renew(renewed)
        expected += [other, renewed]
        self.assertEqual([lease.ID for lease in self.b.LeaseLeases().leases if lease.ID in expected], expected)

    def test_long_key_list(self):
        lease = self.grant()
        keys = [self.key + bytes([n]) * 6000 for n in range(100)]
        self.a.Txn(success=[{"request_put": {"key": key, "lease": lease}} for key in keys])
        self.assertTrue(self.b.LeaseTimeToLive(ID=lease, keys=True).keys == keys)

    def test_revoked_waiter_does_not_acquire(self):
        held, lease = self.a.Lock(name=self.key), self.grant()
        waiter = self.queue(self.b.Lock, lease=lease)
        self.a.LeaseRevoke(ID=lease)
        self.a.Unlock(key=held.key)
        self.assert_fails("UNKNOWN", "mutex: session is expired", waiter.result)

    def test_call_fences_a_later_one_before_it_acquires(self):
        held, lease = self.a.Lock(name=self.key), self.grant()
        first = self.queue(self.b.Lock, lease=lease)
        second = self.queue(self.a.Lock, lease=lease)
        released = self.b.Unlock(key=held.key).header.revision
        acquired = first.result()
        self.assertGreater(self.a.Range(key=acquired.key, revision=acquired.header.revision).kvs[0].mod_revision, released)
        second.result()

    def test_late_cleanup_spares_a_repeated_call(self):
        held, lease = self.a.Lock(name=self.key), self.grant()
        first = self.queue(self.b.Lock, lease=lease)
        second = self.queue(self.a.Lock, lease=lease)
        first.cancel()
        self.b.Unlock(key=held.key)
        second.result()
        self.assertEqual(self.count(), 1)


if __name__ == "__main__":
    unittest.main()
