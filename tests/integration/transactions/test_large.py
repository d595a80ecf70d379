"""Large transactions on real processes.

test_large.py BIN_DIR [unittest's arguments]
"""

import contextlib
import functools
import json
import os
import random
import signal
import subprocess
import sys
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import waiting
from cluster import Cluster
from processes import freeze, status_kib
from two_groups import TwoGroups

import shardkv
from shardkv import (
    if_absent,
    if_present,
    if_value,
    then_append,
    then_delete,
    then_incr,
    then_put,
)

BIN_DIR = os.path.abspath(sys.argv[1])
MIB = 1 << 20
TIMEOUT_S = 240
LEASE_S = 5  # of a large transaction, and the timeout of each FINISH


wait_until = functools.partial(waiting.wait_until, seconds=TIMEOUT_S, pause=0.005)


@contextlib.contextmanager
def repeating(*actions):
    """Repeats each action on a thread of its own. Yields a list of durations for each."""
    stop = threading.Event()
    durations = [[] for _ in actions]

    def repeat(action, times):
        while not stop.is_set():
            began = time.monotonic()
            action()
            times.append(time.monotonic() - began)

    with ThreadPoolExecutor(len(actions)) as pool:
        threads = [pool.submit(repeat, action, times) for action, times in zip(actions, durations)]
        try:
            yield durations
        finally:
            stop.set()
        for thread in threads:
            thread.result()


class Measured(TwoGroups):
    """Its data servers export metrics."""

    def __init__(self, shards):
        super().__init__(BIN_DIR, shards, metrics=True, replica_flags=["--memory=256MiB", "--watch-history-size=16MiB"])

    def migrate(self, shard):
        owner = int(json.loads(self.must("query", "--json"))["owners"][shard])
        self.must("move", str(shard), str(3 - owner))
        wait_until(lambda: self.ctl("wait", "--wait-timeout=10s").returncode == 0, "the shard has moved")

    def counter(self, name):
        """The sum over the groups, of the replica that has counted most."""
        most = {}
        for server in self.data_servers():
            with contextlib.suppress(OSError):
                most[server.group] = max(server.metric(f"{name}_total"), most.get(server.group, 0))
        return sum(most.values())

    def peak_rss_mib(self):
        return max(status_kib(server.process.pid, "VmHWM") for server in self.data_servers()) // 1024


class Base(unittest.TestCase):
    shards = 8

    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(Measured(cls.shards))
        cls.db = cls.enterClassContext(shardkv.connect(cls.cluster.controllers, timeout=TIMEOUT_S))

    def values(self, prefix):
        return [row.value for row in self.db.scan(prefix=prefix)]

    def failed_step(self, steps):
        with self.assertRaises((shardkv.ConditionFailed, shardkv.ChangeFailed)) as caught:
            self.db.txn(*steps)
        return caught.exception.step, caught.exception.code


