skv_room(NAME server/monitor
    USES base proto base/rpc server/auth raft/core raft/wal raft/runtime cluster/control server server/monitor/http
    LIBRARIES PkgConfig::JANSSON)
