"""Authorization fails closed, and access ends when it should. Usage: test_access.py BUILD_DIR AUTH_PROBE [TEST...]"""
from __future__ import annotations

import asyncio
import functools
import json
import os
import shutil
import signal
import struct
import sys
import time
import unittest
from collections.abc import Callable
from concurrent import futures
from datetime import datetime, timezone
from pathlib import Path

import grpc

ROOT = Path(__file__).resolve().parents[3]
BUILD, PROBE = (Path(path).resolve() for path in sys.argv[1:3])
sys.path += [str(ROOT / path) for path in ("client/python", "tests/support", "tests/support/python")]
os.environ["SHARDKV_LIBRARY"] = str(BUILD / "lib/libshardkv.so")

from secured_cluster import HANG_S, SecuredCluster, SecuredServer, finish  # noqa: E402
from waiting import eventually  # noqa: E402

import shardkv  # noqa: E402

NONE, READ, NODE = 0, 1, 8  # enum right
PREPARE, DECIDE, FINISH, CANCEL, ASK, FORGET, BEGIN, RENEW = 1, 2, 3, 4, 5, 6, 8, 9  # enum txn_verb


def start(*servers: SecuredServer) -> None:
    for server in servers:
        server.start()


def kill(*servers: SecuredServer, wipe: bool = False) -> None:
    for server in servers:
        server.kill(wipe)


def await_walk(servers: list[SecuredServer], rights: int, name: str) -> None:
    for server in servers:
        eventually(functools.partial(server.walk, rights, name))


def sized(value: bytes) -> bytes:
    return bytes([len(value)]) + value


def boot_time_s() -> float:
    """Changes only when the wall clock is stepped."""
    # A preemption between the two reads can only lower the result.
    return max(time.time() - time.monotonic() for _ in range(10))


def get_in_plaintext(server: SecuredServer) -> None:
    """Raises grpc.RpcError unless the server admits the call."""
    with grpc.insecure_channel(server.address, [("grpc.enable_http_proxy", 0)]) as channel:
        channel.unary_unary("/shardkv.v1.Kv/Get")(b"\x12\x05k/row", timeout=HANG_S, wait_for_ready=True)


