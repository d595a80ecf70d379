/* The geospatial commands on individual members of a sorted set. */
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/collections/zset.h"
#include "gateway/redis/commands/geo/values.h"
#include "gateway/redis/commands/groups.h"

static void run_geoadd(struct call *call)
{
    struct zadd_options options = {0};
    size_t at = 2;
    for (; at < call->argc; at++) {
        fiber_work(FIBER_ITEM_WORK);
        if (argument_is(call->argv[at], "nx")) {
            options.nx = true;
        } else if (argument_is(call->argv[at], "xx")) {
            options.xx = true;
        } else if (argument_is(call->argv[at], "ch")) {
            options.ch = true;
        } else {
            break;
        }
    }
    if (at == call->argc || (call->argc - at) % 3 != 0 || (options.nx && options.xx)) {
        reply_error(call->reply, ERROR_SYNTAX);
        return;
    }
    struct members updates = members_alloc(call->tx, (call->argc - at) / 3);
    for (size_t i = 0; i < updates.count; i++, at += 3) {
        struct geo_point point;
        if (!call_geo_point(call, at, &point)) {
            return;
        }
        updates.items[i] =
            (struct member){.name = call->argv[at + 2], .score = geo_score_of(point)};
    }
    zset_run_add(call, options, updates);
}

static void describe_members(struct call *call,
                             void (*describe)(struct call *call, struct geo_point point),
                             void (*reply_missing)(struct reply *reply))
{
    struct object *zset = call_object(call, 1, OBJECT_ZSET);
    if (zset == NULL) {
        return;
    }
    const struct bytes *keys = call_member_keys(call, zset, 2, 1);
    reply_array(call->reply, call->argc - 2);
    for (size_t i = 0; i < call->argc - 2; i++) {
        struct member member;
        if (member_find(call->tx, zset, keys[i], &member)) {
            describe(call, geo_point_of(member.score));
        } else {
            reply_missing(call->reply);
        }
    }
}

static void reply_hash(struct call *call, struct geo_point point)
{
    char text[GEO_HASH_BYTES];
    geo_standard_hash(point, text);
    reply_bulk(call->reply, bytes_of(text, sizeof(text)));
}

static void run_geohash(struct call *call)
{
    describe_members(call, reply_hash, reply_null);
}

static void run_geopos(struct call *call)
{
    describe_members(call, geo_reply_point, reply_null_array);
}

static void run_geodist(struct call *call)
{
    if (call->argc > 5) {
        reply_error(call->reply, ERROR_SYNTAX);
        return;
    }
    double unit_m = 1;
    bool parsed = call->argc == 4 || call_geo_unit(call, 4, &unit_m);
    struct object *zset = parsed ? call_object(call, 1, OBJECT_ZSET) : NULL;
    if (zset == NULL) {
        return;
    }
    struct member ends[] = {{.name = call->argv[2]}, {.name = call->argv[3]}};
    const struct bytes *keys = members_keys(call->tx, zset, (struct members){ends, 2});
    if (member_find(call->tx, zset, keys[0], &ends[0]) &&
        member_find(call->tx, zset, keys[1], &ends[1])) {
        double distance_m =
            geo_distance_m(geo_point_of(ends[0].score), geo_point_of(ends[1].score));
        geo_reply_distance(call->reply, distance_m / unit_m);
    } else {
        reply_null(call->reply);
    }
}

const struct command geo_member_commands[] = {
    {"geoadd", run_geoadd, -5, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"geodist", run_geodist, -4, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"geohash", run_geohash, -2, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"geopos", run_geopos, -2, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {0},
};
