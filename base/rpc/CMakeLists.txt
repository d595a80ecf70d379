skv_room(NAME base/rpc
    USES base
    LIBRARIES gRPC::grpc)

# These versions log through Abseil. See grpc_log.c.
if(GRPC_VERSION VERSION_GREATER_EQUAL 1.65)
    set(symbol _ZN${ABSEIL_NAMESPACE}12log_internal13WriteToStderrESt17basic_string_viewIcSt11char_traitsIcEENS0_11LogSeverityE)
    set_source_files_properties(grpc_log.c PROPERTIES COMPILE_DEFINITIONS ABSEIL_WRITE_TO_STDERR="${symbol}")
    skv__room_target(base/rpc target)
    target_link_options(${target} INTERFACE LINKER:--export-dynamic-symbol=${symbol})
endif()
