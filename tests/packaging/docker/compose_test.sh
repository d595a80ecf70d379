#!/usr/bin/env bash
# The image and the compose files on a real engine, as docs/operations/containers.md tells people to use them: nodes; then explicit
# groups: up, kill, stop and up again, the profile `watch`, a new version server by server, three machines.
# Skipped (exit 77) where no engine runs; none is started, since that changes the machine's firewall and routes.
# Whatever else runs there is left alone: the test has names, loopback addresses and images of its own.
#
#   compose_test.sh SOURCE_DIR BIN_DIR
set -euo pipefail
source_dir=$1
export PATH=$2:$PATH
work=$(mktemp -d "${TMPDIR:-/tmp}/compose-test.XXXXXX")
projects=() # COMPOSE_PROJECT_NAME=FILE of all that was started
containers=() # started without compose
images=()   # what was built here and was not there before

export SHARDKV_CLUSTER=compose SHARDKV_IMAGE=shardkv-test SHARDKV_HOST=127.0.0.77
export SHARDKV_CONTROLLERS=$SHARDKV_HOST:7001,$SHARDKV_HOST:7002,$SHARDKV_HOST:7003
export COMPOSE_PROJECT_NAME=shardkv-test SHARDKV_REDIS_LISTEN=$SHARDKV_HOST:7379
file=$source_dir/deploy/docker-compose.yml

skip() {
    echo "SKIP: $*"
    exit 77
}
fail() {
    echo "FAIL: $*"
    exit 1
}

# The base image: already present, or made of Debian's packages.
find_base() {
    docker image inspect "$1" >/dev/null 2>&1 && return
    command -v debootstrap >/dev/null && [ "$(id -u)" = 0 ] || return 1
    debootstrap --variant=minbase bookworm "$work/bookworm" >"$work/debootstrap.log" 2>&1 &&
        # Like the official image, it also uses the security suite, which has clang-22.
        sed -i 'p; s| bookworm |-security bookworm-security |' "$work/bookworm/etc/apt/sources.list" &&
        tar -C "$work/bookworm" -c . | docker import - "$1" >/dev/null && images+=("$1")
}

# The micromamba image: already present, or the base image with this machine's micromamba and root certificates.
find_micromamba() { # IMAGE BASE
    docker image inspect "$1" >/dev/null 2>&1 && return
    command -v micromamba >/dev/null || return 1
    install -D "$(command -v micromamba)" "$work/micromamba/usr/bin/micromamba" &&
        install -D -m 644 {,"$work/micromamba"}/etc/ssl/certs/ca-certificates.crt &&
        printf 'FROM %s\nCOPY . /\n' "$2" | docker build -q -t "$1" -f - "$work/micromamba" >/dev/null && images+=("$1")
}

