"""The JSON RPCs, with malformed requests and with callers that lack permission."""
import collections
import json
import subprocess

import grpc
from fixture import NodesTest, main
from google.protobuf.empty_pb2 import Empty
from google.protobuf.wrappers_pb2 import BytesValue

# isort: split
from key_value_api import OPTIONS
from nodes import wait_for
from test_ca import create_alone, create_key, issue

BUSY, DENIED, TABLE_FULL = 5, 15, 54
TRACKED = 24576  # certificates
# No string is a host name or an absolute path, so the servers contact nothing and write nowhere else.
VALUES = (None, True, 0, -1, 2**32, 2**63 - 1, -2**63, 1e308, "", "%s%n ", "é" * 300, " " + "é" * 300, "? " * 9000,
          [], [None, 1, [], {}], {}, {"": None})
NOT_OBJECTS = (b"[]", b"7", b"{", b'{"id":1e999}', b'{"id":"\xff"}', b'{"id":"\\u0000"}', b"[" * 30000, b" " * 70000)
Reply = collections.namedtuple("Reply", "code text body")


def variants(value):
    """Copies of a JSON value in which one field or element is missing or replaced."""
    if isinstance(value, dict):
        for name, field in value.items():
            yield {key: item for key, item in value.items() if key != name}
            yield from (value | {name: other} for other in (*VALUES, *variants(field)))
    elif isinstance(value, list) and value:
        yield from ([other, *value[1:]] for other in (*VALUES, *variants(value[0])))
        yield value * 100


def has_types_of(value, example):
    return isinstance(value, dict) and all(value.get(name) is None or type(value[name]) is type(field) for name, field in example.items())


def fields(encoded):
    message = Empty.FromString(encoded)
    return {field.field_number: field.data for field in message.UnknownFields()}


class Caller:
    def __init__(self, test, machine, directory, name):
        credentials = grpc.ssl_channel_credentials(*((directory / file).read_bytes()
                                                     for file in ("ca.pem", f"{name}.key", f"{name}.pem")))
        self.channels = {service: test.enterContext(grpc.secure_channel(address, credentials, OPTIONS))
                         for service, address in (("Node", machine.address), ("Controller", machine.controller_address),
                                                  ("Admin", machine.first_replica_address))}

    def __call__(self, method, body):
        text = body if isinstance(body, bytes) else json.dumps(body).encode()
        request = bytes([2 << 3 | 2]) + BytesValue(value=text).SerializeToString()[1:]  # JsonRequest.json
        try:
            response = fields(self.channels[method.split("/")[0]].unary_unary(f"/shardkv.v1.{method}")(request, timeout=60))
        except grpc.RpcError as error:
            if "access rules" in error.details():  # the server has just started
                return Reply(BUSY, error.details(), {})
            assert error.code() == grpc.StatusCode.PERMISSION_DENIED, f"{method} {text[:2000]}: {error}"
            return Reply(DENIED, error.details(), {})
        header = fields(response.get(1, b""))
        return Reply(header.get(1, 0), header.get(2, b""), json.loads(response.get(2) or "{}"))


