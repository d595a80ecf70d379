#include "gateway/redis/commands/blocking.h"

#include "base/assert.h"
#include "base/codec.h"
#include "base/min_max.h"
#include "gateway/redis/commands/session.h"
#include "gateway/redis/storage/layout.h"

enum { SUCCESSORS_MAX = 256 };

bool call_block(struct call *call, const struct bytes *keys, size_t count, uint64_t timeout_ms)
{
    struct block_request *block = call->block;
    if (block == NULL || call->nested) {
        return false;
    }
    ASSERT(count > 0);
    ASSERT((call->command->flags & COMMAND_BLOCKING) != 0);
    if (!call_was_blocked(call)) {
        call->session->dispatcher->reserve_keys(call, keys, count);
    }
    block->requested = true;
    block->successor_count = 0;
    block->timeout_ms = timeout_ms;
    buf_clear(&block->rewrites);
    return true;
}

void call_rewrite(struct call *call, size_t index, struct bytes argument)
{
    ASSERT(call->block->requested);
    ASSERT(index < call->argc);
    put_varint(&call->block->rewrites, index);
    put_sized(&call->block->rewrites, argument);
}

void call_wait_in_group(struct call *call, struct bytes group)
{
    ASSERT(call->block->requested);
    call->block->consumer_group = layout_hash(0, group) | 1;
}

void call_wake_successors(struct call *call, uint64_t count)
{
    if (call_was_blocked(call)) {
        call->block->successor_count = (uint32_t)min_of(count, SUCCESSORS_MAX);
    }
}
