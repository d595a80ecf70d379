"""Runs Redis's own Tcl tests against Redis and the gateway (docs/development/testing.md).

Usage: full_tcl_suite.py [UNIT...]
SHARDKV_REDIS_SOURCE names an unpacked Redis source tree. By default, apt downloads Debian's into build/.
ONLY selects tests by a regular expression.
"""
# Each unit runs in a network namespace, first against redis-server and then against the gateway. The tests that Redis
# passes are the baseline, which is cached. A baseline test that does not run on the gateway counts as failed. Both runs
# use the suite's mode for an external server, without the slow tests and those that need replication, DEBUG, SAVE or
# maxmemory. The tests are unchanged, but tcl_hooks.tcl keeps one failure from spreading.

import collections
import hashlib
import json
import os
import re
import socket
import subprocess
import sys
from pathlib import Path

import tomllib
from cluster import Cluster
from debian_source import download_source
from redis_gateway import BIN_DIR, Gateway, Redis

HERE = Path(__file__).resolve().parent
CACHE = HERE.parents[2] / "build" / "redis-tcl"
HOOKS = HERE / "tcl_hooks.tcl"
UNITS = {name: f"unit/type/{name}" for name in ("string", "incr", "hash", "list", "set", "zset", "stream", "stream-cgroups")}
UNITS |= {name: f"unit/{name}" for name in ("expire", "keyspace", "multi", "pubsub", "scripting", "scan", "hyperloglog",
                                            "geo", "dump", "tracking", "functions")}
OPTIONS = ["--singledb", "--ignore-encoding", "--ignore-digest", "--durable",
           "--tags", "-needs:repl -needs:debug -needs:save -needs:config-maxmemory -slow"]
LEFT_OUT = "server internals"
REQUIRED_SHARE = 0.95
TEST_TIMEOUT_S = 600
PASSED = "passed"


def enter_namespace():
    """Some tests make a server connect to fixed ports."""
    source = Path(os.environ.get("SHARDKV_REDIS_SOURCE", CACHE / "source")).resolve()
    if "SHARDKV_REDIS_SOURCE" not in os.environ and not source.exists():
        download_source("redis", source)
    user = [] if os.getuid() == 0 else ["--user", "--map-root-user"]
    os.execvpe("unshare", ["unshare", "--net", *user, "sh", "-c", 'ip link set lo up && exec "$@"', "sh", sys.executable, "-Bu", *sys.argv],
               {**os.environ, "SHARDKV_REDIS_SOURCE": str(source), "SHARDKV_TCL_ISOLATED": "1"})


def read_results(packets):
    """Maps each test's name to PASSED or to its error. A repeated name gets a number."""
    results, seen, running = {}, collections.Counter(), []
    try:
        for line in packets:
            status, _, encoded = line.partition(" ")
            text = bytes.fromhex(encoded).decode(errors="replace")
            if status == "testing":
                seen[text] += 1
                running.append(text if seen[text] == 1 else f"{text} [{seen[text]}]")
                results[running[-1]] = "did not finish"
            elif status in ("ok", "err") and running:
                results[running.pop()] = PASSED if status == "ok" else text.partition("\n")[2]
            elif status in ("err", "exception"):
                print(f"error outside a test: {text[:400]}")
            elif status == "done" and text != "hooks":
                break
    except TimeoutError:
        print(f"no progress in {TEST_TIMEOUT_S} seconds")
    return results


def run_unit(source, unit, server, *options):
    """Takes the place of the suite's coordinator, which sends jobs to a client process."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(TEST_TIMEOUT_S)
        process = subprocess.Popen(["setpriv", "--pdeathsig=KILL", "tclsh", "tests/test_helper.tcl", "--host", "127.0.0.1",
                                    "--port", str(server.port), *OPTIONS, *options, "--client", str(listener.getsockname()[1])], cwd=source)
        try:
            with listener.accept()[0] as connection, connection.makefile() as packets:
                connection.settimeout(TEST_TIMEOUT_S)
                packets.read(int(packets.readline()))  # the greeting
                for job in (b"run_code {hooks hooks {source {%s}}}" % bytes(HOOKS), b"run " + UNITS[unit].encode()):
                    connection.sendall(b"%d\n%s" % (len(job), job))
                return read_results(packets)
        finally:
            process.kill()
            process.wait()


def baseline(source, unit):
    """The tests that Redis passes. A run with failures is not cached, since load can cause them."""
    inputs = [subprocess.check_output(["redis-server", "--version"]), HOOKS.read_bytes(), str(OPTIONS).encode(),
              (source / f"tests/{UNITS[unit]}.tcl").read_bytes()]
    path = CACHE / f"{unit}-{hashlib.sha256(b''.join(inputs)).hexdigest()[:16]}.json"
    if path.exists():
        return json.loads(path.read_text())
    with Redis("--enable-debug-command", "local") as redis:
        results = run_unit(source, unit, redis)
    passed = [name for name, result in results.items() if result == PASSED]
    assert passed, f"Redis passes no test of {unit}"
    if len(passed) == len(results):
        path.write_text(json.dumps(passed))
    else:
        print(f"{unit}: Redis itself fails {sorted(results.keys() - passed)}")
    return passed


def classify(unit, names, results):
    entries = tomllib.loads((HERE / "tcl_failures.toml").read_text()).get(unit, [])
    assert all(entry["reason"] and entry["kind"] in (LEFT_OUT, "difference") for entry in entries)
    kinds = {name: entry["kind"] for entry in entries for name in entry["tests"]}
    counts = collections.Counter()
    for name in names:
        result = results.get(name, "did not run")
        kind = kinds.get(name, "unexpected")
        counts[PASSED if result == PASSED else kind] += 1
        if result != PASSED and kind == "unexpected":
            print(f"FAILED {unit}: {name}\n    {' '.join(result.split())[:300]}")
        elif result == PASSED and name in kinds:
            print(f"listed, but passed: {unit}: {name}")
    return counts


def main():
    units = [name.rpartition("/")[2] for name in sys.argv[1:]] or list(UNITS)
    if not set(units) <= set(UNITS):
        sys.exit(f"{__doc__}Units: {' '.join(UNITS)}")
    CACHE.mkdir(parents=True, exist_ok=True)
    if "SHARDKV_TCL_ISOLATED" not in os.environ:
        enter_namespace()
    source = Path(os.environ["SHARDKV_REDIS_SOURCE"])
    only = os.environ.get("ONLY", "")
    baselines = {unit: [name for name in baseline(source, unit) if re.search(only, name)] for unit in units}
    total = collections.Counter()
    with Cluster(BIN_DIR) as cluster:
        for unit, names in baselines.items():
            with Gateway(cluster) as gateway:
                counts = classify(unit, names, run_unit(source, unit, gateway, *(["--only", f"/{only}"] if only else [])))
            print(f"{unit}: Redis passes {len(names)}; the gateway: {dict(counts)}")
            total += counts
    counted = total.total() - total[LEFT_OUT]
    print(f"passed {total[PASSED]} of {counted} ({total[PASSED] / counted:.1%}): {dict(total)}")
    if total["unexpected"]:
        sys.exit("tcl_failures.toml does not list all failures")
    if len(baselines) == len(UNITS) and total[PASSED] < REQUIRED_SHARE * counted:
        sys.exit(f"at least {REQUIRED_SHARE:.0%} must pass")


if __name__ == "__main__":
    main()
