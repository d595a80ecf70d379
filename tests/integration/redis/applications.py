"""Runs the applications in apps/, which use unchanged third-party libraries."""
import contextlib
import fcntl
import os
import shutil
import signal
import subprocess
from pathlib import Path

from node_package import npm
from redis_gateway import BIN_DIR

APPS = Path(__file__).resolve().parent / "apps"


def node_modules():
    """Installs the pinned packages into the build directory. Tests share them until the lock file changes."""
    work = Path(BIN_DIR).resolve().parent / "redis-apps"
    stamp, pinned = work / "installed.json", (APPS / "package-lock.json").read_bytes()
    work.mkdir(exist_ok=True)
    with (work / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not stamp.exists() or stamp.read_bytes() != pinned:
            for name in (".npmrc", "package.json", "package-lock.json"):
                shutil.copy(APPS / name, work)
            npm(work, "ci", "--ignore-scripts", "--omit=optional")
            stamp.write_bytes(pinned)
    return work / "node_modules"


def url_of(server, database=0):
    return f"redis://127.0.0.1:{server.port}/{database}"


@contextlib.contextmanager
def running(command, output, **variables):
    """Kills the process and its process group at the end."""
    if command[0] == "node":
        variables["NODE_PATH"] = str(node_modules())
    with subprocess.Popen(["setpriv", "--pdeathsig=KILL", *command], cwd=APPS, start_new_session=True, bufsize=0,
                          env=os.environ | {"PYTHONDONTWRITEBYTECODE": "1"} | variables,
                          stdin=subprocess.PIPE, stdout=output, stderr=subprocess.STDOUT) as process:
        try:
            yield process
        finally:
            if process.returncode is None:
                os.killpg(process.pid, signal.SIGKILL)
