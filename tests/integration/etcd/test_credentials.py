"""Passwords, and certificates that are replaced while a client runs, on three secure nodes."""
import http.client
import json
import socket
import ssl
import subprocess
import time
import unittest
from pathlib import Path

import grpc
from etcd_client import Etcd
from etcd_gateway import (
    ENVIRONMENT,
    EtcdNodes,
    Gateway,
    SmallCluster,
    etcdctl,
    etcdctl_command,
)
from etcd_keyspaces import failure
from nodes import wait_for

WRONG_PASSWORD = "etcdserver: authentication failed, invalid user ID or password"
WRONG_TOKEN = "etcdserver: invalid auth token"


def other_secret(token):
    return token[:-1] + ("1" if token[-1] == "0" else "0")


class Credentials(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.nodes = cls.enterClassContext(EtcdNodes())
        cls.nodes.create(3, "--shards=4")
        cls.ca = cls.nodes.root_tls[0]

    def create(self, name, *flags):
        """Returns the user's name and its TLS files."""
        made = json.loads(self.nodes.ctl("etcd", "create", name, f"--dir={self.nodes.work}/certs", "--json", *flags))
        return made["user"], (made["ca"], made["certificate"], made["key"])

    def connect(self, node=1, files=None):
        return self.enterContext(Etcd(self.nodes.url(node).removeprefix("https://"), *(files or [self.ca])))

    def password(self, user, *flags):
        token = self.nodes.ctl("user", "token", user, *flags).strip()
        for node in (1, 2, 3):
            wait_for(lambda node=node: not failure(self.connect(node).Authenticate, name=user, password=token), "the token works")
        return token

    def test_etcdctl_needs_only_a_password(self):
        user, files = self.create("plain")
        token = self.password(user)

        def run(*arguments):
            return subprocess.run(etcdctl_command(self.nodes.url(2), f"--cacert={self.ca}", *arguments), env=ENVIRONMENT,
                                  capture_output=True, text=True, timeout=60, check=False)

        for name in (user, "etcd-plain"):
            self.assertEqual(run(f"--user={name}:{token}", "put", "k", name).stdout, "OK\n")
            self.assertEqual(self.connect(files=files).Range(key=b"k").kvs[0].value, name.encode())
        for login in (f"{user}:{other_secret(token)}", f"{user}:secret", f"root:{token}", f"etcd:{token}"):
            self.assertIn(WRONG_PASSWORD, run(f"--user={login}", "get", "k").stderr)
        self.assertIn("certificate is required", run("get", "k").stderr)
        self.assertEqual(etcdctl(self.nodes.url(1), "--user=any:ignored", "put", "k", "v", tls=files), "OK")

    def test_each_call_has_the_permissions_of_its_token(self):
        tokens = {name: self.password(self.create(name)[0]) for name in ("left", "right")}
        reader = self.password(self.create("left", "--read-only")[0])
        for etcd in self.connect(), self.connect(3, self.nodes.root_tls):
            for name, token in tokens.items():
                etcd.Put(key=b"k", value=name.encode(), metadata=[("token", token)])
            for token, value in ((tokens["left"], b"left"), (tokens["right"], b"right"), (reader, b"left")):
                self.assertEqual(etcd.Range(key=b"k", metadata=[("token", token)]).kvs[0].value, value)
            self.assertIn("permission denied", failure(etcd.Put, key=b"k", metadata=[("token", reader)]))
            self.assertEqual(failure(etcd.Range, key=b"k", metadata=[("token", other_secret(reader))]), WRONG_TOKEN)
        self.assertFalse(etcd.Range(key=b"k").kvs)
        etcd = self.connect()
        etcd.Range(key=b"k", metadata=[("token", reader)])
        self.assertIn("certificate is required", failure(etcd.Range, key=b"k"))
        self.assertEqual(failure(etcd.Range, key=b"k", metadata=[("token", "FromEtcd.17")]), WRONG_TOKEN)

    def test_json_clients_learn_only_of_one_gateway_before_they_authenticate(self):
        user, _ = self.create("json")
        token = self.password(user)
        client = http.client.HTTPSConnection(self.nodes[1].host, self.nodes.port, context=ssl.create_default_context(cafile=self.ca))
        self.addCleanup(client.close)

        def post(path, body=None, **headers):
            client.request("POST", f"/v3/{path}", json.dumps(body or {}), headers)
            return json.load(client.getresponse())

        self.assertEqual([member["clientURLs"] for member in post("cluster/member/list")["members"]], [[self.nodes.url(1)]])
        self.assertEqual(post("maintenance/status")["code"], 16)
        session = post("auth/authenticate", {"name": user, "password": token + "\n"})["token"]
        self.assertEqual(post("kv/put", {"key": "aw=="}, Authorization=session)["header"]["revision"], "2")
        wait_for(lambda: len(post("cluster/member/list", Authorization=session)["members"]) == 3, "all gateways are listed")

    def test_a_replaced_token_loses_its_watch(self):
        user, _ = self.create("rotated")
        token = self.password(user)
        watch = self.enterContext(self.connect().Watch(create_request={"key": b"k"}, metadata=[("token", token)]))
        self.assertTrue(watch.receive().created)
        self.password(user)
        self.assertRaisesRegex(grpc.RpcError, WRONG_TOKEN, watch.receive)
        self.assertEqual(failure(self.connect().Authenticate, name=user, password=token), WRONG_PASSWORD)

    def test_a_wrong_token_is_refused_also_without_authorization(self):
        user, _ = self.create("open")
        token = self.password(user)
        self.nodes.ctl("auth", "disable")
        self.addCleanup(self.nodes.ctl, "auth", "enable")
        for wrong in other_secret(token), "unknown." + token[-64:]:
            self.assertEqual(failure(self.connect().Range, key=b"k", metadata=[("token", wrong)]), WRONG_TOKEN)

    def run_watch(self, files):
        """etcdctl reads its certificate in each handshake. Returns a function that checks its watch."""
        output = Path(files[1]).with_suffix(".watch")
        with output.open("w") as file:
            process = subprocess.Popen(etcdctl_command(self.nodes.url(1), "watch", "k", tls=files), env=ENVIRONMENT, stdout=file,
                                       stderr=subprocess.STDOUT)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)

        def check(value):
            def has_seen():
                self.assertIsNone(process.poll(), f"{output.name}: {output.read_text()}")
                return not failure(self.connect(2, files).Put, key=b"k", value=value.encode()) and value in output.read_text()
            wait_for(has_seen, f"the watch has seen '{value}'")

        check("first")
        return check

    def test_a_running_client_continues_with_its_replaced_certificate(self):
        """One certificate has time for an orderly reconnection, the next has not, and the last is revoked."""
        checks = []
        for name, ttl in (("orderly", "16s"), ("brief", "9s"), ("revoked", "1h")):
            _, files = self.create(name, f"--ttl={ttl}")
            checks.append(self.run_watch(files))
            old = Path(files[1]).with_suffix(".old")
            old.write_bytes(Path(files[1]).read_bytes())
            if name == "revoked":  # a revocation covers every certificate for the key
                Path(files[2]).unlink()
            self.create(name)
        self.nodes.ctl("cert", "revoke", str(old))
        time.sleep(18)
        for check in checks:
            check("second")

    def test_a_session_cannot_be_resumed_with_its_old_certificate(self):
        for version in ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3:
            context = ssl.create_default_context(cafile=self.ca)
            context.maximum_version = version
            context.load_cert_chain(*self.nodes.root_tls[1:])
            session = None
            for _ in range(2):
                plain = socket.create_connection((self.nodes[1].host, self.nodes.port), timeout=30)
                with context.wrap_socket(plain, server_hostname=self.nodes[1].host, session=session) as tls:
                    tls.sendall(b"GET /version HTTP/1.1\r\n\r\n")
                    self.assertIn(b"200", tls.recv(4096))
                    self.assertFalse(tls.session_reused)
                    session = tls.session


class PlaintextCluster(unittest.TestCase):
    def test_a_certificate_stays_required_where_no_password_can_be_verified(self):
        with SmallCluster() as cluster:
            certs = Path(cluster.work) / "certs"
            for words in ["authority"], ["server", "a", "127.0.0.1"]:
                subprocess.run([Path(__file__).parents[3] / "deploy/certs.sh", "--dir", certs, *words], check=True, capture_output=True)
            files = [str(certs / name) for name in ("ca.pem", "a.pem", "a.key")]
            flags = [f"--listen-tls-{flag}={path}" for flag, path in zip(("ca", "cert", "key"), files, strict=True)]
            with Gateway(cluster, *flags) as gateway, Etcd(gateway.address, *files) as known, Etcd(gateway.address, files[0]) as stranger:
                known.Put(key=b"k")
                self.assertIn("not enabled", failure(known.Authenticate, name="root", password="root." + "0" * 64))
                self.assertIn("failed to connect", failure(stranger.Range, key=b"k"))


if __name__ == "__main__":
    unittest.main()
