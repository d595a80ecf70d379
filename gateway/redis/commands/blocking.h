/* How a command asks the dispatcher to block its client. */
#ifndef REDIS_COMMANDS_BLOCKING_H
#define REDIS_COMMANDS_BLOCKING_H

#include "gateway/redis/commands/command.h"

/* The dispatcher owns it, and acts on it after the run has committed. */
struct block_request {
    bool was_blocked; /* the dispatcher has blocked the client in this command */

    bool requested; /* by the current run, with: */
    uint64_t timeout_ms;
    struct buf keys;     /* { sized key } */
    size_t cost;         /* of watching them */
    struct buf rewrites; /* { varint index, sized argument } */

    uint64_t consumer_group;  /* a hash of its name; 0: the command is not XREADGROUP */
    uint32_t successor_count; /* from call_wake_successors */

    struct popped *popped; /* by the current run, or NULL */
};

/* For a command that found nothing to return. True: the command returns without a reply. It runs
 * again whenever one of the keys may have changed, and the dispatcher sends a null array after
 * `timeout_ms` (0: never). False: it is nested, and must reply as if it had timed out. */
bool call_block(struct call *call, const struct bytes *keys, size_t count, uint64_t timeout_ms);
/* Whether the client has already blocked in this command. A key of another type then counts as
 * missing. */
static inline bool call_was_blocked(const struct call *call)
{
    return call->block != NULL && call->block->was_blocked;
}
/* After call_block, replaces an argument for the later runs, as XREAD does with "$". Copies it. */
void call_rewrite(struct call *call, size_t index, struct bytes argument);

/* A stream's head does not show what a consumer group has left to read. So XREADGROUP tells the
 * dispatcher which blocked clients compete, and how many of them to wake. */

/* After call_block. The deletion of a key then also wakes the client. */
void call_wait_in_group(struct call *call, struct bytes group);
/* If the client was blocked: about this many of those behind it would also get a reply. */
void call_wake_successors(struct call *call, uint64_t count);

#endif
