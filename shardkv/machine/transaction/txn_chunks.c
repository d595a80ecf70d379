/* See txn_chunks.h. */
#include "shardkv/machine/transaction/txn_chunks.h"

#include "base/assert.h"

#include <stdlib.h>
#include <string.h>

/* Not sizeof(): replicas of all versions must refuse the same commands. */
enum { CHUNK_BYTES = 512, LOCK_BYTES = 48 };

/* ---- rows ---- */

void txn_chunk_key(uint32_t shard, struct txn_id id, uint32_t index, struct store_key *out)
{
    key_of_txn(shard, TXN_ROLE_CHUNK, id.part, out);
    store_u32_be(out->data + TXN_KEY_BYTES, index);
    out->size = TXN_CHUNK_KEY_BYTES;
}

bool txn_is_chunk_key(struct bytes store_key)
{
    return store_key.size == TXN_CHUNK_KEY_BYTES;
}

void txn_chunk_row_encode(const struct txn_chunk_row *row, struct buf *out)
{
    const struct txn_key_state *state = &row->last.state;
    put_u64(out, row->since_ms);
    put_u64(out, row->judged_ms);
    put_u8(out, row->last.written);
    put_u8(out, state->found);
    put_varint(out, state->size);
    put_varint(out, state->ttl_ms);
    uint8_t text[sizeof(state->text)] = {0};
    memcpy(text, state->text, state->size <= sizeof(text) ? state->size : 0);
    buf_append(out, text, sizeof(text));
    txn_part_put(out, &row->part);
}

int txn_chunk_row_decode(struct bytes value, struct txn_chunk_row *out)
{
    struct txn_key_state *state = &out->last.state;
    struct reader reader = reader_of(value);
    out->since_ms = get_u64(&reader);
    out->judged_ms = get_u64(&reader);
    out->last.written = get_u8(&reader) != 0;
    state->found = get_u8(&reader) != 0;
    state->size = get_varint(&reader);
    state->ttl_ms = get_varint(&reader);
    struct bytes text = get_bytes(&reader, sizeof(state->text));
    struct bytes part = get_bytes(&reader, reader_left(&reader));
    if (reader.failed || txn_part_read(part, &out->part) != 0) {
        return ERR_CORRUPT;
    }
    memcpy(state->text, text.data, sizeof(state->text));
    return out->part.large && out->part.verb == TXN_PREPARE ? 0 : ERR_CORRUPT;
}

bool txn_chunk_row_is_valid(struct bytes store_key, struct bytes value)
{
    struct txn_chunk_row row;
    if (!txn_is_chunk_key(store_key) || txn_chunk_row_decode(value, &row) != 0) {
        return false;
    }
    struct store_key expected;
    txn_chunk_key(load_u16_be(store_key.data + 1), row.part.id, row.part.chunk, &expected);
    struct txn_step *steps = mem_alloc(TXN_STEPS_MAX * sizeof(*steps));
    uint32_t count = 0;
    bool valid = bytes_equal(store_key, store_key_view(&expected)) &&
                 txn_read(row.part.steps, steps, &count) == 0;
    free(steps);
    return valid;
}

/* ---- locks ---- */

struct txn_chunks *txn_chunks_create(void)
{
    return mem_calloc(1, sizeof(struct txn_chunks));
}

void txn_chunks_destroy(struct txn_chunks *chunks)
{
    for (size_t i = chunks->first; i < chunks->list.count; i++) {
        buf_deinit(&chunks->list.items[i].keys);
    }
    ARRAY_DEINIT(&chunks->list);
    ARRAY_DEINIT(&chunks->locks);
    ARRAY_DEINIT(&chunks->put_totals);
    free(chunks);
}

static uint64_t lock_bytes_of(const struct txn_chunk *chunk)
{
    return CHUNK_BYTES + chunk->keys.size + (uint64_t)chunk->lock_count * LOCK_BYTES;
}

