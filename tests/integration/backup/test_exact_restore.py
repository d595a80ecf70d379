"""Restored points have a prefix of a chain of dependent puts, and keep to the printed interval.

test_exact_restore.py BUILD_DIR

The clock of group 2 is 0.4 s slow. The journal is recorded with and without a running follower, through a crash of
group 2, and through a migration.
"""
import json
import os
import pathlib
import re
import signal
import subprocess
import sys
import threading
import time
import unittest

ROOT = pathlib.Path(__file__).resolve().parents[3]
BUILD = pathlib.Path(sys.argv.pop(1)).resolve()
sys.path[:0] = [str(ROOT / "tests/support/python"), str(ROOT / "client/python")]
os.environ.setdefault("SHARDKV_LIBRARY", str(BUILD / "lib/libshardkv.so"))

from cluster import CLUSTER, wait_until  # noqa: E402
from point_in_time import uncertainty_ms  # noqa: E402
from processes import freeze  # noqa: E402
from servers import Server  # noqa: E402
from two_groups import TwoGroups  # noqa: E402

import shardkv  # noqa: E402

KEYS = ("session", "cart")  # in shards 1 and 2 of 16


def now_ms():
    return time.time() * 1000


class SlowServer(Server):
    def start(self):
        if self.group:
            self.environment = self.cluster.with_clock(f"g{self.group}")
        super().start()


class Servers(TwoGroups):
    group_size = 1
    server_class = SlowServer

    def __init__(self):
        super().__init__(str(BUILD / "bin"), shards=16)
        self.place = os.path.join(self.work, "backup")
        self.slow_ms = 400

    def with_clock(self, name):
        """The environment of a process whose clock is slow while the file NAME.stall-clock exists."""
        return self.environment | {"LD_PRELOAD": str(BUILD / "tests/libstall-server.so"),
                                   "STALL_PREFIX": os.path.join(self.work, name), "STALL_CLOCK_MS": str(self.slow_ms)}

    def set_back(self, name):
        pathlib.Path(self.work, f"{name}.stall-clock").touch()
        time.sleep(0.2)  # until it notices

    def follow(self):
        self.follower = self.spawn([f"{self.bin_dir}/shardctl", "backup", self.place, "--follow"], self.with_clock("follower"),
                                   log=pathlib.Path(self.work, "follower.log"))
        self.catch_up()

    def catch_up(self):
        began_ms = now_ms()
        self.must("backup", "ls", self.place, "--json",
                  accept=lambda out: any(span["to_unix_ms"] > began_ms for span in json.loads(out)["journal"]))

    def end_follower(self, terminate):
        (self.follower.terminate if terminate else self.follower.kill)()
        return self.follower.wait()


