# The command line on a cluster of real processes, as a person drives it.
add_test(NAME cluster.CommandLine COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/integration/shardctl/cli_test.sh ${SHARDKV_RELEASE_DIR}/bin)
set_tests_properties(cluster.CommandLine PROPERTIES LABELS cluster TIMEOUT 180)
add_test(NAME cluster.Mistakes COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/integration/shardctl/mistakes_test.sh ${SHARDKV_RELEASE_DIR}/bin)
set_tests_properties(cluster.Mistakes PROPERTIES LABELS cluster TIMEOUT 180)
add_test(NAME cluster.Habits COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/integration/shardctl/habits_test.sh ${SHARDKV_RELEASE_DIR}/bin)
set_tests_properties(cluster.Habits PROPERTIES LABELS cluster TIMEOUT 180)
add_test(NAME cluster.Backup COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/integration/backup/backup_test.sh ${SHARDKV_RELEASE_DIR}/bin)
set_tests_properties(cluster.Backup PROPERTIES LABELS cluster TIMEOUT 420)
add_test(NAME cluster.PointInTime COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/integration/backup/point_in_time_test.sh ${SHARDKV_RELEASE_DIR}/bin)
set_tests_properties(cluster.PointInTime PROPERTIES LABELS cluster TIMEOUT 300)
add_test(NAME cluster.PointInTimeUnfinished
         COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/integration/backup/point_in_time_unfinished_test.sh ${SHARDKV_RELEASE_DIR}/bin)
set_tests_properties(cluster.PointInTimeUnfinished PROPERTIES LABELS cluster TIMEOUT 300)
add_test(NAME cluster.RestoreAsTables COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/integration/backup/restore_test.sh ${SHARDKV_RELEASE_DIR}/bin)
set_tests_properties(cluster.RestoreAsTables PROPERTIES LABELS cluster TIMEOUT 420)
add_test(NAME cluster.BackupChecks COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/integration/backup/backup_checks_test.sh ${SHARDKV_RELEASE_DIR}/bin)
set_tests_properties(cluster.BackupChecks PROPERTIES LABELS cluster TIMEOUT 300)
# The drill into buckets: of a server written for this test, and of a real one where there is one.
foreach(server Mock Minio)
    string(TOLOWER ${server} word)
    add_test(NAME cluster.BackupBucket${server}
        COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/integration/backup/backup_bucket_test.sh ${SHARDKV_RELEASE_DIR}/bin ${word})
    set_tests_properties(cluster.BackupBucket${server} PROPERTIES LABELS cluster TIMEOUT 420 SKIP_RETURN_CODE 77)
endforeach()
add_test(NAME cluster.EncryptedDisk COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/integration/cluster/encrypted_test.sh ${SHARDKV_RELEASE_DIR}/bin)
set_tests_properties(cluster.EncryptedDisk PROPERTIES LABELS cluster TIMEOUT 120 SKIP_RETURN_CODE 77)
add_test(NAME cluster.NamesThatMove COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/integration/cluster/names_test.sh ${SHARDKV_RELEASE_DIR}/bin)
set_tests_properties(cluster.NamesThatMove PROPERTIES LABELS cluster TIMEOUT 300 SKIP_RETURN_CODE 77)
# What the first release stored, also while its programs take turns with these.
set(release_programs ${CMAKE_BINARY_DIR}/release-programs)
add_test(NAME cluster.ReleasePrograms COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/compat/release_programs.sh ${CMAKE_SOURCE_DIR}
    ${release_programs} ${CMAKE_C_COMPILER_LAUNCHER})
set_tests_properties(cluster.ReleasePrograms PROPERTIES LABELS cluster TIMEOUT 300 SKIP_RETURN_CODE 77
    FIXTURES_SETUP ReleasePrograms)
add_test(NAME cluster.Released COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/compat/released_test.sh ${SHARDKV_RELEASE_DIR}/bin)
add_test(NAME cluster.ReleasedAmidMoves COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/compat/released_moves_test.sh
    ${SHARDKV_RELEASE_DIR}/bin)
add_test(NAME cluster.UpgradeFinish COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/compat/upgrade_test.sh ${SHARDKV_RELEASE_DIR}/bin)
set_tests_properties(cluster.Released cluster.ReleasedAmidMoves cluster.UpgradeFinish
    PROPERTIES LABELS cluster TIMEOUT 300 SKIP_RETURN_CODE 77
    ENVIRONMENT SHARDKV_OLD_BIN_DIR=${release_programs}/bin FIXTURES_REQUIRED ReleasePrograms)
