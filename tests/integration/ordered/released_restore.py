"""The shardctl in SHARDKV_OLD_BIN_DIR can restore configs only while that drops no range."""
import os
import unittest
from unittest import mock

import ordered
from control_case import KEYS, ControlCase


class ReleasedRestore(ControlCase):
    def test_restore(self):
        released = mock.patch.object(self.cluster, "bin_dir", os.environ["SHARDKV_OLD_BIN_DIR"])
        self.lose_controller()
        with released:
            self.repair("rebuild")
        ordered.add(self.cluster, "o/")
        self.write(b"1")
        self.ctl("config", "save", self.path("new"))
        with released:
            self.ctl("config", "save", self.path("old"))
        self.lose_controller()
        with released:
            self.assertIn("format 2", self.ctl("config", "restore", self.path("new"), code=1).stderr)
            self.assertIn("0.4.0", self.repair("restore", self.path("old"), code=1).stderr)
            self.assertIn("0.4.0", self.repair("rebuild", code=1).stderr)
            for name in "12":
                self.kill(name)
            restore = ("config", "restore", self.path("old"), "--timeout=4s")
            phrase = self.cluster.ctl(*restore, stdin="").stderr.split("Type '")[1].split("'")[0]
            self.assertIn("cannot check", self.ctl(*restore, stdin=phrase + "\n", code=1).stderr)
        for name in "12":
            self.start(name)
        self.assertIn("lack the ranges", self.ctl("config", "restore", self.path("old"), code=1).stderr)
        self.repair("restore", self.path("new"))
        self.assertEqual(self.read(), dict.fromkeys(KEYS, b"1"))


if __name__ == "__main__":
    unittest.main()
