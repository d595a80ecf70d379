skv_room(NAME server USES base interpose proto rpc auth raft/node LIBRARIES PkgConfig::CRYPTO)
