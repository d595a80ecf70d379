"""With default settings, files are private, users' bytes cannot control a terminal, and empty arguments are refused.

    test_safe_defaults.py BIN_DIR [unittest's arguments]
"""
from __future__ import annotations

import contextlib
import json
import os
import pty
import stat
import subprocess
import sys
import tempfile
import tty
import unittest
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[2] / "support" / "python"))
from cluster import Cluster
from waiting import wait_until

BINARIES = Path(sys.argv.pop(1)).resolve()
HOSTILE = b"\x1b[2J\r\xc2\x9b\xe2\x80\xae"
ESCAPED = r"\x1b[2J\x0d\u009b\u202e"


class SafeDefaults(unittest.TestCase):
    cluster: Cluster

    @classmethod
    def setUpClass(cls) -> None:
        os.umask(0o022)
        cls.cluster = cls.enterClassContext(Cluster(str(BINARIES)))

    def setUp(self) -> None:
        self.work = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def ctl(self, *arguments: str | bytes, code: int = 0, program: str = "shardctl") -> bytes:
        """Returns standard output, or standard error if a failure is expected."""
        result = subprocess.run([BINARIES / program, *arguments], env=self.cluster.environment, cwd=self.work,
                                stdin=subprocess.DEVNULL, capture_output=True, timeout=60, check=False)
        self.assertEqual(result.returncode, code, result)
        return result.stderr if code else result.stdout

    def on_terminal(self, *arguments: str | bytes) -> str:
        terminal, child_side = pty.openpty()
        self.addCleanup(os.close, terminal)
        tty.setraw(child_side)
        screen = b""
        with subprocess.Popen(["timeout", "60", BINARIES / "shardctl", *arguments], env=self.cluster.environment,
                              stdin=subprocess.DEVNULL, stdout=child_side, stderr=child_side):
            os.close(child_side)
            with contextlib.suppress(OSError):  # EIO follows the last byte
                while chunk := os.read(terminal, 65536):
                    screen += chunk
        return screen.decode()

    def assert_private(self, root: Path) -> None:
        for path in (root, *root.rglob("*")):
            with contextlib.suppress(FileNotFoundError):  # a server has just removed it
                self.assertEqual(stat.S_IMODE(path.stat().st_mode) & 0o077, 0, path)

    def test_files_are_private(self) -> None:
        self.ctl("put", "secret", "value")
        (self.work / "existing").write_text("readable by all")
        for command in ("export --output=new", "export --output=existing", "backup backup", "config save config"):
            self.ctl(*command.split())
        with (self.work / "redirected").open("w") as output:
            subprocess.run([BINARIES / "shardctl", "export"], env=self.cluster.environment, stdout=output, timeout=60, check=True)
        for path in self.work.iterdir():
            self.assert_private(path)

    def test_data_directories_are_private(self) -> None:
        data = self.cluster.server(1).data
        self.assert_private(data)
        self.assert_private(self.cluster.controller.data)
        self.cluster.kill(1)
        data.chmod(0o755)
        self.cluster.start_replica(1)
        wait_until(lambda: stat.S_IMODE(data.stat().st_mode) == 0o700, "an existing directory is private")

    def test_job_output_is_private(self) -> None:
        (self.work / "input").write_text("some words\n")
        with subprocess.Popen([BINARIES / "shardkv-worker", f"--writable={self.work}"], env=self.cluster.environment,
                              stderr=subprocess.DEVNULL) as worker:
            try:
                self.ctl("job", "run", "wc", "--input=input", "--output=output")
            finally:
                worker.terminate()
        self.assert_private(self.work / "output" / "part-00000")
        self.assertEqual(stat.S_IMODE((self.work / "output").stat().st_mode), 0o700)

    def test_a_terminal_gets_escapes_and_a_pipe_gets_bytes(self) -> None:
        key = b"shop/" + HOSTILE + b"\nforged"
        self.ctl("put", key, HOSTILE + b"\x9b\nsecond line")
        self.ctl("role", "add", "shop")
        self.ctl("role", "grant-permission", "shop", "read", key)
        shown = f"shop/{ESCAPED}\\x0aforged"
        self.assertEqual(self.on_terminal("ls", "shop/"), f"{shown}\n")
        self.assertEqual(self.on_terminal("get", "--prefix", "shop/"), f"{shown}\n{ESCAPED}\\x9b\\x0asecond line\n")
        self.assertEqual(self.on_terminal("get", key), f"{ESCAPED}\\x9b\nsecond line\n")
        self.assertIn(shown, self.on_terminal("role", "list"))
        self.assertIn(ESCAPED, self.on_terminal("touch", "key", HOSTILE))
        exported = self.on_terminal("export", "--prefix=shop/").splitlines()[0]
        self.assertTrue(exported.isascii())
        self.assertEqual(json.loads(exported)["key"], key.decode())
        self.assertEqual(self.ctl("ls", "shop/"), key + b"\n")

    def test_a_terminal_gets_characters_that_span_two_writes(self) -> None:
        self.ctl("put", "long", "€\u202e" * 10000)
        self.assertTrue(self.on_terminal("get", "long") == "€\\u202e" * 10000 + "\n")

    def test_empty_arguments_are_refused(self) -> None:
        restore = ("restore", "backup", "--rollback", "--yes")
        for arguments in (("role", "grant-permission", "shop", "readwrite", ""), ("role", "revoke-permission", "--", "shop", "read", ""),
                          (*restore, "--prefix="), (*restore, "--prefix", ""), (*restore, "--backup="), ("export", "--prefix="),
                          ("quota", "set", "--prefix=", "--ops=1/s"), ("user", "add", "ann", "--role="), ("cert", "revoke", ""),
                          ("redis", "add", "shop", "--db=0", "--key-prefix="), ("job", "cancel", ""),
                          ("--controllers=", "delete", "key"), ("put", "key", "value", "--cluster", ""), ("put", "key", "-")):
            self.assertIn(b"is empty", self.ctl(*arguments, code=2))
        self.assertIn(b"is empty", self.ctl("export", "--from=127.0.0.1:1", "--prefix=", "file", program="shardkv-redis", code=2))
        self.assertIn(b"is empty", self.ctl("--controllers=127.0.0.1:1", "--readable=.", "--hide", "", program="shardkv-worker", code=2))

    def test_a_misplaced_token_is_not_repeated(self) -> None:
        secret = "5c1e09af" * 8
        for command, code in (("user token", 4), ("user delete", 4), ("role delete", 4), ("cert revoke", 2), ("load", 2)):
            self.assertRegex(self.ctl(*command.split(), f"shop.{secret}", code=code), rb"shop\.\*{32}")

    def test_all_keys_can_be_named(self) -> None:
        self.ctl("put", "empty", "")
        self.assertIn(b"empty\n", self.ctl("ls", ""))
        self.ctl("quota", "set", "--all-keys", "--ops=100000/s")
        self.assertEqual([quota["prefix"] for quota in json.loads(self.ctl("quota", "list", "--json"))["quotas"]], [""])
        self.ctl("quota", "remove", "--all-keys")

    def test_an_export_omits_gateway_rows(self) -> None:
        self.ctl("etcd", "create", "kube")
        self.assertIn(b"etcd:{kube}", self.ctl("export", "--internal"))
        for flags in ((), ("--per-shard", "--confirm=never"), ("--prefix=etcd",)):
            self.assertNotIn(b"etcd:{", self.ctl("export", *flags))
        self.assertIn(b"shardctl backup", self.ctl("export", "--prefix=etcd:{kube}", code=2))


if __name__ == "__main__":
    unittest.main()
