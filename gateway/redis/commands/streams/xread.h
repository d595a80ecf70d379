/* What XREAD and XREADGROUP share. */
#ifndef REDIS_COMMANDS_STREAMS_XREAD_H
#define REDIS_COMMANDS_STREAMS_XREAD_H

#include "gateway/redis/commands/command.h"

struct xread_options {
    bool blocks;
    bool no_ack;
    int64_t timeout_ms;
    int64_t limit;      /* of entries from each stream; positive */
    size_t ready_max;   /* of streams in the reply */
    size_t group_index; /* the consumer follows that argument; 0 for XREAD */
    size_t first_key;
    size_t key_count;
};

struct key_spec xread_find_keys(size_t argc, const struct bytes *argv);
/* False: it has replied with an error. */
bool call_xread_options(struct call *call, struct xread_options *out);
/* For any command: whether it has their BLOCK option, and no invalid option before that. */
bool call_is_blocking_xread(const struct call *call);
/* For a read that found nothing. False: it may not block, and has replied. */
bool xread_block(struct call *call, const struct xread_options *options);
/* The reply's header, and the one before each stream's entries. */
void reply_xread_streams(struct reply *reply, size_t count);
void reply_xread_key(struct reply *reply, struct bytes key);

#endif
