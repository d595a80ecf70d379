"""The unary calls of shardkv.api.v1.KeyValue, as a plain gRPC client sees them.

    test_unary.py BIN_DIR [TEST...]
"""
from __future__ import annotations

import contextlib
import os
import sys
import unittest
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import grpc

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[2] / "support" / "python"))

from cluster import CLUSTER, Cluster, wait_until  # noqa: E402
from key_value_api import SERVICE, KeyValue, trailers  # noqa: E402
from servers import Server  # noqa: E402

BIN_DIR = sys.argv.pop(1)
HOUR_MS = 3_600_000
MIB = 1 << 20
EXECUTED, NOT_EXECUTED, UNKNOWN = 1, 2, 3


def await_server(cluster: Cluster, address: str) -> None:
    wait_until(lambda: cluster.ctl("health", address).returncode == 0, f"{address} is healthy")
    with contextlib.closing(KeyValue(address)) as kv:
        wait_until(lambda: kv.start("Batch").exception() is None, f"{address} has a config")


@contextlib.contextmanager
def spare_server(cluster: Cluster) -> Iterator[Server]:
    """A data server whose group has not joined. It keeps running while the cluster's group is stopped."""
    spare = Server(cluster, 2, 1)
    spare.peers, spare.metrics = [spare], cluster.new_address(2, 1)
    spare.start("--stop-grace=1s")
    await_server(cluster, spare.address)
    yield spare
    spare.kill()


class Case(unittest.TestCase):
    def connect(self, address: str, **options: Any) -> KeyValue:
        client = KeyValue(address, **options)
        self.addCleanup(client.close)
        return client

    def fails(self, call: grpc.Future, status: str, text: str = "", outcome: str = "not-executed") -> dict[str, str]:
        self.assertEqual(call.code().name, status, call.details())
        self.assertIn(text, call.details())
        self.assertEqual(trailers(call).get("shardkv-outcome"), outcome)
        return trailers(call)


