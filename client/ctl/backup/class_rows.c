/* See class_rows.h. */
#include "client/ctl/backup/class_rows.h"

#include <stdlib.h>

struct class_shard {
    struct past_rows rows;
    struct shard_row row;
};

static bool is_before(const struct class_rows *rows, size_t a, size_t b)
{
    return a < rows->heap_count &&
           bytes_compare(rows->heap[a]->row.key, rows->heap[b]->row.key) < 0;
}

static void sink(struct class_rows *rows, size_t at)
{
    for (;;) {
        size_t lowest = is_before(rows, 2 * at + 1, at) ? 2 * at + 1 : at;
        lowest = is_before(rows, 2 * at + 2, lowest) ? 2 * at + 2 : lowest;
        if (lowest == at) {
            return;
        }
        struct class_shard *shard = rows->heap[at];
        rows->heap[at] = rows->heap[lowest];
        rows->heap[lowest] = shard;
        at = lowest;
    }
}

bool class_rows_open(struct class_rows *rows, const struct class_source *source, uint32_t class)
{
    *rows = (struct class_rows){.count = source->backup->manifest.shard_count / source->classes};
    rows->shards = mem_calloc(rows->count, sizeof(*rows->shards));
    rows->heap = mem_calloc(rows->count, sizeof(struct class_shard *));
    for (uint32_t i = 0; i < rows->count; i++) {
        struct class_shard *shard = &rows->shards[i];
        bool open = past_rows_open(&shard->rows, source->past, source->catalog, source->backup,
                                   class + i * source->classes);
        enum shard_step step = open ? past_rows_next(&shard->rows, &shard->row) : SHARD_FILE_BROKEN;
        if (step == SHARD_FILE_BROKEN) {
            rows->why = shard->rows.why;
            return false;
        }
        if (step == SHARD_FILE_ROW) {
            rows->heap[rows->heap_count++] = shard;
        }
    }
    for (size_t i = rows->heap_count / 2; i > 0; i--) {
        sink(rows, i - 1);
    }
    return true;
}

enum shard_step class_rows_next(struct class_rows *rows, struct shard_row *row)
{
    if (rows->given) {
        struct class_shard *first = rows->heap[0];
        enum shard_step step = past_rows_next(&first->rows, &first->row);
        if (step == SHARD_FILE_BROKEN) {
            rows->why = first->rows.why;
            return step;
        }
        if (step == SHARD_FILE_END) {
            rows->heap[0] = rows->heap[--rows->heap_count];
        }
        sink(rows, 0);
    }
    rows->given = rows->heap_count > 0;
    if (rows->given) {
        *row = rows->heap[0]->row;
    }
    return rows->given ? SHARD_FILE_ROW : SHARD_FILE_END;
}

void class_rows_close(struct class_rows *rows)
{
    for (size_t i = 0; i < rows->count; i++) {
        past_rows_close(&rows->shards[i].rows);
    }
    free(rows->shards);
    free(rows->heap);
    *rows = (struct class_rows){0};
}
