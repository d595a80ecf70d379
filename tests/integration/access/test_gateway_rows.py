"""Servers refuse every native write to the gateways' rows (proto/keys/gateway_keys.h), also without authorization."""
import unittest
from collections.abc import Callable
from typing import Any

import etcd_gateway
import redis_gateway
import rpc_inputs
from key_value_api import KeyValue
from shard_hash import xxh64

import shardkv

REFUSAL = "belong to the (etcd|Redis) gateway: use"
ETCD_HEAD, REDIS_HEAD = b"etcd:{default}h", b"redis:0:string"
DENIED = 15


class GatewayRows(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        cls.cluster = cls.enterClassContext(etcd_gateway.SmallCluster())
        cls.db = cls.enterClassContext(shardkv.connect(cls.cluster.controllers, timeout=60))
        cls.api = KeyValue(cls.cluster.replicas[0])
        cls.addClassCleanup(cls.api.close)
        cls.etcd = cls.enterClassContext(etcd_gateway.Gateway(cls.cluster))
        cls.etcd.etcdctl("put", "pod", "running")
        cls.redis = cls.enterClassContext(cls.enterClassContext(redis_gateway.Gateway(cls.cluster)).client())
        cls.redis("SET", "string", "value")

    def tearDown(self) -> None:
        self.assertEqual(self.etcd.etcdctl("get", "pod", "--print-value-only"), "running")
        self.assertEqual(self.redis("GET", "string"), b"value")
        self.assertIsNone(self.db.get("native"))

    def assert_refused(self, write: Callable[..., Any], *arguments: Any, **options: Any) -> None:
        with self.assertRaisesRegex(shardkv.NotDone, REFUSAL):
            write(*arguments, **options)

    def call(self, method: str, **fields: Any) -> Any:
        descriptor = rpc_inputs.methods()[f"/shardkv.v1.Kv/{method}"]
        request, response = rpc_inputs.class_of(descriptor.input_type), rpc_inputs.class_of(descriptor.output_type)
        stub = self.api.channel.unary_unary(f"/shardkv.v1.Kv/{method}", request.SerializeToString, response.FromString)
        return stub(request(**fields), timeout=60)

    def test_library_commands(self) -> None:
        db = self.db
        for key in ETCD_HEAD, REDIS_HEAD:
            version = db.get(key).version
            for write, *arguments in ((db.put, "x"), (db.append, "x"), (db.delete,), (db.incr,), (db.touch, 1), (db.persist,)):
                self.assert_refused(write, key, *arguments)
            self.assert_refused(db.cas, key, "x", version=version)
            self.assertEqual(db.get(key).version, version)

    def test_a_batch_executes_its_other_commands(self) -> None:
        refused, _ = self.db.batch().put(REDIS_HEAD, "x").put("neighbor", "x").run()
        self.assertRegex(str(refused), REFUSAL)
        self.assertIsNotNone(self.db.get("neighbor"))

    def test_transactions_change_nothing(self) -> None:
        for key in ETCD_HEAD, REDIS_HEAD:
            for step in shardkv.then_put(key, "x"), shardkv.then_append(key, "x"), shardkv.then_incr(key), shardkv.then_delete(key):
                self.assert_refused(self.db.txn, step)
                self.assert_refused(self.db.txn, shardkv.then_put("native", "x"), step)
            large = [shardkv.then_put(f"native{i or ''}", "x") for i in range(2000)]
            self.assert_refused(self.db.txn, *large, shardkv.then_put(key, "x"))
            self.assert_refused(self.db.transact, lambda tx, key=key: (tx.put("native", "x"), tx.put(key, "x")))

    def test_transactions_may_read(self) -> None:
        self.db.txn(shardkv.if_present(REDIS_HEAD), shardkv.then_put("seen", "x"))
        self.db.transact(lambda tx: tx.put("copy", tx.get(REDIS_HEAD).value))

    def test_a_range_deletion_fails_before_it_deletes(self) -> None:
        self.db.put("rabbit", "x")
        for bounds in {"prefix": "etcd:"}, {"prefix": "r"}, {"start": "f", "end": "s"}, {"unbounded": True}:
            with self.assertRaisesRegex(shardkv.ShardkvError, REFUSAL):
                self.db.delete_range(**bounds)
        self.assertRegex(self.cluster.ctl("delete", "--prefix=r", "--dry-run").stderr, REFUSAL)
        self.assertIsNotNone(self.db.get("rabbit"))

    def test_a_range_without_gateway_rows_is_deleted(self) -> None:
        self.cluster.ctl("ordered", "add", "redis:1", "--yes").check_returncode()
        self.db.put_many({f"redis:1{i:04}": "x" for i in range(3000)})  # enough for a tombstone, which is refused
        self.assertEqual(self.db.delete_prefix("redis:1"), 3000)

    def test_key_value_service(self) -> None:
        for key in ETCD_HEAD, REDIS_HEAD:
            calls = [self.api.start(method, key=key) for method in ("Put", "Append", "Delete", "CompareAndSet", "Increment", "Persist")]
            calls += [self.api.start("Touch", key=key, ttl_ms=1), self.api.start("Transaction", mutations=[{"put": {"key": key}}]),
                      self.api.stream("DeleteRange", prefix=key)]
            for call in calls:
                self.assertEqual(call.code().name, "PERMISSION_DENIED")
                self.assertRegex(call.details(), REFUSAL)
            self.assertRegex(str(self.api("Batch", operations=[{"put": {"key": key}}])), REFUSAL)

    def test_requests_that_declare_no_writer(self) -> None:
        rows = rpc_inputs.sized(b"redis:0:new") + rpc_inputs.sized(b"x")
        fill = {"shard": xxh64(b"redis:0:new") % self.cluster.shards, "rows": rows, "rows_crc32c": rpc_inputs.crc32c(rows)}
        for method, fields in ("Put", {"key": ETCD_HEAD}), ("Delete", {"key": REDIS_HEAD}), ("Fill", fill), ("Fill", fill | {"writer": 1}):
            header = self.call(method, **fields).header
            self.assertEqual(header.code, DENIED)
            self.assertRegex(header.message, REFUSAL)

    def test_every_row_of_a_redis_gateway_is_reserved(self) -> None:
        for prefix in "redis:", "redis:@other:":
            with redis_gateway.Gateway(self.cluster, f"--key-prefix={prefix}") as gateway, gateway.client() as client:
                client.pipeline([("SELECT", 9), ("CONFIG", "SET", "notify-keyspace-events", "KEA"), ("RPUSH", "list", *["x" * 1000] * 50),
                                 ("MSET", *(i // 2 for i in range(600))), ("SCAN", 0), ("SCRIPT", "LOAD", "return 1"),
                                 ("FUNCTION", "LOAD", "#!lua name=l\nredis.register_function('f', function() end)"),
                                 ("PUBLISH", "channel", 1), ("SUBSCRIBE", "channel")])
                keys = [row.key for row in self.db.scan(prefix=prefix)]
                self.assertGreater(len(keys), 300)
                for key in keys:
                    self.assert_refused(self.db.delete, key)

    def test_similar_keys_are_not_reserved(self) -> None:
        for key in "etcd:host", "redis:host", "redis:16:x", "redis:0", "my/redis:0:x":
            self.db.put(key, "x")
            self.db.delete(key)

    def test_documented_commands_remove_everything(self) -> None:
        self.cluster.ctl("etcd", "create", "gone").check_returncode()
        self.cluster.ctl("etcd", "delete", "gone", "--yes").check_returncode()
        self.cluster.ctl_as_gateway("put", "redis:7:older", "an application wrote it before the upgrade").check_returncode()
        self.assertEqual(self.redis.pipeline([("SELECT", 7), ("SET", "k", 1), ("FLUSHDB",), ("SELECT", 0)]), ["OK"] * 4)
        self.assertEqual([self.db.count(prefix=prefix) for prefix in ("etcd:{gone}", "redis:7:")], [0, 0])


if __name__ == "__main__":
    unittest.main()
