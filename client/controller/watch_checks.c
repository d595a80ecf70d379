/* See watch_checks.h. */
#include "client/controller/watch_checks.h"

void watch_checks_note(struct watch_checks *checks, const struct watch_position *newest,
                       uint64_t now_ns)
{
    pthread_mutex_lock(&checks->mutex);
    checks->newest = *newest;
    checks->checked_ns = now_ns;
    pthread_mutex_unlock(&checks->mutex);
}

uint64_t watch_checks_find(struct watch_checks *checks, const struct watch_position *position)
{
    pthread_mutex_lock(&checks->mutex);
    const struct watch_position *newest = &checks->newest;
    bool is_covered = position->client_id != newest->client_id && position->instance_id != 0 &&
                      position->instance_id == newest->instance_id &&
                      position->next_number >= newest->next_number &&
                      position->roles_version >= newest->roles_version;
    uint64_t checked_ns = is_covered ? checks->checked_ns : 0;
    pthread_mutex_unlock(&checks->mutex);
    return checked_ns;
}
