#!/usr/bin/env bash
# A transaction commits at a coordinator shard that has only a condition, and its FINISH comes seconds later. A restore
# to a time in between must have it.
#   point_in_time_unfinished_test.sh BIN_DIR
# shellcheck source-path=SCRIPTDIR source=servers.sh
. "$(dirname "$0")/servers.sh"

now() { date +%s%3N; }
# shellcheck disable=SC2317  # called by until_true
reaches() { # UNIX_MS: the journal does
    "$ctl" backup ls "$work/backup" --json | python3 -c 'import json, sys
sys.exit(0 if json.load(sys.stdin)["journal"][0]["to_unix_ms"] > int(sys.argv[1]) else 1)' "$1"
}
catch_up() { until_true 60 reaches "$(now)" || fail "the journal does not advance: $(cat "$work/follow.log")"; }

# One step of "if session is present, put cart new" (proto/transaction.h). The library would send FINISH at once.
send_part() { # prepare | decide
    python3 - "$1" "$(at 1)" <<'PY' || fail "cannot $1"
import socket, struct, sys

def sized(data):
    return bytes([len(data)]) + data

txn_id = struct.pack(">QQ", 1, 2)
if sys.argv[1] == "prepare":
    owner_ms = b"\x88\x27"  # 5000: the group's leader sends FINISH after that
    client, key = 1, b"cart"
    part = b"\x01" + txn_id + owner_ms + sized(b"session") + b"\x01\x10" + sized(key) + sized(b"new")
else:
    client, key = 2, b"session"
    part = b"\x02" + txn_id + b"\x00\x02" + sized(key) + sized(b"cart") + b"\x01\x03" + sized(key)
header = b"\x11" + struct.pack("<Q", client) + b"\x18\x01"  # client_id, sequence
request = b"\x0a" + sized(header) + b"\x12" + sized(key) + b"\x1a" + sized(part)

# One gRPC call, in HTTP/2 frames on stream 1.
DATA, HEADERS, SETTINGS, END_STREAM, END_HEADERS = 0, 1, 4, 1, 4

def frame(kind, flags, stream, payload):
    return len(payload).to_bytes(3, "big") + struct.pack(">BBI", kind, flags, stream) + payload

fields = {":method": "POST", ":scheme": "http", ":authority": sys.argv[2], ":path": "/shardkv.v1.Kv/TransactPart",
          "content-type": "application/grpc", "te": "trailers"}
block = b"".join(b"\x00" + sized(name.encode()) + sized(value.encode()) for name, value in fields.items())
host, port = sys.argv[2].split(":")
with socket.create_connection((host, int(port)), timeout=20) as server:
    server.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(SETTINGS, 0, 0, b"") + frame(HEADERS, END_HEADERS, 1, block)
                   + frame(DATA, END_STREAM, 1, struct.pack(">BI", 0, len(request)) + request))
    replies = server.makefile("rb")
    for _ in range(100):
        head = replies.read(9)
        replies.read(int.from_bytes(head[:3], "big"))
        if head[3] == HEADERS and head[4] & END_STREAM:
            sys.exit(0)
sys.exit(1)
PY
}
expect_restored() { # UNIX_MS VALUE
    expect 0 "" "$ctl" del cart
    expect 0 "" "$ctl" restore "$work/backup" --overwrite --until "$(date -u -d "@${1%???}.${1: -3}" +%FT%T.%3NZ)"
    [ "$("$ctl" get cart)" = "$2" ] || fail "cart is not '$2' at $1"
}

export SHARDKV_CLUSTER=unfinished SHARDKV_CONTROLLERS
SHARDKV_CONTROLLERS=$(at 0)
start c "$bin/shardctrler" --id 1 --peers "1=$(at 0)" --shards 16
start g "$bin/shardkv" --group 1 --id 1 --peers "1=$(at 1)" --controllers "$SHARDKV_CONTROLLERS"
until_true 15 "$ctl" query || fail "no controller"
expect 0 "" "$ctl" join "1=$(at 1)" --wait
expect 0 "" "$ctl" put session open # shard 1
expect 0 "" "$ctl" put cart old     # shard 2
"$ctl" backup "$work/backup" --follow --rate=none >"$work/follow.log" 2>&1 &
process[follow]=$!
disown
catch_up
catch_up # the follower now takes no snapshots

before=$(now)
sleep 0.1 # more than the resolution of the journal
send_part prepare
send_part decide
sleep 0.1
committed=$(now)
catch_up
[ "$("$ctl" get cart --timeout 30s)" = new ] || fail "the transaction did not commit"
catch_up
end follow TERM

expect_restored "$committed" new
expect_restored "$before" old
[ "$failures" -eq 0 ]
