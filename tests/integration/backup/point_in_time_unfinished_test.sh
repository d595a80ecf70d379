#!/usr/bin/env bash
# A transaction commits at a coordinator shard that has only a condition, and its FINISH comes seconds later. A restore
# to a time in between must have it, also if the participant was down at that time.
#   point_in_time_unfinished_test.sh BIN_DIR
# shellcheck source-path=SCRIPTDIR source=../../support/cluster/servers.sh
. "$(dirname "$0")/../../support/cluster/servers.sh"

now() { date +%s%3N; }
# shellcheck disable=SC2317  # called by until_true
reaches() { # UNIX_MS: the journal does
    "$ctl" backup ls "$work/backup" --json | python3 -c 'import json, sys
sys.exit(0 if json.load(sys.stdin)["journal"][0]["to_unix_ms"] > int(sys.argv[1]) else 1)' "$1"
}
catch_up() { until_true 60 reaches "$(now)" || fail "the journal does not advance: $(cat "$work/follow.log")"; }

# One step of "if session is present, put cart new" (proto/transaction.h). The library would send FINISH at once.
send_part() { # prepare | decide, ADDRESS, NUMBER of the transaction
    python3 - "$@" <<'PY' || fail "cannot $1"
import socket, struct, sys, time

def sized(data):
    return bytes([len(data)]) + data

number = int(sys.argv[3])
txn_id = struct.pack(">QQ", 1, number)
if sys.argv[1] == "prepare":
    owner_ms = b"\x88\x27"  # 5000: the group's leader sends FINISH after that
    client, key = 2 * number, b"cart"
    part = b"\x01" + txn_id + owner_ms + sized(b"session") + b"\x01\x10" + sized(key) + sized(b"new")
else:
    client, key = 2 * number + 1, b"session"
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

def call():
    with socket.create_connection((host, int(port)), timeout=20) as server:
        server.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(SETTINGS, 0, 0, b"") + frame(HEADERS, END_HEADERS, 1, block)
                       + frame(DATA, END_STREAM, 1, struct.pack(">BI", 0, len(request)) + request))
        replies = server.makefile("rb")
        for _ in range(100):
            head = replies.read(9)
            payload = replies.read(int.from_bytes(head[:3], "big"))
            if head[3] == DATA:
                return payload[5:]
    sys.exit("no response")

def code_of(response):  # the first field of the header, which is the first field of the response
    if response[:1] != b"\x0a" or response[1] == 0:
        return 0
    fields = response[2:] if response[1] < 0x80 else response[3:]
    return fields[1] if fields[0] == 0x08 else 0

# The follower's snapshots pause writes briefly. BUSY means that nothing was executed.
BUSY = 5
for _ in range(400):
    response = call()
    if code_of(response) != BUSY:
        break
    time.sleep(0.01)
sys.exit(f"refused: {response}" if code_of(response) else 0)
PY
}
expect_restored() { # UNIX_MS VALUE [NOTE]
    expect 0 "" "$ctl" del cart
    expect 0 "${3:-}" "$ctl" restore "$work/backup" --overwrite --until "$(date -u -d "@${1%???}.${1: -3}" +%FT%T.%3NZ)"
    ! grep -q warning "$work/err" || fail "a needless warning at $1"
    [ "$("$ctl" get cart)" = "$2" ] || fail "cart is not '$2' at $1"
}
# The next transaction began 100 ms after that time. Only a clock sample that is as wide can put it into the cut, and
# restore must then print an interval.
expect_restored_before_txn() { # UNIX_MS VALUE
    local uncertainty_ms
    uncertainty_ms=$(python3 "$(dirname "$0")/point_in_time.py" uncertainty "$work") || fail "no clock samples"
    if [ "${uncertainty_ms:-0}" -lt 95 ]; then
        expect_restored "$1" "$2"
        return
    fi
    expect 0 "" "$ctl" del cart
    expect 0 "" "$ctl" restore "$work/backup" --overwrite --until "$1"
    case $("$ctl" get cart) in
    "$2") ;;
    new) json "o['latest_unix_ms'] >= $1 + 100" "$ctl" restore "$work/backup" --dry-run --until "$1" ;;
    *) fail "cart is neither '$2' nor 'new' at $1" ;;
    esac
}

export SHARDKV_CLUSTER=unfinished SHARDKV_CONTROLLERS
SHARDKV_CONTROLLERS=$(at 0)
start_server c 0 1 "$(at 0)" --shards 16
start_group() { start_server "g$1" "$1" 1 "$(at "$1")" --controllers "$SHARDKV_CONTROLLERS"; }
start_group 1
start_group 2
until_true 15 "$ctl" query || fail "no controller"
expect 0 "" "$ctl" join "1=$(at 1)" "2=$(at 2)" --wait
expect 0 "" "$ctl" move --wait 1 1
expect 0 "" "$ctl" move --wait 2 2
expect 0 "" "$ctl" put session open # shard 1
expect 0 "" "$ctl" put cart old     # shard 2
"$ctl" backup "$work/backup" --follow --rate=none >"$work/follow.log" 2>&1 &
process[follow]=$!
disown
catch_up
catch_up # the follower now takes no snapshots

before=$(now)
sleep 0.1 # more than the resolution of the journal
send_part prepare "$(at 2)" 1
send_part decide "$(at 1)" 1
sleep 0.1
committed=$(now)
catch_up
[ "$("$ctl" get cart --timeout 30s)" = new ] || fail "the transaction did not commit"
catch_up

# The participant is down from before the commit until after the time that is restored.
expect 0 "" "$ctl" put cart older
sleep 0.1
before_outage=$(now)
catch_up
send_part prepare "$(at 2)" 2
end g2 KILL
send_part decide "$(at 1)" 2
sleep 0.1
in_outage=$(now)
sleep 2 # the group's log time lacks this
start_group 2
[ "$("$ctl" get cart --timeout 30s)" = new ] || fail "the transaction did not commit after the outage"
catch_up

# A transaction after the restart has its exact time again.
expect 0 "" "$ctl" put cart oldest
sleep 0.1
after_outage=$(now)
sleep 0.1
send_part prepare "$(at 2)" 3
send_part decide "$(at 1)" 3
[ "$("$ctl" get cart --timeout 30s)" = new ] || fail "the last transaction did not commit"
catch_up
end follow TERM

expect_restored "$committed" new "real point is between"
expect_restored_before_txn "$before" old
expect_restored "$in_outage" new "real point is between"
expect_restored "$before_outage" older
expect_restored_before_txn "$after_outage" oldest
[ "$failures" -eq 0 ]
