#!/usr/bin/env python3
"""Checks the layout of --help, and the sources of a flag. Needs no cluster.

    check_help.py BIN_DIR
"""
import os
import re
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

BINARIES = Path(sys.argv[1]).resolve()
SERVERS = ["shardkv", "shardkv recover", "shardctrler", "shardctrler recover", "shardkv-worker", "shardkv-redis", "shardkv-redis import",
           "shardkv-etcd", "shardkv-etcd import"]
GLOBAL_FLAGS = {"controllers", "cluster", "timeout", "json", "tls-ca", "tls-cert", "tls-key", "token-file"}


def run(command, *arguments, **variables):
    program, *words = command.split()
    environment = {name: value for name, value in os.environ.items() if not name.startswith("SHARDKV_")}
    return subprocess.run([BINARIES / program, *words, *arguments], env={**environment, **variables},
                          stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=30, check=False)


def help_of(command):
    result = run(command, "--help")
    result.check_returncode()
    return result.stdout


def described_flags(text):
    return set(re.findall(r"^  --([\w-]+).*\n {8}\S", text, re.MULTILINE))


def topics():
    return {title: [f"shardctl {line.split()[0]}" for line in lines.splitlines()]
            for title, lines in re.findall(r"^(\w.*):\n((?:  [a-z].*\n)+)", help_of("shardctl"), re.MULTILINE)}


def commands():
    return [command for members in topics().values() for command in members]


class Layout(unittest.TestCase):
    def test_each_command_is_in_one_small_topic(self):
        self.assertGreaterEqual(len(commands()), 39)
        self.assertCountEqual(commands(), set(commands()))
        self.assertLessEqual(max(map(len, topics().values())), 12)

    def test_usage_and_examples_come_first(self):
        for command in commands() + SERVERS:
            with self.subTest(command):
                _, usage, examples, *rest = help_of(command).split("\n\n")
                self.assertRegex(usage, rf"\AUsage: {command} ")
                self.assertRegex(examples, r"\AExamples:\n  \S")
                self.assertIn(command, examples)
                self.assertRegex(rest[-1 if command in SERVERS else -2], r"\A\n?Flags:\n")

    def test_no_result_follows_the_help(self):
        for command in commands():
            with self.subTest(command):
                self.assertRegex(help_of(command), r"--token-file\n(For this command, .*\n)?\Z")

    def test_examples_use_existing_flags(self):
        flags = {command: described_flags(help_of(command)) | GLOBAL_FLAGS for command in commands()}
        flags.update({command: described_flags(help_of(command)) for command in SERVERS})
        invocation = re.compile(rf" ({'|'.join(sorted(flags, key=len, reverse=True))}) ([^|\n]*)")
        for command in flags:
            examples = help_of(command).split("\n\n")[2].replace("\\\n", " ")
            for invoked, arguments in invocation.findall(examples):
                with self.subTest(f"{invoked} {arguments}"):
                    self.assertLessEqual(set(re.findall(r"--(?:no-)?(\w[\w-]*)", arguments)), flags[invoked])

    def test_global_flags_are_described_once(self):
        self.assertEqual(described_flags(help_of("shardctl")), GLOBAL_FLAGS)
        for command in commands():
            with self.subTest(command):
                self.assertFalse(described_flags(help_of(command)) & GLOBAL_FLAGS)

    def test_a_different_default_timeout_is_shown(self):
        self.assertIn("--timeout defaults to 60s", help_of("shardctl load"))
        self.assertNotIn("--timeout defaults", help_of("shardctl put"))


class AllowDowngrade(unittest.TestCase):
    def check_config(self, lines, **variables):
        with tempfile.TemporaryDirectory() as directory:
            config = Path(directory, "config")
            config.write_text(f"cluster = test\nid = 1\npeers = 1=127.0.0.1:7000\ndata = {directory}/data\n{lines}\n")
            return run("shardctrler", "--check", f"--config={config}", **variables)

    def assert_rejected(self, result, reason):
        self.assertEqual(result.returncode, 2)
        self.assertIn(reason, result.stderr)

    def test_config_file(self):
        self.assertEqual(self.check_config("allow-downgrade = off").returncode, 0)
        self.assert_rejected(self.check_config("allow-downgrade = on\nallow-downgrade = off"), "already set")

    def test_environment(self):
        self.assertEqual(self.check_config("", SHARDKV_ALLOW_DOWNGRADE="false").returncode, 0)
        self.assert_rejected(self.check_config("", SHARDKV_ALLOW_DOWNGRADE="maybe"), "SHARDKV_ALLOW_DOWNGRADE=maybe")


if __name__ == "__main__":
    unittest.main(argv=sys.argv[:1])
