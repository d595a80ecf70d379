skv_room(NAME auth
    USES base proto policy rpc
    LIBRARIES PkgConfig::CRYPTO)
