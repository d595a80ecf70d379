"""Ranges survive lost controllers, and groups that lag or have lost transfers."""
import json
import shutil
import subprocess
import unittest

import ordered
from cluster import wait_until
from control_case import KEYS, ControlCase
from servers import addresses


class LostState(ControlCase):
    def setUp(self):
        super().setUp()
        self.ctl("config", "save", self.path("hashed.jsonl"))
        ordered.add(self.cluster, "o/")
        self.write(b"1")

    def copy_group(self):
        self.cluster.server(1).kill()
        shutil.copytree(self.cluster.server(1).data, self.path("copy"))
        self.cluster.server(1).start()

    def revert_group(self, recover=True, lose_controller=True):
        self.cluster.server(1).kill()
        if lose_controller:
            self.lose_controller()
        shutil.rmtree(self.cluster.server(1).data)
        shutil.move(self.path("copy"), self.cluster.server(1).data)
        if recover:
            subprocess.run([f"{self.cluster.bin_dir}/shardkv", "recover", f"--data={self.cluster.server(1).data}", "--confirm=recover"],
                           check=True, capture_output=True, timeout=60)
        self.cluster.server(1).start()

        def has_applied():
            status = json.loads(self.cluster.ctl("health", self.cluster.server(1).address, "--json").stdout)
            return status.get("role") == "leader" and status["applied"] == status["log_last"]
        wait_until(has_applied, "group 1 has replayed its log")

    def check(self, starts, newer=()):
        """Also checks that the ranges can still change."""
        self.ctl("ordered", "pause")
        ordered.settle(self.cluster)
        self.assertEqual(self.starts(), starts)
        ordered.split(self.cluster, "o/b")
        ordered.merge(self.cluster, "o/b")
        self.assertEqual(self.read(), dict.fromkeys(KEYS, b"1") | dict.fromkeys(newer, b"2"))

    def test_restore_and_rebuild(self):
        ordered.split(self.cluster, "o/m")
        self.ctl("config", "save", self.path("older.jsonl"))
        ordered.move(self.cluster, "o/m")
        ordered.split(self.cluster, "o/t")
        self.ctl("config", "save", self.path("newest.jsonl"))
        for name in ("newest", "older", "hashed", None):
            self.lose_controller()
            self.repair(*(("restore", self.path(f"{name}.jsonl")) if name else ("rebuild",)))
            self.check(["o/", "o/m", "o/t"])

    def test_group_lags_by_a_split(self):
        self.copy_group()
        ordered.split(self.cluster, "o/m")
        self.revert_group(recover=False)
        self.repair("rebuild")
        self.check(["o/", "o/m"])

    def split_and_move(self):
        self.copy_group()
        ordered.split(self.cluster, "o/m")
        ordered.move(self.cluster, "o/m")
        self.ctl("put", "o/x", "2")

    def test_recovered_group_lost_a_split_and_its_migration(self):
        self.split_and_move()
        self.revert_group()
        self.repair("rebuild")
        self.check(["o/", "o/m"], newer=["o/x"])

    def test_recovered_group_lost_local_transfers(self):
        self.copy_group()
        for key in ("o/m", "o/t", "o/d"):
            ordered.split(self.cluster, key)
        ordered.merge(self.cluster, "o/m")
        self.revert_group()
        self.repair("rebuild")
        self.check(["o/"])

    def test_recovered_group_lost_a_range_that_split_elsewhere(self):
        self.copy_group()
        ordered.move(self.cluster, "o/")
        for key in ("o/m", "o/t"):
            ordered.split(self.cluster, key)
        self.ctl("put", "o/x", "2")
        self.revert_group()
        self.repair("rebuild")
        self.check(["o/", "o/m", "o/t"], newer=["o/x"])

    def test_recovered_group_replays_the_controllers_history(self):
        self.split_and_move()
        ordered.split(self.cluster, "o/d")
        ordered.split(self.cluster, "o/t")
        self.revert_group(lose_controller=False)
        self.check(["o/", "o/d", "o/m", "o/t"], newer=["o/x"])

    def test_recovered_group_lost_several_splits_and_migrations(self):
        self.copy_group()
        for key in ("o/d", "o/h", "o/m"):
            ordered.split(self.cluster, key)
        for key in ("o/d", "o/m"):
            ordered.move(self.cluster, key)
            self.ctl("put", key, "2")
        ordered.split(self.cluster, "o/t")
        self.revert_group()
        self.repair("rebuild")
        self.check(["o/", "o/d", "o/h", "o/m", "o/t"], newer=["o/d", "o/m"])

    def test_range_survives_a_merge_with_a_lost_neighbor(self):
        ordered.split(self.cluster, "o/m")
        ordered.move(self.cluster, "o/m")
        self.copy_group()
        ordered.move(self.cluster, "o/m")
        ordered.merge(self.cluster, "o/m")
        self.revert_group(lose_controller=False)
        wait_until(lambda: "which is lost" in str(self.cluster.ctl("health", self.cluster.server(1).address, "--json")),
                   "group 1 refuses the merge")
        rebuild = ("config", "rebuild", "--force", "--from=" + addresses(self.cluster.data_servers()), "--timeout=4s")
        phrase = self.cluster.ctl(*rebuild, stdin="").stderr.split("Type '")[1].split("'")[0]
        self.assertIn("without 1 shard", phrase)
        self.assertIn("keys from 'o/m' up to 'o0'", self.ctl(*rebuild, stdin=phrase + "\n").stdout)
        ordered.move(self.cluster, "o/m", 1)  # it starts empty
        self.assertEqual(self.read(), {key: b"1" for key in KEYS if key < "o/m"})

    def test_only_copy_under_a_reused_number_is_not_dropped(self):
        ordered.split(self.cluster, "o/m")
        self.copy_group()
        ordered.merge(self.cluster, "o/m")
        ordered.split(self.cluster, "o/t")
        ordered.move(self.cluster, "o/t")
        self.ctl("put", "o/x", "2")
        self.revert_group()
        self.assertIn("ordered pause", self.repair("rebuild").stderr)
        self.check(["o/", "o/m", "o/t"], newer=["o/x"])


class Fence(ControlCase):
    def test_unseen_key_and_timeout_remove_the_fence(self):
        self.write(b"1")
        self.cluster.server(2).kill()  # so that shardctl's own scan fails
        self.assertIn("not empty", self.ctl("ordered", "add", "o/", code=1).stderr)
        self.ctl("ordered", "add", "p/", "--wait-timeout=8s", code=3)
        wait_until(lambda: "adding" not in self.listed(), "the fence ends")
        self.assertEqual([event["kind"] for event in self.listed()["history"]], ["add-not-empty", "add-timed-out"])
        self.cluster.server(2).start()
        self.assertEqual(self.read(), dict.fromkeys(KEYS, b"1"))


if __name__ == "__main__":
    unittest.main()
