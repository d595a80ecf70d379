"""Runs the applications in apps/, which use unchanged third-party libraries."""
# No script runs the libraries' own test suites. To repeat such a run, start Redis and then a gateway on port 6379 in a
# private network namespace. The Debian, npm or conda-forge packages of these versions include the tests:
#
#   Bottleneck 2.19.5  mocha -g Cluster-only, with ioredis; it asserts durations, so it needs an idle machine
#   Bull 3.3.10        mocha
#   django-rq 2.7.0    django test django_rq, with RQ 1.13.0
#   go-redis 5.2.9     Ginkgo, without server startup and the Cluster, Sentinel, ring and race tests
#   huey 2.6.0         the Redis storage tests, with redis-py 7.4.0
#   ioredis 1.15.1     mocha
#   node-resque 9.7.1  jest, with ioredis 5
#   Redigo 1.8.3       go test in redis/, without server startup
#   redis-lua 2.0.5    a minimal runner instead of Telescope, without the connect timeout test
#   redis-py 6.4.0     the 11 files on commands, the command parser, pipelines, pub/sub, scripts, functions, locks,
#                      MONITOR, encodings, hashes and caching, without tests that need other servers, TLS or modules
#
# Some tests fail intermittently on a loaded machine:
#
# - Bull's lock renewal test closes its queue during startup, and can hang after the queue has disconnected. The cause is
#   unknown.
# - A go-redis test closes its client when a message arrives, which can be before the reply to PUBLISH.
# - node-resque's retry tests expect one attempt, but the scheduler can start the next attempt before they check.

import contextlib
import os
import signal
import subprocess
from pathlib import Path

from node_package import install_redis_libraries
from redis_gateway import BIN_DIR

APPS = Path(__file__).resolve().parent / "apps"


def url_of(server, database=0):
    return f"redis://127.0.0.1:{server.port}/{database}"


@contextlib.contextmanager
def running(command, output, **variables):
    """Kills the process and its process group at the end."""
    if command[0] == "node":
        variables["NODE_PATH"] = str(install_redis_libraries(Path(BIN_DIR).resolve().parent))
    with subprocess.Popen(["setpriv", "--pdeathsig=KILL", *command], cwd=APPS, start_new_session=True, bufsize=0,
                          env=os.environ | {"PYTHONDONTWRITEBYTECODE": "1"} | variables,
                          stdin=subprocess.PIPE, stdout=output, stderr=subprocess.STDOUT) as process:
        try:
            yield process
        finally:
            if process.returncode is None:
                os.killpg(process.pid, signal.SIGKILL)
