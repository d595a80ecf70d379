"""Replies that exceed the gateway's memory, which it sends while it reads them."""
import base64
import contextlib
import http.client
import json
import os
import socket
import subprocess
import unittest

import grpc
from etcd_client import pb, prefix
from etcd_gateway import ENVIRONMENT, SmallCluster
from google.protobuf import json_format
from log_case import LogCase, compact, fill, metric
from nodes import wait_for

COUNT = 100
BIG = prefix(b"big/")


def as_json(request):
    return json_format.MessageToJson(request, preserving_proto_field_name=True)


def rows_of(kvs):
    """A failed comparison does not print the values."""
    return [(kv.key, kv.mod_revision, len(kv.value), hash(kv.value)) for kv in kvs]


class LargeReplies(LogCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(SmallCluster())

    def setUp(self):
        self.client = self.connect("--memory=64MiB")  # 20 MiB are for its clients
        self.values = {b"big/%03d" % i: os.urandom(400_000 + i) for i in range(COUNT)}
        self.rows = [(key, self.client.Put(key=key, value=value).header.revision, len(value), hash(value))
                     for key, value in self.values.items()]

    def post(self, path, request):
        """Returns the response, of which only the headers have been read."""
        connection = self.enterContext(contextlib.closing(http.client.HTTPConnection(self.client.gateway.address, timeout=60)))
        connection.connect()
        connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 128 * 1024)
        connection.request("POST", "/v3/kv/" + path, as_json(request))
        response = connection.getresponse()
        self.assertEqual(response.status, 200)
        return response

    def start_grpc(self, request):
        """Returns a curl that has begun to print the reply, and blocks until its output is read."""
        message = request.SerializeToString()
        curl = self.enterContext(subprocess.Popen(
            ["curl", "-sS", "--http2-prior-knowledge", "--max-time", "120", "-H", "Content-Type: application/grpc",
             "--data-binary", "@-", self.client.gateway.url + "/etcdserverpb.KV/Range"],
            env=ENVIRONMENT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE))
        curl.stdin.write(b"\0" + len(message).to_bytes(4, "big") + message)
        curl.stdin.close()
        return curl, int.from_bytes(curl.stdout.read(5)[1:], "big")

    def sweep(self, client):
        compact(client)
        client.Defragment()

    def test_ranges_and_transactions_in_both_formats(self):
        rows = self.rows
        fill(self.client, b"small/", 2500, b"")
        cases = [(BIG, rows, False), (BIG | {"limit": 60}, rows[:60], True), (BIG | {"limit": COUNT}, rows, False),
                 (BIG | {"sort_order": "DESCEND", "limit": 70}, rows[:29:-1], True),
                 (BIG | {"min_mod_revision": rows[40][1]}, rows[40:], False)]
        for fields, expected, more in cases:
            reply = self.client.Range(**fields)
            self.assertEqual((rows_of(reply.kvs), reply.more, reply.count), (expected, more, COUNT))
        small = [prefix(b"small/"), prefix(b"small/") | {"limit": 1024}, BIG | {"keys_only": True}, BIG | {"count_only": True},
                 {"key": b"none"}, {"key": b"big/007"}, prefix(b"small/") | {"sort_target": "MOD", "sort_order": "DESCEND"}]
        txn = pb.TxnRequest(compare=[{"key": b"none", "result": "GREATER"}], failure=[
            {"request_txn": {"success": [{"request_range": fields} for fields in small]}}, {"request_txn": {}},
            {"request_range": BIG | {"limit": 50}}])
        reply = self.client.Txn(txn)
        self.assertEqual([op.response_range.SerializeToString() for op in reply.responses[0].response_txn.responses],
                         [op.response_range.SerializeToString() for op in self.client.Txn(txn.failure[0].request_txn).responses])
        self.assertEqual((reply.succeeded, rows_of(reply.responses[2].response_range.kvs)), (False, rows[:50]))
        self.assertTrue(json_format.ParseDict(json.load(self.post("txn", txn)), pb.TxnResponse()) == reply)

    def test_a_slow_reader_takes_little_memory_and_outlives_a_compaction(self):
        other = self.connect()
        other.Put(key=b"other")
        response = self.post("range", pb.RangeRequest(**BIG))
        curl, size = self.start_grpc(pb.RangeRequest(**BIG))
        other.Put(key=b"big/000")  # it has been sent
        other.Put(key=b"big/050a")
        self.sweep(other)
        self.assertLess(metric(self.client, "charged_memory_bytes"), 10 << 20)
        self.client.Range(key=b"other")
        self.assertTrue({base64.b64decode(kv["key"]): base64.b64decode(kv["value"]) for kv in json.load(response)["kvs"]} == self.values)
        message = curl.stdout.read()
        self.assertEqual((len(message), curl.wait(), rows_of(pb.RangeResponse.FromString(message).kvs)), (size, 0, self.rows))
        other.DeleteRange(key=b"big/050a")

    def test_a_compaction_of_an_unsent_key_aborts_the_reply(self):
        # With the limit, a later key of the same size could take the lost one's place.
        self.client.Put(key=b"big/099", value=bytes(400_098))
        self.client.Put(key=b"big/098", value=bytes(400_098))
        responses = [self.post("range", pb.RangeRequest(**BIG, **fields)) for fields in ({}, {"limit": COUNT - 1})]
        curl, size = self.start_grpc(pb.RangeRequest(**BIG))
        self.client.DeleteRange(key=b"big/098")
        self.sweep(self.client)
        for response in responses:
            with self.assertRaises((http.client.IncompleteRead, ConnectionError)):
                response.read()
        self.assertLess(len(curl.stdout.read()), size)
        self.assertIn(b"INTERNAL_ERROR", curl.stderr.read())
        self.client.gateway.await_log("etcd.reply_aborted keyspace=default .*compaction")

    def test_a_reader_that_leaves_frees_its_memory(self):
        curl, _ = self.start_grpc(pb.RangeRequest(**BIG))
        wait_for(lambda: metric(self.client, "charged_memory_bytes") > 1 << 20, "the reply is charged")
        curl.kill()
        wait_for(lambda: metric(self.client, "charged_memory_bytes") < 1 << 20, "the reply is released")

    def test_a_reply_above_2_gib_is_refused(self):
        with self.assertRaisesRegex(grpc.RpcError, "(?s)RESOURCE_EXHAUSTED.*limit of 2 GiB"):
            self.client.Txn(success=[{"request_range": BIG}] * 54)


if __name__ == "__main__":
    unittest.main()
