"""The examples in C: built as their readers do it, with the installed library, and run on a cluster of real processes.

    test_examples.py BUILD_DIR SOURCE_DIR C_COMPILER [unittest's arguments]
"""
from __future__ import annotations

import contextlib
import os
import re
import shlex
import signal
import subprocess
import sys
import tempfile
import unittest
from collections import Counter

BUILD, SOURCE, COMPILER = os.path.abspath(sys.argv[1]), os.path.abspath(sys.argv[2]), sys.argv[3]
sys.path.insert(0, os.path.join(SOURCE, "tests", "support", "python"))

from cluster import Cluster, wait_until  # noqa: E402  (found a moment ago)
from processes import freeze  # noqa: E402

WARNINGS = ["-std=c23", "-Wall", "-Wextra", "-Wconversion", "-Wshadow", "-Werror"]

cluster: Cluster
work: str
without_cluster: list[subprocess.Popen[str]] = []  # they need a few seconds to give up, while other tests run


def build(root: str) -> None:
    subprocess.run(
        ["cmake", "--install", BUILD, "--component", "library", "--prefix", root], check=True, stdout=subprocess.DEVNULL
    )
    found = next(folder for folder, _, files in os.walk(root) if "shardkv.pc" in files)
    os.environ["PKG_CONFIG_PATH"] = found
    os.environ["LD_LIBRARY_PATH"] = os.path.dirname(found)
    flags = subprocess.run(["pkg-config", "--cflags", "--libs", "shardkv"], check=True, capture_output=True, text=True)
    for name in ("lock", "queue", "cache"):
        source = os.path.join(SOURCE, "client", "examples", name + ".c")
        command = [COMPILER, *WARNINGS, source, "-o", os.path.join(work, name), *shlex.split(flags.stdout)]
        subprocess.run(command, check=True)


def setUpModule() -> None:
    global cluster, work
    work = unittest.enterModuleContext(tempfile.TemporaryDirectory(prefix="shardkv-examples-"))
    build(os.path.join(work, "root"))
    dead = os.environ | {"SHARDKV_CONTROLLERS": "127.0.0.1:1"}
    for command in (["lock", "l"], ["queue", "add", "q", "x"], ["queue", "work", "q", "true"]):
        command[0] = os.path.join(work, command[0])
        process = subprocess.Popen(command, env=dead, stderr=subprocess.PIPE, text=True)
        without_cluster.append(unittest.enterModuleContext(process))
    cluster = unittest.enterModuleContext(Cluster(os.path.join(BUILD, "bin")))
    os.environ["SHARDKV_CONTROLLERS"] = cluster.controllers


class Example(unittest.TestCase):
    def setUp(self) -> None:
        self.log = os.path.join(work, self._testMethodName)
        with open(self.log, "x", encoding="ascii"):
            pass

    def start(self, *arguments: str, stdin: int = subprocess.DEVNULL) -> subprocess.Popen[str]:
        """One of the examples, of which nothing is left after the test."""
        process = subprocess.Popen(
            [os.path.join(work, arguments[0]), *arguments[1:]],
            env=os.environ | {"LOG": self.log},
            stdin=stdin,
            stderr=subprocess.PIPE,
            text=True,
        )

        def end() -> None:
            with contextlib.suppress(ProcessLookupError):
                process.kill()
            process.communicate()

        self.addCleanup(end)
        return process

    def ends(self, process: subprocess.Popen[str], code: int) -> str:
        _, errors = process.communicate(timeout=25)
        self.assertEqual(process.returncode, code, errors)
        return errors

    def lines(self) -> list[list[str]]:
        with open(self.log, encoding="ascii") as log:
            return [line.split() for line in log.read().splitlines()]

    def wait_for_lines(self, count: int) -> list[list[str]]:
        wait_until(lambda: len(self.lines()) >= count, f"{count} lines in the log")
        return self.lines()


class Lock(Example):
    def test_a_paused_leader_is_replaced_and_cannot_write(self) -> None:
        first = self.start("lock", "report", stdin=subprocess.PIPE)
        first_token = int(first.stderr.readline().split()[-1])
        freeze(first)
        second = self.start("lock", "report", stdin=subprocess.PIPE)
        second.stdin.write("new\n")
        self.assertGreater(int(self.ends(second, 0).split()[-1]), first_token)
        first.send_signal(signal.SIGCONT)
        first.stdin.write("stale\n")
        self.ends(first, 123)
        self.assertEqual(cluster.ctl("get", "report").stdout, "new")
        self.assertEqual(cluster.ctl("get", "report.lock").returncode, 4)


