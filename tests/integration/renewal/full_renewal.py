"""Running clients outlast their credentials if the files were replaced in time. Usage: full_renewal.py BUILD_DIR

All clients share one cluster and one waiting period. Python stands for the C library, which C++, shardctl, the gateways and
the workers use too.
"""
import contextlib
import http.client
import json
import shutil
import ssl
import subprocess
import sys
import time
import unittest
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
BUILD = Path(sys.argv[1]).resolve()
sys.path.append(str(ROOT / "tests/support/python"))

import node_package  # noqa: E402
from nodes import Nodes, wait_for  # noqa: E402

TTL_S = 45
RELOAD_S = 10  # the C library's interval
KINDS = ("expired", "revoked", "token")
METRICS_PORT, WEB_PORT, REDIS_PORT = 7397, 7398, 7399


class Renewal(unittest.TestCase):
    def setUp(self):
        self.cluster = cluster = self.enterContext(Nodes(BUILD))
        self.work, self.host = cluster.work, cluster[1].host
        (self.work / "node_modules").symlink_to(node_package.install(BUILD))
        shutil.copy(HERE / "holder.mjs", self.work)
        subprocess.run([ROOT / "client/go/go.sh", "build", "-o", self.work / "holder", HERE / "holder.go"], check=True)
        cluster[1].flags = [f"--join={cluster.join}", f"--token={cluster.token}", f"--web={self.host}:{WEB_PORT}",
                            f"--metrics={self.host}:{METRICS_PORT}", "--metrics-tls"]
        cluster.create(3, "--shards=4")
        cluster.ctl("role", "add", "all")
        cluster.ctl("role", "grant-permission", "all", "readwrite")
        for user in KINDS:
            cluster.ctl("user", "add", user, "--role=all")
        self.issue("revoked")
        self.issue("token")
        self.write_token()
        wait_for(lambda: json.loads(cluster.ctl("auth", "status", "--json"))["servers_behind"] == 0, "all servers know the users")

    def issue(self, user, *flags):
        self.cluster.ctl("cert", "issue", user, f"--dir={self.work / user}", *flags)

    def write_token(self, *flags):
        (self.work / "new-token").write_text(self.cluster.ctl("user", "token", "token", *flags))
        (self.work / "new-token").rename(self.work / "token-file")

    def files(self, user):
        return [str(self.work / user / name) for name in ("ca.pem", f"{user}.pem", f"{user}.key")]

    def start(self, user, *command):
        environment = dict(zip(("SHARDKV_TLS_CA", "SHARDKV_TLS_CERT", "SHARDKV_TLS_KEY"), self.files(user), strict=True))
        environment |= {"SHARDKV_CONTROLLERS": self.cluster.addresses, "PYTHONPATH": str(ROOT / "client/python"),
                        "SHARDKV_LIBRARY": str(BUILD / "lib/libshardkv.so")}
        process = self.enterContext(subprocess.Popen(command, env=self.cluster.environment | environment, cwd=self.work,
                                                     stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0))
        self.addCleanup(process.kill)
        return process

    def holder(self, user, *command):
        process = self.start(user, *command, *(["token-file"] if user == "token" else []))

        def echo(word):
            with contextlib.suppress(BrokenPipeError):
                process.stdin.write(f"{word}\n".encode())
            return process.stdout.readline().decode().strip() == word
        return echo

    def context(self, user):
        ca, certificate, key = self.files(user)
        context = ssl.create_default_context(cafile=ca)
        context.load_cert_chain(certificate, key)
        return context

    def scraper(self, user, port, path):
        """Keeps its connection while the server does, and reads the files for each new one."""
        connection = None

        def get():
            nonlocal connection
            if connection is None or connection.sock is None:
                connection = http.client.HTTPSConnection(self.host, port, context=self.context(user), timeout=60)
                self.addCleanup(connection.close)
            connection.request("GET", path)
            response = connection.getresponse()
            response.read()
            return response.status
        return lambda _: get() == 200 or get() == 200  # The first response ends an outdated connection.

    def redis_client(self):
        """The gateway and its client both have the certificate that expires."""
        tls = self.cluster[1].tls_dir
        self.start("expired", BUILD / "bin/shardkv-redis", f"--listen={self.host}:{REDIS_PORT}", "--allow-anonymous",
                   f"--controllers={self.cluster.addresses}",
                   *(f"--tls-{name}={path}" for name, path in zip(("ca", "cert", "key"), self.files("expired"), strict=True)),
                   f"--listen-tls-ca={tls}/ca.pem", f"--listen-tls-cert={tls}/node.pem", f"--listen-tls-key={tls}/node.key")
        connection = http.client.HTTPSConnection(self.host, REDIS_PORT, context=self.context("expired"), timeout=60)
        self.addCleanup(connection.close)

        def connect():
            with contextlib.suppress(ConnectionRefusedError):
                connection.connect()
            return connection.sock
        socket = wait_for(connect, "the gateway listens")

        def write(word):
            socket.sendall(f"SET redis {word}\r\n".encode())
            return socket.recv(1000) == b"+OK\r\n"
        return write

    def assert_working(self, clients, word):
        failed = [name for name, works in clients.items() if not works(word)]
        self.assertEqual(failed, [], word)

    def test_clients_outlast_their_credentials(self):
        self.issue("expired", f"--ttl={TTL_S}s")
        expiry = time.monotonic() + TTL_S
        languages = {"python": [sys.executable, "-B", HERE / "holder.py"], "go": ["./holder"], "node": ["node", "holder.mjs"]}
        libraries = {f"{name}-{kind}": self.holder(kind, *command, f"{name}-{kind}")
                     for name, command in languages.items() for kind in KINDS}
        others = {"redis": self.redis_client()}
        scrapers = {}
        for kind in ("expired", "revoked"):
            others[f"stock-{kind}"] = self.holder(kind, "./holder", "stock")
            scrapers[f"metrics-{kind}"] = self.scraper(kind, METRICS_PORT, "/metrics")
            scrapers[f"web-{kind}"] = self.scraper(kind, WEB_PORT, "/")
        self.assert_working(libraries | others | scrapers, "before")

        self.issue("expired")
        old = shutil.copy(self.files("revoked")[1], self.work / "old.pem")
        Path(self.files("revoked")[2]).unlink()  # A revocation covers every certificate for the key.
        self.issue("revoked")
        self.write_token("--keep-old=1h")
        self.assertLess(time.monotonic(), expiry - RELOAD_S - 2, "the machine is too slow for TTL_S")
        while time.monotonic() < expiry + 2:
            self.assert_working(scrapers, "waiting")  # Servers close idle connections.
            time.sleep(2)
        self.cluster.ctl("cert", "revoke", str(old))
        self.cluster.ctl("user", "finish-rotation", "token")
        wait_for(lambda: json.loads(self.cluster.ctl("auth", "status", "--json"))["servers_behind"] == 0, "the revocation")
        self.assert_working(scrapers | libraries | others, "after")  # first, before their connections count as idle

        self.cluster.ctl("cert", "rotate", "begin")
        for user in KINDS:
            self.issue(user)
        self.cluster.ctl("cert", "rotate", "finish", "--force")
        self.assert_working(libraries, "rotated")


if __name__ == "__main__":
    unittest.main(argv=sys.argv[:1])
