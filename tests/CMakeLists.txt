include(${PROJECT_SOURCE_DIR}/cmake/Tests.cmake)
include_directories(${CMAKE_CURRENT_SOURCE_DIR})

add_subdirectory(support)
add_subdirectory(bench)

# The tests below compile a third faster with less optimization and debug information, and run about as fast.
add_compile_options(-O1 -g1)
foreach(directory unit sim fuzz integration fault compat packaging mutants structure)
    add_subdirectory(${directory})
endforeach()