/* By key, and a key's writes first. */
static int compare_steps(const void *a, const void *b)
{
    const struct txn_step *left = a;
    const struct txn_step *right = b;
    int order = bytes_compare(left->key, right->key);
    return order != 0 ? order : (int)txn_step_writes(right) - (int)txn_step_writes(left);
}

/* `index` also counts the removed locks. */
static uint64_t put_bytes_before(const struct txn_chunks *chunks, size_t index)
{
    return index > 0 ? chunks->put_totals.items[index - 1] : 0;
}

void txn_chunks_add(struct txn_chunks *chunks, const struct txn_chunk_row *row)
{
    struct txn_step *steps = mem_alloc(TXN_STEPS_MAX * sizeof(*steps));
    uint32_t count = 0;
    int error = txn_read(row->part.steps, steps, &count);
    ASSERT(error == 0);
    struct txn_chunk chunk = {.index = row->part.chunk,
                              .step_bytes = row->part.steps.size,
                              .reservation = txn_reservation_of(steps, count)};
    qsort(steps, count, sizeof(*steps), compare_steps);
    uint64_t total = put_bytes_before(chunks, chunks->put_totals.count);
    for (uint32_t i = 0; i < count; i++) {
        if (i == 0 || !bytes_equal(steps[i].key, steps[chunk.lock_count - 1].key)) {
            buf_append_bytes(&chunk.keys, steps[i].key);
            steps[chunk.lock_count++] = steps[i];
            ARRAY_PUSH(&chunks->put_totals, total);
        }
        if (txn_step_writes(&steps[i]) && steps[i].kind != TXN_DELETE) {
            total += steps[i].key.size + steps[i].value.size;
            chunks->put_totals.items[chunks->put_totals.count - 1] = total;
        }
    }
    buf_trim(&chunk.keys);
    const uint8_t *key = chunk.keys.data;
    for (uint32_t i = 0; i < chunk.lock_count; i++) {
        ARRAY_PUSH(&chunks->locks,
                   (struct txn_step){.kind = txn_step_writes(&steps[i]) ? TXN_PUT : TXN_IF_PRESENT,
                                     .key = bytes_of(key, steps[i].key.size)});
        key += steps[i].key.size;
    }
    free(steps);
    ARRAY_PUSH(&chunks->list, chunk);
    chunks->last = row->last;
    chunks->lock_bytes += lock_bytes_of(&chunk);
    chunks->step_bytes += chunk.step_bytes;
}

void txn_chunks_remove_first(struct txn_chunks *chunks)
{
    ASSERT_CMP(chunks->first, <, chunks->list.count);
    struct txn_chunk *chunk = &chunks->list.items[chunks->first++];
    chunks->first_lock += chunk->lock_count;
    chunks->lock_bytes -= lock_bytes_of(chunk);
    chunks->step_bytes -= chunk->step_bytes;
    buf_deinit(&chunk->keys);
}

struct txn_step *txn_chunks_locks(const struct txn_chunks *chunks, uint32_t *count)
{
    *count = (uint32_t)(chunks->locks.count - chunks->first_lock);
    return chunks->locks.items + chunks->first_lock;
}

uint32_t txn_chunks_seek(const struct txn_chunks *chunks, struct bytes key)
{
    uint32_t low = 0;
    uint32_t high = 0;
    const struct txn_step *locks = txn_chunks_locks(chunks, &high);
    while (low < high) {
        uint32_t middle = low + (high - low) / 2;
        if (bytes_compare(locks[middle].key, key) < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

uint64_t txn_chunks_put_bytes(const struct txn_chunks *chunks, struct bytes prefix)
{
    size_t first = chunks->first_lock + txn_chunks_seek(chunks, prefix);
    size_t low = first;
    size_t high = chunks->locks.count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (bytes_has_prefix(chunks->locks.items[middle].key, prefix)) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return put_bytes_before(chunks, low) - put_bytes_before(chunks, first);
}
