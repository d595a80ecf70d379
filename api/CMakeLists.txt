skv_room(NAME api USES base interpose proto policy rpc auth client LIBRARIES PkgConfig::ZLIB)
install(FILES ${PROJECT_SOURCE_DIR}/proto/shardkv_api.proto DESTINATION ${CMAKE_INSTALL_DATADIR}/shardkv)
