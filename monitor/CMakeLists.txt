skv_room(NAME monitor EXCEPT "^http/"
    USES base proto rpc auth raft/core raft/wal raft/node server monitor/http)
