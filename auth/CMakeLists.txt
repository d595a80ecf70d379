skv_room(NAME auth
    USES base proto rpc
    LIBRARIES PkgConfig::CRYPTO)
