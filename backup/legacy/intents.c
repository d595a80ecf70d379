/* See intents.h. The format is that of release 0.3.0, so it never changes:
 *
 *   u8 0x0f; sized key of the decision; 2 x { sized value, u64 ttl_ms }, the old one first
 *
 * An empty value means that the key is absent. An intent is written with the longest possible TTL,
 * so the time that it has left gives its age. */
#include "backup/legacy/intents.h"

#include "base/codec.h"
#include "base/crc32c.h"
#include "client/shardkv.h"
#include "proto/redis/row_keys.h"

#include <stdio.h>

enum { INTENT_TAG = 0x0f };
#define REDIS_TTL_MS_MAX (90ULL * 365 * 24 * 3600 * 1000) /* only intents have more */

struct intent_value {
    struct bytes value;
    uint64_t ttl_ms; /* from when the intent was written; 0: none */
};

struct intent {
    struct bytes decision_key;
    struct intent_value before;
    struct intent_value after;
};

static struct intent_value get_value(struct reader *reader)
{
    struct bytes value = get_sized(reader, SKV_VALUE_BYTES_MAX);
    return (struct intent_value){value, get_u64(reader)};
}

static bool decode_intent(const struct shard_row *row, struct intent *out)
{
    struct reader reader = reader_of(row->value);
    if (row->ttl_ms <= REDIS_TTL_MS_MAX || get_u8(&reader) != INTENT_TAG) {
        return false;
    }
    out->decision_key = get_sized(&reader, SKV_KEY_BYTES_MAX);
    out->before = get_value(&reader);
    out->after = get_value(&reader);
    return !reader.failed && is_redis_decision_key(out->decision_key);
}

static uint64_t hash_of(struct bytes key)
{
    return crc32c_extend(0, key.data, key.size);
}

static bool has_key(const void *item, const void *key)
{
    return bytes_equal(buf_view(item), *(const struct bytes *)key);
}

/* Reads to the shard's end, where its checksum is verified. */
static bool read_decisions(struct intents *intents, uint32_t shard)
{
    struct past_rows rows;
    struct shard_row row;
    enum shard_step step = SHARD_FILE_BROKEN;
    if (past_rows_open(&rows, intents->past, intents->catalog, intents->backup, shard)) {
        while ((step = past_rows_next(&rows, &row)) == SHARD_FILE_ROW) {
            if (is_redis_decision_key(row.key) &&
                bytes_equal(row.value, bytes_of_string("committed"))) {
                struct buf *key = mem_calloc(1, sizeof(*key));
                buf_append_bytes(key, row.key);
                hash_table_add(&intents->committed, hash_of(row.key), key);
            }
        }
    }
    (void)snprintf(intents->why, sizeof(intents->why), "%s", rows.why);
    past_rows_close(&rows);
    intents->is_read[shard] = step == SHARD_FILE_END;
    return intents->is_read[shard];
}

enum intents_result intents_resolve(struct intents *intents, struct shard_row *row)
{
    struct intent intent;
    if (!decode_intent(row, &intent)) {
        return is_redis_decision_key(row->key) ? INTENTS_SKIP : INTENTS_RESTORE;
    }
    uint32_t shard_count = intents->backup->manifest.shard_count;
    uint32_t shard = manifest_shard_of(&intents->backup->manifest, intent.decision_key);
    if (intents->is_read == NULL) {
        intents->is_read = mem_calloc(shard_count, sizeof(*intents->is_read));
    }
    if (!intents->is_read[shard] && !read_decisions(intents, shard)) {
        return INTENTS_FAILED;
    }
    bool committed = hash_table_find(&intents->committed, hash_of(intent.decision_key), has_key,
                                     &intent.decision_key) != NULL;
    const struct intent_value *chosen = committed ? &intent.after : &intent.before;
    uint64_t age_ms = row->ttl_ms < SKV_TTL_MS_MAX ? SKV_TTL_MS_MAX - row->ttl_ms : 0;
    bool expires = chosen->ttl_ms != 0 && chosen->ttl_ms <= REDIS_TTL_MS_MAX;
    if (chosen->value.size == 0 || (expires && chosen->ttl_ms <= age_ms)) {
        return INTENTS_SKIP;
    }
    *row = (struct shard_row){
        .key = row->key, .value = chosen->value, .ttl_ms = expires ? chosen->ttl_ms - age_ms : 0};
    return INTENTS_RESTORE;
}

void intents_deinit(struct intents *intents)
{
    for (size_t i = 0; i < hash_table_count(&intents->committed); i++) {
        struct buf *key = hash_table_at(&intents->committed, i);
        buf_deinit(key);
        free(key);
    }
    hash_table_deinit(&intents->committed);
    free(intents->is_read);
}
