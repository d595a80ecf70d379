# The directories mirror the sources. Each test_*.c has a main() and is a test of the default tier, unless a list below names it.
# The files of a module share one program, but each test runs in its own process.

# In the integration tier, because they depend on real time or on the scheduler, or wait long for the disk.
set(integration test_node test_node_members test_node_resumed test_scenarios_store test_client_scan test_ctl_health
    test_store_disk_errors test_log_stderr test_large_txn test_watch_checks)
# Single cases that depend on real time or need root. They form the test <program>.integration of the integration tier.
set(test_rpc_room_integration
    test_who_reads_nothing_for_long_is_ended_and_named)
set(test_rpc_foreign_integration
    test_slow_call_has_a_line_with_its_trace
    test_stream_over_a_silent_network_ends_on_both_sides)
set(test_rpc_grpc_integration
    test_call_that_has_expired_keeps_its_peer)
set(test_rpc_unary_integration
    test_download_without_a_reply_times_out
    test_deadline_passed_is_timeout_and_the_late_answer_harmless)
set(test_client_library_integration
    test_open_without_servers_says_so_in_time
    test_silent_leader_leaves_a_write_unknown_and_a_read_not_done
    test_many_appends_at_once_execute_once_each_in_few_batches
    test_new_config_is_learned_by_itself)
set(test_client_controller_integration
    test_call_follows_the_hint_to_the_leader
    test_call_retries_the_same_bytes_until_somebody_leads
    test_call_refused_for_good_says_why
    test_call_without_controllers_is_not_done_and_keeps_its_deadline
    test_call_to_a_silent_controller_is_unknown
    test_call_lost_then_refused_is_unknown
    test_call_that_would_cost_the_majority_names_the_cause)
set(test_ctl_integration
    test_failures_keep_their_deadline_and_exit_code
    test_put_without_an_answer_is_unknown
    test_load_puts_the_last_of_several_values)
set(test_ctl_backup_integration
    test_backup_waits_longer_for_the_count_of_a_large_shard)
set(test_kv_service_integration
    test_kv_service_key_that_has_expired_is_gone_for_who_asks)
set(test_metrics_merge_integration
    test_merge_silent_sources_share_one_deadline)
set(test_rpc_accept_integration
    test_server_goes_before_others_unless_it_was_told)
# Searches over many seeds or offsets, which take too long for the default tier.
set(long test_lin_random test_lin_generated test_wal_crash test_wal_damage test_write_buffer_tables test_backup_points
    test_router_random test_replica_random)
# Searches that take too long for CI, which runs a sample.
set(full test_store_damage test_rpc_accounts)
# These files replace functions or register metrics for the whole program, so each has its own. So has a file that defines __wrap_.
set(alone test_rpc_grpc test_rpc_room test_server_notify test_store test_store_damage test_store_disk_errors test_store_space
    test_store_scopes
    test_controller_plan test_metrics test_scope)
# A file runs under the thread sanitizer if it creates threads, itself or through a fixture.
set(creates_threads "pthread_create|thread_start|routine_create|rpc_create|worker_create|node_create|exporter_open|row_readers|warms_cache"
    "write_buffer_open|server_unlink_gently"
    "/(world|fake_cluster|node_fixture|kv_service_fixture|service_host)[.]h")
list(JOIN creates_threads "|" creates_threads)

foreach(name test_ctl test_ctl_backup test_ctl_health)
    set(${name}_arguments $<TARGET_FILE:shardctl-bin>)
endforeach()
set(test_messages_interop_arguments ${PROTOC} ${PROJECT_SOURCE_DIR}/proto)

function(register_unit_test name threaded)
    set(tier default)
    if(name IN_LIST integration)
        set(tier integration)
    elseif(name IN_LIST long)
        set(tier long)
    elseif(name IN_LIST full)
        set(tier full)
    endif()
    set(options COMMAND ${name} ${${name}_arguments})
    if(threaded)
        list(PREPEND options THREADED)
    endif()
    if(name STREQUAL "test_server_memory")
        # It measures the allocator, which the sanitizers replace.
        skv_test(${name} integration COMMAND ${SHARDKV_RELEASE_DIR}/tests/${name})
    elseif(${name}_integration)
        list(JOIN ${name}_integration " " only)
        list(JOIN ${name}_integration " !" without)
        skv_test(${name} ${tier} ENV "SHARDKV_TESTS=!${without}" ${options})
        skv_test(${name}.integration integration ENV "SHARDKV_TESTS=${only}" ${options})
    else()
        skv_test(${name} ${tier} ${options})
    endif()
endfunction()

