/* This module's tables of commands, for server/command_table.c. Each ends with an empty entry. */
#ifndef REDIS_COMMANDS_GROUPS_H
#define REDIS_COMMANDS_GROUPS_H

#include "gateway/redis/commands/command.h"

extern const struct command key_commands[];
extern const struct command expiry_commands[];
extern const struct command scan_commands[];
extern const struct command flush_commands[];
extern const struct command swap_commands[];
extern const struct command sort_commands[];
extern const struct command string_commands[];
extern const struct command lcs_commands[];
extern const struct command bitfield_commands[];
extern const struct command bitmap_commands[];
extern const struct command hyperloglog_commands[];
extern const struct command list_commands[];
extern const struct command list_end_commands[];
extern const struct command hash_commands[];
extern const struct command hash_ttl_commands[];
extern const struct command set_commands[];
extern const struct command zset_commands[];
extern const struct command zset_range_commands[];
extern const struct command zset_pop_commands[];
extern const struct command zset_algebra_commands[];
extern const struct command geo_member_commands[];
extern const struct command geo_search_commands[];
extern const struct command stream_write_commands[];
extern const struct command stream_read_commands[];
extern const struct command stream_info_commands[];
extern const struct command stream_group_commands[];
extern const struct command stream_group_read_commands[];
extern const struct command stream_pending_commands[];
extern const struct command stream_claim_commands[];
extern const struct command wait_commands[];
extern const struct command introspection_commands[];

#endif
