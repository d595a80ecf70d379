/* The arguments of GEOSEARCH, GEORADIUS and their variants. */
#ifndef REDIS_COMMANDS_GEO_QUERY_H
#define REDIS_COMMANDS_GEO_QUERY_H

#include "gateway/redis/commands/geo/values.h"

enum geo_option {
    GEO_WITH_DISTANCE = 1 << 0,
    GEO_WITH_HASH = 1 << 1,
    GEO_WITH_POINT = 1 << 2,
    GEO_ASCENDING = 1 << 3,
    GEO_DESCENDING = 1 << 4,
    GEO_COUNT = 1 << 5,
    GEO_ANY = 1 << 6,
    GEO_FROM_MEMBER = 1 << 7,
    GEO_FROM_POINT = 1 << 8,
    GEO_BY_RADIUS = 1 << 9,
    GEO_BY_BOX = 1 << 10,
    GEO_STORE = 1 << 11,
    GEO_STORE_DISTANCE = 1 << 12,

    GEO_DETAILS = GEO_WITH_DISTANCE | GEO_WITH_HASH | GEO_WITH_POINT,
    GEO_ORDERS = GEO_ASCENDING | GEO_DESCENDING,
};

enum geo_syntax { GEO_SEARCH, GEO_RADIUS, GEO_RADIUS_BY_MEMBER };

struct geo_query {
    struct object *zset;
    struct geo_area area; /* unless the key is missing */
    unsigned options;
    int64_t count_max;
    size_t destination; /* an argument's index, or 0 */
};

/* A command with COMMAND_WRITE may have a destination. False: it has replied with an error. */
bool geo_query_parse(struct call *call, enum geo_syntax syntax, struct geo_query *query);
struct key_spec geo_radius_keys(size_t argc, const struct bytes *argv);

#endif
