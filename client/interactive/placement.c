/* Divides the keys and ranges that a transaction wants to reserve among the shards of its map. */
#include "client/interactive/internal.h"

#include "base/min_max.h"
#include "client/batching.h"
#include "client/transaction/txn_keys.h"
#include "proto/shard_hash.h"

#include <stdio.h>

enum { SUFFIX_BYTES_MAX = 8, SUFFIXES_MAX = 4 * 1024 * 1024 };

void tx__want_key(struct skv_tx *tx, struct tx_key *key, enum span_mode mode)
{
    if (mode > key->wanted) {
        key->wanted = mode;
        ARRAY_PUSH(&tx->reservation.unplaced,
                   (struct wanted_span){span_of_key(key->name, mode), NULL});
    }
}

void tx__want_range(struct skv_tx *tx, struct tx_range *range, enum span_mode mode)
{
    if (mode > range->wanted) {
        const struct lock_span span = {.mode = mode,
                                       .start = buf_view(&range->bounds.from),
                                       .end = buf_view(&range->bounds.before)};
        range->wanted = mode;
        ARRAY_PUSH(&tx->reservation.unplaced, (struct wanted_span){span, &range->bounds});
    }
}

/* ---- shards ---- */

static bool has_rank(const void *item, const void *rank)
{
    return ((const struct reserved_shard *)item)->rank == *(const uint32_t *)rank;
}

struct reserved_shard *tx__reserved_shard(const struct skv_tx *tx, uint32_t rank)
{
    return hash_table_find(&tx->reservation.shards, rank, has_rank, &rank);
}

/* Finds or adds the shard of `key`. */
static struct reserved_shard *shard_at(struct skv_tx *tx, struct bytes key)
{
    uint32_t rank = txn_rank(tx->map, key);
    struct reserved_shard *shard = tx__reserved_shard(tx, rank);
    if (shard == NULL) {
        shard = mem_calloc(1, sizeof(*shard));
        shard->rank = rank;
        buf_append_bytes(&shard->key, key);
        hash_table_add(&tx->reservation.shards, rank, shard);
        tx->reservation.hash_count += rank < tx->map->hash_count;
    }
    return shard;
}

/* Adds one hash shard, or all if `only` is NULL. Their keys are made from the range's start, so the same
 * permission covers them. If the start has a {tag} that the range leaves, the permission ends before it.
 * False: all such keys are ordered. */
static bool add_hash_shards(struct skv_tx *tx, struct bytes start, const uint32_t *only)
{
    struct buf key = {0};
    buf_append_bytes(&key, start);
    struct bytes tag = shard_hash_tag(start);
    size_t stem_size =
        tag.size < start.size ? (size_t)(tag.data - start.data) + tag.size : start.size;
    bool has_all = false;
    for (unsigned suffix = 0; suffix < SUFFIXES_MAX && !has_all; suffix++) {
        uint32_t shard = key.size > 0 ? shard_map_find(tx->map, buf_view(&key)) : UINT32_MAX;
        if (only != NULL ? shard == *only : shard < tx->map->hash_count) {
            (void)shard_at(tx, buf_view(&key));
        }
        has_all = only != NULL ? tx__reserved_shard(tx, *only) != NULL
                               : tx->reservation.hash_count == tx->map->hash_count;
        key.size = min_of(stem_size, SKV_KEY_BYTES_MAX - SUFFIX_BYTES_MAX);
        if (tx->map->prefix_count > 0) { /* every digit may continue an ordered prefix */
            put_u8(&key, (uint8_t)suffix);
        }
        buf_printf(&key, "%x", suffix);
    }
    buf_deinit(&key);
    return has_all;
}

/* ---- spans ---- */

static void add_span(struct reserved_shard *shard, struct lock_span span)
{
    ARRAY_PUSH(&shard->spans, span);
    if (shard->spans.count > RESERVATION_SPANS_MAX) {
        shard->spans.count = spans_coarsen(shard->spans.items, shard->spans.count);
    }
    shard->is_current = false;
}

