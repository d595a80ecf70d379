"""shardctl lock. Usage: test_lock_command.py BIN_DIR [unittest's arguments]"""
from __future__ import annotations

import fcntl
import os
import signal
import subprocess
import sys
import termios
from pathlib import Path

from fixture import BIN, SHARDCTL, Cluster, ClusterTest, run_tests, wait_until
from processes import freeze

PRINT_TOKEN = ("--", "printenv", "SHARDKV_LOCK_TOKEN")
# A shell, its child, and an orphan in another session. All ignore SIGTERM.
STUBBORN = ("trap '' TERM; sleep 200 & "
            "echo $SHARDKV_LOCK_TOKEN $PPID $$ $! $(setsid sleep 200 >/dev/null & echo $!); wait")


class LockTest(ClusterTest):
    def hold(self, name: str, ttl: str = "2s") -> subprocess.Popen[str]:
        holder = self.start("lock", name, f"--ttl={ttl}", "--", "sh", "-c", STUBBORN)
        self.token, self.supervisor, *self.processes = map(int, holder.stdout.readline().split())
        self.assertEqual(len(self.survivors()), 3)
        return holder

    def survivors(self) -> list[int]:
        return [process for process in self.processes if Path(f"/proc/{process}").exists()]

    def check_takeover(self, name: str) -> None:
        self.assertGreater(int(self.ctl("lock", name, *PRINT_TOKEN)), self.token)
        self.assertEqual(self.survivors(), [])


class Command(LockTest):
    def test_commands_run_one_at_a_time_with_increasing_tokens(self) -> None:
        script = "echo $SHARDKV_LOCK_TOKEN >>turns; sleep 0.02; echo $SHARDKV_LOCK_TOKEN >>turns; exit 7"
        for process in [self.start("lock", "turns", "--ttl=1h", "--", "sh", "-c", script) for _ in range(8)]:
            self.finish(process, 7)
        tokens = list(map(int, Path(self.cluster.work, "turns").read_text().split()))
        self.assertEqual(tokens, sorted(tokens))
        self.assertEqual(len(set(tokens)), 8)

    def test_the_command_gets_its_arguments_and_reports_its_exit(self) -> None:
        self.assertEqual(self.ctl("lock", "exit", "--", "echo", "--json", "-h", "--", "a b"), "--json -h -- a b\n")
        self.finish(self.start("lock", "exit", "--", "sh", "-c", "kill -PIPE $$"), 128 + signal.SIGPIPE)
        self.finish(self.start("lock", "exit", "--", "./missing"), 127, "./missing", "No such file")
        self.finish(self.start("lock", "exit", "--", "/"), 126, "Permission denied")
        self.finish(self.start("get", "exit.lock"), 4)

    def test_signals_are_forwarded_and_leftover_processes_stopped(self) -> None:
        for number in signal.SIGTERM, signal.SIGUSR1:
            script = f"sleep 200 & trap 'exit 9' {number.value}; echo $!; wait"
            holder = self.start("lock", "signals", "--try", "--", "sh", "-c", script)
            self.processes = [int(holder.stdout.readline())]
            holder.send_signal(number)
            self.finish(holder, 9)
            self.assertEqual(self.survivors(), [])

    def test_the_command_uses_the_terminal(self) -> None:
        def attach() -> None:
            signal.signal(signal.SIGINT, signal.SIG_DFL)
            fcntl.ioctl(0, termios.TIOCSCTTY, 0)

        keyboard, terminal = os.openpty()
        self.addCleanup(os.close, keyboard)
        self.addCleanup(os.close, terminal)
        holder = self.start("lock", "terminal", "--", "cat", "/dev/tty", stdin=terminal, preexec_fn=attach)
        os.write(keyboard, b"typed\n")
        self.assertEqual(holder.stdout.readline(), "typed\n")
        os.write(keyboard, b"\x03")
        self.finish(holder, 128 + signal.SIGINT)
        self.finish(self.start("get", "terminal.lock"), 4)

    def test_nothing_outlives_a_killed_shardctl(self) -> None:
        self.hold("killed").kill()
        self.check_takeover("killed")

    def test_nothing_outlives_a_killed_supervisor(self) -> None:
        holder = self.hold("supervisor", "1h")
        os.kill(self.supervisor, signal.SIGKILL)
        self.check_takeover("supervisor")
        self.finish(holder, 123, "supervisor", "killed")

    def test_the_command_stops_when_the_key_is_overwritten(self) -> None:
        holder = self.hold("taken")
        self.ctl("put", "taken.lock", "data")
        self.finish(holder, 123, "lost", "overwritten")
        self.assertEqual(self.survivors(), [])
        self.finish(self.start("lock", "taken", *PRINT_TOKEN), 1, "other data")
        self.assertEqual(self.ctl("get", "taken.lock"), "data")

    def test_a_loss_just_before_the_exit_is_reported(self) -> None:
        self.finish(self.start("lock", "late", "--", SHARDCTL, "delete", "late.lock"), 123, "lost")

    def test_invalid_command_lines_run_nothing(self) -> None:
        for word, *arguments in (
            ("usage", "name"),
            ("usage", "name", "echo", "--json"),
            ("usage", "--", "env", "true"),
            ("usage", "two", "names", "--", "true"),
            ("empty", "", "--", "true"),
            ("maximum", "n" * 4092, "--", "true"),
            ("--ttl", "name", "--ttl=10ms", "--", "true"),
            ("--wait", "name", "--wait=soon", "--", "true"),
            ("exclusive", "name", "--try", "--wait=1s", "--", "true"),
        ):
            with self.subTest(arguments):
                self.finish(self.start("lock", *arguments), 2, word)


