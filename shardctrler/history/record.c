/* See record.h. A record is u8 kind, then
 *   FULL     the config, as config_encode writes it
 *   DELTA    varint count, count x { varint shard, varint owner }, then the active groups: a byte 1
 *            and, sized, a config without shards when they differ from those before, else a byte 0.
 *            The config is transition_make() of the one before
 *   MEMBERS  one group, as a config without shards: transition_make_members() of the one before
 *   JOBS     sized, one of the two above, then how its jobs differ from what that leaves: jobs_codec.h
 *   MAP      the sized changes of the shard map; sized, one of the three above, which applies to the
 *            previous config with that map; then { varint shard, varint source } for each source that
 *            differs from what that leaves */
#include "shardctrler/history/record.h"

#include "shardctrler/jobs_codec.h"
#include "shardctrler/transition.h"
#include <stdlib.h>
#include <string.h>

enum { RECORD_FULL = 1, RECORD_DELTA = 2, RECORD_MEMBERS = 3, RECORD_JOBS = 4, RECORD_MAP = 5 };

static void encode_full(const struct config *config, struct buf *out)
{
    put_u8(out, RECORD_FULL);
    config_encode(config, out);
}

static size_t active_groups(const struct config *config, struct config_group *out)
{
    size_t count = 0;
    for (uint32_t i = 0; i < config->group_count; i++) {
        if (!config->groups[i].departed) {
            config_copy_group(&out[count++], &config->groups[i]);
        }
    }
    return count;
}

/* Groups alone, in the form of a config with one shard that nobody owns. */
static void encode_bare(uint64_t number, struct config_group *groups, size_t group_count,
                        struct buf *out)
{
    struct config *bare = config_create(number, 1);
    bare->groups = groups;
    bare->group_count = (uint32_t)group_count;
    config_encode(bare, out);
    bare->groups = NULL;
    config_free(bare);
}

static bool same_group(const struct config_group *a, const struct config_group *b)
{
    if (a->id != b->id || a->departed != b->departed || a->members_index != b->members_index ||
        a->foundation != b->foundation || a->leaving != b->leaving || a->level != b->level ||
        a->copy_from_bytes_per_s != b->copy_from_bytes_per_s ||
        a->copy_to_bytes_per_s != b->copy_to_bytes_per_s || a->replica_count != b->replica_count) {
        return false;
    }
    for (uint32_t i = 0; i < a->replica_count; i++) {
        if (a->replicas[i].id != b->replicas[i].id ||
            strcmp(a->replicas[i].address, b->replicas[i].address) != 0) {
            return false;
        }
    }
    return true;
}

/* NULL behind the last one. */
static const struct config_group *next_active(const struct config *config, uint32_t *at)
{
    while (*at < config->group_count && config->groups[*at].departed) {
        (*at)++;
    }
    return *at < config->group_count ? &config->groups[(*at)++] : NULL;
}

static bool same_active_groups(const struct config *a, const struct config *b)
{
    uint32_t at_a = 0;
    uint32_t at_b = 0;
    const struct config_group *x;
    const struct config_group *y;
    do {
        x = next_active(a, &at_a);
        y = next_active(b, &at_b);
    } while (x != NULL && y != NULL && same_group(x, y));
    return x == NULL && y == NULL;
}

/* `groups`: the active ones of `config`. */
static void encode_delta(const struct config *before, const struct config *config,
                         struct config_group *groups, size_t group_count, struct buf *out)
{
    put_u8(out, RECORD_DELTA);
    uint32_t changed = 0;
    for (uint32_t shard = 0; shard < config->shard_count; shard++) {
        changed += before->owners[shard] != config->owners[shard];
    }
    put_varint(out, changed);
    for (uint32_t shard = 0; shard < config->shard_count; shard++) {
        if (before->owners[shard] != config->owners[shard]) {
            put_varint(out, shard);
            put_varint(out, config->owners[shard]);
        }
    }
    if (same_active_groups(before, config)) {
        put_u8(out, 0);
        return;
    }
    put_u8(out, 1);
    struct buf bare;
    buf_init(&bare);
    encode_bare(config->number, groups, group_count, &bare);
    put_sized(out, buf_view(&bare));
    buf_deinit(&bare);
}

/* The one group by which the two differ: with other replicas, or listed as one that has left, which
 * it was not before. NULL when they differ by more, or by none. */
static struct config_group *changed_group(const struct config *before, const struct config *config)
{
    size_t tables_bytes = config->shard_count * sizeof(*config->owners);
    uint32_t added = config->group_count - before->group_count; /* or many: fewer are listed */
    if (added > 1 || memcmp(before->owners, config->owners, tables_bytes) != 0 ||
        memcmp(before->sources, config->sources, tables_bytes) != 0) {
        return NULL;
    }
    uint32_t at = 0;
    while (at < before->group_count && same_group(&before->groups[at], &config->groups[at])) {
        at++;
    }
    if (at == config->group_count) {
        return NULL;
    }
    struct config_group *changed = &config->groups[at];
    bool fits = added == 1 ? changed->departed
                           : before->groups[at].id == changed->id &&
                                 before->groups[at].departed == changed->departed;
    for (uint32_t i = at + 1; fits && i < config->group_count; i++) {
        fits = same_group(&before->groups[i - added], &config->groups[i]);
    }
    return fits ? changed : NULL;
}

