skv_room(NAME raft/core
    USES base)
