"""A name that is used again inherits neither access nor data, and a tenant sees no other tenant's name."""
from __future__ import annotations

import contextlib
import json
import shutil
import ssl
import subprocess
from pathlib import Path
from typing import Any

from fixture import NodesTest, main
from nodes import Nodes, wait_for
from redis_gateway import Client
from test_security import tls_flags

REDIS_PORT, WEB_PORT = 7398, 7399
LIBRARY = "#!lua name=app\nredis.register_function('secret', function() return 'hunter' end)"
ENTRY_SERIAL = "DE1E7ED0DE1E7ED0"  # cluster/policy/user_names.c


class Names(NodesTest):
    def setUp(self) -> None:
        self.nodes: Nodes = self.enterContext(self.cluster())
        self.host = self.nodes.join = self.nodes[1].host
        secure = (f"--join={self.host}", f"--token={self.nodes.token}")
        self.nodes[1].start(*secure, f"--redis-listen={self.host}:{REDIS_PORT}", f"--web={self.host}:{WEB_PORT}")
        self.nodes.ctl("init", *secure, "--shards=2", "--replicas=1")
        for role in ("wiki", "pay"):
            self.admin(f"role add {role}", f"role grant-permission {role} readwrite {role}/", f"put {role}/a 1")

    def admin(self, *commands: str) -> None:
        for command in commands:
            self.nodes.ctl(*command.split())
        wait_for(lambda: self.query("auth status")["servers_behind"] == 0, "all servers have the rules")

    def query(self, command: str) -> Any:
        return json.loads(self.nodes.ctl(*command.split(), "--json"))

    def issue(self, user: str) -> Path:
        self.admin(f"cert issue {user} --dir={self.nodes.work}/{user}")
        return self.nodes.work / user

    def get(self, directory: Path, user: str, key: str) -> subprocess.CompletedProcess[str]:
        return self.nodes.run(*tls_flags(directory, user), "get", key)

    def redis(self, user: str, app: dict[str, Any]) -> Client:
        def attempt() -> Client | None:
            with contextlib.suppress(ConnectionRefusedError):
                return Client(REDIS_PORT, self.host, ssl.create_default_context(cafile=self.nodes.profile / "ca.pem"))
            return None
        client: Client = self.enterContext(wait_for(attempt, "the gateway listens"))
        self.assertEqual(client.pipeline([("AUTH", user, app["token"]), ("SELECT", app["db"])]), ["OK", "OK"])
        return client

    def test_ReusedUser(self) -> None:
        old_token, new_token = self.nodes.work / "old.token", self.nodes.work / "new.token"
        old_token.write_text(self.query("user add ann --role=wiki --token")["token"])
        old = shutil.copytree(self.issue("ann"), self.nodes.work / "old")
        files = {"tls_ca_file": f"{old}/ca.pem", "tls_certificate_file": f"{old}/ann.pem", "tls_key_file": f"{old}/ann.key"}
        with self.nodes.connect(**files) as connection:
            self.assertEqual(str(connection.get("wiki/a")), "1")
            self.admin("quota set --user=ann --ops=1000/s", f"backup {self.nodes.work}/backup", "user delete ann")
            name = self.query("user add ann")["user"]
            self.admin("user grant-role ann pay")
            self.assertRaisesRegex(Exception, "no user 'ann'", connection.get, "pay/a")
        self.assertRegex(name, "^ann~[0-9a-f]{8}$")
        self.assertNotIn("ann", self.nodes.ctl("quota", "list"))
        self.assertEqual(self.query("cert list"), [])
        self.assert_fails(self.nodes.run("user", "add", "ann"), 1, "already exists")

        new_token.write_text(self.query("user token ann")["token"])
        new = self.issue("ann")  # into the directory that has the deleted user's key
        key = (new / "ann.key").read_text()
        self.assertNotEqual(key, (old / "ann.key").read_text())
        self.assertEqual((self.issue("ann") / "ann.key").read_text(), key)
        self.assertEqual([item["user"] for item in self.nodes.report()["certificates"]["issued"]], [name, "root"])
        self.assertEqual(self.get(new, "ann", "pay/a").returncode, 0)
        self.assert_fails(self.get(new, "ann", "wiki/a"), 1, "no permission")
        self.assert_fails(self.get(old, "ann", "pay/a"), 1, "no user")
        self.assertEqual(self.nodes.ctl(f"--token-file={new_token}", "get", "pay/a"), "1")
        self.assert_fails(self.nodes.run(f"--token-file={old_token}", "get", "pay/a"), 1, "not valid")

        # A role's name brings neither its users nor its permissions.
        self.admin("role delete pay", "role add pay", "role grant-permission pay read wiki/")
        self.assert_fails(self.get(new, "ann", "wiki/a"), 1, "no permission")
        self.admin("user grant-role ann pay")
        self.assert_fails(self.get(new, "ann", "pay/a"), 1, "no permission")

        # A restore revives the first user, and retires the names that it removes.
        self.admin("user add later --token", f"restore {self.nodes.work}/backup --prefix=wiki/ --users=replace")
        self.assertEqual(self.get(old, "ann", "wiki/a").returncode, 0)
        self.assert_fails(self.get(new, "ann", "wiki/a"), 1, "no user")
        self.assertIn("~", self.query("user add later")["user"])

        # Version 0.4.0 retired no name, but the CA remembers the certificate.
        self.admin("user delete ann")
        version = self.query("auth status")["version"]
        self.admin(f"cert unrevoke --serial={ENTRY_SERIAL}")
        wait_for(lambda: self.nodes[1].logged("certificate.revocation", ENTRY_SERIAL), "the controllers retire the name")
        self.assertGreater(self.query("auth status")["version"], version)
        self.assertIn("~", self.query("user add ann --role=wiki")["user"])
        self.assert_fails(self.get(old, "ann", "wiki/a"), 1, "no user")

    def test_ReusedRedisNames(self) -> None:
        former = self.redis("web", self.query("redis add web --db=1"))
        digest = former("SCRIPT", "LOAD", "return 7")
        self.assertEqual([former("SET", "order", 1), former("FUNCTION", "LOAD", LIBRARY)], ["OK", b"app"])
        self.admin("user delete web", "role delete redis-web")
        for arguments in ("web --db=1", "other --db=1", "other --db=1 --key-prefix=ord --read-only"):
            self.assert_fails(self.nodes.run("redis", "add", *arguments.split()), 1, "already has keys", "--share-keys")
        self.admin("redis add beside --db=1 --key-prefix=z", "user delete beside")

        for forgets in (False, True):
            if forgets:  # as version 0.4.0 did
                self.admin("user delete web", f"cert unrevoke --serial={ENTRY_SERIAL}")
            app = self.query("redis add web --db=2")
            self.assertIsNone(self.query("redis add web --db=2")["token"])
            current = self.redis("web", app)
            self.assertEqual([current("FUNCTION", "LIST"), current("SCRIPT", "EXISTS", digest)], [[], [0]])
            self.assertEqual(current("CLIENT", "LIST").count(b"\n"), 1)
            # An emptied database is free, whatever hidden rows remain.
            self.assertEqual([current("SET", "k", 1), current("FLUSHDB"), current("WATCH", "missing")], ["OK"] * 3)
        self.assertEqual(self.redis("heir", self.query("redis add heir --db=1 --share-keys"))("GET", "order"), b"1")

    def test_TenantSeesNoOtherName(self) -> None:
        self.admin("role add rival-role", "user add rival --role=rival-role", "user add shop --role=wiki",
                   f"etcd create rival-space --dir={self.nodes.work}/etcd", "quota set --prefix=rival/ --ops=9/s")
        self.issue("rival")
        shop = self.issue("shop")
        neighbor = self.redis("rival-app", self.query("redis add rival-app --db=1"))
        self.assertEqual(neighbor.pipeline([("CLIENT", "SETNAME", "rival"), ("SET", "rival", 1)]), ["OK", "OK"])
        neighbor("SUBSCRIBE", "rival")
        self.assertIn("rival", self.nodes.ctl("cert", "status"))
        self.assertIn("shop", self.nodes.ctl(*tls_flags(shop, "shop"), "cert", "status"))
        for command in ("user list", "role list", "quota list", "cert list", "cert status", "auth status", "etcd list",
                        "node list", "status", "health", "job status", "ls"):
            done = self.nodes.run(*tls_flags(shop, "shop"), *command.split(), "--json")
            self.assertNotIn("rival", done.stdout + done.stderr, command)

        def page(directory: Path, user: str) -> str:
            return subprocess.run(["curl", "--noproxy", "*", "-sf", "--cacert", f"{directory}/ca.pem", "--cert",
                                   f"{directory}/{user}.pem", "--key", f"{directory}/{user}.key",
                                   f"https://{self.host}:{WEB_PORT}/report.json"],
                                  capture_output=True, text=True, timeout=60, check=False).stdout
        wait_for(lambda: "rival" in page(self.nodes.profile, "root"), "the administrator sees all users")
        self.assertEqual([item["user"] for item in json.loads(page(shop, "shop"))["certificates"]["issued"]], ["shop"])

        tenant = self.redis("web", self.query("redis add web --db=2"))
        for command in ("ACL USERS", "ACL LIST", "ACL LOG", "CLIENT LIST", "INFO everything", "SLOWLOG GET", "PUBSUB CHANNELS"):
            self.assertNotIn("rival", str(tenant(*command.split())), command)


if __name__ == "__main__":
    main()