/* Every shard belongs to one of these groups (ascending) or to nobody. */
static bool owners_known(const uint64_t *owners, uint32_t shard_count, struct config_group *groups,
                         size_t group_count)
{
    const struct config listed = {.groups = groups, .group_count = (uint32_t)group_count};
    for (uint32_t shard = 0; shard < shard_count; shard++) {
        bool checked = shard > 0 && owners[shard] == owners[shard - 1];
        if (!checked && owners[shard] != 0 && config_find_group(&listed, owners[shard]) == NULL) {
            return false;
        }
    }
    return true;
}

/* gives *out = the config after `before` with these owners and groups (ascending). */
static int follow(const struct config *before, const uint64_t *owners, struct config_group *groups,
                  size_t group_count, struct config **out)
{
    if (!owners_known(owners, before->shard_count, groups, group_count)) {
        return ERR_CORRUPT;
    }
    *out = transition_make(before, owners, groups, group_count);
    return 0;
}

/* gives *left = what the record makes of `before`, which is `config` but for its jobs. */
static int encode_tables(const struct config *before, const struct config *config, struct buf *out,
                         struct config **left)
{
    struct config_group *changed = changed_group(before, config);
    if (changed != NULL) {
        put_u8(out, RECORD_MEMBERS);
        encode_bare(config->number, changed, 1, out);
        *left = transition_make_members(before, changed);
        return 0;
    }
    struct config_group *groups = mem_alloc(((size_t)config->group_count + 1) * sizeof(*groups));
    size_t group_count = active_groups(config, groups);
    encode_delta(before, config, groups, group_count, out);
    int error = follow(before, config->owners, groups, group_count, left);
    free(groups);
    return error;
}

static void encode_difference(const struct config *before, const struct config *config,
                              struct buf *out)
{
    struct buf tables;
    struct buf jobs;
    struct config *left = NULL;
    buf_init(&tables);
    buf_init(&jobs);
    if (encode_tables(before, config, &tables, &left) != 0) {
        encode_full(config, out); /* it does not follow from the one before */
    } else if (jobs_encode_difference(left, config, &jobs)) {
        put_u8(out, RECORD_JOBS);
        put_sized(out, buf_view(&tables));
        buf_append_bytes(out, buf_view(&jobs));
    } else {
        buf_append_bytes(out, buf_view(&tables));
    }
    config_free(left);
    buf_deinit(&jobs);
    buf_deinit(&tables);
}

/* Appends nothing if the config does not follow from `before`. */
static void encode_map(const struct config *before, const struct config *config, struct buf *out)
{
    struct config *grown = config_clone(before);
    struct config *left = NULL;
    struct buf map = {0};
    struct buf rest = {0};
    config_set_map(grown, config->map);
    shard_map_encode(config->map, before->map->version, &map);
    encode_difference(grown, config, &rest);
    if (history_record_decode(buf_view(&rest), grown, &left) == 0) {
        put_u8(out, RECORD_MAP);
        put_sized(out, buf_view(&map));
        put_sized(out, buf_view(&rest));
        for (uint32_t shard = 0; shard < config->shard_count; shard++) {
            if (left->sources[shard] != config->sources[shard]) {
                put_varint(out, shard);
                put_varint(out, config->sources[shard]);
            }
        }
    }
    buf_deinit(&rest);
    buf_deinit(&map);
    config_free(left);
    config_free(grown);
}

static bool decode_sources(struct reader *reader, struct config *config)
{
    while (reader_left(reader) > 0) {
        uint64_t shard = get_varint(reader);
        uint64_t source = get_varint(reader);
        if (reader->failed || shard >= config->shard_count ||
            (source != 0 && config_find_group(config, source) == NULL)) {
            return false;
        }
        config->sources[shard] = source;
    }
    return true;
}

static int decode_members(struct bytes bytes, const struct config *before, struct config **out)
{
    struct config *bare = NULL;
    if (config_decode(bytes, &bare) != 0) {
        return ERR_CORRUPT;
    }
    bool fits =
        bare->group_count == 1 && (config_find_group(before, bare->groups[0].id) != NULL ||
                                   (bare->groups[0].departed && before->group_count < GROUPS_MAX));
    if (fits) {
        *out = transition_make_members(before, &bare->groups[0]);
    }
    config_free(bare);
    return fits ? 0 : ERR_CORRUPT;
}

