# Jobs and the files between map and reduce, for the worker and for shardctl.
skv_room(NAME mapreduce EXCEPT "^(apps|worker)/" USES backup client base
    LIBRARIES PkgConfig::XXHASH)
target_link_libraries(mapreduce PUBLIC PkgConfig::JANSSON)  # job.h has its types

file(GLOB worker_sources CONFIGURE_DEPENDS worker/*.c)
skv_binary(NAME shardkv-worker SOURCES ${worker_sources}
    USES mapreduce backup backup/formats client base/rpc proto base LIBRARIES PkgConfig::JANSSON PkgConfig::CRYPTO PkgConfig::SECCOMP ${CMAKE_DL_LIBS})

# Applications lie in a folder that shardctl finds from its own, in the build as when installed.
set(applications_dir ${CMAKE_INSTALL_LIBDIR}/shardkv)
file(RELATIVE_PATH applications_from_bin /prefix/${CMAKE_INSTALL_BINDIR} /prefix/${applications_dir})
set(applications_from_bin ${applications_from_bin} PARENT_SCOPE)

# Applications are built as a user's own, with the header alone.
set(include_dir ${PROJECT_BINARY_DIR}/include-mapreduce)
file(MAKE_DIRECTORY ${include_dir}/shardkv)
file(CREATE_LINK ${CMAKE_CURRENT_SOURCE_DIR}/mapreduce.h ${include_dir}/shardkv/mapreduce.h SYMBOLIC)

# skv_application(NAME SOURCE FOLDER): FOLDER/NAME.so
function(skv_application name source folder)
    add_library(application-${name} MODULE ${source})
    target_include_directories(application-${name} PRIVATE ${PROJECT_BINARY_DIR}/include-mapreduce)
    set_target_properties(application-${name} PROPERTIES PREFIX "" OUTPUT_NAME ${name} LIBRARY_OUTPUT_DIRECTORY ${folder})
endfunction()
foreach(name wc indexer)
    skv_application(${name} apps/${name}.c ${PROJECT_BINARY_DIR}/bin/${applications_from_bin})
    target_sources(application-${name} PRIVATE apps/words.c)
    target_include_directories(application-${name} PRIVATE ${PROJECT_SOURCE_DIR})
    target_link_libraries(application-${name} PRIVATE ${UNISTRING_LIBRARY})
    install(TARGETS application-${name} LIBRARY DESTINATION ${applications_dir})
endforeach()
install(FILES mapreduce.h DESTINATION ${CMAKE_INSTALL_INCLUDEDIR}/shardkv)
