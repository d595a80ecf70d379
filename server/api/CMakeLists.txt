skv_room(NAME server/api USES base base/interpose proto cluster/policy base/rpc server/auth client LIBRARIES PkgConfig::ZLIB)
install(FILES ${PROJECT_SOURCE_DIR}/proto/shardkv_api.proto DESTINATION ${CMAKE_INSTALL_DATADIR}/shardkv)