class Access(unittest.TestCase):
    def setUp(self) -> None:
        # A restore cannot date the writes of a term without a clock sample. A single replica keeps its first term.
        size = 1 if self.id().endswith("test_copied_transaction_id") else 3
        self.cluster = self.enterContext(SecuredCluster(BUILD / "bin", [size], controllers=3, probe=str(PROBE)))
        self.ctl, self.controllers, self.group = self.cluster.ctl, self.cluster.groups[0], self.cluster.groups[1]
        self.ctl("put k/row secret")

    def add_users(self) -> None:
        for command in ("user add root --role=admin", "role add k", "role grant-permission k read k/", "user add reader --role=k"):
            self.ctl(command)

    def enable(self) -> None:
        self.add_users()
        self.ctl("auth enable")

    def connect(self, name: str, token: str = "") -> shardkv.Client:
        return self.enterContext(self.cluster.connect(name, token))

    def assert_denied(self, reason: str, call: Callable[..., object], *arguments: object) -> None:
        with self.assertRaisesRegex(shardkv.NotDone, reason) as caught:
            call(*arguments)
        self.assertEqual(caught.exception.code, shardkv.Code.DENIED)

    def open_expiring(self) -> tuple[str, list, list]:
        """Returns a token, watches and paused probes. A slow machine gets credentials that last longer."""
        for lifetime_s in (4, 16, HANG_S):
            deadline = time.monotonic() + lifetime_s - 1
            try:
                token = self.ctl(f"user token expiring --ttl={lifetime_s}s")
                self.cluster.issue("short", user="root", lifetime_s=lifetime_s)
                probes = [server.start_probe(NONE, "short", "", "pause") for server in (self.controllers[0], *self.group)]
                self.assertEqual({probe.stdout.readline() for probe in probes}, {"OK\n"})
                watches = [self.connect("short").watch("k/row")]
                self.cluster.await_rules()
                return token, [*watches, self.connect("root", token).watch(prefix="k/")], probes
            except (AssertionError, shardkv.NotDone):
                if time.monotonic() < deadline:
                    raise
        raise AssertionError("the credentials expired before they were used")

    def test_outdated_credentials(self) -> None:
        cluster = self.cluster
        self.enable()
        tokens = {user: self.ctl(f"user add {user} --role=admin --token") for user in ("replaced", "deleted", "expiring", "valid")}
        cluster.issue("by-file", user="root")
        cluster.issue("by-serial", user="root")
        cluster.issue("stolen", self.group[0].host)
        cluster.issue("deleted")
        cluster.await_rules()
        self.group[0].walk(NODE, "stolen")
        reasons = {("by-file", ""): "revoked", ("by-serial", ""): "revoked", ("by-file", tokens["valid"]): "revoked",
                   ("deleted", ""): "no user", ("root", tokens["deleted"]): "not valid", ("root", tokens["replaced"]): "not valid"}
        clients = {login: self.connect(*login) for login in reasons}
        watches = {login: db.watch(prefix="k/") for login, db in clients.items()}
        for db in clients.values():
            self.assertEqual(str(db.get("k/row")), "secret")
        unaffected = self.connect("reader").watch("k/row")
        command = cluster.spawn_as("by-file", "shardctl", "watch", "k/row", "--tokens")
        self.assertTrue(command.stdout.readline())
        expired_token, expiring_watches, probes = self.open_expiring()

        async def revoke_under_async_watch() -> None:
            async with shardkv.connect_async(**cluster.options("by-file")) as db, db.watch("k/row") as watch:
                await asyncio.gather(watch.next(HANG_S), asyncio.to_thread(self.ctl, "cert revoke by-file.pem"))

        self.assert_denied("revoked", asyncio.run, revoke_under_async_watch())
        serial = cluster.openssl("x509", "-in", "by-serial.pem", "-noout", "-serial")
        for change in (f"cert revoke --{serial}", "cert revoke stolen.pem", "user token replaced", "user delete deleted"):
            self.ctl(change)
        self.assertIn(serial.removeprefix("serial="), self.ctl("cert list"))
        self.assertIn("revoked", finish(command, code=1))
        cluster.await_rules()
        for login, reason in reasons.items():
            self.assert_denied(reason, watches[login].next, HANG_S)
            self.assert_denied(reason, clients[login].get, "k/row")
            self.assert_denied(reason, list, clients[login].scan(prefix="k/", timeout=3600))  # hangs if it retries
        for watch in expiring_watches:
            self.assert_denied("expired", watch.next, 2 * HANG_S)
        for probe in probes:
            finish(probe)
        self.ctl("put k/row new")
        self.assertEqual(unaffected.next(HANG_S).value, b"new")

        logins = [*reasons, ("nobody", ""), ("stolen", ""), ("root", expired_token), ("root", "malformed"), ("root", "valid." + "0" * 64)]

        def walk_all(*servers: SecuredServer) -> None:
            for server in servers:
                await_walk([server], READ, "reader")
                for walk in [server.start_probe(NONE, *login) for login in logins]:
                    finish(walk)

        self.controllers[2].kill(wipe=True)
        self.controllers[2].start()
        walk_all(self.controllers[0], self.controllers[2], *self.group)
        fresh, *others = self.group
        kill(*self.controllers, *others)
        fresh.kill(wipe=True)
        fresh.start()
        # Without rules, it cannot know that a certificate for a member's host is revoked.
        for walk in [fresh.start_probe("empty", *login) for login in logins if login[0] != "stolen"]:
            finish(walk)
        start(*others)
        walk_all(fresh)

    def test_rules_follow_rows(self) -> None:
        """Replicas that missed changes get the rules while the controllers are down. A new one trusts no stranger."""
        first, second, stale = self.group
        nobody, root = self.connect("nobody"), self.connect("root")
        self.add_users()
        for change, code, user in (("auth enable --timeout=3s", 7, "nobody"), ("user revoke-role reader k", 0, "reader")):
            stale.kill()
            eventually(functools.partial(self.ctl, change, code=code))
            self.cluster.await_rules(behind=1)
            kill(*self.controllers, first, second)
            start(stale, second)
            self.assertEqual(str(root.get("k/row")), "secret")  # the quorum includes the stale replica
            stale.walk(NONE, user)
            self.assert_denied("no user", nobody.get, "k/row")
            start(first, *self.controllers)
        added = SecuredServer(self.cluster, 1, 4)  # the controllers refuse its unknown host
        added.start()
        added.walk("empty", "nobody")
        eventually(lambda: self.ctl(f"user add {added.name} --role=node"))
        eventually(lambda: self.ctl(f"member add 1 4={added.address}"))
        await_walk([added], NONE, "nobody")

    def test_hosts_that_left(self) -> None:
        self.enable()
        (guest,) = self.cluster.new_group(2, 1)
        self.ctl(f"user add {guest.name} --role=node")
        self.cluster.add_group(2)
        remaining, leaving = [self.controllers[0], self.group[0]], [guest, self.group[2], self.controllers[2]]
        for server in leaving:
            await_walk(remaining, NODE, server.name)
        for command in ("leave 2 --wait", "member remove 1 3", "member remove controllers 3"):
            self.ctl(command)
        for server in leaving:
            await_walk(remaining, NONE, server.name)
        self.ctl("wait")
        self.cluster.await_rules()
        kill(*self.controllers, *self.group)
        for server in remaining:  # its flags still name them
            server.start()
            await_walk([server], NONE, "nobody")  # it hears no peer, and defers denials for a while
            for gone in leaving:
                server.walk(NONE, gone.name)
        start(self.controllers[1], self.group[1])
        self.ctl(f"join 2={guest.address} --wait")
        self.assertEqual(self.ctl("get k/row"), "secret")

    def test_damaged_rules_file(self) -> None:
        victim, helper, third = self.group
        file = victim.data / "roles"
        self.add_users()
        self.cluster.await_rules()
        disabled = file.read_bytes()
        self.ctl("auth enable")
        enabled = file.read_bytes()
        kill(*self.controllers, third)
        for damage in (file.unlink, lambda: [path.unlink() for path in victim.data.glob("roles*")],
                       lambda: file.write_bytes(b""), lambda: file.write_bytes(b"garbage"), lambda: file.write_bytes(disabled)):
            kill(victim, helper)
            damage()
            victim.start()
            victim.walk("waiting", "nobody")
            helper.start()
            await_walk([victim], NONE, "nobody")
            eventually(lambda: file.exists() and file.read_bytes() == enabled)
        for name in ("roles.tmp", "roles.check.tmp"):  # makes saving fail, also for root
            (victim.data / name).mkdir()
        start(*self.controllers)
        self.ctl("user delete reader")
        self.cluster.await_rules(behind=1)
        victim.walk(NONE, "reader")
        kill(*self.controllers, victim, helper)
        victim.start()
        victim.walk("waiting", "reader")

    def test_restart_without_tls(self) -> None:
        """A server that has lost its rules serves plaintext only if it ran without authorization before."""
        self.enable()
        protected, plain = self.group[0], SecuredServer(self.cluster, 2, 1)
        plain.peers = [plain]
        plain.start(tls=False)
        plain.kill()
        (plain.data / "roles.check").write_bytes(b"")
        plain.start(tls=False)
        get_in_plaintext(plain)
        for lost in (False, True, True):
            protected.kill()
            if lost:
                (protected.data / "roles").unlink(missing_ok=True)
            protected.start(tls=False)
            self.assertRaisesRegex(grpc.RpcError, "access rules" if lost else "no permission", get_in_plaintext, protected)

    def test_without_authorization(self) -> None:
        db = self.connect("nobody")
        eventually(lambda: all((server.data / "roles.check").stat().st_size for server in self.group))
        kill(*self.controllers, *self.group)
        start(*self.group)
        for server in self.group:
            self.assertEqual(str(db.get("k/row")), "secret")
            server.kill(wipe=True)
            server.start()
            eventually(functools.partial(self.ctl, f"health {server.address}"))
        watch = db.watch("k/row")
        start(*self.controllers)
        self.assertIn("your own", self.ctl("cert revoke root.pem", code=1))
        for mistake in ("ca.pem", "root.key", "missing.pem", "--serial=xyz", "", "nobody.pem --serial=1"):
            self.ctl(f"cert revoke {mistake}", code=2)
        self.ctl("cert revoke nobody.pem")
        self.assert_denied("revoked", watch.next, HANG_S)
        self.cluster.await_rules()
        await_walk([*self.controllers, *self.group], NONE, "nobody")
        self.ctl("put k/row missed", name="reader")
        self.ctl("cert unrevoke nobody.pem")
        self.cluster.await_rules()
        self.assert_denied("revoked", watch.next, HANG_S)
        self.assertEqual(db.watch("k/row", token=watch.token).next(HANG_S).value, b"missed")

    def test_lost_controllers(self) -> None:
        emptied, damaged, intact = self.group
        self.enable()
        self.ctl("config save configs")
        kill(*self.controllers, emptied, wipe=True)
        kill(damaged, intact)
        (damaged.data / "roles").unlink()
        start(*self.controllers)
        self.ctl("user add nobody --role=admin", name="nobody")
        damaged.start()
        eventually(lambda: "roles.taken" in damaged.log())
        damaged.walk("waiting", "nobody")
        emptied.start()
        eventually(lambda: "roles.confirmed" in emptied.log())
        damaged.walk("waiting", "nobody")
        intact.start()
        await_walk(self.group, NONE, "nobody")
        self.ctl("config restore configs")
        self.cluster.await_rules()
        self.assertEqual(self.ctl("get k/row", name="reader"), "secret")

    def test_recover(self) -> None:
        survivor, *lost = self.group
        self.enable()
        eventually(lambda: len({replica.get("applied") for replica in self.replicas()}) == 1)
        survivor.kill()
        self.ctl("user delete reader")
        kill(*lost, *self.controllers)
        finish(self.cluster.spawn_as(survivor.name, "shardkv", "recover", f"--data={survivor.data}", "--confirm=recover"))
        survivor.start()
        survivor.walk("waiting", "reader")
        start(*self.controllers)
        await_walk([survivor], NONE, "reader")
        self.assertEqual(self.ctl("get k/row"), "secret")

    def replicas(self) -> list[dict]:
        out, _ = self.cluster.spawn_as("root", "shardctl", "status", "--json").communicate(timeout=HANG_S)
        return next(group["replicas"] for group in json.loads(out)["groups"] if group["id"] == 1)

    def test_revoked_server(self) -> None:
        server = self.group[2]
        eventually(lambda: self.ctl("transfer 1 --to=3"))
        self.ctl(f"cert revoke {server.name}.pem")
        eventually(lambda: any(replica.get("role") == "leader" for replica in self.replicas()[:2]))
        await_walk(self.group[:2], NONE, server.name)
        db = self.connect("root")
        for _ in range(20):
            db.put("k/row", "after the revocation")

        def has_row() -> bool:
            return any(b"after the revocation" in path.read_bytes() for path in (server.data / "wal").iterdir())

        self.assertFalse(has_row())
        self.cluster.issue(server.name, server.host)
        server.process.send_signal(signal.SIGHUP)
        eventually(has_row)

    def test_watch_without_group(self) -> None:
        """Only the controllers can report the revocation, to watches and to other calls."""
        db = self.connect("reader")
        watch = db.watch(prefix="k/")
        kill(*self.group)
        self.ctl("cert revoke reader.pem")
        self.assert_denied("revoked", watch.next, HANG_S)
        self.assert_denied("revoked", lambda: db.get("k/1", timeout=1))
        self.assert_denied("revoked", lambda: db.snapshot([f"k/{i}" for i in range(10000)], timeout=1))
        # A scan reports the denial when its first read has timed out, and does not wait for the caller's timeout.
        self.assert_denied("revoked", lambda: list(db.scan(prefix="k/", timeout=HANG_S)))
        self.assert_denied("revoked", lambda: list(db.scan(prefix="k/", consistent=True, timeout=HANG_S)))
        self.assert_denied("revoked", lambda: db.delete_prefix("k/", timeout=HANG_S))

    def test_large_transaction(self) -> None:
        """Permission for its keys is enough, and it is needed for each of them."""
        self.add_users()
        for command in ("role grant-permission k readwrite rw/", "auth enable"):
            self.ctl(command)
        self.cluster.await_rules()
        self.cluster.issue("app", user="reader")
        db = self.connect("app")
        steps = [shardkv.then_append(f"rw/{i}", "x") for i in range(1500)]
        for key in ("k/row", "zz/outside"):
            self.assert_denied(f"'{key}'", db.txn, *steps, shardkv.then_put(key, "x"))
        db.txn(*steps, shardkv.if_present("k/row"))
        self.assertEqual([row.value for row in db.scan(prefix="rw/")], [b"x"] * len(steps))
        self.assertEqual(db.get("k/row").value, b"secret")

    def send_large_parts(self, leader: SecuredServer, user: str, verb: int, ids: range, rest: bytes) -> list[int]:
        """Sends a command of each transaction to the shard of k/{t}, with a false user. Returns the codes."""
        ca, key, certificate = ((self.cluster.dir / name).read_bytes() for name in ("ca.pem", f"{user}.key", f"{user}.pem"))
        credentials = grpc.ssl_channel_credentials(ca, key, certificate)

        def field(number: int, value: bytes) -> bytes:
            return bytes([number << 3 | 2, len(value)]) + value

        def request(number: int) -> bytes:
            header = b"\x11" + struct.pack("<Q", number) + bytes([0x18, 1 if verb == BEGIN else 2])  # client ID, sequence
            part = struct.pack("<B3QB", 0x80 | verb, number, 0, number, 0) + b"\x80\xf1\x04\x05k/{t}"  # 80 s; the home
            return field(1, header) + field(2, b"k/{t}") + field(3, part + rest)

        with grpc.secure_channel(leader.address, credentials, [("grpc.enable_http_proxy", 0)]) as channel:
            call = channel.unary_unary("/shardkv.v1.Kv/TransactPart")
            codes = []
            for first in range(0, len(ids), 32):
                calls = [call.future(request(number), timeout=HANG_S) for number in ids[first:first + 32]]
                codes += [reply[3] if reply[2:3] == b"\x08" else 0 for reply in (call.result() for call in calls)]
            return codes

    def test_greedy_reader(self) -> None:
        """A reader that takes every lease and locks a key does not keep a writer out, also after a failover."""
        self.enable()
        self.cluster.await_rules()

        def is_done(verb: int, ids: range, rest: bytes = b"", code: int = 0) -> bool:
            return any(set(self.send_large_parts(server, "reader", verb, ids, rest)) == {code} for server in self.group)

        eventually(lambda: is_done(BEGIN, range(1, 257)))
        eventually(lambda: is_done(BEGIN, range(257, 258), code=shardkv.Code.BUSY))
        condition = b"\x00\x00\x01\x01\x06k/{t}0\x00"  # chunk 0: k/{t}0 is absent
        eventually(lambda: is_done(PREPARE, range(1, 2), condition))
        leader = next((replica["id"] for replica in self.replicas() if replica.get("role") == "leader"), 1)
        kill(self.group.pop(leader - 1))
        db = self.connect("root")
        with futures.ThreadPoolExecutor() as pool:
            writer = pool.submit(db.txn, *(shardkv.then_put(f"k/{{t}}{i}", "x") for i in range(1500)), timeout=HANG_S)
            for number in range(2, 257):  # further read locks, which overlap
                if futures.wait([writer], timeout=0.5).done:
                    break
                is_done(PREPARE, range(number, number + 1), condition)
            writer.result()
        self.assertEqual(db.get("k/{t}0").value, b"x")

    def send_part(self, user: str, verb: int, number: int, rest: bytes = b"", key: bytes = b"k/{t}") -> int:
        """Sends a command of transaction `number` to the leader, in a new session. Returns the code."""
        ca, secret, certificate = ((self.cluster.dir / name).read_bytes() for name in ("ca.pem", f"{user}.key", f"{user}.pem"))
        part = struct.pack("<B2Q", verb, number, 0) + (bytes(9) if verb & 0x80 else b"") + rest
        request = b"\x0a\x0b\x11" + os.urandom(8) + b"\x18\x01\x12" + sized(key) + b"\x1a" + sized(part)
        deadline = time.monotonic() + HANG_S
        while time.monotonic() < deadline:
            for server in self.group:
                with grpc.secure_channel(server.address, grpc.ssl_channel_credentials(ca, secret, certificate),
                                         [("grpc.enable_http_proxy", 0)]) as channel:
                    try:
                        reply = channel.unary_unary("/shardkv.v1.Kv/TransactPart")(request, timeout=HANG_S)
                    except grpc.RpcError as error:
                        self.assertEqual(error.code(), grpc.StatusCode.PERMISSION_DENIED)
                        return shardkv.Code.DENIED
                code = reply[3] if reply[2:3] == b"\x08" else 0
                if code in (0, shardkv.Code.DENIED, shardkv.Code.NOT_FOUND):
                    return code
        raise AssertionError(f"no leader answered; the last code was {code}")

    def test_foreign_transaction(self) -> None:
        """A reader that knows the ID of another user's transaction can neither end nor decide it."""
        self.enable()
        self.cluster.await_rules()
        denied, home = shardkv.Code.DENIED, b"k/{u}"

        def put(key: bytes) -> bytes:
            return b"\x01\x10" + sized(key) + sized(b"x")

        lease = b"\x80\xf1\x04" + sized(b"k/{t}")  # 80 s
        self.assertEqual(self.send_part("root", 0x80 | BEGIN, 1, lease), 0)
        self.assertEqual(self.send_part("root", 0x80 | PREPARE, 1, lease + b"\x00\x00" + put(b"k/{t}large")), 0)
        for verb, rest in ((FINISH, b""), (CANCEL, b""), (FORGET, b""), (0x80 | ASK, b""), (0x80 | RENEW, b""),
                           (0x80 | FINISH, b""), (0x80 | DECIDE, b"\x00\x01" + sized(b"{t}"))):
            self.assertEqual(self.send_part("reader", verb, 1, rest), denied, verb)
        self.assertEqual(self.send_part("root", FINISH, 1), 0)
        db = self.connect("root")
        self.assertEqual(db.get("k/{t}large").value, b"x")

        # The leaders finish an abandoned small transaction if its user has decided it, but not if the reader has.
        decision = b"\x00\x02" + sized(home) + sized(b"k/{t}") + b"\x01\x01" + sized(home) + b"\x00"
        expected = [b"k/{t}large"]
        for number, user in ((2, "root"), (3, "reader")):
            steps = put(b"k/{t}" + user.encode())
            self.assertEqual(self.send_part("root", PREPARE, number, b"\x88\x27" + sized(home) + steps), 0)  # 5 s
            code = self.send_part(user, DECIDE, number, decision, home)
            self.assertIn(code, (0, shardkv.Code.NOT_FOUND))  # on a slow machine, the leaders abort it first
            self.send_part("reader", FINISH, number)
            if user == "root" and code == 0:
                expected.append(b"k/{t}root")
        self.assertEqual([row.key for row in db.scan(prefix="k/{t}")], expected)

    def test_copied_transaction_id(self) -> None:
        """A user that commits under the ID of another user's transaction changes neither a snapshot nor a restore."""
        self.add_users()
        for command in ("role grant-permission k readwrite w/", "auth enable"):
            self.ctl(command)
        self.cluster.await_rules()
        db, home = self.connect("root"), b"k/{u}"

        def prepare(number: int, key: bytes) -> None:
            steps = b"\x01\x10" + sized(key) + sized(b"x")
            self.assertEqual(self.send_part("root", PREPARE, number, b"\x88\x27" + sized(home) + steps), 0)  # 5 s

        def decide(user: str, number: int, key: bytes) -> None:
            steps = b"\x01\x10" + sized(key) + sized(b"x")
            self.assertEqual(self.send_part(user, DECIDE, number, b"\x00\x01" + sized(key) + steps, key), 0)

        def update_journal() -> None:
            now_ms = time.time() * 1000
            follower = self.cluster.spawn_as("root", "shardctl", "backup", "backup", "--follow")
            eventually(lambda: any(span["to_unix_ms"] > now_ms for span in json.loads(self.ctl("backup ls backup --json"))["journal"]))
            follower.terminate()
            follower.communicate(timeout=HANG_S)

        boot_s = boot_time_s()
        update_journal()  # no follower runs in between, so no consistent point separates the two transactions
        decide("reader", 1, b"w/{t}early")
        until = datetime.now(timezone.utc).isoformat(timespec="milliseconds").replace("+00:00", "Z")
        time.sleep(2)  # more than the uncertainty of the cut
        late_ms = time.time_ns() // 1_000_000
        decide("root", 1, b"k/{u}late")
        update_journal()
        clock_stepped = abs(boot_time_s() - boot_s) > 0.0005

        prepare(2, b"k/{t}aborted")
        decide("reader", 2, b"w/{u}")
        exported = self.ctl("export")
        self.assertIn("w/{u}", exported)
        self.assertNotIn("aborted", exported)

        for key in ("w/{t}early", "k/{u}late"):
            db.delete(key)
        printed = json.loads(self.ctl(f"restore backup --overwrite --json --until={until}"))
        if clock_stepped and printed["latest_unix_ms"] >= late_ms:  # after a step, the cut is the next consistent point
            db.delete("k/{u}late")
        self.assertEqual([row.key for row in db.scan(prefix="w/{t}")], [b"w/{t}early"])
        self.assertEqual([row.key for row in db.scan(prefix="k/")], [b"k/row"])

    def test_increment(self) -> None:
        """An increment needs both permissions. TTL options need only those of their operation."""
        self.add_users()
        for command in ("role grant-permission k write w/", "role grant-permission k readwrite rw/", "auth enable"):
            self.ctl(command)
        self.cluster.await_rules()
        self.cluster.issue("app", user="reader")
        db = self.connect("app")
        allowed = [shardkv.then_incr(f"rw/{i}") for i in range(8)]
        for key, missing in (("k/n", "write"), ("w/n", "read")):
            reason = f"{missing} '{key}'"
            self.assert_denied(reason, db.incr, key)
            for step in (shardkv.then_incr(key), shardkv.then_incr(key, ttl=3600, keep_ttl=True)):
                self.assert_denied(reason, db.txn, step)
                self.assert_denied(reason, db.txn, *allowed, step)
            self.ctl(f"get {key}", code=4)
        db.txn(*allowed)
        self.assertEqual(db.incr("rw/0"), 2)
        db.cas("w/n", "2", version=db.put("w/n", "1", keep_ttl=True), ttl=3600)
        self.assertEqual(db.get("k/row", with_ttl=True).value, b"secret")
        self.assert_denied("read 'w/n'", lambda: db.get("w/n", with_ttl=True))
        self.assert_denied("write 'k/row'", lambda: db.put("k/row", "1", keep_ttl=True))
        self.assert_denied("write 'k/row'", db.txn, shardkv.then_put("k/row", "1", keep_ttl=True))

    def test_renewal(self) -> None:
        """Revoking a certificate that its client has replaced interrupts nothing."""
        self.enable()
        self.cluster.issue("app", user="reader")
        db = self.connect("app")
        watch = db.watch("k/row")
        shutil.copy(self.cluster.dir / "app.pem", self.cluster.dir / "old.pem")
        self.cluster.issue("app", user="root")

        def is_renewed() -> bool:
            try:
                db.get("only for root")
            except shardkv.NotDone:
                return False
            return True

        eventually(is_renewed)
        self.ctl("cert revoke old.pem")
        self.cluster.await_rules()
        db.put("k/row", "new")
        self.assertEqual(watch.next(HANG_S).value, b"new")


if __name__ == "__main__":
    unittest.main(argv=[sys.argv[0], *sys.argv[3:]])