class Malformed(NodesTest):
    def setUp(self):
        self.nodes = self.enterContext(self.cluster())
        create_alone(self.nodes)
        self.nodes.ctl("node", "pause")  # the nodes that the requests describe do not exist
        self.machine = self.nodes[1]
        tls = self.machine.tls_dir
        self.node, self.admin = Caller(self, self.machine, tls, "node"), Caller(self, self.machine, self.nodes.profile, "root")
        self.public_key = subprocess.check_output(["openssl", "pkey", "-pubout", "-in", tls / "node.key"], text=True, timeout=60)
        self.state = self.machine.state()
        self.other = {"id": 77, "run": 1, "address": f"{self.machine.host}:7600"}

    def send_variants(self, caller, method, fixed, varied, then=None):
        self.assertNotRegex(str(caller(method, fixed | varied).text), "permission|access rules")
        for body in variants(varied):
            caller(method, fixed | body)
            if then is not None:
                then(body)

    def assert_reports(self, cause):
        report = self.admin("Controller/Report", {})
        self.assertIn(self.machine.address, [node["name"] for node in report.body.get("nodes", [])], (cause, report))

    def assert_survived(self):
        self.nodes.ctl("put", "a", "b")
        self.assertEqual([line for line in self.machine.log.read_text().splitlines() if "exited" in line and "replica" in line], [])
        self.assertEqual(self.machine.stop(), 0)
        self.machine.start()
        self.assertEqual(self.nodes.ctl("get", "a"), "b")
        wait_for(lambda: any(node["name"] == self.machine.address and node["state"] == "up"
                             for node in self.nodes.report()["nodes"]), "the stored topology is usable")

    def test_JsonRpcPermissions(self):
        for command in ("role add all", "role grant-permission all readwrite", "user add shop --role=all",
                        "user add worker --role=node"):
            self.nodes.ctl(*command.split())
        issue(self.nodes, "shop")
        issue(self.nodes, "worker", f"--host={self.nodes[2].host}")
        users = [Caller(self, self.machine, self.nodes.work / name, name) for name in ("shop", "worker")]
        for allowed, refused, methods in (
                (self.node, [*users, self.admin], ("Controller/Heartbeat", "Controller/RemoveLostNodes", "Controller/Enroll",
                                                   "Node/Recover", "Node/CallBack")),
                (self.admin, [*users, self.node], ("Controller/ChangeNodes", "Node/Diagnostics")),
                (self.admin, users, ("Controller/IssueCertificate",))):
            for method in methods:
                for caller in refused:
                    wait_for(lambda caller=caller, method=method: caller(method, {}).code != BUSY, "the server has its rules")
                    reply = caller(method, {"action": "export"})
                    self.assertEqual((reply.code, reply.body), (DENIED, {}), method)
                    self.assertIn("permission", str(reply.text))
                for text in NOT_OBJECTS:
                    self.assertNotIn(allowed(method, text).code, (0, DENIED), (method, text[:20]))
        self.assert_survived()

    def test_MalformedControllerRequests(self):
        def send(caller, method, fixed, **varied):
            self.send_variants(caller, f"Controller/{method}", fixed, varied, self.assert_reports)
        schedule = {"destination": f"{self.nodes.work}/backups", "every_ms": 3600000, "retention_ms": 86400000, "rate": "1MiB/s",
                    "secret_key": {"encryption": "00" * 32}}
        send(self.admin, "ChangeNodes", {"action": "schedule-backups"}, schedule=schedule)
        self.assertEqual(self.admin("Controller/ChangeNodes", {"action": "schedule-backups", "schedule": schedule}).code, 0)
        for method in ("Heartbeat", "Enroll"):
            reply = self.node(f"Controller/{method}", self.other | {"version": "0.3.0"})
            self.assertIn("a node of version 0.3 cannot run in this cluster; install version", str(reply.text))
            self.assertEqual((reply.body, len(self.nodes.report()["nodes"])), ({}, 1))
        self.assertEqual(self.node("Controller/Heartbeat", self.other).code, 0)
        numbers = ("disk_reserve_bytes", "sync_us", "memory_stall_percent", "certificate_expires_at_ms", "cpu_percent",
                   "memory_used_bytes", "wall_ms")
        send(self.node, "Heartbeat", self.other, vitals=dict.fromkeys(numbers, 1) | {"unreachable": False, "sync_fails": False},
             nodes_crc=1, record_keys=["2"], unfenced=[self.other["address"]],
             certified_until_ms=1, ca_crc=1, node_keys_crc=1, node_keys_epoch=1, version="0.4.0", disk_free_bytes=2**40,
             backups={"probed": "", "found": True, "point": {"epoch": 1, "at_ms": 1}, "status": {"epoch": 1, "exited": False}})
        send(self.node, "Heartbeat", self.other, zone="z", cores=4, memory_bytes=2**30, public_key=self.public_key,
             replicas=[{"group": 9, "id": 9, "port": 9, "bytes": 9}])
        send(self.node, "Heartbeat", self.other, nonce=1, faults=[{"kind": "gateway", "text": "t"}])
        move = self.other | {"address": f"{self.machine.host}:7700", "moved_from": [self.other["address"]], "running_ms": 1}
        wait_for(lambda: self.node("Controller/Heartbeat", move).code != BUSY, "the node is silent, so it may move")
        send(self.node, "Heartbeat", {}, **move, public_key=self.public_key)
        send(self.node, "RemoveLostNodes", {}, nodes=[self.other["address"]], paused=True)
        send(self.node, "Enroll", {}, id=self.state["id"], outdated_certificate=(self.machine.tls_dir / "node.pem").read_text())
        send(self.admin, "IssueCertificate", {}, user="root", host=self.nodes[2].host, ttl_ms=60000, replaces="1",
             public_key=self.public_key)
        self.assert_survived()

    def test_MalformedBackupProgress(self):
        def grant():
            return self.node("Controller/Heartbeat", self.other | {"backups": {}}).body["backups"].get("grant")
        self.node("Controller/Heartbeat", self.other)
        schedule = {"destination": f"{self.nodes.work}/backups", "every_ms": 3600000, "retention_ms": 86400000}
        self.admin("Controller/ChangeNodes", {"action": "schedule-backups", "schedule": schedule})  # a real runner needs a rate
        epoch = wait_for(grant, "the test's node runs the backups")["epoch"]
        progress = {"marker": "m", "restorable_at_ms": 1, "last_backup_at_ms": 1, "verified_at_ms": 1, "error": "", "verify_error": ""}
        for status in variants({"progress": progress, "failure": ""}):
            self.node("Controller/Heartbeat", self.other | {"backups": {"status": status | {"epoch": epoch}}})
            self.assert_reports(status)
            self.assertIn("backups:", self.nodes.run("status", errors="replace").stdout, status)
        self.assert_survived()

    def test_MalformedSurvey(self):
        """A node builds a controller only while it has no contact."""
        survivor = self.nodes[2].start()
        wait_for(lambda: survivor.logged("node.ready"), "the node is a member")
        caller = Caller(self, survivor, self.machine.tls_dir, "node")
        fixed = {"cluster_uid": self.state["cluster_uid"], "step": "describe"}
        wait_for(lambda: caller("Node/Recover", fixed).code == 0, "it has the access rules")
        leader = self.admin.channels["Admin"].unary_unary("/shardkv.v1.Admin/Status")(b"", timeout=60)
        self.machine.kill()
        wait_for(lambda: caller("Node/Recover", fixed).body.get("in_contact") is False, "it has no contact")
        own = caller("Node/Recover", fixed).body
        fixed |= {"step": "create-controller", "rules": own["rules"], "leaders": [leader.hex()]}
        other = self.other | {"zone": "z", "cores": 1, "memory_bytes": 1, "replicas": [{"group": 1, "id": 1, "port": 3}]}

        def resume(_):
            caller("Node/Recover", fixed | {"step": "describe"})  # only after a success does the node serve steps at once
        self.send_variants(caller, "Node/Recover", fixed, {"nodes": [other], "lost": [self.machine.address],
                                                           "leaders": fixed["leaders"]}, resume)
        reply = caller("Node/Recover", fixed | {"nodes": [own["node"] | {"zone": "é" * 300}], "abandon_shards": True})
        self.assertIn(b"list of nodes is invalid", reply.text)
        self.assertEqual((survivor.stored(), survivor.stop()), ([], 0))

    def test_MalformedCaRequests(self):
        with self.cluster() as former:
            create_alone(former)
            issue(former, "root", f"--host={former[2].host}", "--ttl=1h")
            saved = Caller(self, former[1], former.profile, "root")("Controller/IssueCertificate", {"action": "export"}).body

        def send(fixed, **varied):
            self.send_variants(self.admin, "Controller/IssueCertificate", fixed, varied, self.assert_reports)
        send({"action": "exclude"}, ca=saved["ca"], nodes=saved["nodes"])
        # A worker at the node's host makes each import fail at its last check.
        worker = saved["issued"][0]
        send({"action": "import", "issued": [worker | {"host": self.machine.host}]}, ca=saved["ca"], ca_key=saved["ca_key"],
             retired=["00"])
        records = [record for record in (*VALUES, *variants(worker)) if len(json.dumps(record)) < 1000]
        for record in [record for record in records if not has_types_of(record, worker)]:
            reply = self.admin("Controller/IssueCertificate", saved | {"action": "import", "issued": [record]})
            self.assertRegex(reply.text, rb"the field 'issued\[0\](\.\w+)?' must be", record)
        # Only one import can succeed, so it has all other malformed records.
        records = [record for record in records if has_types_of(record, worker)]
        records = [record | {"key": f"{number:064}"} if record.get("key") == worker["key"] else record
                   for number, record in enumerate(records)]
        self.assertEqual(self.admin("Controller/IssueCertificate", saved | {"action": "import", "issued": records}).code, 0)
        wait_for(lambda: self.nodes.report()["certificates"]["rotation"] == "reissue", "the nodes trust the imported CA")
        send({}, action="finish", force=False)
        self.nodes.ctl("cert", "status")
        self.assert_survived()

    def test_MalformedNodeRequests(self):
        absent, fixed = self.other["address"], {"cluster_uid": self.state["cluster_uid"]}
        self.send_variants(self.node, "Node/Probe", {}, {"search": True, "from": absent})
        self.send_variants(self.node, "Node/CallBack", {}, {"address": self.machine.address})
        self.send_variants(self.admin, "Node/Diagnostics", {}, {"file": "node.log"})
        self.assertNotEqual(self.admin("Node/Diagnostics", {"file": "tls/node.key"}).code, 0)
        for caller, names in ((self.node, {"Node/Probe": "from", "Node/CallBack": "address", "Node/Recover": "step",
                                           "Node/Superseded": "moved_to", "Controller/Heartbeat": "zone",
                                           "Controller/Enroll": "public_key"}),
                              (self.admin, {"Node/Diagnostics": "file", "Controller/ChangeNodes": "action",
                                            "Controller/IssueCertificate": "user"})):
            for method, name in names.items():
                self.assertEqual(caller(method, {"later": 1, name: 1}).text, f"the field '{name}' must be a string".encode(), method)
        for text in NOT_OBJECTS:
            self.assertEqual(self.node("Node/Probe", text).code, 0)
            self.assertNotEqual(self.node("Node/Superseded", text).code, 0)
        record = {"body": fixed | {"node": self.machine.address, "from": 1, "to": 2, "lost": [absent], "after": [3]},
                  "certificate": (self.machine.tls_dir / "node.pem").read_text(), "signature": "00"}
        self.send_variants(self.node, "Node/Superseded", fixed, {"records": {"2": record}, "record_keys": ["2"], "moved_to": absent})
        self.assertEqual(self.node("Node/Superseded", fixed).body["records"], {})
        self.send_variants(self.node, "Node/Recover", {}, fixed | {"step": "describe"})
        rules = self.node("Node/Recover", fixed | {"step": "describe"}).body["rules"]
        for step, varied in {"check-lost": {"lost": [absent]},
                             "inspect": {"group": 1, "id": 99},
                             "force": {"group": 1, "id": 99, "instance": 1, "index": 1},
                             "confirm-rules": {"group": 1, "id": 99, "rules": rules},
                             "create-controller": {"id": 0, "instance": 1, "rules": rules, "leaders": ["0801"]},
                             "follow": {"controller": self.machine.controller_address, "superseded": [5]}}.items():
            self.send_variants(self.node, "Node/Recover", fixed | {"step": step}, varied)
        self.assert_survived()

    def import_records(self, count, fields_of):
        """Starts a rotation to a CA with that many certificates, which is faster than issuing them."""
        with self.cluster() as former:
            create_alone(former)
            saved = Caller(self, former[1], former.profile, "root")("Controller/IssueCertificate", {"action": "export"}).body
        records = [saved["issued"][0] | {"key": f"{number:064}"} | fields_of(number) for number in range(count)]
        self.assertEqual(self.admin("Controller/IssueCertificate", saved | {"action": "import", "issued": records}).code, 0)

    def test_CertificateLimit(self):
        """Only the certificates that exceed the limit are from an old CA."""
        late_ms = 2**42
        self.import_records(TRACKED + 4, lambda number: {"ca": "00", "expires_at_ms": late_ms + number} if number >= TRACKED - 1 else {})
        self.assertIn(f"5 untracked certificates (old CA)\nand {TRACKED - 100} more", self.nodes.ctl("cert", "rotate", "begin"))
        self.assertEqual(self.nodes.report()["certificates"]["issued"][-1]["expires_at_ms"], late_ms + TRACKED - 1)
        self.assert_fails(self.nodes.run("cert", "rotate", "finish"), 1, "too many certificates")
        backup = (f"{self.nodes.work}/backup", create_key(self.nodes))
        self.nodes.ctl("backup", *backup)
        self.nodes.ctl("backup", "verify", *backup)
        self.assert_survived()

    def test_WorkerLimit(self):
        def certify(number, **more):
            return self.admin("Controller/IssueCertificate", {"user": "root", "host": f"worker-{number}.invalid", "ttl_ms": 3600000,
                                                              "public_key": self.public_key, **more})

        def reserved():
            issued = self.admin("Controller/IssueCertificate", {"action": "export"}).body["issued"]
            return {record["host"]: record["serial"] for record in issued if "host" in record}
        certify(0)
        certify(1, replaces=reserved()["worker-0.invalid"])
        self.import_records(TRACKED - 4, lambda number: {"host": f"imported-{number}.invalid"})
        replies = [certify(number) for number in range(2, 5)]
        self.assertEqual((replies[-1].code, replies[-1].body), (TABLE_FULL, {}))
        self.assertEqual(len(reserved()), TRACKED)
        self.assertEqual(certify(0).code, 0)  # a renewal
        issue(self.nodes, "root")

    def test_ManyNodes(self):
        for number in range(1, 512):
            body = {"id": number, "run": 1, "address": f"{self.machine.host}:{7500 + number}"}
            self.assertEqual(self.node("Controller/Heartbeat", body).code, 0)
        self.nodes[2].start()
        wait_for(lambda: self.nodes[2].logged("node.ready"), "node 513 is a member")
        self.assertEqual(len(self.admin("Controller/IssueCertificate", {"action": "export"}).body["nodes"]), 2)


if __name__ == "__main__":
    main()
