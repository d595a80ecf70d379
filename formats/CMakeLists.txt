skv_room(NAME formats USES base proto LIBRARIES PkgConfig::COMPRESSION BZip2::BZip2)
target_link_libraries(formats PUBLIC PkgConfig::JANSSON)  # its headers use Jansson types
