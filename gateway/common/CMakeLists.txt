# What the gateways share.
pkg_check_modules(EVENT REQUIRED IMPORTED_TARGET GLOBAL libevent_core) # libevent-dev
pkg_check_modules(SSL REQUIRED IMPORTED_TARGET GLOBAL libssl)          # libssl-dev

skv_room(NAME gateway/common
    USES base proto client server/monitor/http
    LIBRARIES PkgConfig::EVENT PkgConfig::SSL PkgConfig::CRYPTO)
