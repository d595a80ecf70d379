"""Keyspaces, their users and their quotas, on three secure nodes."""
import contextlib
import http.client
import json
import os
import shutil
import signal
import ssl
import subprocess
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
from etcd_client import Etcd
from etcd_gateway import EtcdNodes, Gateway, SmallCluster
from etcd_keyspaces import KeyspaceTest, contents, failure
from nodes import TIMEOUT, wait_for
from processes import freeze

CERTS = Path(__file__).parents[3] / "deploy/certs.sh"
DENIED = "etcdserver: permission denied"


def tls_flags(files, stem="tls"):
    return [f"--{stem}-{flag}={path}" for flag, path in zip(("ca", "cert", "key"), files, strict=True)]


class Keyspaces(KeyspaceTest):
    @classmethod
    def setUpClass(cls):
        cls.nodes = cls.enterClassContext(EtcdNodes())
        cls.nodes.create(3, "--shards=4")

    def create(self, name, *flags):
        made = json.loads(self.nodes.ctl("etcd", "create", name, f"--dir={self.nodes.work}/certs", "--json", *flags))
        return made["ca"], made["certificate"], made["key"]

    def user(self, stem):
        [name] = {word for word in self.nodes.ctl("user", "list").split() if word.startswith(stem + ".")}
        return name

    def connect(self, files, node=1):
        return self.enterContext(Etcd(self.nodes.url(node).removeprefix("https://"), *files))

    def run_as(self, files, *arguments):
        return self.nodes.run(TIMEOUT, f"--controllers={self.nodes.addresses}", *tls_flags(files), *arguments)

    def test_a_certificate_selects_one_keyspace(self):
        files = self.create("a")
        clients = {b"a": self.connect(files), b"ab": self.connect(self.create("ab")), b"default": self.connect(self.nodes.root_tls)}
        for name, etcd in clients.items():
            self.assertEqual(etcd.Put(key=name).header.revision, 2)
        key = Path(files[2]).read_text()
        self.assertEqual(Path(self.create("a")[2]).read_text(), key)
        for name, etcd in clients.items():
            self.assertEqual([kv.key for kv in contents(etcd)], [name])
        listed = {row["name"]: row for row in json.loads(self.nodes.ctl("etcd", "list", "--json"))["keyspaces"]}
        self.assertEqual([listed[name.decode()]["revision"] for name in clients], [2, 2, 2])
        self.assertIn("ready", self.run_as(files, "etcd", "list", "a").stdout)
        self.assertIn("no permission", self.run_as(files, "etcd", "list", "ab").stderr)
        self.assertIn("other roles", self.nodes.run(TIMEOUT, "etcd", "create", "c", "--user=etcd-a").stderr)
        self.nodes.ctl("user", "grant-role", self.user("etcd-a"), "etcd:ab")
        wait_for(lambda: "several keyspaces" in failure(clients[b"a"].Range, key=b"a"), "the user is ambiguous")

    def test_a_reader_only_reads_until_it_is_revoked(self):
        writer = self.connect(self.create("shared"))
        files = self.create("shared", "--read-only")
        reader = self.connect(files, 2)
        watch = self.watch(reader)
        writer.Put(key=b"k")
        self.assertEqual(watch.receive().events[0].kv.key, b"k")
        self.assertEqual(failure(reader.Txn, success=[{"request_range": {"key": b"k"}}]), "")
        nested = {"request_txn": {"success": [{"request_put": {"key": b"k"}}]}}
        for call, fields in ((reader.Put, {"key": b"k"}), (reader.DeleteRange, {"key": b"k"}), (reader.Txn, {"success": [nested]}),
                             (reader.Compact, {"revision": 2}), (reader.LeaseGrant, {"TTL": 9}), (reader.Lock, {"name": b"l"}),
                             (reader.LeaseRevoke, {"ID": 1}), (reader.LeaseKeepAlive(ID=1).receive, {}), (reader.Campaign, {}),
                             (reader.Unlock, {"key": b"k"}), (reader.Proclaim, {"leader": {"key": b"k"}}),
                             (reader.Resign, {"leader": {"key": b"k"}})):
            self.assertEqual(failure(call, **fields), DENIED)
        self.nodes.ctl("cert", "revoke", files[1])
        self.assertRaisesRegex(grpc.RpcError, "revoked", watch.receive)
        self.assertIn("revoked", failure(self.connect(files, 3).Range, key=b"k"))
        writer.Put(key=b"k")

    def test_a_node_may_use_only_etcd_rows(self):
        files = [self.nodes[1].tls_dir / name for name in ("ca.pem", "node.pem", "node.key")]
        for arguments in (("get", "etcd:other"), ("put", "other", "1"), ("ls", "etcd:")):
            self.assertIn("no permission", self.run_as(files, *arguments).stderr)

    def test_neither_the_owner_nor_an_administrator_writes_rows_directly(self):
        files = self.create("guarded")
        etcd = self.connect(files)
        etcd.Put(key=b"k", value=b"v")
        saved = contents(etcd)
        for arguments in (("put", "etcd:{guarded}h", "x"), ("delete", "--prefix=etcd:{guarded}")):
            for done in self.run_as(files, *arguments), self.nodes.run(TIMEOUT, *arguments):
                self.assertEqual((done.returncode, "belong to the etcd gateway" in done.stderr), (1, True), done.stderr)
        self.assertEqual(contents(etcd), saved)

    def test_a_quota_stops_writes_until_a_compaction(self):
        etcd = self.connect(self.create("small", "--quota=256KiB", "--retention=manual"))
        wait_for(lambda: "database space exceeded" in failure(etcd.Put, key=b"k", value=bytes(60_000)), "the quota is full", seconds=30)
        [alarm] = etcd.Alarm().alarms
        self.assertEqual((alarm.alarm, list(etcd.Status().errors)), (1, ["etcdserver: mvcc: database space exceeded"]))
        self.assertEqual(list(etcd.Alarm(action="DEACTIVATE", memberID=alarm.memberID, alarm="NOSPACE").alarms), [alarm])
        self.assertFalse(etcd.Alarm().alarms)
        etcd.Compact(revision=etcd.DeleteRange(key=b"k").header.revision)
        wait_for(lambda: not failure(etcd.Put, key=b"k", value=bytes(60_000)), "the quota has room", seconds=60)
        self.assertFalse(etcd.Alarm().alarms)

    def test_a_user_restores_its_own_backup(self):
        files = self.create("own")
        etcd = self.connect(files)
        etcd.Put(key=b"k", value=b"saved")
        saved = contents(etcd)
        place = f"{self.nodes.work}/own"
        done = self.run_as(files, "backup", place, "--keyspace=own")
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertIn("no permission", self.run_as(files, "backup", place + "2", "--keyspace=default").stderr)
        issued = etcd.Put(key=b"later").header.revision
        watch = self.watch(self.connect(files, 2))
        done = self.run_as(files, "restore", place, "--overwrite")
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assert_new_history(etcd, saved, issued, watch)

    def test_a_deletion_removes_rows_and_users(self):
        etcd = self.connect(self.create("gone", "--quota=1GiB"))
        etcd.Put(key=b"k")
        self.assertIn("--yes", self.nodes.run(TIMEOUT, "etcd", "delete", "gone", input="").stderr)
        self.nodes.ctl("etcd", "delete", "gone", "--yes")
        self.assertNotEqual(failure(etcd.Put, key=b"k"), "")
        for arguments in (("user", "list"), ("role", "list"), ("quota", "list"), ("etcd", "list")):
            self.assertNotIn("gone", self.nodes.ctl(*arguments))
        self.assertEqual(contents(self.connect(self.create("gone"))), [])

    def test_a_reused_name_does_not_revive_certificates(self):
        files = [shutil.copy(path, self.nodes.work) for path in self.create("reused")]
        self.nodes.ctl("role", "add", "extra")
        self.nodes.ctl("role", "grant-permission", "extra", "readwrite", "etcd:{reused}")
        self.nodes.ctl("user", "grant-role", self.user("etcd-reused"), "extra")
        former = self.connect(files)
        former.Put(key=b"old")
        gateway = self.nodes.gateway_pid(1)
        freeze(gateway)  # it keeps its verdict, and misses the deletion
        try:
            calls = [former.Put.future(key=b"late"), former.Range.future(key=b"new")]
            self.nodes.ctl("etcd", "delete", "reused", "--yes")
            current = self.connect(self.create("reused", "--user=next"), 2)
            current.Put(key=b"new")
        finally:
            os.kill(gateway, signal.SIGCONT)
        self.assertTrue(all(call.exception() for call in calls))
        self.assertEqual([kv.key for kv in contents(current)], [b"new"])
        self.assertEqual(failure(self.connect(files, 3).Range, key=b"new"), DENIED)
        self.assertIn("no permission", self.run_as(files, "get", "etcd:{reused}h").stderr)

    def test_a_user_that_is_added_again_gets_a_new_identity(self):
        files = [shutil.copy(path, self.nodes.work) for path in self.create("again")]
        self.nodes.ctl("user", "delete", self.user("etcd-again"))
        current = self.create("again")
        self.assertNotEqual(Path(current[2]).read_text(), Path(files[2]).read_text())
        self.connect(current).Put(key=b"k")
        self.assertEqual(failure(self.connect(files).Range, key=b"k"), DENIED)
        # As if a deletion had stopped before the users.
        self.nodes.run(TIMEOUT, "delete", "etcd:{again}h", program="shardctl-as-gateway").check_returncode()
        self.assertIn("earlier keyspace", self.nodes.run(TIMEOUT, "etcd", "create", "again").stderr)
        self.nodes.ctl("etcd", "delete", "again", "--yes")

    def test_a_certificate_expires_on_an_open_connection(self):
        etcd = self.connect(self.create("brief", "--ttl=4s"))
        self.assertRaisesRegex(grpc.RpcError, "expired", self.watch(etcd).receive)
        self.assertIn("failed to connect", failure(etcd.Put, key=b"k"))  # it repeats the handshake
        self.assertEqual(contents(self.connect(self.create("brief"))), [])

    def test_a_revocation_keeps_exactly_the_acknowledged_writes(self):
        files = self.create("busy")
        reader = self.connect(self.create("busy", "--read-only"), 2)
        # A refusal closes its connection, so another writer's call on it could fail with GOAWAY instead.
        writers = [self.connect(files) for _ in range(4)]
        acknowledged = []

        def write(number):
            for key in (b"%d/%d" % (number, i) for i in range(20000)):
                if error := failure(writers[number].Put, key=key):
                    return error
                acknowledged.append(key)
            return ""

        with ThreadPoolExecutor(4) as pool:
            errors = pool.map(write, range(4))
            wait_for(lambda: acknowledged, "the writes have begun")
            self.nodes.ctl("cert", "revoke", files[1])
        for error in errors:
            self.assertIn("revoked", error)
        self.assertEqual([kv.key for kv in contents(reader)], sorted(acknowledged))

    def test_a_standalone_gateway_serves_only_its_users_keyspaces(self):
        files, other = self.create("mine"), self.create("theirs")
        directory = self.nodes.work / "gateway"
        user = self.user("etcd-mine")
        self.nodes.ctl("cert", "issue", user, "--host=127.0.0.1", f"--dir={directory}")
        own = [directory / name for name in ("ca.pem", f"{user}.pem", f"{user}.key")]
        with Gateway(self.nodes, f"--controllers={self.nodes.addresses}", *tls_flags(own), *tls_flags(own, "listen-tls")) as gateway:
            for client, expected in ((files, ""), (other, DENIED), (self.nodes.root_tls, DENIED)):
                with Etcd(gateway.address, *client) as etcd:
                    self.assertEqual(failure(etcd.Put, key=b"k"), expected)

    def test_a_light_user_takes_memory_from_a_heavy_one(self):
        heavy, light = self.create("heavy"), self.create("light")
        directory = self.nodes.work / "listener"
        user = self.user("etcd-light")
        self.nodes.ctl("cert", "issue", user, "--host=127.0.0.1", f"--dir={directory}")
        own = [directory / name for name in ("ca.pem", f"{user}.pem", f"{user}.key")]
        gateway = self.enterContext(Gateway(self.nodes, f"--controllers={self.nodes.addresses}", "--memory=64MiB",
                                            *tls_flags(self.nodes.root_tls), *tls_flags(own, "listen-tls")))

        def post(files, body, missing_bytes=0):
            context = ssl.create_default_context(cafile=files[0])
            context.load_cert_chain(*files[1:])
            connection = http.client.HTTPSConnection(gateway.address, context=context, timeout=30)
            self.addCleanup(connection.close)
            connection.request("GET", "/health")  # later requests are charged to the user
            connection.getresponse().read()
            connection.request("POST", "/v3/kv/range", body, {"Content-Length": len(body) + missing_bytes})
            return connection

        for _ in range(24):
            with contextlib.suppress(OSError):
                post(heavy, b"{" + b" " * 1_000_000, missing_bytes=1)
        self.assertNotIn("etcd.client_evicted", gateway.log())
        self.assertEqual(post(light, b'{"key":"YQ=="' + b" " * 3_000_000 + b"}").getresponse().status, 200)
        wait_for(lambda: "etcd.client_evicted" in gateway.log(), "the eviction is logged")

    def test_new_clients_need_no_controller(self):
        files = self.create("alone")
        for number in (1, 2, 3):
            controller = self.nodes[number].replicas()[0]
            freeze(controller)
            self.addCleanup(os.kill, controller, signal.SIGCONT)
        self.assertEqual(self.connect(files).Put(key=b"k").header.revision, 2)

    def test_users_keep_their_keyspaces_without_authorization(self):
        self.nodes.ctl("auth", "disable")
        self.addCleanup(self.nodes.ctl, "auth", "enable")
        files = self.create("open")
        self.connect(files).Put(key=b"k")
        self.assertEqual(json.loads(self.nodes.ctl("etcd", "list", "open", "--json"))["keyspaces"][0]["revision"], 2)
        self.nodes.ctl("etcd", "delete", "open", "--yes")
        former = self.connect(files, 2)
        self.assertEqual(failure(former.Put, key=b"k"), DENIED)
        current = self.connect(self.create("open"), 2)
        self.assertEqual(contents(current), [])
        current.Put(key=b"k")
        self.assertEqual(failure(former.Put, key=b"k"), DENIED)


