"""Large transactions beside a `backup --follow` that cannot keep up with them.

test_large_journal.py BIN_DIR [unittest's arguments]
"""

import contextlib
import functools
import os
import signal
import subprocess
import sys
import time
import unittest
from pathlib import Path

import waiting
from cluster import Cluster
from processes import freeze

import shardkv

BIN_DIR = os.path.abspath(sys.argv[1])
TIMEOUT_S = 120
PATIENCE_S = 20  # JOURNAL_PATIENCE_MS
MIB = 1 << 20
VALUE_BYTES = 64 * 1024
WRITER = f"""
import sys, shardkv
with shardkv.connect(timeout={TIMEOUT_S}) as db:
    db.txn(*[shardkv.then_put("{{t}}%03d" % i, bytes(range(256)) * {VALUE_BYTES // 256}) for i in range(int(sys.argv[1]))])
"""


wait_until = functools.partial(waiting.wait_until, seconds=TIMEOUT_S, pause=0.02)


class Journal(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Cluster(BIN_DIR, [1], replica_flags=["--watch-history-size=2MiB"]))
        self.db = self.enterContext(shardkv.connect(self.cluster.controllers, timeout=TIMEOUT_S))
        self.backup, self.output = Path(self.cluster.work, "backup"), Path(self.cluster.work, "follow.out")
        with self.output.open("w") as out:
            self.follower = self.spawn(f"{BIN_DIR}/shardctl", "backup", self.backup, "--follow", stdout=out, stderr=out)
        wait_until((self.backup / "manifest").exists, "the first backup is complete")
        freeze(self.follower)

    def commit(self, size):
        self.count = size // VALUE_BYTES
        self.writer = self.spawn(sys.executable, "-c", WRITER, str(self.count))
        wait_until(lambda: self.db.get("{t}000"), "the transaction has committed")

    def spawn(self, *command, **streams):
        process = subprocess.Popen(command, env=self.cluster.environment, **streams)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process

    def journal_bytes(self):
        total = 0
        for path in (self.backup / "journal").iterdir():
            with contextlib.suppress(FileNotFoundError):
                total += path.stat().st_size
        return total

    def assert_applied(self):
        wait_until(lambda: self.db.get(f"{{t}}{self.count - 1:03}"), "the last row is written")

    def assert_follower_catches_up(self):
        self.follower.send_signal(signal.SIGCONT)
        wait_until(lambda: "missing" in self.output.read_text() or self.journal_bytes() > self.count * VALUE_BYTES, "the journal is written")
        self.assertNotIn("missing", self.output.read_text())
        self.assert_applied()

    def test_client_waits_for_the_follower(self):
        self.commit(8 * MIB)
        time.sleep(6)  # longer than one FINISH may take
        self.assertIsNone(self.writer.poll(), "the transaction did not wait")
        self.assert_follower_catches_up()
        self.assertEqual(self.writer.wait(), 0)

    def test_leader_that_finishes_for_a_dead_client_waits_for_the_follower(self):
        self.commit(20 * MIB)  # more than the connection buffers
        self.writer.kill()
        time.sleep(9)  # the client's lease expires meanwhile, and the follower's connection breaks
        self.assert_follower_catches_up()

    def test_transaction_waits_for_a_follower_whose_connection_broke_before(self):
        self.db.put("early", bytes(range(256)) * 1536)  # blocks the connection, but is less than a quarter of the history
        time.sleep(9)  # a blocked connection breaks after five seconds
        self.commit(8 * MIB)
        time.sleep(2)  # long enough to overwrite the history
        self.assert_follower_catches_up()
        self.assertEqual(self.writer.wait(), 0)

    def test_stuck_follower_does_not_block_the_transaction(self):
        began = time.monotonic()
        self.commit(8 * MIB)
        self.assertEqual(self.writer.wait(TIMEOUT_S), 0)
        self.assertGreater(time.monotonic() - began, PATIENCE_S - 1, "the transaction did not wait")
        self.assert_applied()


if __name__ == "__main__":
    unittest.main(argv=[sys.argv[0], "-v", *sys.argv[2:]])
