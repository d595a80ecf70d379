# The product as it is installed and deployed.
set(here ${CMAKE_CURRENT_SOURCE_DIR})
skv_test(structure.example_configs default NO_SANITIZER COMMAND ${here}/debian/test_example_configs.py ${bin} ${PROJECT_SOURCE_DIR})
skv_test(test_install integration COMMAND ${here}/install/test_install.sh ${SHARDKV_RELEASE_DIR} ${here}/install ${CMAKE_C_COMPILER})
skv_test(deploy.scripts integration COMMAND ${here}/docker/scripts_test.sh ${PROJECT_SOURCE_DIR})
skv_test(deploy.toolchain default NO_SANITIZER COMMAND ${here}/toolchain_test.sh ${PROJECT_SOURCE_DIR} ${CMAKE_C_COMPILER})
skv_test(deploy.gateway_user default NO_SANITIZER COMMAND ${here}/debian/gateway_user_test.sh ${PROJECT_SOURCE_DIR})
skv_test(deploy.certs integration COMMAND ${here}/docker/certs_test.sh ${bin})
# Each of its servers has a session of its own and raises that session's CPU priority, which would starve all other tests.
skv_test(deploy.quickstart integration TIMEOUT 600 PROPERTIES RUN_SERIAL ON
    COMMAND ${here}/quickstart_test.sh ${PROJECT_SOURCE_DIR} ${build})
skv_test(deploy.quickstart_interrupted full TIMEOUT 600 ENV REPEAT_DEMO=1 PROPERTIES RUN_SERIAL ON
    COMMAND ${here}/quickstart_test.sh ${PROJECT_SOURCE_DIR} ${build})
skv_test(cmake.Versions integration COMMAND ${here}/install/test_versions.sh ${PROJECT_SOURCE_DIR})
skv_test(test_subproject full TIMEOUT 600
    COMMAND ${here}/install/test_subproject.sh ${PROJECT_SOURCE_DIR} ${CMAKE_C_COMPILER} ${CMAKE_C_COMPILER_LAUNCHER})
# It compiles the product on all cores.
skv_test(packages full TIMEOUT 900 PROPERTIES RUN_SERIAL ON COMMAND ${here}/debian/test_packages.sh ${PROJECT_SOURCE_DIR} ${CMAKE_C_COMPILER})
skv_test(deploy.kubernetes full TIMEOUT 600 COMMAND ${here}/kubernetes/manifests_test.py ${bin})
skv_test(deploy.kubernetes_nodes full TIMEOUT 600 LABELS normal-priority COMMAND ${here}/kubernetes/nodes_test.py ${bin})
skv_test(deploy.compose full TIMEOUT 1800 PROPERTIES RUN_SERIAL ON COMMAND ${here}/docker/compose_test.sh ${PROJECT_SOURCE_DIR} ${bin})
