# Clusters of real processes on loopback. cmake/Tests.cmake says which build their programs and library come from.
set(here ${CMAKE_CURRENT_SOURCE_DIR})

# ---- Every feature at once, under faults
if(SHARDKV_OTHER_BIN_DIR)  # Python's grpc module loads the system's libstdc++, which is too old for a current gRPC
    set(mixed_library --client-lib ${SHARDKV_OTHER_BIN_DIR}/../lib/libshardkv.so)
endif()
set(routine_faults scheduled-backups,swap-addresses,rotate-ca)
set(copy_faults revert-to-alone,clone,revert,journal-faults)
set(fitness_faults full-disk,slow-disk,no-incoming,no-outgoing,wrong-clock)
skv_test(mixed.CycleChecker default NO_SANITIZER COMMAND ${PYTHON3} -B ${here}/mixed/checks/test_dependency_cycles.py)
skv_test(mixed.GrowthChecker default NO_SANITIZER COMMAND ${PYTHON3} -B ${here}/mixed/checks/test_resource_growth.py)
skv_test(mixed.WatchChecker default NO_SANITIZER COMMAND ${PYTHON3} -B ${here}/mixed/checks/test_watch_tokens.py)
skv_test(mixed.OverlapSchedule default NO_SANITIZER COMMAND ${PYTHON3} -B ${here}/mixed/test_matrix.py)
skv_test(mixed.HangGuard default NO_SANITIZER ENV PYTHONPATH=${PROJECT_SOURCE_DIR}/client/python
    COMMAND ${PYTHON3} -B ${here}/mixed/test_hang_guard.py)
skv_test(mixed.EtcdChecker default NO_SANITIZER COMMAND ${PYTHON3} -B ${here}/mixed/workloads/etcd/test_etcd_history.py)
skv_test(mixed.Quick default NO_SANITIZER TIMEOUT 900
    COMMAND ${PYTHON3} ${here}/mixed/main.py --build ${build} --quick ${mixed_library})
skv_test(mixed.Ordered full TIMEOUT 900
    COMMAND ${PYTHON3} ${here}/mixed/main.py --build ${build} --quick --ordered ${mixed_library})
if(SHARDKV_SANITIZE STREQUAL "address")
    skv_test(mixed.SanitizedOrdered full TIMEOUT 1500 PROPERTIES RUN_SERIAL TRUE
        COMMAND ${PYTHON3} ${here}/mixed/main.py --build ${build} --quick --nodes --ordered
            --observer ${SHARDKV_RELEASE_DIR}/bin/shardctl)
    skv_test(mixed.SanitizedNodes integration TIMEOUT 1500 LABELS sanitized-cluster PROPERTIES RUN_SERIAL TRUE
        COMMAND ${PYTHON3} ${here}/mixed/main.py --build ${build} --quick --nodes
            --observer ${SHARDKV_RELEASE_DIR}/bin/shardctl)
    # Fewer workloads, so that sanitized nodes meet the deadlines of a timed run.
    function(sanitized_mixed_test name faults workloads)
        skv_test(mixed.Sanitized${name} full TIMEOUT 900 PROPERTIES RUN_SERIAL TRUE
            COMMAND ${PYTHON3} ${here}/mixed/main.py --build ${build} --seed 1 --nodes --faults ${faults} --workloads ${workloads}
                --observer ${SHARDKV_RELEASE_DIR}/bin/shardctl)
    endfunction()
    skv_test(mixed.SanitizedShort full TIMEOUT 900 PROPERTIES RUN_SERIAL TRUE
        COMMAND ${PYTHON3} ${here}/mixed/main.py --build ${build} --seed 1 --skip ca-rotation
            --workloads registers,transactions,interactive,chains,ttls,watches,backups --observer ${SHARDKV_RELEASE_DIR}/bin/shardctl)
    sanitized_mixed_test(Recovery revert-to-alone,revert,journal-faults registers,transactions,interactive,chains,ttls,redis-large)
    sanitized_mixed_test(Operations drain,${routine_faults} registers,transactions,interactive)
    sanitized_mixed_test(Greedy greedy-client registers,transactions,interactive,api-streams,redis-counters)
    sanitized_mixed_test(Fencing lost-machines registers,transactions,interactive)
    sanitized_mixed_test(Fitness ${fitness_faults} registers,transactions,interactive)
endif()
# These have deadlines and fill two cores. Their servers keep the normal CPU priority, so those of other tests would starve them.
skv_test(mixed.Short full TIMEOUT 900 PROPERTIES RUN_SERIAL TRUE
    COMMAND ${PYTHON3} ${here}/mixed/main.py --build ${build} --seed 1 --skip ca-rotation ${mixed_library})
skv_test(mixed.Nodes full TIMEOUT 1200 PROPERTIES RUN_SERIAL TRUE
    COMMAND ${PYTHON3} ${here}/mixed/main.py --build ${build} --seed 1 --nodes --skip ${routine_faults},${copy_faults},${fitness_faults})