class ExactRestore(unittest.TestCase):
    def setUp(self):
        self.servers = self.enterContext(Servers())
        self.db = self.enterContext(shardkv.connect(self.servers.controllers, cluster=CLUSTER, timeout=60))
        self.writes = []  # (sent, acknowledged) of put 0, 1, ...
        for group in (1, 2):
            self.servers.ctl("move", "--wait", str(group), str(group))
        self.assertEqual(json.loads(self.servers.must("query", "--json"))["owners"][1:3], [1, 2])
        self.write(0)

    def write(self, seconds):
        """Extends the chain for that long, and returns three times in between."""
        began_ms, count = now_ms(), len(self.writes)
        while len(self.writes) < count + len(KEYS) or now_ms() < began_ms + seconds * 1000:
            sent_ms, link = now_ms(), len(self.writes)
            self.db.put(KEYS[link % len(KEYS)], str(link))
            self.writes.append((sent_ms, now_ms()))
        return [int(began_ms + (now_ms() - began_ms) * share) for share in (0.2, 0.5, 0.8)]

    def quiet_time(self):
        time.sleep(0.5)
        time_ms = int(now_ms())
        time.sleep(0.5)
        return time_ms

    def restore(self, *flags):
        """Returns the JSON result, the messages, and the number of restored puts."""
        result = self.servers.ctl("restore", self.servers.place, "--rollback", "--yes", "--json", *flags)
        self.assertEqual(result.returncode, 0, result)
        printed, links = json.loads(result.stdout), sorted(int(self.db.get(key).value) for key in KEYS)
        self.assertEqual(links[0] + 1, links[1], f"a put is restored without the previous one: {result}")
        count = links[1] + 1
        self.assertLess(self.writes[count - 1][0], printed["latest_unix_ms"] + 1, f"a later put is restored: {result}")
        if count < len(self.writes):
            self.assertGreaterEqual(self.writes[count][1], printed["point_unix_ms"], f"a put is missing: {result}")
        if printed["latest_unix_ms"] - printed["earliest_unix_ms"] > 2:
            self.assertIn("the real point is between", result.stderr)
        if printed["latest_unix_ms"] - printed["point_unix_ms"] > 2:  # no leader is ahead
            self.assertIn("To restore none of them", result.stderr)
        self.assertNotIn("warning: the real point", result.stderr)
        return printed, result.stderr, count

    def test_journal_is_cut_in_causal_order(self):
        servers = self.servers
        servers.follow()
        times = self.write(1)
        quiet = {self.quiet_time(): len(self.writes)}
        servers.set_back("g2")
        skewed = self.write(1.5)
        servers.catch_up()
        servers.end_follower(terminate=True)

        times += self.write(0.5)
        quiet[self.quiet_time()] = len(self.writes)
        servers.server(2).kill()
        quiet[self.quiet_time()] = len(self.writes)
        servers.server(2).start()
        self.db.get(KEYS[1])  # waits for a leader
        times += self.write(0.5)
        servers.follow()

        migration = threading.Thread(target=servers.migrate, args=[2])
        migration.start()
        while migration.is_alive():
            during_migration = self.write(0.3)
        servers.catch_up()
        servers.end_follower(terminate=True)

        for time_ms in times + during_migration:
            self.restore(f"--until={time_ms}")
        for time_ms, count in quiet.items():
            restored = self.restore(f"--until={time_ms}")[2]
            if uncertainty_ms(pathlib.Path(servers.work)) < 495:  # a wider clock sample can reach beyond the quiet time
                self.assertEqual(restored, count)
        self.restore(f"--until={skewed[1]}")
        printed, messages, _ = self.restore(f"--until={skewed[2]}")
        self.assertIn("clocks of the follower and a leader differed", messages)
        self.assertLessEqual(printed["earliest_unix_ms"], skewed[2] - 400)
        self.assertEqual(self.restore()[2], len(self.writes))

    def test_watchers_get_the_original_time_after_an_outage(self):
        outage_ms = 4000
        with self.db.watch("cart") as watch:
            token = watch.token
        self.write(0)
        sent_ms, acknowledged_ms = self.writes[-1]

        def change_ms():
            with self.db.watch("cart", token=token) as resumed:
                return next(iter(resumed)).time * 1000

        self.servers.server(2).kill()
        time.sleep(outage_ms / 1000)
        self.servers.server(2).start()
        self.assertTrue(sent_ms - 2 <= change_ms() <= acknowledged_ms + 2)
        self.servers.migrate(2)  # which adds the time in transit
        self.assertTrue(sent_ms - 2 <= change_ms() < sent_ms + outage_ms)

    def check_newest_point_after_a_step_back(self, step_ms, await_point):
        self.servers.slow_ms = step_ms
        self.servers.follow()
        self.servers.set_back("follower")
        await_point()  # a point of the idle cluster has the new time
        self.write(0)
        self.servers.end_follower(terminate=True)
        self.write(0)
        result = self.servers.ctl("restore", self.servers.place, "--rollback", "--yes")
        self.assertEqual((result.returncode, self.db.get(KEYS[1]).value), (0, b"3"), result)

    def test_newest_point_follows_a_small_step_back(self):
        self.check_newest_point_after_a_step_back(4500, lambda: time.sleep(1.5))

    def test_newest_point_follows_a_large_step_back(self):
        log = pathlib.Path(self.servers.work, "follower.log")
        self.check_newest_point_after_a_step_back(
            60000, lambda: wait_until(lambda: "starting a new journal" in log.read_text(), "the follower notices the step"))

    def test_ttl_counts_by_the_followers_clock(self):
        """The backup's machine and a leader are 20 minutes slow. The leader's change arrives in a migrated history."""
        servers = self.servers
        servers.slow_ms = 1200 * 1000
        servers.server(2).stop()
        servers.server(2).start()
        servers.set_back("g2")
        self.db.put(KEYS[0], "in the backup", ttl=600)
        servers.follow()
        servers.end_follower(terminate=True)
        for path in pathlib.Path(servers.place).iterdir():  # only the journal stays
            if path.is_file():
                path.unlink()
        servers.set_back("backup")
        subprocess.run([os.path.join(servers.bin_dir, "shardctl"), "backup", servers.place],
                       env=servers.with_clock("backup"), check=True, capture_output=True, timeout=100)
        time.sleep(3)
        sent_ms = now_ms()
        self.db.put(KEYS[1], "in the journal", ttl=600)
        put_ms = now_ms()
        servers.migrate(2)
        servers.follow()
        servers.end_follower(terminate=True)
        self.db.delete(KEYS[0])
        self.db.delete(KEYS[1])
        result = servers.ctl("restore", servers.place, f"--until={int(put_ms) + 1}")
        self.assertEqual(result.returncode, 0, result)
        self.assertTrue(500 < self.db.ttl(KEYS[0]) <= 597)
        self.assertGreater(self.db.ttl(KEYS[1]), 599.9 - (now_ms() - sent_ms) / 1000)

    def check_ttls_pause(self, pause):
        """Group 2 has a key in the backup and one in the journal, and each is restored with the TTL that it had left."""
        keys = ("{cart}backup", "{cart}journal")
        self.db.put(keys[0], "", ttl=600)
        self.servers.follow()
        self.db.put(keys[1], "", ttl=600)
        self.servers.catch_up()
        pause()
        began_ms, before, read_ms = now_ms(), [self.db.ttl(key) for key in keys], now_ms()
        self.servers.catch_up()
        self.servers.end_follower(terminate=True)
        for key in keys:
            self.db.delete(key)
        point = json.loads(self.servers.must("restore", self.servers.place, "--json", "--dry-run"))["point_unix_ms"]
        restore_began_ms = now_ms()
        result = self.servers.ctl("restore", self.servers.place)
        self.assertEqual(result.returncode, 0, result)
        excess_ms = sum(map(int, re.findall(r"TTLs are between 0 and (\d+) ms longer", result.stderr)))
        for key, ttl in zip(keys, before):
            restored = self.db.ttl(key) or 0
            self.assertLess(restored, ttl - (point - read_ms - excess_ms) / 1000 + 0.5, f"{key}: {result}")
            self.assertGreater(restored, ttl - (point - began_ms + now_ms() - restore_began_ms) / 1000 - 0.5, key)

    def crash_group(self):
        self.servers.server(2).kill()
        time.sleep(2)
        self.servers.server(2).start()
        self.db.get(KEYS[1])  # waits for a leader

    def test_ttls_pause_during_an_outage(self):
        self.check_ttls_pause(self.crash_group)

    def test_ttls_pause_during_an_outage_without_the_follower(self):
        def pause():
            self.servers.end_follower(terminate=True)
            self.crash_group()
            self.servers.migrate(2)
            time.sleep(1)  # TTLs run, but the journal cannot show it
            self.servers.follow()

        self.check_ttls_pause(pause)

    def test_restore_warns_while_the_controllers_were_unreachable(self):
        servers = self.servers
        log = pathlib.Path(servers.work, "follower.log")
        controllers = [server.process for server in servers.groups[0]]
        servers.follow()
        for process in controllers:
            freeze(process)
        wait_until(lambda: "cannot query the controllers" in log.read_text(), "the follower notices the outage")
        during_ms = int(now_ms())
        servers.catch_up()
        for process in controllers:
            process.send_signal(signal.SIGCONT)
        self.assertIn("could not reach the controllers", self.restore(f"--until={during_ms}")[0]["warning"])
        wait_until(lambda: "controllers" not in self.restore()[0].get("warning", ""), "a later point has no warning")

    def test_follower_fails_if_it_stops_before_the_last_write(self):
        self.servers.follow()
        self.servers.server(2).kill()
        self.db.put(KEYS[0], "after the last point")
        self.assertEqual(self.servers.end_follower(terminate=True), 1)
        self.assertIn("complete only up to", pathlib.Path(self.servers.work, "follower.log").read_text())

    def test_backup_under_load_is_a_prefix(self):
        done = threading.Event()

        def keep_writing():
            while not done.is_set():
                self.write(0)

        writer = threading.Thread(target=keep_writing)
        writer.start()
        try:
            names = [json.loads(self.servers.must("backup", self.servers.place, "--json"))["backup"] for _ in range(6)]
        finally:
            done.set()
            writer.join()
        for name in names:
            printed, _, _ = self.restore(f"--backup={name}")
            self.assertEqual(printed["earliest_unix_ms"], printed["latest_unix_ms"])


if __name__ == "__main__":
    unittest.main()
