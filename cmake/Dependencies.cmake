# Third-party libraries, from Debian's packages (deploy/install-packages.sh installs them) or from CMAKE_PREFIX_PATH.
include(${CMAKE_CURRENT_LIST_DIR}/Versions.cmake)
find_package(Threads REQUIRED)
find_package(nanopb CONFIG REQUIRED)    # libnanopb-dev
find_package(PkgConfig REQUIRED)
# libgrpc-dev. Not by its CMake package, which demands the C++ code generator, nor by pkg-config, which takes half a
# minute to list everything that a static link would need: the shared C core is these two libraries.
find_path(GRPC_INCLUDE_DIR grpc/grpc.h REQUIRED)
find_library(GRPC_LIBRARY grpc REQUIRED)
find_library(GPR_LIBRARY gpr REQUIRED)
skv_grpc_version(${GRPC_LIBRARY} GRPC_VERSION)
skv_check_version(gRPC ${GRPC_VERSION} ${GRPC_LIBRARY})
skv_abseil_namespace(${GRPC_INCLUDE_DIR} ABSEIL_NAMESPACE)
if(NOT TARGET gRPC::grpc)  # a parent project may have it
    add_library(gRPC::grpc INTERFACE IMPORTED)
    target_include_directories(gRPC::grpc INTERFACE ${GRPC_INCLUDE_DIR})
    target_link_libraries(gRPC::grpc INTERFACE ${GRPC_LIBRARY} ${GPR_LIBRARY})
endif()
pkg_check_modules(XXHASH REQUIRED IMPORTED_TARGET libxxhash)  # libxxhash-dev
find_library(UNISTRING_LIBRARY unistring REQUIRED)            # libunistring-dev
find_program(PROTOC protoc REQUIRED)                          # protobuf-compiler
# Debian's, for which python3-protobuf is installed, whatever else is first on PATH.
find_program(PYTHON3 python3 PATHS /usr/bin NO_DEFAULT_PATH REQUIRED)
if(SHARDKV_PROGRAMS)
    find_package(RocksDB CONFIG REQUIRED)                         # librocksdb-dev
    skv_check_version(RocksDB "${RocksDB_VERSION}" ${RocksDB_DIR})
    pkg_check_modules(JANSSON REQUIRED IMPORTED_TARGET jansson)   # libjansson-dev
    # zlib1g-dev, liblzma-dev, libzstd-dev, liblz4-dev
    pkg_check_modules(COMPRESSION REQUIRED IMPORTED_TARGET zlib liblzma libzstd liblz4)
    find_package(BZip2 REQUIRED)                                  # libbz2-dev
    pkg_check_modules(LIBARCHIVE REQUIRED IMPORTED_TARGET libarchive)  # libarchive-dev
    pkg_check_modules(EXPAT REQUIRED IMPORTED_TARGET expat)       # libexpat1-dev
    pkg_check_modules(SECCOMP REQUIRED IMPORTED_TARGET libseccomp)  # libseccomp-dev
    pkg_check_modules(ZLIB REQUIRED IMPORTED_TARGET zlib)         # zlib1g-dev
    pkg_check_modules(CURL REQUIRED IMPORTED_TARGET libcurl)      # libcurl4-openssl-dev
    skv_check_version(libcurl "${CURL_VERSION}" "${CURL_LIBDIR}")
    pkg_check_modules(CRYPTO REQUIRED IMPORTED_TARGET libcrypto)  # libssl-dev
    find_library(ZXCVBN_LIBRARY zxcvbn REQUIRED)                  # libzxcvbn-dev
    pkg_check_modules(MICROHTTPD REQUIRED IMPORTED_TARGET libmicrohttpd)  # libmicrohttpd-dev
    pkg_check_modules(GNUTLS REQUIRED IMPORTED_TARGET gnutls)  # that one's TLS, and installed with it
endif()
if(BUILD_TESTING)
    pkg_check_modules(CMOCKA REQUIRED IMPORTED_TARGET cmocka)  # libcmocka-dev
endif()

# Installed programs load the libraries that they were built with.
get_filename_component(GRPC_LIBRARY_DIR ${GRPC_LIBRARY} DIRECTORY)
set(library_dirs ${GRPC_LIBRARY_DIR})
if(SHARDKV_PROGRAMS)
    get_filename_component(rocksdb_dir ${RocksDB_DIR}/../.. ABSOLUTE)
    list(APPEND library_dirs ${rocksdb_dir} ${CURL_LIBDIR} ${CRYPTO_LIBDIR})
endif()
list(REMOVE_DUPLICATES library_dirs)
list(REMOVE_ITEM library_dirs ${CMAKE_C_IMPLICIT_LINK_DIRECTORIES})
list(APPEND CMAKE_INSTALL_RPATH ${library_dirs})
