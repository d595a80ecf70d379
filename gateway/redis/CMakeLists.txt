# The Redis gateway. No other module depends on it.
pkg_check_modules(LUA REQUIRED IMPORTED_TARGET lua5.1 lua5.1-cjson lua5.1-bitop) # liblua5.1-0-dev, lua-cjson-dev, lua-bitop-dev
pkg_check_modules(HIREDIS REQUIRED IMPORTED_TARGET hiredis)             # libhiredis-dev
pkg_check_modules(LZF REQUIRED IMPORTED_TARGET liblzf)                  # liblzf-dev

skv_room(NAME gateway/redis
    USES base proto client server/monitor/http gateway/common
    LIBRARIES PkgConfig::EVENT PkgConfig::LUA PkgConfig::HIREDIS PkgConfig::LZF PkgConfig::SSL PkgConfig::CRYPTO PkgConfig::XXHASH m)
skv_binary(NAME shardkv-redis SOURCES main.c USES gateway/redis base/interpose)
