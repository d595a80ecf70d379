"""A cluster for the tests of shardctl lock and shardctl delete. The first argument is the directory of the programs."""
from __future__ import annotations

import json
import os
import subprocess
import sys
import unittest
from collections.abc import Iterable
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[2] / "support/python"))
from checks import keywords, run_tests
from cluster import Cluster, wait_until

__all__ = ["BIN", "SHARDCTL", "Cluster", "ClusterTest", "run_tests", "wait_until"]

BIN = os.path.abspath(sys.argv[1])
SHARDCTL = os.path.join(BIN, "shardctl")
HANG_S = 120


class ClusterTest(unittest.TestCase):
    cluster: Cluster

    @classmethod
    def setUpClass(cls) -> None:
        cls.cluster = cls.enterClassContext(Cluster(BIN))

    def start(self, *arguments: str, **options: Any) -> subprocess.Popen[str]:
        defaults = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        process = self.enterContext(subprocess.Popen(
            [SHARDCTL, *arguments], env=self.cluster.environment, cwd=self.cluster.work, text=True, start_new_session=True,
            **defaults | options))
        self.addCleanup(process.kill)
        return process

    def finish(self, process: subprocess.Popen[str], code: int = 0, *words: str) -> str:
        """Checks the exit code and the words of the error message, and returns the output."""
        out, err = process.communicate(timeout=HANG_S)
        self.assertEqual(process.returncode, code, err)
        self.assertRegex(err, keywords(*words))
        return out

    def ctl(self, *arguments: str) -> str:
        return self.finish(self.start(*arguments))

    def load(self, keys: Iterable[str]) -> None:
        path = Path(self.cluster.work, "rows.jsonl")
        path.write_text("".join(json.dumps({"key": key, "value": "v"}) + "\n" for key in keys))
        self.ctl("load", str(path))
