"""shardkv.hpp as it is installed, in a program built with sanitizers, on a cluster of real processes.

    test_binding.py BUILD_DIR C++_COMPILER
"""
from __future__ import annotations

import contextlib
import glob
import os
import shutil
import subprocess
import sys
import tempfile

BUILD, COMPILER = os.path.abspath(sys.argv[1]), sys.argv[2]
HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "..", "support", "python"))

from cluster import Cluster  # noqa: E402  (found a moment ago)

# The header is included as a program's own, so that its warnings count.
FLAGS = "-std=c++23 -Wall -Wextra -Wconversion -Wpedantic -Werror -g -fsanitize=address,undefined -fno-sanitize-recover=all"


def build(work: str) -> tuple[str, str]:
    """The program, and the folder of its library."""
    subprocess.run(
        ["cmake", "--install", BUILD, "--component", "library", "--prefix", work], stdout=subprocess.DEVNULL, check=True
    )
    (library,) = glob.glob(f"{work}/lib/**/libshardkv.so", recursive=True)
    folder, program = os.path.dirname(library), f"{work}/program"
    source = os.path.join(HERE, "test_binding.cpp")
    subprocess.run(
        [COMPILER, *FLAGS.split(), f"-I{work}/include", source, "-o", program, f"-L{folder}", "-lshardkv", "-pthread"],
        check=True,
    )
    return program, folder


def run(program: str, folder: str, cluster: Cluster) -> int:
    environment = cluster.environment | {"LD_LIBRARY_PATH": folder}
    with contextlib.ExitStack() as stopped, subprocess.Popen(
        [program], env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        assert process.stdin is not None and process.stdout is not None
        for line in process.stdout:
            print(line, end="", flush=True)
            if line == "stop the group\n":
                stopped.enter_context(cluster.stopped_group())
            elif line == "wake the group\n":
                stopped.close()
            else:
                continue
            process.stdin.write("done\n")
            process.stdin.flush()
        return process.wait()


def main() -> int:
    if shutil.which(COMPILER) is None:
        print(f"SKIP: {COMPILER} is not installed")
        return 77
    with tempfile.TemporaryDirectory() as work:
        program, folder = build(work)
        with Cluster(os.path.join(BUILD, "bin")) as cluster:
            return run(program, folder, cluster)


if __name__ == "__main__":
    sys.exit(main())
