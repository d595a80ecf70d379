# Language level, warnings and build configurations.
#
#   -DCMAKE_BUILD_TYPE=Release|Debug      optimised (default) or for a debugger; assertions are on in both
#   -DSHARDKV_SANITIZE=address|thread     address (with undefined behaviour) or thread sanitizer
#   -DSHARDKV_MUTANTS=ON                  compile the mutation points in (base/mutant.h); for tests only
#   -DSHARDKV_COVERAGE=ON                 count executed lines in profiles/ of the build directory; needs clang
#
# All of it holds in this project's folders only: a parent project keeps its own flags and build type.

if(PROJECT_IS_TOP_LEVEL AND NOT CMAKE_BUILD_TYPE)
    set(CMAKE_BUILD_TYPE Release CACHE STRING "Release or Debug" FORCE)
endif()
set(SHARDKV_SANITIZE "" CACHE STRING "empty, 'address' (with undefined) or 'thread'")
set_property(CACHE SHARDKV_SANITIZE PROPERTY STRINGS "" address thread)
option(SHARDKV_MUTANTS "Let the environment variable SHARDKV_MUTANT enable a deliberate bug; for tests only" OFF)

if(NOT (CMAKE_C_COMPILER_ID STREQUAL "GNU" AND CMAKE_C_COMPILER_VERSION VERSION_GREATER_EQUAL 16) AND
   NOT (CMAKE_C_COMPILER_ID STREQUAL "Clang" AND CMAKE_C_COMPILER_VERSION VERSION_GREATER_EQUAL 22))
    message(FATAL_ERROR "shardkv needs GCC 16 or Clang 22, or later, but ${CMAKE_C_COMPILER} is ${CMAKE_C_COMPILER_ID} "
                        "${CMAKE_C_COMPILER_VERSION}; see docs/operations/install.md")
endif()

set(CMAKE_C_STANDARD 23)
set(CMAKE_C_STANDARD_REQUIRED ON)
set(CMAKE_C_EXTENSIONS OFF)
set(CMAKE_POSITION_INDEPENDENT_CODE ON)
set(CMAKE_EXPORT_COMPILE_COMMANDS ${PROJECT_IS_TOP_LEVEL})
set(CMAKE_C_VISIBILITY_PRESET hidden)

# NDEBUG is never defined: our ASSERT stays on, and so does any library's.
set(CMAKE_C_FLAGS_RELEASE "-O2 -g")
set(CMAKE_C_FLAGS_DEBUG "-Og -g3")
if(SHARDKV_SANITIZE)
    set(CMAKE_C_FLAGS_DEBUG "-Og -g1")  # enough for a sanitizer's stack traces, and faster to compile and link
endif()

add_compile_definitions(_GNU_SOURCE SHARDKV_VERSION="${PROJECT_VERSION}")
if(SHARDKV_MUTANTS)
    add_compile_definitions(SHARDKV_MUTANTS)
endif()
set(warnings "")
if(PROJECT_IS_TOP_LEVEL)  # within another project the compiler may be one that warns of more
    set(warnings -Wall -Wextra -Wconversion -Wshadow -Wswitch-enum -Wvla -Wstrict-prototypes -Wmissing-prototypes
                 -Wformat=2 -Werror)
endif()
add_compile_options(${warnings} -fno-omit-frame-pointer -fno-strict-aliasing -fstack-protector-strong)
if(CMAKE_C_COMPILER_ID STREQUAL "GNU")
    # Texts for people are cut to fit on purpose, by snprintf, and the warning depends on what the optimiser happens to see.
    add_compile_options(-Wno-format-truncation)
else()
    # Named integer constants are enumerators, also where they meet a double or another enumeration.
    add_compile_options(-Wno-enum-float-conversion -Wno-enum-enum-conversion)
endif()

if(SHARDKV_SANITIZE STREQUAL "address")
    add_compile_options(-fsanitize=address,undefined -fno-sanitize-recover=all)
    add_link_options(-fsanitize=address,undefined)
    if(CMAKE_C_COMPILER_ID STREQUAL "Clang")
        add_compile_definitions(__SANITIZE_ADDRESS__)  # as gcc does; the gateway then announces its stack switches
    endif()
elseif(SHARDKV_SANITIZE STREQUAL "thread")
    add_compile_options(-fsanitize=thread)
    add_link_options(-fsanitize=thread)
elseif(NOT SHARDKV_SANITIZE STREQUAL "")
    message(FATAL_ERROR "SHARDKV_SANITIZE=${SHARDKV_SANITIZE} is not known; use 'address' or 'thread'")
endif()

# The counters are mapped to a file (%c), so a process that is killed still counts.
option(SHARDKV_COVERAGE "Count executed lines, for tests/coverage.py" OFF)
if(SHARDKV_COVERAGE)
    set(profile -fprofile-instr-generate=${PROJECT_BINARY_DIR}/profiles/%c%m.profraw)
    add_compile_options(${profile} -fcoverage-mapping "SHELL:-mllvm -runtime-counter-relocation")
    add_link_options(${profile})
    # Unlike gcc, clang includes NULL + 0 in this check, which is how an empty array is indexed. C2y defines it.
    add_compile_options(-fno-sanitize=pointer-overflow)
endif()
