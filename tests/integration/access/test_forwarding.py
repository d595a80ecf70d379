"""The KeyValue service acts as its caller, and its streams survive faults. Usage: test_forwarding.py BUILD_DIR [TEST...]"""
from __future__ import annotations

import json
import os
import signal
import sys
import time
import unittest
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import grpc

ROOT = Path(__file__).resolve().parents[3]
BUILD = Path(sys.argv.pop(1)).resolve()
sys.path += [str(ROOT / path) for path in ("client/python", "tests/support", "tests/support/python")]
os.environ["SHARDKV_LIBRARY"] = str(BUILD / "lib/libshardkv.so")

from key_value_api import KeyValue, message_classes, trailers  # noqa: E402
from ports import free_ports  # noqa: E402
from secured_cluster import HANG_S, SecuredCluster, SecuredServer  # noqa: E402
from waiting import eventually  # noqa: E402

ESTABLISHED, CHANGES, LOST, OUTAGE, RECOVERED = range(1, 6)
PUT, DELETE, EXPIRE = range(1, 4)
MIB = 1 << 20
READS = {"Get", "SnapshotRead", "SnapshotStream", "Scan", "Watch"}


def requests(prefix: bytes) -> list[tuple[str, dict]]:
    """A call of every method. For a user who may write, all succeed in this order."""
    key, other = prefix + b"row", prefix + b"tmp"
    return [("Put", {"key": key, "value": b"1"}), ("Get", {"key": key}), ("Append", {"key": key, "value": b"0"}),
            ("Increment", {"key": key}), ("Touch", {"key": key, "ttl_ms": 3_600_000}), ("Persist", {"key": key}),
            ("Delete", {"key": other}), ("CompareAndSet", {"key": other}), ("Batch", {"operations": [{"put": {"key": other}}]}),
            ("Transaction", {"mutations": [{"put": {"key": other + b"%d" % i}} for i in range(4)]}),
            ("Interact", {"mutations": [{"put": {"key": other}}], "get": {"keys": [key]}}),
            ("SnapshotStream", {"keys": [key, other]}), ("SnapshotRead", {"keys": [key + b"%d" % i for i in range(2000)]}),
            ("SnapshotRead", {"keys": [key, other]}), ("Scan", {"prefix": prefix}), ("Scan", {"prefix": prefix, "consistent": True}),
            ("Watch", {"prefix": prefix}), ("DeleteRange", {"prefix": prefix}), ("Put", {"key": key})]


def status_of(kv: KeyValue, method: str, **fields: Any) -> str:
    try:
        if method == "Watch":
            next(kv.stream(method, **fields))
        elif method in ("Scan", "SnapshotStream", "DeleteRange"):
            list(kv.stream(method, **fields))
        elif method == "Interact":
            list(kv.interact([{"timeout_ms": 50_000, **fields}, {"finish": True}, {"commit": True}]))
        elif method == "Batch":
            number = kv(method, **fields).results[0].status
            return next(code.name for code in grpc.StatusCode if code.value[0] == number)
        else:
            kv(method, **fields)
    except grpc.RpcError as error:
        assert trailers(error).get("shardkv-outcome") == "not-executed", error
        return error.code().name
    return "OK"


def put_all(kv: KeyValue, keys: list[bytes], value: bytes = b"") -> None:
    results = kv("Batch", operations=[{"put": {"key": key, "value": value}} for key in keys]).results
    assert {result.status for result in results} == {0}, results


def keys_of(responses: Any) -> list[bytes]:
    return [entry.key for response in responses for entry in response.entries]


def events_of(watch: Iterator, count: int) -> list:
    events = []
    while len(events) < count:
        response = next(watch)
        assert response.type != LOST and response.ByteSize() <= 4 * MIB
        events += response.events
    return events


def next_notice(watch: Iterator) -> int:
    return next(response.type for response in watch if response.type != CHANGES)