class Semantics(Base):
    shards = 512

    def test_commits_in_all_shards_or_not_at_all(self):
        steps = [then_put(f"all/{i}", "1") for i in range(5000)]
        self.assertEqual(self.failed_step([*steps[:4321], if_present("all/7"), *steps[4321:]]), (4321, shardkv.Code.VERSION_MISMATCH))
        self.assertEqual(self.values("all/"), [])
        began = time.monotonic()
        version = self.db.txn(*steps, then_delete("all/0"), if_absent("all/1"))
        outlasted_lease = time.monotonic() - began >= LEASE_S
        self.assertEqual(self.values("all/"), [b"1"] * 4999)
        if version != 0 or not outlasted_lease:  # 0 means unknown: the servers finished the transaction for the client
            self.assertEqual(version, self.db.get("all/4999").version)

    def test_few_steps_in_more_than_256_shards(self):
        self.db.txn(*[then_put(f"wide/{i}", "1") for i in range(1000)])
        self.assertEqual(len(self.values("wide/")), 1000)

    def test_one_shard_reports_its_first_failed_step(self):
        steps = [if_absent(f"{{one}}{9999 - i}") for i in range(5000)]
        self.db.txn(then_put("{one}5000", "x"), then_put("{one}7000", "x"), then_put("{one}text", "x"))
        self.assertEqual(self.failed_step(steps), (2999, shardkv.Code.VERSION_MISMATCH))
        self.assertEqual(self.failed_step([then_incr("{one}text"), *steps]), (0, shardkv.Code.NOT_INTEGER))

    def test_steps_on_one_key_keep_their_order(self):
        self.db.put("count", "5", ttl=1000)
        steps = [step for i in range(2500) for step in (then_incr("count"), then_append("list", f"{i},"))]
        self.db.txn(*steps, if_value("count", "5"), if_absent("list"))
        self.assertEqual(self.db.get("count").value, b"2505")
        self.assertTrue(0 < self.db.ttl("count") <= 1000)
        self.assertEqual(self.db.get("list").value.decode(), "".join(f"{i}," for i in range(2500)))

    def test_largest_key_and_value(self):
        key, value = "k" * 4096, bytes(8 * MIB)
        self.db.txn(then_put(key, value))
        self.assertEqual(self.db.get(key).value, value)
        self.assertEqual(self.failed_step([then_put("big", value), then_append("big", "x")]), (1, shardkv.Code.TOO_LARGE))

    def test_shardctl(self):
        def txn(lines):
            return subprocess.run([f"{BIN_DIR}/shardctl", "txn", f"--timeout={TIMEOUT_S}s"], input="\n".join(lines), text=True,
                                  env=self.cluster.environment, capture_output=True, check=False)

        lines = [f"put ctl/{i} 1" for i in range(2000)]
        refused = txn([*lines, "if ctl/3 exists"])
        self.assertEqual(refused.returncode, 5, refused)
        self.assertIn("if ctl/3 exists", refused.stderr)
        self.assertEqual(txn(lines).returncode, 0)
        self.assertEqual(len(self.values("ctl/")), 2000)