skv_test(mixed.UnfitMachines full TIMEOUT 1200 PROPERTIES RUN_SERIAL TRUE
    COMMAND ${PYTHON3} ${here}/mixed/main.py --build ${build} --seed 1 --nodes --faults ${fitness_faults})
skv_test(mixed.CopiedDisks full TIMEOUT 900 PROPERTIES RUN_SERIAL TRUE
    COMMAND ${PYTHON3} ${here}/mixed/main.py --build ${build} --seed 1 --nodes --faults ${copy_faults})
skv_test(mixed.Routine full TIMEOUT 900 PROPERTIES RUN_SERIAL TRUE
    COMMAND ${PYTHON3} ${here}/mixed/main.py --build ${build} --seed 1 --nodes --faults ${routine_faults})
skv_test(mixed.LostMajority full TIMEOUT 900 PROPERTIES RUN_SERIAL TRUE
    COMMAND ${PYTHON3} ${here}/mixed/main.py --build ${build} --seed 1 --nodes --faults lost-controllers,lost-majority
        --workloads registers,transactions,interactive)
skv_test(mixed.CaRotation full TIMEOUT 900 PROPERTIES RUN_SERIAL TRUE
    COMMAND ${PYTHON3} ${here}/mixed/main.py --build ${build} --seed 1 --faults ca-rotation)

# ---- The cluster
skv_suite(ctrler SOURCES cluster/ctrler_suite.c
    INTEGRATION LeaveJoin HistoricalQueries Move ConcurrentLeaveJoin MinimalTransfer MinimalTransferAfterLeave MinimalAgain
        MultiLeaveJoin MultiConcurrentLeaveJoin MultiMinimalTransfer AgreeConfig)
skv_suite(cluster SOURCES cluster/process_suite.c TIMEOUT 900
    INTEGRATION GroupOutlivesItsFounders PythonClient
    FULL JoinsAndLeavesWithKills MillionKeysSurviveKillOfAll IdleReplicaIsSmall)
# It counts wake-ups, and threads that wait for a processor have more of them.
set_tests_properties(cluster.IdleReplicaIsSmall PROPERTIES RUN_SERIAL ON)
skv_suite(controllers SOURCES cluster/controllers_suite.c INTEGRATION RebuiltFromTheGroups RestoredFromAFile AMajorityComesBackEmpty)
skv_suite(across SOURCES cluster/across_suite.c TIMEOUT 400 FULL MoneyStaysTheSame)
skv_suite(requests SOURCES cluster/requests_suite.c TIMEOUT 400 INTEGRATION ExactlyOnce)
skv_suite(addresses SOURCES cluster/addresses_suite.c INTEGRATION WholeGroupMoves SlipsDoNoHarm
    FULL ReplicasMoveHouse ClusterOnIPv6)
skv_suite(disks SOURCES cluster/disks_suite.c
    INTEGRATION CopyIsRefused RevertedReplicaCatchesUp FormerOnlyVoterStops MovedReplicaCompletesAQuorum)
skv_suite(jobs SOURCES cluster/jobs_suite.c
    INTEGRATION DeadDestinationHoldsUpNobody BalanceGoesByBytes CancelledHalfway FULL BusyShardArrives SourceGetsItsDiskBack)
skv_suite(scan SOURCES cluster/scan_suite.c USES backup-formats TIMEOUT 420 INTEGRATION OneCallPerGroup
    FULL RowsWhileShardsMoveAndLeadersDie)
skv_suite(watch SOURCES cluster/watch_suite.c TIMEOUT 420 FULL EachChangeOnce)
skv_suite(operations SOURCES cluster/operations_suite.c INTEGRATION EveryOperationThroughEveryDoor KeysExpireForEverybody)
skv_suite(scenario SOURCES cluster/scenario_suite.c USES test-shim
    INTEGRATION InflatedTerm OwnSync ReadsWaitForReplay OtherDisks TornTail FULL DroppedStaysDropped)

skv_test_program(auth_probe SOURCES cluster/auth_probe.c USES cluster-policy base-rpc)
skv_test(cluster.Rights integration COMMAND ${here}/cluster/auth_test.sh ${bin} $<TARGET_FILE:auth_probe>)
set(tls_test ${PYTHON3} ${here}/tls/test_tls.py ${build})
foreach(name EnableWithoutMode PlaintextStaysRefused OptionalMode InvalidMode ReloadCa)
    skv_test(tls.${name} integration COMMAND ${tls_test} Tls.test_${name})
endforeach()
foreach(name EnableUnderLoad ReplaceCaUnderLoad)
    skv_test(tls.${name} full TIMEOUT 900 COMMAND ${tls_test} Tls.test_${name})
