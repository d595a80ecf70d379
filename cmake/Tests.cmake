# How tests are declared. docs/development/testing.md describes the tiers, and tests/run.sh runs them.
#
# A test has one of four ctest labels: default, long, integration or full. A long test is deterministic, but too slow for the
# default tier, so it runs with the integration tier. A build with a sanitizer registers the same tests, except for those that
# run no code of that build (NO_SANITIZER). With the address sanitizer, tests start sanitized programs, unless
# tests/unsanitized.txt lists them, and tests/support/sanitized.sh fails a test on a report of any of its processes.

set(SHARDKV_RELEASE_DIR ${CMAKE_BINARY_DIR} CACHE PATH "the build without a sanitizer, for the tests of real processes")
set(tests ${PROJECT_SOURCE_DIR}/tests)

# ${build} is the directory in which tests find bin/, lib/ and tests/. With the address sanitizer, it has links to the product's
# programs of this build. The rest comes from the release build: Python cannot load a sanitized library, and tools only get slower.
set(build ${SHARDKV_RELEASE_DIR})
if(SHARDKV_SANITIZE STREQUAL "address")
    set(build ${CMAKE_BINARY_DIR}/under-test)
    file(MAKE_DIRECTORY ${build}/bin)
    foreach(program shardkv shardctrler shardctl shardkv-worker shardkv-redis shardkv-etcd)
        file(CREATE_LINK ${CMAKE_BINARY_DIR}/bin/${program} ${build}/bin/${program} SYMBOLIC)
    endforeach()
    foreach(path bin/lincheck bin/lin_generate bin/fork_user bin/shardctl-as-gateway bin/shardkv-bench lib include tests cmake_install.cmake)
        file(CREATE_LINK ${SHARDKV_RELEASE_DIR}/${path} ${build}/${path} SYMBOLIC)
    endforeach()
    set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${tests}/unsanitized.txt)
    file(STRINGS ${tests}/unsanitized.txt unsanitized_pattern REGEX "^[^#]")
    list(JOIN unsanitized_pattern "|" unsanitized_pattern)
endif()
set(bin ${build}/bin)

# Scripts that run `python3` get the interpreter of the other tests. A version manager's wrapper takes five times as long to start.
set(python_directory ${CMAKE_BINARY_DIR}/python-for-tests)
file(MAKE_DIRECTORY ${python_directory})
file(CREATE_LINK ${PYTHON3} ${python_directory}/python3 SYMBOLIC)

add_custom_target(default_tests)   # what the default tier needs
add_custom_target(threaded_tests)  # what runs under the thread sanitizer
add_custom_target(programs)
add_dependencies(programs shardkv-bin shardctrler-bin shardctl-bin shardkv-worker-bin shardkv-redis-bin shardkv-etcd-bin application-wc)
add_dependencies(default_tests programs libshardkv-shared)

# Each test also gets the label part:NAME, for its part of the full tier.
set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${tests}/parts.txt)
file(STRINGS ${tests}/parts.txt part_rows REGEX "^[a-z0-9-]+ +[^ ]")
function(skv__part_of name out)
    foreach(row ${part_rows})
        string(REGEX MATCHALL "[^ ]+" patterns "${row}")
        list(POP_FRONT patterns part)
        list(JOIN patterns "|" pattern)
        if(name MATCHES "${pattern}")
            set(${out} ${part} PARENT_SCOPE)
            return()
        endif()
    endforeach()
    message(FATAL_ERROR "${name} matches no part in tests/parts.txt")
endfunction()

# These tests also get the label `dependencies`: they run against current gRPC, RocksDB and libcurl as well.
set(dependency_pattern "^test_(rpc_|server_reads|server_unlink|client_library|store|write_buffer|backup_s3|install)"
    "^(rpc_torture|store.Stress|mixed.Quick|mixed.Short|cluster.RocksDbVersions|python.Fork)$" "^cluster.Backup(Bucket|Storage)" "^tls[.]"
    "^abuse.(WrongCalls|Resets|UnreadErrors|ConcurrentResets|MoreConnectionsThanFiles)$")
