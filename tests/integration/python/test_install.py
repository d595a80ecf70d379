"""The Python package as CMake installs it, and as a wheel.

    test_install.py BUILD_DIR PACKAGE_SOURCE
"""
from __future__ import annotations

import glob
import os
import re
import subprocess
import sys
import tempfile
import unittest
import zipfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "support", "python"))
from checks import run_tests
from cluster import Cluster

BUILD, SOURCE = os.path.abspath(sys.argv[1]), os.path.abspath(sys.argv[2])
# Debian's packages are for Debian's Python, which need not be the first one in PATH.
PYTHON = "/usr/bin/python3" if os.path.exists("/usr/bin/python3") else sys.executable
# What is found, and whether it works: nobody listens at port 1.
PROGRAM = """
import shardkv, shardkv._library
print(shardkv.__file__)
print(shardkv._library.library()._name)
print(shardkv._library.library().skv_version().decode())
try:
    shardkv.connect("127.0.0.1:1", open_timeout=0.2)
except shardkv.NotDone as error:
    print(error)
"""
# Uses a cluster before and after a fork, then prints the files that doing so has mapped.
USER = """
import os, ssl, shardkv
def mapped(): return {line.split()[-1] for line in open("/proc/self/maps") if ".so" in line}
before = mapped()
with shardkv.connect() as db:
    assert db.incr("n") == 1
    if os.fork() == 0:
        os._exit(db.incr("n"))
    assert (os.waitstatus_to_exitcode(os.wait()[1]), db.incr("n")) == (2, 3)
print(*mapped() - before)
"""


def run(*command: str, **environment: str) -> str:
    clean = {name: value for name, value in os.environ.items() if name not in ("SHARDKV_LIBRARY", "PYTHONPATH")}
    ended = subprocess.run(
        command, env=clean | environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=100, check=False
    )
    if ended.returncode != 0:
        raise AssertionError(f"{command} ended with {ended.returncode}: {ended.stdout}{ended.stderr}")
    return ended.stdout


class Install(unittest.TestCase):
    def setUp(self) -> None:
        self.work = self.enterContext(tempfile.TemporaryDirectory())

    def test_by_cmake(self) -> None:
        for component in ("library", "python"):
            run("cmake", "--install", BUILD, "--component", component, "--prefix", self.work)
        (package,) = glob.glob(f"{self.work}/lib/python3*/dist-packages")
        (library,) = glob.glob(f"{self.work}/lib/**/libshardkv.so.0", recursive=True)
        self.assertEqual(set(os.listdir(f"{package}/shardkv")) - set(os.listdir(f"{SOURCE}/shardkv")), {"library-path"})
        self.assertEqual(set(os.listdir(f"{SOURCE}/shardkv")) - set(os.listdir(f"{package}/shardkv")) - {"__pycache__"}, set())
        file, used, _, refused = run(PYTHON, "-c", PROGRAM, PYTHONPATH=package).splitlines()
        self.assertEqual((file, used), (f"{package}/shardkv/__init__.py", library))
        self.assertIn("not connected: ", refused)

    def test_as_a_wheel_without_a_network(self) -> None:
        before = sorted(os.listdir(SOURCE))
        run(PYTHON, "-m", "pip", "wheel", "--no-index", "--no-deps", "--config-settings=bundle=no", "-w", self.work, SOURCE)
        self.assertEqual(sorted(os.listdir(SOURCE)), before)
        (wheel,) = glob.glob(f"{self.work}/*.whl")
        with zipfile.ZipFile(wheel) as archive:
            archive.extractall(f"{self.work}/root")
        self.assertEqual(
            sorted(os.path.basename(path) for path in glob.glob(f"{self.work}/root/shardkv/*")),
            sorted(name for name in os.listdir(f"{SOURCE}/shardkv") if name != "__pycache__"),
        )
        library = f"{BUILD}/lib/libshardkv.so.0"
        _, used, version, refused = run(
            PYTHON, "-c", PROGRAM, PYTHONPATH=f"{self.work}/root", SHARDKV_LIBRARY=library
        ).splitlines()
        self.assertEqual(used, library)
        self.assertIn("not connected: ", refused)
        self.assertEqual(os.path.basename(wheel), f"shardkv-{version}-py3-none-any.whl")

    def install(self, *arguments: str, **environment: str) -> str:
        """Installs into a new virtual environment, and returns its Python."""
        python = f"{self.work}/venv/bin/python"
        run(PYTHON, "-m", "venv", "--without-pip", f"{self.work}/venv")
        run(PYTHON, "-m", "pip", "--python", python, "install", "--no-index", *arguments, **environment)
        return python

    def test_wheel_needs_only_the_c_and_cpp_runtimes(self) -> None:
        library = f"{BUILD}/lib/libshardkv.so.0"
        if not re.search(r"libgrpc\S* => (/usr)?/lib/", run("ldd", library)):
            self.skipTest("only Debian's gRPC can be bundled")
        run(PYTHON, "-m", "pip", "wheel", "--no-index", "-w", self.work, SOURCE, SHARDKV_LIBRARY=library)
        (wheel,) = glob.glob(f"{self.work}/*-py3-none-manylinux_2_*_{os.uname().machine}.whl")
        with zipfile.ZipFile(wheel) as archive:
            for name in ("libgrpc", "libssl", "libabsl", "libnanopb", "Apache-2.0"):
                self.assertIn(f"/licenses/{name}", " ".join(archive.namelist()))
        with Cluster(f"{BUILD}/bin") as cluster:
            python = self.install(wheel)
            with open(f"{SOURCE}/../../docs/guide/python.md", encoding="utf-8") as guide:
                (example,) = re.findall(r"(?s)# transfer\.py\n(.*?)```", guide.read())
            self.assertEqual(run(python, "-I", "-c", example, SHARDKV_CONTROLLERS=cluster.controllers), "70 30\n")
            mapped = run(python, "-c", USER, SHARDKV_CONTROLLERS=cluster.controllers).split()
        self.assertIn("shardkv-libssl", " ".join(mapped))
        outside = {os.path.basename(path).split(".")[0] for path in mapped if "/shardkv.libs/" not in path}
        self.assertLessEqual(outside, {"libstdc++", "libgcc_s", "libm", "libdl"})  # some builds of libstdc++ need glibc's libdl

    def test_editable(self) -> None:
        library = os.path.realpath(f"{BUILD}/lib/libshardkv.so.0")
        file, used, _, _ = run(self.install("-e", SOURCE, SHARDKV_LIBRARY=library), "-B", "-c", PROGRAM).splitlines()
        self.assertEqual((file, used), (os.path.realpath(f"{SOURCE}/shardkv/__init__.py"), library))


if __name__ == "__main__":
    run_tests([])
