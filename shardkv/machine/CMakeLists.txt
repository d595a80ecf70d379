skv_room(NAME shardkv/machine
    USES base raft/core proto raft/runtime shardkv/store
    LIBRARIES PkgConfig::XXHASH PkgConfig::CRYPTO)