clean() {
    local code=$? project
    trap - ERR
    for project in "${projects[@]}"; do
        export COMPOSE_PROJECT_NAME=${project%%=*}
        if [ $code -ne 0 ]; then
            docker-compose -f "${project#*=}" ps || true
            docker-compose -f "${project#*=}" logs --no-color --tail=5 || true
        fi
        docker-compose -f "${project#*=}" down -v --timeout 5 >/dev/null 2>&1 || true
    done
    [ ${#containers[@]} -eq 0 ] || docker rm -f -v "${containers[@]}" >/dev/null 2>&1 || true
    [ ${#images[@]} -eq 0 ] || docker image rm "${images[@]}" >/dev/null 2>&1 || true
    rm -rf "$work"
}
trap clean EXIT
trap 'echo "FAIL: line $LINENO: $BASH_COMMAND"' ERR

command -v docker >/dev/null && command -v docker-compose >/dev/null || skip "docker and docker-compose are not installed"
docker info >/dev/null 2>&1 || skip "no Docker engine answers; with one (dockerd, as root) this test runs"
image_of_stage() { sed -n "s/^FROM \(.*\) AS $1\$/\1/p" "$source_dir/deploy/Dockerfile"; }
base=$(image_of_stage build) micromamba=$(image_of_stage cmake)
find_base "$base" || skip "the image $base is missing, and debootstrap cannot make it; pull it first"
find_micromamba "$micromamba" "$base" || skip "the image $micromamba is missing, and so is micromamba; pull it first"
! (exec 3<>/dev/tcp/127.0.0.1/7051) 2>/dev/null || skip "port 7051 is taken: a cluster of the compose file runs here already"

up() { # FILE
    projects+=("$COMPOSE_PROJECT_NAME=$1")
    docker-compose -f "$1" up -d 2>&1 | tail -n 1
}
ctl() { shardctl --timeout 30s "$@"; }
wait_for() { # SECONDS WHAT command...
    local deadline=$((SECONDS + $1)) what=$2
    shift 2
    until "$@"; do
        [ $SECONDS -lt $deadline ] || fail "not within the time: $what"
        sleep 0.5
    done
}
are_healthy() { # COUNT: as the engine sees them
    [ "$(docker ps -q --filter "label=com.docker.compose.project=$COMPOSE_PROJECT_NAME" --filter health=healthy | wc -l)" -eq "$1" ]
}
is_well() { shardctl health >/dev/null 2>&1; }
redis_says() { # REPLY arguments of redis-cli...
    [[ "$(redis-cli -h $SHARDKV_HOST -p 7379 "${@:2}" 2>&1)" = "$1"* ]]
}
check_rows() {
    ctl export --prefix k --output "$work/found.jsonl" 2>/dev/null
    python3 - "$work" <<'END'
import json, sys

rows = [{(row["key"], row["value"]) for row in map(json.loads, open(f"{sys.argv[1]}/{name}.jsonl"))} for name in ("rows", "found")]
assert rows[0] <= rows[1], f"lost: {sorted(rows[0] - rows[1])[:5]}"
END
}

echo "== build the image"
before=$(docker images -aq --no-trunc)
for stage in cmake build; do
    built=$(docker build -q --network host -f "$source_dir/deploy/Dockerfile" --target $stage "$source_dir")
    grep -qxF "$built" <<<"$before" || images+=("$built")
done
images+=("$SHARDKV_IMAGE")
docker-compose -f "$file" build | tail -n 1
docker run --rm --network none $SHARDKV_IMAGE sh -exc '
    test "$(id -u):$(id -g) $(id -un) $(stat -c %u:%g /var/lib/shardkv)" = "999:999 shardkv 999:999"
    for name in shardkv shardctrler shardctl shardkv-worker shardkv-redis shardkv-etcd; do
        dpkg -S /usr/bin/$name
        /usr/local/bin/$name --help >/dev/null
    done
    test ! -e /lib/systemd/systemd
    shardkv-health-check' >"$work/said" 2>&1 || fail "in the image: $(tail -n 3 "$work/said")"

echo "== the image's own health check"
is_judged() { [ "$(docker inspect -f '{{.State.Health.Status}}' "$1")" = "$2" ]; }
run_healthy() { # arguments of docker run...
    containers+=("$(docker run -d --network none --health-interval 1s --health-start-period 1s --health-retries 1 "$@")")
    wait_for 30 "healthy: $*" is_judged "${containers[-1]}" healthy
}
"$source_dir/deploy/certs.sh" --dir "$work/tls" authority
"$source_dir/deploy/certs.sh" --dir "$work/tls" server a localhost
printf '%s\n' 'peers = 1=localhost:7000  # alone' 'listen = 0.0.0.0:7000' 'tls-ca = ca.pem' 'tls-cert=a.pem' >"$work/tls/conf"
chmod -R a+rX "$work/tls"
run_healthy -v "$work/tls:/tls:ro" -w /tls -e SHARDKV_ID=1 $SHARDKV_IMAGE \
    shardctrler --config conf --cluster c --tls-key=a.key --data /var/lib/shardkv
# Without a majority, and not the first process.
run_healthy --init $SHARDKV_IMAGE /usr/local/bin/shardkv --cluster c --group 1 --id 2 --data /var/lib/shardkv \
    --peers 1=127.0.0.1:7101,2=127.0.0.1:7102,3=127.0.0.1:7103 --controllers 127.0.0.1:7000
run_healthy $SHARDKV_IMAGE shardkv node --data /var/lib/shardkv --cpu-priority=0
for container in "${containers[@]}"; do
    [[ "$(docker exec "$container" shardkv-health-check)" = *" answers" ]] || fail "the check has found no server"
done
token=$(od -An -N16 -tx1 /dev/urandom | tr -d ' \n')
run_healthy -e SHARDKV_JOIN_TOKEN="$token" -e SHARDKV_JOIN=127.0.0.1 $SHARDKV_IMAGE \
    shardkv node --data /var/lib/shardkv/node --cpu-priority=0
docker exec "${containers[-1]}" shardctl init --replicas=1
[[ "$(docker exec "${containers[-1]}" shardkv-health-check)" = *":7400 answers" ]] || fail "the check has not asked the node"
docker kill --signal STOP "${containers[0]}" >/dev/null
wait_for 30 "a server that stands still is unhealthy" is_judged "${containers[0]}" unhealthy
docker rm -f -v "${containers[@]}" >/dev/null
containers=()

for n in $(seq 200); do printf '{"key":"k%d","value":"v%d"}\n' "$n" "$n"; done >"$work/rows.jsonl"

echo "== nodes: up, and write from a container and from this machine"
nodes_file=$source_dir/deploy/nodes/docker-compose.yml
nodes() { docker-compose -f "$nodes_file" "$@" </dev/null; }
admin() { nodes run --rm -T shardctl "$@"; }
await_init() { [ "$(timeout 180 docker wait "$(nodes ps -a -q init)")" = 0 ] || fail "init has failed"; }
stored_token() { nodes exec -T node-2 cat /run/shardkv/token.conf; }
up "$nodes_file"
await_init
admin put inside yes
nodes run --rm -T --entrypoint tar shardctl -c -C /var/lib/shardkv/.config shardkv | tar -x -C "$work"
! SHARDKV_CONTROLLERS=$SHARDKV_HOST:7400 shardctl --timeout 2s get inside || fail "plaintext is served"
groups_controllers=$SHARDKV_CONTROLLERS
unset SHARDKV_CONTROLLERS
export SHARDKV_PROFILE=$work/shardkv
ctl load "$work/rows.jsonl"
wait_for 120 "the nodes are healthy" are_healthy 3

echo "== nodes: the Redis gateway"
redis_tls=(--tls --cacert "$SHARDKV_PROFILE/ca.pem")
wait_for 60 "the gateway asks for a token" redis_says NOAUTH "${redis_tls[@]}" get greeting
REDISCLI_AUTH=$(ctl user token root) wait_for 60 "the gateway accepts a token" redis_says OK "${redis_tls[@]}" set greeting hello

echo "== nodes: kill one, and replace its volume with a new token"
nodes kill node-1
check_rows
nodes rm -f node-1
docker volume rm "${COMPOSE_PROJECT_NAME}_node-1"
before=$(stored_token)
! SHARDKV_JOIN_TOKEN=short nodes run --rm -T -e SHARDKV_JOIN_TOKEN token || fail "a short token is accepted"
[ "$(stored_token)" = "$before" ] || fail "a short token has replaced the stored one"
ctl node revoke-tokens
token=$(admin node token)
SHARDKV_JOIN_TOKEN=$token nodes run --rm -T -e SHARDKV_JOIN_TOKEN token
up "$nodes_file"
[ "$(stored_token)" = "token = $token" ] || fail "the new token is not stored"
wait_for 120 "the nodes are healthy" are_healthy 3
await_init
ctl node wait --wait-timeout 2m

echo "== nodes: a rolling restart, then down and up"
ctl node drain "$SHARDKV_HOST:7500"
nodes up -d --no-deps --force-recreate node-2
ctl node wait --wait-timeout 2m
nodes stop
for container in $(nodes ps -a -q); do
    [ "$(docker inspect -f '{{.State.ExitCode}}' "$container")" = 0 ] || fail "container $container has not exited with 0"
done
nodes down
up "$nodes_file"
await_init
check_rows
[ "$(admin get inside)" = yes ] || fail "the administrator's credentials or the row are gone"
nodes down -v
unset SHARDKV_PROFILE
export SHARDKV_CONTROLLERS=$groups_controllers

echo "== explicit groups: up, and write"
up "$file"
[ "$(timeout 180 docker wait "$(docker-compose -f "$file" ps -a -q join)")" = 0 ] || fail "join has failed"
! shardctl --timeout 2s query || fail "plaintext is served"
mkdir "$work/admin"
docker-compose -f "$file" run --rm -T --entrypoint tar shardctl -c -C /var/lib/shardkv/certs ca.pem root.pem root.key </dev/null |
    tar -x -C "$work/admin"
export SHARDKV_TLS_CA=$work/admin/ca.pem SHARDKV_TLS_CERT=$work/admin/root.pem SHARDKV_TLS_KEY=$work/admin/root.key
ctl auth status --json | grep -q '"enabled": *true' || fail "authorization is off"
wait_for 60 "the groups are joined" ctl wait >/dev/null 2>&1
ctl load "$work/rows.jsonl"
docker-compose -f "$file" run --rm -T shardctl put inside yes </dev/null
[ "$(ctl get inside)" = yes ] || fail "what was put in a container is not there"

echo "== the profile redis"
docker-compose -f "$file" --profile redis up -d redis 2>&1 | tail -n 1
containers=("$(docker-compose -f "$file" --profile redis ps -a -q redis)")
redis_tls=(--tls --cacert "$SHARDKV_TLS_CA")
token=$(ctl user token root)
REDISCLI_AUTH=$token wait_for 60 "the gateway runs a script" redis_says '["a"]' "${redis_tls[@]}" eval "return cjson.encode(ARGV)" 0 a
REDISCLI_AUTH=$token redis_says OK "${redis_tls[@]}" set greeting hello || fail "the gateway does not write"
docker rm -f -v "${containers[@]}" >/dev/null
containers=()

echo "== kill one container of each group and a controller"
killed=(group1-1 group2-2 group3-3 controller-1)
docker-compose -f "$file" kill "${killed[@]}" 2>&1 | tail -n 1
check_rows
ctl put after kill
docker-compose -f "$file" start "${killed[@]}" | tail -n 1
wait_for 60 "all servers are well" is_well
wait_for 120 "all containers are healthy" are_healthy 12

echo "== stop, and up again"
docker-compose -f "$file" stop 2>&1 | tail -n 1
for container in $(docker-compose -f "$file" ps -a -q); do
    state=$(docker inspect -f '{{.Name}} ended with {{.State.ExitCode}}' "$container")
    [ "${state##* }" = 0 ] || fail "$state"
done
up "$file"
wait_for 60 "all servers are well" is_well
check_rows

mounts=$(docker inspect -f '{{range .Mounts}}{{.Type}} {{.Name}} {{end}}' "$(docker-compose -f "$file" ps -a -q join)")
[[ ! "$mounts" =~ volume\ [0-9a-f]{64} ]] || fail "the container 'join' leaves a volume behind: $mounts"

# No image is pulled: Prometheus is Debian's. Debian has no Grafana, so in its place a shell reads what it would be given.
echo "== the profile watch"
images+=("$SHARDKV_IMAGE-prometheus")
docker build -q --network host -t "$SHARDKV_IMAGE-prometheus" - <<END
FROM $base
RUN apt-get update && apt-get install -y --no-install-recommends prometheus && install -d -o nobody /prometheus
USER nobody
WORKDIR /prometheus
ENTRYPOINT ["prometheus", "--storage.tsdb.path=/prometheus"]
END
cat >"$work/watch.yml" <<END
services:
  prometheus: {image: $SHARDKV_IMAGE-prometheus}
  grafana:
    image: $base
    user: "472"
    command: sh -c 'cat /etc/grafana/provisioning/*/shardkv.yml /etc/shardkv/dashboard.json'
END
watched=(docker-compose -f "$file" -f "$work/watch.yml" --profile watch)
"${watched[@]}" up -d 2>&1 | tail -n 1
mapfile -t containers < <("${watched[@]}" ps -a -q prometheus grafana)
[ ${#containers[@]} -eq 2 ] || fail "the profile has not brought Prometheus and Grafana"
[ "$(docker wait "$("${watched[@]}" ps -a -q grafana)")" = 0 ] || fail "Grafana's user cannot read its files"
shows_all() {
    ctl put watched yes >/dev/null && ! ctl get absent 2>/dev/null &&
        "$source_dir/tests/packaging/docker/watch_check.py" "$source_dir/deploy/watch" >"$work/watched" 2>&1
}
(wait_for 180 "Prometheus has all that is shown" shows_all) || fail "$(tail "$work/watched")"
cat "$work/watched"
docker rm -f -v "${containers[@]}" >/dev/null
containers=()

echo "== a new version, one server after the other"
first=$(docker-compose -f "$file" ps -a -q group1-1)
"$source_dir/deploy/rolling.sh" --compose "$file" --wait 60 2>/dev/null | tail -n 1
[ "$(docker-compose -f "$file" ps -a -q group1-1)" != "$first" ] || fail "group1-1 is still the old container"
check_rows
docker-compose -f "$file" down -v 2>&1 | tail -n 1

echo "== three machines, one of which goes away"
unset SHARDKV_TLS_CA SHARDKV_TLS_CERT SHARDKV_TLS_KEY
export SHARDKV_CONTROLLERS=127.0.0.81:7001,127.0.0.82:7002,127.0.0.83:7003
for n in 1 2 3; do
    "$source_dir/deploy/gen-compose.py" --groups 1 --machines 127.0.0.81,127.0.0.82,127.0.0.83 --this $n --insecure >"$work/machine-$n.yml"
    COMPOSE_PROJECT_NAME=shardkv-test-$n up "$work/machine-$n.yml"
done
wait_for 60 "the group is joined" ctl wait >/dev/null 2>&1
COMPOSE_PROJECT_NAME=shardkv-test-2 docker-compose -f "$work/machine-2.yml" stop 2>&1 | tail -n 1
ctl load "$work/rows.jsonl"
COMPOSE_PROJECT_NAME=shardkv-test-2 up "$work/machine-2.yml"
wait_for 60 "all servers are well" is_well
check_rows

echo "== switch TLS on, machine by machine, then authorization"
roll_machines() { # TLS_MODE [--insecure]
    for n in 1 2 3; do
        "$source_dir/deploy/gen-compose.py" --groups 1 --machines 127.0.0.81,127.0.0.82,127.0.0.83 --this $n \
            --tls tls --tls-mode "$@" >"$work/machine-$n.yml"
        COMPOSE_PROJECT_NAME=shardkv-test-$n "$source_dir/deploy/rolling.sh" --compose "$work/machine-$n.yml" --wait 60 2>&1 | tail -n 4
    done
}
for host in 127.0.0.8{1,2,3}; do "$source_dir/deploy/certs.sh" --dir "$work/tls" server "$host" "$host"; done
"$source_dir/deploy/certs.sh" --dir "$work/tls" client root
chmod -R a+rX "$work/tls"
roll_machines optional --insecure
export SHARDKV_TLS_CA=$work/tls/ca.pem SHARDKV_TLS_CERT=$work/tls/root.pem SHARDKV_TLS_KEY=$work/tls/root.key
roll_machines required
! env -u SHARDKV_TLS_CA -u SHARDKV_TLS_CERT -u SHARDKV_TLS_KEY shardctl --timeout 2s get k1 || fail "plaintext is still served"
ctl user add root --role=admin
ctl auth enable
roll_machines required
export COMPOSE_PROJECT_NAME=shardkv-test-1
docker-compose -f "$work/machine-1.yml" run --rm -T --no-deps join </dev/null
wait_for 120 "the containers are healthy with TLS and authorization" are_healthy 2
check_rows
echo "compose: built, killed, stopped, replaced, on one machine and on three; nothing lost"
