# skv_room(NAME <path> [EXCEPT <regex>] USES <rooms> [LIBRARIES ...])
#   Its sources are all .c files below <path>, except main.c and those whose path matches EXCEPT. A subdirectory with its
#   own CMakeLists.txt is another module: neither its sources nor its headers belong to this one.
#   One static library a room. <path> is the folder from the root ("raft/core"); its target is the same with '-' for '/'.
#   (As part of another project, which may have a 'client' of its own, 'shardkv-room-' stands before it.) Files include
#   each other as "room/file.h". The only include directory of a room is build/rooms/<target>, which holds links to that
#   room alone, so a room sees nothing it did not name in USES.
# skv_binary(NAME <name> SOURCES ... USES ...)       an installed program, left out without SHARDKV_PROGRAMS

function(skv__room_target path out)
    string(REPLACE "/" "-" target ${path})
    if(NOT PROJECT_IS_TOP_LEVEL)
        string(PREPEND target shardkv-room-)
    endif()
    set(${out} ${target} PARENT_SCOPE)
endfunction()

# Links the module's headers and subdirectories, except `nested`, into its include directory.
function(skv__room_view path nested)
    skv__room_target(${path} target)
    set(view ${PROJECT_BINARY_DIR}/rooms/${target})
    file(REMOVE_RECURSE ${view})
    file(MAKE_DIRECTORY ${view}/${path})
    file(GLOB entries CONFIGURE_DEPENDS RELATIVE ${CMAKE_CURRENT_SOURCE_DIR} [a-z]*)
    foreach(entry ${entries})
        if(NOT entry IN_LIST nested)
            file(CREATE_LINK ${CMAKE_CURRENT_SOURCE_DIR}/${entry} ${view}/${path}/${entry} SYMBOLIC)
        endif()
    endforeach()
endfunction()

function(skv__uses target scope)
    foreach(room ${ARGN})
        skv__room_target(${room} dep)
        target_link_libraries(${target} ${scope} ${dep})
    endforeach()
endfunction()

function(skv_room)
    cmake_parse_arguments(R "" "NAME;EXCEPT" "GENERATED;USES;LIBRARIES" ${ARGN})
    file(GLOB_RECURSE sources CONFIGURE_DEPENDS RELATIVE ${CMAKE_CURRENT_SOURCE_DIR} *.c)
    list(REMOVE_ITEM sources main.c)
    if(R_EXCEPT)
        list(FILTER sources EXCLUDE REGEX "${R_EXCEPT}")
    endif()
    file(GLOB nested RELATIVE ${CMAKE_CURRENT_SOURCE_DIR} */CMakeLists.txt)
    list(TRANSFORM nested REPLACE "/.*" "")
    foreach(directory ${nested})
        list(FILTER sources EXCLUDE REGEX "^${directory}/")
    endforeach()
    skv__room_target(${R_NAME} target)
    skv__room_view(${R_NAME} "${nested}")
    add_library(${target} STATIC ${sources} ${R_GENERATED})
    target_include_directories(${target} PUBLIC ${PROJECT_BINARY_DIR}/rooms/${target})
    skv__uses(${target} PUBLIC ${R_USES})
    target_link_libraries(${target} PRIVATE ${R_LIBRARIES} Threads::Threads)
endfunction()

function(skv_binary)
    if(NOT SHARDKV_PROGRAMS)
        return()
    endif()
    cmake_parse_arguments(B "" "NAME" "SOURCES;USES;LIBRARIES" ${ARGN})
    add_executable(${B_NAME}-bin ${B_SOURCES})
    set_target_properties(${B_NAME}-bin PROPERTIES OUTPUT_NAME ${B_NAME}
        RUNTIME_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR}/bin)
    skv__uses(${B_NAME}-bin PRIVATE ${B_USES})
    target_link_libraries(${B_NAME}-bin PRIVATE ${B_LIBRARIES})
    install(TARGETS ${B_NAME}-bin RUNTIME DESTINATION ${CMAKE_INSTALL_BINDIR})
endfunction()
