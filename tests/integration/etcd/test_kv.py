"""What the comparison with etcd does not reach: large requests, limits, and requests that crash etcd 3.4."""
import unittest

import grpc
from etcd_client import Etcd, prefix
from etcd_gateway import Gateway, gateways


def puts(pairs):
    """Nested, to exceed 128 operations."""
    ops = [{"request_put": {"key": key, "value": value}} for key, value in pairs]
    return [{"request_txn": {"success": ops[at:at + 60]}} for at in range(0, len(ops), 60)]


def pairs_of(kvs):
    return [(kv.key, kv.value) for kv in kvs]


class Keys(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster, servers = cls.enterClassContext(gateways(2))
        cls.a, cls.b = (cls.enterClassContext(Etcd(server.address)) for server in servers)

    def refused(self, message):
        return self.assertRaisesRegex(grpc.RpcError, message)

    def test_ranges_of_many_pages(self):
        pairs = [(b"many/%05d" % i, b"%0300d" % (i * 7919 % 6000)) for i in range(6000)]
        keys = prefix(b"many/")
        with self.refused("duplicate key"):
            self.a.Txn(success=puts(pairs[:1000] + pairs[:1]))
        half = self.a.Txn(success=puts(pairs[::2])).header.revision
        self.a.Txn(success=puts(pairs[1::2]))
        by_value = sorted(pairs, key=lambda pair: pair[1])
        for options, expected in [({}, pairs), ({"sort_order": "DESCEND"}, pairs[::-1]),
                                  ({"sort_order": "ASCEND", "sort_target": "VALUE"}, by_value),
                                  ({"min_mod_revision": half + 1}, pairs[1::2])]:
            for limit in (1, 1024, len(expected)):
                reply = self.b.Range(**keys, **options, limit=limit)
                self.assertTrue(pairs_of(reply.kvs) == expected[:limit], (options, limit))
                self.assertEqual((reply.count, reply.more), (6000, limit < len(expected)))
        for value, holds in ((b"other", True), (pairs[-1][1], False)):
            reply = self.b.Txn(compare=[{**keys, "target": "VALUE", "result": "NOT_EQUAL", "value": value}])
            self.assertEqual(reply.succeeded, holds)
        self.assertTrue(pairs_of(self.b.DeleteRange(**keys, prev_kv=True).prev_kvs) == pairs)
        with Gateway(self.cluster) as cold, Etcd(cold.address) as client:
            for at in range(0, 6000, 1000):
                page = client.Range(key=pairs[at][0], range_end=keys["range_end"], revision=half, limit=500)
                self.assertTrue(pairs_of(page.kvs) == pairs[at:at + 1000:2])
                self.assertEqual(page.count, (6000 - at) // 2)
        self.assertEqual(self.a.Range(**keys, count_only=True).count, 0)
        self.assertEqual(self.a.Range(**keys, revision=half, count_only=True).count, 3000)

    def test_unknown_sort_is_refused(self):
        for options in ({"sort_order": 3}, {"sort_target": 5}, {"sort_target": -1}):
            with self.refused("invalid sort option"):
                self.a.Range(key=b"a", **options)

    def test_late_error_discards_the_changes(self):
        revision = self.a.Put(key=b"z", value=b"1").header.revision
        with self.refused("key not found"):
            self.a.Txn(success=[{"request_delete_range": {"key": b"z", "range_end": b"\0"}},
                                {"request_put": {"key": b"z", "ignore_value": True}}])
        for client in (self.a, self.b):
            reply = client.Range(key=b"z")
            self.assertEqual((reply.header.revision, pairs_of(reply.kvs)), (revision, [(b"z", b"1")]))

    def test_reply_above_the_budget_is_refused_and_writes_nothing(self):
        self.a.Put(key=b"big", value=bytes(1 << 20))
        reads = [{"request_range": {"key": b"big"}}] * 120
        with Gateway(self.cluster, "--memory=200MiB") as gateway, Etcd(gateway.address) as client:
            with self.refused("RESOURCE_EXHAUSTED"):
                client.Txn(success=[{"request_put": {"key": b"none"}}, *reads])
            self.assertEqual(client.Range(key=b"none").count, 0)
            self.assertEqual(len(client.Txn(success=reads[:4]).responses), 4)

    def test_canceled_write_is_not_applied(self):
        with Gateway(self.cluster, "--timeout=60s") as gateway, Etcd(gateway.address) as client:
            client.Put(key=b"first")
            with self.cluster.stopped_group():
                first = client.Put.future(key=b"first")
                for _ in range(2):  # The gateway has then begun to commit it.
                    client.Range(key=b"first", serializable=True)
                with self.refused("DEADLINE_EXCEEDED"):
                    client.Put(key=b"canceled", timeout=0.2)
                client.Range(key=b"first", serializable=True)
            first.result()
            client.Put(key=b"first")
            self.assertEqual(client.Range(key=b"canceled").count, 0)

    def test_newest_revision_is_readable_during_compactions(self):
        reads = []
        for number in range(20):
            revision = self.a.Txn(success=puts((b"hot/%d" % i, b"%d" % number) for i in range(20))).header.revision
            reads.append(self.b.Range.future(**prefix(b"hot/")))
            self.a.Compact(revision=revision)
        for reply in (read.result() for read in reads):
            self.assertEqual([kv.mod_revision for kv in reply.kvs], [reply.header.revision] * 20)


if __name__ == "__main__":
    unittest.main()
