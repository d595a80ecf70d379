#!/usr/bin/env bash
# The build refuses an upward include: compiles, with each room's own flags from the compilation database, a file that includes a header
# of every other room, and expects the compiler to find exactly those that the room may use.
#
#   check_includes.sh SOURCE_DIR BUILD_DIR
set -euo pipefail
exec python3 - "$1" "$2" <<'PYTHON'
import json
import os
import pathlib
import re
import shlex
import subprocess
import sys
import tempfile

source, build = sys.argv[1:]

# Room -> rooms it may use, and one header of each room to try.
REPLICA = ["base", "raft/core", "raft/wal", "proto"]
RUNTIME = [*REPLICA, "raft/replica", "base/rpc"]
NODE = [*RUNTIME, "cluster/policy", "server/auth"]
CLIENT = ["base", "proto", "base/rpc"]
CONTROL = [*CLIENT, "client", "cluster/placement"]
GATEWAY = [*CLIENT, "client", "server/monitor/http", "gateway/common"]


def redis(*features):
    """What a module above the Redis gateway's commands may use."""
    return [*GATEWAY, *(f"gateway/redis/{name}" for name in ("protocol", "storage", "commands", *features))]


ROOMS = {
    "base": [],
    "base/interpose": ["base"],
    "raft/core": ["base"],
    "raft/wal": ["base", "raft/core"],
    "proto": ["base"],
    "cluster/policy": ["base", "proto"],
    "cluster/placement": ["base", "proto"],
    "base/rpc": ["base"],
    "server/auth": ["base", "proto", "cluster/policy", "base/rpc"],
    "raft/replica": REPLICA,
    "raft/runtime": RUNTIME,
    "server": [*NODE, "base/interpose", "raft/runtime"],
    "server/api": ["base", "base/interpose", "proto", "cluster/policy", "base/rpc", "server/auth", "client"],
    "server/monitor/http": ["base", "base/rpc"],
    "server/monitor": [*NODE, "base/interpose", "raft/runtime", "server", "server/monitor/http"],
    "node/web": [*NODE, "base/interpose", "raft/runtime", "server", "server/monitor/http", "server/monitor"],
    "client": CLIENT,
    "cluster/control": [*CONTROL, "cluster/policy"],
    "backup/formats": ["base", "proto"],
    "backup": [*CLIENT, "client"],
    "node": [*NODE, *CONTROL, "base/interpose", "raft/runtime", "server", "server/monitor/http", "server/monitor", "cluster/control", "server/api", "node/web"],
    "shardctrler": [*NODE, *CONTROL, "raft/runtime", "cluster/control"],
    "shardkv/store": ["base", "base/interpose", "proto"],
    "shardkv/machine": [*RUNTIME, "base/interpose", "raft/runtime", "shardkv/store"],
    "shardkv/service": [*NODE, "base/interpose", "raft/runtime", "shardkv/store", "shardkv/machine"],
    "shardkv/move": [*NODE, "base/interpose", "raft/runtime", "client", "shardkv/store", "shardkv/machine", "shardkv/service"],
    "mapreduce": [*CLIENT, "client", "backup"],
    "gateway/common/net": GATEWAY,
    "gateway/redis/protocol": GATEWAY,
    "gateway/redis/storage": GATEWAY,
    "gateway/redis/commands": redis(),
    "gateway/redis/activity": redis(),
    "gateway/redis/events": redis(),
    "gateway/redis/pubsub": redis("events"),
    "gateway/redis/tracking": redis("events", "pubsub"),
    "gateway/redis/rdb": redis(),
    "gateway/redis/script": redis("rdb"),
    "gateway/redis/import": redis("rdb"),
    "gateway/redis/export": redis("rdb", "script", "import"),
    "gateway/redis/dispatch": redis("activity", "events", "pubsub", "tracking", "rdb", "script"),
    "gateway/redis/server": redis("activity", "events", "pubsub", "tracking", "rdb", "script", "import", "export", "dispatch"),
    "gateway/etcd/server": [*CLIENT, "client", "backup/formats", "cluster/policy", "server/auth", "server/monitor/http", "gateway/common", "gateway/etcd"],
    "shardctl": [*CONTROL, "cluster/control", "cluster/policy", "server/auth", "backup/formats", "backup"],
}
HEADERS = {
    "base": "base/error.h",
    "base/interpose": "base/interpose/server_reads.h",
    "raft/core": "raft/core/core.h",
    "raft/wal": "raft/wal/wal.h",
    "proto": "proto/config.h",
    "cluster/policy": "cluster/policy/roles.h",
    "cluster/placement": "cluster/placement/plan.h",
    "cluster/control": "cluster/control/issuer.h",
    "node": "node/agent.h",
    "base/rpc": "base/rpc/rpc.h",
    "server/auth": "server/auth/auth.h",
    "raft/replica": "raft/replica/replica.h",
    "raft/runtime": "raft/runtime/node.h",
    "server": "server/server_main.h",
    "server/api": "server/api/status.h",
    "server/monitor/http": "server/monitor/http/exporter.h",
    "server/monitor": "server/monitor/health.h",
    "node/web": "node/web/web.h",
    "client": "client/shardkv.h",
    "backup/formats": "backup/formats/encoding.h",
    "backup": "backup/backup.h",
    "shardctrler": "shardctrler/service.h",
    "shardkv/store": "shardkv/store/store.h",
    "shardkv/machine": "shardkv/machine/kv_machine.h",
    "shardkv/service": "shardkv/service/service.h",
    "shardkv/move": "shardkv/move/mover.h",
    "mapreduce": "mapreduce/job.h",
    "shardctl": "shardctl/ctl.h",
    "gateway/common": "gateway/common/runtime/loop.h",
    "gateway/etcd": "gateway/etcd/wire/errors.h",
    "gateway/redis/protocol": "gateway/redis/protocol/parser.h",
    "gateway/redis/storage": "gateway/redis/storage/tx.h",
    "gateway/redis/commands": "gateway/redis/commands/command.h",
    "gateway/redis/activity": "gateway/redis/activity/trace.h",
    "gateway/redis/events": "gateway/redis/events/source.h",
    "gateway/redis/pubsub": "gateway/redis/pubsub/pubsub.h",
    "gateway/redis/tracking": "gateway/redis/tracking/tracking.h",
    "gateway/redis/rdb": "gateway/redis/rdb/reader.h",
    "gateway/redis/script": "gateway/redis/script/script.h",
    "gateway/redis/import": "gateway/redis/import/import.h",
    "gateway/redis/export": "gateway/redis/export/export.h",
    "gateway/redis/dispatch": "gateway/redis/dispatch/session.h",
    "gateway/redis/server": "gateway/redis/server/gateway.h",
}

