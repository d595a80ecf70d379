"""Runs the examples of the README and the guide. Usage: test_examples.py BUILD_DIR [-k PAGE]

The pages share one cluster, as they do for a reader. Each page gets a new directory and one shell.
The language of a fenced block decides its treatment:

    sh              Each line is a command that must succeed. A backslash continues a line.
    console         Each "$ command" must succeed and print the lines below it on standard output.
                    "..." matches any text.
    c, cpp, python  A program that starts with a file name in a comment is saved, and a later command must use it.
                    Any other program is compiled and run.
    go, js          The same.
    text            Ignored.
"""
import contextlib
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path
from typing import NamedTuple

from pages import ROOT, blocks

sys.path.append(str(ROOT / "tests/support/python"))
import node_package
from checks import run_tests
from nodes import Nodes, wait_for
from redis_gateway import free_ports

# These install or build the project, or control the quickstart's cluster.
EXEMPT = {
    "deploy/install-packages.sh",
    "cmake -G Ninja -S . -B build/install -DBUILD_TESTING=OFF && ninja -C build/install",
    "cmake --install build/install && ldconfig",
    "deploy/quickstart.sh",
    "deploy/quickstart.sh stop",
    "(cd client/node && npm ci && npm pack)",  # node_package.install runs these two.
    "npm install ./client/node/shardkv-*.tgz",
    'mkdir -p third_party && cp -r "$SHARDKV_SOURCE/client/go/." third_party/shardkv',  # go.Install runs these two.
    "go mod edit -require=shardkv@v0.0.0 -replace=shardkv=./third_party/shardkv",
    "go mod tidy",  # It needs a module proxy.
}
QUICKSTART_CONTROLLERS = re.compile(r"127\.0\.0\.1:7001(,127\.0\.0\.[23]:7001)*")
FILE_NAME = re.compile(r"(?:#!.*\n)?(?:#|//) (\w+\.(?:c|cpp|py|go|mjs))\n")
LINK_AND_RUN = "-o example $(pkg-config --cflags --libs shardkv) && ./example"
PROGRAMS = {
    "c": ("example.c", f"cc example.c {LINK_AND_RUN}"),
    "cpp": ("example.cpp", f"c++ -std=c++23 example.cpp {LINK_AND_RUN}"),
    "python": ("example.py", "python3 example.py"),
    "go": ("example.go", "client/go/go.sh run example.go"),
    "js": ("example.mjs", "node example.mjs"),
}
PAGE_TIMEOUT_S = 200  # The first Go program compiles gRPC.
BUILD = Path(sys.argv[1]).resolve()


class Step(NamedTuple):
    line: int
    command: str
    output: str | None = None


def commands_of(block):
    text = block.text.replace("\\\n", "")
    if block.language == "sh":
        return [Step(block.line, line) for line in text.splitlines() if line.strip() and not line.startswith("#")]
    assert block.language == "console", f"line {block.line}: unknown fence '{block.language}'"
    assert text.startswith("$ "), f"line {block.line}: output without a command"
    return [Step(block.line, *part.split("\n", 1)) for part in re.split(r"(?m)^\$ ", text)[1:]]


def steps_of(page):
    steps, unused = [], set()
    for block in blocks(page):
        if block.language in PROGRAMS:
            name, command = PROGRAMS[block.language]
            named = FILE_NAME.match(block.text)
            steps.append(Step(block.line, f"printf %s {shlex.quote(block.text)} > {named[1] if named else name}"))
            if named:
                unused.add(named[1])
            else:
                steps.append(Step(block.line, command))
        elif block.language != "text":
            for step in commands_of(block):
                unused -= set(re.findall(r"[\w.]+", step.command))
                if step.command.partition(" #")[0].strip() not in EXEMPT:
                    steps.append(step)
    assert not unused, f"no command uses {sorted(unused)}"
    return steps


def prepare(work):
    """Makes the build look installed to a shell in `work`, and returns the environment variables for that."""
    tools = work / "tools"
    tools.mkdir()
    (tools / "python3").write_text(f'#!/bin/sh\nexec {shlex.quote(sys.executable)} "$@"\n')
    (tools / "python3").chmod(0o755)
    (tools / "shardkv.pc").write_text(
        f"Name: shardkv\nDescription: the build tree\nVersion: 0\nCflags: -I{BUILD}/include -Wall -Wextra -Werror\n"
        f"Libs: -L{BUILD}/lib -Wl,-rpath,{BUILD}/lib -lshardkv\n")
    (work / "client").mkdir()
    for directory in ("proto", "client/go"):
        (work / directory).symlink_to(ROOT / directory)
    return {
        "PATH": f"{tools}:{BUILD}/bin:{os.environ['PATH']}",
        "PKG_CONFIG_PATH": str(tools),
        "PYTHONPATH": str(ROOT / "client/python"),
        "SHARDKV_LIBRARY": str(BUILD / "lib/libshardkv.so"),
        "TMPDIR": str(work),
        "no_grpc_proxy": "127.0.0.0/8",
    }


