# A group's replica, from the ground up: rows on a disk, the replicated state over them, the calls that clients make, and
# shards that leave and arrive.
foreach(room store machine service move)
    add_subdirectory(${room})
endforeach()
skv_binary(NAME shardkv SOURCES main.c USES shardkv/move shardkv/service shardkv/machine shardkv/store server/api client raft/runtime server/monitor node)
# All of them, for tests.
add_library(shardkv INTERFACE)
target_link_libraries(shardkv INTERFACE server shardkv-move shardkv-service shardkv-machine shardkv-store)
