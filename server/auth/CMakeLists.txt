skv_room(NAME server/auth
    USES base proto cluster/policy base/rpc
    LIBRARIES PkgConfig::CRYPTO)