# unit_tests(DIRECTORY <libraries>... [ALSO <subdirectories>...]): the program unit-DIRECTORY, with '-' for '/', and a test for
# each file. ALSO names the subdirectories that belong to the same module.
function(unit_tests directory)
    cmake_parse_arguments(U "" "" "ALSO" ${ARGN})
    set(libraries ${U_UNPARSED_ARGUMENTS} test-unit)
    list(TRANSFORM U_ALSO REPLACE ".+" "${directory}/\\0/test_*.c")
    file(GLOB sources CONFIGURE_DEPENDS ${directory}/test_*.c ${U_ALSO})
    set_property(DIRECTORY APPEND PROPERTY declared ${sources})
    set(shared "")
    set(unthreaded "")
    foreach(source ${sources})
        get_filename_component(name ${source} NAME_WE)
        file(STRINGS ${source} wraps REGEX "__wrap_" LIMIT_COUNT 1)
        file(STRINGS ${source} ${name}_threads REGEX "${creates_threads}" LIMIT_COUNT 1)
        if(wraps OR name IN_LIST alone)
            skv_test_program(${name} SOURCES ${source} USES ${libraries})
        elseif(SHARDKV_SANITIZE STREQUAL "thread" AND NOT ${name}_threads)
            list(APPEND unthreaded ${source})  # so that threaded_tests does not compile it
        else()
            list(APPEND shared ${source})
        endif()
    endforeach()
    string(REPLACE "/" "-" program unit/${directory})
    skv_unit_program(${program} SOURCES ${shared} USES ${libraries})
    skv_unit_program(${program}-unthreaded SOURCES ${unthreaded} USES ${libraries})
    foreach(source ${sources})
        get_filename_component(name ${source} NAME_WE)
        register_unit_test(${name} "${${name}_threads}")
    endforeach()
endfunction()

