/* See watch_memory.h. A paused part resumes only after its next change is reserved, so that no change
 * is downloaded and discarded repeatedly. */
#include "client/watch/watch_internal.h"

#include <stdlib.h>

enum {
    CHANGE_COPIES = 2, /* the owner encodes each change again */
    STEP_BYTES = 1024, /* an idle watch has one step, so a small change needs no reservation */
    PART_OVERHEAD_BYTES = 48, /* its slot, and its position in tokens */
};

static uint64_t needed_bytes(const struct skv_watch *watch, uint64_t more)
{
    /* Each part's request to its leader repeats the name. */
    uint64_t part_bytes = sizeof(struct watch_part) + PART_OVERHEAD_BYTES + watch->name.size;
    uint64_t steps = CHANGE_COPIES * (watch->bytes + watch->awaited_bytes + more) / STEP_BYTES + 1;
    uint64_t span_bytes = watch->received.bytes + 2 * watch->delivered.bytes; /* with the token */
    return sizeof(*watch) + watch->parts.count * part_bytes + span_bytes + steps * STEP_BYTES;
}

static bool resize(struct skv_watch *watch, uint64_t bytes)
{
    if (bytes != watch->reserved_bytes && !watch->reserve(watch->ready_context, bytes)) {
        return false;
    }
    watch->reserved_bytes = bytes;
    return true;
}

bool watch__reserve(struct skv_watch *watch, uint64_t more)
{
    if (watch->reserve == NULL) {
        return true;
    }
    uint64_t bytes = needed_bytes(watch, more);
    return bytes <= watch->reserved_bytes || resize(watch, bytes);
}

void watch__stop_awaiting(struct watch_part *part)
{
    part->watch->awaited_bytes -= part->awaited_bytes;
    part->awaited_bytes = 0;
}

bool watch__admit_change(struct watch_part *part, const struct msg_key_change *change)
{
    size_t bytes = sizeof(struct taken_change) + change->key.size + change->value.size;
    watch__stop_awaiting(part);
    if (watch__reserve(part->watch, bytes)) {
        return true;
    }
    part->refused_bytes = (uint32_t)bytes;
    part->watch->paused_count++;
    return false;
}

void watch_adjust_memory(struct skv_watch *watch)
{
    free(watch->given);
    watch->given = NULL;
    pthread_mutex_lock(&watch->room->mutex);
    (void)resize(watch, needed_bytes(watch, 0));
    for (; watch->paused_count > 0; watch->resume_turn++) {
        struct watch_part *part = watch->parts.items[watch->resume_turn % watch->parts.count];
        if (part->refused_bytes == 0) {
            continue;
        }
        if (!watch__reserve(watch, part->refused_bytes)) {
            break;
        }
        watch->paused_count--;
        watch->awaited_bytes += part->refused_bytes;
        part->awaited_bytes = part->refused_bytes;
        part->refused_bytes = 0;
        part->held = false;
        watch__place(watch->room, part);
    }
    pthread_mutex_unlock(&watch->room->mutex);
}