endforeach()
function(access_tests tier)
    foreach(name ${ARGN})
        skv_test(access.${name} ${tier} COMMAND ${PYTHON3} ${here}/access/test_access.py ${build}
            $<TARGET_FILE:auth_probe> Access.test_${name})
    endforeach()
endfunction()
access_tests(integration outdated_credentials hosts_that_left increment large_transaction greedy_reader
    foreign_transaction)
access_tests(full rules_follow_rows damaged_rules_file without_authorization lost_controllers recover revoked_server
    watch_without_group renewal restart_without_tls copied_transaction_id)
skv_test(access.gateway_rows integration
    ENV PYTHONPATH=${tests}/support/python:${here}/limits:${here}/mixed:${PROJECT_SOURCE_DIR}/client/python
        SHARDKV_LIBRARY=${build}/lib/libshardkv.so
    COMMAND ${PYTHON3} -B ${here}/access/test_gateway_rows.py)
function(forwarding_tests tier)
    foreach(name ${ARGN})
        skv_test(forwarding.${name} ${tier} COMMAND ${PYTHON3} ${here}/access/test_forwarding.py ${build} ${name})
    endforeach()
endfunction()
forwarding_tests(integration Identity Streams)
forwarding_tests(full StaleRules Load Faults)
skv_test(cluster.ForeignServers integration COMMAND ${here}/cluster/foreign_servers_test.sh ${bin})
skv_test(cluster.VersionFloor full COMMAND ${here}/cluster/version_floor_test.sh ${bin})
skv_test(cluster.LostRows integration COMMAND ${here}/cluster/lost_rows_test.sh ${bin} $<TARGET_FILE:lose_row>)
skv_test(cluster.LostDisks integration COMMAND ${here}/cluster/lost_disks_test.sh ${bin})
set(disk_space ${PYTHON3} ${here}/cluster/disk_space_test.py ${bin} ${build}/lib/libshardkv.so)
foreach(case Compact FullDisk)
    skv_test(space.${case} integration COMMAND ${disk_space} ${case})
endforeach()
foreach(case FullDiskBlobs Idle Restart Queue)
    skv_test(space.${case} full TIMEOUT 900 COMMAND ${disk_space} ${case})
endforeach()
set(memory ${PYTHON3} ${here}/cluster/memory_test.py ${bin})
skv_test(memory.Budget integration TIMEOUT 600 COMMAND ${memory} Budget)
foreach(case TenMillionKeys LargeValues)
    skv_test(memory.${case} full TIMEOUT 1800 COMMAND ${memory} ${case})
endforeach()
set(supervised ${PYTHON3} ${here}/cluster/supervised_test.py ${bin})
foreach(case Terminal LostData MovedSoleVoter)
    skv_test(supervised.${case} integration TIMEOUT 600 COMMAND ${supervised} ${case})
endforeach()
skv_test(supervised.Memory full TIMEOUT 600 COMMAND ${supervised} Memory)
skv_test(supervised.PacedLearner full TIMEOUT 900 COMMAND ${supervised} PacedLearner)
skv_test(cluster.EncryptedDisk full COMMAND ${here}/cluster/encrypted_test.sh ${bin})
skv_test(cluster.NamesThatMove full COMMAND ${here}/cluster/names_test.sh ${bin})
skv_test(cluster.Monitor integration COMMAND ${here}/monitor/monitor_test.py ${bin} ${PROJECT_SOURCE_DIR})
skv_test(monitor.Rules integration COMMAND ${here}/monitor/rules_test.py ${PROJECT_SOURCE_DIR})

# ---- Clusters of nodes. Each has loopback addresses of its own, and up to 30 servers with deadlines of seconds.
function(nodes_tests tier file class)
    foreach(name ${ARGN})
        skv_test(nodes.${name} ${tier} TIMEOUT 600 LABELS normal-priority
            COMMAND ${PYTHON3} ${here}/nodes/${file} ${build} ${class}.test_${name})
    endforeach()
endfunction()
nodes_tests(integration test_lifecycle.py Lifecycle SingleMachineGrows GrowsAndShrinks
    DrainAndRestart InitCreatesOneCluster Mistakes MemoryAndMetrics OwnTiming MemoryCloneIsRefused)
nodes_tests(integration test_repair.py Repair DeadMachineReturns ReplacedDisks
    LostMajorityNeedsTheOperator OldControllersReturn FormerOnlyNodeStops AbandonedGroup)
nodes_tests(integration test_security.py Security Tokens Users Renewal OwnCa OwnCaAddedLater Workers StatusPage)
nodes_tests(integration test_names.py Names ReusedUser ReusedRedisNames TenantSeesNoOtherName)
nodes_tests(integration test_fitness.py Fitness FullDisksWithOwnReserve)
nodes_tests(integration test_faults.py Faults GatewaysAndZones SettingsAuditAndBackups PortsCollide)
nodes_tests(integration test_recovery.py Recovery OneSurvivor)
nodes_tests(integration test_fencing.py Fencing SurvivorWasDeclaredDead SupersededCopyWithLiveControllers)
nodes_tests(integration test_host.py Host CorruptReplicaStopsAlone SharedLogRestoresLostPages EachReplicaHasItsCounters
    GroupsShareReadConfirmations)
