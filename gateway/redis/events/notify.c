#include "gateway/redis/events/notify.h"

void notify(struct object *object, enum notify_class class, const char *event)
{
    (void)object;
    (void)class;
    (void)event;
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

void notify_created(struct object *object)
{
    notify(object, NOTIFY_NEW, "new");
}
