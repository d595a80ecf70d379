/* Finds the members in an area. It reads only the ranges of the cells that cover the area. */
#include "base/min_max.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/collections/generic.h"
#include "gateway/redis/commands/collections/zset.h"
#include "gateway/redis/commands/geo/query.h"
#include "gateway/redis/commands/groups.h"
#include "gateway/redis/commands/merge_sort.h"
#include "gateway/redis/commands/notify.h"
#include "gateway/redis/storage/hold.h"

/* Reads grow from the first size to the second, because ANY may end the search early. */
enum { READ_MEMBERS_MIN = 256, READ_MEMBERS_MAX = 8192 };
/* With COUNT, Redis keeps the order of equally distant members only among this many matches. */
enum { STABLE_MATCHES_MAX = 6 };

struct match {
    struct bytes name;
    double score;
    double distance_m;
};

struct matches {
    struct match *items;
    size_t count;
    size_t capacity;
    bool is_ambiguous; /* Redis may have chosen other members */
};

static void search_range(struct tx *tx, const struct geo_query *query, struct rank_range range,
                         struct matches *matches)
{
    for (uint64_t done = 0; done < range.count && matches->count < matches->capacity;) {
        uint64_t wanted = min_of(READ_MEMBERS_MIN + done + matches->capacity, READ_MEMBERS_MAX);
        struct rank_range part = {range.first + done, min_of(range.count - done, wanted)};
        size_t mark = tx_scratch_mark(tx);
        struct members members = zset_range(tx, query->zset, part, false);
        for (size_t i = 0; i < members.count && matches->count < matches->capacity; i++) {
            fiber_work(FIBER_ITEM_WORK);
            struct match match = {.name = members.items[i].name, .score = members.items[i].score};
            if (geo_area_contains(&query->area, geo_point_of(match.score), &match.distance_m)) {
                matches->items[matches->count++] = match;
            }
        }
        tx_scratch_release(tx, mark);
        done += part.count;
    }
}

static int nearest_first(const void *left, const void *right)
{
    const struct match *a = left;
    const struct match *b = right;
    return (a->distance_m > b->distance_m) - (a->distance_m < b->distance_m);
}

static int farthest_first(const void *left, const void *right)
{
    return -nearest_first(left, right);
}

static struct matches find_matches(struct tx *tx, const struct geo_query *query)
{
    double bounds[2 * GEO_CELLS_MAX];
    struct rank_range ranges[GEO_CELLS_MAX];
    size_t cell_count = geo_area_cells(&query->area, bounds);
    struct matches matches = {0};
    zset_prefetch_scores(tx, query->zset, bounds, 2 * cell_count);
    for (size_t i = 0; i < cell_count; i++) {
        uint64_t first = zset_count_below_score(tx, query->zset, bounds[2 * i], false);
        uint64_t end = zset_count_below_score(tx, query->zset, bounds[2 * i + 1], false);
        ranges[i] = (struct rank_range){first, max_of(first, end) - first};
        matches.capacity += ranges[i].count;
    }
    if ((query->options & GEO_ANY) != 0) {
        matches.capacity = min_of(matches.capacity, (uint64_t)query->count_max);
    }
    matches.items = tx_scratch(tx, matches.capacity, sizeof(struct match));
    for (size_t i = 0; i < cell_count; i++) {
        search_range(tx, query, ranges[i], &matches);
    }
    if ((query->options & GEO_ORDERS) != 0 ||
        (query->options & (GEO_COUNT | GEO_ANY)) == GEO_COUNT) {
        merge_sort(tx, matches.items, matches.count, sizeof(struct match),
                   (query->options & GEO_DESCENDING) != 0 ? farthest_first : nearest_first);
    }
    size_t count = min_of(matches.count, (uint64_t)query->count_max);
    matches.is_ambiguous = count < matches.count && matches.count > STABLE_MATCHES_MAX &&
                           nearest_first(&matches.items[count - 1], &matches.items[count]) == 0;
    matches.count = count;
    return matches;
}

static void reply_match(struct call *call, const struct geo_query *query, const struct match *match)
{
    unsigned details = query->options & GEO_DETAILS;
    fiber_work(FIBER_ITEM_WORK + match->name.size);
    if (details != 0) {
        reply_array(call->reply, 1 + (size_t)__builtin_popcount(details));
    }
    reply_bulk(call->reply, match->name);
    if ((details & GEO_WITH_DISTANCE) != 0) {
        geo_reply_distance(call->reply, match->distance_m / query->area.unit_m);
    }
    if ((details & GEO_WITH_HASH) != 0) {
        reply_integer(call->reply, (int64_t)match->score);
    }
    if ((details & GEO_WITH_POINT) != 0) {
        geo_reply_point(call, geo_point_of(match->score));
    }
}

static struct members members_of(struct tx *tx, const struct geo_query *query,
                                 struct matches matches)
{
    struct members members = members_alloc(tx, matches.count);
    for (size_t i = 0; i < matches.count; i++) {
        const struct match *match = &matches.items[i];
        fiber_work(FIBER_ITEM_WORK);
        members.items[i] = (struct member){.name = match->name, .score = match->score};
        if ((query->options & GEO_STORE_DISTANCE) != 0) {
            members.items[i].score = match->distance_m / query->area.unit_m;
        }
    }
    return members;
}

static void search(struct call *call, enum geo_syntax syntax)
{
    struct geo_query query;
    if (!geo_query_parse(call, syntax, &query)) {
        return;
    }
    if ((call->command->flags & COMMAND_WRITE) != 0) {
        notify_if_missing(query.zset);
    }
    struct matches matches =
        query.zset->type != OBJECT_NONE ? find_matches(call->tx, &query) : (struct matches){0};
    if (matches.is_ambiguous && tx_is_replaying(call->tx)) {
        reply_error(call->reply, "ERR COUNT chose among equally distant members; import with "
                                 "--scan --replace to copy the source's choice");
        return;
    }
    if (query.destination != 0) {
        collection_store_at(call, query.destination, OBJECT_ZSET,
                            members_of(call->tx, &query, matches),
                            syntax == GEO_SEARCH ? "geosearchstore" : "georadiusstore");
        return;
    }
    reply_array(call->reply, matches.count);
    for (size_t i = 0; i < matches.count; i++) {
        reply_match(call, &query, &matches.items[i]);
    }
}

static void run_geosearch(struct call *call)
{
    search(call, GEO_SEARCH);
}

static void run_georadius(struct call *call)
{
    search(call, GEO_RADIUS);
}

static void run_georadiusbymember(struct call *call)
{
    search(call, GEO_RADIUS_BY_MEMBER);
}

const struct command geo_search_commands[] = {
    {"georadius", run_georadius, -6, COMMAND_WRITE, .keys = {1, 1, 1, 0},
     .find_keys = geo_radius_keys},
    {"georadius_ro", run_georadius, -6, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"georadiusbymember", run_georadiusbymember, -5, COMMAND_WRITE, .keys = {1, 1, 1, 0},
     .find_keys = geo_radius_keys},
    {"georadiusbymember_ro", run_georadiusbymember, -5, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"geosearch", run_geosearch, -7, COMMAND_READONLY, .keys = {1, 1, 1, 0},
     .difference = "In all searches, `COUNT` may order equally distant members differently."},
    {"geosearchstore", run_geosearch, -8, COMMAND_WRITE, .keys = {1, 2, 1, 0}},
    {0},
};
