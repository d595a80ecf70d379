skv_room(NAME api USES base proto policy rpc auth client LIBRARIES PkgConfig::ZLIB)
