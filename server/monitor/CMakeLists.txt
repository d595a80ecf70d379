skv_room(NAME server/monitor
    USES base proto base/rpc server/auth raft/core raft/wal raft/runtime server server/monitor/http
    LIBRARIES PkgConfig::JANSSON)
