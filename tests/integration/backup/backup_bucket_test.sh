#!/usr/bin/env bash
# Backups in a bucket: saved, verified and restored row by row, while the server refuses and forgets; what was changed,
# lost or cut there is named. Everything is on loopback.
#   backup_bucket_test.sh BIN_DIR mock|minio
# `mock` is the server beside this file. `minio` is a real one, found on PATH or as $SHARDKV_MINIO; without it the test is
# skipped (exit code 77).
# shellcheck source-path=SCRIPTDIR source=../../support/cluster/servers.sh
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../support/cluster/servers.sh"
server=$2
minio=${SHARDKV_MINIO:-$(command -v minio)}
if [ "$server" = minio ] && [ ! -x "$minio" ]; then
    echo "SKIP: minio is not on PATH and SHARDKV_MINIO does not name it"
    exit 77
fi

# Nothing of whoever runs this is used, and no proxy is asked.
unset AWS_SESSION_TOKEN AWS_PROFILE AWS_CA_BUNDLE AWS_ENDPOINT_URL AWS_ENDPOINT_URL_S3 AWS_REGION AWS_DEFAULT_REGION
export no_proxy="*" HOME="$work" AWS_SHARED_CREDENTIALS_FILE="$work/credentials" AWS_CONFIG_FILE="$work/config"
export AWS_ACCESS_KEY_ID=test-key AWS_SECRET_ACCESS_KEY=test-secret
endpoint=http://$(at 9)
objects=$work/objects
mkdir "$objects"

start_s3_server() {
    if [ "$server" = minio ]; then
        mkdir -p "$objects/bucket" # a folder at the top is a bucket
        MINIO_ROOT_USER=test-key MINIO_ROOT_PASSWORD=test-secret MINIO_BROWSER=off MINIO_UPDATE=off \
            "$minio" server --quiet --address "$(at 9)" --console-address "$(at 10)" "$objects" >"$work/s3.log" 2>&1 &
    else
        python3 "$here/s3_server.py" "$objects" "${ports[9]}" --trouble >"$work/s3.log" 2>&1 &
    fi
    process[s3]=$!
    disown
}
answers() { python3 -c 'import socket, sys; socket.create_connection(("127.0.0.1", int(sys.argv[1])), 1)' "${ports[9]}"; }
start_s3_server
until_true 30 answers || fail "the server does not start: $(tail -3 "$work/s3.log")"

start_cluster() { # NAME SHARDS PORT
    export SHARDKV_CLUSTER=$1 SHARDKV_CONTROLLERS
    SHARDKV_CONTROLLERS=$(at "$3")
    start_server "c-$1" 0 1 "$(at "$3")" --shards "$2"
    start_server "g-$1" 1 1 "$(at $(($3 + 1)))" --controllers "$SHARDKV_CONTROLLERS"
    until_true 15 "$ctl" query || fail "no controller"
    expect 0 "" "$ctl" join "1=$(at $(($3 + 1)))" --wait
}
start_cluster first 4 0

# 12 MB in each shard, which are several parts of a file, and some thousand small rows.
python3 - >"$work/rows" <<'P'
import json, random
random.seed(3)
for i in range(5000):
    print(json.dumps({"key": f"row{i}", "value": str(i) * 9}))
for i in range(48):
    print(json.dumps({"key": "{%d}large%d" % (i % 16, i), "value": random.randbytes(500000).hex()}))
P
json 'o["done"] == 5048' "$ctl" load "$work/rows"

to=s3://bucket/a/b\ c/
expect 2 "--endpoint=URL is missing" "$ctl" backup "$to"
expect 2 "--endpoint & without a path" "$ctl" backup "$to" --endpoint="localhost:${ports[9]}"
expect 2 "has no bucket name" "$ctl" backup s3:// --endpoint="$endpoint"
expect 2 "--endpoint & only to buckets" "$ctl" backup "$work/folder" --endpoint="$endpoint"
expect 2 "no credentials & bucket" env -u AWS_ACCESS_KEY_ID -u AWS_SECRET_ACCESS_KEY "$ctl" backup "$to" --endpoint="$endpoint"
expect 2 "SignatureDoesNotMatch" env AWS_SECRET_ACCESS_KEY=wrong "$ctl" backup "$to" --endpoint="$endpoint"
expect 2 "NoSuchBucket" "$ctl" backup s3://another --endpoint="$endpoint"