nodes_tests(full test_host.py Host KilledHostRestarts CrashingReplicaIsIsolated)
nodes_tests(integration test_restore.py Restore RestoreUsers)
nodes_tests(full test_budget.py Budget UnreadWatches UnreadScans IdleWatches ControllerFlood CancelledCalls RunnerMemory)
nodes_tests(full test_fencing.py Fencing FencesDespiteRateLimit)
nodes_tests(full test_lifecycle.py Lifecycle ReplicationFactorAndZones ManyShards ClientOutlivesItsAddresses)
nodes_tests(full test_recovery.py Recovery Refusals SeveralSurvivors BestLogAndInterruption StaleController
    AllControllersLost RecoveryWithOwnCa LostShardsNeedConsent RunningMajorityReturns StaleSource StaleSourceWithoutControllers
    SurvivorWithNewAddress RecoveryKeepsRanges DryRunSparesSlowMajority)
nodes_tests(full test_stale_survivor.py StaleSurvivor InterruptedWithPendingReturn MissedIncomingShard LostGroupIsStillListed
    MissedSplitsAndMerges)
nodes_tests(full test_fitness.py Fitness TwoNodesAreDegraded FrozenNodeLosesItsLeaders SlowNodeIsNotUnreachable)
nodes_tests(full test_firewalls.py Firewalls BlockedReplicaPortsOfControllerLeader BlockedNewConnectionsToReplicas
    CutLinkToControllerLeader RejectedReplicaPorts)
nodes_tests(full test_fencing.py Fencing SurvivorAndCaReplaced SurvivorIsNoNeighbor FencingWithOwnCa
    OnlyAuthenticRecords BothSidesRecovered ChosenSurvivorDies UnreportedRecoveryIsRepeated OnlyFencedMachinesRemain
    MovedSurvivorWithoutController AbandonedGroupReturns RecoveryAfterExpiry
    LostAddressInAnotherCluster)
nodes_tests(full test_host_names.py HostNames HostsFileWithoutDns ListenerOnLoopbackName AddedMachineByHostName
    AccessKeyStaysOffThePlaintextNetwork)
nodes_tests(full test_setup.py Setup InsecureInitAndHealth InitSizesTheShardCount InitKeepsTheName)
nodes_tests(full test_support_bundle.py SupportBundle BundleHasNoSecrets BundleOfBrokenCluster BundleWithBlockedLog
    BundleWithoutNodes)
skv_test(shardctl.MultiStep full COMMAND ${PYTHON3} ${here}/cluster/multi_step_test.py ${bin})
nodes_tests(full test_monitoring.py Monitoring MetricsFollowFaults)
nodes_tests(full test_addresses.py Addresses AddressesChange FiveAddressesChange AddressesChangeWithoutOneMachine
    InsecureAddressesChange OwnCaAddressesChange CloneDoesNotMove CopiesMoveOnlyWithConsent OldAddressIsNotDialed)
nodes_tests(full test_clocks.py Clocks AllClocksWrong OneClockWrong OffForYears OwnCaWaitsForClock)
nodes_tests(full test_backups.py Backups BackupsFailOver BackupsNeedSharedDirectory BackupsRetention BackupsToBucket
    BackupsLeaveWrongClock BackupsFollowCa BackupsBesideFollower BackupsKeepExistingObjects BackupsEndLongAncestry
    BackupsOfOrderedKeys)
nodes_tests(full test_backup_runner.py Runner RunnerPermissions RunnerBesideManualBackups RunnerSavesNextCa
    RunnerLosesBucket RunnerOutlivesFollower RunnerAfterRecovery RunnerSavesLostCa RunnerMarkers RunnerRetriesBucket)
skv_test(nodes.RunnerFreesFullDestination full TIMEOUT 600 LABELS normal-priority
    COMMAND unshare -rm ${PYTHON3} ${here}/nodes/test_backup_runner.py ${build} Runner.test_RunnerFreesFullDestination)
nodes_tests(full test_repair.py Repair MassFailureWaits FailoverInEachStep)
nodes_tests(full test_credentials.py Credentials FormerKeysAreRevoked OnlyMembersOutliveExpiry WorkerReservesItsHost
    ProfilesAreTracked MissedRotationExpiredAndMoved CaExpiresDuringRotation LeaderClockWrong UnsetClockLosesTie
    OutdatedKeyList RecoveryLosesNewKey RecoveryLosesPostdatedNode RevertedKeyListAdmitsVouchers NodeThatBackupLacks)
