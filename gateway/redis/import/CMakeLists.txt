# The importer, and the commands with which a gateway receives an import.
skv_room(NAME gateway/redis/import
    USES gateway/redis/rdb
    LIBRARIES PkgConfig::SSL PkgConfig::CRYPTO PkgConfig::XXHASH m)
skv__room_target(gateway/redis/import target)
target_link_libraries(${target} PUBLIC PkgConfig::HIREDIS) # its headers include the library's
