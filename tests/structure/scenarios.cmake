# The numbered scenarios: what broke other systems, and the tests that show that it does not break this one. A scenario has a
# row for each of its forms (S: in simulation or in one process, P: on real processes). The table runs nothing itself.
# scenarios.py prints it, and fails when it names something that does not exist.
#
#   scenario(<number> S|P "<what must hold>" <evidence>...)
#
#   <test>                       a ctest test
#   <program>:<pattern>...       these cases of a unit test program
#   mutant:<name>                a mutant of tests/mutants
set(SCENARIO_ROWS "")
function(scenario number form text)
    list(JOIN ARGN " " evidence)
    set(SCENARIO_ROWS "${SCENARIO_ROWS}${number}\t${form}\t${evidence}\t${text}\n" PARENT_SCOPE)
endfunction()

# ---- elections ----
scenario(01 S "a crash between term and vote written: no double vote"
    test_raft_election:test_s01_* golden.s01_s02_vote_and_disk mutant:two_votes_in_a_term)
scenario(02 S "no vote is answered before its sync"
    test_raft_election:test_s02_* golden.s01_s02_vote_and_disk mutant:vote_before_durable
    mutant:candidacy_before_durable)
scenario(03 S "a heartbeat does not clear the vote; the same candidate is granted again"
    test_raft_election:test_s03_* golden.s03_s04_one_vote_a_term)
scenario(04 S "a leader never votes for another in its term"
    test_raft_election:test_s04_* golden.s03_s04_one_vote_a_term)
scenario(05 S "a node returns with an inflated term: at most one election"
    test_raft_election:test_s05_* golden.s05_inflated_term mutant:votes_while_the_leader_is_heard)
scenario(05 P "a node returns with an inflated term: at most one election"
    scenario.InflatedTerm)
scenario(06 S "a voter of a stale term is needed for a quorum"
    test_raft_election:test_s06_* golden.s06_stale_term_voter)
scenario(07 S "a long log of a low term against a short one of a high term: no deadlock of pre-votes"
    test_raft_election:test_s07_* golden.s07_prevote_long_log_low_term mutant:vote_for_a_shorter_log)
scenario(08 S "one-way and partial links: the leader steps down"
    test_raft_election:test_s08_* golden.s08_one_way_links)
scenario(08 P "one-way and partial links: the leader steps down" fault.J3 fault.J4)

# ---- replication ----
scenario(09 S "an entry of an old term is not committed by counting"
    test_raft_replication:test_s09_* golden.s09_figure_8 raft.TestFigure8 raft.TestFigure8Unreliable
    mutant:commit_an_old_term_by_count)
scenario(10 S "an empty append with a high commit commits no further than what it matches"
    test_raft_replication:test_s10_* golden.s10_s12_commit_bounds mutant:commit_beyond_the_append
    mutant:heartbeat_commit_not_clamped)
scenario(11 S "a duplicated or reordered append cuts no matching suffix"
    test_raft_replication:test_s11_* golden.s11_duplicate_and_reordered_append mutant:matching_suffix_cut)
scenario(12 S "nothing committed is ever cut"
    test_raft_replication:test_s12_* golden.s10_s12_commit_bounds)
scenario(13 S "prev is index 0, or compacted"
    test_raft_replication:test_s13_* golden.s13_previous_zero_or_compacted)
scenario(14 S "match, next and commit never fall, next stays above match"
    test_raft_replication:test_s14_* golden.s14_s15_progress_and_stale_rejections
    golden.s14_late_acceptance_during_a_snapshot mutant:match_passes_next)
scenario(15 S "a stale rejection, of an old term or further back in the pipeline, moves nothing"
    test_raft_replication:test_s15_* golden.s14_s15_progress_and_stale_rejections)
scenario(16 S "the byte limit of a batch to the byte; a first entry larger than it"
    test_raft_flow:test_s16_* test_raft_log:test_slice_respects_bytes_and_count_but_gives_one
    golden.s16_batch_byte_limit golden.s16_window_of_a_follower_fed_from_the_disk
    mutant:window_overfilled)
scenario(17 S "a sync under way does not count for entries that replaced what it wrote"
    test_raft_durability:test_s17_* golden.s17_truncation_during_sync
    mutant:truncation_leaves_old_claims)
scenario(18 S "a leader, and a single node, counts itself only after its own sync"
    test_raft_durability:test_s18_* golden.s18_own_sync golden.s18_followers_commit_without_the_leaders_disk
    mutant:leader_counts_what_is_not_durable)