skv_test_library(test-raft-pump SOURCES raft/core/raft_pump*.c USES raft-core PkgConfig::CMOCKA)
skv_test_library(test-wal-fixture SOURCES raft/wal/wal_*.c USES raft-wal test-fake-vfs PkgConfig::CMOCKA)
skv_test_library(test-node-fixture SOURCES raft/runtime/node_fixture.c USES test-node-harness test-suite PkgConfig::CMOCKA)
skv_test_library(test-groups-fixture SOURCES shardkv/machine/kv_groups_fixture.c USES test-kv-harness)
skv_test_library(test-move-world SOURCES shardkv/move/*_world.c USES test-kv-harness shardctrler)
skv_test_library(test-service-fixture SOURCES shardkv/service/kv_service_fixture.c USES test-kv-harness)
skv_test_library(test-store-faults SOURCES ../fault/store/faults.c USES base)
skv_test_library(test-ctl-run SOURCES shardctl/ctl_run.c USES base PkgConfig::JANSSON PkgConfig::CMOCKA)
skv_test_library(test-lin-brute SOURCES lin/lin_brute.c USES test-lin)

unit_tests(base PkgConfig::JANSSON ALSO limits text threads)
unit_tests(proto test-messages)
unit_tests(cluster/policy cluster-policy)
unit_tests(cluster/placement cluster-placement)
unit_tests(base/rpc test-rpc-world gRPC::grpc PkgConfig::SSL PkgConfig::CRYPTO)
unit_tests(server/auth server-auth)
unit_tests(cluster/control cluster-control PkgConfig::CRYPTO)
unit_tests(raft/core test-raft-pump)
unit_tests(raft/wal test-wal-fixture)
unit_tests(raft/replica test-node-harness server)
unit_tests(raft/runtime test-node-fixture test-raft-pump)
unit_tests(raft/runtime/scheduler raft-runtime test-rpc-world)
unit_tests(server server ALSO host)
unit_tests(base/interpose server test-rpc-world)
unit_tests(server/monitor server-monitor test-rpc-world)
unit_tests(node node)
unit_tests(node/web node-web)
unit_tests(client test-fake-cluster test-rpc-world)
unit_tests(server/api server-api PkgConfig::ZLIB)
unit_tests(backup/formats backup-formats)
unit_tests(backup backup PkgConfig::JANSSON PkgConfig::CURL PkgConfig::CRYPTO)
unit_tests(shardctl shardctl test-ctl-run test-fake-cluster)
unit_tests(shardctrler shardctrler test-fake-vfs test-rpc-world)
unit_tests(shardkv/store test-kv-harness RocksDB::rocksdb-shared)
unit_tests(shardkv/machine test-groups-fixture shardctrler ALSO count ranges read transaction)
unit_tests(shardkv/service test-service-fixture shardctrler)
unit_tests(shardkv/move test-move-world)
unit_tests(mapreduce mapreduce)
unit_tests(gateway/redis gateway-redis)
unit_tests(gateway/etcd gateway-etcd)
unit_tests(bench test-bench)
unit_tests(lin test-lin-brute test-lin-generate)

get_property(declared DIRECTORY PROPERTY declared)
file(GLOB_RECURSE forgotten CONFIGURE_DEPENDS test_*.c)
list(REMOVE_ITEM forgotten ${declared})
if(forgotten)
    message(FATAL_ERROR "Name in a unit_tests() line the directory of ${forgotten}")
endif()

# Programs that replace functions of the product at link time.
target_link_options(test_config_polling PRIVATE
    -Wl,--wrap=ctl_connect,--wrap=ctl_query,--wrap=ctl_print_json,--wrap=config_groups_ask,--wrap=roles_lost_find,--wrap=nanosleep)
target_link_options(test_ctl_outcomes PRIVATE
    -Wl,--wrap=ctl_connect,--wrap=ctl_call,--wrap=ctl_call_group,--wrap=view_take,--wrap=controller_client_next_ids,--wrap=nanosleep)
target_link_options(test_backup_files PRIVATE -Wl,--wrap=write,--wrap=renameat,--wrap=fsync,--wrap=fdatasync)
target_link_options(test_clock_sampler PRIVATE
    -Wl,--wrap=client_group_use,--wrap=client_group_release,--wrap=controller_client_call_wait
    -Wl,--wrap=client_group_id,--wrap=client_group_calls,--wrap=client_cluster_id)
target_link_options(test_grants PRIVATE -Wl,--wrap=clock_system,--wrap=rpc_stream_account,--wrap=rpc_stream_set_user
    -Wl,--wrap=rpc_stream_user,--wrap=rpc_stream_rest,--wrap=rpc_stream_finish,--wrap=rpc_stream_send
    -Wl,--wrap=rpc_stream_caller,--wrap=auth_account)
target_link_options(test_routine PRIVATE -Wl,--wrap=pthread_create,--wrap=condition_wait_until)
target_link_options(test_rpc_growth PRIVATE -Wl,--wrap=clock_gettime)
target_link_options(test_scheduler PRIVATE -Wl,--wrap=replica_jobs_run,--wrap=replica_jobs_run_shared)
target_link_options(test_health PRIVATE -Wl,--wrap=node_status)
target_link_options(test_gateway_writers PRIVATE -Wl,--wrap=node_members_level)
target_link_options(test_redis_credentials PRIVATE
    -Wl,--wrap=gateway_options,--wrap=client_check_login,--wrap=gateway_open_client,--wrap=skv_get,--wrap=skv_close)
target_link_options(test_redis_login PRIVATE
    -Wl,--wrap=gateway_options,--wrap=loop_monotonic_ms,--wrap=fiber_offload,--wrap=fiber_start,--wrap=cluster_time_is_synchronized
    -Wl,--wrap=store_create,--wrap=store_ref,--wrap=store_unref,--wrap=store_client,--wrap=sweeper_add_store,--wrap=sweeper_remove_store)
target_link_options(test_agent_state PRIVATE -Wl,--wrap=vfs_system)
target_link_libraries(test_store_disk_errors PRIVATE test-store-faults)
target_link_libraries(test_store_scopes PRIVATE test-store-faults)
target_link_libraries(test_controller_plan PRIVATE test-service-host)

set_property(SOURCE gateway/redis/test_redis_rdb.c APPEND PROPERTY
    COMPILE_DEFINITIONS RDB_FIXTURES="${PROJECT_SOURCE_DIR}/tests/fuzz/corpus/rdb")
add_dependencies(test-ctl-run shardctl-bin)

skv_test(test_store_damage.sample integration ENV "SHARDKV_TESTS=!*_any_bit_* !*_list_of_tables_*" COMMAND test_store_damage)

skv_test_program(rpc_torture SOURCES base/rpc/torture*.c USES test-rpc-world test-unit)
skv_test(rpc_torture integration THREADED COMMAND rpc_torture --seconds 20)

# Each golden script drives the Raft core and is a test of its name.
skv_test_program(golden SOURCES raft/golden/*.c USES test-raft-pump)
file(GLOB scripts CONFIGURE_DEPENDS raft/golden/scripts/*.txt)
foreach(script ${scripts})
    get_filename_component(name ${script} NAME_WE)
    skv_test(golden.${name} default COMMAND golden ${script})
endforeach()
skv_test(golden.difference_is_shown default COMMAND golden ${CMAKE_CURRENT_SOURCE_DIR}/raft/golden/wrong.txt
    PROPERTIES PASS_REGULAR_EXPRESSION "-    5 .*candidate term=7.*[+]    5 .*candidate term=1.*--rewrite")

# The time and memory that the release build of lincheck takes.
skv_test_program(lin_suite SOURCES lin/suite.c USES test-suite)
foreach(case Bounds BoundsBroken Limits CommandLine)
    skv_test(lin.${case} integration COMMAND lin_suite ${case})
endforeach()
