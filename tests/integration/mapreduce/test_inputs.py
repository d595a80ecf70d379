"""Jobs with files and programs as users have them, and the keys that jobs leave behind."""
from __future__ import annotations

import bz2
import gzip
import json
import lzma
import os
import shutil
import subprocess
from pathlib import Path

from jobs import BIN, Jobs, main, wait_until

TEXT = "Hello\u2026 \u201cHello,\u201d hello\u2014caf\u00e9\u00a0cafe\u0301\u3000Hel\u00adlo \u2764\ufe0f it\u2019s it's\r\nहिन्दी।\n"
WORDS = {"Hello": 3, "hello": 1, "café": 2, "it": 2, "s": 2, "हिन्दी": 1}


class Inputs(Jobs):
    shards = 2

    def write(self, name: str, data: bytes) -> str:
        Path(self.path(name)).write_bytes(data)
        return self.path(name)

    def run_on(self, program: str, source: str, *flags: str, code: int = 0) -> str:
        """Returns standard error."""
        shutil.rmtree(self.path("out"), ignore_errors=True)
        process = self.start("run", program, "--input", source, "--output=out", "--parts=1", "--attempts=1", *flags)
        errors = process.communicate(timeout=100)[1]
        self.assertEqual(process.returncode, code, errors)
        return errors

    def lines(self, *arguments: str) -> list[str]:
        result = self.cluster.ctl(*arguments)
        self.assertEqual(result.returncode, 0, result.stderr)
        return result.stdout.splitlines()

    def test_EncodedFiles(self) -> None:
        self.worker(slots=2)
        text = (TEXT * 1000).rstrip()
        files = [text.encode(encoding) for encoding in ("utf-8-sig", "utf-16", "utf-16-be", "utf-32")]
        files += [gzip.compress(files[1]), bz2.compress(files[0]), lzma.compress(files[0])]
        for number, data in enumerate(files):
            self.write(f"book{number}", data)
        for flag in ("--split-size=64KiB", "--whole-files"):
            self.assertNotIn("warning", self.run_on("wc", "book*", flag))
            self.assertEqual(self.output(), {word: str(count * 1000 * len(files)) for word, count in WORDS.items()})

        self.assertIn("truncated", self.run_on("wc", self.write("cut", files[4][:-4]), code=1))
        for kind, cause in (("zip", "zip archive"), ("gztar", "tar archive")):
            self.assertIn(cause, self.run_on("wc", shutil.make_archive(self.path("archive"), kind, self.cluster.work, "book0"), code=2))
        for data in (b"\x93caf\xe9\x94 caf\xe9", b"some text " * 100 + b"\0"):
            job = self.run_on("wc", self.write("legacy", data), code=1).split()[1]
            self.assertIn("not UTF-8 text", self.job("logs", job))
            self.assertFalse(Path(self.path("out")).exists())

        cat = self.write("cat", b"#!/bin/sh\nexec cat\n")  # needs no execute permission
        self.write("rows.gz", gzip.compress(b"a\t1\n"))
        self.write("rows.bom", b"\xef\xbb\xbfb\t2\n")
        self.write("rows.nul", b"c\0\t3\n")
        self.run_on(cat, "rows.*")
        self.assertEqual(self.output(), {"a": "1", "b": "2", "c\0": "3"})
        self.run_on(cat, "rows.gz", "--whole-files", "--format=json")
        self.assertIn('"value_base64":"H4sI', Path(self.path("out/part-00000")).read_text())

    def test_FileThatOnlyWorkersCanRead(self) -> None:
        source = Path(self.write("book", gzip.compress(b"word word")))
        source.chmod(0)
        unprivileged = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"] if os.geteuid() == 0 else []
        subprocess.run([*unprivileged, f"{self.cluster.bin_dir}/shardctl", "job", "run", "wc", f"--input={source}",
                        f"--output={self.path('out')}", "--no-wait"], env=self.cluster.environment, check=True, timeout=100)
        source.chmod(0o600)
        self.worker()
        wait_until(Path(self.path("out")).exists, "the job has finished")
        self.assertEqual(self.output(), {"word": "2"})

    def test_ProgramsThatCannotStart(self) -> None:
        self.worker()
        source = self.write("input", b"a\n")
        binary = Path("/bin/cat").read_bytes()
        foreign = binary[:18] + b"\x4b\x00" + binary[20:]  # e_machine: VAX
        for program, cause in (
            (b"", "empty"),
            (b"cat\n", "no interpreter"),
            (b"\n#!/bin/sh\ncat\n", "first line"),
            (b"\xef\xbb\xbf#!/bin/sh\ncat\n", "byte order mark"),
            (b"#!/bin/sh\r\ncat\r\n", "CRLF"),
            (b"#!/bin/sh -e\r\ncat\r\n", "CRLF"),
            (b"#!/usr/bin/env sh\r\ncat\r\n", "CRLF"),
            (b"#!/usr/bin/env sh -e\ncat\n", "env -S"),
            (b"#!/no/such/shell\n", "/no/such/shell.*not installed"),
            (b"#!/usr/bin/env no-such-shell\n", "no-such-shell.*PATH"),
            (f"#!{source}\n".encode(), "not executable"),
            (b"\xcf\xfa\xed\xfe" + bytes(100), "build it for Linux"),
            (foreign, "another architecture"),
            (binary.replace(b"ld-linux", b"ld-other"), "dynamic loader"),
            (binary.replace(b"libc.so", b"libq.so"), "shared library"),
        ):
            with self.subTest(program=program[:30]):
                self.assertRegex(self.run_on(self.write("program", program), source, code=1), cause)
        self.assertIn("another architecture", self.run_on(self.write("program.so", foreign), source, code=1))

    def test_InternalKeys(self) -> None:
        keys = ["a", "{mapreduce-notes}", "{mapreduce}job/mine", "~y", "~z"]
        for key in keys:
            self.lines("put", key, "word")
        self.job("run", "wc", "--input=key:a", "--output=key:out/", "--no-wait")
        everything = self.lines("ls", "--internal")
        self.assertGreater(len(everything), len(keys))
        self.assertEqual(self.lines("ls", "{mapreduce"), everything[1:-2])
        self.assertEqual(self.lines("count"), ["5"])
        self.assertEqual(self.lines("count", "--internal"), [str(len(everything))])
        for command in (["ls"], ["scan"], ["ls", "--consistent"], ["get", "--from-key", "--keys-only", "a"]):
            self.assertEqual(self.lines(*command), keys)
            self.assertEqual(self.lines(*command, "--limit=4"), keys[:4])
            self.assertEqual(self.lines(*command, "--limit=4", "--reverse"), keys[:0:-1])
        for flags, expected in (([], keys), (["--per-shard"], keys), (["--per-shard", "--confirm=never"], keys),
                                (["--internal"], everything), (["--prefix={mapreduce"], everything[1:-2])):
            self.assertEqual(sorted(json.loads(line)["key"] for line in self.lines("export", *flags)), expected)

        self.lines("backup", self.path("backup"))
        with type(self.cluster)(BIN, shards=self.shards) as copy:
            self.assertEqual(copy.ctl("restore", self.path("backup")).returncode, 0)
            self.assertEqual(copy.ctl("ls", "--internal").stdout.splitlines(), everything)

        self.worker()
        wait_until(lambda: bool(self.lines("ls", "{mapreduce}ended/")), "the job has ended")
        self.assertEqual(self.lines("ls"), sorted([*keys, "out/word"]))
        self.assertIn("shardctl delete --prefix 'out/'", self.job("run", "wc", "--input=key:a", "--output=key:out/", code=1))


if __name__ == "__main__":
    main()
