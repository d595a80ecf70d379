/* Redis's glob patterns, and the options of the SCAN family. */
#ifndef REDIS_COMMANDS_PATTERN_H
#define REDIS_COMMANDS_PATTERN_H

#include "gateway/redis/commands/command.h"

/* Takes O(pattern size * text size) at worst. In a fiber it yields (fiber_yield_if_due), so both
 * arguments must stay valid while other fibers run. */
bool pattern_matches(struct bytes pattern, struct bytes text);
/* The part before the first special character, with which every match starts. It is cut off once
 * it is longer than any key. */
struct bytes pattern_literal_prefix(struct bytes pattern);

struct scan_arguments {
    struct bytes pattern; /* "*" by default */
    uint64_t count;
    bool has_type;
    struct bytes type;
};
/* These reply with Redis's error when they fail. */
bool call_scan_cursor(struct call *call, size_t index, uint64_t *out);
bool call_scan_arguments(struct call *call, size_t first, bool allow_type,
                         struct scan_arguments *out);

#endif
