# MapReduce: what is between map and reduce, applications as users build them, and jobs on real processes.
skv_test(NAME test_runs SOURCES unit/mapreduce/test_runs.c USES mapreduce base LABELS unit mapreduce TIMEOUT 120)
skv_test(NAME test_folder SOURCES unit/mapreduce/test_folder.c USES mapreduce base LABELS unit mapreduce)
foreach(name map_parallelism reduce_parallelism job_count early_exit crash bad_row large slow_once patient)
    skv_application(${name} mapreduce/apps/${name}.c ${CMAKE_BINARY_DIR}/tests/applications)
endforeach()
find_package(Python3 3.11 COMPONENTS Interpreter QUIET)
# mapreduce_tests(FILE CLASS TESTS...). The programs are the release's, and so are the objects that they load.
function(mapreduce_tests file class)
    foreach(test ${ARGN})
        add_test(NAME mapreduce.${test} COMMAND Python3::Interpreter ${CMAKE_CURRENT_SOURCE_DIR}/mapreduce/${file}
            ${SHARDKV_RELEASE_DIR} ${SHARDKV_RELEASE_DIR}/tests/applications ${CMAKE_SOURCE_DIR} ${class}.test_${test})
        set_tests_properties(mapreduce.${test} PROPERTIES LABELS mapreduce TIMEOUT 240)
    endforeach()
endfunction()
if(Python3_Interpreter_FOUND AND (NOT SHARDKV_SANITIZE OR NOT SHARDKV_RELEASE_DIR STREQUAL CMAKE_BINARY_DIR))
    mapreduce_tests(test_course.py Course WordCount Indexer MapParallelism ReduceParallelism JobCount EarlyExit Crash)
    mapreduce_tests(test_jobs.py More RowsWhileShardsMove RowsOfOneMoment FewLargeRows Programs RowsOfAnyBytes SlowIsNotHung WorkerWhereNothingRuns
        BadRows BadRowsOfPrograms Combine WorkerDiesWithItsRuns SlowAndPausedRunners LargerThanMemory Cancel TwoJobsOnePlace Refusals)
    mapreduce_tests(test_snapshots.py Bank SnapshotSurvivesMigrationAndFailover SnapshotsUnderTransfers LostSnapshotOfBackupAndExport
        LostSnapshotKeepsUnchangedShards LostSnapshotDuringMap LostSnapshotDuringReduce InterruptedReadersUnpin)
    mapreduce_tests(test_jobs.py ManyShards ShardsShareTasks)
    mapreduce_tests(test_jobs.py Encrypted FetchWithCertificates)
endif()
