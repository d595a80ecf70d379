skv_room(NAME server USES base base/interpose proto base/rpc server/auth raft/runtime LIBRARIES PkgConfig::CRYPTO)
