#include "gateway/redis/commands/geo/query.h"

#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/collections/members.h"

/* These parsers get the index of an option's first value. */

static bool parse_point(struct call *call, size_t at, struct geo_query *query)
{
    return call_geo_point(call, at, &query->area.center);
}

static bool parse_member(struct call *call, size_t at, struct geo_query *query)
{
    struct member member;
    if (member_find(call->tx, query->zset, member_key(call->tx, call->argv[at]), &member)) {
        query->area.center = geo_point_of(member.score);
    } else if (query->zset->type != OBJECT_NONE) {
        reply_error(call->reply, "ERR could not decode requested zset member");
        return false;
    }
    return true;
}

static bool require(struct call *call, bool condition, const char *error)
{
    if (!condition) {
        reply_error(call->reply, "ERR %s", error);
    }
    return condition;
}

static bool parse_radius(struct call *call, size_t at, struct geo_query *query)
{
    double radius = 0;
    bool parsed = require(call, text_to_double(call->argv[at], &radius), "need numeric radius") &&
                  require(call, radius >= 0, "radius cannot be negative");
    query->area.reach[GEO_LONGITUDE] = radius;
    query->area.reach[GEO_LATITUDE] = radius;
    return parsed && call_geo_unit(call, at + 1, &query->area.unit_m);
}

static bool parse_box(struct call *call, size_t at, struct geo_query *query)
{
    double width = 0;
    double height = 0;
    bool parsed =
        require(call, text_to_double(call->argv[at], &width), "need numeric width") &&
        require(call, text_to_double(call->argv[at + 1], &height), "need numeric height") &&
        require(call, width >= 0 && height >= 0, "height or width cannot be negative");
    query->area.is_box = true;
    query->area.reach[GEO_LONGITUDE] = width / 2;
    query->area.reach[GEO_LATITUDE] = height / 2;
    return parsed && call_geo_unit(call, at + 2, &query->area.unit_m);
}

static bool parse_count(struct call *call, size_t at, struct geo_query *query)
{
    return call_integer(call, at, &query->count_max) &&
           require(call, query->count_max > 0, "COUNT must be > 0");
}

static bool parse_destination(struct call *call, size_t at, struct geo_query *query)
{
    (void)call;
    query->destination = at;
    return true;
}

enum trait { IS_SEARCH = 1 << 0, IS_RADIUS = 1 << 1, WRITES = 1 << 2 };

static const struct option {
    const char *name;
    size_t value_count;
    bool (*parse)(struct call *call, size_t at, struct geo_query *query);
    unsigned flag;
    unsigned traits; /* that the command needs */
    unsigned replaces;
    unsigned excludes;
} options[] = {
    {"withdist", .flag = GEO_WITH_DISTANCE},
    {"withhash", .flag = GEO_WITH_HASH},
    {"withcoord", .flag = GEO_WITH_POINT},
    {"asc", .flag = GEO_ASCENDING, .replaces = GEO_DESCENDING},
    {"desc", .flag = GEO_DESCENDING, .replaces = GEO_ASCENDING},
    {"count", 1, parse_count, .flag = GEO_COUNT},
    {"any", .flag = GEO_ANY},
    {"frommember", 1, parse_member, GEO_FROM_MEMBER, IS_SEARCH, .excludes = GEO_FROM_POINT},
    {"fromlonlat", 2, parse_point, GEO_FROM_POINT, IS_SEARCH, .excludes = GEO_FROM_MEMBER},
    {"byradius", 2, parse_radius, GEO_BY_RADIUS, IS_SEARCH, .excludes = GEO_BY_BOX},
    {"bybox", 3, parse_box, GEO_BY_BOX, IS_SEARCH, .excludes = GEO_BY_RADIUS},
    {"store", 1, parse_destination, GEO_STORE, IS_RADIUS | WRITES, .replaces = GEO_STORE_DISTANCE},
    {"storedist", 1, parse_destination, GEO_STORE_DISTANCE, .traits = IS_RADIUS | WRITES},
    {"storedist", .flag = GEO_STORE_DISTANCE, .traits = IS_SEARCH | WRITES},
};

