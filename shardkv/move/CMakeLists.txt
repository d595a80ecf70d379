skv_room(NAME shardkv/move
    USES base raft/core proto rpc raft/node client shardkv/store shardkv/machine shardkv/service)
