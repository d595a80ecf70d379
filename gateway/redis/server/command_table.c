#include "gateway/redis/server/command_table.h"

#include "gateway/redis/activity/groups.h"
#include "gateway/redis/commands/groups.h"
#include "gateway/redis/dispatch/groups.h"
#include "gateway/redis/import/groups.h"
#include "gateway/redis/pubsub/groups.h"
#include "gateway/redis/rdb/groups.h"
#include "gateway/redis/script/groups.h"
#include "gateway/redis/server/commands/groups.h"
#include "gateway/redis/tracking/groups.h"

/* Groups with the same title form one section of the reference page, in this order. */
const struct command_group redis_command_groups[] = {
    {"Keys", key_commands},
    {"Keys", expiry_commands},
    {"Keys", scan_commands},
    {"Keys", flush_commands},
    {"Keys", swap_commands},
    {"Keys", sort_commands},
    {"Keys", dump_commands},
    {"Strings", string_commands},
    {"Strings", lcs_commands},
    {"Bitmaps", bitfield_commands},
    {"Bitmaps", bitmap_commands},
    {"HyperLogLog", hyperloglog_commands},
    {"Lists", list_commands},
    {"Lists", list_end_commands},
    {"Hashes", hash_commands},
    {"Hashes", hash_ttl_commands},
    {"Sets", set_commands},
    {"Sorted sets", zset_commands},
    {"Sorted sets", zset_range_commands},
    {"Sorted sets", zset_pop_commands},
    {"Sorted sets", zset_algebra_commands},
    {"Geospatial indexes", geo_member_commands},
    {"Geospatial indexes", geo_search_commands},
    {"Streams", stream_write_commands},
    {"Streams", stream_read_commands},
    {"Streams", stream_info_commands},
    {"Streams", stream_group_commands},
    {"Streams", stream_group_read_commands},
    {"Streams", stream_pending_commands},
    {"Streams", stream_claim_commands},
    {"Pub/sub", subscribe_commands},
    {"Pub/sub", publish_commands},
    {"Scripts", script_commands},
    {"Functions", function_commands},
    {"Connection", acl_commands},
    {"Connection", connection_commands},
    {"Connection", client_commands},
    {"Connection", pause_commands},
    {"Connection", tracking_commands},
    {"Server", info_commands},
    {"Server", config_commands},
    {"Server", standalone_commands},
    {"Server", wait_commands},
    {"Server", slowlog_commands},
    {"Server", monitor_commands},
    {"Server", latency_commands},
    {"Server", import_commands},
    {"Server", memory_commands},
    {"Server", sync_commands},
    {"Server", introspection_commands},
    {"Transactions", multi_commands},
    {0},
};