# From now on all comes from the usual files.
printf '[default]\naws_access_key_id = test-key\naws_secret_access_key = test-secret\n' >"$work/credentials"
printf '[default]\nregion = eu-central-1\nendpoint_url = %s/\n' "$endpoint" >"$work/config"
[ "$server" = mock ] || sed -i /region/d "$work/config"
unset AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY

expect 1 "no file & 'manifest'" "$ctl" backup verify "$to"
json 'o["rows"] == 5048 and o["parent"] is None' "$ctl" backup "$to"
[ "$server" = minio ] || grep -q "partNumber=2" "$work/s3.log" || fail "no file came in several parts"
expect 0 "intact & 5048 rows & 4 shards" "$ctl" backup verify "$to"
expect 0 "" "$ctl" put row7 changed
expect 0 "" "$ctl" delete row8
json '(o["rows"] == 5047 and o["parent"] and o["written_bytes"] < 1000 and o["saved_whole_again"] == [])' "$ctl" backup "$to"
expect 0 "and 1 earlier backups" "$ctl" backup verify "$to"
expect 0 "incremental since 20" "$ctl" backup ls "$to"
expect 0 "" "$ctl" export --output "$work/saved"

# ---- a cut upload: the program dies when it has sent one file of several

"$ctl" backup "$to" --full --rate=8MB/s >"$work/cut.out" 2>&1 &
process[cut]=$!
disown
has_file() { [ "$(find "$objects" -name '*shard-00000.rows' | wc -l)" -eq 3 ]; }
until_true 60 has_file || fail "no file is written: $(cat "$work/cut.out")"
end cut KILL
expect 1 "/manifest & missing & incomplete" "$ctl" backup verify "$to"
expect 0 "incomplete & manifest is missing" "$ctl" backup ls "$to"

# ---- restored into another cluster, from the newest whole one

end c-first KILL
end g-first KILL
start_cluster second 3 3
json 'o["rows"] == 5047 and o["equal"] == 5047' "$ctl" restore "$to"
expect 0 "" "$ctl" export --output "$work/restored"
python3 - "$work/saved" "$work/restored" <<'P' || fail "other rows were restored than saved"
import json, sys
saved, restored = (sorted((r["key"], r["value"]) for r in map(json.loads, open(name))) for name in sys.argv[1:])
assert len(saved) == 5047 and saved == restored
P

# ---- every change, too, though nothing can be added to a file there

"$ctl" backup s3://bucket/z --follow --rate=none >"$work/follow.log" 2>&1 &
process[follow]=$!
disown
until_true 60 grep -q "rows of 3 shards" "$work/follow.log" || fail "there is no backup: $(cat "$work/follow.log")"
expect 0 "" "$ctl" put row7 then
moment=$(date -u +%FT%T.%3NZ)
sleep 0.01
later_ms=$(date +%s%3N) # the next write may be restored only if the printed interval reaches this
expect 0 "" "$ctl" put row7 later
end follow TERM
json "o['different'] in ((1,) if o['latest_unix_ms'] < $later_ms else (0, 1)) and o['absent'] == 0" \
    "$ctl" restore s3://bucket/z --until "$moment" --prefix=row --dry-run

# ---- what is broken there

if [ "$server" = mock ]; then
    file=$(find "$objects" -name '*shard-00001.rows' | sort | head -1)
    python3 -c 'import sys
with open(sys.argv[1], "r+b") as file:
    file.seek(1000)
    byte = file.read(1)[0]
    file.seek(1000)
    file.write(bytes([byte ^ 4]))' "$file"
    expect 1 "shard-00001.rows & offset 28: & block & checksum" "$ctl" backup verify "$to"
    truncate -s -5 "$file"
    expect 1 "shard-00001.rows: the file has " "$ctl" restore "$to" --dry-run
    rm "$file"
    expect 1 "shard-00001.rows & missing" "$ctl" backup verify "$to"
fi

# ---- a server that is gone

end s3 KILL
expect 2 "" timeout 55 "$ctl" backup "$to"
[ "$failures" -eq 0 ]
