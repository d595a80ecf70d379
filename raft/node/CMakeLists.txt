skv_room(NAME raft/node
    USES base raft/core raft/wal raft/replica proto rpc auth)
