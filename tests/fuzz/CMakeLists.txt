# Fuzz targets (docs/development/test-methods.md). Each is built as fuzz_<name>_replay, which every run of the tests feeds with the kept
# corpus, the target's seeds and a fixed number of mutations of both; and, with clang and SHARDKV_FUZZ=ON, as fuzz_<name>, the
# libFuzzer program (tests/fuzz/run.sh builds and runs those).
option(SHARDKV_FUZZ "build the libFuzzer programs; needs clang and SHARDKV_SANITIZE=address" OFF)
if(SHARDKV_FUZZ AND NOT (CMAKE_C_COMPILER_ID STREQUAL "Clang" AND SHARDKV_SANITIZE STREQUAL "address"))
    message(FATAL_ERROR "SHARDKV_FUZZ needs CMAKE_C_COMPILER=clang-22 and SHARDKV_SANITIZE=address")
endif()
if(SHARDKV_FUZZ)
    # libFuzzer sees which way an input goes only through code compiled for it.
    foreach(library base raft-core raft-wal raft-replica raft-runtime proto cluster-policy client backup-formats shardctrler shardkv-store
            shardkv-machine shardkv-service shardkv-move gateway-redis gateway-etcd test-lin backup cluster-control
            cluster-placement node node-web server-auth server-monitor-http shardctl mapreduce)
        target_compile_options(${library} PRIVATE -fsanitize=fuzzer-no-link)
    endforeach()
endif()

# skv_fuzz([DIRECTORY/]NAME MUTATIONS <libraries>...)
function(skv_fuzz path mutations)
    get_filename_component(name ${path} NAME)
    string(REGEX REPLACE "[^/]+$" "fuzz_${name}.c" source ${path})
    skv_test_program(fuzz_${name}_replay SOURCES ${source} replay_main.c USES ${ARGN})
    if(SHARDKV_FUZZ)
        skv_test_program(fuzz_${name} SOURCES ${source} libfuzzer_main.c USES ${ARGN} -fsanitize=fuzzer)
        target_compile_options(fuzz_${name} PRIVATE -fsanitize=fuzzer-no-link)
    endif()
    set(corpus ${CMAKE_CURRENT_SOURCE_DIR}/corpus/${name})
    if(NOT EXISTS ${corpus})
        set(corpus "")
    endif()
    # The address sanitizer finds most, so the other builds apply only a tenth of the mutations.
    if(NOT SHARDKV_SANITIZE STREQUAL "address")
        math(EXPR mutations "${mutations} / 10")
    endif()
    skv_test(fuzz.${name} default COMMAND fuzz_${name}_replay --mutations ${mutations} ${corpus})
endfunction()

# The services over a host of their own: the linker puts it in the place of the node, of rpc and of the worker's thread.
set(service_wraps rpc_call_caller rpc_stream_caller node_propose node_read node_read_small node_is_leader node_stores_more node_space node_log_time node_joined_log_time node_status node_fill_status worker_add
    rpc_server_accepts_plaintext rpc_server_add_unary rpc_server_add_stream rpc_call_outcome rpc_call_reply rpc_call_room rpc_stream_room rpc_call_fail rpc_call_peer
    rpc_stream_send rpc_stream_finish rpc_stream_cancel rpc_stream_resume rpc_stream_rest rpc_stream_ref rpc_stream_unref
    rpc_stream_set_user rpc_stream_user rpc_stream_peer rpc_call_account rpc_stream_account rpc_call_is_abandoned worker_add_for
    rpc_server_allow_bundles)
list(TRANSFORM service_wraps PREPEND "-Wl,--wrap=")
add_library(test-service-host OBJECT service_host.c)
target_link_libraries(test-service-host PUBLIC shardkv shardctrler test-fake-vfs ${service_wraps})
skv_test_library(test-core-host SOURCES core_host.c USES raft-core)
skv_test_library(test-memory-place SOURCES backup/memory_place.c USES backup)

