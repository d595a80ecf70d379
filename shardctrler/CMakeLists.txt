skv_room(NAME shardctrler
    USES base raft/core raft/wal proto rpc auth raft/node placement control)
skv_binary(NAME shardctrler SOURCES main.c USES shardctrler api monitor)