nodes_tests(full test_malformed.py Malformed JsonRpcPermissions MalformedControllerRequests MalformedCaRequests
    MalformedNodeRequests MalformedBackupProgress MalformedSurvey WorkerLimit CertificateLimit ManyNodes)
nodes_tests(full test_floods.py Floods UnauthenticatedLimit)
nodes_tests(full test_rpc_limits.py RpcLimits ConnectionsAreCharged UploadsWait HandshakesWait
    PlaintextServerAtFullAddress)
nodes_tests(full test_faults.py Faults GatewayHangsOrCrashes CertificateNotRenewed OwnCertificates)
nodes_tests(full test_ca.py Ca Rotation RestoreCa RestoreCaDuringRotation IssuedCertificates WorkerIsNoServer)
nodes_tests(full test_security.py Security ReplaceBuiltInCa OwnCaDetectsRevert)

# ---- One user's worst inputs. The sanitizers would distort the memory figures.
function(walk_test name steps)
    skv_test(walk.${name} full TIMEOUT 1200 PROPERTIES RUN_SERIAL TRUE
        COMMAND ${PYTHON3} ${here}/limits/walk.py ${SHARDKV_RELEASE_DIR} ${steps})
endfunction()
walk_test(Rpcs "^/")
walk_test(Redis "^[A-Z]")

# ---- Connection settings
set(settings_test ${PYTHON3} ${here}/settings/test_settings.py)
skv_test(settings.Library integration LABELS normal-priority COMMAND ${settings_test} ${build} shardctl c)
skv_test(settings.Secrets integration COMMAND ${PYTHON3} ${here}/settings/test_secrets.py ${build})
skv_test(settings.Languages full TIMEOUT 900 LABELS normal-priority COMMAND ${settings_test} ${build} cpp python node go)

# ---- The status page
skv_test_program(web_host SOURCES web/web_host.c USES node-web)
foreach(name Http Access Page)
    skv_test(web.${name} integration COMMAND ${PYTHON3} ${here}/web/test_web.py $<TARGET_FILE:web_host> ${name})
endforeach()

# ---- The KeyValue service
skv_test(api.Calls integration COMMAND ${PYTHON3} ${here}/api/test_unary.py ${bin} Calls)
# A server must write 3,072 responses within its stop grace of one second, which takes most of a core.
skv_test(api.Faults integration PROPERTIES RUN_SERIAL TRUE COMMAND ${PYTHON3} ${here}/api/test_unary.py ${bin} Faults)
skv_test(api.Interact integration COMMAND ${PYTHON3} ${here}/api/test_interact.py ${build} Protocol)
skv_test(api.InteractFaults full COMMAND ${PYTHON3} ${here}/api/test_interact.py ${build} Faults)
skv_test(api.CrowdedWatches integration COMMAND ${PYTHON3} ${here}/api/test_crowded.py ${build} Watches)
skv_test(api.CrowdedStreamLimit full COMMAND ${PYTHON3} ${here}/api/test_crowded.py ${build} StreamLimit)
skv_test(api.CrowdedSmallMemory full COMMAND ${PYTHON3} ${here}/api/test_crowded.py ${build} SmallMemory)
skv_test(api.CrowdedBursts full COMMAND ${PYTHON3} ${here}/api/test_crowded.py ${build} Bursts)
skv_test(api.EmptyCluster full COMMAND ${PYTHON3} ${here}/api/test_unary.py ${bin} EmptyCluster)

# ---- Blocked logs, stuck apply loops and slow links
function(liveness_tests tier file class)
    foreach(name ${ARGN})
        skv_test(liveness.${class}.${name} ${tier} TIMEOUT 420
            COMMAND ${PYTHON3} ${here}/liveness/${file} ${build} ${class}.test_${name})
    endforeach()
endfunction()
liveness_tests(integration test_stalls.py BlockedLog pipe audit_overflow audit_write_error)
liveness_tests(full test_stalls.py BlockedLog socket terminal hung_file)
liveness_tests(integration test_stalls.py StuckApply worker)
liveness_tests(full test_stalls.py StuckApply rpc_thread one_of_many_rpc_threads controllers)
liveness_tests(integration test_slow_links.py SlowLinks put)
liveness_tests(full test_slow_links.py SlowLinks reads catch_up snapshot migration)
liveness_tests(full test_slow_links.py FastEthernet put)
liveness_tests(full test_slow_links.py LongerThanKeepalive reads sudden_slowdown)

# ---- shardctl
skv_suite(shardctl SOURCES shardctl/shardctl_suite.c USES backup-formats
    INTEGRATION ExportWhileShardsMove ScanGivesEachRowOnceInAnyPieces ScanIsRefusedWhereItMustBe AdministratorsAreToldTheTruth
        ShardIsServedWhileItsNewGroupIsDead DryRunShowsWhatTheChangeDoes)
