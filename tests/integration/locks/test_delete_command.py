"""shardctl delete with a prefix or a range. Usage: test_delete_command.py BIN_DIR [unittest's arguments]"""
from __future__ import annotations

import json
import sys

from fixture import ClusterTest, run_tests, wait_until

KEYS = ["a", "a/", "a/1", "a/2", "a0", "b", "true"]


class Delete(ClusterTest):
    def setUp(self) -> None:
        self.ctl("delete", "--prefix=", "--unbounded", "--internal")
        self.load(KEYS)

    def missing(self) -> list[str]:
        return sorted(set(KEYS) - set(self.ctl("ls").split()))

    def test_each_form_deletes_exactly_its_keys(self) -> None:
        for arguments, deleted in (
            ("--prefix a/", "a/ a/1 a/2"),
            ("a/ --prefix", "a/ a/1 a/2"),
            ("--prefix=true", "true"),
            ("--hex --prefix 6130", "a0"),
            ("--from a/1 --to b", "a/1 a/2 a0"),
            ("--start a/1 --end b", "a/1 a/2 a0"),
            ("--from b --to b", ""),
            ("--prefix a/ --to a/2", "a/ a/1"),
            ("--from b --unbounded", "b true"),
            ("--to a/ --unbounded", "a"),
        ):
            with self.subTest(arguments):
                self.load(KEYS)
                report = json.loads(self.ctl("delete", "--json", *arguments.split()))
                self.assertEqual(report, {"outcome": "done", "deleted": len(deleted.split()), "unknown": 0, "skipped": 0})
                self.assertEqual(self.missing(), deleted.split())

    def test_scans_take_the_same_bounds(self) -> None:
        for arguments, output in (
            ("ls --start a/1 --end b", "a/1 a/2 a0"),
            ("ls a/ --start a/1 --reverse", "a/2 a/1"),
            ("count --hex --end 6130", "4"),
            ("get --start a0 --end= --keys-only --reverse", "true b a0"),
            ("get --from-key a/2 --end b --keys-only", "a/2 a0"),
        ):
            with self.subTest(arguments):
                self.assertEqual(self.ctl(*arguments.split()).split(), output.split())
        for word, arguments in (
            ("sorts after", "ls --start b --end a --reverse"),
            ("hexadecimal", "count --hex --start zz"),
            ("no KEY", "get a b --end c"),
            ("mutually exclusive", "get --from-key a --start b"),
        ):
            with self.subTest(arguments):
                self.finish(self.start(*arguments.split()), 2, word)

    def test_a_dry_run_only_counts(self) -> None:
        self.assertEqual(self.ctl("delete", "--prefix", "a", "--dry-run"), "would delete 5 keys\n")
        report = json.loads(self.ctl("delete", "--prefix", "a", "--dry-run", "--json"))
        self.assertEqual((report["deleted"], report["would_delete"]), (0, 5))
        self.assertEqual(self.missing(), [])

    def test_mistakes_delete_nothing(self) -> None:
        for word, *arguments in (
            ("--unbounded", "--prefix", ""),
            ("--unbounded", "--prefix="),
            ("--unbounded", "--prefix", "a", "--to="),
            ("--end", "--from=a"),
            ("--start", "--to=b"),
            ("more than once", "--start=a", "--from=a0", "--end=b"),
            ("more than once", "--from=a", "--from=a0", "--end=b"),
            ("sorts after", "--from=b", "--to=a"),
            ("more than once", "--prefix=a", "--prefix=b"),
            ("hexadecimal", "--hex", "--prefix", "zz"),
            ("4096", "--prefix", "a" * 4097),
            ("require", "a", "--dry-run"),
            ("usage", "--unbounded"),
            ("usage", "--prefix", "--unbounded"),
            ("usage", "--prefix", "a", "b"),
            ("usage", "a", "--to=b"),
            ("usage", "a", "--prefix=true"),
        ):
            with self.subTest(arguments):
                self.finish(self.start("delete", *arguments), 2, word)
        self.finish(self.start("delete", "--prefix", "a*"), 2, "not a pattern")
        self.assertEqual(self.missing(), [])

    def test_mapreduce_keys_stay_unless_asked_for(self) -> None:
        for key in "{mapreduce}job/20250101-120000-abcde", "{mapreduce:20250101-120000-abcde}0", "{other}":
            self.ctl("put", key, "v")
        self.assertEqual(self.finish(self.start("delete", "--prefix", "{"), 0, "skipped 2"), "deleted 1 key\n")
        self.assertEqual(self.ctl("delete", "--prefix", "{mapreduce}"), "deleted 1 key\n")
        self.assertEqual(self.ctl("delete", "--prefix", "{", "--internal"), "deleted 1 key\n")

    def test_an_interrupted_deletion_reports_its_count(self) -> None:
        count = 100_000
        self.load(f"many/{i:06}" for i in range(count))
        self.ctl("quota", "set", "--prefix=many/", "--ops=2000")
        deletion = self.start("delete", "--prefix", "many/", "--json", "--timeout=60s")
        wait_until(lambda: self.cluster.ctl("get", "many/000000").returncode == 4, "the deletion has begun")
        deletion.terminate()
        self.ctl("quota", "remove", "--prefix=many/")
        report = json.loads(deletion.stdout.readline())
        self.assertEqual(report["outcome"], "unknown" if report["unknown"] else "partial")
        self.finish(deletion, 3 if report["unknown"] else 1, "interrupted", f"deleting {report['deleted']} keys")
        rest = json.loads(self.ctl("delete", "--prefix", "many/", "--json"))["deleted"]
        self.assertIn(count - report["deleted"] - rest, range(report["unknown"] + 1))


if __name__ == "__main__":
    run_tests(sys.argv[2:])
