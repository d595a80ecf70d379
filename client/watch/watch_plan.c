/* Chooses a watch's shards from the shard map: when it opens, after a loss, and for a new ordered
 * prefix. A watch stays in room->planned until nothing is left to choose. See watch_internal.h.
 * Thread: any, with room->mutex once the watch has started. */
#include "client/watch/watch_internal.h"

#include "proto/shard_hash.h"

enum { PLAN_DOUBLINGS_MAX = 4 };

/* ---- the set of parts ---- */

static size_t seek_part(const struct skv_watch *watch, uint32_t shard)
{
    size_t low = 0;
    size_t high = watch->parts.count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (watch->parts.items[middle]->shard < shard) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

struct watch_part *watch__find_part(const struct skv_watch *watch, uint32_t shard)
{
    size_t at = seek_part(watch, shard);
    return at < watch->parts.count && watch->parts.items[at]->shard == shard
               ? watch->parts.items[at]
               : NULL;
}

struct watch_part *watch__part_of(struct skv_watch *watch, uint32_t shard)
{
    struct watch_part *part = watch__find_part(watch, shard);
    if (part == NULL) {
        part = mem_alloc(sizeof(*part));
        *part = (struct watch_part){
            .watch = watch, .shard = shard, .replacements = watch->replacements};
        ARRAY_INSERT(&watch->parts, seek_part(watch, shard), part);
    }
    return part;
}

size_t watch__hash_part_count(const struct skv_watch *watch)
{
    return seek_part(watch, watch->hash_count);
}

bool watch__has_hashed_keys(const struct skv_watch *watch, const struct watch_spans *spans)
{
    return watch->what == WATCH_TAG || watch_spans_find(spans, buf_view(&watch->name)) == NULL;
}

void watch__add_hash_parts(struct skv_watch *watch)
{
    struct bytes name = buf_view(&watch->name);
    struct bytes hashed = shard_hash_tag(name); /* of a tag: itself */
    if (!watch__has_hashed_keys(watch, &watch->received)) {
        return;
    }
    if (watch->what != WATCH_PREFIX || hashed.size < name.size) {
        (void)watch__part_of(watch, shard_of_key(hashed, watch->hash_count));
        return;
    }
    for (uint32_t shard = 0; shard < watch->hash_count; shard++) {
        (void)watch__part_of(watch, shard);
    }
}

void watch__free_parts(struct skv_watch *watch)
{
    for (size_t i = 0; i < watch->parts.count; i++) {
        free(watch->parts.items[i]);
    }
    ARRAY_DEINIT(&watch->parts);
    watch_spans_clear(&watch->received);
    watch_spans_clear(&watch->delivered);
}

static void drop_unused_parts(struct skv_watch *watch, struct skv_watch **ready)
{
    bool has_hashed_keys = watch__has_hashed_keys(watch, &watch->received);
    size_t kept = 0;
    for (size_t i = 0; i < watch->parts.count; i++) {
        struct watch_part *part = watch->parts.items[i];
        bool is_range = watch__reads_spans(part);
        if (is_range ? !part->placed && watch->received.gap_count == 0 : !has_hashed_keys) {
            watch__part_stop(part, ready);
        }
        bool is_in_tokens = !is_range && watch__has_hashed_keys(watch, &watch->delivered);
        if (part->active || part->queued > 0 || is_in_tokens) {
            watch->parts.items[kept++] = part;
        } else {
            free(part);
        }
    }
    watch->parts.count = kept;
}

/* ---- ordered prefixes ---- */

static void add_gap(struct skv_watch *watch, struct key_interval keys, uint32_t kind)
{
    const struct watch_span gap = {.keys = keys, .shard = kind};
    watch_spans_set(&watch->received, gap);
    watch_spans_set(&watch->delivered, gap);
}

/* Before they are asked, so that the watch's first reservation includes them. */
static void add_range_parts(struct skv_watch *watch, const struct shard_map *map,
                            struct key_interval keys)
{
    uint32_t first = 0;
    uint32_t count = shard_map_overlap(map, keys, &first);
    for (uint32_t at = first; at < first + count; at++) {
        (void)watch__part_of(watch, map->order[at]);
    }
}

void watch__choose_shards(struct skv_watch *watch, const struct shard_map *map, bool is_lost)
{
    struct buf storage = {0};
    struct watch_scope scope = watch__scope(watch);
    for (uint32_t i = 0; i < map->prefix_count && !watch->is_journal; i++) {
        if (watch_scope_reaches_prefix(scope, &map->prefixes[i])) {
            struct key_interval keys =
                key_interval_intersect(watch_scope_keys(scope, &storage), map->prefixes[i].keys);
            add_gap(watch, keys, is_lost ? SPAN_LOST : SPAN_OPENING);
            add_range_parts(watch, map, keys);
            watch->prefixes.adopted = map->prefixes[i].version;
        }
    }
    buf_deinit(&storage);
    watch__add_hash_parts(watch);
    for (uint32_t shard = map->hash_count; shard < map->shard_count && watch->is_journal; shard++) {
        (void)watch__part_of(watch, shard);
    }
    for (size_t i = 0; i < watch->parts.count; i++) {
        struct watch_part *part = watch->parts.items[i];
        if (!watch__reads_spans(part) && !part->active) {
            part->placed = is_lost;
            part->after = is_lost ? WATCH_POSITION_LOST : 0;
            part->given = part->after;
            watch->unplaced += !is_lost;
        }
    }
}

void watch__note_prefixes(struct watch_part *part, const struct msg_watch_keys_response *message)
{
    struct skv_watch *watch = part->watch;
    struct prefix_notice *notice = &part->notice;
    uint64_t version = message->prefix_version;
    if (part->after >= notice->number) {
        notice->cleared = notice->version;
    }
    /* A part that always lags would never reach a number that every response raises. */
    if (version >= notice->version &&
        (notice->cleared == notice->version || part->after >= message->newest)) {
        notice->version = version;
        notice->number = message->newest;
    }
    if (version > watch->prefixes.announced && !watch->is_journal) {
        watch->prefixes.announced = version;
    }
    if (watch->prefixes.announced > watch->prefixes.adopted) {
        watch__plan_soon(watch);
    }
}

uint64_t watch__cleared_prefixes(const struct skv_watch *watch)
{
    uint64_t lowest = UINT64_MAX;
    for (size_t i = watch__hash_part_count(watch); i-- > 0;) {
        const struct watch_part *part = watch->parts.items[i];
        uint64_t cleared =
            part->after >= part->notice.number ? part->notice.version : part->notice.cleared;
        lowest = cleared < lowest ? cleared : lowest;
    }
    return lowest;
}

static void adopt_prefixes(struct skv_watch *watch, const struct shard_map *map,
                           struct skv_watch **ready)
{
    struct buf storage = {0};
    struct watch_scope scope = watch__scope(watch);
    uint64_t cleared = watch__cleared_prefixes(watch);
    for (uint32_t i = 0; i < map->prefix_count; i++) {
        const struct shard_range *prefix = &map->prefixes[i];
        if (!watch_scope_reaches_prefix(scope, prefix)) {
            continue;
        }
        const struct watch_span span = {
            .keys = key_interval_intersect(watch_scope_keys(scope, &storage), prefix->keys),
            .shard = prefix->first_shard};
        bool is_new = watch_spans_find(&watch->received, span.keys.start) == NULL;
        if (is_new && prefix->version > cleared) {
            break;
        }
        if (is_new && !watch->is_opening && shard_map_is_range(map, span.shard)) {
            watch__assign(watch, span, 0, ready);
        } else if (is_new) {
            add_gap(watch, span.keys, watch->is_opening ? SPAN_OPENING : SPAN_LOST);
        }
        watch->prefixes.adopted = prefix->version;
    }
    buf_deinit(&storage);
    watch__apply_updates(watch);
}

/* ---- planning ---- */

/* Asks the shards that have the gaps' keys for their positions. False: all are being asked already. */
static bool ask_for_gaps(struct skv_watch *watch, const struct shard_map *map,
                         struct skv_watch **ready)
{
    bool asked = false;
    for (size_t i = 0; i < watch->received.list.count; i++) {
        const struct watch_span *span = &watch->received.list.items[i];
        if (!watch_span_is_gap(span)) {
            continue;
        }
        uint32_t first = 0;
        uint32_t count = shard_map_overlap(map, span->keys, &first);
        asked = asked || count == 0;
        for (uint32_t at = first; at < first + count; at++) {
            struct watch_part *part = watch__part_of(watch, map->order[at]);
            if (part->held && watch->is_opening) { /* the application cannot release it yet */
                watch__part_stop(part, ready);
            }
            if (!part->active || part->begun) {
                watch__part_start(part);
                asked = true;
            }
        }
    }
    return asked;
}

static void start_parts(struct skv_watch *watch)
{
    for (size_t i = 0; i < watch->parts.count; i++) {
        struct watch_part *part = watch->parts.items[i];
        if (!part->active && (part->placed || !watch__reads_spans(part))) {
            watch__part_start(part);
        }
    }
}

/* Another cluster has taken the addresses of the known one, and has other prefixes and ranges. */
static void start_again(struct skv_watch *watch, const struct shard_map *map,
                        struct skv_watch **ready)
{
    watch->prefixes = (struct watch_prefixes){0};
    for (size_t i = watch__hash_part_count(watch); i-- > 0;) {
        const struct watch_part *part = watch->parts.items[i];
        if (part->replacements == watch->replacements &&
            part->notice.version > watch->prefixes.announced) {
            watch->prefixes.announced = part->notice.version;
        }
    }
    if (watch->received.list.count == 0) {
        return; /* the parts of hash shards report the loss themselves */
    }
    for (struct taken_change *entry = watch->first; entry != NULL; entry = entry->next) {
        if (entry->is_update) {
            entry->update.is_cancelled = true;
        }
    }
    for (size_t i = watch__hash_part_count(watch); i < watch->parts.count; i++) {
        watch__part_stop(watch->parts.items[i], ready);
        watch->parts.items[i]->placed = false;
    }
    watch_spans_clear(&watch->received);
    watch_spans_clear(&watch->delivered);
    watch__choose_shards(watch, map, true);
    start_parts(watch);
}

bool watch__lacks_shards(const struct skv_watch *watch)
{
    return watch->received.gap_count > 0 || watch->prefixes.adopted < watch->prefixes.announced;
}

void watch__check_opened(struct skv_watch *watch, struct skv_watch **ready)
{
    if (watch->is_opening && watch->unplaced == 0 && !watch__lacks_shards(watch)) {
        watch->is_opening = false;
        pthread_cond_signal(&watch->changed);
        if (watch->reports_opening) {
            watch__wake(watch, ready);
        }
    }
}

/* True: it has to be repeated. */
static bool plan(struct skv_watch *watch, struct skv_watch **ready)
{
    if (watch->is_journal) {
        return watch__resume_journal(watch);
    }
    struct skv_client *client = watch->room->client;
    pthread_mutex_lock(&client->mutex);
    const struct shard_map *map = shard_map_ref(router_map(client->router));
    uint64_t replacements = router_identity(client->router).replacements;
    pthread_mutex_unlock(&client->mutex);
    if (watch->replacements != replacements) {
        watch->replacements = replacements;
        start_again(watch, map, ready);
    }
    adopt_prefixes(watch, map, ready);
    bool needs_map = ask_for_gaps(watch, map, ready) || map->version < watch->prefixes.announced;
    shard_map_unref(map);
    if (needs_map) {
        pthread_mutex_lock(&client->mutex);
        router_want_map(client->router, watch->last_group);
        pthread_mutex_unlock(&client->mutex);
    }
    watch__note_stale_map(watch, needs_map, ready);
    drop_unused_parts(watch, ready);
    watch__check_opened(watch, ready);
    return watch__lacks_shards(watch) || needs_map;
}

static void plan_at(struct skv_watch *watch, uint64_t due_ns)
{
    if (watch->plan_ns == 0) {
        LIST_INSERT_HEAD(&watch->room->planned, watch, planned_link);
    }
    watch->plan_ns = due_ns > 0 ? due_ns : 1;
    watch__set_timer(watch->room, watch->plan_ns);
}

void watch__plan_soon(struct skv_watch *watch)
{
    if (watch->plan_ns == 0) {
        plan_at(watch, clock_now_ns(watch->room->client->clock));
    }
}

void watch__cancel_plan(struct skv_watch *watch)
{
    if (watch->plan_ns != 0) {
        LIST_REMOVE(watch, planned_link);
    }
    watch->plan_ns = 0;
    watch->plan_attempts = 0;
}

void watch__run_plans(struct watch_room *room, uint64_t now_ns, struct skv_watch **ready)
{
    struct skv_watch *next = NULL;
    for (struct skv_watch *watch = LIST_FIRST(&room->planned); watch != NULL; watch = next) {
        next = LIST_NEXT(watch, planned_link);
        if (watch->plan_ns > now_ns) {
            watch__set_timer(room, watch->plan_ns);
        } else if (!watch->denied && plan(watch, ready)) {
            plan_at(watch, now_ns + watch__backoff_ns(watch->plan_attempts));
            watch->plan_attempts += watch->plan_attempts < PLAN_DOUBLINGS_MAX;
        } else {
            watch__cancel_plan(watch);
        }
    }
}

void watch__start(struct skv_watch *watch, const struct shard_map *map)
{
    start_parts(watch);
    if (watch->received.gap_count > 0) {
        struct skv_watch *ready = NULL; /* stays empty before the first skv_watch_next */
        (void)ask_for_gaps(watch, map, &ready);
        plan_at(watch, clock_now_ns(watch->room->client->clock) + watch__backoff_ns(0));
    }
}
