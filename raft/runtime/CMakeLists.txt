skv_room(NAME raft/runtime
    USES base raft/core raft/wal raft/replica proto base/rpc)
