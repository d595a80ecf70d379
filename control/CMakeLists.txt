# The messages and credentials that shardctl, nodes and the controllers exchange.
skv_room(NAME control USES base proto placement rpc client LIBRARIES PkgConfig::CRYPTO)
target_link_libraries(control PUBLIC PkgConfig::JANSSON)
