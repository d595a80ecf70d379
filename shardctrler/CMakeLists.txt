skv_room(NAME shardctrler
    USES base raft/core raft/wal proto base/rpc server/auth raft/runtime cluster/placement cluster/control)
skv_binary(NAME shardctrler SOURCES main.c USES shardctrler server/api server/monitor)
