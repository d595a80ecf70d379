/* See fill_rows.h. */
#include "proto/fill_rows.h"

#include "proto/limits.h"
#include "proto/shard_hash.h"

#include <assert.h>

static_assert(KEY_BYTES_MAX + VALUE_BYTES_MAX + FILL_ROW_OVERHEAD_BYTES <= FILL_BYTES_MAX,
              "the largest row fits");

void fill_rows_put(struct buf *rows, struct fill_row row)
{
    put_sized(rows, row.key);
    put_sized(rows, row.value);
}

bool fill_rows_next(struct reader *reader, struct fill_row *out)
{
    if (reader_left(reader) == 0) {
        return false;
    }
    out->key = get_sized(reader, KEY_BYTES_MAX);
    out->value = get_sized(reader, VALUE_BYTES_MAX);
    return !reader->failed;
}

/* NULL: nothing. */
static const char *wrong_with(const struct fill_rows *rows, struct bytes key,
                              const struct shard_map *map, struct bytes prefix)
{
    if (bytes_compare(key, rows->last_key) <= 0) {
        return "keys must be non-empty and in ascending order";
    }
    if (!bytes_has_prefix(key, prefix)) {
        return "all keys must begin with the prefix";
    }
    bool is_foreign =
        !shard_map_is_range(map, rows->shard) && shard_of_key(key, map->hash_count) != rows->shard;
    return is_foreign ? "all keys must belong to the shard" : NULL;
}

int fill_rows_check(struct fill_rows *rows, const struct shard_map *map, struct bytes prefix,
                    const char **why)
{
    struct reader reader = reader_of(rows->packed);
    struct fill_row row;
    size_t bytes = 0;
    *rows = (struct fill_rows){
        .packed = rows->packed, .shard = rows->shard, .prefix_count = map->prefix_count};
    while (fill_rows_next(&reader, &row)) {
        if ((*why = wrong_with(rows, row.key, map, prefix)) != NULL) {
            return ERR_INVALID;
        }
        if (map->prefix_count > 0 && shard_map_find(map, row.key) != rows->shard) {
            *why = "a key belongs to another shard because of an ordered prefix";
            return ERR_SHARD_RANGE;
        }
        rows->first_key = rows->count++ == 0 ? row.key : rows->first_key;
        rows->last_key = row.key;
        bytes += fill_row_bytes(row);
    }
    if (reader.failed) {
        *why = "each row must be a length-prefixed key of up to 4096 bytes and a length-prefixed "
               "value of up to 8 MiB";
        return ERR_PROTOCOL;
    }
    if (rows->count == 0 || bytes > FILL_BYTES_MAX) {
        *why = "the request must have at least one row and at most 10 MiB, counting 32 extra bytes "
               "per row";
        return rows->count == 0 ? ERR_INVALID : ERR_TOO_LARGE;
    }
    return 0;
}
