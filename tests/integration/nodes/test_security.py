"""Join tokens, certificates and authorization in a cluster of nodes."""
from __future__ import annotations

import contextlib
import json
import os
import shutil
import stat
import subprocess
import time

import grpc
from fixture import NodesTest, main

# isort: split
from browser import Browser
from key_value_api import KeyValue
from nodes import SOURCE, wait_for


def tls_flags(directory, name):
    return [f"--tls-ca={directory}/ca.pem", f"--tls-cert={directory}/{name}.pem", f"--tls-key={directory}/{name}.key"]


def make_certificates(cluster, users, machine_count):
    certs = cluster.work / "certs"
    for arguments in (["authority"], *(["client", user] for user in users),
                      *(["server", f"n{number}", cluster[number].host] for number in range(1, machine_count + 1))):
        subprocess.run([f"{SOURCE}/deploy/certs.sh", *arguments, f"--dir={certs}"], check=True, capture_output=True, timeout=60)
    return certs


class Security(NodesTest):
    def test_Tokens(self):
        with self.cluster() as cluster:
            cluster.create(3)
            fourth = cluster[4]

            def assert_refused(token, words):
                fourth.start(f"--join={cluster.join}", f"--token={token}")
                wait_for(lambda: fourth.logged("node.not_enrolled", words), words)
                self.assertEqual(fourth.stop(), 0)
                fourth.log.unlink()
                self.assertFalse((fourth.tls_dir / "node.pem").exists())
            assert_refused(os.urandom(16).hex(), "not valid")
            brief = json.loads(cluster.ctl("node", "token", "--ttl=1s", "--json"))
            wait_for(lambda: time.time() * 1000 > brief["expires_at_ms"], "the token expires")
            assert_refused(brief["token"], "expired")
            # Only the first token grants the administrator's certificate.
            later = cluster.ctl("node", "token")
            environment = cluster.environment
            cluster.environment = environment | {"SHARDKV_PROFILE": f"{cluster.work}/other"}
            self.assert_fails(cluster.run("init", f"--join={cluster.join}", f"--token={later}"), 1, "already initialized")
            self.assertEqual(list((cluster.work / "other").iterdir()), [])
            other, cluster.environment = cluster.environment, environment
            cluster.ctl("node", "revoke-tokens")
            init = ("init", f"--join={cluster.join}", f"--token={cluster.token}")
            self.assertIn("already initialized", cluster.ctl(*init))
            cluster.environment = other
            self.assert_fails(cluster.run(*init), 1, "does not grant")
            cluster.environment = environment
            assert_refused(cluster.token, "not valid")
            self.assertEqual(len(cluster.report()["nodes"]), 3)
            # A host must not get the permissions of a user with its name.
            token = cluster.ctl("node", "token")
            cluster.ctl("user", "add", fourth.host, "--role=admin")
            assert_refused(token, "a user is named")
            cluster.ctl("user", "delete", fourth.host)
            fourth.start()
            self.assert_placed(cluster, copies=3, up=4)

            logs = "".join(log.read_text() for log in cluster.work.glob("*.log")) + cluster.ctl("node", "list", "--json")
            self.assertIn("revoke-tokens", logs)  # the audit log
            self.assertNotRegex(logs, f"{cluster.token}|{token}|PRIVATE KEY|token_key.{{0,8}}[0-9a-f]{{64}}")
            for secret in (fourth.tls_dir / "node.key", cluster[1].state_file, cluster[1].replicas_dir,
                           cluster.profile / "root.key"):
                self.assertEqual(secret.stat().st_mode & (stat.S_IRWXG | stat.S_IRWXO), 0, secret)
            self.assertNotIn("PRIVATE KEY", cluster[1].state_file.read_text())

    def test_Users(self):
        with self.cluster() as cluster:
            cluster.create(4)
            certs = cluster.work / "certs"
            self.assert_fails(cluster.run("cert", "issue", "shop", f"--dir={certs}"), 4, "no user 'shop'")
            self.assert_fails(cluster.run("cert", "issue", cluster[1].host, f"--dir={certs}"), 1, "node's host")
            cluster.ctl("role", "add", "orders")
            cluster.ctl("role", "grant-permission", "orders", "readwrite", "orders/")
            cluster.ctl("user", "add", "shop", "--role=orders")
            cluster.ctl("cert", "issue", "shop", f"--dir={certs}")
            key = (certs / "shop.key").read_bytes()
            owner = os.geteuid() or 1  # root renews another user's files
            for path in certs.iterdir():
                os.chown(path, owner, -1)
            cluster.ctl("cert", "issue", "shop", f"--dir={certs}", "--ttl=30d")
            self.assertEqual({path.stat().st_uid for path in certs.iterdir()}, {owner})
            self.assertEqual((certs / "shop.key").read_bytes(), key)
            shop = tls_flags(certs, "shop")
            cluster.ctl(*shop, "put", "orders/1", "open")
            cluster.ctl(*shop, "node", "list")
            for denied in (("put", "other", "x"), ("node", "token"), ("node", "remove", cluster[4].host), ("node", "pause"),
                           ("cert", "issue", "root", f"--dir={certs}")):
                self.assert_fails(cluster.run(*shop, *denied), 1, "no", "permission")
            plaintext = subprocess.run([f"{cluster.bin}/shardctl", f"--controllers={cluster.addresses}", "get", "orders/1",
                                        "--timeout=1s"], env={}, capture_output=True, timeout=60, check=False)
            self.assertEqual(plaintext.returncode, 6)

            # Any node's address serves the KeyValue API, with the caller's permissions.
            credentials = grpc.ssl_channel_credentials((certs / "ca.pem").read_bytes(), key, (certs / "shop.pem").read_bytes())
            api = KeyValue(cluster[4].address, credentials)
            self.assertEqual(api("Get", key=b"orders/1").value, b"open")
            with self.assertRaises(grpc.RpcError) as refusal:
                api("Put", key=b"other", value=b"x")
            self.assertEqual(refusal.exception.code(), grpc.StatusCode.PERMISSION_DENIED)
            api.close()

            # Only a controller's machine, which has the CA's key anyway, can replace lost credentials.
            controllers = cluster.holders(0)
            plain = next(cluster[number] for number in (1, 2, 3, 4) if cluster[number] not in controllers)
            issue = ("cert", "issue", "root", f"--dir={certs}")
            self.assert_fails(cluster.run(*tls_flags(plain.tls_dir, "node"), *issue), 1, "controller's machine")
            self.assert_fails(cluster.run(*tls_flags(plain.tls_dir, "node"), "get", "orders/1"), 1, "permission")
            cluster.ctl(*tls_flags(controllers[1].tls_dir, "node"), *issue)
            cluster.ctl(*tls_flags(certs, "root"), "user", "list")
            cluster.ctl("node", "remove", plain.host)
            wait_for(lambda: cluster.run(*tls_flags(plain.tls_dir, "node"), "query").returncode == 1,
                     "a removed node's certificate is refused")

            # That is not the caller's fault, and another node would serve the call.
            with contextlib.closing(KeyValue(plain.address, credentials)) as api:
                wait_for(lambda: api.start("Get", key=b"orders/1").exception(), "the group refuses the removed node")
                for call in (lambda: api("Get", key=b"orders/1"), lambda: list(api.stream("Scan", prefix=b"orders/1"))):
                    with self.assertRaises(grpc.RpcError) as refusal:
                        call()
                    self.assertEqual(refusal.exception.code(), grpc.StatusCode.UNAVAILABLE, refusal.exception.details())

    def test_Renewal(self):
        with self.cluster() as cluster:
            cluster.create(3)
            files = [cluster[number].tls_dir / "node.pem" for number in (1, 2, 3)]

            def has_expired(pem):
                return subprocess.run(["openssl", "x509", "-checkend", "0"], input=pem, capture_output=True, text=True,
                                      timeout=30, check=False).returncode != 0
            with cluster.load():
                first = [file.read_text() for file in files]
                cluster.ctl("node", "set", "--certificate-ttl=20s")
                wait_for(lambda: not {file.read_text() for file in files} & set(first), "all get a short certificate")
                brief = [file.read_text() for file in files]
                wait_for(lambda: time.sleep(0.5) or all(map(has_expired, brief)), "those expire")
                self.assert_placed(cluster, copies=3, up=3)
                cluster[3].stop()
                wait_for(lambda: time.sleep(0.5) or has_expired(files[2].read_text()), "a stopped node's expires")
                cluster.ctl("node", "set", "--certificate-ttl=365d")
                stored = cluster[3].stored()
                cluster[3].start(f"--join={cluster.join}")
                self.assert_placed(cluster, copies=3, up=3)
                self.assertEqual(cluster[3].stored(), stored)

    def test_OwnCaAddedLater(self):
        with self.cluster() as cluster:
            certs = cluster.work / "certs"
            for arguments in (["authority"], ["client", "ann"], ["server", "n1", cluster[1].host]):
                subprocess.run([f"{SOURCE}/deploy/certs.sh", *arguments, f"--dir={certs}"], check=True, capture_output=True,
                               timeout=60)
            cluster.ctl_flags = [f"--controllers={cluster[1].address}"]
            cluster[1].start("--insecure")
            cluster.ctl("put", "a", "b")
            cluster[1].stop()
            cluster[1].start(*tls_flags(certs, "n1"))
            self.assert_fails(cluster.run("init", *tls_flags(certs, "ann")), 1, "authorization is off")

    def test_OwnCa(self):
        with self.cluster() as cluster:
            certs = make_certificates(cluster, ["ann", "bob"], 4)
            for number in (1, 2, 3, 4):
                cluster[number].start(f"--join={cluster.join}", *tls_flags(certs, f"n{number}"))
            cluster.ctl_flags = [f"--controllers={cluster.addresses}", *tls_flags(certs, "ann")]
            cluster.ctl("init", "--cluster=prod")
            cluster.ctl("put", "a", "b", "--cluster=prod")
            self.assert_fails(cluster.run("get", "a", *tls_flags(certs, "bob")), 1, "no user 'bob'")
            self.assert_fails(cluster.run("node", "token"), 1, "no built-in CA")
            wait_for(lambda: cluster[4].logged("node.refused", "--role=node"), "an unknown host is refused")
            cluster.ctl("user", "add", cluster[4].host, "--role=node")
            self.assert_placed(cluster, copies=3, up=4)
            self.assertFalse(cluster.profile.exists())

    def test_OwnCaDetectsRevert(self):
        """The snapshot's rules know no other node, and the others restart, so only their stored vouchers count."""
        with self.cluster() as cluster:
            certs, first, snapshot = make_certificates(cluster, ["ann"], 3), cluster[1], cluster.work / "snapshot"
            cluster.ctl_flags = [f"--controllers={first.address}", *tls_flags(certs, "ann")]
            first.start(f"--join={first.host}", *tls_flags(certs, "n1"))
            cluster.ctl("init", "--shards=4")
            cluster.settle(1)
            self.assertEqual(first.stop(), 0)
            shutil.copytree(first.data, snapshot)
            first.start()
            cluster.settle(1)
            for number in (2, 3):
                cluster.ctl("user", "add", cluster[number].host, "--role=node")
                cluster[number].start(f"--join={first.host}", *tls_flags(certs, f"n{number}"))
            self.assert_placed(cluster, copies=3, up=3)
            cluster.ctl("put", "a", "b")
            first.destroy()
            snapshot.rename(first.data)
            for number in (2, 3):
                self.assertEqual(cluster[number].stop(), 0)
            for number in (1, 2, 3):
                cluster[number].start()
            for group in (0, 1):
                wait_for(lambda group=group: first.logged("replica.split", f"group={group} replica="), f"group {group} stops there")
            cluster.ctl_flags[0] = f"--controllers={cluster.addresses}"
            self.assertEqual(cluster.ctl("get", "a", "--timeout=1m"), "b")

    def test_ReplaceBuiltInCa(self):
        with self.cluster() as cluster:
            cluster.create(3)
            certs, used = make_certificates(cluster, ["root"], 3), cluster.work / "used"
            used.mkdir()
            new_ca = (certs / "ca.pem").read_text()
            (used / "ca.pem").write_text((cluster.profile / "ca.pem").read_text() + new_ca)
            old = [f"--controllers={cluster.addresses}", f"--tls-ca={used}/ca.pem", *tls_flags(cluster.profile, "root")[1:]]
            cluster.ctl_flags = old

            def restart_all(files_of):
                for number in (1, 2, 3):
                    cluster[number].stop()
                    cluster[number].start(f"--join={cluster.join}", f"--tls-ca={used}/ca.pem", *files_of(number)[1:])
                    wait_for(lambda number=number: cluster.run("health", cluster[number].address).returncode == 0, "it is back")
            cluster.ctl("put", "a", "b")
            restart_all(lambda number: tls_flags(cluster[number].tls_dir, "node"))
            restart_all(lambda number: tls_flags(certs, f"n{number}"))
            cluster.ctl_flags = [f"--controllers={cluster.addresses}", *tls_flags(certs, "root")]
            (used / "ca.pem").write_text(new_ca)
            restart_all(lambda number: tls_flags(certs, f"n{number}"))
            self.assertEqual(cluster.ctl("get", "a"), "b")
            self.assert_fails(cluster.run("cert", "issue", "root", f"--dir={cluster.work}/issued"), 1, "replaced", "own CA")
            self.assert_fails(cluster.run("node", "token"), 1, "replaced", "own CA")
            self.assertIsNone(cluster.report()["certificates"])
            self.assertEqual(cluster.run(*old, "get", "a", "--timeout=1s").returncode, 6)

    def test_Workers(self):
        with self.cluster() as cluster, contextlib.ExitStack() as stack:
            cluster.create(3, "--shards=12")
            certs = cluster.work / "certs"
            cluster.ctl("role", "add", "workers")
            cluster.ctl("role", "grant-permission", "workers", "readwrite")
            for number in (8, 9):
                user, host = f"worker{number}", cluster[number].host
                cluster.ctl("user", "add", user, "--role=workers")
                self.assert_fails(cluster.run("cert", "issue", user, f"--dir={certs}", f"--host={cluster[1].host}"), 1, "alias")
                cluster.ctl("cert", "issue", user, f"--dir={certs}", f"--host={host}")
                (cluster.work / user).mkdir()
                log = stack.enter_context((cluster.work / f"{user}.log").open("wb"))
                worker = stack.enter_context(subprocess.Popen(
                    [f"{cluster.bin}/shardkv-worker", f"--controllers={cluster.addresses}", f"--address={host}:7400", "--slots=1",
                     f"--dir={cluster.work}/{user}", "--no-sandbox", *tls_flags(certs, user)], stderr=log,
                    env=cluster.environment | {"WORKER": str(number)}))
                stack.callback(worker.kill)
            self.put_rows(cluster)
            # Each task waits until both workers have run one, so reducers must fetch from the other worker.
            program = cluster.work / "copy.sh"
            program.write_text(f"""#!/bin/sh
touch {cluster.work}/ran-$WORKER
timeout 60 sh -c 'until [ -e {cluster.work}/ran-8 ] && [ -e {cluster.work}/ran-9 ]; do sleep 0.1; done' && exec cat
""")
            program.chmod(0o755)
            cluster.ctl("job", "run", str(program), "--input=key:row/", "--output=key:out/", "--parts=2")
            self.assertEqual(cluster.ctl("count", "out/"), "2000")

    def test_StatusPage(self):
        with self.cluster() as cluster, Browser() as browser:
            zone = "<img src=x onerror=alert(1)>"
            url = f"https://{cluster[1].host}:7399/"
            cluster[1].start(f"--join={cluster.join}", f"--token={cluster.token}", f"--web={cluster[1].host}:7399",
                             f"--zone={zone}")
            for number in (2, 3):
                cluster[number].start()
            cluster.ctl("init", f"--join={cluster.join}", f"--token={cluster.token}")
            cluster.settle(3)
            token = json.loads(cluster.ctl("user", "token", "root", "--json"))["token"]

            def status_of(*flags):
                return subprocess.run(["curl", "--noproxy", "*", "-s", "-o", "/dev/null", "-w", "%{http_code}", "--cacert",
                                       f"{cluster.profile}/ca.pem", *flags, url + "report.json"], capture_output=True,
                                      text=True, timeout=60, check=False).stdout
            wait_for(lambda: status_of("-u", f"root:{token}") == "200", "the token is accepted")
            self.assertEqual((status_of(), status_of("-u", "root:root." + "0" * 64)), ("401", "401"))
            with cluster.load():
                wait_for(lambda: any(sample["writes_per_s"] > 0 and sample["write_p99_ms"] for sample in cluster.report()["samples"]),
                         "the writes are sampled")
            browser.open(url, token)
            browser.wait_for_text(zone)
            self.assertEqual(browser.count("img"), 0)
            self.assertIn("healthy", browser.text().lower())
            cluster[3].kill()
            browser.wait_for_text(f"node {cluster[3].address} has been silent")
            cluster[2].kill()
            browser.wait_for_text("no report from the controllers")


if __name__ == "__main__":
    main()
