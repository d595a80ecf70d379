# Tests of base/: one program a file, all fast, all in every run.
foreach(file array assert bytes clock codec crc32c error flags flags_file hash_table heap log metrics outcomes queue rng thread vfs vfs_system)
    skv_test(NAME test_${file} SOURCES unit/test_${file}.c USES base LABELS unit base TIMEOUT 30)
endforeach()
skv_test(NAME test_log_format SOURCES unit/base/test_log_format.c USES base LIBRARIES jansson LABELS unit base TIMEOUT 30)
