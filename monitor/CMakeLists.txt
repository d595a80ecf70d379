# The only room that includes libmicrohttpd.
skv_room(NAME monitor
    USES base proto rpc auth raft/core raft/wal raft/node server
    LIBRARIES PkgConfig::MICROHTTPD PkgConfig::GNUTLS)
