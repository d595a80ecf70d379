# Tests of client/: the router alone, then libshardkv and the controller client against servers inside the process.
foreach(test router router_blocks router_outcomes)
    skv_test(NAME test_${test} SOURCES unit/test_${test}.c USES client proto base LABELS unit client TIMEOUT 60)
endforeach()
foreach(test scan_merge scan_range)
    skv_test(NAME test_${test} SOURCES unit/test_${test}.c USES client proto base LABELS unit client TIMEOUT 60)
endforeach()
skv_test(NAME test_router_random SOURCES unit/client/test_router_random.c USES client proto base LABELS unit client TIMEOUT 120)
skv_test(NAME test_client_library SOURCES unit/client/test_client_library.c support/fake_cluster.c USES client rpc proto base
    LABELS unit client TIMEOUT 180)
skv_test(NAME test_client_scan SOURCES unit/client/test_client_scan.c support/fake_cluster.c USES client rpc proto base
    LABELS unit client TIMEOUT 120)
skv_test(NAME test_client_controller SOURCES unit/client/test_client_controller.c support/fake_cluster.c USES client rpc proto base
    LABELS unit client TIMEOUT 120)
skv_test(NAME test_ctl_encoding SOURCES unit/formats/test_ctl_encoding.c ${CMAKE_SOURCE_DIR}/formats/encoding.c
    ${CMAKE_SOURCE_DIR}/formats/jsonl.c USES client proto base LIBRARIES PkgConfig::JANSSON LABELS unit client TIMEOUT 30)
skv_test(NAME test_config_plan SOURCES unit/shardctl/test_config_plan.c ${CMAKE_SOURCE_DIR}/shardctl/config/config_plan.c
    ${CMAKE_SOURCE_DIR}/shardctl/config/config_file.c USES client proto base LIBRARIES PkgConfig::JANSSON LABELS unit client TIMEOUT 60)
skv_test(NAME test_ctl SOURCES unit/shardctl/test_ctl.c unit/shardctl/ctl_run.c support/fake_cluster.c USES client rpc proto base
    LIBRARIES PkgConfig::JANSSON LABELS unit client ARGS $<TARGET_FILE:shardctl-bin> TIMEOUT 240)
add_dependencies(test_ctl shardctl-bin)
