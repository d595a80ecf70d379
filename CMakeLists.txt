cmake_minimum_required(VERSION 4.4)
project(shardkv VERSION 0.5.0 LANGUAGES C)

# Part of another project (add_subdirectory, FetchContent) this is the library alone: the targets shardkv::shardkv and
# shardkv::static, of which only what the parent links with is built. It needs neither RocksDB nor Jansson.
option(SHARDKV_PROGRAMS "Build the servers and shardctl, not only the library" ${PROJECT_IS_TOP_LEVEL})

include(GNUInstallDirs)
if(PROJECT_IS_TOP_LEVEL)
    include(CTest)
else()
    set_property(DIRECTORY PROPERTY EXCLUDE_FROM_ALL ON)
endif()
if(NOT PROJECT_IS_TOP_LEVEL OR NOT SHARDKV_PROGRAMS)
    set(BUILD_TESTING OFF)  # from here down; a parent's own tests stay as they are
endif()
include(cmake/Toolchain.cmake)     # warnings, hardening, sanitizers
include(cmake/Dependencies.cmake)  # everything comes from Debian's packages
include(cmake/Rooms.cmake)         # skv_room(), skv_binary()

# The modules, from the lowest up. Each may use only earlier ones, and any other include does not compile.
set(rooms base base/interpose base/rpc proto raft/core raft/wal raft/replica raft/runtime client
    cluster/policy cluster/placement cluster/control server/auth server server/monitor/http server/monitor server/api
    backup/formats backup shardctrler shardctrler/rebuild node/web node shardkv mapreduce shardctl
    gateway/common gateway/redis gateway/etcd)
if(NOT SHARDKV_PROGRAMS)
    set(rooms base proto base/rpc client)
endif()
foreach(room ${rooms})
    add_subdirectory(${room})
endforeach()
install(FILES LICENSE DESTINATION ${CMAKE_INSTALL_DOCDIR} COMPONENT library)
if(BUILD_TESTING)
    add_subdirectory(tests)
endif()
