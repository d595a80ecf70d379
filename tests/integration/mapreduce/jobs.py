"""What tests of MapReduce share: a cluster of real processes, workers, texts, and what should come of them.

    test_....py BUILD_DIR APPLICATIONS_DIR SOURCE_DIR [unittest's arguments]
"""
from __future__ import annotations

import functools
import glob
import os
import random
import re
import shutil
import subprocess
import sys
import unittest
from collections import Counter

BUILD, APPLICATIONS, SOURCE = (os.path.abspath(path) for path in sys.argv[1:4])
sys.path.insert(0, os.path.join(SOURCE, "tests", "support", "python"))

import waiting  # noqa: E402
from checks import run_tests  # noqa: E402
from cluster import Cluster  # noqa: E402  (found a moment ago)

BIN = os.path.join(BUILD, "bin")
WORD = re.compile(rb"[A-Za-z\x80-\xff]+")
FILES = 8

wait_until = functools.partial(waiting.wait_until, seconds=60, pause=0.02)


class Jobs(unittest.TestCase):
    shards = 8

    def setUp(self) -> None:
        self.cluster = self.enterContext(Cluster(BIN, shards=self.shards))
        self.dir = os.path.join(self.cluster.work, "files")
        os.mkdir(self.dir)
        self.environment = self.cluster.environment | {"SHARDKV_TEST_DIR": self.dir, "TMPDIR": self.cluster.work}
        self.started: list[subprocess.Popen[str]] = []
        self.addCleanup(self.end_all)
        self.addCleanup(self.tell)

    def end_all(self) -> None:
        for process in self.started:
            process.kill()
            process.communicate()

    def tell(self) -> None:
        """What the workers said, if the test has failed."""
        if any(error for _, error in getattr(self._outcome, "result").errors + getattr(self._outcome, "result").failures):
            for path in glob.glob(os.path.join(self.cluster.work, "worker*.log")):
                with open(path, encoding="utf-8", errors="replace") as log:
                    print(path, log.read()[-6000:], file=sys.stderr)

    def worker(self, slots: int = 1, **environment: str) -> subprocess.Popen[str]:
        with open(os.path.join(self.cluster.work, f"worker{len(self.started)}.log"), "ab") as log:
            command = [shutil.which("setpriv") or "", "--pdeathsig=KILL", os.path.join(BIN, "shardkv-worker"), "--slots", str(slots),
                       f"--writable={self.cluster.work}", "--env=SHARDKV_TEST_DIR,FAULT_SEED,*SAN_OPTIONS"]
            process = subprocess.Popen(
                command,
                env=self.environment | environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                text=True,
            )
        self.started.append(process)
        return process

    def start(self, *arguments: str) -> subprocess.Popen[str]:
        """shardctl job ..., in the folder of the files."""
        process = subprocess.Popen(
            [os.path.join(BIN, "shardctl"), "job", *arguments],
            env=self.environment,
            cwd=self.cluster.work,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        self.started.append(process)
        return process

    def job(self, *arguments: str, code: int = 0, seconds: float = 100) -> str:
        process = self.start(*arguments)
        out, errors = process.communicate(timeout=seconds)
        self.assertEqual(process.returncode, code, out + errors)
        return out if code == 0 else errors

    def run_job(self, application: str, *more: str, **options: float) -> str:
        return self.job("run", application, "--input", "in/*.txt", "--output", "out", *more, **options)

    def application(self, name: str) -> str:
        return os.path.join(APPLICATIONS, name + ".so")

    def path(self, *names: str) -> str:
        return os.path.join(self.cluster.work, *names)

    def write_input(self, size: int = 20000) -> dict[str, bytes]:
        """FILES texts, the same in every run, with lines of all lengths and letters that are not ASCII."""
        draw = random.Random(6_5840)
        words = ["".join(draw.choices("abcdeéß", k=draw.randint(1, 5))) for _ in range(2000)]
        os.mkdir(self.path("in"))
        files: dict[str, bytes] = {}
        for i in range(FILES):
            text = ""
            while len(text) < size:
                text += draw.choice(words) + draw.choice([" ", " ", ", ", "\n", "\n\n", " 12 ", "\t"])
            files[f"in/{i}.txt"] = text.encode() + (b"\n" if i % 2 else b"")
            with open(self.path("in", f"{i}.txt"), "wb") as file:
                file.write(files[f"in/{i}.txt"])
        return files

    def output(self) -> dict[str, str]:
        """Of all parts; a key that comes twice is a failure, and so is one out of order."""
        rows: dict[str, str] = {}
        parts = sorted(glob.glob(self.path("out", "*")))
        self.assertEqual([os.path.basename(part) for part in parts], [f"part-{i:05}" for i in range(len(parts))])
        for part in parts:
            with open(part, encoding="utf-8") as file:
                lines = [line.rstrip("\n").split("\t") for line in file]
            keys = [key.encode() for key, _ in lines]
            self.assertEqual(keys, sorted(set(keys)))
            self.assertFalse(rows.keys() & dict(lines).keys())
            rows |= dict(lines)
        return rows

    def nothing_is_left(self) -> None:
        """Neither files nor rows of tasks, soon after the end."""

        def cleaned() -> bool:
            rows = self.cluster.ctl("ls", "{mapreduce").stdout.splitlines()
            kinds = {row.removeprefix("{mapreduce}").split("/")[0] for row in rows}
            return kinds <= {"job", "ended", "log"} and not glob.glob(self.path(".out.*"))

        wait_until(cleaned, "everything is cleaned up")

    @staticmethod
    def count_words(files: dict[str, bytes]) -> dict[str, str]:
        """One after the other, in this process."""
        words = Counter(word.decode() for text in files.values() for word in WORD.findall(text))
        return {word: str(count) for word, count in words.items()}


def main() -> None:
    run_tests(sys.argv[4:], verbosity=2)
