#!/usr/bin/env bash
# The build refuses an upward include: compiles, with each room's own flags from the compilation database, a file that includes a header
# of every other room, and expects the compiler to find exactly those that the room may use.
#
#   check_includes.sh SOURCE_DIR BUILD_DIR
set -euo pipefail
exec python3 - "$1" "$2" <<'PYTHON'
import json
import os
import shlex
import subprocess
import sys
import tempfile

source, build = sys.argv[1:]

# Room -> rooms it may use, and one header of each room to try.
ROOMS = {
    "base": [],
    "raft/core": ["base"],
    "raft/wal": ["base", "raft/core"],
    "proto": ["base"],
    "rpc": ["base"],
    "auth": ["base", "proto", "rpc"],
    "raft/node": ["base", "raft/core", "raft/wal", "proto", "rpc", "auth"],
    "monitor": ["base", "raft/core", "raft/wal", "proto", "rpc", "auth", "raft/node"],
    "client": ["base", "proto", "rpc"],
    "shardctrler": ["base", "raft/core", "raft/wal", "proto", "rpc", "auth", "raft/node"],
    "shardkv/store": ["base", "proto"],
    "shardkv/machine": ["base", "raft/core", "raft/wal", "proto", "rpc", "auth", "raft/node", "shardkv/store"],
    "shardkv/service": ["base", "raft/core", "raft/wal", "proto", "rpc", "auth", "raft/node", "shardkv/store", "shardkv/machine"],
    "shardkv/move": ["base", "raft/core", "raft/wal", "proto", "rpc", "auth", "raft/node", "client", "shardkv/store", "shardkv/machine",
                     "shardkv/service"],
    "mapreduce": ["base", "proto", "rpc", "client"],
}
HEADERS = {
    "base": "base/error.h",
    "raft/core": "raft/core/core.h",
    "raft/wal": "raft/wal/wal.h",
    "proto": "proto/config.h",
    "rpc": "rpc/rpc.h",
    "auth": "auth/auth.h",
    "raft/node": "raft/node/node.h",
    "monitor": "monitor/exporter.h",
    "client": "client/shardkv.h",
    "shardctrler": "shardctrler/service.h",
    "shardkv/store": "shardkv/store/store.h",
    "shardkv/machine": "shardkv/machine/kv_machine.h",
    "shardkv/service": "shardkv/service/service.h",
    "shardkv/move": "shardkv/move/mover.h",
    "mapreduce": "mapreduce/job.h",
}

# What a room of shardkv shows to the others; the rest is for its own files.
DOORS = {
    "shardkv/store": {"store.h", "store_failure.h", "write_buffer.h"},
    "shardkv/machine": {"kv_machine.h", "kv_command.h", "change_log.h", "kv_barrier.h", "kv_sample.h", "kv_move_clock.h"},
    "shardkv/service": {"service.h", "comparison.h", "scrubber.h", "strain.h"},
    "shardkv/move": {"move_service.h", "mover_runtime.h", "founding_guard.h", "quota_exchange.h"},
}

flags = {}
with open(os.path.join(build, "compile_commands.json"), encoding="utf-8") as database:
    for entry in json.load(database):
        room = os.path.relpath(os.path.dirname(entry["file"]), source)
        if room in ROOMS and room not in flags:
            words = shlex.split(entry["command"])
            compiler = next(w for w in words if os.path.basename(w) in ("cc", "gcc", "clang"))
            includes = [w for w in words if w.startswith("-I")]
            includes += [f"-isystem{words[i + 1]}" for i, w in enumerate(words) if w == "-isystem"]
            flags[room] = [compiler, *includes]

failures = [f"no file of {room} in the compilation database" for room in ROOMS if room not in flags]
tried = 0
with tempfile.TemporaryDirectory() as directory:
    for room, command in flags.items():
        for other, header in HEADERS.items():
            path = os.path.join(directory, "try.c")
            with open(path, "w", encoding="utf-8") as file:
                file.write(f'#include "{header}"\n')
            result = subprocess.run([*command, "-std=c17", "-fsyntax-only", path], capture_output=True)
            found = result.returncode == 0
            wanted = other == room or other in ROOMS[room]
            tried += 1
            if found != wanted:
                failures.append(f"{room} {'can' if found else 'cannot'} include {header}")
    # What the flags cannot refuse: a way around them by a relative path, and another room's own headers.
    used = set()
    for folder, _, files in os.walk(source):
        room = os.path.relpath(folder, source)
        if room not in [*ROOMS, "shardkv"] and not any(room.startswith(r + "/") for r in ROOMS):
            continue
        for name in files:
            if name.endswith((".c", ".h")):
                with open(os.path.join(folder, name), encoding="utf-8") as file:
                    for number, line in enumerate(file, 1):
                        if line.startswith('#include "..'):
                            failures.append(f"{room}/{name}:{number} includes by a relative path")
                        header = line.split('"')[1] if line.startswith('#include "') else ""
                        other = os.path.dirname(header)
                        if other in DOORS and other != room:
                            used.add(header)
                            if os.path.basename(header) not in DOORS[other]:
                                failures.append(f"{room}/{name}:{number} includes {header}, which is {other}'s own")
    doors = {f"{room}/{name}" for room, names in DOORS.items() for name in names}
    failures += [f"{header} is shown to others, and none of them includes it" for header in doors - used]
for failure in failures:
    print("FAIL:", failure)
print(f"{tried} includes tried")
sys.exit(1 if failures else 0)
PYTHON
