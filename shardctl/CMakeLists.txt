skv_room(NAME shardctl EXCEPT "^job/" USES base proto cluster/policy base/rpc server/auth client cluster/placement cluster/control backup/formats backup
    LIBRARIES PkgConfig::LIBARCHIVE)

# `shardctl job` registers itself from a constructor, which the linker would drop from a library.
file(GLOB job_sources CONFIGURE_DEPENDS job/*.c)
set_source_files_properties(${job_sources} PROPERTIES COMPILE_DEFINITIONS SHARDKV_APPLICATIONS="${applications_from_bin}")
skv_binary(NAME shardctl SOURCES main.c ${job_sources} USES shardctl mapreduce LIBRARIES PkgConfig::CRYPTO)
