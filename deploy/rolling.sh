#!/usr/bin/env bash
# Does a rolling restart while clients keep running, to change the version or the flags. It cannot change
# --lease-reads, which must be the same on all replicas of a group. It is for clusters that are configured by hand; for
# nodes, see docs/operations/upgrade.md.
#
#   deploy/rolling.sh --systemd             restart each server with: ssh HOST sudo systemctl restart UNIT
#   deploy/rolling.sh --compose FILE        re-create each server in FILE from the current image. With several
#                                           machines, run it on one machine at a time
#   deploy/rolling.sh --restart 'COMMAND'   run your own command, which must wait until the old process has exited
#
# COMMAND may contain {host}, {port}, {address}, {group} (0 for a controller), {id}, {unit} (shardctrler or
# shardkv@GROUP) and {service} (controller-ID or groupGROUP-ID).
#
# SHARDKV_CONTROLLERS, SHARDKV_CLUSTER and SHARDKV_TLS_... select the cluster, as for shardctl. Each group's leader
# restarts last, after a leadership transfer. After each restart, the script waits until `shardctl health` passes. It
# stops at the first failure and prints how to resume.
#
# You can downgrade in the same way until you run `shardctl upgrade finish`.
#
#   --dry-run         print the servers and the commands, and change nothing
#   --wait SECONDS    how long a server may take to restart and catch up (default 600)
#   --skip ADDR,...   skip these servers
#   --allow-pause     also restart groups that lose their quorum while one server is down
#
# Exit codes: 0 all servers restarted; 1 stopped after a failure; 2 invalid command line.
set -uo pipefail

wait_seconds=600
dry_run=
allow_pause=
skip=
template=
compose_file=
arguments=() # to repeat in the advice

say() { printf 'rolling.sh: %s\n' "$*" >&2; }
usage() {
    say "$*; see --help"
    exit 2
}
set_template() {
    [ -z "$template" ] || usage "give one of --systemd, --compose and --restart"
    template=$1
}

while [ $# -gt 0 ]; do
    case "$1" in
    --wait | --skip | --compose | --restart) [ $# -ge 2 ] || usage "$1 needs a value" ;;
    esac
    case "$1" in
    -h | --help)
        sed -n '2,/^set /{/^set /d;s/^# \{0,1\}//;p}' "$0"
        exit 0
        ;;
    --systemd)
        set_template 'ssh {host} sudo systemctl restart {unit}'
        arguments+=("$1")
        ;;
    --compose)
        [ -r "$2" ] || usage "--compose: cannot read the file '$2'"
        compose_file=$2
        compose=docker-compose
        command -v docker-compose >/dev/null || compose="docker compose"
        set_template "$compose -f ${2@Q} up -d --no-deps --no-build --force-recreate {service}"
        arguments+=("$1" "$2")
        shift
        ;;
    --restart)
        [ -n "$2" ] || usage "--restart needs a command"
        set_template "$2"
        arguments+=("$1" "$2")
        shift
        ;;
    --wait)
        [[ "$2" =~ ^[1-9][0-9]{0,5}$ ]] || usage "--wait: '$2' is not a number of seconds from 1 to 999999"
        wait_seconds=$2
        arguments+=("$1" "$2")
        shift
        ;;
    --skip)
        skip=$2
        shift
        ;;
    --allow-pause)
        allow_pause=yes
        arguments+=("$1")
        ;;
    --dry-run) dry_run=yes ;;
    *) usage "unknown argument '$1'" ;;
    esac
    shift
done
[ -n "$template" ] || usage "specify how to restart a server: --systemd, --compose FILE or --restart 'COMMAND'"
for tool in shardctl python3; do
    command -v $tool >/dev/null || usage "$tool is not in the PATH"
done

# Restarting a unit of the wrong kind would start servers that the nodes have replaced.
if shardctl node list --json 2>/dev/null | python3 -c '
import json, sys

sys.exit(not any(node["replicas"] or node["controller"] for node in json.load(sys.stdin).get("nodes", [])))' 2>/dev/null; then
    usage "this cluster runs on nodes: for each one, run 'shardctl node drain NAME', restart it, and run 'shardctl node wait'"
fi

