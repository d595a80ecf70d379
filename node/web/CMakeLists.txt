set(static_files index.html style.css app.js)
list(TRANSFORM static_files PREPEND ${CMAKE_CURRENT_SOURCE_DIR}/static/)
set(embedded ${CMAKE_CURRENT_BINARY_DIR}/static_files.c)
add_custom_command(OUTPUT ${embedded}
    COMMAND ${CMAKE_COMMAND} "-DFILES=${static_files}" -DOUTPUT=${embedded} -P ${CMAKE_CURRENT_SOURCE_DIR}/embed.cmake
    DEPENDS ${static_files} embed.cmake
    VERBATIM)

skv_room(NAME node/web
    GENERATED ${embedded}
    USES base proto server/auth server/monitor
    LIBRARIES PkgConfig::CURL)
target_link_libraries(node-web PUBLIC PkgConfig::JANSSON)  # its headers use Jansson types
