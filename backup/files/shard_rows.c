/* See shard_rows.h. */
#include "backup/files/shard_rows.h"

#include "base/min_max.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

static bool broken(struct shard_rows *rows, const struct shard_layer *layer)
{
    char name[BACKUP_NAME_BYTES_MAX];
    char path[BACKUP_PATH_BYTES_MAX];
    shard_file_name(layer->reader.id.shard, name);
    place_name(layer->entry->folder, name, path);
    (void)snprintf(rows->why, sizeof(rows->why), "%s: %s", path, layer->reader.why);
    return false;
}

static bool charge_buffers(struct shard_rows *rows, struct shard_layer *layer)
{
    const struct place_source *source = layer->reader.source;
    uint64_t bytes =
        layer->reader.body.size + min_of(source->size, source->place->read_ahead_bytes);
    uint64_t more = bytes - min_of(bytes, layer->peak_bytes);
    if (more > rows->free_bytes) {
        (void)snprintf(rows->why, sizeof(rows->why),
                       "merging its %zu earlier backups would exceed the memory budget",
                       rows->count);
        return false;
    }
    layer->peak_bytes += more;
    rows->free_bytes -= more;
    return true;
}

/* The layer's next row, if it has one. */
static bool step(struct shard_rows *rows, struct shard_layer *layer)
{
    enum shard_step next = shard_reader_next(&layer->reader, &layer->row);
    layer->has_row = next == SHARD_FILE_ROW;
    layer->used = false;
    if (layer->has_row) {
        return charge_buffers(rows, layer);
    }
    return next != SHARD_FILE_BROKEN || broken(rows, layer);
}

bool shard_rows_open(struct shard_rows *rows, const struct catalog *catalog,
                     const struct catalog_entry *entry, uint32_t shard)
{
    const struct catalog_entry *chain[BACKUP_CHAIN_MAX];
    *rows = (struct shard_rows){.wanted = entry->manifest.shards[shard].sums};
    rows->free_bytes = catalog->merge_bytes_max != 0 ? catalog->merge_bytes_max : UINT64_MAX;
    size_t count = catalog_chain(catalog, entry, shard, chain, rows->why, sizeof(rows->why));
    rows->layers = mem_calloc(count + 1, sizeof(*rows->layers));
    for (size_t i = 0; i < count; i++) {
        struct shard_layer *layer = &rows->layers[rows->count++];
        const struct manifest *manifest = &chain[i]->manifest;
        layer->entry = chain[i];
        if (!shard_reader_open(
                &layer->reader, catalog->place, chain[i]->folder,
                (struct shard_file_id){manifest->id, shard, manifest->shards[shard].changes})) {
            return broken(rows, layer);
        }
        layer->used = true;
    }
    return count > 0;
}

/* The first key of all layers; of those that have it the newest. NULL: there is none. */
static struct shard_layer *first_of(struct shard_rows *rows)
{
    struct shard_layer *first = NULL;
    for (size_t i = 0; i < rows->count; i++) {
        struct shard_layer *layer = &rows->layers[i];
        if (!layer->has_row) {
            continue;
        }
        int order = first != NULL ? bytes_compare(layer->row.key, first->row.key) : -1;
        if (order < 0) {
            for (size_t j = 0; j < i; j++) {
                rows->layers[j].used = false; /* those are behind it */
            }
            first = layer;
        }
        layer->used = order <= 0;
    }
    return first;
}

enum shard_step shard_rows_next(struct shard_rows *rows, struct shard_row *row)
{
    const struct shard_layer *first;
    do {
        for (size_t i = 0; i < rows->count; i++) {
            if (rows->layers[i].used && !step(rows, &rows->layers[i])) {
                return SHARD_FILE_BROKEN;
            }
        }
        first = first_of(rows);
    } while (first != NULL && first->row.version == 0); /* gone since an older one had it */
    if (first != NULL) {
        *row = first->row;
        rows->last = first->reader.last;
        backup_sums_add(&rows->sums, &rows->last);
        return SHARD_FILE_ROW;
    }
    if (!backup_sums_equal(&rows->sums, &rows->wanted)) {
        (void)snprintf(rows->why, sizeof(rows->why),
                       "shard %" PRIu32 ": the %" PRIu64 " rows in its files do not match the "
                       "%" PRIu64 " rows in the manifest",
                       rows->layers[0].reader.id.shard, rows->sums.rows, rows->wanted.rows);
        return SHARD_FILE_BROKEN;
    }
    return SHARD_FILE_END;
}

void shard_rows_close(struct shard_rows *rows)
{
    for (size_t i = 0; i < rows->count; i++) {
        shard_reader_close(&rows->layers[i].reader);
    }
    free(rows->layers);
    rows->layers = NULL;
    rows->count = 0;
}
