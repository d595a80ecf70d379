"""Checks that `shardctl load` keeps its guarantees when it sorts and ingests.

    test_load_ingest.py BIN_DIR [unittest's arguments]
"""
from __future__ import annotations

import json
import math
import random
import signal
import subprocess
import sys
import time
import unittest
from pathlib import Path
from typing import Any

from cluster import CLUSTER, Cluster, wait_until
from processes import freeze

import shardkv

Rows = list[dict[str, Any]]
FORCED = ("--ingest=always", "--sort-buffer=64KiB")
LARGE = 300_000  # rows; enough for --ingest=auto


def text_of(rows: Rows) -> str:
    return "".join(json.dumps(row) + "\n" for row in rows)


class Fixture(unittest.TestCase):
    shards = 4

    @classmethod
    def setUpClass(cls) -> None:
        cls.cluster = cls.enterClassContext(Cluster(sys.argv[1], shards=cls.shards))
        cls.db = cls.enterClassContext(shardkv.connect(cls.cluster.controllers, cluster=CLUSTER, timeout=60))

    def setUp(self) -> None:
        self.prefix = self._testMethodName + "/"
        self.temporary = Path(self.cluster.work, self._testMethodName)
        self.temporary.mkdir()

    def rows(self, count: int, copies: int = 1) -> Rows:
        numbers = list(range(count)) * copies
        random.Random(1).shuffle(numbers)
        return [{"key": f"{self.prefix}{number}", "value": str(line)} for line, number in enumerate(numbers, 1)]

    def start(self, rows: Rows | None, *flags: str, wrapper: tuple[str, ...] = ()) -> subprocess.Popen[str]:
        """Without rows, the load reads a pipe."""
        path = Path(self.cluster.work, "rows.jsonl")
        path.write_text(text_of(rows or []))
        process = self.enterContext(subprocess.Popen(
            [*wrapper, f"{sys.argv[1]}/shardctl", "load", "--json", *flags, path if rows else "-"], text=True,
            env=self.cluster.environment | {"TMPDIR": str(self.temporary)},
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE))
        self.addCleanup(process.kill)
        return process

    def finish(self, process: subprocess.Popen[str], code: int = 0, says: str = "^") -> dict[str, Any]:
        out, err = process.communicate(timeout=120)
        self.assertEqual(process.returncode, code, err)
        self.assertRegex(err, says)
        self.assertEqual(list(self.temporary.iterdir()), [])
        return json.loads(out)

    def ctl(self, *arguments: str) -> Any:
        result = self.cluster.ctl(*arguments, "--json")
        self.assertEqual(result.returncode, 0, result.stderr)
        return json.loads(result.stdout)

    def stored(self) -> dict[str, str]:
        return {row.key.decode(): str(row) for row in self.db.scan(prefix=self.prefix)}

    def check_stored(self, rows: Rows) -> None:
        self.assertTrue(self.stored() == {row["key"]: row["value"] for row in rows})

    def check_report_and_resume(self, report: dict[str, Any], rows: Rows) -> None:
        stored = self.stored()
        self.assertTrue(0 <= len(stored) - report["done"] <= report["unknown"], (len(stored), report))
        self.assertTrue(stored.items() <= {(row["key"], row["value"]) for row in rows})
        self.finish(self.start(rows, f"--from-line={report['resume_line']}"))
        self.check_stored(rows)