class SlowCommand(LockTest):
    def test_the_command_stops_while_shardctl_is_paused(self) -> None:
        holder = self.hold("paused")
        freeze(holder)
        self.check_takeover("paused")
        holder.send_signal(signal.SIGCONT)
        self.finish(holder, 123, "lost", "'paused'")

    def test_tokens_increase_across_a_restore(self) -> None:
        place = os.path.join(self.cluster.work, "backup")
        self.ctl("lock", "restored", "--ttl=3s", "--", SHARDCTL, "backup", place)
        last = max(int(self.ctl("lock", "restored", *PRINT_TOKEN)) for _ in range(3))
        with Cluster(BIN) as other:
            self.ctl("restore", place, f"--controllers={other.controllers}")
            self.assertGreater(int(self.ctl("lock", "restored", f"--controllers={other.controllers}", *PRINT_TOKEN)), last)

    def test_a_waiter_gives_up(self) -> None:
        holder = self.start("lock", "busy", "--value=a b", "--", "sh", "-c", "echo $SHARDKV_LOCK_TOKEN; cat")
        token = int(holder.stdout.readline())
        waiter = self.start("lock", "busy", *PRINT_TOKEN)
        timed = self.start("lock", "busy", "--timeout=2s", *PRINT_TOKEN)
        for flag in "--try", "--wait=100ms":
            self.assertEqual(self.finish(self.start("lock", "busy", flag, *PRINT_TOKEN), 1, "another holder"), "")
        self.assertIn("waiting", waiter.stderr.readline())
        waiter.terminate()
        self.assertEqual(self.finish(waiter, -signal.SIGTERM), "")
        self.finish(timed, 1, "another holder")
        self.assertRegex(self.ctl("get", "busy.lock"), rf"\A[0-9a-f]{{32}} {token} a b\Z")
        self.finish(holder)

    def test_nothing_outlives_a_killed_process_group(self) -> None:
        holder = self.hold("group")
        wait_until(lambda: os.getsid(self.supervisor) == self.supervisor, "the supervisor has its own session")
        os.killpg(holder.pid, signal.SIGKILL)
        wait_until(lambda: not self.survivors(), "all processes have exited")


if __name__ == "__main__":
    run_tests(sys.argv[2:])
