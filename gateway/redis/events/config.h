/* The hooks of CONFIG for notify-keyspace-events. They may suspend and abort. */
#ifndef REDIS_EVENTS_CONFIG_H
#define REDIS_EVENTS_CONFIG_H

#include "gateway/redis/commands/command.h"

/* The setting of the selected database, or else of the first one that the user may use. */
struct bytes events_config_get(struct call *call);
const char *events_config_check(struct bytes value);
/* Changes each database that the user may write as a whole. */
void events_config_set(struct call *call, struct bytes value);

#endif
