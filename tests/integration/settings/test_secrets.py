"""No program repeats a secret that is in the wrong place. Usage: test_secrets.py BUILD_DIR

Every command here fails while it checks its settings, and so contacts no server.
"""
from __future__ import annotations

import os
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

BIN = Path(sys.argv[1]).resolve() / "bin"
TOKEN = "3f9a1c7be04d52a8c6f1907d2e8b4a35"
PASSWORD = "letmein"  # only its position shows that it is a secret
PEM = f"-----BEGIN PRIVATE KEY-----\n{PASSWORD}\n-----END PRIVATE KEY-----\n"
SERVERS = ["shardkv node", "shardkv", "shardctrler", "shardkv-redis", "shardkv-etcd"]
PROGRAMS = [*SERVERS, "shardkv node recover", "shardkv recover", "shardkv-worker", "shardkv-redis import",
            "shardkv-etcd import", "shardctl", "shardctl init"]
NOBODY = "127.0.0.1:1"


class Secrets(unittest.TestCase):
    def setUp(self) -> None:
        self.work = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="shardkv-secrets-")))

    def refuse(self, program: str, *arguments: str, says: str = "", **variables: str) -> None:
        name, *command = program.split()
        inherited = {key: value for key, value in os.environ.items() if key.endswith("SAN_OPTIONS")}
        with self.subTest((program, arguments, variables)):
            result = subprocess.run([BIN / name, *command, *arguments], env=inherited | variables, cwd=self.work, timeout=60,
                                    stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
            self.assertGreater(result.returncode, 0, result.stdout)
            self.assertNotRegex(result.stdout, f"{TOKEN}|{PASSWORD}")
            self.assertRegex(result.stdout, says or ".")

    def test_config_files(self) -> None:
        lines = [f"token: {PASSWORD}", f"token {PASSWORD}", f"token: {PASSWORD}==", f"{PASSWORD}==", PASSWORD, f"{TOKEN} = 1",
                 f"export SHARDKV_JOIN_TOKEN={PASSWORD}", f"tokn = {PASSWORD}", f'token = "{PASSWORD}', f"= {PASSWORD}",
                 f"memory = 1GiB token={PASSWORD}", f"metrics = http://user:{PASSWORD}@db:1", f"tls-key = {PEM}"]
        for program in SERVERS:
            for number, line in enumerate(lines):
                (self.work / f"{number}.conf").write_text(line)
                self.refuse(program, f"--config={number}.conf", "--check", says="line 1")

    def test_arguments(self) -> None:
        for program in PROGRAMS:
            for argument in (f"-token={PASSWORD}", f"--token:{PASSWORD}", f"--token {PASSWORD}", f"--no-token={PASSWORD}",
                             f"--token{TOKEN}", f"--tls-key={PEM}"):
                self.refuse(program, argument)
        self.refuse("shardkv-redis", f"--controllers={NOBODY}", TOKEN, says="unexpected")
        self.refuse("shardkv recover", "--data=data", TOKEN, says="not a flag")
        self.refuse("shardctl", "--password", PASSWORD, "get", "key")
        self.refuse("shardctl", f"-password={PASSWORD}", "get", "key")
        self.refuse("shardctl", "user", "add", "bob", f"--token={PASSWORD}")
        self.refuse("shardctl", "get", "key", f"--token-file=bob.{TOKEN}", f"--controllers={NOBODY}", says="not found")

    def test_variables(self) -> None:
        for program in *SERVERS, "shardkv-worker", "shardctl status":
            self.refuse(program, SHARDKV_TLS_KEY=PEM, says="not its contents")

    def test_urls(self) -> None:
        url = f"https://user:{PASSWORD}@{NOBODY}"
        self.refuse("shardkv node", "--data=data", f"--join={url}", says="password")
        self.refuse("shardctl", "init", f"--join={url}", says="password")
        self.refuse("shardctl", "get", "key", f"--endpoints={url}", says="password")
        self.refuse("shardctl", f"-u{url}", "get", "key")
        self.refuse("shardctl", "backup", "ls", "s3://bucket/x", f"--endpoint={url}", says="endpoint")
        self.refuse("shardctl", "backup", "ls", "s3://bucket/x", AWS_ENDPOINT_URL=url, says="endpoint")
        self.refuse("shardctl", "backup", "ls", f"s3://user:{PASSWORD}@bucket/x")
        self.refuse("shardctl", "backup", "ls", f"s3://user:a/{PASSWORD}@bucket/x", "--json")

    def test_password_files(self) -> None:
        (self.work / "password").write_text(f"user\n{PASSWORD}\n")
        source = [f"--from={NOBODY}", "--from-user=user", "--from-password-file=password"]
        self.refuse("shardkv-redis export", *source, "out.rdb", says="more than one line")
        self.refuse("shardkv-etcd import", *source, f"--controllers={NOBODY}", says="more than one line")


if __name__ == "__main__":
    unittest.main(argv=sys.argv[:1])
