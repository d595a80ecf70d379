#include "gateway/redis/commands/misses.h"

#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/blocking.h"
#include "gateway/redis/commands/notify.h"
#include "gateway/redis/storage/tx_events.h"

#include <string.h>

static void check_key(void *context, struct bytes key)
{
    const struct call *call = context;
    fiber_work(FIBER_ITEM_WORK);
    const struct object *object = tx_peek(call->tx, call->db, key);
    if (object != NULL) {
        notify_if_missing((struct object *)object);
    }
}

void notify_misses(struct call *call, size_t reply_at)
{
    const struct command *command = call->command;
    const struct buf *reply = &call->reply->buf;
    /* A script's commands report their own misses, and OBJECT and MEMORY report none. */
    if ((command->flags & (COMMAND_READONLY | COMMAND_NO_SCRIPT)) == COMMAND_READONLY &&
        tx_may_lack_keys(call->tx) && !call_was_blocked(call) &&
        (reply_at >= reply->size || reply->data[reply_at] != '-') &&
        strchr(command->name, '|') == NULL) {
        command_visit_keys(command, call->argc, call->argv, check_key, call);
    }
}
