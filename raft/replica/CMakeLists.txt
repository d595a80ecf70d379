skv_room(NAME raft/replica USES base raft/core raft/wal proto)