static int decode_tables(struct bytes record, const struct config *before, struct config **out)
{
    struct reader reader = reader_of(record);
    uint8_t kind = get_u8(&reader);
    if (kind == RECORD_FULL) {
        return config_decode(get_bytes(&reader, reader_left(&reader)), out) == 0 ? 0 : ERR_CORRUPT;
    }
    if (before == NULL) {
        return ERR_CORRUPT;
    }
    if (kind == RECORD_MEMBERS) {
        return decode_members(get_bytes(&reader, reader_left(&reader)), before, out);
    }
    if (kind != RECORD_DELTA) {
        return ERR_CORRUPT;
    }
    uint64_t *owners = mem_dup(before->owners, before->shard_count * sizeof(*owners));
    uint64_t changed = get_varint(&reader);
    for (uint64_t i = 0; i < changed && !reader.failed; i++) {
        uint64_t shard = get_varint(&reader);
        uint64_t owner = get_varint(&reader);
        if (shard >= before->shard_count) {
            reader.failed = true;
        } else {
            owners[shard] = owner;
        }
    }
    struct config *bare = NULL;
    if (get_u8(&reader) == 1) {
        struct bytes groups = get_sized(&reader, RECORD_BYTES_MAX);
        if (!reader.failed && config_decode(groups, &bare) != 0) {
            reader.failed = true;
        }
    }
    int error = reader_done(&reader) ? 0 : ERR_CORRUPT;
    if (error == 0) {
        const struct config *from = bare != NULL ? bare : before;
        struct config_group *groups = mem_alloc(((size_t)from->group_count + 1) * sizeof(*groups));
        size_t group_count = active_groups(from, groups);
        error = follow(before, owners, groups, group_count, out);
        free(groups);
    }
    if (bare != NULL) {
        config_free(bare);
    }
    free(owners);
    return error;
}

static int decode_jobs(struct bytes bytes, const struct config *before, struct config **out)
{
    struct reader reader = reader_of(bytes);
    struct config *config = NULL;
    struct bytes tables = get_sized(&reader, RECORD_BYTES_MAX);
    if (reader.failed || tables.size == 0 || tables.data[0] >= RECORD_JOBS ||
        decode_tables(tables, before, &config) != 0) {
        return ERR_CORRUPT;
    }
    if (jobs_decode_difference(&reader, config) != 0 || !reader_done(&reader)) {
        config_free(config);
        return ERR_CORRUPT;
    }
    *out = config;
    return 0;
}

static int decode_without_map(struct bytes record, const struct config *before, struct config **out)
{
    if (before != NULL && record.size > 0 && record.data[0] == RECORD_JOBS) {
        return decode_jobs(bytes_of(record.data + 1, record.size - 1), before, out);
    }
    return decode_tables(record, before, out);
}

static int decode_map(struct bytes bytes, const struct config *before, struct config **out)
{
    struct reader reader = reader_of(bytes);
    struct bytes changes = get_sized(&reader, RECORD_BYTES_MAX);
    struct bytes rest = get_sized(&reader, RECORD_BYTES_MAX);
    const struct shard_map *map = NULL;
    if (reader.failed || rest.size == 0 || rest.data[0] == RECORD_MAP ||
        shard_map_decode(before->map, changes, &map) != 0 ||
        map->shard_count < before->shard_count || map->shard_count > SHARD_COUNT_MAX) {
        shard_map_unref(map);
        return ERR_CORRUPT;
    }
    struct config *grown = config_clone(before);
    struct config *config = NULL;
    config_set_map(grown, map);
    shard_map_unref(map);
    bool is_valid =
        decode_without_map(rest, grown, &config) == 0 && decode_sources(&reader, config);
    config_free(grown);
    if (!is_valid) {
        config_free(config);
        return ERR_CORRUPT;
    }
    *out = config;
    return 0;
}

int history_record_decode(struct bytes record, const struct config *before, struct config **out)
{
    if (before != NULL && record.size > 0 && record.data[0] == RECORD_MAP) {
        return decode_map(bytes_of(record.data + 1, record.size - 1), before, out);
    }
    return decode_without_map(record, before, out);
}

static bool same_config(const struct config *a, const struct config *b)
{
    struct buf x, y;
    buf_init(&x);
    buf_init(&y);
    config_encode(a, &x);
    config_encode(b, &y);
    bool same = bytes_equal(buf_view(&x), buf_view(&y));
    buf_deinit(&x);
    buf_deinit(&y);
    return same;
}

void history_record_encode(const struct config *before, const struct config *config, bool verifies,
                           struct buf *out)
{
    if (before == NULL) {
        encode_full(config, out);
        return;
    }
    if (config->map->version != before->map->version ||
        config->shard_count != before->shard_count) {
        encode_map(before, config, out);
    } else {
        encode_difference(before, config, out);
    }
    struct config *again = NULL;
    if (verifies && (history_record_decode(buf_view(out), before, &again) != 0 ||
                     !same_config(again, config))) {
        buf_clear(out);
        encode_full(config, out);
    }
    config_free(again);
}

void history_record_encode_repeat(struct buf *out)
{
    put_u8(out, RECORD_DELTA);
    put_varint(out, 0); /* no shard changes its owner */
    put_u8(out, 0);     /* the groups stay */
}
