/* Points and distances in arguments and replies. A parser replies with Redis's error when it fails. */
#ifndef REDIS_COMMANDS_GEO_VALUES_H
#define REDIS_COMMANDS_GEO_VALUES_H

#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/commands/geo/grid.h"

bool call_geo_point(struct call *call, size_t index, struct geo_point *out); /* two arguments */
bool call_geo_unit(struct call *call, size_t index, double *unit_m);
void geo_reply_point(struct call *call, struct geo_point point);
void geo_reply_distance(struct reply *reply, double distance);

#endif
