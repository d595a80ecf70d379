skv_room(NAME backup
    USES base proto rpc client
    LIBRARIES PkgConfig::JANSSON PkgConfig::CURL PkgConfig::CRYPTO)
