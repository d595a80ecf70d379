# Lua scripts and functions.
skv_room(NAME gateway/redis/script
    USES gateway/redis/rdb
    LIBRARIES PkgConfig::CRYPTO m)
skv__room_target(gateway/redis/script target)
target_link_libraries(${target} PUBLIC PkgConfig::LUA) # its headers include the library's