scenario(18 P "a single node counts itself only after its sync" scenario.OwnSync)
scenario(19 S "a failed send does not stop the heartbeats of the others"
    test_raft_flow:test_s19_* golden.s19_failed_send)

# ---- snapshots ----
scenario(20 S "a stale snapshot cuts no newer log"
    test_raft_snapshot:test_s20_* golden.s20_s21_snapshot_against_a_log
    mutant:old_snapshot_replaces_the_log)
scenario(21 S "a conflict at the last included entry: the log is discarded"
    test_raft_snapshot:test_s21_* golden.s20_s21_snapshot_against_a_log)
scenario(22 S "a snapshot is installed while entries are being applied"
    test_raft_snapshot:test_s22_* golden.s22_install_while_applying golden.s22_vote_behind_an_install)
scenario(23 S "two snapshots in quick succession"
    test_raft_snapshot:test_s23_* golden.s23_s28_snapshot_to_a_slow_follower)
scenario(24 P "a crash at every save, fsync, rename, trim"
    fault.CrashPoints test_wal_crash:test_crash_at_every_step_*
    test_replica_snapshot:test_snapshot_crash_before_every_step_*)
scenario(25 S "a valid snapshot is not refused for ever"
    test_raft_snapshot:test_s25_* golden.s25_s26_interrupted_streams)
scenario(26 S "the leader changes in mid-stream; a chunk is missing, repeated, damaged"
    test_raft_snapshot:test_s26_* golden.s25_s26_interrupted_streams
    test_replica_snapshot:test_snapshot_leader_dies_half_way_another_sends_it:test_snapshot_garbled_on_arrival_is_asked_for_anew)
scenario(27 S "a snapshot carries membership, sessions and shard states"
    test_raft_snapshot:test_s27_* golden.s27_snapshot_carries_the_membership
    test_scenarios_kv:test_s27_* test_replica_recover:test_log_time_travels_with_a_snapshot)
scenario(28 S "a snapshot that is always newer than a slow follower's log makes no endless loop"
    test_raft_snapshot:test_s28_* golden.s23_s28_snapshot_to_a_slow_follower)

# ---- state machine ----
scenario(29 P "the applied index is in the same batch as the data"
    test_scenarios_store:test_s29_* test_kv_machine:test_kv_crash_* fault.J1)
scenario(30 S "no reads before replay has caught up"
    test_scenarios_node:test_s30_* test_replica:test_replica_read_never_sees_less_*
    sim.NoReadsBeforeReplay)
scenario(30 P "no reads before replay has caught up" scenario.ReadsWaitForReplay)
scenario(31 S "apply depends on replicated state only"
    test_scenarios_kv:test_s31_* test_kv_machine:test_kv_machine_random_commands_agree_with_model)
scenario(32 P "a crash during compaction"
    test_scenarios_store:test_s32_*)

# ---- reads and transfer ----
scenario(33 S "no read before the first commit of the leader's term"
    test_raft_read:test_s33_* golden.s33_no_read_before_the_first_commit
    mutant:read_before_the_first_commit)
scenario(34 S "a read retried across a pause or a change of leader"
    test_raft_read:test_s34_* golden.s34_reads_and_leader_change mutant:read_confirmed_by_anyone)
scenario(34 P "a read retried across a pause or a change of leader" fault.J2 fault.J1)
scenario(35 S "a lease counts from the time of sending; a pause or skewed clocks"
    test_raft_read:test_s35_* golden.s35_lease sim.SlowClockRead sim.LeaseSkew sim.LeasePause)
scenario(35 P "a lease counts from the time of sending; a pause or skewed clocks"
    fault.J12.Lease fault.J12 fault.J12.Planted)
scenario(36 S "a lease is given up on transfer; a delayed order to campaign does nothing"
    test_raft_read:test_s36_* test_raft_transfer:test_s36_* golden.s36_s37_transfer
    mutant:lease_kept_on_transfer sim.LeaseAndADelayedOrder)
scenario(37 S "a transfer to a dead target is abandoned"
    test_raft_transfer:test_s37_* test_replica:test_replica_transfer_to_a_dead_target_is_given_up
    golden.s36_s37_transfer sim.TransferToTheDead)
scenario(38 S "a read queued across a move: ownership is checked again when it is served"
    test_scenarios_moves:test_s38_* sim.ReadAcrossAMove)

# ---- membership ----
scenario(39 S "no change before the first commit of the term; one at a time"
    test_raft_membership:test_s39_* golden.s39_s42_membership_rules mutant:two_changes_at_once
    mutant:change_before_the_first_commit)
