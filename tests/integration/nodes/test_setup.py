"""Commands and checks with which an operator sets up a cluster."""
from __future__ import annotations

import json

import grpc
from fixture import NodesTest, main

# isort: split
from key_value_api import OPTIONS

SERVING, NOT_SERVING = b"\x08\x01", b"\x08\x02"


class Setup(NodesTest):
    def test_InsecureInitAndHealth(self):
        with self.cluster() as cluster, grpc.insecure_channel(cluster[1].address, OPTIONS) as channel:
            def check(service):
                call = channel.unary_unary("/grpc.health.v1.Health/Check")
                return call(bytes([10, len(service)]) + service, timeout=60, wait_for_ready=True)
            flags = [f"--join={cluster[1].host}", "--insecure"]
            services = [b"", b"shardkv.api.v1.KeyValue", b"grpc.health.v1.Health"]
            cluster[1].start(*flags)
            self.assertEqual(list(map(check, services)), [NOT_SERVING, NOT_SERVING, SERVING])
            changes = channel.unary_stream("/grpc.health.v1.Health/Watch")(b"", timeout=120)
            self.assertEqual(next(changes), NOT_SERVING)
            self.assert_fails(cluster.run("init", *flags, f"--token={cluster.token}"), 2, "only one of")
            self.assertIn("is ready", cluster.ctl("init", *flags, "--replicas=1", "--shards=4"))
            self.assertEqual(next(changes), SERVING)
            self.assertEqual(list(map(check, services)), [SERVING] * 3)
            self.assertEqual(cluster[1].stop(), 0)
            self.assertEqual(next(changes), NOT_SERVING)

    def test_InitSizesTheShardCount(self):
        with self.cluster() as cluster:
            flags = ["--join=" + ",".join(cluster[number].host for number in range(1, 6)), f"--token={cluster.token}"]
            for number in range(1, 6):
                cluster[number].start(*flags)
            cluster.ctl("init", *flags, "--replicas=1")
            self.assertEqual(len(json.loads(cluster.ctl("query", "--json"))["owners"]), 128)

    def test_InitKeepsTheName(self):
        with self.cluster() as cluster:
            cluster[1].start(f"--listen={cluster[1].host}")
            self.put_rows(cluster, cluster[1].address)
            cluster[1].stop()
            flags = [f"--join={cluster.join}", f"--token={cluster.token}"]
            for number in (1, 2, 3):
                cluster[number].start(*flags)
            done = cluster.run("init", *flags, "--cluster=prod", "--json")
            self.assertEqual(done.returncode, 1, done.stderr)
            self.assertIn("'shardkv'", done.stderr)
            done = cluster.run("init", *flags, "--cluster=shardkv", "--json")
            self.assertEqual(done.returncode, 0, done.stderr)
            self.assertEqual(json.loads(done.stdout)["cluster"], "shardkv")
            cluster.ctl("get", "row/1", "--cluster=shardkv")


if __name__ == "__main__":
    main()
