"""Runs the table of cases.py. Usage: test_settings.py BUILD_DIR CLIENT...

A client is shardctl, c, cpp, python, node or go. Each library has a probe with the arguments
KEY TIMEOUT_MS ADDRESSES TOKEN_FILE CA CERTIFICATE PRIVATE_KEY, where "" omits an option.
The test uses the default address, so it runs in its own network namespace.
"""
from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import tempfile
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
BUILD = Path(sys.argv[1]).resolve()
sys.path.append(str(ROOT / "tests/support/python"))

import grpc  # noqa: E402
import node_package  # noqa: E402
from cases import (  # noqa: E402
    ADDRESS_FILES,
    CASES,
    LOCAL,
    PROFILE,
    REMOTE,
    SECURE,
    TLS,
    Case,
)
from nodes import Nodes, wait_for  # noqa: E402

PATIENT_MS, BRIEF_MS = 60_000, 500
FLAGS = ("--controllers", "--token-file", "--tls-ca", "--tls-cert", "--tls-key")
PROBES: dict[str, list[str]] = json.loads(os.environ.get("SETTINGS_TEST_PROBES", "{}"))


def build_probe(client: str, program: str) -> list[str]:
    if client == "shardctl":
        return [f"{BUILD}/bin/shardctl"]
    if client == "python":
        return ["env", f"PYTHONPATH={ROOT}/client/python", f"SHARDKV_LIBRARY={BUILD}/lib/libshardkv.so", sys.executable, "-B",
                f"{HERE}/probe.py"]
    if client == "node":
        return ["env", f"NODE_PATH={node_package.install(BUILD)}", "node", f"{HERE}/probe.cjs"]
    if client == "go":
        subprocess.run([ROOT / "client/go/go.sh", "build", "-o", program, HERE / "probe.go"], check=True)
    else:
        compiler = ["cc", "-std=c99"] if client == "c" else ["c++", "-std=c++17"]
        subprocess.run([*compiler, "-Wall", "-Wextra", "-Wpedantic", "-Werror", f"-I{ROOT}/client", HERE / f"probe.{client}",
                        "-o", program, f"-L{BUILD}/lib", f"-Wl,-rpath,{BUILD}/lib", "-lshardkv"], check=True)
    return [program]


class Recorder(grpc.GenericRpcHandler):
    """A plaintext server that refuses all calls, and keeps their metadata."""

    def __init__(self) -> None:
        self.metadata: list[str] = []

    def service(self, handler_call_details: grpc.HandlerCallDetails) -> None:
        self.metadata.append(repr(handler_call_details.invocation_metadata))


