/* The arguments and the blocking of commands that pop from the first of several keys that exists. */
#ifndef REDIS_COMMANDS_MULTI_POP_H
#define REDIS_COMMANDS_MULTI_POP_H

#include "gateway/redis/commands/arguments.h"

/* For "COMMAND key... timeout". NULL: it has replied or blocked. */
struct object *call_blocking_pop(struct call *call, enum object_type type);

struct multi_pop {
    struct object *object; /* NULL: it has replied or blocked */
    bool from_back;
    uint64_t count;
};
/* For "COMMAND [timeout] numkeys key... FRONT|BACK [COUNT count]". COMMAND_BLOCKING implies the
 * timeout. */
struct multi_pop call_multi_pop(struct call *call, enum object_type type, const char *front,
                                const char *back);

#endif
