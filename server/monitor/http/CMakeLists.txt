# The only module that includes libmicrohttpd. It needs no server code, so clients can use it too.
skv_room(NAME server/monitor/http
    USES base base/rpc
    LIBRARIES PkgConfig::MICROHTTPD PkgConfig::GNUTLS)
