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

bool class_rows_open(struct class_rows *rows, const struct class_source *source, uint32_t class)
{
    uint32_t shard_count = source->backup->manifest.shard_count;
    *rows = (struct class_rows){.intents = source->intents,
                                .count = (shard_count - class - 1) / source->classes + 1};
    rows->shards = mem_calloc(rows->count, sizeof(*rows->shards));
    heap_init(&rows->heap, is_before, NULL);
    for (uint32_t i = 0; i < rows->count; i++) {
        struct class_shard *shard = &rows->shards[i];
        bool open = past_rows_open(&shard->rows, source->past, source->catalog, source->backup,
                                   class + i * source->classes);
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