class Calls(Case):
    @classmethod
    def setUpClass(cls) -> None:
        cls.cluster = cls.enterClassContext(Cluster(BIN_DIR))
        cls.spare = cls.enterClassContext(spare_server(cls.cluster))

    def setUp(self) -> None:
        self.kv = self.connect(self.spare.address)
        self.key = self.id().encode()

    def test_every_server_forwards(self) -> None:
        for address in (self.cluster.controllers, *self.cluster.replicas, self.spare.address):
            await_server(self.cluster, address)
            kv = self.connect(address)
            version = kv("Put", key=b"any", value=address.encode(), timeout=None).version
            self.assertEqual(self.cluster.ctl("get", "any").stdout.strip(), address)
            row = kv("Get", key=b"any")
            self.assertEqual((row.value, row.version, row.ttl_ms), (address.encode(), version, 0))

    def test_every_server_checks_the_cluster_name(self) -> None:
        for address in (self.cluster.controllers, self.spare.address):
            await_server(self.cluster, address)
            kv = self.connect(address)
            for name in (b"other", b"\xff", CLUSTER.encode() + b"\0"):
                metadata = [("shardkv-cluster-bin", name)]
                for call in (kv.start("Put", key=self.key, metadata=metadata), kv.stream("Scan", metadata=metadata),
                             kv.start("SnapshotRead", keys=[self.key], metadata=metadata)):
                    self.assertEqual(self.fails(call, "UNAVAILABLE", "another cluster")["shardkv-code"], "24")
            metadata = [("shardkv-cluster-bin", CLUSTER.encode())]
            self.fails(kv.start("Get", key=self.key, metadata=metadata), "NOT_FOUND")
            self.assertFalse(any(page.entries for page in kv.stream("Scan", prefix=self.key, metadata=metadata)))

    def test_append_compare_and_set_and_delete(self) -> None:
        kv, key = self.kv, self.key
        first = kv("CompareAndSet", key=key).version
        self.assertEqual(kv("Get", key=key).value, b"")
        second = kv("Append", key=key, value=b"\0\xff").version
        refusal = self.fails(kv.start("CompareAndSet", key=key, expected_version=first), "ABORTED")
        self.assertEqual((refusal["shardkv-version"], refusal["shardkv-code"]), (str(second), "40"))
        self.assertEqual(kv("Get", key=key).value, b"\0\xff")
        for _ in range(2):
            self.assertEqual(kv("Delete", key=key).version, 0)
        for call in (kv.start("Get", key=key), kv.start("Persist", key=key), kv.start("Touch", key=key, ttl_ms=1)):
            self.fails(call, "NOT_FOUND")

    def test_ttl_options(self) -> None:
        kv, key = self.kv, self.key

        def hours() -> int:
            return round(kv("Get", key=key).ttl_ms / HOUR_MS)

        # The TTL before, ttl_ms, keep_ttl, and the TTL after a put and after an increment; all in hours.
        for before, given, keep, after_put, after_increment in (
                (1, 0, False, 0, 1), (1, 2, False, 2, 2), (1, 0, True, 1, 1), (1, 2, True, 1, 1), (0, 2, True, 2, 2)):
            write = {"key": key, "ttl_ms": given * HOUR_MS, "keep_ttl": keep}
            for method, fields, after in (("Put", write, after_put), ("CompareAndSet", write, after_put),
                                          ("Increment", write, after_increment),
                                          ("Transaction", {"mutations": [{"put": write}]}, after_put),
                                          ("Transaction", {"mutations": [{"increment": write}]}, after_increment)):
                with self.subTest(method, fields=fields, before=before):
                    version = kv("Put", key=key, value=b"1", ttl_ms=before * HOUR_MS).version
                    kv(method, **fields, **({"expected_version": version} if method == "CompareAndSet" else {}))
                    self.assertEqual(hours(), after)
        kv("Touch", key=key, ttl_ms=5 * HOUR_MS)
        self.assertEqual(hours(), 5)
        kv("Persist", key=key)
        self.assertEqual(hours(), 0)

    def test_increment(self) -> None:
        kv, key = self.kv, self.key
        calls = [kv.start("Increment", key=key) for _ in range(200)]
        self.assertEqual(sorted(call.result().value for call in calls), list(range(1, 201)))
        self.assertEqual(kv("Increment", key=key, delta=0).value, 200)
        self.assertEqual(kv("Increment", key=key, delta=-201).value, -1)
        self.fails(kv.start("Increment", key=key, delta=-2**63), "OUT_OF_RANGE")
        kv("Append", key=key, value=b"x")
        self.fails(kv.start("Increment", key=key), "FAILED_PRECONDITION", "integer")
        self.assertEqual(kv("Get", key=key).value, b"-1x")

    def test_invalid_requests_name_their_cause(self) -> None:
        put = {"put": {"key": self.key}}
        for method, fields, text in (
                ("Get", {}, "key is empty"),
                ("Put", {"key": bytes(4097)}, "4096"),
                ("Put", {"key": self.key, "value": bytes(8 * MIB + 1)}, "8 MiB"),
                ("Put", {"key": self.key, "ttl_ms": 2**63}, "100 years"),
                ("Put", {"key": self.key, "request_id": "x" * 65}, "request_id"),
                ("Touch", {"key": self.key}, "ttl_ms"),
                ("Batch", {"operations": [put] * 4097}, "4096"),
                ("Transaction", {}, "no conditions"),
                ("Transaction", {"mutations": [put] * 131073}, "131072"),
                ("Transaction", {"mutations": [put, {}]}, "step 1"),
                ("Transaction", {"mutations": [put], "conditions": [{"key": b"k"}]}, "step 0"),
                ("Transaction", {"mutations": [{"put": {"key": self.key, "request_id": "x"}}]}, "request_id"),
                ("Transaction", {"mutations": [{"put": {"key": self.key, "value": bytes(8 * MIB + 1)}}]}, "8 MiB")):
            with self.subTest(method, text=text):
                self.fails(self.kv.start(method, **fields), "INVALID_ARGUMENT", text)
        for method in ("Put", "Batch", "Transaction"):
            for request in (b"\xff", b"\x0a\x05k", b"\x08\x01", b"\x00\x00"):
                call = self.kv.channel.unary_unary(f"/{SERVICE}/{method}").future(request, timeout=60)
                self.fails(call, "INVALID_ARGUMENT", "malformed")
        self.fails(self.kv.start("Get", key=self.key), "NOT_FOUND")

    def test_batch_reports_each_operation(self) -> None:
        key = self.key
        version = self.kv("Put", key=key, value=b"v", ttl_ms=HOUR_MS).version
        results = self.kv("Batch", operations=[
            {"get": {"key": key}}, {"get": {"key": key + b"?"}}, {"compare_and_set": {"key": key}},
            {"increment": {"key": key + b"n", "delta": -7}}, {}, {"put": {}}]).results
        self.assertEqual([(result.status, result.outcome) for result in results], [
            (0, EXECUTED), (5, NOT_EXECUTED), (10, NOT_EXECUTED), (0, EXECUTED), (3, NOT_EXECUTED), (3, NOT_EXECUTED)])
        self.assertEqual((results[0].value, results[2].version, results[3].counter), (b"v", version, -7))
        self.assertGreater(results[0].ttl_ms, 0)
        self.assertEqual(len(self.kv("Batch").results), 0)

    def test_largest_batch_keeps_its_order_and_shares_messages(self) -> None:
        keys = [self.key + b"%d" % i for i in range(4096)]
        sent = self.spare.metric("rpc_stream_sent_total")
        self.kv("Batch", operations=[{"put": {"key": key, "value": key}} for key in keys])
        results = self.kv("Batch", operations=[{"get": {"key": key}} for key in keys]).results
        self.assertEqual([result.value for result in results], keys)
        self.assertLess(self.spare.metric("rpc_stream_sent_total") - sent, 200)

    def test_batch_reply_is_bounded(self) -> None:
        self.kv("Put", key=self.key, value=bytes(8 * MIB))
        received = self.spare.metric("rpc_stream_received_total")
        results = self.kv("Batch", operations=[{"get": {"key": self.key}}] * 4096).results
        self.assertLess(self.spare.metric("rpc_stream_received_total") - received, 200)  # a message holds one such value
        self.assertEqual(sorted((result.status, len(result.value)) for result in results), [(0, 8 * MIB)] * 2 + [(8, 0)] * 4094)
        self.fails(self.kv.start("Append", key=self.key, value=b"x"), "INVALID_ARGUMENT", "8 MiB")

    def test_transaction(self) -> None:
        kv = self.kv
        for prefix in (b"{one shard}", b"several shards"):
            a, b, c, d = (prefix + name for name in (b"a", b"b", b"c", b"d"))
            version = kv("Put", key=a, value=b"text").version
            holding = [{"key": a, "version": version}, {"key": a, "value": b"text"}, {"key": a, "exists": True},
                       {"key": b, "exists": False}, {"key": b, "version": 0}]
            mutations = [{"put": {"key": b, "value": b"b"}}, {"append": {"key": c, "value": b"c"}},
                         {"increment": {"key": d, "delta": -4}}, {"delete": {"key": a}}]
            for wrong in ({"key": a, "version": 0}, {"key": a, "value": b""}, {"key": a, "exists": False}, {"key": b, "exists": True}):
                refusal = self.fails(kv.start("Transaction", conditions=[*holding, wrong], mutations=mutations), "ABORTED")
                self.assertEqual(refusal["shardkv-failed-step"], "5")
            call = kv.start("Transaction", conditions=holding, mutations=[mutations[1], {"increment": {"key": a}}])
            self.assertEqual(self.fails(call, "FAILED_PRECONDITION")["shardkv-failed-step"], "6")
            kv("Transaction", conditions=holding, mutations=mutations)
            self.assertEqual([entry.value for entry in kv("SnapshotRead", keys=[a, b, c, d]).entries], [b"", b"b", b"c", b"-4"])

    def test_retry_through_another_server_returns_the_first_result(self) -> None:
        key, other = self.key, self.connect(self.cluster.controllers)
        increments = [{"increment": {"key": key + b"." * i}} for i in range(6)]
        for method, fields in (("CompareAndSet", {"key": key, "value": b"1"}), ("Append", {"key": key, "value": b"0"}),
                               ("Increment", {"key": key}), ("Transaction", {"mutations": increments[:1]})):
            request = fields | {"request_id": str(uuid.uuid4())}
            self.assertEqual(self.kv(method, **request), other(method, **request))
        for kv in (self.kv, other):
            kv("Transaction", mutations=increments, request_id="several shards")
            result = kv("Batch", operations=[{"increment": {"key": key, "request_id": "in a batch"}}]).results[0]
            self.assertEqual(result.counter, 14)
        self.assertEqual(self.kv("Get", key=key).value, b"14")

    def test_large_transaction_with_a_request_id_runs_once(self) -> None:
        key = self.key
        increments = [{"increment": {"key": key + b"%d" % i, "delta": 1}} for i in range(3000)]
        request = {"conditions": [{"key": key + b"7", "exists": False}], "mutations": increments}
        version = self.kv("Transaction", **request, request_id="large").version
        self.assertEqual(self.kv("Transaction", **request, request_id="large").version, version)
        self.fails(self.kv.start("Transaction", **request, request_id="another"), "ABORTED", "step 0")
        last = self.kv("Get", key=key + b"2999")
        self.assertEqual((last.value, last.version), (b"1", version))
        for _ in range(2):
            self.kv("Transaction", mutations=increments, request_id="unconditional")
        self.assertEqual(self.kv("Get", key=key + b"0").value, b"2")

    def test_compressed_requests(self) -> None:
        key = self.key * 20
        for compression in (grpc.Compression.Gzip, grpc.Compression.Deflate):
            kv = self.connect(self.spare.address, compression=compression)
            before = self.spare.metric("api_compressed_requests_total")
            for value in (b"v" * MIB, b"v" * 2000):
                kv("Put", key=key, value=value)
                self.assertEqual(kv("Get", key=key).value, value)
            self.assertEqual(self.spare.metric("api_compressed_requests_total") - before, 4)
            self.assertEqual([entry.key for page in kv.stream("Scan", prefix=key) for entry in page.entries], [key])
            self.fails(kv.start("Put", key=key, value=bytes(21 * MIB)), "RESOURCE_EXHAUSTED", "after decompression")

    def test_compressed_replies(self) -> None:
        key, asking = self.key * 20, [("shardkv-accept-encoding", "gzip")]
        gzip = self.connect(self.spare.address, compression=grpc.Compression.Gzip)
        for kv, metadata, value, compressed in ((gzip, None, bytes(50_000), 1), (self.kv, asking, bytes(50_000), 1),
                                                (self.kv, None, bytes(50_000), 0), (gzip, None, os.urandom(50_000), 0)):
            kv("Put", key=key, value=value)
            before = self.spare.metric("api_compressed_replies_total")
            self.assertEqual(kv("Get", key=key, metadata=metadata).value, value)
            self.assertEqual(self.spare.metric("api_compressed_replies_total") - before, compressed)