class Quota(Base):
    def test_storage_quota(self):
        def steps(mib):
            return [then_put(f"{{quota}}{i}", bytes(MIB // 4)) for i in range(4 * mib)]

        def is_counted():
            usage = json.loads(self.cluster.must("quota", "list", "--json"))
            return usage["silent_groups"] == 0 and usage["quotas"][0]["counted_ms_ago"] is not None

        self.cluster.must("quota", "set", "--prefix={quota}", "--bytes=20MiB")
        wait_until(is_counted, "the quota is counted")
        with self.assertRaises(shardkv.NotDone) as caught:
            self.db.txn(*steps(24))
        self.assertEqual(caught.exception.code, shardkv.Code.DENIED)
        self.assertEqual(self.values("{quota}"), [])
        for _ in range(3):
            self.db.txn(*steps(9))
        self.db.txn(*[then_delete(f"{{quota}}{i}") for i in range(2000)])
        self.db.txn(*steps(19))


class Contention(Base):
    def test_large_and_small_transactions_all_commit(self):
        keys = [f"{{{i % 3}}}{i}" for i in range(3300)]
        rng = random.Random(1)

        def large():
            self.db.txn(*[then_incr(key) for key in rng.sample(keys, len(keys))])

        def small():
            source, destination = rng.sample(keys[:30], 2)
            self.db.txn(then_incr(source, -1), then_incr(destination))

        def audit():
            total = sum(int(row.value) for row in self.db.scan(prefix="{", consistent=True))
            self.assertEqual(total % len(keys), 0)

        with repeating(large, large, small, small, small, small, audit) as durations:
            wait_until(lambda: min(map(len, durations)) >= 3, "every client has made progress")
        total = sum(int(value) for value in self.values("{"))
        self.assertEqual(total, (len(durations[0]) + len(durations[1])) * len(keys))


WRITER = """
import sys, shardkv
with shardkv.connect(timeout=240) as db:
    db.txn(*[shardkv.then_append(f"{sys.argv[1]}{i:06}", b"x" * 100) for i in range(int(sys.argv[2]))])
"""


class Faults(Base):
    """A writer process appends to each key, so a step that runs twice shows."""

    COUNT = 50_000
    TAG, SHARD = "{d}", 4

    def start_writer(self, prefix):
        """Returns when it is preparing."""
        before = self.cluster.counter("txn_chunk_prepared")
        writer = subprocess.Popen([sys.executable, "-c", WRITER, prefix, str(self.COUNT)], env=self.cluster.environment)
        self.addCleanup(writer.wait)
        self.addCleanup(writer.kill)
        wait_until(lambda: self.cluster.counter("txn_chunk_prepared") > before + 8, "some chunks are prepared")
        return writer

    def await_commit(self, prefix):
        wait_until(lambda: self.db.get(f"{prefix}000000"), "the first key is written")

    def assert_whole(self, prefix):
        values = self.values(prefix)
        self.assertEqual((len(values), set(values)), (self.COUNT, {b"x" * 100}))

    def owner(self, shard):
        return int(json.loads(self.cluster.must("query", "--json"))["owners"][shard])

    def test_client_dies_while_preparing(self):
        self.start_writer("dead/").kill()
        self.assertEqual(self.values("dead/"), [])

    def test_client_dies_while_finishing(self):
        for prefix in ("{finishing}", "finishing/"):
            writer = self.start_writer(prefix)
            self.await_commit(prefix)
            writer.kill()
            self.assert_whole(prefix)

    def test_stalled_client_starts_again(self):
        writer = self.start_writer("stalled/")
        freeze(writer)
        self.assertEqual(list(self.db.scan(prefix="stalled/", consistent=True)), [])
        self.assertEqual(self.values("stalled/"), [])  # waits until the servers have canceled it
        writer.send_signal(signal.SIGCONT)
        self.assertEqual(writer.wait(), 0)
        self.assert_whole("stalled/")

    def test_client_that_waits_longer_than_its_lease_is_not_aborted(self):
        prefix = "waiting/"
        before = self.cluster.counter("txn_part_given_up")
        other = 3 - self.owner(0)  # the coordinator's group stays up
        writer = self.start_writer(prefix)
        group = [self.cluster.server(other, number).process for number in (1, 2, 3)]
        for process in group:
            freeze(process)
        time.sleep(8)
        for process in group:
            process.send_signal(signal.SIGCONT)
        self.assertEqual(writer.wait(), 0)
        self.assert_whole(prefix)
        self.assertEqual(self.cluster.counter("txn_part_given_up"), before)

    def test_failover_in_each_phase(self):
        prefix, group = f"{self.TAG}failover/", self.owner(self.SHARD)
        writer = self.start_writer(prefix)
        self.cluster.kill_leader(group)
        self.await_commit(prefix)
        self.cluster.kill_leader(group)
        self.assertEqual(writer.wait(), 0)
        self.assert_whole(prefix)

    def test_restart_and_migration_in_each_phase(self):
        prefix, shard, group = f"{self.TAG}moving/", self.SHARD, self.owner(self.SHARD)
        writer = self.start_writer(prefix)
        self.cluster.migrate(shard)
        self.await_commit(prefix)
        writer.kill()
        for number in (1, 2, 3):
            self.cluster.server(3 - group, number).kill()
        for number in (1, 2, 3):
            self.cluster.server(3 - group, number).start()
        self.cluster.migrate(shard)
        self.assert_whole(prefix)
        self.cluster.must("scrub")


class Scale(Base):
    shards = 1024

    def measure(self, name, steps):
        """Another client uses the same shards meanwhile."""
        with shardkv.connect(self.cluster.controllers, timeout=TIMEOUT_S) as other:
            def small():
                other.txn(then_incr("{big}other"), then_incr("elsewhere"))

            with repeating(lambda: other.put("{big}put", "x"), small) as durations:
                began = time.monotonic()
                self.db.txn(*steps)
                took_s = time.monotonic() - began
        print(f"\n{name}: {took_s:.1f} s, peak RSS {self.cluster.peak_rss_mib()} MiB")
        for what, times in zip(("put", "transaction"), map(sorted, durations)):
            print(f"  {len(times)} x {what}: median {times[len(times) // 2] * 1000:.0f} ms, "
                  f"99% {times[len(times) * 99 // 100] * 1000:.0f} ms, longest {times[-1] * 1000:.0f} ms")
            self.assertGreater(len(times), 5)

    def test_100000_keys(self):
        for prefix in ("{big}keys/", "keys/"):
            self.measure(f"100,000 keys as {prefix}N", [then_put(f"{prefix}{i}", "x" * 100) for i in range(100_000)])
            self.assertEqual(len(self.values(prefix)), 100_000)

    def test_256_mib(self):
        value = os.urandom(64 * 1024)
        for prefix in ("{big}bytes/", "bytes/"):
            self.measure(f"256 MiB as {prefix}N", [then_put(f"{prefix}{i}", value) for i in range(4096)])
            self.assertEqual(sum(row.value == value for row in self.db.scan(prefix=prefix)), 4096)
        self.assertLess(self.cluster.peak_rss_mib(), 320)

    def test_slow_watcher_loses_no_change(self):
        """It reads at most 16 MiB/s, and the transaction is six times as large as the change log."""
        value, count = bytes(256 * 1024), 384
        with ThreadPoolExecutor(1) as pool, self.db.watch(prefix="{watched}") as watch:
            writing = pool.submit(self.db.txn, *[then_put(f"{{watched}}{i:03}", value) for i in range(count)])
            for i, change in zip(range(count), watch):
                self.assertEqual(change.key, b"{watched}%03d" % i, change.kind)
                time.sleep(1 / 64)
            writing.result()

    def test_backup_follows_a_transaction_in_one_of_many_shards(self):
        output = Path(self.cluster.work, "follow.out")
        with Cluster(BIN_DIR, shards=256) as cluster, shardkv.connect(cluster.controllers, timeout=TIMEOUT_S) as db, output.open("w") as out:
            backup = Path(cluster.work, "backup")
            follower = subprocess.Popen([f"{BIN_DIR}/shardctl", "backup", backup, "--follow"], env=cluster.environment, stdout=out, stderr=out)
            try:
                wait_until((backup / "manifest").exists, "the first backup is complete")
                db.txn(*[then_put(f"{{followed}}{i}", os.urandom(64 * 1024)) for i in range(4096)])
                wait_until(lambda: "missing" in output.read_text() or
                           sum(path.stat().st_size for path in (backup / "journal").iterdir()) > 256 * MIB, "the journal is written")
                self.assertNotIn("missing", output.read_text())
            finally:
                follower.kill()
                follower.wait()


class FullDisk(unittest.TestCase):
    def test_transaction_that_could_not_finish_is_refused(self):
        """Its chunks fit on the disks, but not together with its rows."""
        with Cluster(BIN_DIR, disk_bytes=128 * MIB) as cluster, shardkv.connect(cluster.controllers, timeout=TIMEOUT_S) as db:
            with self.assertRaises(shardkv.NotDone) as caught:
                db.txn(*[then_put(f"{{full}}{i}", os.urandom(64 * 1024)) for i in range(80 * 16)])
            self.assertEqual(caught.exception.code, shardkv.Code.NO_SPACE)
            self.assertEqual(list(db.scan()), [])
            db.put("after", "1")
            self.assertTrue(all(server.is_running() for server in cluster.servers()))


if __name__ == "__main__":
    if "FullDisk" in sys.argv and "LARGE_TEST_INSIDE" not in os.environ:
        if subprocess.run(["unshare", "-rm", "true"], check=False).returncode != 0:
            print("SKIP: cannot create a mount namespace")
            sys.exit(77)
        os.execvpe("unshare", ["unshare", "-rm", sys.executable, *sys.argv], os.environ | {"LARGE_TEST_INSIDE": "1"})
    unittest.main(argv=[sys.argv[0], "-v", *sys.argv[2:]])