class Basics(Fixture):
    def test_automatic(self) -> None:
        rows = self.rows(LARGE)
        self.assertGreater(self.finish(self.start(rows))["ingested"], 0)
        self.assertEqual(self.db.count(prefix=self.prefix), LARGE)
        # The keys exist now, so a second load writes in input order. Puts that are in flight together have no order.
        self.finish(self.start([*rows[:5000], {}, *rows], "--sort-buffer=64KiB", "--outstanding=64"), code=1)
        self.check_input_order(rows[:5000])

    def check_input_order(self, rows: Rows) -> None:
        versions = [row.version for row in self.db.get_many(row["key"] for row in rows)]
        self.assertGreater(sum(versions[-1000:]) - sum(versions[:1000]), 1000 * 500)

    def test_duplicates_ttls_and_large_values(self) -> None:
        rows = self.rows(2000, copies=3)
        for row in rows[::7]:
            row["ttl_seconds"] = 3600
        for row in rows[::500]:
            row["value"] *= 20_000
        report = self.finish(self.start(rows, *FORCED))
        self.assertEqual(report["done"], len(rows))
        self.assertGreater(report["ingested"], 0)
        self.check_stored(rows)
        self.assertTrue({row.key.decode(): row.ttl != math.inf for row in self.db.scan(prefix=self.prefix)}
                        == {row["key"]: "ttl_seconds" in row for row in rows})

    def test_one_key_spans_batches(self) -> None:
        rows = [{"key": self.prefix, "value": letter * 6_000_000} for letter in "abcd"]
        self.assertEqual(self.finish(self.start(rows, *FORCED))["done"], 4)
        self.check_stored(rows)

    def test_existing_and_deleted_keys(self) -> None:
        rows = self.rows(1000, copies=3)
        key = rows[0]["key"]
        version = self.db.put(key, "old", ttl=3600)
        for deleted in (False, False, True):
            if deleted:
                self.db.delete_prefix(self.prefix)
            self.assertEqual(self.finish(self.start(rows, *FORCED))["done"], len(rows))
            self.check_stored(rows)
            row = self.db.get(key, with_ttl=True)
            self.assertGreater(row.version, version)
            self.assertEqual(row.ttl, math.inf)
            version = row.version

    def test_invalid_row(self) -> None:
        rows = self.rows(4000)
        broken = [*rows[:3000], {}, *rows[3000:]]
        self.assertEqual(self.finish(self.start(broken, *FORCED), code=1)["resume_line"], 3001)
        self.check_stored(rows[:3000])
        self.assertEqual(self.finish(self.start(broken, *FORCED, "--keep-going"), code=1)["not_done"], 1)
        self.check_stored(rows)

    def test_temporary_file_cannot_grow(self) -> None:
        rows = self.rows(3000, copies=2)
        for wrapper in (("prlimit", "--fsize=150000"), ("env", f"TMPDIR={self.temporary}/missing")):
            report = self.finish(self.start(rows, *FORCED, wrapper=wrapper), says="set TMPDIR")
            self.assertEqual(report["done"], len(rows))
            self.check_stored(rows)
            self.db.delete_prefix(self.prefix)

    def start_sorting(self, rows: Rows) -> tuple[subprocess.Popen[str], Path]:
        """Returns a load that waits for more input, and its temporary file."""
        process = self.start(None, *FORCED)
        process.stdin.write(text_of(rows))  # much more than a pipe and the sort buffer hold
        process.stdin.flush()
        return process, next(path for path in Path(f"/proc/{process.pid}/fd").iterdir() if "shardctl-load" in str(path.resolve()))

    def test_interrupt_while_sorting(self) -> None:
        rows = self.rows(10_000)
        process, file = self.start_sorting(rows)
        self.assertEqual((file.stat().st_mode & 0o777, file.stat().st_nlink), (0o600, 0))
        process.send_signal(signal.SIGINT)
        self.check_report_and_resume(self.finish(process, code=1, says="interrupted"), rows)

    def test_corrupt_temporary_file(self) -> None:
        rows = self.rows(10_000)
        process, file = self.start_sorting(rows)
        with file.open("r+b") as content:
            content.seek(content.read().index(self.prefix.encode(), 5000) + len(self.prefix))
            content.write(b"!")
        self.check_report_and_resume(self.finish(process, code=1, says="temporary file.*corrupt"), rows)


class Watched(Fixture):
    def test_every_row_is_delivered(self) -> None:
        rows = self.rows(500, copies=3)
        with self.db.watch(prefix=self.prefix) as watch:
            self.assertEqual(self.finish(self.start(rows, *FORCED))["ingested"], 0)
            changes = [watch.next(60) for _ in rows]
        seen = [{"key": change.key.decode(), "value": change.value.decode()} for change in changes]
        self.assertTrue(sorted(seen, key=lambda row: row["key"]) == sorted(rows, key=lambda row: row["key"]))


