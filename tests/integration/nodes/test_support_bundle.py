"""shardctl support-bundle."""
from __future__ import annotations

import base64
import contextlib
import json
import os
import signal
import socket
import ssl
import subprocess
import tarfile

import grpc
from fixture import NodesTest, main

# isort: split
from cluster import Cluster
from key_value_api import OPTIONS
from nodes import wait_for
from processes import freeze

DIAGNOSTICS = "/shardkv.v1.Node/Diagnostics"


def directory(machine):
    return machine.address.replace(":", "_")


def run_redis(cluster, *commands):
    context = ssl.create_default_context(cafile=cluster.profile / "ca.pem")
    host = cluster[1].host
    with context.wrap_socket(socket.create_connection((host, 7399), 60), server_hostname=host) as connection:
        replies = connection.makefile()
        for command in commands:
            connection.sendall(f"{command}\r\n".encode())
            replies.readline()


class SupportBundle(NodesTest):
    def collect(self, cluster, *flags):
        """Returns the archive's files, and the (source, what) pairs that it lacks."""
        path = cluster.work / "bundle.tar.gz"
        result = json.loads(cluster.ctl("support-bundle", str(path), "--json", *flags))
        self.assertEqual(path.stat().st_mode & 0o777, 0o600)
        with tarfile.open(path) as archive:
            files = {item.name.removeprefix("support-bundle/"): archive.extractfile(item).read().decode() for item in archive}
        self.assert_fails(cluster.run("support-bundle", str(path), *flags), 1, "File exists")
        path.unlink()
        self.assertEqual(json.loads(files["manifest.json"])["missing"], result["missing"])
        return files, {(item["source"], item["what"]) for item in result["missing"]}

    def test_BundleHasNoSecrets(self):
        with self.cluster("--log-level=debug") as cluster:
            node, config = cluster[1], cluster.work / "redis.conf"
            config.write_text("# password: PLANTED-comment\nkey-prefix = PLANTED-redis/\n")
            flags = [f"--join={node.host}", f"--token={cluster.token}"]
            node.start(*flags, f"--redis-listen={node.host}:7399", f"--redis-config={config}")
            cluster.ctl("init", *flags, "--replicas=1", "--shards=4")
            for command in ("put PLANTED-key PLANTED-value", "role add shop", "role grant-permission shop readwrite PLANTED-redis/"):
                cluster.ctl(*command.split())
            token = cluster.ctl("user", "add", "shop", "--role=shop", "--token")
            (cluster.work / "token").write_text(token)
            as_shop = f"--token-file={cluster.work}/token"
            self.assertEqual(cluster.run(as_shop, "put", "PLANTED-denied", "PLANTED-value").returncode, 1)
            wait_for(lambda: node.logged("redis.listening"), "the gateway listens")
            run_redis(cluster, "AUTH PLANTED-password", f"AUTH {token}", "SET PLANTED-name PLANTED-text",
                      'EVAL "redis.log(redis.LOG_WARNING, ARGV[1])" 0 PLANTED-script')
            wait_for(lambda: node.logged("PLANTED-script") and node.logged("PLANTED-denied"), "the full log has them")
            secrets = ["PLANTED", "PRIVATE KEY", cluster.token, token[-20:], cluster.ctl("node", "token")]
            for key in (node.tls_dir / "node.key", cluster.profile / "root.key"):
                secrets += key.read_text().splitlines()[1:3]

            files, missing = self.collect(cluster)
            self.assertEqual(missing, {(node.address, "gateway.prom")})
            for name, word in {"node.json": "memory", "node.log": "node.ready", "node.prom": "shardkv_", "0-1.json": "leader",
                               "0-1.log": "raft.role", "1-2.prom": "shardkv_row_cache_bytes", "1-2.conf": "memory = ",
                               "gateway.log": "redis.script_log", "gateway.conf": "key-prefix"}.items():
                self.assertIn(word, files[f"{directory(node)}/{name}"])
            for secret in secrets:
                for form in (secret, secret.encode().hex(), base64.b64encode(secret.encode()).decode()[:-4]):
                    self.assertEqual([name for name, text in files.items() if form.lower() in text.lower()], [], secret)

            self.assert_fails(cluster.run(as_shop, "support-bundle", cwd=cluster.work), 1, "admin")
            self.assertEqual(list(cluster.work.glob("*.gz")), [])
            with grpc.insecure_channel(node.enrollment_address, OPTIONS) as channel, self.assertRaisesRegex(grpc.RpcError, "UNIMPLEMENTED"):
                channel.unary_unary(DIAGNOSTICS)(b"", timeout=60)
            self.assertEqual(node.stop(), 0)

    def test_BundleOfBrokenCluster(self):
        with self.cluster("--log-format=json") as cluster:
            cluster.create(3, "--shards=4")
            self.assertEqual(self.collect(cluster)[1], set())
            first, second, dead = cluster[1], cluster[2], cluster[3]
            dead.kill()
            controller = second.replica_dir(0)
            freeze(second.process)
            second.signal_replica(0, signal.SIGKILL)
            controller.rename(cluster.work / "moved")
            controller.write_text("not a directory")
            second.process.send_signal(signal.SIGCONT)
            wait_for(lambda: second.logged("error: "), "the controller cannot restart")
            first.kill()
            first.start()
            wait_for(lambda: first.logged("node.no_contact"), "the node lacks the controllers")

            files, missing = self.collect(cluster, f"--controllers={first.address}", "--timeout=8s")
            self.assertLessEqual({("controllers", "report.json"), (dead.address, "node"),
                                  (second.address, f"{controller.name}.prom")}, missing)
            self.assertRegex(files[f"{directory(second)}/{controller.name}.log"], "(?s) ready .*error: ")
            self.assertIn("exit_code=137", files[f"{directory(second)}/node.log"])
            self.assertIn("no contact", files[f"{directory(first)}/node.json"])
            self.assertIn(f"{directory(first)}/0-1.json", files)
            self.assert_fails(cluster.run("support-bundle", f"--controllers={dead.address}", "--timeout=1s", cwd=cluster.work),
                              6, "nothing was collected")

    def test_BundleWithoutNodes(self):
        with self.cluster() as workstation, Cluster(str(workstation.bin)) as servers:
            files, missing = self.collect(workstation, f"--controllers={servers.controllers}")
            self.assertEqual(sum(name.endswith(".prom") for name in files), 4)
            self.assertIn((servers.replicas[0], "log and settings"), missing)

    def test_BundleWithBlockedLog(self):
        reader, writer = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        with self.cluster() as cluster, open(reader), open(writer, "wb"):
            with contextlib.suppress(BlockingIOError):
                os.write(writer, bytes(1 << 24))
            os.set_blocking(writer, True)
            node = cluster[1]
            node.process = subprocess.Popen(node.command(), stderr=writer, env=cluster.environment)
            cluster.ctl_flags = [f"--controllers={node.address}"]
            self.put_rows(cluster, node.address)
            self.assertIn("raft.role", self.collect(cluster)[0][f"{directory(node)}/replicas.log"])
            with grpc.insecure_channel(node.address, OPTIONS) as channel:
                body = b'{"file": "../node.json"}'
                self.assertIn(b"no such file", channel.unary_unary(DIAGNOSTICS)(bytes([18, len(body)]) + body, timeout=60))


if __name__ == "__main__":
    main()
