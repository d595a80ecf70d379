# Where the tests of whole clusters find the programs, and where the thread sanitizer's build is (tests/run.sh sets
# both; by default this very build).
set(SHARDKV_RELEASE_DIR ${CMAKE_BINARY_DIR} CACHE PATH "build directory whose bin/ the cluster tests start")
set(SHARDKV_TSAN_DIR "" CACHE PATH "build directory of the thread sanitizer; empty: its tests are left out")

link_libraries(shardctl)

# One file a room, so that each room's tests are listed beside each other.
file(GLOB room_tests CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/*.cmake)
foreach(file ${room_tests})
    include(${file})
endforeach()

# What the tests of another build need of this one (tests/run.sh): of the release's all but the unit tests and suites that it
# would run itself; of the thread sanitizer's the threaded tests.
function(skv__targets_below directory out)
    set(targets)
    get_property(subdirectories DIRECTORY ${directory} PROPERTY SUBDIRECTORIES)
    if(NOT directory STREQUAL PROJECT_SOURCE_DIR)  # whose own only run CTest
        get_property(targets DIRECTORY ${directory} PROPERTY BUILDSYSTEM_TARGETS)
    endif()
    foreach(subdirectory ${subdirectories})
        if(NOT subdirectory STREQUAL CMAKE_CURRENT_SOURCE_DIR)
            skv__targets_below(${subdirectory} more)
            list(APPEND targets ${more})
        endif()
    endforeach()
    set(${out} ${targets} PARENT_SCOPE)
endfunction()
get_property(tests DIRECTORY PROPERTY BUILDSYSTEM_TARGETS)
set(threaded ${tests})
list(FILTER threaded INCLUDE REGEX "${SHARDKV_THREADED_TESTS}")
add_custom_target(threaded DEPENDS ${threaded})
list(FILTER tests EXCLUDE REGEX "^test_|_suite$|_objects$|_replay$|^golden$")
skv__targets_below(${PROJECT_SOURCE_DIR} programs)
add_custom_target(for_others DEPENDS ${programs} ${tests} sim_suite raft_suite)
