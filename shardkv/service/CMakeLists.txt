skv_room(NAME shardkv/service
    USES base proto rpc auth raft/node shardkv/store shardkv/machine)
