"""Several gateways share one log."""
import unittest

from etcd_client import Etcd, prefix
from etcd_gateway import SmallCluster
from log_case import ROWS, LogCase, compact, error_of, fill, metric, state
from nodes import wait_for


class Log(LogCase):
    def setUp(self):
        self.cluster = self.enterContext(SmallCluster())

    def test_competing_gateways_all_write_and_skip_a_paused_one(self):
        clients = [self.connect() for _ in range(3)]
        with self.load(clients) as progress:
            progress()
            with clients[0].gateway.paused():
                progress(clients[1:])
            progress()

    def test_a_comparison_sees_the_write_of_another_gateway(self):
        clients = [self.connect(), self.connect()]
        for version in range(60):
            reply = clients[version % 2].Txn(compare=[{"key": b"a", "version": version}],
                                             success=[{"request_put": {"key": b"a", "value": b"%d" % (version + 1), "prev_kv": True}}])
            self.assertTrue(reply.succeeded)
            self.assertEqual(int(reply.responses[0].response_put.prev_kv.value or 0), version)

    def test_a_commit_that_times_out_lands_at_most_once(self):
        patient, hasty = self.connect(), self.connect(timeout="500ms")
        wait_for(lambda: not error_of(hasty.Put, key=b"warm"), "the gateway has a session")
        with self.cluster.stopped_group():
            self.assertIn("timed out", error_of(hasty.Put, key=b"a", value=b"1"))
        wait_for(lambda: not error_of(hasty.Put, key=b"b", value=b"2"), "the gateway writes again")
        self.assertIn([(kv.version, kv.value) for kv in patient.Range(key=b"a").kvs], ([], [(1, b"1")]))
        wait_for(lambda: not error_of(lambda: self.assertEqual(state(hasty), state(patient))), "the gateway reads again")

    def test_a_survivor_sweeps_behind_a_list_and_a_paused_gateway(self):
        writer, survivor, paused = (self.connect() for _ in range(3))
        fill(writer, b"gone/", 1500)
        page = paused.Range(**prefix(b"gone/"), limit=10)
        with paused.gateway.paused():
            for value in b"1", b"2", b"3":
                fill(writer, b"kept/", 100, value)
            writer.LeaseRevoke(ID=writer.LeaseGrant(TTL=600).ID)
            self.assertEqual(writer.DeleteRange(**prefix(b"gone/")).deleted, 1500)
            self.assertEqual(len(state(survivor)), 100)
            compact(writer)
            writer.gateway.kill()
            wait_for(lambda: self.rows("r") == 101, "only the live records remain")
        self.assertEqual((self.rows("v"), self.rows("l")), (100, 0))
        self.assertIn("compacted", error_of(paused.Range, key=page.kvs[-1].key, range_end=b"h", revision=page.header.revision))
        for client in survivor, paused, self.connect():
            self.assertEqual([(kv.value, kv.version) for kv in state(client)], [(b"3", 3)] * 100 + [(b"", 1)])
        self.assertEqual(metric(survivor, "load"), 1)

    def test_a_sweep_deletes_few_large_values_in_each_commit(self):
        client = self.connect()
        for _ in range(21):
            client.Put(key=b"a", value=bytes(512 << 10))
        compact(client)
        wait_for(lambda: self.rows("v") == 1, "the old values are swept")
        self.assertGreaterEqual(metric(client, "commit"), 23 + 10)

    def test_long_keys_are_followed_and_a_replaced_value_is_refused(self):
        writer, reader = self.connect(), self.connect()
        writer.Put(key=b"a", value=b"1")
        writer.Put(key=b"k" * 20000)
        fill(writer, b"k", 1100, b"")
        writer.DeleteRange(**prefix(b"k"))  # the records of a large revision come from gets
        self.assertEqual([kv.key for kv in state(reader)], [b"a"])
        self.damage("put", f"{ROWS}v{1:016x}", "longer")
        self.assertIn("corrupt", error_of(self.connect().Range, key=b"a"))

    def test_a_new_keyspace_of_the_same_name_gets_no_old_value(self):
        client = self.connect()
        client.Put(key=b"a", value=b"old")
        self.damage("put", ROWS + "h", "not a head")
        for serializable in False, True:
            self.assertIn("corrupt", error_of(client.Range, key=b"a", serializable=serializable))
        self.damage("delete", ROWS + "h")
        self.assertIn("keyspace", error_of(client.Put, key=b"a"))
        with client.gateway.paused():  # so the next call arrives before the gateway has loaded the new keyspace
            self.connect().Put(key=b"a", value=b"new")
            early = client.Range.future(key=b"a")
        if early.exception():
            self.assertEqual(early.details(), "etcdserver: no leader")
        else:
            self.assertEqual([kv.value for kv in early.result().kvs], [b"new"])
        self.assertEqual([(kv.value, kv.version) for kv in state(client)], [(b"new", 1)])

    def test_only_unused_and_deleted_keyspaces_are_unloaded(self):
        idle = "--keyspace-idle-timeout=1s"
        leased, connected = self.connect(idle, "--keyspace=leased"), self.connect(idle)
        leased.LeaseGrant(TTL=600)
        leased.close()
        deleted, unused = self.connect(idle, "--keyspace=deleted"), self.connect(idle)
        self.damage("delete", "etcd:{deleted}h")
        with unused.Watch(create_request={"key": b"a"}) as watch:
            watch.receive()
            for value in b"1", b"2":
                unused.Put(key=b"a", value=value)
        compact(unused)
        unused.close()
        wait_for(lambda: all("etcd.unloaded" in client.gateway.log() for client in (unused, deleted)), "both are unloaded")
        self.assertEqual((metric(unused, "index_bytes"), self.rows("r")), (0, 2))
        self.assertNotIn("etcd.unloaded", leased.gateway.log() + connected.gateway.log())

        revision = connected.Put(key=b"a", value=b"3", lease=connected.LeaseGrant(TTL=2).ID).header.revision
        connected.gateway.kill()
        again = self.enterContext(Etcd(unused.gateway.address))
        self.assertEqual(again.Range(key=b"a", serializable=True).header.revision, revision)
        watch = self.enterContext(again.Watch(create_request={"key": b"a", "start_revision": revision + 1, "prev_kv": True}))
        self.assertTrue(watch.receive().created)
        self.assertEqual(watch.receive().events[0].prev_kv.value, b"3")  # the lease has expired
        self.connect("--keyspace=deleted")
        self.assertEqual(deleted.Put(key=b"a").header.revision, 2)

    def test_the_index_and_lease_timers_are_charged_by_default(self):
        writer = self.connect()
        fill(writer, b"k" * 10000, 100)
        for grant in [writer.LeaseGrant.future(TTL=600) for _ in range(100)]:
            grant.result()
        reader = self.connect()
        loaded = int(reader.gateway.await_log(r"etcd.loaded .*bytes=(\d+)")[1])
        wait_for(lambda: metric(reader, "charged_memory_bytes") >= metric(reader, "index_bytes") >= loaded + 100 * 40, "both are charged")

    def test_a_small_gateway_stops_catching_up_at_its_memory_limit(self):
        writer, small = self.connect(), self.connect("--memory=64MiB")
        for number in range(32):
            fill(writer, bytes([number]) * 10000, 100, b"")
        self.assertIn("memory", error_of(small.Range, key=b"a"))
        self.assertLess(metric(small, "index_bytes"), 28 << 20)
        self.assertEqual(metric(small, "load"), 1)


if __name__ == "__main__":
    unittest.main()
