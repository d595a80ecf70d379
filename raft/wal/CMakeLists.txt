skv_room(NAME raft/wal
    USES base raft/core)