skv_suite(top SOURCES shardctl/top_suite.c INTEGRATION CountsWhatClientsDo GoesOnWithoutControllers RefreshesInPlace)
skv_test(cluster.CommandLine integration COMMAND ${here}/shardctl/cli_test.sh ${bin})
skv_test(shardctl.Input integration COMMAND ${PYTHON3} ${here}/shardctl/test_input.py ${bin})
skv_test(shardctl.SafeDefaults integration COMMAND ${PYTHON3} ${here}/shardctl/test_safe_defaults.py ${bin})
skv_test(cluster.Counters integration COMMAND ${here}/shardctl/counters_test.sh ${bin})
skv_test(cluster.Mistakes integration COMMAND ${here}/shardctl/mistakes_test.sh ${bin})
skv_test(cluster.Status integration COMMAND ${here}/shardctl/status_test.sh ${bin})
skv_test(access.Exposure integration TIMEOUT 600 LABELS normal-priority COMMAND ${PYTHON3} -B ${here}/access/test_exposure.py ${build})
skv_test(cluster.Listen integration COMMAND ${here}/cluster/listen_test.sh ${bin})
skv_test(cluster.Habits integration COMMAND ${here}/shardctl/habits_test.sh ${bin})
skv_test(cluster.Export full COMMAND ${here}/shardctl/export_test.sh ${bin} $<TARGET_FILE:lose_row> $<TARGET_FILE:stall-sync>)

# ---- Locks and range deletion
skv_suite(lock SOURCES locks/lock_suite.c locks/two_groups.c
    INTEGRATION RenewalAndLoss UnknownOutcomes NoThunderingHerd FULL SurvivesMigrationAndFailover)
target_link_options(lock_suite PRIVATE -Wl,--wrap=client_start)
skv_suite(deletion SOURCES locks/deletion_suite.c locks/two_groups.c TIMEOUT 600
    INTEGRATION EachKeyCountsOnce LateAttemptSparesNewerValue FULL ResumesAfterAnOutage MillionKeys)
target_link_options(deletion_suite PRIVATE -Wl,--wrap=client_start_together)
skv_test(lock.Command integration COMMAND ${PYTHON3} ${here}/locks/test_lock_command.py ${bin} Command)
skv_test(lock.SlowCommand full COMMAND ${PYTHON3} ${here}/locks/test_lock_command.py ${bin} SlowCommand)
skv_test(deletion.Command integration COMMAND ${PYTHON3} ${here}/locks/test_delete_command.py ${bin})
set_tests_properties(lock.RenewalAndLoss lock.Command lock.SlowCommand PROPERTIES RUN_SERIAL ON)  # their TTLs are two seconds

# ---- Backups
skv_test(cluster.Backup full TIMEOUT 420 COMMAND ${here}/backup/backup_test.sh ${bin})
skv_test(cluster.BackupChecks integration COMMAND ${here}/backup/backup_checks_test.sh ${bin})
skv_test(cluster.PointInTime full COMMAND ${here}/backup/point_in_time_test.sh ${bin})
skv_test(cluster.PointInTimeUnfinished integration COMMAND ${here}/backup/point_in_time_unfinished_test.sh ${bin})
set(exact_restore NO_SANITIZER COMMAND ${PYTHON3} ${here}/backup/test_exact_restore.py ${build})
skv_test(cluster.PointInTimeExact full ${exact_restore})
skv_test(cluster.PointInTimeExactSample integration ${exact_restore} ExactRestore.test_journal_is_cut_in_causal_order
    ExactRestore.test_ttls_pause_during_an_outage ExactRestore.test_backup_under_load_is_a_prefix)
skv_test(cluster.RestorePoint integration COMMAND ${here}/backup/restore_point_test.sh ${bin})
skv_test(cluster.RestoreUsers integration COMMAND ${here}/backup/restore_users_test.sh ${bin})
skv_test(cluster.RestoreRows integration COMMAND ${PYTHON3} ${here}/backup/test_restore_rows.py ${build})
skv_test(cluster.RestoreAsTables full TIMEOUT 420 COMMAND ${here}/backup/restore_test.sh ${bin})
skv_test(cluster.BackupBucketMock full TIMEOUT 420 COMMAND ${here}/backup/backup_bucket_test.sh ${bin} mock)
foreach(name Requests Credentials Plaintext Encryption Prune)
    skv_test(cluster.BackupStorage${name} integration COMMAND ${PYTHON3} ${here}/backup/test_storage.py ${bin} ${name})
endforeach()
skv_test(cluster.BackupBucketMinio full TIMEOUT 420 COMMAND ${here}/backup/backup_bucket_test.sh ${bin} minio)

