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
import time
import unittest
from collections import Counter

BUILD, SOURCE, COMPILER = os.path.abspath(sys.argv[1]), os.path.abspath(sys.argv[2]), sys.argv[3]
sys.path.insert(0, os.path.join(SOURCE, "tests", "support", "python"))

from cluster import Cluster, wait_until  # noqa: E402  (found a moment ago)

WARNINGS = ["-std=c17", "-Wall", "-Wextra", "-Wconversion", "-Wshadow", "-Werror"]
LEASE_S = 4.0  # LEASE_MS of the examples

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
    for command in (["lock", "l", "true"], ["queue", "add", "q", "x"], ["queue", "work", "q", "true"]):
        command[0] = os.path.join(work, command[0])
        process = subprocess.Popen(command, env=dead, stderr=subprocess.PIPE, text=True)
        without_cluster.append(unittest.enterModuleContext(process))
    cluster = unittest.enterModuleContext(Cluster(os.path.join(BUILD, "bin")))
    os.environ["SHARDKV_CONTROLLERS"] = cluster.controllers


def is_running(process: str) -> bool:
    try:
        with open(f"/proc/{process}/stat", encoding="ascii") as stat:
            return stat.read().rpartition(")")[2].split()[0] not in "ZX"
    except (FileNotFoundError, ProcessLookupError):
        return False


class Example(unittest.TestCase):
    def setUp(self) -> None:
        self.log = os.path.join(work, self._testMethodName)
        with open(self.log, "x", encoding="ascii"):
            pass

    def start(self, *arguments: str) -> subprocess.Popen[str]:
        """One of the examples, of which nothing is left after the test."""
        process = subprocess.Popen(
            [os.path.join(work, arguments[0]), *arguments[1:]],
            env=os.environ | {"LOG": self.log},
            stdin=subprocess.DEVNULL,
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
    HOLD = 'echo $PPID $$ $LOCK_TOKEN >>"$LOG"; exec sleep 30'  # until it is killed

    def test_holders_never_run_at_the_same_time(self) -> None:
        command = 'echo begin $LOCK_TOKEN >>"$LOG"; sleep 0.02; echo end $LOCK_TOKEN >>"$LOG"; exit 7'
        for process in [self.start("lock", "turns", "sh", "-c", command) for _ in range(8)]:
            self.ends(process, 7)
        log = self.lines()
        tokens = [int(token) for _, token in log[::2]]
        self.assertEqual(log, [[what, str(token)] for token in tokens for what in ("begin", "end")])
        self.assertEqual(tokens, sorted(set(tokens)))
        self.assertEqual(len(tokens), 8)

    def test_a_killed_holder_and_a_paused_one_are_followed(self) -> None:
        """Two locks, so that both leases run out at the same time."""
        killed, paused = (self.start("lock", name, "sh", "-c", self.HOLD) for name in ("killed", "paused"))
        before = {holder: [command, token] for holder, command, token in self.wait_for_lines(2)}
        waiters = [self.start("lock", name, "sh", "-c", self.HOLD) for name in ("killed", "paused")]
        killed.kill()
        paused.send_signal(signal.SIGSTOP)
        after = {holder: [command, token] for holder, command, token in self.wait_for_lines(4)[2:]}
        for holder, waiter in zip((killed, paused), waiters):
            self.assertGreater(int(after[str(waiter.pid)][1]), int(before[str(holder.pid)][1]))
        self.assertFalse(is_running(before[str(killed.pid)][0]), "the command of a killed holder goes on")
        self.assertTrue(is_running(before[str(paused.pid)][0]))  # which is why there are tokens
        paused.send_signal(signal.SIGCONT)
        self.assertIn("lock:paused", self.ends(paused, 123))
        self.assertFalse(is_running(before[str(paused.pid)][0]))

        for waiter in waiters:
            waiter.send_signal(signal.SIGTERM)
            self.ends(waiter, 128 + signal.SIGTERM)
        row = cluster.ctl("get", "lock:killed")
        self.assertEqual((row.returncode, row.stdout.strip()), (0, ""), "the lock was not given back")

    def test_a_holder_without_a_cluster_stops_its_command_in_time(self) -> None:
        holder = self.start("lock", "alone", "sh", "-c", self.HOLD)
        [[_, command, _]] = self.wait_for_lines(1)
        with cluster.stopped_group():
            start = time.monotonic()
            wait_until(lambda: not is_running(command), "the command was stopped")
            self.assertLess(time.monotonic() - start, LEASE_S)
            self.ends(holder, 123)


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
            ["lock", "name"],
            ["lock", "", "true"],
            ["lock", "n" * 201, "true"],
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