scenario(40 S "an uncommitted change is rolled back with its entry"
    test_raft_membership:test_s40_* golden.s40_change_rolled_back mutant:change_not_rolled_back)
scenario(41 S "a leader removes itself; a removed node does no harm"
    test_raft_membership:test_s41_* golden.s41_removed_servers golden.s41_removal_not_committed_yet)
scenario(42 S "a change is checked against the newest membership"
    test_raft_membership:test_s42_* golden.s39_s42_membership_rules)

scenario(43 P "a node that returns wiped, or with another's disk, is refused"
    scenario.OtherDisks test_scenarios_node:test_s43_* test_node_members sim.WipedGroupRejoins)
scenario(44 P "a member change during a partition"
    sim.MembersDuringAPartition fault.J5 fault.J4)

# ---- storage ----
scenario(45 S "a torn tail is cut; damage in the middle is refused"
    test_wal_damage:test_file_cut_at_every_offset_recovers_a_prefix:test_flip_*
    test_wal_lost_writes:test_cut_group_*
    test_wal_crash:test_crash_at_every_step_sectors_torn_recovers)
scenario(51 S "a flipped bit on one replica is found, repaired from peers, never led with"
    test_wal_damage:test_flip_of_every_byte_in_a_synced_log_loses_nothing:test_read_of_a_damaged_entry_is_corrupt
    test_kv_snapshot:test_kv_snapshot_damage_anywhere_is_found
    test_store:test_store_rocksdb_damaged_files_are_refused_with_the_reason
    test_store_damage sim.SourceLies sim.ScrubStopsOne)
scenario(52 S "a lost or misdirected write"
    test_wal_lost_writes:test_lost_write_before_synced_ones_is_refused:test_misdirected_group_is_not_taken:test_new_header_over_old_records_is_torn)
scenario(45 P "a torn tail is cut; damage in the middle is refused"
    scenario.TornTail fault.J10)
scenario(46 P "the tail is cut physically before anything is appended"
    scenario.TornTail test_wal_lost_writes:test_cut_group_*:test_new_header_over_old_records_is_torn)
scenario(47 P "zeroes written in advance are no entries"
    scenario.TornTail test_wal_log:test_prewritten_spares_are_zeroes_to_recovery
    test_wal_lost_writes:test_recycled_segment_*)
scenario(48 P "a failed fsync: stop, never retry"
    fault.J14.Errors test_wal_log:test_failed_sync_* test_replica:test_replica_failed_sync_*)
scenario(49 P "the directory is synced after create and rename"
    fault.J9 fault.CrashPoints test_vfs:test_vfs_write_atomic_*:test_vfs_make_dirs_syncs_*
    test_wal_crash:test_crash_at_every_step_*)
scenario(50 P "no space at log, snapshot, compaction: stop taking writes, lose nothing, recover when there is room"
    fault.J14 test_replica_snapshot:test_snapshot_receiver_disk_full_*:test_snapshot_sender_disk_full_*
    test_replica:test_replica_full_disk_*)
scenario(51 P "a flipped bit on one replica is found, repaired from peers, never led with"
    fault.J10 fault.J10.Running fault.J10.Sums)
scenario(53 P "a stalled fsync: the leader hands off"
    fault.J14.Stall test_raft_transfer:test_s53_* golden.s53_stalled_disk)

# ---- clients ----
scenario(54 S "a retry after an unknown outcome executes once"
    test_router_outcomes:test_connection_lost_*:test_lost_write_*:test_outcome_of_an_attempt_* test_router_random:test_random_*
    test_kv_machine:test_kv_machine_random_commands_agree_with_model)
scenario(54 P "a retry after an unknown outcome executes once" fault.J13 fault.J1)
scenario(55 S "no redirect loop"
    test_router:test_hints_in_a_circle_make_no_loop:test_wrong_group_in_a_circle_makes_no_loop)
scenario(56 S "a session evicted with an operation in flight is an error"
    test_scenarios_kv:test_s56_* test_router_outcomes:test_session_expired_*:test_command_too_old_*
    test_kv_machine:test_kv_command_too_old_*:test_kv_sessions_full_*
    sim.SessionExpires sim.SessionExpiresInFlight)
scenario(57 S "a waiter is matched on (index, term)"
    test_scenarios_node:test_s57_*)
