#!/usr/bin/env bash
# The walls of the house, seen from the object files of a build directory:
#   nothing outside base/rpc/ refers to grpc_*, nothing outside shardkv's store to rocksdb_*, nothing outside proto/ to nanopb,
#   nothing outside server/monitor/ to libmicrohttpd, the store makes no range deletions, and raft/core refers to nothing of libc that does I/O, tells the time or makes threads.
#   No module of the Redis gateway refers to a symbol of one that it may not include.
#
#   check_symbols.sh BUILD_DIR
set -euo pipefail
build=$1
failed=0
complain() {
    echo "FAIL: $*"
    failed=1
}

# Undefined symbols of one object file, without versions.
undefined_of() {
    nm -u "$1" | awk '{print $2}' | sed 's/@.*//'
}

# The first release's programs, which tests build beside these, had other walls.
objects=$(find "$build" -path '*.dir/*' -name '*.c.o' ! -path "$build/tests/*" ! -path "$build/release-programs*" | sort)
[ -n "$objects" ] || { echo "FAIL: no object files below $build"; exit 1; }
count=$(wc -l <<<"$objects")
# The loop starts a dozen processes for each object, so it gets only those that one of its rules can apply to.
objects=$(xargs -d '\n' nm -uA <<<"$objects" | grep -E '/raft/core/CMakeFiles/| [Uvw] (grpc|gpr|rocksdb|MHD|pb)_' | sed 's/: .*//' | uniq)
rpc_seen=0 store_seen=0 monitor_seen=0 core_seen=0
while read -r object; do
    # <room>/CMakeFiles/<target>.dir/<file>.o: the folder before CMakeFiles is the room
    room=${object#"$build"/}
    room=${room%%/CMakeFiles/*}
    symbols=$(undefined_of "$object")
    if grep -qE '^(grpc_|gpr_)' <<<"$symbols"; then
        if [ "$room" = base/rpc ]; then rpc_seen=1; else complain "$room refers to gRPC in $object"; fi
    fi
    if grep -q '^rocksdb_' <<<"$symbols"; then
        case "$object" in
        */store_rocksdb*.c.o) store_seen=1 ;;
        *) complain "$room refers to RocksDB in $object" ;;
        esac
        # Iterators of the store do not look at them (make_scan_options), so there must be none.
        if grep -q '^rocksdb_.*delete_range' <<<"$symbols"; then
            complain "$object deletes ranges of rows: scans of this store would go on showing them"
        fi
        if grep -E '^rocksdb_.*(multi_get|merge|singledelete|delete_file|set_change_level|column_famil|transaction|backup_engine|async_io)' <<<"$symbols"; then
            complain "$object uses a RocksDB feature with known bugs: review docs/internals/rocksdb.md first"
        fi
    fi
    if grep -q '^MHD_' <<<"$symbols"; then
        if [ "$room" = server/monitor/http ]; then monitor_seen=1; else complain "$room refers to libmicrohttpd in $object"; fi
    fi
    if grep -qE '^pb_' <<<"$symbols" && [ "$room" != proto ]; then
        complain "$room refers to nanopb in $object"
    fi
    if [ "$room" = raft/core ]; then
        core_seen=1
        # What the pure machine may take from libc; sanitizers and the compiler add their own.
        bad=$(grep -vE '^(mem(cpy|move|set|cmp|chr)|str(len|cmp|ncmp|chr|nlen)|free|qsort|bsearch|_GLOBAL_OFFSET_TABLE_|__(stack_chk|asan|ubsan|tsan|sanitizer|mem(cpy|move|set)_chk).*|abort)$' <<<"$symbols" |
            grep -E '^(f?printf|v?s?n?printf|puts|putc|write|read|p(read|write)(64)?|open(at)?(64)?|close|fopen|fwrite|fread|fflush|fsync|fdatasync|ioctl|poll|select|send|recv|socket|sleep|usleep|nanosleep|time|clock(_gettime)?|gettimeofday|localtime|gmtime|rand(om)?|getrandom|getenv|pthread_.*|thrd_.*|mtx_.*|malloc|calloc|realloc|syscall|std(in|out|err)|errno|__errno_location|log_.*|clock_system|vfs_system|queue_.*|worker_.*|rng_seed_from_system)$' || true)
        [ -z "$bad" ] || complain "raft/core refers to $(tr '\n' ' ' <<<"$bad")in $object"
    fi
done <<<"$objects"

# A declaration of its own would let a file call upwards, and the linker would accept that. Each module
# names those below it that it uses directly, as in its CMakeLists.txt.
declare -A redis_uses=([protocol]="" [storage]="" [commands]="protocol storage" [activity]=commands [events]=commands
    [pubsub]=events [tracking]=pubsub [rdb]=commands [script]=rdb [import]=rdb [export]="script import"
    [dispatch]="activity tracking script" [server]="dispatch export")
redis_visible_from() {
    echo "$1"
    for used in ${redis_uses[$1]}; do redis_visible_from "$used"; done
}
redis_library() {
    if [ "$1" = server ]; then echo "$build/gateway/redis/libgateway-redis.a"; else echo "$build/gateway/redis/$1/libgateway-redis-$1.a"; fi
}
declare -A redis_defined
for module in "${!redis_uses[@]}"; do
    redis_defined[$module]=$(nm -g --defined-only --format=just-symbols "$(redis_library "$module")" | sort -u)
done
for module in "${!redis_uses[@]}"; do
    needed=$(nm -u --format=just-symbols "$(redis_library "$module")" | sort -u)
    visible=$(redis_visible_from "$module")
    for other in "${!redis_uses[@]}"; do
        if ! grep -qx "$other" <<<"$visible"; then
            for symbol in $(comm -12 <(echo "$needed") <(echo "${redis_defined[$other]}")); do
                complain "gateway/redis/$module refers to $symbol of gateway/redis/$other"
            done
        fi
    done
done

# A check that looked at nothing has not passed.
[ $rpc_seen = 1 ] || complain "no object of base/rpc/ refers to gRPC: was it built?"
[ $store_seen = 1 ] || complain "no object of the store refers to RocksDB: was it built?"
[ $monitor_seen = 1 ] || complain "no object of server/monitor/ refers to libmicrohttpd: was it built?"
[ $core_seen = 1 ] || complain "no object of raft/core was found: was it built?"
echo "$count object files looked at"
exit $failed
