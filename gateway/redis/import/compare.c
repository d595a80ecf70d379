/* Compares the types, expiry times and values of a batch of keys on the two servers. */
#include "gateway/redis/import/internal.h"

#include "gateway/redis/rdb/element.h"

enum { PTTL_TOLERANCE_MS = 1000 }; /* TIME and PTTL do not run at the same instant */

void import__read_headers(const struct import *import, struct remote *remote,
                          const struct key_batch *batch, struct value_reader *readers)
{
    bool is_source = remote == import->source;
    bool is_empty = is_source && import->source_lacks_db;
    for (size_t i = 0; i < batch->count; i++) {
        readers[i] = (struct value_reader){
            .remote = remote,
            .key = batch->keys[i],
            .uses_pttl = is_source && import->source_uses_pttl,
            .is_done = is_empty,
        };
        if (!is_empty) {
            value_request_header(&readers[i]);
        }
    }
    for (size_t i = 0; i < batch->count && !is_empty; i++) {
        value_receive_header(&readers[i]);
    }
}

/* Only the first chunks are pipelined. Later ones are large, and the server would buffer them. */
static void read_values(struct value_reader *readers, size_t count, size_t size_max)
{
    for (size_t i = 0; i < count; i++) {
        if (!readers[i].is_done) {
            value_request_chunk(&readers[i]);
        }
    }
    for (size_t i = 0; i < count; i++) {
        if (!readers[i].is_done) {
            value_receive_chunk(&readers[i]);
        }
    }
    for (size_t i = 0; i < count; i++) {
        for (size_t size = 0; !readers[i].is_done && size < size_max;) {
            value_request_chunk(&readers[i]);
            size += value_receive_chunk(&readers[i]).size;
        }
        readers[i].is_partial = !readers[i].is_done;
    }
}

static void report_losses(struct import *import, const struct value_reader *source)
{
    if (source->kind == VALUE_MODULE) {
        import__report_loss(import, source->key, IMPORT_LOSS_TOTAL, IMPORT_FOREIGN_TYPE);
    } else if (source->stream.has_producers) {
        import__report_loss(import, source->key, IMPORT_LOSS_PARTIAL, RDB_OMISSION_IDMP);
    }
}

static bool is_live(const struct value_reader *value, int64_t now_ms)
{
    return value->kind != VALUE_ABSENT &&
           (value->expire_at_ms == 0 || value->expire_at_ms > now_ms);
}

/* A source before Redis 7 has no such counters. */
static bool stream_counters_differ(const struct value_reader *source,
                                   const struct value_reader *target)
{
    return source->stream.entries_added > 0 &&
           (source->stream.entries_added != target->stream.entries_added ||
            source->stream.max_deleted_id.ms != target->stream.max_deleted_id.ms ||
            source->stream.max_deleted_id.sequence != target->stream.max_deleted_id.sequence);
}

static const char *find_difference(const struct value_reader *source,
                                   const struct value_reader *target)
{
    if (source->kind != target->kind) {
        return source->kind == VALUE_ABSENT   ? "exists only in the target"
               : target->kind == VALUE_ABSENT ? "is missing from the target"
                                              : "the types differ";
    }
    bool is_whole = !source->is_partial && !target->is_partial;
    if (source->has_changed || target->has_changed || source->length != target->length ||
        (is_whole && source->digest != target->digest) || stream_counters_differ(source, target)) {
        return "the values differ";
    }
    int64_t tolerance_ms = source->uses_pttl ? PTTL_TOLERANCE_MS : 0;
    return llabs(source->expire_at_ms - target->expire_at_ms) > tolerance_ms ? "the TTLs differ"
                                                                             : NULL;
}

size_t import__compare(struct import *import, const struct key_batch *batch, size_t size_max,
                       const char *differences[IMPORT_BATCH_KEYS])
{
    struct value_reader sources[IMPORT_BATCH_KEYS];
    struct value_reader targets[IMPORT_BATCH_KEYS];
    const size_t count = batch->count;
    import__read_headers(import, import->source, batch, sources);
    import__read_headers(import, import->target, batch, targets);
    for (size_t i = 0; i < count; i++) {
        if (sources[i].kind != targets[i].kind) {
            sources[i].is_done = true;
            targets[i].is_done = true;
        }
    }
    value_drop_empty(sources, count);
    read_values(sources, count, size_max);
    read_values(targets, count, size_max);
    import__read_field_ttls(sources, import->source_has_field_ttls ? count : 0, NULL);
    import__read_field_ttls(targets, count, NULL);
    for (size_t i = 0; i < count; i++) {
        import__read_groups(&sources[i], NULL);
        import__read_groups(&targets[i], NULL);
    }
    /* A key that has expired by now may have vanished between any two of these reads. */
    int64_t source_ms = remote_now_ms(import->source);
    int64_t target_ms = remote_now_ms(import->target);
    int64_t now_ms = source_ms > target_ms ? source_ms : target_ms;
    size_t equal_count = 0;
    for (size_t i = 0; i < count; i++) {
        report_losses(import, &sources[i]);
        bool matters = is_live(&targets[i], now_ms) ||
                       (is_live(&sources[i], now_ms) && sources[i].kind != VALUE_MODULE);
        differences[i] = matters ? find_difference(&sources[i], &targets[i]) : NULL;
        equal_count += matters && differences[i] == NULL;
    }
    return equal_count;
}
