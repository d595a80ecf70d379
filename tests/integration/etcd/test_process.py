"""The gateway's flags, signals and metrics, and the calls that describe it."""
import http.client
import json
import re
import signal
import socket
import subprocess
import unittest
from pathlib import Path

import grpc
from etcd_client import Etcd, pb
from etcd_gateway import PROGRAM, Gateway, SmallCluster, free_ports
from nodes import wait_for


def urls(client):
    return {url for member in json.loads(client.etcdctl("member", "list", "-wjson"))["members"] for url in member["clientURLs"]}


class Process(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(SmallCluster())

    def start(self, *flags, keyspace=None):
        return self.enterContext(Gateway(self.cluster, f"--keyspace={keyspace or self._testMethodName[:63]}", "--timeout=1m", *flags))

    def test_progress_interval(self):
        gateways = [self.start(f"--watch-progress-notify-interval={interval}") for interval in ("1h", "100ms")]
        clients = [Etcd(gateway.address) for gateway in gateways]
        rare, frequent = (client.Watch(create_request={"key": b"k", "progress_notify": True}) for client in clients)
        for stream in rare, frequent:
            self.addCleanup(stream.close)
            self.assertTrue(stream.receive(60).created)
        for _ in range(2):
            self.assertEqual(frequent.receive(60).header.revision, 1)
        self.assertRaises(TimeoutError, rare.receive, 0.1)

    def test_ordered_prefix_gets_no_keyspace(self):
        self.assertEqual(self.cluster.ctl("ordered", "add", "etcd:{test_ordered", "--yes").returncode, 0)
        self.assertIn("ordered prefix", self.start().etcdctl("put", "key", "value", check=False).stderr)
        self.assertIn("ordered prefix", self.cluster.ctl("etcd", "create", "test_ordered").stderr)

    def test_invalid_settings_name_their_flag(self):
        for flags, text in (("--keyspace=a{b", "--keyspace"), ("--advertise-client-url=127.0.0.1:1", "--advertise-client-url"),
                            ("--max-txn-ops=0", "--max-txn-ops"), ("--tls-ca=a --tls-cert=b --tls-key=c", "--listen-tls-ca"),
                            ("--listen-tls-ca=a --listen-tls-cert=b --listen-tls-key=c --allow-anonymous", "--allow-anonymous")):
            done = subprocess.run([PROGRAM, "--check", *flags.split()], env=self.cluster.environment, capture_output=True,
                                  text=True, timeout=60, check=False)
            self.assertEqual(done.returncode, 2, flags)
            self.assertIn(text, done.stderr)

    def test_members_are_the_gateways_of_the_same_keyspace(self):
        other, first, second = self.start(keyspace="other"), self.start(), self.start()
        both = {first.url, second.url}
        wait_for(lambda: urls(first) == both == urls(second), "the gateways list each other")
        self.assertEqual(urls(other), {other.url})
        first.etcdctl("endpoint", "health", "--cluster")
        statuses = [item["Status"] for item in json.loads(first.etcdctl("endpoint", "status", "--cluster", "-wjson"))]
        members = json.loads(first.etcdctl("member", "list", "-wjson"))["members"]
        self.assertCountEqual([status["header"]["member_id"] for status in statuses], [member["ID"] for member in members])
        self.assertGreaterEqual([int(part) for part in statuses[0]["version"].split(".")], [3, 5, 13])
        etcd = self.enterContext(Etcd(first.address))
        self.assertEqual(len(etcd.MemberList(linearizable=True).members), 2)
        with self.cluster.stopped_group():
            self.assertEqual(urls(first), both)
            self.assertRaisesRegex(grpc.RpcError, "no leader", etcd.MemberList, linearizable=True)

    def test_routine_maintenance_succeeds(self):
        gateway = self.start()
        self.assertEqual(gateway.etcdctl("alarm", "list"), "")
        gateway.etcdctl("defrag")
        self.assertEqual(gateway.etcdctl("--user=name:unused", "put", "a", "1"), "OK")

    def test_maintenance_returns_after_the_space_is_free(self):
        etcd = self.enterContext(Etcd(self.start().address))
        for physical in (True, False):
            etcd.Put(key=b"k", value=bytes(100_000))
            etcd.Compact(revision=etcd.Put(key=b"k").header.revision, physical=physical)
            if not physical:
                etcd.Defragment()
            self.assertLess(etcd.Status().dbSize, 100_000)

    def test_unfinished_headers_are_charged(self):
        [port] = free_ports(1)
        gateway = self.start(f"--metrics=127.0.0.1:{port}")

        def frame(kind, stream, payload=b""):
            return len(payload).to_bytes(3, "big") + bytes([kind, 0]) + stream.to_bytes(4, "big") + payload

        def charged():
            connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
            self.addCleanup(connection.close)
            connection.request("GET", "/metrics")
            return float(re.search(r"^shardkv_etcd_charged_memory_bytes (.*)", connection.getresponse().read().decode(), re.MULTILINE)[1])

        # A Huffman-coded name of 49,279 bytes, for which nghttp2 allocates twice as much.
        request = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(4, 0) + frame(1, 1, b"\x00\xff\x80\x80\x03")
        for _ in range(20):
            self.enterContext(socket.create_connection(("127.0.0.1", gateway.port), 60)).sendall(request)
        wait_for(lambda: charged() > 20 * 98_000, "the headers are charged")

    def test_reads_wait_for_stacks(self):
        gateway = self.start()
        if re.search("lib[at]san", Path(f"/proc/{gateway.process.pid}/maps").read_text()):
            self.skipTest("a sanitizer needs unlimited address space")
        gateway.kill()
        gateway.command = ["prlimit", f"--as={1 << 30}", *gateway.command]
        gateway.start()
        etcd = self.enterContext(Etcd(gateway.address))
        etcd.Put(key=b"k")
        read = self.enterContext(grpc.insecure_channel(gateway.address)).unary_unary("/etcdserverpb.KV/Range")
        request = pb.RangeRequest(key=b"a", range_end=b"z").SerializeToString()
        read(request, timeout=60)
        with gateway.paused():
            calls = [read.future(request, timeout=60) for _ in range(2000)]
        self.assertEqual({pb.RangeResponse.FromString(call.result()).count for call in calls}, {1})

    def test_reload_changes_only_the_log_level(self):
        config = Path(self.cluster.work, "etcd.conf")
        config.write_text("keyspace = before\n")
        gateway = self.enterContext(Gateway(self.cluster, f"--config={config}", "--timeout=1m"))
        gateway.etcdctl("put", "a", "1")
        config.write_text("keyspace = after\nlog-level = debug\n")
        gateway.process.send_signal(signal.SIGHUP)
        wait_for(lambda: "etcd.reloaded log_level=debug" in gateway.log(), "the reload")
        self.assertEqual(gateway.etcdctl("get", "a"), "a\n1")

    def test_shutdown_finishes_writes_and_ends_watches(self):
        gateway = self.start("--stop-grace=10m")
        client = Etcd(gateway.address)
        watch = client.Watch(create_request={"key": b"w"})
        self.assertTrue(watch.receive(60).created)
        with self.cluster.stopped_group():
            put = client.Put.future(key=b"a", timeout=90)
            client.Status()  # follows the put on the same connection
            gateway.process.terminate()
            with self.assertRaises(grpc.RpcError) as raised:
                watch.receive(60)
            self.assertEqual(raised.exception.code(), grpc.StatusCode.UNAVAILABLE)
        self.assertEqual(put.result().header.revision, 2)
        self.assertEqual(gateway.process.wait(60), 0)

    def test_metrics_are_documented(self):
        address = f"127.0.0.1:{free_ports(1)[0]}"
        self.start(f"--metrics={address}").etcdctl("put", "a", "1")
        connection = http.client.HTTPConnection(address, timeout=60)
        self.addCleanup(connection.close)
        connection.request("GET", "/metrics")
        lines = connection.getresponse().read().decode().splitlines()
        names = [line.split()[2] for line in lines if line.startswith(("# TYPE shardkv_etcd", "# TYPE shardkv_redis"))]
        self.assertIn("shardkv_etcd_charged_memory_bytes", names)
        page = (Path(__file__).resolve().parents[3] / "docs/reference/etcd-monitoring.md").read_text()
        self.assertEqual([name for name in names if f"`{name}" not in page or "redis" in name], [])


if __name__ == "__main__":
    unittest.main()