class OwnCa(unittest.TestCase):
    """The certificates come from the operator's CA."""

    def issue(self, *words):
        directory = f"{self.cluster.work}/certs"
        subprocess.run([CERTS, "--dir", directory, *words], check=True, capture_output=True)
        return [f"{directory}/{file}" for name in words[1:2] for file in ("ca.pem", f"{name}.pem", f"{name}.key")]

    def ctl(self, *arguments):
        done = self.cluster.ctl(*arguments)
        self.assertEqual(done.returncode, 0, done.stderr)
        return done.stdout

    def create(self, *flags):
        user = json.loads(self.ctl("etcd", "create", "prod", "--json", *flags))["user"]
        return user, self.enterContext(Etcd(self.gateway.address, *self.issue("client", user)))

    def test_a_certificate_lasts_as_long_as_its_user(self):
        self.cluster = SmallCluster()
        self.issue("authority")
        server = self.issue("server", "root", "127.0.0.1")
        self.cluster.environment |= dict(zip(("SHARDKV_TLS_CA", "SHARDKV_TLS_CERT", "SHARDKV_TLS_KEY"), server, strict=True))
        self.enterContext(self.cluster)
        self.ctl("user", "add", "root", "--role=admin")
        self.ctl("auth", "enable")
        self.gateway = self.enterContext(Gateway(self.cluster, *tls_flags(server, "listen-tls")))
        _, former = self.create()
        former.Put(key=b"saved")
        self.ctl("user", "add", "apiserver")
        user, fixed = self.create("--user=apiserver")
        self.assertEqual((user, len(contents(fixed))), ("apiserver", 1))
        self.ctl("backup", f"{self.cluster.work}/backup", "--keyspace=prod")
        self.ctl("etcd", "delete", "prod", "--yes")
        _, current = self.create("--user=apiserver")
        self.assertEqual(contents(current), [])
        self.ctl("restore", f"{self.cluster.work}/backup", "--overwrite")
        self.assertEqual([kv.key for kv in contents(current)], [b"saved"])
        for etcd in former, fixed:
            self.assertEqual(failure(etcd.Range, key=b"saved"), DENIED)


if __name__ == "__main__":
    unittest.main()
