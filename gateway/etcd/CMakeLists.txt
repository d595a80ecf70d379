# The etcd gateway. No other module depends on it.
pkg_check_modules(NGHTTP2 REQUIRED IMPORTED_TARGET GLOBAL libnghttp2) # libnghttp2-dev
pkg_check_modules(LLHTTP QUIET IMPORTED_TARGET GLOBAL libllhttp)      # libllhttp-dev, from Debian 13 on
if(LLHTTP_FOUND)
    add_library(llhttp ALIAS PkgConfig::LLHTTP)
else()  # Debian 12 ships it as source files, in node-llhttp
    find_path(LLHTTP_SOURCE_DIR llhttp.c PATHS /usr/share/llhttp REQUIRED)
    add_library(llhttp STATIC ${LLHTTP_SOURCE_DIR}/llhttp.c ${LLHTTP_SOURCE_DIR}/api.c ${LLHTTP_SOURCE_DIR}/http.c)
    target_include_directories(llhttp SYSTEM PUBLIC ${LLHTTP_SOURCE_DIR}/../include/llhttp)
    target_compile_definitions(llhttp PRIVATE LLHTTP_STRICT_MODE=1)  # the only mode of version 9
    target_compile_options(llhttp PRIVATE -w)
endif()

set(generated ${CMAKE_CURRENT_BINARY_DIR}/generated)
set(wire ${generated}/gateway/etcd/wire)
file(MAKE_DIRECTORY ${wire})
add_custom_command(
    OUTPUT ${wire}/messages.c ${wire}/messages.h
    COMMAND ${PROTOC} --descriptor_set_out=${generated}/etcd.bin etcd.proto
    COMMAND ${PYTHON3} generate.py ${generated}/etcd.bin ${wire}
    DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/wire/etcd.proto ${CMAKE_CURRENT_SOURCE_DIR}/wire/generate.py
    WORKING_DIRECTORY ${CMAKE_CURRENT_SOURCE_DIR}/wire
    COMMENT "etcd messages"
    VERBATIM)
add_custom_target(etcd-messages DEPENDS ${wire}/messages.h) # all that clang-tidy needs

skv_room(NAME gateway/etcd GENERATED ${wire}/messages.c
    USES base base/rpc proto client server/auth server/monitor/http backup/formats gateway/common
    LIBRARIES PkgConfig::NGHTTP2 llhttp PkgConfig::JANSSON PkgConfig::EVENT
              PkgConfig::SSL PkgConfig::CRYPTO PkgConfig::ZLIB PkgConfig::XXHASH)
skv__room_target(gateway/etcd target)
add_dependencies(${target} etcd-messages)
target_include_directories(${target} SYSTEM PUBLIC ${generated})
skv_binary(NAME shardkv-etcd SOURCES main.c USES gateway/etcd base/interpose)