class Quotas(Fixture):
    def test_full_quota_refuses_its_rows(self) -> None:
        full = self.prefix + "full/"
        rows = [{"key": f"{full}{number}", "value": "v" * 1000} for number in range(100)]
        self.assertEqual(self.finish(self.start(rows, *FORCED))["ingested"], len(rows))
        self.ctl("quota", "set", f"--prefix={full}", "--bytes=50KiB")
        wait_until(lambda: "quota" in self.cluster.ctl("cas", rows[0]["key"], "0", "v" * 1001).stderr,
                   "the ingested rows count toward the quota")
        allowed = self.rows(1000)
        report = self.finish(self.start([*allowed, {"key": full + "new", "value": "v"}], *FORCED), code=1)
        self.assertEqual((report["ingested"], report["resume_line"]), (0, len(allowed) + 1))
        self.check_stored(rows + allowed)


class Backups(Fixture):
    def test_incremental_backup_and_journal_have_every_row(self) -> None:
        rows = sorted(self.rows(3000), key=lambda row: row["key"])
        backup = f"{self.cluster.work}/backup"

        def await_journal() -> None:
            now_ms = time.time() * 1000
            wait_until(lambda: any(span["to_unix_ms"] > now_ms for span in self.ctl("backup", "ls", backup)["journal"]),
                       "the journal reaches the present")

        for part in (rows[:1000], rows[1000:2000]):
            self.assertEqual(self.finish(self.start(part, *FORCED))["ingested"], len(part))
            self.ctl("backup", backup)
        journal = self.enterContext(subprocess.Popen([f"{sys.argv[1]}/shardctl", "backup", backup, "--follow"],
                                                     env=self.cluster.environment))
        self.addCleanup(journal.kill)
        await_journal()
        self.assertEqual(self.finish(self.start(rows[2000:], *FORCED))["ingested"], 0)
        await_journal()
        journal.terminate()
        journal.wait(120)
        self.db.delete_prefix(self.prefix)
        self.assertEqual(self.ctl("restore", backup)["put"], len(rows))
        self.check_stored(rows)


class Faults(Fixture):
    shards = 128

    def pause_while_ingesting(self, rows: Rows, *flags: str) -> subprocess.Popen[str]:
        process = self.start(rows, "--ingest=always", *flags)

        def advance() -> bool:
            process.send_signal(signal.SIGCONT)
            time.sleep(0.01)
            freeze(process)
            return any(self.db.get_many(row["key"] for row in rows[:500]))

        wait_until(advance, "the first rows are stored")
        return process

    def test_failover(self) -> None:
        rows = self.rows(20_000, copies=2)
        process = self.pause_while_ingesting(rows)
        leader = self.cluster.leader()
        process.send_signal(signal.SIGCONT)
        self.cluster.kill(leader)
        self.assertEqual(self.finish(process)["done"], len(rows))
        self.cluster.start_replica(leader)
        self.check_stored(rows)

    def test_interrupt(self) -> None:
        rows = self.rows(40_000)
        process = self.pause_while_ingesting(rows)
        process.send_signal(signal.SIGINT)
        process.send_signal(signal.SIGCONT)
        self.check_report_and_resume(self.finish(process, code=1), rows)

    def test_lost_answers(self) -> None:
        # Four batches in one shard. A shard's first batch is not sent at all unless the group reports the shard's version.
        rows = [{"key": row["key"] + "{tag}", "value": row["value"].zfill(1000)} for row in self.rows(40_000)]
        process = self.pause_while_ingesting(rows, "--timeout=4s", "--outstanding=8")
        with self.cluster.stopped_group():
            process.send_signal(signal.SIGCONT)
            report = self.finish(process, code=3)
        self.assertGreater(report["unknown"], 100)  # whole batches, not only the puts
        self.check_report_and_resume(report, rows)

    def test_migration(self) -> None:
        address = self.cluster.start_group(2)[0].address
        rows = self.rows(20_000, copies=2)
        process = self.pause_while_ingesting(rows)
        wait_until(lambda: self.cluster.ctl("join", f"2={address}").returncode == 0, "the group joins")
        process.send_signal(signal.SIGCONT)
        self.assertEqual(self.finish(process)["done"], len(rows))
        self.check_stored(rows)


if __name__ == "__main__":
    unittest.main(argv=[sys.argv[0], *sys.argv[2:]])
