"""Backups, exports and jobs read one cluster snapshot: under bank transfers, each of them finds the same total."""
from __future__ import annotations

import glob
import json
import os
import random
import re
import signal
import subprocess
import sys
import threading
from collections.abc import Iterable

from jobs import BIN, BUILD, SOURCE, Jobs, main, wait_until

# isort: split
from checks import keywords
from cluster import CLUSTER, Cluster
from processes import freeze

os.environ["SHARDKV_LIBRARY"] = os.path.join(BUILD, "lib", "libshardkv.so.0")
sys.path.insert(0, os.path.join(SOURCE, "client", "python"))
sys.dont_write_bytecode = True

import shardkv  # noqa: E402  (found through the path above)

ACCOUNTS = 200
BALANCE = 1000
PADDING = "x" * 4000  # the accounts do not fit into a pipe
# Copies each account's balance. While the file hold-PHASE exists, only the first task of that phase proceeds;
# the others wait after they have read their input.
BALANCES = """#!/bin/sh
cd "$SHARDKV_TEST_DIR"
rows=$(sed 's/x*,//')
if [ -e "hold-$1" ] && ! mkdir "first-$1" 2>/dev/null; then
    touch "waiting-$1"
    while [ -e "hold-$1" ]; do sleep 0.05; done
fi
[ -z "$rows" ] || echo "$rows"
"""


def account(number: int) -> str:
    return f"account/{number:03}"


def balance_of(value: str) -> int:
    return int(value.rpartition(",")[2])


