# The Redis gateway. No other module depends on it.
pkg_check_modules(LUA REQUIRED IMPORTED_TARGET lua5.1 lua5.1-cjson lua5.1-bitop) # liblua5.1-0-dev, lua-cjson-dev, lua-bitop-dev
pkg_check_modules(HIREDIS REQUIRED IMPORTED_TARGET hiredis)             # libhiredis-dev
pkg_check_modules(LZF REQUIRED IMPORTED_TARGET liblzf)                  # liblzf-dev

# The layers, from the lowest up: protocol and storage, commands, the features, and dispatch.
foreach(room protocol storage commands activity events pubsub tracking rdb script import export dispatch)
    add_subdirectory(${room})
endforeach()
# The top layer is server/.
skv_room(NAME gateway/redis
    USES gateway/redis/dispatch gateway/redis/export
    LIBRARIES PkgConfig::EVENT PkgConfig::CRYPTO)
skv_binary(NAME shardkv-redis SOURCES main.c USES gateway/redis base/interpose)
