# libshardkv as others see it: one shared library and one archive, in which only skv_... is visible, the headers, and the
# files by which pkg-config and CMake find them. `cmake --install BUILD --component library` installs just that. A project
# that has this one as a part links with the same names: shardkv::shardkv, the shared library, and shardkv::static, the
# archive.
include(CMakePackageConfigHelpers)

set(library_rooms "")
set(library_objects "")
foreach(room client base/rpc proto base)
    skv__room_target(${room} target)
    list(APPEND library_rooms ${target})
    list(APPEND library_objects $<TARGET_OBJECTS:${target}>)
endforeach()
set(library_needs nanopb::protobuf-nanopb-static gRPC::grpc
    PkgConfig::XXHASH ${UNISTRING_LIBRARY} Threads::Threads)
# The archive must be linked with the gRPC that it was compiled for, also if that is not the system's.
set(ARCHIVE_GRPC -lgrpc -lgpr)
if(NOT GRPC_LIBRARY_DIR IN_LIST CMAKE_C_IMPLICIT_LINK_DIRECTORIES)
    list(PREPEND ARCHIVE_GRPC -L${GRPC_LIBRARY_DIR} -Wl,-rpath,${GRPC_LIBRARY_DIR})
endif()
list(JOIN ARCHIVE_GRPC " " PC_ARCHIVE_GRPC)
set(version_script ${CMAKE_CURRENT_SOURCE_DIR}/install/shardkv.map)
set(library_include ${PROJECT_BINARY_DIR}/include)  # the public headers and no other
file(MAKE_DIRECTORY ${library_include})
set(public_headers shardkv.h shardkv_tx.h shardkv.hpp shardkv_lock.hpp shardkv_range.hpp shardkv_tx.hpp)
foreach(header ${public_headers})
    file(CREATE_LINK ${CMAKE_CURRENT_SOURCE_DIR}/${header} ${library_include}/${header} SYMBOLIC)
endforeach()

# ---- shared
add_library(libshardkv-shared SHARED ${library_objects})
set_target_properties(libshardkv-shared PROPERTIES OUTPUT_NAME shardkv LINKER_LANGUAGE C
    VERSION ${PROJECT_VERSION} SOVERSION ${PROJECT_VERSION_MAJOR}
    LIBRARY_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR}/lib LINK_DEPENDS ${version_script})
target_link_libraries(libshardkv-shared PRIVATE ${library_needs})
target_link_options(libshardkv-shared PRIVATE -Wl,--version-script=${version_script} -Wl,-z,defs)
if(SHARDKV_SANITIZE)  # the sanitizer's functions come with the program
    target_link_options(libshardkv-shared PRIVATE -Wl,-z,undefs)
endif()
target_include_directories(libshardkv-shared INTERFACE ${library_include})
add_library(shardkv::shardkv ALIAS libshardkv-shared)
install(TARGETS libshardkv-shared LIBRARY DESTINATION ${CMAKE_INSTALL_LIBDIR} COMPONENT library)

# ---- archive: everything as one object, nanopb's too, whose other symbols are made local, so that none of ours can meet
# one of the program's
set(archive ${PROJECT_BINARY_DIR}/lib/libshardkv.a)
add_custom_command(
    OUTPUT ${archive}
    COMMAND ${CMAKE_COMMAND} -E make_directory ${PROJECT_BINARY_DIR}/lib
    COMMAND ${CMAKE_COMMAND} -E rm -f ${archive}
    COMMAND ${CMAKE_LINKER} -r -o ${CMAKE_CURRENT_BINARY_DIR}/shardkv.o ${library_objects}
            $<TARGET_FILE:nanopb::protobuf-nanopb-static>
    COMMAND ${CMAKE_OBJCOPY} --wildcard --keep-global-symbol=skv_* ${CMAKE_CURRENT_BINARY_DIR}/shardkv.o
    COMMAND ${CMAKE_AR} rcs ${archive} ${CMAKE_CURRENT_BINARY_DIR}/shardkv.o
    DEPENDS ${library_rooms} ${library_objects}
    COMMENT "Making libshardkv.a"
    COMMAND_EXPAND_LISTS VERBATIM)
add_custom_target(libshardkv-static ALL DEPENDS ${archive})
add_library(shardkv::static STATIC IMPORTED GLOBAL)
set_target_properties(shardkv::static PROPERTIES IMPORTED_LOCATION ${archive}
    INTERFACE_INCLUDE_DIRECTORIES ${library_include} INTERFACE_LINK_LIBRARIES "${ARCHIVE_GRPC};xxhash;unistring;pthread")
add_dependencies(shardkv::static libshardkv-static)
install(FILES ${archive} DESTINATION ${CMAKE_INSTALL_LIBDIR} COMPONENT library)

# ---- the headers, and how to find it all
install(FILES ${public_headers} DESTINATION ${CMAKE_INSTALL_INCLUDEDIR} COMPONENT library)
set(SHARED_FILE libshardkv.so.${PROJECT_VERSION})
set(SHARED_SONAME libshardkv.so.${PROJECT_VERSION_MAJOR})
set(package_dir ${CMAKE_INSTALL_LIBDIR}/cmake/shardkv)
file(RELATIVE_PATH PC_PREFIX /prefix/${CMAKE_INSTALL_LIBDIR}/pkgconfig /prefix)
configure_file(install/shardkv.pc.in shardkv.pc @ONLY)
configure_package_config_file(install/shardkvConfig.cmake.in ${CMAKE_CURRENT_BINARY_DIR}/shardkvConfig.cmake
    INSTALL_DESTINATION ${package_dir} PATH_VARS CMAKE_INSTALL_LIBDIR CMAKE_INSTALL_INCLUDEDIR)
write_basic_package_version_file(${CMAKE_CURRENT_BINARY_DIR}/shardkvConfigVersion.cmake COMPATIBILITY SameMajorVersion)
install(FILES ${CMAKE_CURRENT_BINARY_DIR}/shardkv.pc DESTINATION ${CMAKE_INSTALL_LIBDIR}/pkgconfig COMPONENT library)
install(FILES ${CMAKE_CURRENT_BINARY_DIR}/shardkvConfig.cmake ${CMAKE_CURRENT_BINARY_DIR}/shardkvConfigVersion.cmake
    DESTINATION ${package_dir} COMPONENT library)
