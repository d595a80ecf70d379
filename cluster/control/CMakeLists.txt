# The messages and credentials that shardctl, nodes and the controllers exchange.
skv_room(NAME cluster/control USES base proto cluster/placement cluster/policy base/rpc client
         LIBRARIES PkgConfig::CRYPTO ${ZXCVBN_LIBRARY})
target_link_libraries(cluster-control PUBLIC PkgConfig::JANSSON)
