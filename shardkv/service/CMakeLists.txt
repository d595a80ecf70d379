skv_room(NAME shardkv/service
    SOURCES access.c brakes.c bucket.c comparison.c fill.c hold.c hot_keys.c key_watch.c op_metrics.c quota.c quota_count.c scan.c scrub_judge.c
            scrubber.c service.c service_admin.c service_batch.c service_scrub.c service_unary.c shard_metrics.c
            slow_calls.c snapshot.c strain.c watch_begin.c watch_index.c watch_stream.c watch_tell.c
    USES base proto rpc auth raft/node shardkv/store shardkv/machine)