# How many mutations: a few seconds under gcc's address sanitizer.
skv_fuzz(messages 100000 test-messages)
skv_fuzz(blocks 200000 proto)
skv_fuzz(api 200000 proto)
skv_fuzz(core 4000 test-core-host)
skv_fuzz(wal 4000 raft-wal test-fake-vfs)
skv_fuzz(peer 200000 raft-replica)
skv_fuzz(config 12000 shardctrler)
skv_fuzz(words 200000 client backup-formats test-lin)
skv_fuzz(kv 6000 test-fake-store)
skv_fuzz(snapshot 20000 raft-replica test-fake-vfs)
skv_fuzz(replica 4000 test-node-harness)
skv_fuzz(service 6000 test-service-host test-fake-store)
skv_fuzz(rdb 4000 gateway-redis -Wl,--wrap=cluster_time_is_synchronized,--wrap=cluster_time_ms,--wrap=store_was_limited)
skv_fuzz(resp 100000 gateway-redis)
skv_fuzz(etcd_wire 100000 gateway-etcd)
skv_fuzz(hyperloglog 3000 gateway-redis)
skv_fuzz(redis_rows 10000 gateway-redis)
skv_fuzz(records 50000 shardctl mapreduce gateway-redis server-auth -Wl,--wrap=crc32c_extend)
skv_fuzz(backup/backup_files 10000 test-memory-place -Wl,--wrap=crc32c_extend)
skv_fuzz(backup/cipher 2000 test-memory-place PkgConfig::CRYPTO -Wl,--wrap=backup_key_read,--wrap=RAND_bytes)
skv_fuzz(backup/import 2000 backup-formats)
skv_fuzz(backup/s3_xml 10000 backup)
skv_fuzz(node/exposition 10000 node-web)
skv_fuzz(node/topology 20000 cluster-placement)

# The HTTP server, without a network (node/http_host.h).
set(http_wraps bind listen MHD_start_daemon MHD_stop_daemon MHD_lookup_connection_value MHD_basic_auth_get_username_password
    MHD_queue_response MHD_get_connection_info)
list(TRANSFORM http_wraps PREPEND "-Wl,--wrap=")
add_library(test-http-host OBJECT node/http_host.c)
target_link_libraries(test-http-host PUBLIC server-monitor-http PkgConfig::MICROHTTPD ${http_wraps})
skv_fuzz(node/web 10000 test-http-host node-web test-fake-vfs -Wl,--wrap=http_open)

# The handlers of JSON RPCs, without a network (node/json_host.h).
set(json_wraps clock_system rng_seed_from_system rpc_server_add_unary rpc_call_caller rpc_call_peer rpc_call_outcome rpc_call_reply
    rpc_channel_create)
set(enrollment_wraps agent__wake controller_client_call controller_client_call_wait PKCS5_PBKDF2_HMAC)
set(placement_wraps node_propose node_read node_status thread_start condition_wait_for pthread_cond_wait rpc_call_account rpc_call_is_abandoned)
set(heartbeat_wraps controller_client_create controller_client_call_wait child_find_programs child_read_settings node_backups_report node_backups_follow node_backups_has_runner worker_create
    vfs_make_dirs issuer_save rpc_reload_tls)
foreach(wraps json_wraps enrollment_wraps heartbeat_wraps placement_wraps)
    list(TRANSFORM ${wraps} PREPEND "-Wl,--wrap=")
endforeach()
add_library(test-json-host OBJECT node/json_host.c)
target_link_libraries(test-json-host PUBLIC cluster-control ${json_wraps})
skv_fuzz(node/enrollment 400 test-json-host node backup-formats ${enrollment_wraps})
skv_fuzz(node/heartbeat 4000 test-json-host node ${heartbeat_wraps})
skv_fuzz(node/placement 100 test-json-host shardctrler test-fake-vfs ${placement_wraps})
