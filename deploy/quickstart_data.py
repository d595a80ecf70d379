#!/usr/bin/env python3
"""What deploy/quickstart.sh needs beyond a shell: its data set and its checks.

    quickstart_data.py packages            this Debian's package database as JSON lines: {"key": "package/<name>", "value": record}
    quickstart_data.py normal PREFIX       JSON lines from standard input: those whose key starts with PREFIX, sorted, in one form
    quickstart_data.py shards              the number of shards of each group, from `shardctl status --json` on standard input
    quickstart_data.py settled COUNT       exit code 0 if `shardctl node list --json` on standard input shows COUNT nodes up and nothing to move
    quickstart_data.py free-port FIRST     the first port from FIRST on which a server can listen at 127.0.0.1
    quickstart_data.py writer STOP         appends numbered tokens to eight keys, one after the other, until the file STOP is there; prints
                                           "key token outcome" for each, and on standard error how long the slowest took in ms
    quickstart_data.py appends ACKNOWLEDGED VALUE...
                                           every acknowledged token is in its key's value once and in order, and nothing else is
"""
import contextlib
import itertools
import json
import os
import socket
import sys
import time

STATUS = "/var/lib/dpkg/status"


def packages():
    with open(STATUS, encoding="utf-8", errors="replace") as file:
        paragraphs = [p.strip("\n") for p in file.read().split("\n\n")]
    rows = {}
    for record in filter(None, paragraphs):
        fields = dict(
            line.split(": ", 1) for line in record.split("\n") if line[:1].strip() and ": " in line
        )
        key = f"package/{fields['Package']}"
        if key in rows:  # installed for a second architecture
            key += f":{fields['Architecture']}"
        rows[key] = record
    for key, record in rows.items():
        print(json.dumps({"key": key, "value": record}))


def normal(prefix):
    rows = (json.loads(line) for line in sys.stdin)
    wanted = sorted((r["key"], r["value"]) for r in rows if r.get("key", "").startswith(prefix))
    for key, value in wanted:
        print(json.dumps({"key": key, "value": value}, sort_keys=True))


def shards() -> None:
    groups = json.load(sys.stdin)["groups"]
    print("  ", ", ".join(f"group {group['id']} serves {group['shards']} shards" for group in groups))


def settled(count: int) -> None:
    report = json.loads(sys.stdin.read() or "{}")  # empty while the controllers elect a leader
    up = sum(node["state"] == "up" for node in report.get("nodes", []))
    sys.exit(0 if report.get("settled") and up == count else 1)


def free_port(first: str) -> int:
    if not first.isdecimal() or not 0 < int(first) < 65536:
        sys.exit(f"'{first}' is not a port number")
    for port in range(int(first), min(int(first) + 100, 65536)):
        with contextlib.suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return port
    sys.exit(f"cannot listen on port {first} or the ports after it")


def writer(stop):
    sys.path.insert(0, os.path.join(os.path.dirname(__file__), "..", "client", "python"))
    import shardkv  # needs the library, which is not built yet when other commands run

    longest = 0.0
    with shardkv.connect(cluster=os.environ["SHARDKV_CLUSTER"]) as db:
        for number in itertools.count(1):
            if os.path.exists(stop):
                break
            key = f"quickstart/writer-{number % 8}"
            begun = time.monotonic()
            try:
                db.append(key, f"{number},")
                outcome = "done"
            except shardkv.Unknown:
                outcome = "unknown"
            except shardkv.NotDone:
                outcome = "not-done"
            longest = max(longest, time.monotonic() - begun)
            print(key, number, outcome, flush=True)
    print(f"{longest * 1000:.1f}", file=sys.stderr)


def appends(acknowledged, values):
    """`acknowledged` has lines "key token outcome"; each value file is named <anything>.<last part of its key>."""
    sent = {}
    with open(acknowledged, encoding="ascii") as file:
        for line in file:
            key, token, outcome = line.split()
            sent.setdefault(key.rsplit("-", 1)[1], []).append((int(token), outcome))
    done = 0
    for path in values:
        name = os.path.basename(path).rsplit(".", 1)[1]
        with open(path, encoding="ascii") as file:
            found = [int(token) for token in file.read().strip().rstrip(",").split(",") if token]
        tried = sent.get(name, [])
        if found != sorted(set(found)):
            sys.exit(f"{name}: a token is duplicated or out of order: {found}")
        missing = [t for t, outcome in tried if outcome == "done" and t not in found]
        if missing:
            sys.exit(f"{name}: acknowledged appends are missing: {missing}")
        strangers = set(found) - {t for t, outcome in tried if outcome in ("done", "unknown")}
        if strangers:
            sys.exit(f"{name}: unexpected appends are present: {sorted(strangers)}")
        done += sum(outcome == "done" for _, outcome in tried)
    print(f"   {done} appends were acknowledged; each was applied once, in order")


def main():
    command, arguments = sys.argv[1], sys.argv[2:]
    if command == "packages":
        packages()
    elif command == "normal":
        normal(arguments[0])
    elif command == "settled":
        settled(int(arguments[0]))
    elif command == "shards":
        shards()
    elif command == "free-port":
        print(free_port(arguments[0]))
    elif command == "writer":
        writer(arguments[0])
    elif command == "appends":
        appends(arguments[0], arguments[1:])
    else:
        sys.exit(__doc__)


if __name__ == "__main__":
    main()
