skv_room(NAME backup
    USES base proto base/rpc client
    LIBRARIES PkgConfig::JANSSON PkgConfig::CURL PkgConfig::EXPAT PkgConfig::CRYPTO)