class Case(unittest.TestCase):
    group_size = 1

    def setUp(self) -> None:
        self.cluster = SecuredCluster(BUILD / "bin", [self.group_size])
        self.ctl, self.controller, self.group = self.cluster.ctl, self.cluster.controller, self.cluster.groups[1]
        self.prepare()
        self.enterContext(self.cluster)

    def tearDown(self) -> None:
        for server in (self.controller, *self.group):
            self.assertIn(server.process.poll(), (None, 0, -signal.SIGKILL), server.log()[-1500:])

    def prepare(self) -> None:
        """Adjusts the servers before they start."""

    def connect(self, server: SecuredServer, name: str = "root", token: str = "") -> KeyValue:
        """An empty `name` connects without TLS."""
        credentials = name and grpc.ssl_channel_credentials(
            *((self.cluster.dir / file).read_bytes() for file in ("ca.pem", f"{name}.key", f"{name}.pem")))
        if token:
            credentials = grpc.composite_channel_credentials(credentials, grpc.access_token_call_credentials(token))
        kv = KeyValue(server.address, credentials)
        self.addCleanup(kv.close)
        return kv

    def watch(self, kv: KeyValue, **fields: Any) -> Any:
        watch = kv.stream("Watch", timeout=3 * HANG_S, **fields)
        self.assertEqual(next(watch).type, ESTABLISHED)
        return watch

    def fails(self, status: str, text: str, call: Callable, *arguments: Any, **fields: Any) -> dict[str, str]:
        with self.assertRaisesRegex(grpc.RpcError, text) as caught:
            call(*arguments, **fields)
        self.assertEqual(caught.exception.code().name, status)
        return trailers(caught.exception)

    def add_users(self, *forwarders: SecuredServer) -> str:
        """Returns the writer's token. The forwarders become administrators, so that a leak of their identity shows."""
        for command in ("user add root --role=admin", "role add r", "role grant-permission r read k/", "user add reader --role=r",
                        "role add w", "role grant-permission w read k/", "role grant-permission w write k/",
                        *(f"user add {server.name} --role=admin" for server in forwarders)):
            self.ctl(command)
        return self.ctl("user add writer --role=w --token")

    def walk(self, kv: KeyValue, prefix: bytes, reads: str, writes: str = "") -> None:
        self.assertEqual({method for method, _ in requests(prefix)}, set(message_classes()))
        for method, fields in requests(prefix):
            self.assertEqual(status_of(kv, method, **fields), reads if method in READS else writes or reads, (method, fields))


class Identity(Case):
    group_size = 3

    def prepare(self) -> None:
        for server in self.group:
            server.flags = ["--audit-log=audit", "--audit-writes"]

    def audited(self, event: str) -> set[str]:
        lines = (self.cluster.dir / "audit").read_text().split("\n")[:-1]
        return {record["user"] for record in map(json.loads, lines) if record["event"] == event and record.get("key") == "k/row"}

    def test_permissions_audit_quota_and_revocation(self) -> None:
        eventually(lambda: self.ctl("transfer 1 --to=1"))
        forwarders = (self.group[1], self.controller)
        token = self.add_users(*forwarders)
        self.ctl("auth enable")
        self.cluster.await_rules()
        for server in forwarders:
            self.walk(self.connect(server), b"other/", "OK")
            writer = self.connect(server, "root", token)
            self.walk(writer, b"k/", "OK")
            self.walk(writer, b"other/", "PERMISSION_DENIED")
            self.walk(self.connect(server, "reader"), b"k/", "OK", "PERMISSION_DENIED")
            self.walk(self.connect(server, "nobody"), b"k/", "UNAUTHENTICATED")
            self.walk(self.connect(server, "root", "forwarded"), b"k/", "UNAUTHENTICATED")
        eventually(lambda: self.assertEqual((self.audited("write"), self.audited("refused")), ({"writer"}, {"reader"})))

        root, reader = self.connect(self.controller), self.connect(self.controller, "reader")
        self.assertEqual([kv("Increment", key=b"k/n", request_id="same").value for kv in (root, writer, root)], [1, 2, 1])

        # The metadata of server/auth/forwarded.h: serial number 1, no key, no expiry, and the name "root".
        claim = [("authorization", "Bearer forwarded"), ("shardkv-caller-bin", b"\x01\x011\x00\x00root\x00")]

        def call_as_root(sender: str, method: str) -> None:
            stub = self.connect(self.group[0], sender).channel.unary_unary(f"/shardkv.v1.{method}")
            stub(b"\x12\x05k/row" if method == "Kv/Get" else b"", metadata=claim, timeout=HANG_S)

        call_as_root(self.group[2].name, "Kv/Get")
        self.fails("PERMISSION_DENIED", "not a server", call_as_root, "reader", "Kv/Get")
        self.fails("PERMISSION_DENIED", "no admin permission", call_as_root, self.group[2].name, "Admin/Compact")

        watches = [self.watch(kv, prefix=b"k/") for kv in (reader, writer)]
        self.ctl("quota set --user=reader --ops=1/s")
        self.ctl(f"quota set --user={self.controller.name} --ops=1/s")
        self.cluster.await_rules()
        gets = [{"get": {"key": b"k/row"}}] * 200
        self.assertEqual({result.status for result in writer("Batch", operations=gets).results}, {0})

        def reader_is_limited() -> bool:
            call = reader.start("Batch", operations=gets, timeout=1)
            return call.exception() is None and any("'reader'" in result.message for result in call.result().results)

        eventually(reader_is_limited)
        self.ctl("cert revoke reader.pem")
        self.fails("UNAUTHENTICATED", "revoked", list, watches[0])
        self.ctl("role revoke-permission w read k/")
        self.fails("PERMISSION_DENIED", "writer", list, watches[1])


