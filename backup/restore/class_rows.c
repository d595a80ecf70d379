/* See class_rows.h. */
#include "backup/restore/class_rows.h"

#include <stdlib.h>

struct class_shard {
    struct past_rows rows;
    struct shard_row row;
};

static bool is_before(const void *left, const void *right)
{
    const struct class_shard *a = left, *b = right;
    return bytes_compare(a->row.key, b->row.key) < 0;
}

static enum shard_step advance(struct class_rows *rows, struct class_shard *shard)
{
    enum shard_step step;
    enum intents_result result = INTENTS_SKIP;
    do {
        step = past_rows_next(&shard->rows, &shard->row);
    } while (step == SHARD_FILE_ROW &&
             (result = intents_resolve(rows->intents, &shard->row)) == INTENTS_SKIP);
    rows->why = result == INTENTS_FAILED ? rows->intents->why : shard->rows.why;
    return result == INTENTS_FAILED ? SHARD_FILE_BROKEN : step;
}

uint32_t class_count(const struct class_source *source)
{
    const struct shard_map *map = source->backup->manifest.map;
    return source->classes + (map != NULL ? map->order_count : 0);
}

static uint32_t first_shard(const struct class_source *source, uint32_t class)
{
    return class < source->classes ? class
                                   : source->backup->manifest.map->order[class - source->classes];
}

struct key_interval class_keys(const struct class_source *source, uint32_t class)
{
    return manifest_keys(&source->backup->manifest, first_shard(source, class));
}

bool class_has(const struct class_source *source, uint32_t class, struct bytes key)
{
    const struct manifest *manifest = &source->backup->manifest;
    uint32_t shard = manifest_shard_of(manifest, key);
    return shard < manifest_hash_count(manifest) ? shard % source->classes == class
                                                 : shard == first_shard(source, class);
}

bool class_rows_open(struct class_rows *rows, const struct class_source *source, uint32_t class)
{
    uint32_t hash_count = manifest_hash_count(&source->backup->manifest);
    uint32_t count = class < source->classes ? (hash_count - class - 1) / source->classes + 1 : 1;
    *rows = (struct class_rows){.intents = source->intents, .count = count};
    rows->shards = mem_calloc(rows->count, sizeof(*rows->shards));
    heap_init(&rows->heap, is_before, NULL);
    for (uint32_t i = 0; i < rows->count; i++) {
        struct class_shard *shard = &rows->shards[i];
        bool open = past_rows_open(&shard->rows, source->past, source->catalog, source->backup,
                                   first_shard(source, class) + i * source->classes);
        rows->why = shard->rows.why;
        enum shard_step step = open ? advance(rows, shard) : SHARD_FILE_BROKEN;
        if (step == SHARD_FILE_BROKEN) {
            return false;
        }
        if (step == SHARD_FILE_ROW) {
            heap_push(&rows->heap, shard);
        }
    }
    return true;
}

enum shard_step class_rows_next(struct class_rows *rows, struct shard_row *row)
{
    if (rows->given) {
        enum shard_step step = advance(rows, heap_first(&rows->heap));
        if (step == SHARD_FILE_BROKEN) {
            return step;
        }
        if (step == SHARD_FILE_END) {
            heap_remove(&rows->heap, HEAP_FIRST);
        } else {
            heap_update(&rows->heap, HEAP_FIRST);
        }
    }
    const struct class_shard *lowest = heap_first(&rows->heap);
    rows->given = lowest != NULL;
    if (rows->given) {
        *row = lowest->row;
    }
    return rows->given ? SHARD_FILE_ROW : SHARD_FILE_END;
}

void class_rows_close(struct class_rows *rows)
{
    for (size_t i = 0; i < rows->count; i++) {
        past_rows_close(&rows->shards[i].rows);
    }
    free(rows->shards);
    heap_deinit(&rows->heap);
    *rows = (struct class_rows){0};
}