static const struct option *find_option(struct bytes name, unsigned traits)
{
    for (size_t i = 0; i < sizeof(options) / sizeof(options[0]); i++) {
        if ((options[i].traits & ~traits) == 0 && argument_is(name, options[i].name)) {
            return &options[i];
        }
    }
    return NULL;
}

static bool parse_options(struct call *call, size_t at, unsigned traits, struct geo_query *query)
{
    while (at < call->argc) {
        fiber_work(FIBER_ITEM_WORK);
        const struct option *option = find_option(call->argv[at++], traits);
        if (option == NULL || option->value_count > call->argc - at ||
            (query->options & option->excludes) != 0) {
            reply_error(call->reply, ERROR_SYNTAX);
            return false;
        }
        if (option->parse != NULL && !option->parse(call, at, query)) {
            return false;
        }
        query->options = (query->options & ~option->replaces) | option->flag;
        at += option->value_count;
    }
    return true;
}

static bool check_options(struct call *call, bool is_search, const struct geo_query *query)
{
    if (query->destination != 0 && (query->options & GEO_DETAILS) != 0) {
        reply_error(call->reply,
                    "ERR %s is not compatible with WITHDIST, WITHHASH and WITHCOORD options",
                    is_search ? "GEOSEARCHSTORE" : "STORE option in GEORADIUS");
        return false;
    }
    bool has_center = (query->options & (GEO_FROM_MEMBER | GEO_FROM_POINT)) != 0;
    bool has_shape = (query->options & (GEO_BY_RADIUS | GEO_BY_BOX)) != 0;
    if (is_search && !(has_center && has_shape)) {
        reply_error(call->reply, "ERR exactly one of %s can be specified for %.*s",
                    has_center ? "BYRADIUS and BYBOX" : "FROMMEMBER or FROMLONLAT",
                    ARGUMENT_TEXT(call->argv[0]));
        return false;
    }
    return require(call, (query->options & (GEO_ANY | GEO_COUNT)) != GEO_ANY,
                   "the ANY argument requires COUNT argument");
}

/* Returns the index of the first option, or 0 after an error. */
static size_t parse_positional(struct call *call, enum geo_syntax syntax, struct geo_query *query)
{
    if (syntax == GEO_SEARCH) {
        return query->destination + 2;
    }
    if (syntax == GEO_RADIUS) {
        return parse_point(call, 2, query) && parse_radius(call, 4, query) ? 6 : 0;
    }
    bool is_missing = query->zset->type == OBJECT_NONE; /* Redis then ignores the radius */
    return is_missing || (parse_member(call, 2, query) && parse_radius(call, 3, query)) ? 5 : 0;
}

bool geo_query_parse(struct call *call, enum geo_syntax syntax, struct geo_query *query)
{
    bool is_search = syntax == GEO_SEARCH;
    bool writes = (call->command->flags & COMMAND_WRITE) != 0;
    *query = (struct geo_query){.count_max = INT64_MAX, .destination = is_search && writes};
    query->zset = call_object(call, query->destination + 1, OBJECT_ZSET);
    size_t at = query->zset != NULL ? parse_positional(call, syntax, query) : 0;
    unsigned traits = (is_search ? IS_SEARCH : IS_RADIUS) | (writes ? WRITES : 0);
    return at != 0 && parse_options(call, at, traits, query) &&
           check_options(call, is_search, query);
}

struct key_spec geo_radius_keys(size_t argc, const struct bytes *argv)
{
    struct key_spec keys = {1, 1, 1, 0};
    for (size_t at = 5; at + 1 < argc; at++) {
        if (argument_is(argv[at], "store") || argument_is(argv[at], "storedist")) {
            keys.step = (int)at++;
            keys.last = (int)at;
        }
    }
    return keys;
}
