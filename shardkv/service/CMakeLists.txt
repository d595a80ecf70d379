skv_room(NAME shardkv/service
    USES base proto base/rpc server/auth raft/runtime shardkv/store shardkv/machine)
