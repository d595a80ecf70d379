add_test(NAME deploy.compose COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/packaging/docker/compose_test.sh ${CMAKE_SOURCE_DIR}
    ${SHARDKV_RELEASE_DIR}/bin)
set_tests_properties(deploy.compose PROPERTIES LABELS deploy TIMEOUT 1800 SKIP_RETURN_CODE 77 RUN_SERIAL ON)
add_test(NAME deploy.scripts COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/packaging/docker/scripts_test.sh ${CMAKE_SOURCE_DIR})
set_tests_properties(deploy.scripts PROPERTIES LABELS deploy TIMEOUT 120)
add_test(NAME deploy.kubernetes COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/packaging/kubernetes/manifests_test.py ${SHARDKV_RELEASE_DIR}/bin)
set_tests_properties(deploy.kubernetes PROPERTIES LABELS deploy TIMEOUT 600 SKIP_RETURN_CODE 77)
add_test(NAME deploy.certs COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/packaging/docker/certs_test.sh ${SHARDKV_RELEASE_DIR}/bin)
set_tests_properties(deploy.certs PROPERTIES LABELS deploy TIMEOUT 120)