list(JOIN dependency_pattern "|" dependency_pattern)
add_custom_target(dependency_tests)
add_dependencies(dependency_tests programs libshardkv-shared libshardkv-static lincheck stall-server)

# In the default and long tiers, these tests get the label `background`. They only compute, on a virtual clock or without one, so
# the integration tier runs them at the lowest priority beside the other tests.
set(background_pattern "^(sim|raft|kvraft|rsm|shardkv|placement)[.]" "^structure[.]includes$"
    "^test_(lin_generated|lin_random|wal_crash|wal_damage|router_random|replica_random)$")
list(JOIN background_pattern "|" background_pattern)

# ctest starts tests in the order of their timeouts, so that no slow one runs alone at the end. These start before all others:
# they are slow or run one after another, but they are declared late or have short timeouts.
set(first_pattern "^fault[.]J" "^(docs[.]examples|cpp[.]g[+][+]|test_install|test_store_disk_errors|cluster[.](ReleasedData|UpgradeNeverFinalized))$"
    "^(go[.]Client|transactions[.]Languages|cluster[.]ReleasedSecureNodes|nodes[.](UpgradeFromLastRelease|OneSurvivor))$")
list(JOIN first_pattern "|" first_pattern)

# Integration tests that run only in the full tier, because .ci/run may take 25 minutes. They are slow, or must run alone.
set(deferred_tests deploy.quickstart rolling.ForwardAndBack api.Faults cluster.Rights
    cluster.UpgradeNeverFinalized cluster.ReleasedSecureNodes nodes.AdoptionSecure nodes.RevertToOldRelease
    transactions.Languages redis.follow etcd.restore cluster.PointInTimeExactSample shardctl.load_ingest)

# A change in base/ relinks every test program, which gold does three times as fast as the default linker.
include(CheckLinkerFlag)
check_linker_flag(C -fuse-ld=gold SHARDKV_HAS_GOLD)

