skv_room(NAME shardkv/move
    USES base raft/core proto base/rpc raft/runtime client shardkv/store shardkv/machine shardkv/service)
