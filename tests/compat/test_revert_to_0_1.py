"""An only voter of 0.1.0 is upgraded, gets peers, and is reverted. Usage: test_revert_to_0_1.py BIN_DIR [TEST...]

SHARDKV_OLD_BIN_DIR has the programs of 0.1.0.
"""
import os
import shutil
import signal
import sys
import tempfile
import unittest
from pathlib import Path

BIN = Path(sys.argv.pop(1)).resolve()
sys.path += [str(Path(__file__).resolve().parents[1] / path) for path in ("support", "support/python")]

from secured_cluster import Cluster, Server, eventually  # noqa: E402


class Revert(unittest.TestCase):
    def setUp(self):
        """The snapshot has no instance ID, and access rules that name neither peer."""
        cluster = Cluster(Path(self.enterContext(tempfile.TemporaryDirectory())), BIN, "")
        self.addCleanup(cluster.close)
        ctl = self.ctl = cluster.ctl
        (self.controller,) = cluster.controllers = cluster.new_group(0, 1)
        first = self.first = cluster.new_group(1, 1)[0]
        self.controller.start()
        first.bin_dir, first.tuning = Path(os.environ["SHARDKV_OLD_BIN_DIR"]), ["--segment-size=256KiB"]
        first.start()
        eventually(lambda: ctl(f"join 1={first.address} --wait"))
        ctl("put key old")
        first.kill()
        first.bin_dir, first.tuning = BIN, self.controller.tuning
        first.start()
        ctl("user add root --role=admin")
        ctl("auth enable")
        cluster.await_rules()
        eventually((first.data / "roles").exists)
        self.assertEqual(ctl("get key"), "old")
        first.kill()
        snapshot = shutil.copytree(first.data, cluster.dir / "snapshot", ignore=shutil.ignore_patterns("vouchers"))

        first.start()
        eventually(lambda: ctl("upgrade finish"))
        self.peers = [Server(cluster, 1, number) for number in (2, 3)]
        for peer in self.peers:
            ctl(f"user add {peer.name} --role=node")
            peer.start()
            ctl(f"member add 1 {peer.id}={peer.address}")
            eventually(lambda peer=peer: ctl(f"member promote 1 {peer.id}"))
        ctl("put key new")
        first.kill(wipe=True)
        snapshot.rename(first.data)
        self.controller.kill()  # it would supply newer rules

    def assert_stops(self):
        eventually(lambda: "replica.split" in self.first.log())
        self.controller.start()
        self.assertEqual(self.ctl("get key"), "new")

    def test_without_an_instance_id(self):
        self.first.start()
        self.assert_stops()

    def test_after_drawing_another_instance_id(self):
        for peer in self.peers:
            peer.process.send_signal(signal.SIGSTOP)
        self.first.flags = ["--no-allow-downgrade"]
        self.first.start()
        eventually(lambda: "members_identified" in self.first.log())
        for peer in self.peers:
            peer.process.send_signal(signal.SIGCONT)
        self.assert_stops()


if __name__ == "__main__":
    unittest.main()
