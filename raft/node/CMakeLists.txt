skv_room(NAME raft/node
    SOURCES admin.c attachment.c attention.c damage.c identity.c log_entry.c message_codec.c node.c node_threads.c outbox.c recover_command.c replica.c replica_apply.c
            replica_commands.c replica_compact.c replica_founding.c replica_heal.c replica_peers.c replica_persist.c replica_recover.c replica_room.c
            replica_slow.c replica_snapshot.c server_abseil.c server_accept.c server_data.c server_limits.c server_main.c server_notify.c server_reload.c server_reads.c server_room.c server_unlink.c session.c snapshot_store.c transport.c
    USES base raft/core raft/wal proto rpc auth)
