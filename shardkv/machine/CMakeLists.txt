skv_room(NAME shardkv/machine
    USES base raft/core proto raft/node shardkv/store
    LIBRARIES PkgConfig::XXHASH)
