skv_room(NAME base/interpose USES base LIBRARIES PkgConfig::CRYPTO)
set_source_files_properties(server_abseil.c PROPERTIES COMPILE_DEFINITIONS ABSEIL_NAMESPACE="${ABSEIL_NAMESPACE}")
