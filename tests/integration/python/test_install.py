"""The Python package as CMake installs it, and as a wheel.

    test_install.py BUILD_DIR PACKAGE_SOURCE
"""
from __future__ import annotations

import glob
import os
import subprocess
import sys
import tempfile
import unittest
import zipfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "support", "python"))
from checks import run_tests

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
        for name in ("pip", "setuptools", "wheel"):
            if run(PYTHON, "-c", f"import importlib.util; print(importlib.util.find_spec('{name}'))") == "None\n":
                self.skipTest(f"{PYTHON} has no {name}: install python3-{name}")
        before = sorted(os.listdir(SOURCE))
        run(PYTHON, "-m", "pip", "wheel", "--no-index", "--no-deps", "--wheel-dir", self.work, SOURCE)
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


if __name__ == "__main__":
    run_tests([])
