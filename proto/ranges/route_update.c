/* The encoding of a route update:
 *
 *     varint base number, base checksum, number; u64 instance ID; the sized map; groups; varint 0; places, to the end
 *
 *     group   varint ID, u64 instance ID, u8 departed, u8 count, sized addresses
 *     place   varint shard, owner, source
 *
 * A client receives the whole config only when it connects, or when the controllers no longer
 * have its last one. A group adds an update to a refusal, and sends one on request. */
#include "proto/ranges/route_update.h"

#include "proto/messages/wire.h"
#include "proto/row_sum.h"

#include <stdlib.h>
#include <string.h>

/* Of all that an update may omit. The order of replicas does not count. */
static uint64_t checksum(const struct config *config)
{
    struct buf all = {0};
    uint64_t sum = 0;
    shard_map_encode(config->map, 0, &all);
    for (uint32_t shard = 0; shard < config->shard_count; shard++) {
        put_varint(&all, config->owners[shard]);
        put_varint(&all, config->sources[shard]);
    }
    for (uint32_t i = 0; i < config->group_count; i++) {
        const struct config_group *group = &config->groups[i];
        put_u64(&all, group->foundation);
        put_u8(&all, group->departed);
        for (uint32_t k = 0; k < group->replica_count; k++) {
            sum += row_sum(bytes_of_string(group->replicas[k].address), group->id, BYTES_EMPTY);
        }
    }
    sum += row_sum(buf_view(&all), 0, BYTES_EMPTY);
    buf_deinit(&all);
    return sum;
}

static void put_head(struct buf *out, const struct config *config, uint64_t known_version)
{
    struct buf map = {0};
    shard_map_encode(config->map, known_version, &map);
    put_varint(out, config->number);
    put_u64(out, config->foundation);
    put_sized(out, buf_view(&map));
    buf_deinit(&map);
}

static void put_group(struct buf *out, const struct config_group *group)
{
    put_varint(out, group->id);
    put_u64(out, group->foundation);
    put_u8(out, group->departed);
    put_u8(out, (uint8_t)group->replica_count);
    for (uint32_t i = 0; i < group->replica_count; i++) {
        put_sized(out, bytes_of_string(group->replicas[i].address));
    }
}

static void put_place(struct buf *out, const struct config *config, uint32_t shard)
{
    put_varint(out, shard);
    put_varint(out, config->owners[shard]);
    put_varint(out, config->sources[shard]);
}

static void put_changed_groups(struct buf *out, const struct config *base,
                               const struct config *config)
{
    uint32_t at = 0;
    for (uint32_t i = 0; i <= config->group_count; i++) {
        const struct config_group *group = i < config->group_count ? &config->groups[i] : NULL;
        for (; at < base->group_count && (group == NULL || base->groups[at].id < group->id); at++) {
            put_group(out, &(struct config_group){.id = base->groups[at].id});
        }
        if (group == NULL) {
            break;
        }
        const struct config_group *former = config_find_group(base, group->id);
        at += former != NULL;
        if (former == NULL || former->foundation != group->foundation ||
            former->departed != group->departed || !config_same_replicas(former, group)) {
            put_group(out, group);
        }
    }
    put_varint(out, 0);
}

void route_update_encode(const struct config *base, const struct config *config, struct buf *out)
{
    put_varint(out, base->number);
    put_varint(out, base != config ? checksum(base) : 0);
    put_head(out, config, base->map->version);
    put_changed_groups(out, base, config);
    for (uint32_t shard = 0; shard < config->shard_count; shard++) {
        if (shard >= base->shard_count || base->owners[shard] != config->owners[shard] ||
            base->sources[shard] != config->sources[shard]) {
            put_place(out, config, shard);
        }
    }
}

static void mark_group(const struct config *config, uint64_t id, bool *is_needed)
{
    const struct config_group *group = config_find_group(config, id);
    if (group != NULL) {
        is_needed[group - config->groups] = true;
    }
}

void route_update_encode_partial(uint64_t known_version, const struct config *config,
                                 struct buf *out)
{
    const struct shard_map *map = config->map;
    bool is_needed[GROUPS_MAX] = {false};
    struct buf places = {0};
    for (uint32_t shard = map->hash_count; shard < map->shard_count; shard++) {
        if (map->ranges[shard - map->hash_count].version > known_version) {
            put_place(&places, config, shard);
            mark_group(config, config->owners[shard], is_needed);
            mark_group(config, config->sources[shard], is_needed);
        }
    }
    put_varint(out, 0);
    put_varint(out, 0);
    put_head(out, config, known_version);
    for (uint32_t i = 0; i < config->group_count; i++) {
        if (is_needed[i]) {
            put_group(out, &config->groups[i]);
        }
    }
    put_varint(out, 0);
    buf_append_bytes(out, buf_view(&places));
    buf_deinit(&places);
}

