"""Several gateways share one log."""
import unittest

from etcd_client import prefix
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

    def test_long_keys_are_followed_and_a_replaced_value_is_refused(self):
        writer, reader = self.connect(), self.connect()
        writer.Put(key=b"a", value=b"1")
        writer.Put(key=b"k" * 20000)
        fill(writer, b"k", 1100, b"")
        writer.DeleteRange(**prefix(b"k"))  # the records of a large revision come from gets
        self.assertEqual([kv.key for kv in state(reader)], [b"a"])
        self.ctl("put", f"{ROWS}v{1:016x}", "longer")
        self.assertIn("corrupt", error_of(self.connect().Range, key=b"a"))

    def test_a_new_keyspace_of_the_same_name_gets_no_old_value(self):
        client = self.connect()
        client.Put(key=b"a", value=b"old")
        self.ctl("put", ROWS + "h", "not a head")
        for serializable in False, True:
            self.assertIn("corrupt", error_of(client.Range, key=b"a", serializable=serializable))
        self.ctl("delete", ROWS + "h")
        self.assertIn("keyspace", error_of(client.Put, key=b"a"))
        self.connect().Put(key=b"a", value=b"new")
        self.assertEqual([(kv.value, kv.version) for kv in state(client)], [(b"new", 1)])


if __name__ == "__main__":
    unittest.main()
