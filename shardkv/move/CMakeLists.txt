skv_room(NAME shardkv/move
    SOURCES clock_tick.c founding_guard.c move_live.c move_service.c move_totals.c mover.c mover_calls.c
            mover_controllers.c mover_history.c mover_jobs.c mover_members.c mover_reply.c mover_runtime.c mover_yield.c
            quota_exchange.c txn_settler.c
    USES base raft/core proto rpc raft/node client shardkv/store shardkv/machine shardkv/service)
