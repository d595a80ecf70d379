/* Lets a command report its keyspace events (docs/internals/redis-gateway.md).
 *
 * A command calls these functions after it has changed the object, in Redis's order. The events commit
 * with the transaction. `new` and `expired` need no call, nor does `keymiss` in a read-only command. */
#ifndef REDIS_COMMANDS_NOTIFY_H
#define REDIS_COMMANDS_NOTIFY_H

#include "gateway/redis/storage/tx.h"

/* Each is its letter in notify-keyspace-events. */
enum notify_class {
    NOTIFY_GENERIC = 'g',
    NOTIFY_STRING = '$',
    NOTIFY_LIST = 'l',
    NOTIFY_SET = 's',
    NOTIFY_HASH = 'h',
    NOTIFY_ZSET = 'z',
    NOTIFY_STREAM = 't',
    NOTIFY_EXPIRED = 'x',
    NOTIFY_MISS = 'm',
    NOTIFY_NEW = 'n',
};

/* `event` is a static string. */
void notify(struct object *object, enum notify_class class, const char *event);
/* Reports the event, and then `del` if the key no longer exists. */
void notify_removal(struct object *object, enum notify_class class, const char *event);
/* Reports the event, or `del` instead if the key no longer exists, as EXPIRE and SINTERSTORE do. */
void notify_or_del(struct object *object, enum notify_class class, const char *event);
/* For a key that a write command reads, such as the source of COPY. */
void notify_if_missing(struct object *object);
/* Reports `new` even if the command has replaced a key, as RENAME, COPY and RESTORE do. */
void notify_created(struct object *object);

#endif
