# Files for load, one case a way of saving them.
set(ctl_rows ${CMAKE_SOURCE_DIR}/formats/encoding.c ${CMAKE_SOURCE_DIR}/formats/jsonl.c ${CMAKE_SOURCE_DIR}/formats/import/guess.c ${CMAKE_SOURCE_DIR}/formats/import/json_rows.c ${CMAKE_SOURCE_DIR}/formats/import/pairs.c ${CMAKE_SOURCE_DIR}/formats/import/rows.c
    ${CMAKE_SOURCE_DIR}/formats/import/source.c ${CMAKE_SOURCE_DIR}/formats/import/table.c)
skv_test(NAME test_ctl_rows SOURCES unit/formats/test_ctl_rows.c ${ctl_rows} USES client proto base LIBRARIES PkgConfig::JANSSON
    LABELS unit client TIMEOUT 120)
# shardctl and Kv.Scan against real processes (skv_cluster_suite is in cluster.cmake).
skv_cluster_suite(shardctl SOURCES integration/shardctl/shardctl_suite.c ${CMAKE_SOURCE_DIR}/formats/encoding.c
    ${CMAKE_SOURCE_DIR}/formats/jsonl.c USES client rpc proto base TIMEOUT 240
    TESTS ExportWhileShardsMove ScanGivesEachRowOnceInAnyPieces ScanIsRefusedWhereItMustBe AdministratorsAreToldTheTruth ShardIsServedWhileItsNewGroupIsDead
          DryRunShowsWhatTheChangeDoes)
skv_cluster_suite(jobs SOURCES integration/cluster/jobs_suite.c support/cluster/append_load.c USES client rpc proto base TIMEOUT 240
    TESTS DeadDestinationHoldsUpNobody BalanceGoesByBytes BusyShardArrives CancelledHalfway SourceGetsItsDiskBack)
skv_cluster_suite(scan SOURCES integration/cluster/scan_suite.c ${CMAKE_SOURCE_DIR}/formats/encoding.c
    ${CMAKE_SOURCE_DIR}/formats/jsonl.c USES client rpc proto base TIMEOUT 420 TESTS RowsWhileShardsMoveAndLeadersDie)
skv_cluster_suite(watch SOURCES integration/cluster/watch_suite.c USES client rpc proto base TIMEOUT 420 TESTS EachChangeOnce)
skv_cluster_suite(operations SOURCES integration/cluster/operations_suite.c USES client rpc proto base TIMEOUT 120
    TESTS EveryOperationThroughEveryDoor KeysExpireForEverybody)
skv_test(NAME test_ctl_health SOURCES unit/shardctl/test_ctl_health.c unit/shardctl/ctl_run.c USES rpc proto base
    LIBRARIES PkgConfig::JANSSON LABELS unit client ARGS $<TARGET_FILE:shardctl-bin> TIMEOUT 120)
add_dependencies(test_ctl_health shardctl-bin)
# What all commands share, without main().
set(ctl_common ${CMAKE_SOURCE_DIR}/shardctl/ctl.c ${CMAKE_SOURCE_DIR}/shardctl/status/judge.c ${CMAKE_SOURCE_DIR}/shardctl/view.c ${CMAKE_SOURCE_DIR}/shardctl/words.c)
foreach(test judge words)
    skv_test(NAME test_ctl_${test} SOURCES unit/test_ctl_${test}.c ${ctl_common} USES client rpc proto base
        LIBRARIES PkgConfig::JANSSON LABELS unit client TIMEOUT 30)
endforeach()
set(ctl_moves ${CMAKE_SOURCE_DIR}/shardctl/cluster/moves.c ${CMAKE_SOURCE_DIR}/shardctl/cluster/moves_history.c ${CMAKE_SOURCE_DIR}/shardctl/cluster/moves_time.c)
skv_test(NAME test_ctl_moves SOURCES unit/shardctl/test_ctl_moves.c ${ctl_moves} ${ctl_common}
    USES client rpc proto base LIBRARIES PkgConfig::JANSSON LABELS unit client TIMEOUT 30)
skv_test(NAME test_ctl_top SOURCES unit/shardctl/test_ctl_top.c ${CMAKE_SOURCE_DIR}/shardctl/status/top_screen.c ${CMAKE_SOURCE_DIR}/shardctl/status/top_layout.c ${ctl_moves}
    ${CMAKE_SOURCE_DIR}/formats/encoding.c ${ctl_common}
    USES client rpc proto base LIBRARIES PkgConfig::JANSSON LABELS unit client TIMEOUT 30)
skv_test(NAME test_balance_plan SOURCES unit/policy/test_balance_plan.c USES policy LABELS unit client TIMEOUT 30)
skv_test(NAME test_ctl_output SOURCES unit/shardctl/test_ctl_output.c ${CMAKE_SOURCE_DIR}/shardctl/output.c USES client base LABELS unit client TIMEOUT 30)
set(ctl_backup_files ${CMAKE_SOURCE_DIR}/backup/files/catalog.c ${CMAKE_SOURCE_DIR}/backup/files/folder_check.c ${CMAKE_SOURCE_DIR}/backup/files/journal.c ${CMAKE_SOURCE_DIR}/backup/files/journal_file.c
    ${CMAKE_SOURCE_DIR}/backup/files/manifest.c ${CMAKE_SOURCE_DIR}/backup/restore/past.c ${CMAKE_SOURCE_DIR}/backup/storage/place.c
    ${CMAKE_SOURCE_DIR}/backup/storage/place_bucket.c ${CMAKE_SOURCE_DIR}/backup/storage/place_folder.c ${CMAKE_SOURCE_DIR}/backup/write/rate.c ${CMAKE_SOURCE_DIR}/backup/storage/s3_access.c ${CMAKE_SOURCE_DIR}/backup/storage/s3_client.c
    ${CMAKE_SOURCE_DIR}/backup/storage/s3_xml.c ${CMAKE_SOURCE_DIR}/backup/write/shard_copy.c ${CMAKE_SOURCE_DIR}/backup/files/shard_file.c ${CMAKE_SOURCE_DIR}/backup/files/shard_rows.c
    ${CMAKE_SOURCE_DIR}/backup/restore/spread.c ${CMAKE_SOURCE_DIR}/backup/restore/txn_cut.c ${CMAKE_SOURCE_DIR}/backup/when.c)
foreach(test files chain journal points s3 spread)
    skv_test(NAME test_backup_${test} SOURCES unit/test_backup_${test}.c ${ctl_backup_files} USES client proto base
        LIBRARIES PkgConfig::JANSSON PkgConfig::CURL PkgConfig::CRYPTO LABELS unit client TIMEOUT 60)
endforeach()
skv_test(NAME test_ctl_backup SOURCES unit/shardctl/test_ctl_backup.c unit/shardctl/ctl_run.c support/fake_cluster.c ${ctl_backup_files}
    USES client rpc proto base LIBRARIES PkgConfig::JANSSON PkgConfig::CURL PkgConfig::CRYPTO LABELS unit client ARGS $<TARGET_FILE:shardctl-bin> TIMEOUT 120)
add_dependencies(test_ctl_backup shardctl-bin)
skv_cluster_suite(top SOURCES integration/shardctl/top_suite.c support/cluster/append_load.c USES client rpc proto base TIMEOUT 180
    TESTS CountsWhatClientsDo GoesOnWithoutControllers RefreshesInPlace)
