"""A released shardctl, and with it that release's client library, in a cluster with an ordered prefix.

SHARDKV_OLD_BIN_DIR has the released programs.
"""
import json
import os
import re
import subprocess
import time
import unittest
from concurrent.futures import ThreadPoolExecutor

import ordered
from two_groups import TwoGroups

SHARDCTL = os.path.join(os.environ["SHARDKV_OLD_BIN_DIR"], "shardctl")
VERSION = subprocess.check_output([SHARDCTL, "--version"], text=True)
# 0.1 replaces the server's text with its own.
REFUSAL = "ordered prefix|not supported by this version" if " 0.1." in VERSION else "ordered prefix"
ATTEMPT_S = 1.5  # the released libraries wait at least this long for a reply, and then send the request again


class OldClients(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(TwoGroups())
        ordered.add(cls.cluster, "o/")
        ordered.split(cls.cluster, "o/m")
        for key in ("o.a", "o/a", "o/x{t}", "o0a"):
            cls.cluster.must("put", key, "v")

    def setUp(self):
        self.first_terms = self.terms()

    def terms(self):
        terms = re.findall(r'"term": ?"?(\d+)', self.cluster.must("status", "--json"))
        self.assertTrue(terms)
        return terms

    def start(self, *arguments):
        began = time.monotonic()
        process = subprocess.Popen([SHARDCTL, *arguments, "--timeout=60s"], env=self.cluster.environment, text=True,
                                   stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        process.began = began
        self.enterContext(process)
        self.addCleanup(process.kill)
        return process

    def old(self, *arguments):
        process = self.start(*arguments)
        out, error = process.communicate(timeout=50)
        self.assertEqual(process.returncode, 0, error)
        return out

    def assert_refused(self, process):
        out, error = process.communicate(timeout=50)
        self.assertGreater(process.returncode, 0, (process.args, out))
        if "outcome unknown" in error:  # correct only after a lost attempt; the client then omits the server's text
            self.assertRegex(error, "permission denied|not supported|no space", process.args)
            self.assertTrue(time.monotonic() - process.began >= ATTEMPT_S or self.terms() != self.first_terms, error)
        else:
            self.assertRegex(error, REFUSAL, process.args)
        return out

    def need(self, command):
        if subprocess.run([SHARDCTL, command, "--help"], capture_output=True, check=False).returncode != 0:
            self.skipTest(f"this release has no '{command}'")

    def test_keys(self):
        self.old("put", "hashed", "1")
        self.assertEqual(self.old("get", "hashed").strip(), "1")
        for arguments in (("get", "o/a"), ("get", "o/none"), ("put", "o/a", "2"), ("delete", "o/a")):
            self.assert_refused(self.start(*arguments))
        self.assertEqual(self.cluster.must("get", "o/a").strip(), "v")

    def test_transactions(self):
        self.need("txn")
        for steps in (["put o/a 2"], ["put {t} 2", "put o/x{t} 2"], ["if o/a absent", *(f"put h{i} 2" for i in range(8))]):
            self.assert_refused(self.start("txn", *steps))
        self.old("txn", "if {t} absent", "if h0 absent", "put h1 1")

    def test_status(self):
        self.old("status")
        self.old("query")

    def test_export(self):
        self.assertEqual(self.assert_refused(self.start("export")), "")

    def test_scans(self):
        self.need("ls")
        for prefix in ("o.", "o0"):  # the neighbors of "o/"
            self.assertEqual(self.old("ls", prefix, "--keys-only").split(), [prefix + "a"])
            self.assertIn(prefix + "a", self.old("export", "--prefix", prefix))
        for arguments in (("ls",), ("ls", "o"), ("ls", "o/x{t}"), ("ls", "o/", "--reverse"), ("export", "--prefix=o")):
            self.assertEqual(self.assert_refused(self.start(*arguments)), "")

    def test_backup(self):
        self.need("backup")
        self.assert_refused(self.start("backup", os.path.join(self.cluster.work, "backup")))

    def test_watches(self):
        self.need("watch")
        for arguments in (("o/a",), ("--prefix", "o"), ("--tag", "t")):
            self.assert_refused(self.start("watch", *arguments))
        watch = self.start("watch", "w/a", "--json", "--tokens", "--limit=2")
        token = json.loads(watch.stdout.readline())["token"]
        ordered.add(self.cluster, "w/")
        for process in (watch, self.start("watch", "w/a", "--json", "--limit=2", f"--from={token}")):
            if " 0.2." in VERSION:  # no reply ends its watch
                self.assertIn("no right to do this: not executed", process.stderr.readline())
                process.kill()
                self.assertEqual([json.loads(line)["change"] for line in process.stdout], ["lost"])
            else:
                self.assert_refused(process)

    def test_tag_that_no_ordered_key_can_have(self):
        self.need("watch")
        self.cluster = self.enterContext(TwoGroups())
        for prefix in ("a{other}", "b{x", "c{}", "d{t}"):
            ordered.add(self.cluster, prefix)
        for tag in ("other", "x", "xy"):
            self.assert_refused(self.start("watch", "--tag", tag))
        watch = self.start("watch", "--tag", "tag", "--json", "--tokens")
        self.assertIn("begin", watch.stdout.readline())
        self.cluster.must("put", "{tag}", "v")
        self.assertIn("{tag}", watch.stdout.readline())

    def test_put_races_with_a_new_prefix(self):
        """Either the put or the prefix is refused. The put starts later in each round."""
        for delay in range(4):
            key = f"race{delay}/a"
            with ThreadPoolExecutor() as pool:
                added = pool.submit(self.cluster.ctl, "ordered", "add", key[:-1], "--yes")
                for _ in range(delay):
                    self.old("query")
                put = self.start("put", key, "v")
            if added.result().returncode == 0:
                self.assert_refused(put)
                self.assertEqual(self.cluster.must("ls", key), "")
            else:
                put.communicate(timeout=50)
                self.assertEqual(put.returncode, 0, added.result())
                self.assertEqual(self.cluster.must("get", key).strip(), "v")


if __name__ == "__main__":
    unittest.main()