class Bank(Jobs):
    """Group 1 has three replicas. Group 2 has one, so a restart loses its views."""

    shards = 32

    def setUp(self) -> None:
        super().setUp()
        [self.second] = self.cluster.new_group(2)
        self.second.metrics = self.cluster.new_address(2, 1)
        self.second.start()
        self.cluster.join(2, seconds=60)
        self.db = self.enterContext(shardkv.connect(self.cluster.controllers, cluster=CLUSTER, timeout=30))
        self.db.txn(*(shardkv.then_put(account(i), f"{PADDING},{BALANCE}") for i in range(ACCOUNTS)))
        with open(self.path("balances.sh"), "w", encoding="ascii") as file:
            file.write(BALANCES)
        os.chmod(self.path("balances.sh"), 0o755)
        self.transfers = 0

    # ---- the cluster ----

    def restart_group_2(self) -> None:
        self.second.stop()  # not with SIGKILL: replaying the log could restore its views
        self.second.start()

    def views_of_group_2(self) -> int:
        return int(re.findall(r"^shardkv_rocksdb_views\S* (\d+)", self.second.scrape(timeout=20), re.MULTILINE)[0])

    def wait_for_unpin(self) -> None:
        wait_until(lambda: self.views_of_group_2() == 0, "group 2 has released its views")

    def ctl(self, *arguments: str) -> str:
        done = self.cluster.ctl(*arguments)
        self.assertEqual(done.returncode, 0, done.stderr)
        return done.stdout

    # ---- transfers ----

    def transfer(self, draw: random.Random) -> None:
        keys = [account(number) for number in draw.sample(range(ACCOUNTS), 2)]
        amount = draw.randint(1, 100)
        try:
            steps = []
            for key, row, change in zip(keys, self.db.get_many(keys), (-amount, amount)):
                steps += [shardkv.if_version(key, row.version), shardkv.then_put(key, f"{PADDING},{balance_of(str(row)) + change}")]
            self.db.txn(*steps)
            self.transfers += 1
        except (shardkv.NotDone, shardkv.Unknown):
            pass  # either way the total stays the same

    def start_transfers(self) -> None:
        stop = threading.Event()

        def run(seed: int) -> None:
            draw = random.Random(seed)
            while not stop.is_set():
                self.transfer(draw)

        for seed in range(3):
            thread = threading.Thread(target=run, args=(seed,))
            thread.start()
            self.addCleanup(thread.join)
        self.addCleanup(stop.set)
        self.wait_for_transfers()

    def wait_for_transfers(self) -> None:
        wanted = self.transfers + 50
        wait_until(lambda: self.transfers >= wanted, "transfers make progress")

    # ---- readers ----

    def spawn(self, *arguments: str) -> subprocess.Popen[str]:
        process = subprocess.Popen([os.path.join(BIN, "shardctl"), *arguments], env=self.environment, stdin=subprocess.DEVNULL,
                                   stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
        self.started.append(process)
        return process

    def finish(self, process: subprocess.Popen[str], code: int = 0) -> tuple[str, str]:
        out, errors = process.communicate(timeout=100)
        self.assertEqual(process.returncode, code, errors)
        return out, errors

    def paused_backup(self, *more: str) -> subprocess.Popen[str]:
        """Stopped with SIGSTOP about halfway, when some shards are saved and confirmed."""
        process = self.spawn("backup", self.path("backup"), "--rate=300kB/s", *more)
        wait_until(lambda: len(glob.glob(self.path("backup", "shard-*"))) >= 14, "the backup is in progress")
        freeze(process)
        self.assertFalse(os.path.exists(self.path("backup", "manifest")))
        return process

    def stalled_export(self, *more: str) -> subprocess.Popen[str]:
        """It has printed rows, and waits for its pipe. Its first byte, a brace, is consumed."""
        process = self.spawn("export", *more)
        self.assertEqual(os.read(process.stdout.fileno(), 1), b"{")
        return process

    def submit_job(self) -> str:
        return self.job("run", "./balances.sh", "--input=key:account/", "--output=out", "--parts=4", "--no-speculative", "--no-wait").strip()

    # ---- results ----

    def check_total(self, balances: Iterable[int]) -> None:
        balances = list(balances)
        self.assertEqual((len(balances), sum(balances)), (ACCOUNTS, ACCOUNTS * BALANCE))

    def check_export(self, text: str) -> None:
        self.check_total(balance_of(row["value"]) for row in map(json.loads, text.splitlines()) if row["key"].startswith("account/"))

    def check_backups(self, count: int) -> None:
        backups = json.loads(self.ctl("backup", "ls", self.path("backup"), "--json"))["backups"]
        self.assertEqual(len(backups), count)
        with Cluster(BIN) as other:
            for backup in backups:
                restored = other.ctl("restore", self.path("backup"), "--overwrite", "--prefix=account/", f"--backup={backup['backup']}")
                self.assertEqual(restored.returncode, 0, restored.stderr)
                self.check_export(other.ctl("export").stdout)
        self.assertEqual([backup["consistent"] for backup in backups], [True] * count)

    def check_job(self, job: str) -> None:
        def outcome() -> str:
            return str(json.loads(self.job("status", job, "--json"))["state"])

        wait_until(lambda: outcome() in ("done", "failed"), "the job has ended", seconds=100)
        self.assertEqual(outcome(), "done", self.job("logs", job))
        self.check_total(int(balance) for balance in self.output().values())

    # ---- tests ----

    def test_SnapshotSurvivesMigrationAndFailover(self) -> None:
        self.start_transfers()
        job = self.submit_job()
        backup = self.paused_backup()
        exports = [self.stalled_export(), self.stalled_export("--prefix=account/")]
        self.wait_for_transfers()
        self.ctl("leave", "2", "--wait")
        self.cluster.kill(self.cluster.leader())
        self.wait_for_transfers()
        backup.send_signal(signal.SIGCONT)
        self.worker(2)
        for export in exports:
            out, errors = self.finish(export)
            self.check_export("{" + out)
            self.assertNotIn("warning", errors)
        self.assertNotIn("starting over", self.finish(backup)[1])
        self.check_job(job)
        self.assertEqual(self.job("logs", job), "")
        self.check_backups(1)

    def test_SnapshotsUnderTransfers(self) -> None:
        self.start_transfers()
        for _ in range(3):  # one full backup, and two incremental ones
            self.ctl("backup", self.path("backup"))
            self.check_export(self.ctl("export"))
            self.check_export(self.ctl("export", "--confirm=never"))
            self.ctl("export", "--output", self.path("rows"))
            with open(self.path("rows"), encoding="ascii") as file:
                self.check_export(file.read())
        self.wait_for_unpin()
        self.check_backups(3)

    def test_LostSnapshotOfBackupAndExport(self) -> None:
        self.start_transfers()
        backup = self.paused_backup()
        export = self.stalled_export()
        self.restart_group_2()
        self.wait_for_transfers()
        backup.send_signal(signal.SIGCONT)
        self.assertRegex(self.finish(export, 1)[1], keywords("already printed", "changed"))
        self.assertIn("starting over", self.finish(backup)[1])
        self.wait_for_unpin()
        self.check_backups(1)

    def test_LostSnapshotKeepsUnchangedShards(self) -> None:
        """The group with the views has left and is shut down. The readers complete from a new snapshot,
        long before their timeout."""
        backup = self.paused_backup("--timeout=10m")
        written = {path: os.stat(path).st_mtime_ns for path in glob.glob(self.path("backup", "shard-*"))}
        export = self.stalled_export("--timeout=10m")
        self.ctl("leave", "2", "--wait")
        self.second.stop()
        self.check_export("{" + self.finish(export)[0])
        draw = random.Random(1)
        for _ in range(8):
            self.transfer(draw)
        backup.send_signal(signal.SIGCONT)
        self.assertIn("starting over", self.finish(backup)[1])
        self.assertTrue([path for path, time in written.items() if os.stat(path).st_mtime_ns == time], "no file was kept")
        self.check_backups(1)

    def lose_snapshot_during(self, phase: str) -> None:
        """With the first snapshot, one task of the phase is done and one is running. Their results must not be used."""
        self.start_transfers()
        hold = self.path("files", f"hold-{phase}")
        open(hold, "x", encoding="ascii").close()
        worker = self.worker()
        job = self.submit_job()
        wait_until(lambda: os.path.exists(self.path("files", f"waiting-{phase}")), f"the second {phase} task has begun")
        self.restart_group_2()
        self.wait_for_transfers()
        if phase == "reduce":  # the output of the map tasks goes with their worker, so they run again
            worker.terminate()
            worker.wait()
        self.worker(SHARDKV_TEST_DIR=self.cluster.work)  # it does not see the file that holds tasks back

        def has_new_snapshot() -> bool:
            row = self.cluster.ctl("get", f"{{mapreduce}}moment/{job}/snapshot").stdout
            return not row or json.loads(row)["restarts"] > 0 and "id" in json.loads(row)  # no row: the job has ended

        wait_until(has_new_snapshot, "the job has started over")
        os.remove(hold)
        self.check_job(job)
        self.assertRegex(self.job("logs", job), keywords("snapshot", "lost"))
        self.wait_for_unpin()

    def test_LostSnapshotDuringMap(self) -> None:
        self.lose_snapshot_during("map")

    def test_LostSnapshotDuringReduce(self) -> None:
        self.lose_snapshot_during("reduce")

    def test_InterruptedReadersUnpin(self) -> None:
        self.wait_for_unpin()
        self.addCleanup(signal.signal, signal.SIGINT, signal.signal(signal.SIGINT, signal.default_int_handler))  # not inherited as ignored
        for start, number in ((self.paused_backup, signal.SIGINT), (self.stalled_export, signal.SIGTERM)):
            process = start()
            wait_until(lambda: self.views_of_group_2() > 0, "the snapshot is pinned")
            process.send_signal(number)
            process.send_signal(signal.SIGCONT)
            self.assertEqual(process.wait(timeout=60), -number)
            self.wait_for_unpin()
        export = self.stalled_export()
        export.stdout.close()
        self.assertEqual(export.wait(timeout=60), -signal.SIGPIPE)
        self.wait_for_unpin()
        self.started.remove(export)
        export.stderr.close()
        job = self.submit_job()
        wait_until(lambda: self.views_of_group_2() > 0, "the job's snapshot is pinned")
        self.job("cancel", job)
        self.wait_for_unpin()
        self.ctl("backup", self.path("backup"))  # replaces what the interrupted one left
        self.check_backups(1)


if __name__ == "__main__":
    main()