class Faults(Case):
    def setUp(self) -> None:
        self.cluster = self.enterContext(Cluster(BIN_DIR))

    def test_unknown_is_distinct_from_not_executed(self) -> None:
        kv = self.connect(self.cluster.controllers)
        kv("Put", key=b"k", value=b"0")
        with self.cluster.stopped_group():
            write = kv.start("Increment", key=b"k", request_id="once", timeout=4)
            batch = kv.start("Batch", operations=[{"put": {"key": b"other"}}, {"get": {"key": b"k"}}], timeout=4)
            self.fails(kv.start("Get", key=b"k", timeout=4), "UNAVAILABLE")
            self.fails(write, "DEADLINE_EXCEEDED", "request_id", outcome="unknown")
            outcomes = [result.outcome for result in batch.result().results]
        self.assertEqual(self.connect(self.cluster.replicas[0])("Increment", key=b"k", request_id="once").value, 1)
        self.assertEqual(kv("Get", key=b"k").value, b"1")
        self.assertEqual(outcomes[1], NOT_EXECUTED)
        if outcomes[0] != UNKNOWN:
            self.assertEqual(outcomes[0], NOT_EXECUTED)
            self.fails(kv.start("Get", key=b"other"), "NOT_FOUND")

    def test_full_storage_quota_is_resource_exhausted(self) -> None:
        kv = self.connect(self.cluster.controllers)
        self.assertEqual(self.cluster.ctl("quota", "set", "--prefix=q/", "--bytes=100KiB").returncode, 0)
        puts = ({"key": b"q/%d" % i, "value": os.urandom(20_000)} for i in range(10_000))
        wait_until(lambda: kv.start("Put", **next(puts)).exception() is not None, "the quota is full")
        self.fails(kv.start("Put", **next(puts)), "RESOURCE_EXHAUSTED", "quota")
        self.fails(kv.start("Transaction", mutations=[{"put": next(puts)} for _ in range(6)]), "RESOURCE_EXHAUSTED", "quota")

    def test_restart_and_failover_without_controllers(self) -> None:
        leader = self.cluster.leader()
        follower = leader % 3 + 1
        address = self.cluster.replicas[follower - 1]
        self.cluster.controller.kill()
        self.cluster.kill(follower)
        self.cluster.start_replica(follower)
        await_server(self.cluster, address)
        kv = self.connect(address)
        kv("Increment", key=b"k")
        calls = [kv.start("Increment", key=b"k") for _ in range(300)]
        self.cluster.kill(leader)
        calls += [kv.start("Increment", key=b"k") for _ in range(100)]
        self.assertEqual(sorted(call.result().value for call in calls), list(range(2, 402)))

    def test_overload_and_shutdown_answer_every_call(self) -> None:
        spare = self.enterContext(spare_server(self.cluster))
        clients = [self.connect(spare.address) for _ in range(8)]
        clients[0]("Put", key=b"k")
        with self.cluster.stopped_group():
            calls = [kv.start("Append", key=b"k", value=b"x") for kv in clients for _ in range(384)]
            wait_until(lambda: spare.metric("rpc_calls_unanswered") >= len(calls), "the server holds every call")
            self.fails(clients[0].start("Put", key=b"k"), "RESOURCE_EXHAUSTED")
            self.assertEqual(spare.metric("api_overload_total"), 1)
            self.assertEqual(self.cluster.ctl("health", spare.address).returncode, 0)
            spare.process.terminate()
            self.assertEqual(spare.process.wait(30), 0)  # the calls' deadlines are later
        outcomes = [trailers(call)["shardkv-outcome"] for call in calls]
        self.assertIn("unknown", outcomes)
        self.assertLessEqual(len(self.connect(self.cluster.controllers)("Get", key=b"k").value), outcomes.count("unknown"))


class EmptyCluster(Case):
    def test_write_waits_for_the_first_group(self) -> None:
        cluster = self.enterContext(Cluster(BIN_DIR, groups=()))
        spare = self.enterContext(spare_server(cluster))
        kv = self.connect(spare.address)
        waiting = kv.start("Append", key=b"k", value=b"waited")
        self.fails(kv.start("Append", key=b"k", value=b"gave up", timeout=3), "UNAVAILABLE", "not executed")
        self.assertEqual(cluster.ctl("join", f"2={spare.address}").returncode, 0)
        waiting.result()
        self.assertEqual(kv("Get", key=b"k").value, b"waited")


if __name__ == "__main__":
    unittest.main()
