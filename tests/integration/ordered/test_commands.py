"""`shardctl ordered`, and the controllers' part in adding a prefix."""
import os
import pty
import subprocess
import unittest

import ordered
from cluster import wait_until
from control_case import KEYS, ControlCase


class Commands(ControlCase):
    def answer_on_terminal(self, answer):
        ours, terminal = pty.openpty()
        self.addCleanup(os.close, ours)
        self.addCleanup(os.close, terminal)
        os.write(ours, answer)
        return subprocess.run([f"{self.cluster.bin_dir}/shardctl", "ordered", "add", "o/"], env=self.cluster.environment,
                              stdin=terminal, stderr=terminal, timeout=60, check=False).returncode

    def test_add_split_merge(self):
        self.ctl("ordered", "pause")
        self.assertEqual(self.answer_on_terminal(b"\n"), 1)
        self.assertIn("cannot be removed", self.ctl("ordered", "add", "o/").stderr)
        self.assertFalse(ordered.add(self.cluster, "o/")["changed"])
        self.write(b"1")
        for command, code, text in (("add hash", 1, "not empty"), ("add o", 1, "overlaps"), ("add o/d", 1, "already ordered"),
                                    ("add --hex f8", 1, "reserved"), ("split x", 4, "not in"), ("merge x", 4, "not in"),
                                    ("add ", 2, "empty"), ("set", 2, "needs"), ("pause --hot-ops=5", 2, "only")):
            self.assertIn(text, self.ctl("ordered", *command.split(" "), code=code).stderr)
        self.assertFalse(ordered.merge(self.cluster, "o/")["changed"])
        self.assertTrue(ordered.split(self.cluster, "o/m")["changed"])
        self.assertFalse(ordered.split(self.cluster, "o/m")["changed"])
        ordered.move(self.cluster, "o/m")
        config = ordered.ctl(self.cluster, "query")
        self.assertEqual((config["shard_count"], len(config["owners"]), config["range_owners"]), (4, 4, [1, 2]))
        ordered.merge(self.cluster, "o/a")
        self.assertIn("merge", self.ctl("moves", "history").stdout)
        ordered.split(self.cluster, b"o/\x1b\xff")
        self.assertIn(r"o/\x1b\xff", self.ctl("ordered", "list").stdout)
        self.ctl("ordered", "set", "--range-size=1MiB")
        listed = self.listed()
        self.assertEqual((listed["paused"], listed["range_bytes"], listed["spares"]), (True, 1 << 20, []))
        self.assertEqual([event["kind"] for event in listed["history"]], ["add", "split", "merge", "split"])
        owner = str(ordered.range_of(self.cluster, "o/").group)
        self.assertIn("4 of 6 shards", self.ctl("leave", owner, "--dry-run").stdout)
        self.ctl("leave", owner, "--wait")
        self.assertEqual(self.read(), dict.fromkeys(KEYS, b"1"))

    def test_fence_ends_without_shardctl(self):
        self.cluster.server(2).kill()
        self.ctl("ordered", "add", "o/", "--wait-timeout=1s", code=3)
        self.assertEqual(self.listed()["adding"], "o/")
        self.cluster.controller.kill()
        self.cluster.server(2).start()
        self.cluster.controller.start()
        wait_until(lambda: "adding" not in self.listed(), "the fence ends")
        self.assertEqual(self.starts(), ["o/"])


if __name__ == "__main__":
    unittest.main()
