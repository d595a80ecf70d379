"""Large leases, and the keys of Lock calls that fail."""
import unittest
from concurrent.futures import ThreadPoolExecutor

from etcd_client import prefix
from etcd_gateway import SmallCluster
from log_case import ROWS, LogCase, error_of, metric, state
from nodes import wait_for


def attach(client, lease, count, size):
    keys = [(b"k%06d" % i).ljust(size) for i in range(count)]
    for first in range(0, count, 100):
        client.Txn(success=[{"request_put": {"key": key, "lease": lease}} for key in keys[first:first + 100]])
    return keys


class Leases(LogCase):
    def setUp(self):
        self.cluster = self.enterContext(SmallCluster())

    def assert_deleted(self, client, keys, revision):
        with client.Watch(create_request={**prefix(b"k"), "start_revision": revision}) as stream:
            stream.receive()
            events = [(e.type, e.kv.key, e.kv.mod_revision, e.kv.version, e.kv.lease) for e in stream.receive().events]
        self.assertTrue(events == [(1, key, revision, 0, 0) for key in keys])
        self.assertEqual(client.Range(**prefix(b"k"), count_only=True).count, 0)

    def test_a_lease_larger_than_the_overdraft_is_revoked_at_a_full_quota(self):
        self.ctl("etcd", "create", "default", "--retention=manual")  # otherwise a compaction would make room
        writer, follower = self.connect(), self.connect()
        lease = writer.LeaseGrant(TTL=600).ID
        keys = attach(writer, lease, 3000, 1000)
        writer.Put(key=b"a", lease=lease)
        writer.Put(key=b"a")
        self.ctl("quota", "set", f"--prefix={ROWS}", "--bytes=1MiB")
        wait_for(lambda: "space exceeded" in error_of(writer.Put, key=b"a"), "puts are refused")
        revision = writer.LeaseRevoke(ID=lease).header.revision
        self.assert_deleted(follower, keys, revision)
        writer.Compact(revision=revision)
        wait_for(lambda: self.rows("r") == len(keys) + 2, "all but the revocation's history is swept")
        fresh = self.connect()
        for client in writer, fresh:
            self.assert_deleted(client, keys, revision)
        self.assertEqual(fresh.Range(key=b"a").header.revision, revision)
        self.assertIn("space exceeded", error_of(writer.Put, key=b"a"))
        wait_for(lambda: fresh.Range(key=b"a").header.revision > revision, "a later revision exists")
        fresh.Compact(revision=revision + 1)
        wait_for(lambda: self.rows("r") == 1, "the keys are swept")
        for client in writer, follower, fresh, self.connect():
            self.assertEqual(([kv.key for kv in state(client)], metric(client, "load")), ([b"a"], 1))

    def test_a_gateway_loads_a_partly_swept_revocation(self):
        writer = self.connect()
        lease = writer.LeaseGrant(TTL=600).ID
        keys = attach(writer, lease, 10, 5000)
        revision = writer.LeaseRevoke(ID=lease).header.revision
        for position in 1, 2, 3, 12:  # the grant, two puts and the revocation
            self.damage("delete", f"{ROWS}r{position:016x}")
        self.assert_deleted(self.connect(), keys[2:], revision)

    def test_a_gateway_follows_a_revocation_with_gets(self):
        writer, follower = self.connect(), self.connect()
        lease = writer.LeaseGrant(TTL=600).ID
        with follower.gateway.paused():
            for _ in range(20):  # so that its watch lags
                writer.Put(key=b"a", value=bytes(1 << 20))
            keys = attach(writer, lease, 1500, 10)
            revision = writer.LeaseRevoke(ID=lease).header.revision
            writer.Put(key=b"a")
        self.assert_deleted(follower, keys, revision)
        self.assertEqual((state(follower), metric(follower, "load")), (state(writer), 1))

    def test_a_long_key_list_is_a_snapshot(self):
        client = self.connect()
        lease = client.LeaseGrant(TTL=600).ID
        count = len(attach(client, lease, 60000, 50))

        def move(old, new):
            client.Txn(success=[{"request_delete_range": {"key": old}}, {"request_put": {"key": new, "lease": lease}}])

        move(b"z", b"a")
        with ThreadPoolExecutor(1) as pool:
            sizes = pool.submit(lambda: {len(client.LeaseTimeToLive(ID=lease, keys=True).keys) for _ in range(30)})
            while not sizes.done():
                move(b"a", b"z")
                move(b"z", b"a")
        self.assertEqual(sizes.result(), {count + 1})

    def start_locking(self):
        patient, hasty = self.connect(), self.connect(timeout="500ms")
        lease = patient.LeaseGrant(TTL=600).ID
        wait_for(lambda: not error_of(hasty.Put, key=b"warm"), "the gateway has a session")
        return patient, hasty, lease

    def test_a_lock_that_times_out_leaves_no_key(self):
        patient, hasty, lease = self.start_locking()
        commits = metric(hasty, "commit")
        with self.cluster.stopped_group():
            self.assertIn("timed out", error_of(hasty.Lock, name=b"n", lease=lease))
        wait_for(lambda: metric(hasty, "commit") > commits, "the cleanup has committed")
        self.assertEqual(patient.Range(**prefix(b"n/")).count, 0)

    def test_the_cleanup_spares_a_retry_at_the_same_revision(self):
        patient, hasty, lease = self.start_locking()
        commits = metric(hasty, "commit")
        with self.cluster.stopped_group():
            self.assertIn("timed out", error_of(hasty.Lock, name=b"n", lease=lease))
            self.cluster.server(1).kill()  # this loses the put
        with hasty.gateway.paused():
            self.cluster.start_group(1)
            key = patient.Lock(name=b"n", lease=lease).key
        wait_for(lambda: metric(hasty, "commit") > commits, "the cleanup has committed")
        self.assertEqual([kv.version for kv in patient.Range(key=key).kvs], [1])


if __name__ == "__main__":
    unittest.main()
