/* Replays the entries that a config log has before its RAISE, by the rules of CONFIG_LEVEL_V0_1. A
 * leader raises the level before it proposes a change, so only old logs have such entries. Pure. */
#ifndef SHARDCTRLER_LEGACY_FIRST_RULES_H
#define SHARDCTRLER_LEGACY_FIRST_RULES_H

#include "shardctrler/change.h"

/* As change_read. ERR_UNSUPPORTED for all but JOIN, LEAVE, MOVE and UPDATE_MEMBERS. */
int first_rules_read(uint8_t kind, struct bytes body, struct change *out,
                     struct msg_request_header **header) MUST_USE;
/* As change_make, for a change from first_rules_read. */
int first_rules_make(const struct change *change, const struct history *history,
                     struct config **out, char *why, size_t why_size) MUST_USE;

#endif