# ---- the servers ---------------------------------------------------------------------------------------------------

# A line for each server that belongs to a group: GROUP ID ADDRESS ROLE VERSION. What has left the cluster is no concern
# of ours. The addresses come from the cluster and go into a command, so they are looked at.
servers() {
    local status
    status=$(shardctl status --json) || return 1
    python3 -c '
import json, re, sys

status = json.loads(sys.argv[1])
groups = [(0, status["controllers"])]
groups += [(group["id"], group["replicas"]) for group in status["groups"] if not group["departed"]]
for number, replicas in groups:
    for replica in replicas:
        if not replica["member"]:
            continue
        address = replica["address"]
        if not re.fullmatch(r"[A-Za-z0-9._:%\[\]-]+:[0-9]+", address):
            sys.exit(f"rolling.sh: {address!r} is not a valid HOST:PORT; correct it with shardctl member set-address")
        print(number, replica["id"], address, replica.get("role", "silent"), replica.get("version", "-"))
' "$status"
}

name_of() { # GROUP ID ADDRESS
    if [ "$1" = 0 ]; then echo "controller $2 ($3)"; else echo "group $1, replica $2 ($3)"; fi
}

service_of() { # GROUP ID
    if [ "$1" = 0 ]; then echo "controller-$2"; else echo "group$1-$2"; fi
}

# The services of the compose file. Without Compose, which a dry run does not need, they are read from its text.
compose_services() {
    $compose -f "$compose_file" config --services 2>/dev/null ||
        sed -En '/^services:/,/^[a-z]/s/^ +"?((controller|group[0-9]+)-[0-9]+)"?:.*/\1/p' "$compose_file"
}

# Whether this run restarts the server. A compose file may have only one machine's servers.
is_selected() { # GROUP ID
    [ -z "$compose_file" ] || grep -qxF "$(service_of "$1" "$2")" <<<"$services"
}