class Queue(Example):
    def test_items_come_in_order_and_are_given_back_by_a_command_that_fails(self) -> None:
        for texts in (["a", "b c"], ["", "d"]):
            self.ends(self.start("queue", "add", "order", *texts), 0)
        command = 'echo "$QUEUE_ITEM=$1" >>"$LOG"; test "$1" != "$0"'
        self.ends(self.start("queue", "work", "order", "sh", "-c", command, "b c"), 1)
        self.ends(self.start("queue", "work", "order", "sh", "-c", command, "none"), 0)
        self.assertEqual(self.lines(), [["1=a"], ["2=b", "c"], ["2=b", "c"], ["3="], ["4=d"]])
        self.assertEqual(cluster.ctl("ls", "{queue:order}").stdout, "{queue:order}\n")

    def test_every_item_is_done_though_a_worker_is_killed_amid_one(self) -> None:
        self.ends(self.start("queue", "add", "many", *[f"text{i}" for i in range(1, 201)]), 0)
        command = """
            echo begin $QUEUE_ITEM $1 $PPID >>"$LOG"
            if [ $1 = text20 ] && mkdir "$LOG.stuck" 2>/dev/null; then exec sleep 30; fi
            echo end $QUEUE_ITEM $1 $PPID >>"$LOG"
        """
        started = [self.start("queue", "work", "many", "sh", "-c", command, "sh") for _ in range(3)]
        workers = {str(process.pid): process for process in started}
        wait_until(lambda: os.path.exists(self.log + ".stuck"), "a worker is amid item 20")
        [stuck] = [worker for what, item, _, worker in self.lines() if (what, item) == ("begin", "20")]
        workers.pop(stuck).kill()
        for process in workers.values():
            self.ends(process, 0)
        log = self.lines()
        items = {(str(i), f"text{i}"): 1 for i in range(1, 201)}
        ended = Counter((item, text) for what, item, text, _ in log if what == "end")
        begun = Counter((item, text) for what, item, text, _ in log if what == "begin")
        self.assertEqual(ended, items)
        self.assertEqual(begun, items | {("20", "text20"): 2})
        self.assertEqual(len({worker for *_, worker in log}), 3, "a worker had nothing to do")
        self.ends(self.start("queue", "work", "many", "false"), 0)  # nothing comes again


class Cache(Example):
    def ask(self, cache: subprocess.Popen[str], key: str) -> str:
        assert cache.stdin is not None and cache.stdout is not None
        cache.stdin.write(key + "\n")
        cache.stdin.flush()
        return cache.stdout.readline().rstrip("\n")

    def test_it_stays_fresh_while_others_write_and_a_leader_is_killed(self) -> None:
        cluster.ctl("put", "fresh:old", "there")
        cluster.ctl("put", "fresh:gone", "soon")
        pipe = subprocess.PIPE
        command = [os.path.join(work, "cache"), "fresh:"]
        cache = self.enterContext(subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, text=True))
        self.addCleanup(cache.kill)
        assert cache.stderr is not None and cache.stdin is not None
        self.assertEqual(cache.stderr.readline(), "2 rows\n")
        self.assertEqual(self.ask(cache, "fresh:old"), "there")
        self.assertEqual(self.ask(cache, "fresh:new"), "(none)")
        cluster.ctl("put", "fresh:new", "1")
        cluster.ctl("delete", "fresh:gone")
        wait_until(lambda: self.ask(cache, "fresh:new") == "1", "the cache has the new row")
        wait_until(lambda: self.ask(cache, "fresh:gone") == "(none)", "the cache has lost the deleted row")
        leader = cluster.leader()
        cluster.kill(leader)
        cluster.start_replica(leader)
        cluster.ctl("append", "fresh:new", "2")
        wait_until(lambda: self.ask(cache, "fresh:new") == "12", "the cache has what the next leader did")
        self.assertEqual(self.ask(cache, ""), "2")
        cache.stdin.close()
        self.assertEqual(cache.wait(timeout=20), 0)


class Refusals(Example):
    def test_wrong_arguments(self) -> None:
        for wrong in (
            ["lock"],
            ["lock", ""],
            ["lock", "name", "true"],
            ["queue", "add", "q"],
            ["queue", "take", "q", "x"],
            ["queue", "add", "{q}", "x"],
            ["queue", "add", "q", *["x"] * 512],
        ):
            self.assertIn("usage: " + wrong[0], self.ends(self.start(*wrong), 125))

    def test_no_cluster(self) -> None:
        for process in without_cluster:
            self.assertIn("127.0.0.1:1", self.ends(process, 124))


if __name__ == "__main__":
    unittest.main(argv=[sys.argv[0], *sys.argv[4:]], verbosity=2)
