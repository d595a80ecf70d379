"""The transfers of all libraries contend for four accounts, through a killed leader and a migration.

    test_languages.py BUILD_DIR C_COMPILER

Each program in drivers/ prints `ready`, and then `committed` for each transfer until its input closes. It exits with 1 on
any error, or if a transaction sees a wrong total.
"""
from __future__ import annotations

import contextlib
import json
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.append(str(HERE.parents[1] / "support/python"))

import node_package  # noqa: E402
from nodes import SOURCE, Nodes, wait_for  # noqa: E402
from shard_hash import xxh64  # noqa: E402

PREFIX = "bank/"
ACCOUNTS = [f"{PREFIX}account:{number}" for number in range(4)]
COUNT = f"{PREFIX}count"
TOTAL = 1000
WORKERS = 2
COMMITS_PER_PHASE = 10  # of each driver; in three phases, one of its workers reaches the tenth transaction, which scans
HANG_S = 240


class Driver:
    def __init__(self, output: Path, command: list[str | Path], environment: dict[str, str]) -> None:
        self.name = output.stem
        self.output = output
        with output.open("w") as file:
            self.process = subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=file)

    def commits(self) -> int:
        return self.output.read_text().count("committed")


def build_commands(cluster: Nodes, c_compiler: str) -> dict[str, list[str | Path]]:
    drivers, work, arguments = HERE / "drivers", cluster.work, (PREFIX, str(WORKERS))
    (work / "node_modules").symlink_to(node_package.install(cluster.build))
    flags = ("-Wall", "-Wextra", "-Werror", "-pthread", f"-I{SOURCE}/client", f"-L{cluster.build}/lib", "-lshardkv",
             f"-Wl,-rpath,{cluster.build}/lib")
    subprocess.run([c_compiler, "-o", work / "c", drivers / "transfer.c", *flags], check=True)
    subprocess.run(["g++", "-std=c++23", "-o", work / "cpp", drivers / "transfer.cpp", *flags], check=True)
    subprocess.run([SOURCE / "client/go/go.sh", "build", "-o", work / "go", drivers / "transfer.go"], check=True)
    python = (sys.executable, "-B", drivers / "transfer.py", *arguments)
    return {"C": [work / "c", *arguments], "C++": [work / "cpp", *arguments], "Python": [*python], "asyncio": [*python, "--asyncio"],
            "Node": ["node", shutil.copy(drivers / "transfer.mjs", work), *arguments], "Go": [work / "go", *arguments]}


def add_limited_user(cluster: Nodes) -> dict[str, str]:
    """Returns the user's environment, which has no access to the administrator's profile."""
    certs = cluster.work / "certs"
    cluster.ctl("role", "add", "bank")
    cluster.ctl("role", "grant-permission", "bank", "readwrite", PREFIX)
    cluster.ctl("user", "add", "teller", "--role=bank")
    cluster.ctl("cert", "issue", "teller", f"--dir={certs}")
    environment = cluster.environment | {
        "XDG_CONFIG_HOME": str(certs), "SHARDKV_CONTROLLERS": cluster.addresses, "SHARDKV_TLS_CA": f"{certs}/ca.pem",
        "SHARDKV_TLS_CERT": f"{certs}/teller.pem", "SHARDKV_TLS_KEY": f"{certs}/teller.key", "no_grpc_proxy": "127.0.0.0/8",
        "SHARDKV_LIBRARY": f"{cluster.build}/lib/libshardkv.so", "PYTHONPATH": f"{SOURCE}/client/python"}

    def errors_of(*arguments: str) -> str:
        done = subprocess.run([cluster.bin / "shardctl", *arguments], env=environment, capture_output=True, text=True, check=False)
        return done.stderr if done.returncode else ""

    wait_for(lambda: not errors_of("scan", PREFIX), "every group knows the user")
    wait_for(lambda: "permission" in errors_of("get", "other"), "the user may not read other keys")
    return environment


def await_commits(drivers: list[Driver], phase: str) -> None:
    began, before = time.monotonic(), {driver: driver.commits() for driver in drivers}

    def is_over() -> bool:
        exited = {driver.name: code for driver in drivers if (code := driver.process.poll()) is not None}
        assert not exited, f"{phase}, these drivers exited: {exited}"
        return all(driver.commits() >= count + COMMITS_PER_PHASE for driver, count in before.items())

    try:
        wait_for(is_over, f"every driver commits {phase}", HANG_S)
    finally:
        print(f"{phase}, {time.monotonic() - began:.1f} s:",
              ", ".join(f"{driver.name} {driver.commits() - count}" for driver, count in before.items()), flush=True)


def locate(cluster: Nodes, key: str) -> tuple[int, int]:
    """Returns its shard and group."""
    owners = json.loads(cluster.ctl("query", "--json"))["owners"]
    shard = xxh64(key.encode()) % len(owners)
    return shard, owners[shard]


def inject_faults(cluster: Nodes) -> Iterator[str]:
    """Yields the name of each phase."""
    yield "before the faults"
    leader = cluster.holders(locate(cluster, COUNT)[1])[0]
    leader.kill()
    yield "without the leader's machine"
    leader.start()
    groups = {group["id"] for group in cluster.settle(3)["groups"]} - {0}
    moves = {shard: min(groups - {group}) for shard, group in (locate(cluster, key) for key in (COUNT, ACCOUNTS[0]))}
    for shard, group in moves.items():
        cluster.ctl("move", str(shard), str(group), "--wait")
        assert json.loads(cluster.ctl("query", "--json"))["owners"][shard] == group, f"shard {shard} has not moved"
    yield "after the migrations"


def main(build: str, c_compiler: str) -> None:
    with Nodes(build) as cluster, contextlib.ExitStack() as stack:
        commands = build_commands(cluster, c_compiler)
        cluster.create(3)
        db = stack.enter_context(cluster.connect())
        db.put_many(dict.fromkeys(ACCOUNTS, str(TOTAL // len(ACCOUNTS))))
        environment, drivers = add_limited_user(cluster), []
        for name, command in commands.items():
            drivers.append(Driver(cluster.work / f"{name}.out", command, environment))
            stack.callback(stack.enter_context(drivers[-1].process).kill)
        for phase in inject_faults(cluster):
            await_commits(drivers, phase)
        for driver in drivers:
            driver.process.communicate(timeout=HANG_S)
            assert driver.process.returncode == 0, f"{driver.name} exited with {driver.process.returncode}"
        count, *balances = (int(row.value) for row in db.get_many([COUNT, *ACCOUNTS]))
        reported = sum(driver.commits() for driver in drivers)
        assert count == reported, f"{count} transfers were executed, but {reported} were reported"
        assert sum(balances) == TOTAL and min(balances) >= 0, f"the balances are {balances}"


if __name__ == "__main__":
    main(*sys.argv[1:])