class StaleRules(Case):
    def test_the_leader_decides(self) -> None:
        (stale,) = self.cluster.add_group(2)
        for shard in range(8):
            self.ctl(f"move {shard} 1 --wait")
        token = self.add_users(stale)
        self.cluster.await_rules()
        stale.kill()
        stale.flags = [f"--controllers=127.0.0.1:{free_ports(1)[0]}", "--tls-mode=optional"]
        stale.start()
        anonymous = [self.connect(stale, name) for name in ("nobody", "")]
        eventually(lambda: status_of(anonymous[0], "Put", key=b"k/row") == "OK")
        watches = [self.watch(kv, prefix=b"k/") for kv in anonymous]
        self.ctl("auth enable --timeout=3s", code=7)
        for kv, watch in zip(anonymous, watches, strict=True):
            self.fails("UNAUTHENTICATED", "no user", list, watch)
            self.walk(kv, b"k/", "UNAUTHENTICATED")
        reader, writer = self.connect(stale, "reader"), self.connect(stale, "nobody", token)
        self.walk(reader, b"k/", "OK", "PERMISSION_DENIED")
        for kv, change, reason in ((reader, "cert revoke reader.pem", "revoked"), (writer, "user token writer", "not valid")):
            watch = self.watch(kv, prefix=b"k/")
            self.ctl(change)
            self.fails("UNAUTHENTICATED", reason, list, watch)
            self.walk(kv, b"k/", "UNAUTHENTICATED")
        self.cluster.issue("short", user="root", lifetime_s=10)
        self.fails("UNAUTHENTICATED", "expired", list, self.watch(self.connect(stale, "short"), prefix=b"k/"))
        self.ctl(f"cert revoke {stale.name}.pem")  # as for a removed node; the caller should try another server
        root = self.connect(stale)
        eventually(lambda: status_of(root, "Get", key=b"k/row") != "OK")
        self.assertEqual(status_of(root, "Get", key=b"k/row"), "UNAVAILABLE")


class Streams(Case):
    def test_options_and_bad_requests(self) -> None:
        kv = self.connect(self.controller)
        keys = [b"k/%04d" % i for i in range(1500)]
        put_all(kv, [*keys, b"z{t}"], b"v")
        for fields, expected in (({"prefix": b"k/"}, keys), ({"start": keys[5], "end": keys[9]}, keys[5:9]), ({"tag": b"t"}, [b"z{t}"]),
                                 ({"prefix": b"k/", "reverse": True, "limit": 2}, keys[:-3:-1]), ({"prefix": b"none"}, [])):
            self.assertEqual(keys_of(kv.stream("Scan", **fields)), expected)
        *_, page = kv.stream("Scan", prefix=b"k/", limit=7, keys_only=True)
        self.assertEqual(page.entries[-1].value, b"")
        self.assertEqual(keys_of(self.connect(self.group[0]).stream("Scan", prefix=b"k/", cursor=page.cursor)), keys[7:])
        entries = kv("SnapshotRead", keys=[keys[1], b"missing"]).entries
        self.assertEqual([(row.key, row.value, row.version > 0) for row in entries], [(keys[1], b"v", True), (b"missing", b"", False)])
        for method, fields in (("Scan", {"cursor": b"x"}), ("Scan", {"prefix": bytes(5000)}), ("Watch", {"resume_token": b"x"}),
                               ("Watch", {"key": b"a", "prefix": b"a"}), ("DeleteRange", {}), ("DeleteRange", {"start": b"z", "end": b"a"}),
                               ("SnapshotRead", {"keys": [b""]}), ("SnapshotRead", {"keys": [b"k"] * (4 * MIB + 1)})):
            self.assertEqual(status_of(kv, method, **fields), "INVALID_ARGUMENT", method)

        token = next(kv.stream("Watch", prefix=b"k/")).resume_token
        *_, last = kv.stream("DeleteRange", prefix=b"k/")
        self.assertEqual((last.deleted, last.done, keys_of(kv.stream("Scan"))), (len(keys), True, [b"z{t}"]))
        watch = self.watch(self.connect(self.group[0]), prefix=b"k/", resume_token=token)
        self.assertEqual(sorted((event.key, event.type) for event in events_of(watch, len(keys))), [(key, DELETE) for key in keys])
        kv("Put", key=b"k/brief", ttl_ms=1)
        self.assertEqual([event.type for event in events_of(watch, 2)], [PUT, EXPIRE])
        for server, stream in ((self.controller, self.watch(kv)), (self.group[0], watch)):
            server.process.terminate()
            self.fails("UNAVAILABLE", "", list, stream)
            self.assertEqual(server.process.wait(HANG_S), 0)