command_for() { # GROUP ID ADDRESS
    local text=$template host=${3%:*} unit=shardkv@$1 service
    service=$(service_of "$1" "$2")
    host=${host#[}
    host=${host%]}
    [ "$1" != 0 ] || unit=shardctrler
    text=${text//'{host}'/$host}
    text=${text//'{port}'/${3##*:}}
    text=${text//'{address}'/$3}
    text=${text//'{group}'/$1}
    text=${text//'{id}'/$2}
    text=${text//'{unit}'/$unit}
    printf '%s\n' "${text//'{service}'/$service}"
}

is_done() { [[ ",$skip," == *",$1,"* ]]; }

# ---- one after the other -------------------------------------------------------------------------------------------

total=0
stop() { # WHAT ADVICE
    local done_count=0 again word
    [ -z "$skip" ] || done_count=$(tr ',' '\n' <<<"$skip" | wc -l)
    again=$0
    for word in "${arguments[@]}" ${skip:+--skip "$skip"}; do
        [[ "$word" =~ ^[A-Za-z0-9_./:,=-]+$ ]] || word=${word@Q}
        again+=" $word"
    done
    say "stopped: $1"
    {
        echo "  $done_count of $total servers were restarted; the others are unchanged."
        echo "  $2"
        echo "  Then resume with:  $again"
    } >&2
    exit 1
}

# Until shardctl health is content: with the server alone, which tells soonest what is wrong with it, then with all.
wait_well() { # NAME ADDRESS
    local deadline=$((SECONDS + wait_seconds)) why
    for address in "$2" ""; do
        until why=$(shardctl health ${address:+"$address"} 2>&1 >/dev/null); do
            [ $SECONDS -lt $deadline ] || stop "$1 was restarted, but the health check still fails after $wait_seconds s: $why" \
                "Check its log and fix the problem. Do not stop the other replicas of its group, which are still serving."
            sleep 0.2
        done
    done
}

# Transfers leadership to a replica that this run will not restart later, so that it moves once in each group.
hand_over() { # GROUP NAME SUCCESSOR
    local deadline=$((SECONDS + wait_seconds)) group=$1 why=
    [ "$1" != 0 ] || group=controllers
    until why=$(shardctl transfer "$group" --to="$3" 2>&1 >/dev/null); do
        [ $SECONDS -lt $deadline ] || stop "cannot transfer leadership from $2 to replica $3: $why" \
            "Check shardctl status and the log of replica $3."
        sleep 0.2
    done
}

start_anew() { # GROUP ID ADDRESS
    local name command code=0 began=$SECONDS
    name=$(name_of "$@")
    command=$(command_for "$@")
    bash -c "$command" </dev/null || code=$?
    [ $code -eq 0 ] || stop "$name: exit code $code from: $command" \
        "Check that this command works and that the server is running: shardctl health $3"
    wait_well "$name" "$3"
    skip+=${skip:+,}$3
    echo "$name: restarted, caught up after $((SECONDS - began)) s"
}

# The next of a group: who follows comes before who leads. Prints nothing when all are done, or: ID ADDRESS SUCCESSOR,
# where SUCCESSOR is who has to take over before (0: nobody).
next_of() { # GROUP, servers on standard input
    local group id address role leader='' successor=0
    while read -r group id address role _; do
        [ "$group" = "$1" ] || continue
        if is_done "$address" || ! is_selected "$group" "$id"; then
            [[ "$role" = leader || "$role" = learner ]] || successor=$id
        elif [ "$role" = leader ]; then
            leader="$id $address"
        else
            echo "$id $address 0"
            return
        fi
    done
    [ -z "$leader" ] || echo "$leader $successor"
}

roll_group() { # GROUP
    local now next id address successor
    while :; do
        now=$(servers) || stop "cannot read the cluster's status" "Check shardctl status."
        next=$(next_of "$1" <<<"$now")
        [ -n "$next" ] || return 0
        read -r id address successor <<<"$next"
        [ "$successor" = 0 ] || hand_over "$1" "$(name_of "$1" "$id" "$address")" "$successor"
        start_anew "$1" "$id" "$address"
    done
}

list=$(servers) || exit 1
[ -z "$compose_file" ] || services=$(compose_services)
selected=$(while read -r group id rest; do ! is_selected "$group" "$id" || echo "$group $id $rest"; done <<<"$list")
[ -n "$selected" ] ||
    usage "--compose: '$compose_file' has no server of this cluster; services must be named controller-ID or groupGROUP-ID"
total=$(wc -l <<<"$selected")
others=$(($(wc -l <<<"$list") - total))
[ $others -eq 0 ] || say "note: $others servers are not in $compose_file; run rolling.sh on their machines too, one at a time"
groups=$(cut -d ' ' -f 1 <<<"$selected" | uniq)
for address in ${skip//,/ }; do
    cut -d ' ' -f 3 <<<"$list" | grep -qxF -- "$address" || usage "--skip: no server of the cluster has the address '$address'"
done
if [ -n "$dry_run" ]; then
    while read -r group id address role version; do
        is_done "$address" || printf '%s, %s, version %s: %s\n' "$(name_of "$group" "$id" "$address")" "$role" "$version" \
            "$(command_for "$group" "$id" "$address")"
    done <<<"$selected"
    exit 0
fi
why=$(shardctl health 2>&1 >/dev/null) || stop "the cluster is already unhealthy: $why" \
    "Fix this first: stopping another server could cost a group its quorum."
for group in $groups; do
    [ -n "$allow_pause" ] || [ "$(grep "^$group " <<<"$list" | grep -vc ' learner ')" -ge 3 ] ||
        stop "$([ "$group" = 0 ] && echo "the controllers' group" || echo "group $group") has fewer than 3 voters: it is unavailable during a restart" \
            "Add replicas (shardctl member add), or accept that with --allow-pause."
done
trap 'stop "interrupted" "Check shardctl health: a restart may have been in progress."' INT TERM
for group in $groups; do roll_group "$group"; done
versions=$(servers | cut -d ' ' -f 5 | sort -u)
echo "all $total servers${compose_file:+ of $compose_file} were restarted, version ${versions//$'\n'/ and }"
[ "$(wc -l <<<"$versions")" -eq 1 ] || say "note: the servers run different versions; see shardctl status --json"
if [[ "$(shardctl upgrade status --json 2>/dev/null)" == *'"kept"'* ]]; then
    say "you can still downgrade, and new features stay disabled, until you run:  shardctl upgrade finish"
fi
