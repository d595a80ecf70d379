"""One user can neither exceed the memory budget of a node, nor lock out another user."""
from __future__ import annotations

import os
import re
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

import grpc
from fixture import NodesTest, main

# isort: split
from key_value_api import KeyValue, trailers
from nodes import wait_for
from processes import freeze
from test_backups import DAILY, await_point, await_state

MIB = 1 << 20
NODE_SHARE_MIB, RUNNER_SHARE_MIB = 192, 128  # of --memory=1GiB


class Budget(NodesTest):
    def start(self, shards=16, with_metrics=False):
        self.nodes = cluster = self.enterContext(self.cluster())
        cluster.join = cluster[1].host
        cluster[1].start(f"--join={cluster.join}", f"--token={cluster.token}", *[f"--metrics={cluster.join}:7500"] * with_metrics)
        cluster.ctl("init", f"--join={cluster.join}", f"--token={cluster.token}", f"--shards={shards}")
        cluster.ctl("role", "add", "app")
        cluster.ctl("role", "grant-permission", "app", "readwrite", "k/")
        for user in ("heavy", "light"):
            cluster.ctl("user", "add", user, "--role=app")
            cluster.ctl("cert", "issue", user, f"--dir={cluster.work}/certs")

    def connect(self, user, address=None):
        files = [(self.nodes.work / "certs" / name).read_bytes() for name in ("ca.pem", f"{user}.key", f"{user}.pem")]
        kv = KeyValue(address or self.nodes[1].address, grpc.ssl_channel_credentials(*files), small_window=True)
        self.addCleanup(kv.close)
        return kv

    def assert_light_user_is_served(self):
        kv, key = self.connect("light"), b"k/light"
        watch = kv.stream("Watch", key=key)
        next(watch)
        kv("Put", key=key, value=bytes(100_000))
        self.assertEqual(next(event for response in watch for event in response.events).key, key)
        for consistent in (False, True):
            self.assertEqual(next(kv.stream("Scan", prefix=key, consistent=consistent)).entries[0].key, key)
        self.assertEqual(len(kv("SnapshotRead", keys=[key] * 10).entries), 10)
        self.assertEqual(list(kv.stream("DeleteRange", prefix=key))[-1].deleted, 1)

    def assert_within_budget(self, pid=None, share_mib=NODE_SHARE_MIB):
        process = Path(f"/proc/{pid or self.nodes[1].process.pid}")
        peak_mib = int(re.search(r"VmHWM:\s*(\d+)", (process / "status").read_text())[1]) // 1024
        print(f"peak: {peak_mib} MiB")
        if not re.search(rb"__[at]san_init", (process / "exe").read_bytes()):
            self.assertLess(peak_mib, share_mib * 1.25)

    def test_UnreadWatches(self):
        self.start()
        heavy, writer = self.connect("heavy"), self.connect("heavy")
        watches = [heavy.stream("Watch", prefix=b"k/big", timeout=300) for _ in range(80)]
        for watch in watches:
            next(watch)
        keys = [b"k/big%d" % i for i in range(3)]
        for key in keys:
            writer("Put", key=key, value=os.urandom(MIB))
        self.assert_light_user_is_served()

        def read(watch):
            events = (event for response in watch for event in response.events)
            return sorted(next(events).key for _ in keys)
        with ThreadPoolExecutor(len(watches)) as pool:
            self.assertEqual(list(pool.map(read, watches)), [keys] * len(watches))
        self.assert_within_budget()

    def test_UnreadScans(self):
        self.start()
        heavy = self.connect("heavy")
        keys = [b"k/big%d" % i for i in range(6)]
        for key in keys:
            heavy("Put", key=key, value=bytes(8 * MIB))
        stalled = [heavy.stream("Scan", prefix=b"k/big", consistent=i % 2 == 0) for i in range(60)]
        stalled += [heavy.stream("SnapshotStream", keys=keys) for _ in range(20)]
        self.assert_light_user_is_served()
        for stream in stalled:
            stream.cancel()
        self.assertEqual([entry.key for page in heavy.stream("Scan", prefix=b"k/big") for entry in page.entries], keys)
        self.assert_within_budget()

    def test_IdleWatches(self):
        self.start(shards=256)
        heavy, watches = self.connect("heavy"), []
        with self.assertRaises(grpc.RpcError) as caught:
            for _ in range(500):
                watches.append(heavy.stream("Watch", prefix=b"k/" + bytes(4000), timeout=300))
                next(watches[-1])
        self.assertEqual(caught.exception.code(), grpc.StatusCode.RESOURCE_EXHAUSTED)
        self.assertEqual(trailers(caught.exception)["shardkv-outcome"], "not-executed")
        self.assert_light_user_is_served()
        self.assert_within_budget()

    def calls_in_progress(self):
        with closing(HTTPConnection(self.nodes[1].host, 7500, timeout=60)) as connection:
            connection.request("GET", "/metrics")
            text = connection.getresponse().read().decode()
        return int(re.search(r'^shardkv_rpc_calls_unanswered{[^}]*server="c\d+"[^}]*} (\d+)', text, re.MULTILINE)[1])

    def test_CancelledCalls(self):
        self.start(with_metrics=True)
        kv, keys = self.connect("heavy", self.nodes[1].controller_address), [b"k/%d" % i for i in range(2000)]
        kv("Put", key=keys[0])
        replicas = [self.nodes[1].host_pid()]
        for pid in replicas:
            freeze(pid)
        calls = [kv.start("Get", key=keys[0]), kv.start("Put", key=keys[0]), kv.start("SnapshotRead", keys=keys[:10]),
                 kv.start("Transaction", mutations=[{"put": {"key": keys[0]}}]),
                 kv.start("Batch", operations=[{"put": {"key": key}} for key in keys])]
        patient = kv.start("Put", key=b"k/patient")
        wait_for(lambda: self.calls_in_progress() > len(calls), "the calls wait")
        for call in calls:
            call.cancel()
        wait_for(lambda: self.calls_in_progress() == 1, "they stop before their deadlines", seconds=30)
        for pid in replicas:
            os.kill(pid, signal.SIGCONT)
        patient.result()

    def test_RunnerMemory(self):
        self.start()
        kv = self.connect("heavy")
        self.nodes.ctl("backup", "schedule", f"{self.nodes.work}/backups", "--every=2s", "--rate=none", DAILY[1])
        await_point(self.nodes)
        runner = self.nodes[1].backup_runner_pid()
        for number in range(9):
            for tag in range(3):
                kv("Put", key=b"k/{%d}%d" % (tag, number), value=bytes(8 * MIB))
            written_ms = await_point(self.nodes)["restorable_at_ms"]
            await_state(self.nodes, lambda found, at_ms=written_ms: found["last_backup_at_ms"] > at_ms, "the next backup")
        self.assert_within_budget(runner, RUNNER_SHARE_MIB)

    def test_ControllerFlood(self):
        self.start()
        controller = self.nodes[1].controller_address
        wait_for(lambda: self.nodes[1].logged("memory.budget", f"bytes={96 * MIB} "), "the controller logs its budget")
        heavy = self.connect("heavy", controller).channel
        watches = [heavy.unary_stream("/shardkv.v1.Controller/Watch")(b"") for _ in range(200)]
        calls = [heavy.unary_unary(f"/shardkv.v1.Controller/{method}").future(b"", timeout=120)
                 for method in ("Query", "Report") for _ in range(500)]
        for watch in watches[::2]:
            watch.cancel()
        self.assertEqual(self.nodes.node(self.nodes[1])["state"], "up")
        self.assertEqual(len({(next(watch), next(watch)) for watch in watches[1::2]}), 1)
        self.assertEqual({call.code() for call in calls}, {grpc.StatusCode.OK})
        self.assertEqual(self.nodes[1].stop(), 0)


if __name__ == "__main__":
    main()
