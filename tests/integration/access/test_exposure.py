"""Starts every program on a network address with each combination of its security flags, and tries each of its ports from
another network namespace. Run it as: test_exposure.py BUILD_DIR [unittest arguments]"""
import contextlib
import itertools
import os
import secrets
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

import grpc
from strangers import serves

sys.path.append(str(Path(__file__).resolve().parents[2] / "support/python"))
from checks import run_tests
from node_layout import CONTROLLER_PORT, ENROLLMENT_PORT, FIRST_REPLICA_PORT, TRUNK_PORT
from nodes import SOURCE, wait_for

BIN = Path(sys.argv[1]).resolve() / "bin"
HOST = "192.0.2.1"  # the programs' machine; the test itself is at 192.0.2.2
UNSHARE = ["unshare", "--map-root-user", "--net"]
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("SHARDKV_")}
REFUSED = None
BOTH = (False, True)


def tls_flags(name, prefix="--tls"):
    return [f"{prefix}-ca=certs/ca.pem", f"{prefix}-cert=certs/{name}.pem", f"{prefix}-key=certs/{name}.key"]


def when(condition, *flags):
    return list(flags) if condition else []


class Exposure(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.work = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cls.environment = ENVIRONMENT | {"HOME": str(cls.work), "XDG_CONFIG_HOME": str(cls.work), "SHARDKV_CLUSTER": "test"}
        cls.enter = []
        holder = cls.enterClassContext(cls.running("unshare", "--net", "sleep", "900"))
        wait_for(lambda: os.readlink(f"/proc/{holder.pid}/ns/net") != os.readlink("/proc/self/ns/net"), "a namespace")
        script = f"link add here up type veth peer name there netns {holder.pid}\naddress add 192.0.2.2/24 dev here\n"
        cls.succeed("ip", "-batch", "-", input=script)
        cls.enter = ["nsenter", f"--net=/proc/{holder.pid}/ns/net"]
        cls.succeed("ip", "-batch", "-", input=f"link set lo up\nlink set there up\naddress add {HOST}/24 dev there\n")
        for arguments in (["authority"], ["server", "server", HOST, "127.0.0.1"], ["client", "root"]):
            cls.succeed(SOURCE / "deploy/certs.sh", *arguments)
        cls.certificate = (cls.work / "certs/root.pem", cls.work / "certs/root.key")
        cls.clusters = {tls: cls.start_cluster(tls) for tls in BOTH}

    @classmethod
    def start_cluster(cls, tls):
        """On loopback. Authorization stays off, which is when a port depends most on its own checks."""
        port = 6000 + 10 * tls
        flags = [f"--controllers=127.0.0.1:{port}", *when(tls, *tls_flags("server"))]
        common = ["--id=1", "--cpu-priority=0", *flags[1:]]
        cls.enterClassContext(cls.running(BIN / "shardctrler", f"--peers=1=127.0.0.1:{port}", f"--data={port}", "--shards=4",
                                          "--new-group", *common))
        cls.enterClassContext(cls.running(BIN / "shardkv", f"--peers=1=127.0.0.1:{port + 1}", f"--data={port + 1}", "--group=1",
                                          flags[0], *common))
        wait_for(lambda: cls.run_there(BIN / "shardctl", *flags, "join", f"1=127.0.0.1:{port + 1}", "--wait").returncode == 0,
                 "the group joins")
        return flags

    @classmethod
    def run_there(cls, *command, **options):
        return subprocess.run([*cls.enter, *command], cwd=cls.work, env=cls.environment, capture_output=True, text=True,
                              timeout=120, check=False, **options)

    @classmethod
    def succeed(cls, *command, **options):
        done = cls.run_there(*command, **options)
        assert done.returncode == 0, done
        return done.stdout

    @classmethod
    @contextlib.contextmanager
    def running(cls, *command):
        with open(cls.work / "log", "ab") as log:
            process = subprocess.Popen([*cls.enter, *command], cwd=cls.work, env=cls.environment, stdout=log, stderr=log)
        try:
            yield process
        finally:
            process.terminate()
            process.wait(90)

    def ports(self):
        """Those that listen beyond loopback."""
        addresses = [line.split()[3] for line in self.succeed("ss", "-Hltn").splitlines()]
        return {int(address.rpartition(":")[2]) for address in addresses if "127.0.0." not in address and "[::1]" not in address}

    def check(self, command, kinds, expected, ready=lambda: None):
        """`kinds` has the protocol of each port. `expected` is REFUSED, or the ports that serve a stranger."""
        shutil.rmtree(self.work / "data", ignore_errors=True)
        with self.subTest(" ".join(map(str, command))):
            if expected is REFUSED:
                for extra in ([], ["--check"])[:1 if command[0].name == "shardkv-worker" else 2]:
                    done = self.run_there(*command, *extra)
                    self.assertEqual(done.returncode, 2, done.stderr)
                    self.assertRegex(done.stderr, "needs TLS and authentication.*--insecure")
                return
            with self.running(*command) as process:
                ready()
                wait_for(lambda: process.poll() is not None or self.ports() >= set(kinds), "all ports are open")
                self.assertIsNone(process.poll(), (self.work / "log").read_text()[-2000:])
                self.assertEqual(self.ports(), set(kinds))
                self.assertEqual({port for port, kind in kinds.items() if serves((HOST, port), kind)}, expected)
                for port, kind in kinds.items():
                    if kind != "redis":  # which needs a token
                        wait_for(lambda port=port, kind=kind: serves((HOST, port), kind, self.certificate), f"{port} serves root")

    def test_servers(self):
        programs = ([BIN / "shardctrler", "--new-group"], [BIN / "shardkv", "--group=2", "--memory=128MiB"])
        for program, (tls, optional), insecure in itertools.product(programs, [(0, 0), (1, 0), (1, 1)], BOTH):
            command = [*program, "--id=1", f"--peers=1={HOST}:7000", "--metrics=0.0.0.0:7050", "--data=data", "--cpu-priority=0",
                       *when(len(program) > 2, self.clusters[tls][0]), *when(tls, *tls_flags("server")),
                       *when(optional, "--tls-mode=optional"), *when(insecure, "--insecure")]
            plaintext = optional or not tls
            expected = ({7000, 7050} if plaintext else {7050}) if insecure else REFUSED if plaintext else set()
            self.check(command, {7000: "grpc", 7050: "http"}, expected)

    def test_server_that_ran_without_tls(self):
        """Its peer still has no TLS, which on loopback would make it accept plaintext."""
        command = [BIN / "shardctrler", f"--peers=1={HOST}:7000,2={HOST}:7001", "--new-group", "--cpu-priority=0"]
        with self.running(*command, "--id=2", "--data=peer", "--insecure"):
            with self.running(*command, "--id=1", "--data=switched", "--insecure"):
                wait_for((self.work / "switched/ran-without-tls").exists, "the marker")
            for insecure in (True, False):
                with self.running(*command, "--id=1", "--data=switched", *tls_flags("server"), *when(insecure, "--insecure")):
                    wait_for(lambda: 7000 in self.ports(), "the port is open")
                    self.assertEqual(serves((HOST, 7000), "grpc"), insecure)

    def test_gateways(self):
        listen = tls_flags("server", "--listen-tls")
        for kind, tls, listen_tls, anonymous, insecure in itertools.product(("redis", "etcd"), BOTH, (0, 2, 3), BOTH, BOTH):
            if kind == "etcd" and (anonymous if listen_tls == 3 else tls and not anonymous):
                continue  # the etcd gateway refuses these flags at any address
            command = [BIN / f"shardkv-{kind}", "--listen=0.0.0.0:7000", *self.clusters[tls],
                       *listen[3 - listen_tls:], *when(anonymous, "--allow-anonymous"), *when(insecure, "--insecure")]
            protected = listen_tls == 3 or (kind == "redis" and listen_tls == 2 and tls and not anonymous)
            self.check(command, {7000: kind}, set() if protected else {7000} if insecure else REFUSED)

    def test_gateway_metrics(self):
        for program, tls, metrics_tls, insecure in itertools.product(("redis", "etcd"), BOTH, BOTH, BOTH):
            if tls or not metrics_tls:
                command = [BIN / f"shardkv-{program}", "--allow-anonymous", f"--metrics={HOST}:7050", *self.clusters[tls],
                           *when(metrics_tls, "--metrics-tls"), *when(insecure, "--insecure")]
                self.check(command, {7050: "http"}, {7050} if insecure else set() if tls else REFUSED)

    def test_worker(self):
        for tls, insecure in itertools.product(BOTH, BOTH):
            command = [BIN / "shardkv-worker", f"--address={HOST}:7000", "--dir=.", "--no-sandbox", *self.clusters[tls],
                       *when(insecure, "--insecure")]
            self.check(command, {7000: "grpc"}, set() if tls else {7000} if insecure else REFUSED)

    def test_node(self):
        listeners = ["--web=0.0.0.0:7580", "--metrics=0.0.0.0:7581", "--redis-listen=0.0.0.0:6379", "--etcd-listen=0.0.0.0:2379"]
        node = [BIN / "shardkv", "node", "--data=data", "--memory=1GiB", "--cpu-priority=0"]
        for flag in (f"--listen={HOST}", *listeners):
            self.check([*node, flag], {}, REFUSED)
        kinds = {7400: "grpc", CONTROLLER_PORT: "grpc", FIRST_REPLICA_PORT: "grpc", TRUNK_PORT: "grpc",
                 7580: "http", 7581: "http", 6379: "redis", 2379: "etcd"}
        self.check([*node, f"--listen={HOST}", *listeners, "--insecure"], kinds, set(kinds))
        token = f"--token={secrets.token_hex(16)}"
        for insecure in BOTH:
            for flags, init in ((tls_flags("server"), tls_flags("root")), ([token], [token])):
                self.check_secure_node([*node, f"--join={HOST}", *listeners, *flags, *when(insecure, "--insecure")], init, kinds)

    def check_secure_node(self, command, init, kinds):
        enrolls = len(init) == 1
        profile = self.work / "shardkv"

        def ready():
            self.succeed(BIN / "shardctl", "init", f"--join={HOST}", "--replicas=1", "--shards=4", "--timeout=60s", *init)
            if enrolls:
                self.certificate = (profile / "root.pem", profile / "root.key")
                self.assert_enrollment_serves_nothing_else()

        # The enrollment port is for machines without a certificate.
        expected = {*when(enrolls, ENROLLMENT_PORT), *when("--insecure" in command, 7581)}
        self.check(command, kinds | ({ENROLLMENT_PORT: "grpc"} if enrolls else {}), expected, ready)
        shutil.rmtree(profile, ignore_errors=True)
        self.certificate = type(self).certificate

    def assert_enrollment_serves_nothing_else(self):
        with grpc.insecure_channel(f"{HOST}:{ENROLLMENT_PORT}", options=[("grpc.enable_http_proxy", 0)]) as channel:
            for method in ("/shardkv.api.v1.KeyValue/Get", "/shardkv.v1.Admin/Status", "/shardkv.v1.Kv/Batch"):
                with self.assertRaises(grpc.RpcError) as raised:
                    channel.unary_unary(method)(b"", timeout=30)
                self.assertEqual(raised.exception.code(), grpc.StatusCode.UNIMPLEMENTED)

    def test_guessable_join_tokens(self):
        for token in ("a" * 16, "a" * 64, "0123456789abcdef" * 2, "my-shardkv-join-token", "correcthorsebatterystaple"):
            for command in ([BIN / "shardkv", "node", "--data=unused"], [BIN / "shardctl", "init"]):
                done = self.run_there(*command, f"--join={HOST}", f"--token={token}")
                self.assertEqual(done.returncode, 2, done.stderr)
                self.assertIn("easy to guess", done.stderr)

    def test_passwords_need_tls(self):
        """The servers are on this namespace's own address, and none listens."""
        (self.work / "password").write_text("secret")
        remote, local = f"{HOST}:1", "127.0.0.1:1"
        for command in (
            ["shardkv-redis", "import", f"--from=redis://:secret@{remote}", f"--to={local}"],
            ["shardkv-redis", "import", f"--from={local}", f"--to={remote}", "--to-password-file=password"],
            ["shardkv-redis", "export", f"--from={remote}", "--from-password-file=password", "dump.rdb"],
            ["shardkv-etcd", "import", f"--from=http://{remote}", "--from-user=a", "--from-password-file=password",
             *self.clusters[False]],
        ):
            for insecure in BOTH:
                done = self.run_there(BIN / command[0], *command[1:], "--timeout=1s", *when(insecure, "--insecure"))
                self.assertEqual(done.returncode, 1 if insecure else 2, done.stderr)
                self.assertEqual("in plaintext" in done.stderr, not insecure, done.stderr)


if __name__ == "__main__":
    if "EXPOSURE_TEST_INSIDE" not in os.environ:
        if subprocess.run([*UNSHARE, "ip", "link", "add", "type", "veth"], check=False).returncode != 0:
            print("SKIP: this test needs user namespaces and veth devices")
            sys.exit(77)
        os.execvpe("unshare", [*UNSHARE, sys.executable, "-B", *sys.argv], os.environ | {"EXPOSURE_TEST_INSIDE": "1"})
    run_tests(sys.argv[2:])
