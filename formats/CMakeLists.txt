skv_room(NAME formats USES base proto)
target_link_libraries(formats PUBLIC PkgConfig::JANSSON)  # its headers use Jansson types