# What a room of shardkv shows to the others; the rest is for its own files.
DOORS = {
    "shardkv/store": {"store.h", "store_failure.h", "write_buffer.h", "space/store_skips.h", "space/store_space.h",
                      "space/size_estimate.h", "memory/memory_governor.h"},
    "shardkv/machine": {"kv_machine.h", "kv_command.h", "watch/change_log.h", "read/kv_barrier.h", "read/kv_view.h", "checksum/kv_sample.h",
                        "migration/config_skip.h", "watch/kv_markers.h",
                        "migration/kv_ingest.h", "expiry_index.h", "transaction/kv_renewals.h",
                        "transaction/kv_txn_ranges.h", "ranges/range_config.h", "ranges/kv_fence.h", "ranges/tombstones.h",
                        "read/kv_group_scan.h", "read/kv_scan.h", "read/kv_row_size.h", "read/kv_sizes.h", "checksum/kv_hash.h", "count/kv_count.h"},
    "shardkv/service": {"service.h", "checksum/comparison.h", "checksum/scrubber.h", "migration/strain.h", "space/reclaimer.h"},
    "shardkv/move": {"move_service.h", "mover_runtime.h", "founding_guard.h", "quota_exchange.h"},
}

flags = {}
with open(os.path.join(build, "compile_commands.json"), encoding="utf-8") as database:
    for entry in json.load(database):
        room = os.path.relpath(os.path.dirname(entry["file"]), source)
        if room in ROOMS and room not in flags and os.path.basename(entry["file"]) != "main.c":
            words = shlex.split(entry["command"])
            compiler = next(w for w in words if os.path.basename(w) in ("cc", "gcc", "clang-22"))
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
            result = subprocess.run([*command, "-std=c23", "-M", path], capture_output=True)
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
                        other = "/".join(header.split("/")[:2])
                        if other in DOORS and not f"{room}/".startswith(f"{other}/"):
                            used.add(header)
                            if os.path.relpath(header, other) not in DOORS[other]:
                                failures.append(f"{room}/{name}:{number} includes {header}, which is {other}'s own")
    doors = {f"{room}/{name}" for room, names in DOORS.items() for name in names}
    failures += [f"{header} is shown to others, and none of them includes it" for header in doors - used]

# client_internal.h is private to client/ and its tests, and so is every header that includes it.
CLIENT_INSIDERS = ("client/", "tests/unit/client/", "tests/fuzz/fuzz_records.c")
root = pathlib.Path(source)
client_includes = {
    str(path.relative_to(root)): set(re.findall(r'^#include "(client/.*)"', path.read_text(encoding="utf-8"), re.MULTILINE))
    for top in {"tests", *(room.split("/")[0] for room in ROOMS)} for path in (root / top).rglob("*.[ch]")}
private = {"client/client_internal.h"}
while more := {name for name, headers in client_includes.items() if name.startswith("client/") and headers & private} - private:
    private |= more
failures += [f"{name} includes {header}, which is private to client/; use client/embedded.h"
             for name, headers in client_includes.items() if not name.startswith(CLIENT_INSIDERS) for header in headers & private]
for failure in failures:
    print("FAIL:", failure)
print(f"{tried} includes tried")
sys.exit(1 if failures else 0)
PYTHON