scenario(58 S "a stale sequence after a newer one; a sequence reused with another payload"
    test_session:test_session_acked_sequence_is_stale:test_session_same_sequence_other_payload_is_reused
    test_kv_machine:test_kv_sequence_reused_or_stale_is_an_error
    test_config_state:test_sequence_reused_or_stale_or_too_old_is_an_error)

# ---- shards ----
scenario(59 S "nothing is served before the install"
    test_scenarios_moves:test_s59_* test_kv_shards:test_shard_install_before_the_end_*)
scenario(60 S "nothing is acknowledged after the freeze"
    test_scenarios_moves:test_s60_*)
scenario(61 S "two groups swap shards in one config"
    test_kv_shards:test_shard_two_groups_swap_shards_in_one_config)
scenario(62 S "sessions move with the data"
    test_kv_shards:test_shard_moves_with_rows_sessions_and_versions:test_shard_session_age_travels_not_time)
scenario(63 S "a config is delivered twice, late, or skipped"
    test_kv_shards:test_shard_config_*
    test_kv_mover:test_kv_mover_fetches_the_next_config_when_all_is_settled)
scenario(64 P "the whole source group restarts in the middle of a move"
    sim.SourceRestarts fault.J7)
scenario(65 S "a delayed drop of config N arrives at N+2"
    test_kv_shards:test_shard_delayed_drop_of_an_older_config_changes_nothing sim.DelayedDrop)
scenario(66 S "the destination crashes between install and drop"
    test_scenarios_moves:test_s66_* sim.DestinationCrashes)
scenario(67 S "an old driver finishes after a new one began"
    test_scenarios_moves:test_s67_* test_kv_shards:test_shard_chunk_twice_late_or_foreign_changes_nothing
    test_kv_mover:test_kv_mover_takes_over_*:test_kv_mover_answers_for_a_lost_leadership_are_ignored
    sim.OldDriver sim.MoveFromAReplacedLeader)
scenario(68 S "a late snapshot or message revives no dropped shard"
    test_scenarios_moves:test_s68_* sim.LateSnapshot)
scenario(68 P "a late snapshot or message revives no dropped shard"
    scenario.DroppedStaysDropped fault.J8)
scenario(69 S "a client with a stale config; dead groups in the config"
    test_router:test_dead_group_does_not_hold_up_the_other:test_config_moves_what_waits_for_a_dead_group:test_shard_moved_twice_ends_at_the_newest_owner
    shardkv.Rejection shardkv.StaticShards)
scenario(70 S "a crash inside the install: shard state and hard state agree"
    test_scenarios_moves:test_s70_* test_kv_shards:test_shard_states_survive_a_crash_at_every_point)

# ---- against real processes: each with a recorded history that the checker finds linearizable, and equal replicas ----
scenario(J1 P "kill the leader, a quorum, all: no acknowledged append lost, none doubled" fault.J1)
scenario(J2 P "the leader is stopped past its timeout: no stale read" fault.J2)
scenario(J3 P "halves, a majority ring, one isolated, one way: the majority serves" fault.J3)
scenario(J4 P "J3 with kills, pauses and membership changes" fault.J4)
scenario(J5 P "a membership change of a minority's leader rolls back" fault.J5)
scenario(J6 P "random moves: all present, no key ever seen as missing" fault.J6)
scenario(J7 P "moves with the source group down: other shards go on" fault.J7)
scenario(J8 P "kills during install or drop" fault.J8)
scenario(J9 P "power loss on all nodes: all that was acknowledged survives" fault.J9 fault.J9.Planted)
scenario(J10 P "one replica's log, snapshot or table is flipped or cut: found, the cluster loses nothing"
    fault.J10 fault.J10.Running fault.J10.Sums)
scenario(J11 P "a lag past compaction: catches up in bounded time" fault.J11)
scenario(J12 P "clock strobe: reads stay linearizable" fault.J12 fault.J12.Lease fault.J12.Planted)
scenario(J13 P "a client is reset in mid-call: the retry is no second execution" fault.J13)
scenario(J14 P "no space, EIO: stops, no false acknowledgement, restart recovers" fault.J14
    fault.J14.Room fault.J14.Memory fault.J14.Files fault.J14.Errors fault.J14.Stall fault.J14.Slow
    fault.J14.Slower fault.J14.Reads fault.J14.Transfer)
scenario(J15 P "admin commands while the controllers' leader is killed: configs are totally ordered"
    fault.J15)

file(WRITE ${CMAKE_BINARY_DIR}/tests/scenarios.tsv "${SCENARIO_ROWS}")
