/* The tables of commands. Each is defined beside its commands, and ends with an empty entry. */
#ifndef REDIS_COMMANDS_GROUPS_H
#define REDIS_COMMANDS_GROUPS_H

#include "gateway/redis/commands/command.h"

/* X(table, title). Neighbors with the same title form one section of the reference page. */
/* clang-format off */
#define COMMAND_GROUPS(X) \
    /* keys and strings */ \
    X(key_commands, "Keys") \
    X(expiry_commands, "Keys") \
    X(scan_commands, "Keys") \
    X(flush_commands, "Keys") \
    X(swap_commands, "Keys") \
    X(sort_commands, "Keys") \
    X(dump_commands, "Keys") \
    X(string_commands, "Strings") \
    X(lcs_commands, "Strings") \
    X(bitfield_commands, "Bitmaps") \
    X(bitmap_commands, "Bitmaps") \
    X(hyperloglog_commands, "HyperLogLog") \
    \
    /* lists */ \
    X(list_commands, "Lists") \
    X(list_end_commands, "Lists") \
    \
    /* hashes, sets and sorted sets */ \
    X(hash_commands, "Hashes") \
    X(hash_ttl_commands, "Hashes") \
    X(set_commands, "Sets") \
    X(zset_commands, "Sorted sets") \
    X(zset_range_commands, "Sorted sets") \
    X(zset_pop_commands, "Sorted sets") \
    X(zset_algebra_commands, "Sorted sets") \
    X(geo_member_commands, "Geospatial indexes") \
    X(geo_search_commands, "Geospatial indexes") \
    \
    /* streams and pub/sub */ \
    X(stream_write_commands, "Streams") \
    X(stream_read_commands, "Streams") \
    X(stream_info_commands, "Streams") \
    X(stream_group_commands, "Streams") \
    X(stream_group_read_commands, "Streams") \
    X(stream_pending_commands, "Streams") \
    X(stream_claim_commands, "Streams") \
    X(subscribe_commands, "Pub/sub") \
    X(publish_commands, "Pub/sub") \
    \
    /* scripts */ \
    X(script_commands, "Scripts") \
    X(function_commands, "Functions") \
    \
    /* the connection and the server */ \
    X(acl_commands, "Connection") \
    X(connection_commands, "Connection") \
    X(client_commands, "Connection") \
    X(pause_commands, "Connection") \
    X(tracking_commands, "Connection") \
    X(info_commands, "Server") \
    X(config_commands, "Server") \
    X(standalone_commands, "Server") \
    X(wait_commands, "Server") \
    X(slowlog_commands, "Server") \
    X(monitor_commands, "Server") \
    X(latency_commands, "Server") \
    X(import_commands, "Server") \
    X(memory_commands, "Server") \
    X(sync_commands, "Server") \
    X(introspection_commands, "Server") \
    \
    /* transactions */ \
    X(multi_commands, "Transactions")
/* clang-format on */

#define COMMAND_GROUP_DECLARE(table, title) extern const struct command(table)[];
COMMAND_GROUPS(COMMAND_GROUP_DECLARE)

#endif