# skv_test(NAME TIER [TIMEOUT s] [NO_SANITIZER] [THREADED] [LABELS ...] [ENV name=value...] [PROPERTIES ...] COMMAND ...)
#   If the command is a target, it is built for the tier. TIMEOUT only ends a test that hangs. Exit code 77 skips the test.
#   THREADED: it also runs under the thread sanitizer.
#   LABELS normal-priority: its servers do not raise their CPU priority, so it runs only beside other such tests.
#   LABELS sanitized-cluster: the integration tier runs it in the address sanitizer's build.
function(skv_test name tier)
    cmake_parse_arguments(T "NO_SANITIZER;THREADED" "TIMEOUT" "LABELS;ENV;PROPERTIES;COMMAND" ${ARGN})
    if(NOT tier MATCHES "^(default|long|integration|full)$" OR T_UNPARSED_ARGUMENTS)
        message(FATAL_ERROR "${name}: expected a label (default, long, integration or full) and options, got '${tier}' '${T_UNPARSED_ARGUMENTS}'")
    endif()
    if(SHARDKV_SANITIZE AND T_NO_SANITIZER)
        return()
    endif()
    if(name IN_LIST deferred_tests)
        set(tier full)
    endif()
    skv__part_of(${name} part)
    set(labels ${tier} part:${part} ${T_LABELS})
    if(T_NO_SANITIZER)
        list(APPEND labels no-sanitizer)
    endif()
    list(GET T_COMMAND 0 program)
    if(tier STREQUAL "default" AND TARGET ${program})
        add_dependencies(default_tests ${program})
    endif()
    if(T_THREADED)
        list(APPEND labels threaded)
        add_dependencies(threaded_tests ${program})
    endif()
    if(name MATCHES "${dependency_pattern}")
        list(APPEND labels dependencies)
        if(TARGET ${program})
            add_dependencies(dependency_tests ${program})
        endif()
    endif()
    if(TARGET ${program})
        get_target_property(file ${program} SKV_LINK)
        if(NOT file)
            set(file $<TARGET_FILE:${program}>)
        endif()
        list(TRANSFORM T_COMMAND REPLACE ".+" ${file} AT 0)
    endif()
    if(NOT T_TIMEOUT)
        set(T_TIMEOUT 300)
    endif()
    set(cost ${T_TIMEOUT})
    if(name MATCHES "${first_pattern}")
        math(EXPR cost "${cost} + 10000")
    endif()
    if(tier MATCHES "default|long" AND name MATCHES "${background_pattern}")
        list(APPEND labels background)
        math(EXPR T_TIMEOUT "${T_TIMEOUT} + 900")  # it may wait that long for a core
    endif()
    # A client without addresses then fails, and reaches neither the developer's cluster nor the default address.
    list(APPEND T_ENV SHARDKV_PROFILE=/nonexistent)
    # A process that sends JSON against proto/control.proto aborts. Fixtures remove the variables that begin with SHARDKV_.
    list(APPEND T_ENV SKV_CHECK_SENT_JSON=1)
    # The thread sanitizer cannot see the locks inside gRPC and RocksDB, so it checks only our own accesses.
    list(APPEND T_ENV SHARDKV_BIN_DIR=${bin} SHARDKV_SOURCE_DIR=${PROJECT_SOURCE_DIR} TSAN_OPTIONS=ignore_noninstrumented_modules=1)
    if(SHARDKV_SANITIZE STREQUAL "address" AND name MATCHES "${unsanitized_pattern}")
        string(REPLACE ${build} ${SHARDKV_RELEASE_DIR} T_COMMAND "${T_COMMAND}")
        string(REPLACE ${build} ${SHARDKV_RELEASE_DIR} T_ENV "${T_ENV}")
    elseif(SHARDKV_SANITIZE STREQUAL "address" AND tier MATCHES "integration|full")
        list(PREPEND T_COMMAND ${tests}/support/sanitized.sh)
    endif()
    add_test(NAME ${name} COMMAND ${T_COMMAND})
    set_tests_properties(${name} PROPERTIES LABELS "${labels}" TIMEOUT ${T_TIMEOUT} COST ${cost} SKIP_RETURN_CODE 77
        ENVIRONMENT "${T_ENV}" ENVIRONMENT_MODIFICATION PATH=path_list_prepend:${python_directory} ${T_PROPERTIES})
endfunction()

# skv_test_program(NAME SOURCES ... USES <targets or linker flags> [TOOL]): an executable in tests/ of the build directory, or
# with TOOL in bin/. Sources may be glob patterns.
function(skv_test_program name)
    cmake_parse_arguments(P "TOOL" "" "SOURCES;USES" ${ARGN})
    skv__sources(sources ${P_SOURCES})
    add_executable(${name} ${sources})
    target_link_libraries(${name} PRIVATE ${P_USES} Threads::Threads)
    set_target_properties(${name} PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR}/tests)
    if(P_TOOL)
        set_target_properties(${name} PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR}/bin)
    elseif(SHARDKV_HAS_GOLD)
        target_link_options(${name} PRIVATE -fuse-ld=gold)
    endif()
endfunction()

