skv_room(NAME backup
    USES backup/formats base proto base/rpc client
    LIBRARIES PkgConfig::JANSSON PkgConfig::CURL PkgConfig::CRYPTO)