# ---- The library in Python, C++ and the C examples
set(library ${build}/lib/libshardkv.so)
skv_test(python.Package integration COMMAND ${PYTHON3} ${here}/python/test_package.py ${bin} ${library})
skv_test(python.Resources integration COMMAND ${PYTHON3} ${here}/python/test_resources.py ${bin} ${library})
skv_test(python.Snapshots full COMMAND ${PYTHON3} ${here}/python/test_snapshots.py ${bin} ${library})
set(python_environment SHARDKV_LIBRARY=${library} FORK_USER=${bin}/fork_user
    PYTHONPATH=${PROJECT_SOURCE_DIR}/client/python:${PROJECT_SOURCE_DIR}/tests/support/python)
set(snapshot_environment SHARDKV_LIBRARY=${library}
    PYTHONPATH=${PROJECT_SOURCE_DIR}/client/python:${PROJECT_SOURCE_DIR}/tests/support/python:${here})
skv_test_program(cut_probe SOURCES snapshot/cut_probe.c USES client)
skv_test(snapshot.Cluster integration ENV ${snapshot_environment}
    COMMAND ${PYTHON3} ${here}/snapshot/test_cluster.py ${bin} $<TARGET_FILE:cut_probe>)
skv_test(snapshot.Keys integration ENV ${snapshot_environment} COMMAND ${PYTHON3} ${here}/snapshot/test_keys.py ${bin})
set(interactive_txns ${PYTHON3} ${here}/transactions/test_interactive.py ${build})
skv_test(transactions.Interactive integration LABELS normal-priority ENV ${python_environment}
    COMMAND ${interactive_txns} Isolation Contention)
skv_test(transactions.InteractiveStress full TIMEOUT 600 LABELS normal-priority ENV ${python_environment}
    COMMAND ${interactive_txns} Stress)
skv_test(transactions.Languages integration TIMEOUT 900 LABELS normal-priority
    COMMAND ${PYTHON3} ${here}/transactions/test_languages.py ${build} ${CMAKE_C_COMPILER})
skv_test(cluster.StorageQuota integration ENV ${python_environment} COMMAND ${PYTHON3} ${here}/cluster/test_storage_quota.py ${bin})
set(large_txns ${PYTHON3} ${here}/transactions/test_large.py ${bin})
skv_test(transactions.Large integration ENV ${python_environment} COMMAND ${large_txns} Semantics Quota Contention)
skv_test(transactions.LargeJournal full TIMEOUT 600 ENV ${python_environment}
    COMMAND ${PYTHON3} ${here}/transactions/test_large_journal.py ${bin})
foreach(case Faults Scale FullDisk)
    skv_test(transactions.Large${case} full TIMEOUT 900 ENV ${python_environment} COMMAND ${large_txns} ${case})
endforeach()
skv_test_program(fork_user TOOL SOURCES python/fork_user.c USES shardkv::shardkv)
add_dependencies(dependency_tests fork_user)
# Their tests compile these as an application would. The targets give them the project's warnings and linters.
skv_test_program(settings_probe TOOL SOURCES settings/probe.c USES shardkv::shardkv)
skv_test_program(transfer_driver TOOL SOURCES transactions/drivers/transfer.c USES shardkv::shardkv)
set(lock_queue ENV ${python_environment} COMMAND ${PYTHON3} -B ${here}/locks/test_queue.py ${bin})
skv_test(lock.Queue integration ${lock_queue} Queue)
foreach(name Languages Limits)
    skv_test(lock.${name} full TIMEOUT 600 ${lock_queue} ${name})
endforeach()
skv_test(python.FollowerReads integration ENV ${python_environment} COMMAND ${PYTHON3} ${here}/python/test_follower_reads.py ${bin})
skv_test(python.Calls integration ENV ${python_environment} COMMAND ${PYTHON3} ${here}/python/test_calls.py ${bin})
skv_test(python.Transactions integration ENV ${python_environment}
    COMMAND ${PYTHON3} ${here}/python/test_transactions.py ${bin})
skv_test(python.GreenWorkers full ENV ${python_environment}
    COMMAND ${PYTHON3} ${here}/python/test_processes.py ${bin} GreenWorkers)
foreach(case Fork CtrlC Green)
    skv_test(python.${case} integration ENV ${python_environment}
        COMMAND ${PYTHON3} ${here}/python/test_processes.py ${bin} ${case})
endforeach()
skv_test(python.Install integration
    COMMAND ${PYTHON3} ${here}/python/test_install.py ${SHARDKV_RELEASE_DIR} ${PROJECT_SOURCE_DIR}/client/python)
skv_test(python.Types integration ENV MYPYPATH=${PROJECT_SOURCE_DIR}/client/python
    COMMAND ${PYTHON3} -m mypy --strict --cache-dir mypy ${PROJECT_SOURCE_DIR}/client/python/shardkv
        ${PROJECT_SOURCE_DIR}/client/python/examples/counter.py)
