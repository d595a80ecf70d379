"""Command lines as people type them: each is understood, or refused with its cause.

    test_input.py BIN_DIR [unittest's arguments]
"""
import json
import os
import pty
import select
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[2] / "support" / "python"))
from cluster import Cluster

BINARIES = Path(sys.argv.pop(1)).resolve()


class WithCluster(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(Cluster(str(BINARIES)))

    def ctl(self, *arguments, code=0, stdin=b""):
        result = subprocess.run([BINARIES / "shardctl", *arguments], env=self.cluster.environment, input=stdin,
                                capture_output=True, timeout=60, check=False)
        self.assertEqual(result.returncode, code, result.stderr)
        return (result.stderr if code else result.stdout).decode()

    def assert_ttl(self, key, seconds):
        self.assertTrue(seconds - 300 < int(self.ctl("ttl", key)) / 1000 <= seconds + 1)

    def test_steps_that_are_understood(self):
        for step, key, value in [
            ('put "my key" "my value"', "my key", "my value"),
            (r"PUT 'a b' 'c:\new'", "a b", r"c:\new"),
            (r'put k "a\"\n\x41\\"', "k", 'a"\nA\\'),
            ('put k ""', "k", ""),
            ('put k "v --ttl=1h"', "k", "v --ttl=1h"),
            ('put k {"run": "x --ttl=1h; put a b"}', "k", '{"run": "x --ttl=1h; put a b"}'),
            ('put k "yes" or "no"', "k", '"yes" or "no"'),
            ("put it's 'tis  ls --all ", "it's", "'tis  ls --all "),
        ]:
            with self.subTest(step):
                self.ctl("txn", step)
                self.assertEqual(self.ctl("get", key), value)
                self.assertEqual(self.ctl("ttl", key), "never\n")
        self.ctl("txn", 'if "my key" = "my value"', 'del "my key"')
        self.ctl("get", "my key", code=4)
        self.ctl("txn", "--literal", 'put "k "v" --ttl=1h')
        self.assertEqual(self.ctl("get", '"k'), '"v" --ttl=1h')

    def test_step_options(self):
        for hours, step in enumerate(["put t [a b] --ttl={}h", "put --ttl {}h t [a b]", 'put t --ttl={}h "[a b]"',
                                      "put_ttl t {}h [a b]"], 1):
            self.ctl("txn", step.format(hours))
            self.assertEqual(self.ctl("get", "t"), "[a b]")
            self.assert_ttl("t", hours * 3600)
        self.ctl("txn", "put t 10 --keep-ttl", "incr t", "incr t -3", "decr t 2 --ttl=1h --keep-ttl", "incr u --ttl=1h")
        self.assertEqual([self.ctl("get", key) for key in "tu"], ["6", "1"])
        self.assert_ttl("t", 4 * 3600)
        self.assert_ttl("u", 3600)
        self.assertRegex(self.ctl("txn", "put u x", "incr u 7", code=1), "integer.*incr u 7")

    def test_steps_that_are_refused(self):
        before = self.ctl("ls")
        for step, cause in [
            ('put "r v', "closing quote"), ('put r "v', "closing quote"), ('put "r" "v" w', "text follows"),
            (r'put r "\q"', "escape"), ("put \u201cr s\u201d v", "typographic"), (r"put r\ s v", "backslash"),
            ("put r v --ttl=30", "units"), ("put r v --ttl=1h w", "text follows"), ("put r v --lease=7", "options"),
            ("append r v --ttl=1h", "options"), ("put r v NX EX 30", "Redis"), ("put r=v", "'='"),
            ("put r 1; put s 2", "separate"), ("put r 1\nput s 2", "separate"), ('put "" v', "empty"),
            ("if r version -1", "version"), (f"if r version {2**64}", "version"), ("put_ttl r -5 v", "TTL"),
            ("incr r 1.5", "integer"), (f"decr r {-2**63}", "integer"), (f"put {'r' * 4097} v", "4096"),
        ]:
            with self.subTest(step[:40]):
                self.assertIn(cause, self.ctl("txn", "put first 1", step, code=2).rpartition("': ")[2])
        self.assertEqual(self.ctl("ls"), before)

    def test_steps_from_a_file(self):
        self.ctl("txn", stdin="\ufeffput f 1\r\n\r\n# a comment\r\nput g 2".encode())
        self.assertEqual([self.ctl("get", key) for key in "fg"], ["1", "2"])
        for text in (b"put f 3\0 4\n", "put f 3\n".encode("utf-16")):
            self.assertIn("NUL", self.ctl("txn", stdin=text, code=2))

    def test_a_command_that_did_not_run_fails(self):
        host, port = self.cluster.controllers.split(":")
        for flags in (["-h", host, "-p", port], ["-p", port], [f"--host={host}"], ["--json", "-h", host], ["-h"]):
            self.assertIn("--controllers", self.ctl(*flags, "put", "never", "v", code=2))
        self.ctl("put", "-h", host, "never", "v", code=2)
        self.ctl("--version", "put", "never", "v", code=2)
        self.ctl("get", "never", code=4)
        self.assertIn("Usage: shardctl [FLAGS]", self.ctl("-h"))
        self.assertIn("Usage: shardctl put", self.ctl("-h", "put"))

    def test_a_repeated_selection_is_refused(self) -> None:
        for program, *arguments in (("shardctl", "job", "run", "wc", "--input", "a", "--input=b"),
                                    ("shardctl", "export", "--json", "--prefix=a", "--prefix", "b"),
                                    ("shardctl", "cert", "revoke", "--serial=1A", "--serial=2B"),
                                    ("shardctl", "config", "rebuild", "--without=1", "--without=2"),
                                    ("shardkv", "node", "recover", "--lost=a", "--lost=b"),
                                    ("shardkv-redis", "import", "--from-rdb=a", "--from-rdb=b")):
            result = subprocess.run([BINARIES / program, *arguments], env=self.cluster.environment,
                                    capture_output=True, text=True, timeout=60, check=False)
            self.assertEqual(result.returncode, 2, result)
            self.assertIn("is given more than once", result.stderr)
        self.ctl("export", "--confirm=always", "--confirm=never")

    def test_durations(self):
        for text, seconds in ("7d", 604800), ("1h30m", 5400), ("2.5h", 9000):
            self.ctl("put", "d", "v", f"--ttl={text}")
            self.assert_ttl("d", seconds)
        self.assertIn("the units ms, s, m, h, d or w", self.ctl("touch", "d", "1y", code=2))

    def test_letter_case(self):
        self.ctl("SET", "LIST", "Value")
        self.assertEqual(self.ctl("Get", "LIST"), "Value")
        self.assertEqual(json.loads(self.ctl("ROLE", "List", "--json")), json.loads(self.ctl("role", "list", "--json")))

    def test_suggestions(self):
        for typed, meant in ("stauts", "status"), ("GTE k", "get"), ("member lsit 1", "member list"):
            self.assertIn(f"did you mean '{meant}'?", self.ctl(*typed.split(), code=2))
        self.assertNotIn("did you mean", self.ctl("xylophone", code=2))


class Completion(unittest.TestCase):
    """Presses Tab in an interactive shell, and then has it echo the completed line."""

    def check(self, shell, setup):
        directory = self.enterContext(tempfile.TemporaryDirectory())
        Path(directory, "rows.csv").touch()
        terminal, child_side = pty.openpty()
        self.addCleanup(os.close, terminal)
        process = self.enterContext(subprocess.Popen(
            ["setsid", "--ctty", *shell], stdin=child_side, stdout=child_side, stderr=child_side, cwd=directory,
            env={"PATH": f"{BINARIES}:{os.environ['PATH']}", "HOME": directory, "TERM": "vt100", "PS1": "ready> "}))
        self.addCleanup(process.kill)
        os.close(child_side)

        def enter(keys, marker):
            os.write(terminal, keys.encode())
            screen = ""
            while "ready> " not in screen.partition(marker)[2]:
                self.assertTrue(select.select([terminal], [], [], 120)[0], screen)
                screen += os.read(terminal, 4096).decode()
            return screen.partition(marker)[2].splitlines()[0].strip()

        enter(f"{setup}; source <(shardctl completion {shell[0]}); echo :$((6*7))=\n", ":42=")
        for typed, rest in [("stat", "us"), ("--controllers=a:1 --timeout 1s memb", "er"), ("member prom", "ote"),
                            ("put k v --tt", "l"), ("job r", "un"), ("load ro", "ws.csv"), ("--tls-ca ro", "ws.csv"),
                            ("--tls-ca=ro", "ws.csv"), ("member list prom", "")]:
            self.assertEqual(enter(f"shardctl {typed}\t\x01echo :$((6*7))= \n", ":42="), f"shardctl {typed}{rest}")

    def test_bash(self):
        self.check(["bash", "--norc", "-i"], "set -o emacs")

    def test_zsh(self):
        self.check(["zsh", "-f", "-i"], "bindkey -e; autoload compinit; compinit -u -D")


if __name__ == "__main__":
    unittest.main()