# skv_unit_program(NAME SOURCES <test files> USES ...): one executable for several files that each have a main(). For each file,
# tests/ of the build directory has a link with the file's name, which runs that main(), and a target of that name builds it.
function(skv_unit_program program)
    cmake_parse_arguments(U "" "" "SOURCES;USES" ${ARGN})
    if(NOT U_SOURCES)
        return()
    endif()
    file(MAKE_DIRECTORY ${PROJECT_BINARY_DIR}/tests)
    set(files "")
    foreach(source ${U_SOURCES})
        get_filename_component(name ${source} NAME_WE)
        string(APPEND files " X(${name})")
        set_property(SOURCE ${source} APPEND PROPERTY COMPILE_DEFINITIONS UNIT_MAIN=${name}_main)
        set_property(SOURCE ${source} APPEND PROPERTY COMPILE_OPTIONS -include ${tests}/support/unit_main.h)
        file(CREATE_LINK ${program} ${PROJECT_BINARY_DIR}/tests/${name} SYMBOLIC)
        add_custom_target(${name})
        add_dependencies(${name} ${program})
        set_target_properties(${name} PROPERTIES SKV_LINK ${PROJECT_BINARY_DIR}/tests/${name})
    endforeach()
    configure_file(${tests}/support/unit_program.c.in ${program}.c @ONLY)
    skv_test_program(${program} SOURCES ${CMAKE_CURRENT_BINARY_DIR}/${program}.c ${U_SOURCES} USES ${U_USES})
    set_property(GLOBAL APPEND PROPERTY SKV_UNIT_PROGRAMS ${program})
endfunction()

# skv_test_library(NAME SOURCES ... [EXCEPT <regex>] USES ...): code that several test programs share.
function(skv_test_library name)
    cmake_parse_arguments(L "" "EXCEPT" "SOURCES;USES" ${ARGN})
    skv__sources(sources ${L_SOURCES})
    if(L_EXCEPT)
        list(FILTER sources EXCLUDE REGEX "${L_EXCEPT}")
    endif()
    add_library(${name} STATIC ${sources})
    target_link_libraries(${name} PUBLIC ${L_USES})
endfunction()

# skv_preload_library(NAME SOURCE): a library for LD_PRELOAD. It is loaded into servers of any build, so it has no sanitizer,
# and it defines functions that fortified headers define inline.
function(skv_preload_library name source)
    add_library(${name} SHARED ${source})
    set_target_properties(${name} PROPERTIES LIBRARY_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR}/tests)
    target_compile_options(${name} PRIVATE -fno-sanitize=all -U_FORTIFY_SOURCE -fvisibility=default)
    target_link_options(${name} PRIVATE -fno-sanitize=all)
    if(SHARDKV_COVERAGE)
        target_compile_options(${name} PRIVATE -fno-profile-instr-generate -fno-coverage-mapping)
        target_link_options(${name} PRIVATE -fno-profile-instr-generate)
    endif()
    target_link_libraries(${name} PRIVATE ${CMAKE_DL_LIBS})
endfunction()

# skv_suite(NAME [SOURCES ...] [USES ...] [TIMEOUT s] [INTEGRATION <case>...] [FULL <case>...]): the program NAME_suite, which
# starts clusters of real processes, and a test NAME.<case> for each case. The default source is NAME_suite.c.
function(skv_suite name)
    cmake_parse_arguments(S "" "TIMEOUT" "SOURCES;USES;INTEGRATION;FULL" ${ARGN})
    if(NOT S_SOURCES)
        set(S_SOURCES ${name}_suite.c)
    endif()
    skv_test_program(${name}_suite SOURCES ${S_SOURCES} USES ${S_USES} test-cluster)
    foreach(case ${S_INTEGRATION})
        skv_test(${name}.${case} integration TIMEOUT ${S_TIMEOUT} COMMAND ${name}_suite ${case})
    endforeach()
    foreach(case ${S_FULL})
        skv_test(${name}.${case} full TIMEOUT ${S_TIMEOUT} COMMAND ${name}_suite ${case})
    endforeach()
endfunction()

function(skv__sources out)
    set(sources "")
    foreach(pattern ${ARGN})
        if(pattern MATCHES "[*]")
            file(GLOB found CONFIGURE_DEPENDS RELATIVE ${CMAKE_CURRENT_SOURCE_DIR} ${pattern})
            list(APPEND sources ${found})
        else()
            list(APPEND sources ${pattern})
        endif()
    endforeach()
    set(${out} ${sources} PARENT_SCOPE)
endfunction()