skv_test(cpp.g++ integration COMMAND ${PYTHON3} ${here}/cpp/test_binding.py ${build} g++)
skv_test(cpp.clang++ full COMMAND ${PYTHON3} ${here}/cpp/test_binding.py ${build} clang++-22)
skv_test(examples integration
    COMMAND ${PYTHON3} ${here}/examples/test_examples.py ${build} ${PROJECT_SOURCE_DIR} ${CMAKE_C_COMPILER})
skv_test(shardctl.load_ingest integration ENV ${python_environment}
    COMMAND ${PYTHON3} ${here}/shardctl/test_load_ingest.py ${bin} Basics Watched Quotas Backups)
skv_test(shardctl.load_ingest_faults full ENV ${python_environment}
    COMMAND ${PYTHON3} ${here}/shardctl/test_load_ingest.py ${bin} Faults)
skv_test(shardctl.load_formats integration COMMAND ${PYTHON3} ${here}/shardctl/test_load_formats.py ${build})

# ---- The Node.js package and the Go module
set(languages ${PYTHON3} ${here}/languages/test_languages.py ${build})
foreach(name Package Retries Calls Transactions Locks Failover Credentials)
    skv_test(node.${name} integration COMMAND ${languages} Node.test_${name})
endforeach()
skv_test(node.Ordered full COMMAND ${languages} Node.test_Ordered)
skv_test(access.RenewedCredentials full TIMEOUT 900 LABELS normal-priority COMMAND ${PYTHON3} -B ${here}/renewal/full_renewal.py ${build})
skv_test(access.ManyUsers full TIMEOUT 900 LABELS normal-priority COMMAND ${PYTHON3} -B ${here}/access/full_many_users.py ${build})
skv_test(go.Example integration COMMAND ${languages} Go)
set(go ${PYTHON3} ${here}/languages/test_go.py ${build})
skv_test(go.Client integration TIMEOUT 600 LABELS normal-priority COMMAND ${go} Go.test_Client)
skv_test(go.Ordered full TIMEOUT 600 LABELS normal-priority COMMAND ${go} Go.test_Ordered)
foreach(name Race Install) # Each compiles gRPC again.
    skv_test(go.${name} full TIMEOUT 900 LABELS normal-priority COMMAND ${go} Go.test_${name})
endforeach()

# ---- MapReduce, with applications that are built as users build theirs
foreach(name map_parallelism reduce_parallelism job_count early_exit crash bad_row large slow_once patient inspect)
    skv_application(${name} mapreduce/apps/${name}.c ${CMAKE_BINARY_DIR}/tests/applications)
endforeach()
function(mapreduce_tests tier file class)
    foreach(name ${ARGN})
        skv_test(mapreduce.${name} ${tier} COMMAND ${PYTHON3} ${here}/mapreduce/${file} ${build}
            ${build}/tests/applications ${PROJECT_SOURCE_DIR} ${class}.test_${name})
    endforeach()
endfunction()
mapreduce_tests(integration test_course.py Course WordCount Indexer MapParallelism ReduceParallelism JobCount EarlyExit Crash)
mapreduce_tests(integration test_jobs.py More Programs RowsOfAnyBytes WorkerWhereNothingRuns BadRows Combine Cancel
    TwoJobsOnePlace Refusals)
mapreduce_tests(full test_jobs.py More RowsOfOneMoment SlowIsNotHung BadRowsOfPrograms SlowAndPausedRunners RowsWhileShardsMove
    FewLargeRows WorkerDiesWithItsRuns LargerThanMemory)
mapreduce_tests(integration test_inputs.py Inputs EncodedFiles FileThatOnlyWorkersCanRead InternalKeys)
mapreduce_tests(full test_inputs.py Inputs ProgramsThatCannotStart)
mapreduce_tests(integration test_security.py Security SandboxedInputs)
mapreduce_tests(integration test_sandbox.py Sandbox OnlyListedPaths NoChangesOfMetadata NetworkOnlyIfAllowed)
mapreduce_tests(full test_jobs.py ManyShards ShardsShareTasks)
mapreduce_tests(integration test_jobs.py Encrypted FetchWithCertificates)
mapreduce_tests(integration test_security.py Security Permissions Revocation Credentials Shuffle OtherUsersJobs)
mapreduce_tests(full test_security.py Security LimitedWorkerWithToken PermissionsInOrderedPrefixes LinkedCredentials)
mapreduce_tests(integration test_snapshots.py Bank InterruptedReadersUnpin)
mapreduce_tests(full test_snapshots.py Bank LostSnapshotOfBackupAndExport LostSnapshotKeepsUnchangedShards LostSnapshotDuringReduce
    SnapshotSurvivesMigrationAndFailover LostSnapshotDuringMap SnapshotsUnderTransfers)

add_subdirectory(etcd)
add_subdirectory(ordered)
add_subdirectory(redis)

# These have real leases and timeouts of a few seconds.
set_tests_properties(cluster.Rights examples mapreduce.SlowIsNotHung PROPERTIES RUN_SERIAL ON)
