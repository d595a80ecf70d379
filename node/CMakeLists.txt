skv_room(NAME node
    USES base proto base/rpc server/auth cluster/placement cluster/control client server/api server server/monitor node/web
        shardctrler/rebuild)
