skv_room(NAME raft/node
    USES base raft/core raft/wal proto rpc auth)