def run_shell(script, work, environment):
    """Runs the script until it exits or times out, then kills what it left in the background."""
    with subprocess.Popen(["bash", "-o", "pipefail", "-c", script], cwd=work, env=environment,
                          stdin=subprocess.DEVNULL, start_new_session=True) as shell:
        try:
            with contextlib.suppress(subprocess.TimeoutExpired):
                shell.wait(PAGE_TIMEOUT_S)
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(shell.pid, signal.SIGKILL)


def run_page(page, environment):
    steps = steps_of(page)
    with tempfile.TemporaryDirectory(prefix="shardkv-docs-", ignore_cleanup_errors=True) as directory:
        work, logs = Path(directory), shlex.quote(directory)
        script = "".join(f"eval {shlex.quote(step.command)} >{logs}/{i}.out 2>{logs}/{i}.err || exit\n"
                         f": >{logs}/{i}.ok\n" for i, step in enumerate(steps))
        if any(block.language == "js" for block in blocks(page)):
            (work / "node_modules").symlink_to(node_package.install(BUILD))
        run_shell(script, work, environment | prepare(work))
        for i, step in enumerate(steps):
            output, errors = ((work / f"{i}.{stream}").read_text() for stream in ("out", "err"))
            report = f"block at line {step.line}\n$ {step.command}\n{output}\nstandard error:\n{errors}"
            assert (work / f"{i}.ok").exists(), f"command failed or timed out: {report}"
            if step.output is not None:
                pattern = ".*".join(map(re.escape, step.output.rstrip().split("...")))
                assert re.fullmatch(pattern, output.rstrip(), re.DOTALL), (
                    f"wrong output: {report}\nexpected:\n{step.output}")
    return len(steps)


class Examples(unittest.TestCase):
    """Has one test for each page."""

    @classmethod
    def setUpClass(cls):
        cls.cluster = cluster = cls.enterClassContext(Nodes(BUILD, "--insecure"))
        cluster.environment["SHARDKV_CONTROLLERS"] = cluster.addresses
        cls.redis_port, cls.etcd_port = free_ports(2)
        cluster[1].start(f"--join={cluster.join}", f"--redis-listen=127.0.0.1:{cls.redis_port}",
                         f"--etcd-listen=127.0.0.1:{cls.etcd_port}")
        for number in (2, 3, 4):  # as the quickstart leaves them
            cluster[number].start(f"--join={cluster.join}")
        cluster.ctl("init", "--cluster=quickstart", "--shards=64")
        cluster.settle(4)
        wait_for(lambda: cluster[1].logged("redis.listening") and cluster[1].logged("etcd.listening"), "the gateways listen")

    @classmethod
    def add(cls, path):
        def test(self):
            page = QUICKSTART_CONTROLLERS.sub(lambda found: self.cluster.addresses if found[1] else self.cluster[1].address,
                                              path.read_text(encoding="utf-8"))
            page = re.sub(r"redis-cli( -p 6379)?", f"redis-cli -e -p {self.redis_port}", page)  # -e: fail on an error reply
            page = re.sub(r"etcdctl( --endpoints[= ]\S+)?", f"etcdctl --endpoints=127.0.0.1:{self.etcd_port} --command-timeout=30s", page)
            if "$ grpcurl " in page and not shutil.which("grpcurl"):
                self.skipTest("grpcurl is missing; tests/run.sh installs it with micromamba")
            self.assertGreater(run_page(page, self.cluster.environment), 0)

        setattr(cls, "test_" + re.sub(r"\W", "_", str(path.relative_to(ROOT))), test)


class Runner(unittest.TestCase):
    def test_rejects_wrong_examples(self):
        for block, reason in (
            ("\ntrue", "unknown fence"),
            ("ruby\nputs 1", "unknown fence"),
            ("sh\nfalse && true\ntrue", "command failed"),
            ("sh\nfalse | cat", "command failed"),
            ("console\n$ echo ab\na", "wrong output"),
            ("console\n$ echo a", "wrong output"),
            ("console\necho a", "without a command"),
            ("python\nraise SystemExit(1)", "command failed"),
            ("python\n# unused.py\npass", "no command uses"),
            ("c\nint main(void) { return 1; }", "command failed"),
        ):
            with self.subTest(block), self.assertRaisesRegex(AssertionError, reason):
                run_page(f"```{block}\n```\n", dict(os.environ))


if __name__ == "__main__":
    for source in (ROOT / "README.md", *sorted((ROOT / "docs/guide").rglob("*.md"))):
        Examples.add(source)
    run_tests(sys.argv[2:], verbosity=2)