class Settings(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        cls.nodes = nodes = cls.enterClassContext(Nodes(BUILD))
        nodes[1].host, nodes[2].host = LOCAL, SECURE
        nodes[1].start("--log-level=info")
        nodes[2].start(f"--join={SECURE}", f"--token={nodes.token}")
        nodes.ctl("init", f"--join={SECURE}", f"--token={nodes.token}", "--replicas=1", "--shards=4", "--cluster=prod")
        for user in "shop", "report":
            nodes.ctl("role", "add", user)
            nodes.ctl("role", "grant-permission", user, "readwrite", user)
            nodes.ctl("user", "add", user, f"--role={user}")
        cls.token = nodes.ctl("user", "token", "report")
        (nodes.work / "token").write_text(cls.token)
        nodes.ctl("cert", "issue", "shop", f"--dir={nodes.work}/certs")
        for user in "root", "shop", "report":
            nodes.ctl("put", user, user)
        wait_for(lambda: nodes.run(f"--controllers={LOCAL}", "put", "shop", "local").returncode == 0, "the local node")
        wait_for(lambda: nodes.run(f"--token-file={nodes.work}/token", "get", "report").returncode == 0, "the token")
        shutil.copytree(nodes.profile, nodes.work / PROFILE)
        stale = shutil.copytree(nodes.profile, nodes.work / "stale/.config/shardkv")
        (stale / "controllers").write_text(f"{LOCAL}\n")
        for home, content in ADDRESS_FILES.items():
            (shutil.copytree(nodes.profile, nodes.work / home / ".config/shardkv") / "controllers").write_bytes(content)
        (nodes.work / "token-utf-16").write_bytes(f"{cls.token}\r\n".encode("utf-16"))

    def environment(self, case: Case) -> dict[str, str]:
        variables = dict(f"SHARDKV_{word}".split("=", 1) for word in case.variables.format(token=self.token).split())
        inherited = {name: value for name, value in os.environ.items() if name == "PATH" or name.endswith("SAN_OPTIONS")}
        return inherited | variables | {"HOME": str(self.nodes.work / case.home)}

    def get(self, client: str, case: Case, key: str, timeout_ms: int = PATIENT_MS) -> subprocess.CompletedProcess[str]:
        options = [case.addresses, case.token_file.format(token=self.token), *case.tls]
        arguments = [key, str(timeout_ms), *options]
        if client == "shardctl":
            arguments = ["get", key, f"--timeout={timeout_ms}ms"]
            arguments += [f"{flag}={value}" for flag, value in zip(FLAGS, options, strict=True) if value]
        return subprocess.run(PROBES[client] + arguments, env=self.environment(case), cwd=self.nodes.work,
                              capture_output=True, text=True, timeout=200, check=False)

    def check(self, client: str, case: Case) -> None:
        expected = case.expected
        key = expected if expected in ("root", "report") else "shop"
        result = self.get(client, case, key, BRIEF_MS if expected == "error" else PATIENT_MS)
        self.assertNotIn(self.token, result.stderr)
        if expected == "error":
            self.assertGreater(result.returncode, 0, result.stdout)
            self.assertNotIn("no permission to read", result.stderr)  # it must not have logged in
            self.assertRegex(result.stderr, case.says or ".")
            return
        self.assertEqual((result.returncode, result.stdout.strip()), (0, expected), result.stderr)
        if not case.variables:
            self.assertEqual(result.stderr, "")
        if expected in ("shop", "report") and case.home == "admin":
            self.assertRegex(self.get(client, case, "root").stderr, "permission|denied")

    def test_table(self) -> None:
        with ThreadPoolExecutor(3) as pool:
            runs = {(client, case.name): pool.submit(self.check, client, case) for client in PROBES for case in CASES}
            for name, run in runs.items():
                with self.subTest(name):
                    run.result()

    def record(self, address: str) -> Recorder:
        recorder = Recorder()
        server = grpc.server(self.enterContext(ThreadPoolExecutor(1)), [recorder])
        server.add_insecure_port(address)
        server.start()
        self.addCleanup(lambda: server.stop(0).wait())
        return recorder

    def test_credentials_rule_out_plaintext(self) -> None:
        subprocess.run(["ip", "address", "add", REMOTE.partition(":")[0], "dev", "lo"], check=True)
        recorder = self.record(REMOTE)
        profile = shutil.copytree(self.nodes.profile, self.nodes.work / "remote/.config/shardkv")
        (profile / "controllers").write_text(REMOTE)
        listed = f"CONTROLLERS={REMOTE} {TLS}"
        cases = [Case("the install guide", "", listed),
                 Case("a node of the profile", "", home="remote", addresses=REMOTE),
                 Case("an unlisted address", "", f"CONTROLLERS={SECURE} {TLS}", addresses=REMOTE),
                 Case("the former optional mode", "", f"{listed} TLS_CLIENT_MODE=optional", addresses=REMOTE),
                 Case("a token", "", "TOKEN={token}", addresses=REMOTE)]
        for client in PROBES:
            recorder.metadata.clear()
            for case in cases:
                with self.subTest((client, case.name)):
                    self.get(client, case, "shop", BRIEF_MS)
                    self.assertEqual(recorder.metadata, [])
            self.get(client, Case("no credentials", "", addresses=REMOTE), "shop")
            self.assertTrue(recorder.metadata)

    def test_a_worker_ignores_the_profile(self) -> None:
        log = self.nodes.work / "worker.log"
        command = [f"{BUILD}/bin/shardkv-worker", f"--controllers={LOCAL}", "--address=127.0.0.1:7600"]
        environment = self.environment(Case("", "", f"PROFILE={PROFILE} TLS_CLIENT_MODE=required"))
        with log.open("w") as file, subprocess.Popen(command, env=environment, cwd=self.nodes.work, stderr=file) as worker:
            try:
                wait_for(lambda: "worker.ready" in log.read_text() or worker.poll() is not None, "the worker")
                self.assertIsNone(worker.poll(), log.read_text())
            finally:
                worker.terminate()


def run_isolated() -> int:
    """Builds the probes first, because npm may need the network."""
    unshare = ["unshare", "--net", *(["--user", "--map-root-user"] if os.geteuid() != 0 else [])]
    if subprocess.run([*unshare, "true"], check=False).returncode != 0:
        print("SKIP: cannot create a network namespace")
        return 77
    with tempfile.TemporaryDirectory(prefix="shardkv-settings-") as work:
        probes = {client: build_probe(client, f"{work}/{client}") for client in sys.argv[2:] or ["shardctl"]}
        return subprocess.run([*unshare, sys.executable, "-B", *sys.argv], check=False,
                              env=os.environ | {"SETTINGS_TEST_PROBES": json.dumps(probes)}).returncode


if __name__ == "__main__":
    if not PROBES:
        sys.exit(run_isolated())
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    unittest.main(argv=sys.argv[:1])
