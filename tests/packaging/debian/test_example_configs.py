#!/usr/bin/python3
"""The example configs name every flag of their program, and what is commented out there is the default.

    test_example_configs.py BIN_DIR SOURCE_DIR
"""
import pathlib
import re
import subprocess
import sys
import tempfile

BINARIES, SOURCE = (pathlib.Path(path).resolve() for path in sys.argv[1:3])
NOT_IN_FILES = {"config", "check", "help"}


def defaults_of(program):
    """By flag, as --help says them; None where there is none."""
    text = subprocess.run([*program, "--help"], capture_output=True, text=True, check=True, timeout=30).stdout
    defaults = {}
    for name, words in re.findall(r"^  --([\w-]+).*\n((?: {8}.*\n)+)", text, re.M):
        found = re.search(r"\(default ([^,;)]+)", " ".join(words.split()))
        if name not in NOT_IN_FILES:
            defaults[name] = found[1] if found and found[1] != "none" else None
    return defaults


def check(program, example):
    defaults = defaults_of(program)
    lines = re.findall(r"^(#?)([\w-]+) = (.*)$", example.read_text(), re.M)
    names = {name for _, name, _ in lines}
    assert len(names) == len(lines) > 15, f"{example} names a flag twice, or too few"
    assert names == set(defaults), f"{example} and --help differ in {sorted(names ^ set(defaults))}"
    with tempfile.NamedTemporaryFile("w") as whole:
        for commented, name, value in lines:
            assert not commented or defaults[name] in (None, value), f"{example}: the default of {name} is {defaults[name]}"
            if not commented or defaults[name]:
                print(f"{name} = {value}", file=whole, flush=True)
        subprocess.run([*program, "--config", whole.name, "--check"], check=True, timeout=30)


check([BINARIES / "shardkv", "node"], SOURCE / "deploy/systemd/node.conf")
check([BINARIES / "shardkv"], SOURCE / "deploy/systemd/group.conf")
check([BINARIES / "shardkv-etcd"], SOURCE / "deploy/systemd/etcd.conf")
check([BINARIES / "shardkv-redis"], SOURCE / "deploy/systemd/redis.conf")
check([BINARIES / "shardctrler"], SOURCE / "deploy/systemd/shardctrler.conf")