/* ---- decoding ---- */

static bool get_group(struct reader *reader, struct config_group *group)
{
    group->foundation = get_u64(reader);
    group->departed = get_u8(reader) != 0;
    group->replica_count = get_u8(reader);
    bool valid = group->replica_count <= GROUP_REPLICAS_MAX;
    for (uint32_t i = 0; i < group->replica_count && valid; i++) {
        struct bytes address = get_sized(reader, ADDRESS_BYTES_MAX);
        valid =
            address.size > 0 && wire_text_copy(address, WIRE_ADDRESS, group->replicas[i].address,
                                               ADDRESS_BYTES_MAX) == 0;
    }
    return valid;
}

int route_update_decode(struct bytes bytes, struct route_update *out)
{
    struct reader reader = reader_of(bytes);
    *out = (struct route_update){.base_number = get_varint(&reader)};
    out->base_checksum = get_varint(&reader);
    out->number = get_varint(&reader);
    out->instance_id = get_u64(&reader);
    out->map = get_sized(&reader, bytes.size);
    uint64_t last_id = 0;
    for (uint64_t id = get_varint(&reader); id != 0; id = get_varint(&reader)) {
        struct config_group group = {.id = id};
        if (id <= last_id || out->groups.count == (size_t)2 * GROUPS_MAX ||
            !get_group(&reader, &group)) {
            return ERR_PROTOCOL;
        }
        ARRAY_PUSH(&out->groups, group);
        last_id = id;
    }
    while (reader_left(&reader) > 0) {
        uint64_t shard = get_varint(&reader);
        struct shard_place place = {.shard = (uint32_t)shard, .owner = get_varint(&reader)};
        place.source = get_varint(&reader);
        if (shard >= SHARD_COUNT_MAX || out->places.count == SHARD_COUNT_MAX) {
            return ERR_PROTOCOL;
        }
        ARRAY_PUSH(&out->places, place);
    }
    return reader_done(&reader) && out->base_number <= out->number ? 0 : ERR_PROTOCOL;
}

void route_update_deinit(struct route_update *update)
{
    ARRAY_DEINIT(&update->groups);
    ARRAY_DEINIT(&update->places);
}

static void merge_groups(const struct route_update *update, const struct config *base,
                         struct config *config)
{
    config->groups =
        mem_alloc((base->group_count + update->groups.count + 1) * sizeof(*config->groups));
    uint32_t at = 0;
    for (size_t i = 0; i < update->groups.count; i++) {
        const struct config_group *group = &update->groups.items[i];
        for (; at < base->group_count && base->groups[at].id <= group->id; at++) {
            if (base->groups[at].id < group->id) {
                config_copy_group(&config->groups[config->group_count++], &base->groups[at]);
            }
        }
        if (group->replica_count > 0) {
            config_copy_group(&config->groups[config->group_count++], group);
        }
    }
    for (; at < base->group_count; at++) {
        config_copy_group(&config->groups[config->group_count++], &base->groups[at]);
    }
}

int route_update_apply(const struct route_update *update, const struct config *base,
                       struct config **out)
{
    if (update->base_number != base->number || update->instance_id != base->foundation) {
        return ERR_CONFIG_BEHIND;
    }
    const struct shard_map *map = NULL;
    bool valid = update->base_checksum == checksum(base) &&
                 shard_map_decode(base->map, update->map, &map) == 0 &&
                 map->shard_count >= base->shard_count && map->shard_count <= SHARD_COUNT_MAX;
    for (size_t i = 0; i < update->places.count && valid; i++) {
        valid = update->places.items[i].shard < map->shard_count;
    }
    if (valid) {
        struct config *config = config_create(update->number, map->hash_count);
        config->foundation = update->instance_id;
        config_set_map(config, map);
        memcpy(config->owners, base->owners, base->shard_count * sizeof(*base->owners));
        memcpy(config->sources, base->sources, base->shard_count * sizeof(*base->sources));
        for (size_t i = 0; i < update->places.count; i++) {
            const struct shard_place *place = &update->places.items[i];
            config->owners[place->shard] = place->owner;
            config->sources[place->shard] = place->source;
        }
        merge_groups(update, base, config);
        *out = config;
    }
    shard_map_unref(map);
    return valid ? 0 : ERR_PROTOCOL;
}