class Load(Case):
    def test_slow_readers_and_large_rows(self) -> None:
        kv = self.connect(self.controller)
        watch = self.watch(self.connect(self.controller))
        keys = [b"{t}%02d" % i for i in range(16)]
        for i, key in enumerate(keys):
            kv("Put", key=key, value=bytes(4 * MIB - 1000 if i % 2 else 100_000))
        self.fails("INVALID_ARGUMENT", "16 MiB", kv, "SnapshotRead", keys=keys)
        stalled = [self.connect(self.controller).stream("Scan", limit=15) for _ in range(3)]
        time.sleep(2)  # the server parks the streams; the results must be the same either way
        self.assertEqual([event.key for event in events_of(watch, len(keys))], keys)
        for responses in map(list, stalled):
            self.assertEqual(keys_of(responses), keys[:15])
            self.assertLessEqual(max(response.ByteSize() for response in responses), 4 * MIB)

    def test_stalled_scans_do_not_starve_others(self) -> None:
        kv = self.connect(self.controller)
        keys = [b"k/%03d" % i for i in range(160)]
        put_all(kv, keys, bytes(100_000))
        stalled = [kv.stream("Scan", timeout=None) for _ in range(20)]  # more than may read ahead at a time
        first = [next(scan) for scan in stalled]
        self.assertEqual(keys_of(self.connect(self.controller).stream("Scan", timeout=None)), keys)
        self.assertEqual(keys_of([first[-1], *stalled[-1]]), keys)

    def test_watches_share_threads(self) -> None:
        connections = [self.connect(self.controller) for _ in range(5)]
        watches = [kv.stream("Watch", key=b"k", timeout=3 * HANG_S) for kv in connections for _ in range(400)]
        self.assertEqual({next(watch).type for watch in watches}, {ESTABLISHED})
        self.assertLess(len(list(Path(f"/proc/{self.controller.process.pid}/task").iterdir())), 100)
        version = connections[0]("Put", key=b"k").version
        self.assertEqual({events_of(watch, 1)[0].version for watch in watches}, {version})


class Faults(Case):
    group_size = 3

    def test_failover_migration_and_outage(self) -> None:
        kv = self.connect(self.controller)
        eventually(lambda: self.ctl("transfer 1 --to=1"))
        keys = [b"k/%03d" % i for i in range(320)]
        for half in (keys[::2], keys[1::2]):
            put_all(kv, half, bytes(100_000))
        watch = self.watch(kv, prefix=b"w/")
        scans = [kv.stream("Scan", prefix=b"k/", consistent=consistent) for consistent in (False, True)]
        seen = [[next(scan)] for scan in scans]
        written = [b"w/%02d" % i for i in range(60)]
        second = self.cluster.new_group(2, 1)
        kv("Put", key=keys[-1], value=b"new")
        for i, fault in enumerate((self.group[0].kill, lambda: self.cluster.add_group(2))):
            fault()
            put_all(kv, written[i::2])
        for scan, responses in zip(scans, seen, strict=True):
            responses.extend(scan)
            self.assertEqual(keys_of(responses), keys)
        self.assertEqual(len(seen[1][-1].entries[-1].value), 100_000)
        self.assertEqual(sorted(event.key for event in events_of(watch, len(written))), written)

        watch = self.watch(kv, prefix=b"w/")
        second[0].kill()
        calls = [kv.stream(method, prefix=b"k/", timeout=4) for method in ("Scan", "Watch", "DeleteRange")]
        for call in (*calls, kv.start("SnapshotRead", keys=written, timeout=4)):
            self.assertEqual((call.code().name, trailers(call).get("shardkv-outcome")), ("UNAVAILABLE", "not-executed"))
        self.assertEqual(next_notice(watch), OUTAGE)
        second[0].start()
        self.assertEqual(next_notice(watch), RECOVERED)
        self.controller.kill()
        *_, last = self.connect(self.group[1]).stream("DeleteRange", all=True)
        self.assertEqual(last.deleted, len(keys) + len(written))


if __name__ == "__main__":
    unittest.main()