/* Gives each range shard its part. Returns the span's keys from the first hashed one on. */
static struct key_interval place_ordered(struct skv_tx *tx, struct lock_span span)
{
    const struct key_interval keys = {span.start, span.end};
    struct key_interval rest = keys;
    uint32_t first = 0;
    uint32_t count = shard_map_overlap(tx->map, keys, &first);
    for (uint32_t at = first; at < first + count; at++) {
        struct key_interval part =
            key_interval_intersect(keys, shard_map_keys(tx->map, tx->map->order[at]));
        add_span(shard_at(tx, part.start),
                 (struct lock_span){.mode = span.mode, .start = part.start, .end = part.end});
        if (bytes_equal(part.start, rest.start)) {
            rest =
                part.end.size > 0 ? (struct key_interval){part.end, keys.end} : KEY_INTERVAL_NONE;
        }
    }
    tx->reservation.spans_ranges |= count > 1;
    return rest;
}

static bool place_range(struct skv_tx *tx, const struct wanted_span *wanted)
{
    struct key_interval hashed = place_ordered(tx, wanted->span);
    if (key_interval_is_empty(hashed)) {
        return true;
    }
    uint32_t only = 0;
    bool is_one = scan_range_one_shard(wanted->bounds, tx->map->hash_count, &only);
    if (!add_hash_shards(tx, hashed.start, is_one ? &only : NULL)) {
        return false;
    }
    for (uint32_t shard = only; shard < (is_one ? only + 1 : tx->map->hash_count); shard++) {
        add_span(tx__reserved_shard(tx, shard), wanted->span);
    }
    return true;
}

static bool place_unplaced(struct skv_tx *tx)
{
    struct tx_reservation *reservation = &tx->reservation;
    for (size_t i = 0; i < reservation->unplaced.count; i++) {
        const struct wanted_span *wanted = &reservation->unplaced.items[i];
        if (wanted->bounds == NULL) {
            add_span(shard_at(tx, wanted->span.start), wanted->span);
        } else if (!place_range(tx, wanted)) {
            return false;
        }
    }
    ARRAY_DEINIT(&reservation->unplaced);
    return true;
}

int tx__place_spans(struct skv_tx *tx)
{
    if (place_unplaced(tx) && (!tx__follow_map(tx) || place_unplaced(tx))) {
        return SKV_OK;
    }
    (void)snprintf(tx->why, sizeof(tx->why),
                   "the scan spans too many ordered prefixes; scan each of them separately");
    return SKV_INVALID;
}

size_t tx__shard_count(const struct skv_tx *tx, const struct scan_range *bounds)
{
    const struct key_interval keys = {buf_view(&bounds->from), buf_view(&bounds->before)};
    uint32_t first = 0;
    size_t count = shard_map_overlap(tx->map, keys, &first);
    if (shard_map_prefix(tx->map, keys) == NULL) {
        count += bounds->hashed.size > 0 ? 1 : tx->map->hash_count;
    }
    return count;
}

/* ---- another map ---- */

static bool fits_map(const struct skv_tx *tx, const struct shard_map *map)
{
    bool fits = map->prefix_count == tx->map->prefix_count;
    for (size_t i = 0; i < hash_table_count(&tx->reservation.shards) && fits; i++) {
        const struct reserved_shard *shard = hash_table_at(&tx->reservation.shards, i);
        fits = key_interval_equal(shard_map_keys(tx->map, txn_shard_of_rank(tx->map, shard->rank)),
                                  shard_map_keys(map, shard_map_find(map, buf_view(&shard->key))));
    }
    return fits;
}

bool tx__follow_map(struct skv_tx *tx)
{
    const struct shard_map *map = client_shard_map(tx->client);
    if (map == tx->map || fits_map(tx, map)) {
        shard_map_unref(map);
        return false;
    }
    tx__free_reservation(tx);
    shard_map_unref(tx->map);
    tx->map = map;
    for (size_t i = 0; i < hash_table_count(&tx->keys); i++) {
        struct tx_key *key = hash_table_at(&tx->keys, i);
        enum span_mode mode = key->wanted;
        key->wanted = SPAN_NONE;
        tx__want_key(tx, key, mode);
    }
    for (size_t i = 0; i < tx->ranges.count; i++) {
        struct tx_range *range = tx->ranges.items[i];
        enum span_mode mode = range->wanted;
        range->wanted = SPAN_NONE;
        tx__want_range(tx, range, mode);
    }
    return true;
}
