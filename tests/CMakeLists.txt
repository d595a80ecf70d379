include(${PROJECT_SOURCE_DIR}/cmake/Tests.cmake)
include_directories(${CMAKE_CURRENT_SOURCE_DIR})

add_subdirectory(support)
add_subdirectory(bench)

# The tests below compile faster with less optimization and debug information, and run about as fast.
if(NOT SHARDKV_SANITIZE STREQUAL "address")  # which keeps -Og: at -O1, its instrumentation causes false warnings
    add_compile_options(-O1)
endif()
add_compile_options(-g1)
foreach(directory unit sim fuzz integration fault compat packaging mutants structure docs)
    add_subdirectory(${directory})
endforeach()
