skv_room(NAME rpc
    USES base
    LIBRARIES gRPC::grpc)
