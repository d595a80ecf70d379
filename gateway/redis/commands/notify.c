#include "gateway/redis/commands/notify.h"

#include "gateway/redis/storage/tx_events.h"

void notify(struct object *object, enum notify_class class, const char *event)
{
    object_add_event(object, (int)class, event);
}

void notify_removal(struct object *object, enum notify_class class, const char *event)
{
    notify(object, class, event);
    if (object->type == OBJECT_NONE) {
        notify(object, NOTIFY_GENERIC, "del");
    }
}

void notify_or_del(struct object *object, enum notify_class class, const char *event)
{
    if (object->type == OBJECT_NONE) {
        notify(object, NOTIFY_GENERIC, "del");
    } else {
        notify(object, class, event);
    }
}

void notify_if_missing(struct object *object)
{
    if (object->type == OBJECT_NONE) {
        notify(object, NOTIFY_MISS, "keymiss");
    }
}

void notify_created(struct object *object)
{
    notify(object, NOTIFY_NEW, "new");
}
