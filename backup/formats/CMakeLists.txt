skv_room(NAME backup/formats USES base proto LIBRARIES PkgConfig::COMPRESSION BZip2::BZip2)
target_link_libraries(backup-formats PUBLIC PkgConfig::JANSSON)  # its headers use Jansson types
