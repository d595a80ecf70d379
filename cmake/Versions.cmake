# The versions of gRPC, RocksDB and libcurl that shardkv accepts. docs/operations/dependencies.md lists them too.

set(skv_gRPC_oldest 1.51)
set(skv_gRPC_newest_tested 1.83)
set(skv_RocksDB_oldest 7.8)
set(skv_RocksDB_newest_tested 11.8)
set(skv_libcurl_oldest 7.88)
set(skv_libcurl_newest_tested 8.23)

# skv_check_version(NAME VERSION LOCATION): stops at a version that does not work, and warns about an untested one.
function(skv_check_version name version location)
    set(oldest ${skv_${name}_oldest})
    set(newest ${skv_${name}_newest_tested})
    string(REGEX MATCH "^[0-9]+[.][0-9]+" release "${version}")
    if(version VERSION_LESS oldest)
        message(FATAL_ERROR "${name} ${version} (${location}) is not supported: shardkv needs ${oldest} or later. "
            "Install a supported version, and configure a new build directory with -DCMAKE_PREFIX_PATH=PREFIX. "
            "See docs/operations/dependencies.md.")
    elseif(release VERSION_GREATER newest)
        message(WARNING "${name} ${version} is newer than ${newest}, the newest tested version. "
            "Test it as docs/operations/dependencies.md describes.")
    endif()
    message(STATUS "Using ${name} ${version}: ${location}")
endfunction()

# skv_grpc_version(LIBRARY OUT): gRPC's release, such as 1.51.1. The C headers and grpc.pc have only an ABI number.
function(skv_grpc_version library out)
    get_filename_component(directory ${library} DIRECTORY)
    set(version ${SHARDKV_GRPC_VERSION})
    foreach(file cmake/grpc/gRPCConfigVersion.cmake pkgconfig/grpc++.pc)
        if(NOT version AND EXISTS ${directory}/${file})
            file(STRINGS ${directory}/${file} line REGEX "^(set[(]PACKAGE_VERSION |Version:)" LIMIT_COUNT 1)
            string(REGEX MATCH "[0-9]+[.][0-9.]+" version "${line}")
        endif()
    endforeach()
    if(NOT version)
        message(FATAL_ERROR "Cannot determine the version of ${library}: gRPC's CMake and pkg-config files are not "
            "installed beside it. State the version, as in -DSHARDKV_GRPC_VERSION=1.62.2.")
    endif()
    set(${out} ${version} PARENT_SCOPE)
endfunction()

# skv_abseil_namespace(GRPC_INCLUDE_DIR OUT): Abseil's versioned namespace as C++ symbols spell it, such as 4absl7debian3.
function(skv_abseil_namespace hint out)
    find_file(ABSEIL_OPTIONS_HEADER absl/base/options.h PATHS ${hint} NO_DEFAULT_PATH)
    find_file(ABSEIL_OPTIONS_HEADER absl/base/options.h REQUIRED)
    file(STRINGS ${ABSEIL_OPTIONS_HEADER} line REGEX "^#define ABSL_OPTION_INLINE_NAMESPACE_NAME ")
    string(REGEX MATCH "[A-Za-z0-9_]+$" name "${line}")
    string(LENGTH "${name}" length)
    set(${out} 4absl${length}${name} PARENT_SCOPE)
endfunction()
