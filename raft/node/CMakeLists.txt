skv_room(NAME raft/node
    USES base interpose raft/core raft/wal proto rpc auth)
