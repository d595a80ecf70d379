/* See memtable_sample.h. */
#include "shardkv/store/space/memtable_sample.h"

#include <pthread.h>
#include <stdlib.h>

enum { SLOTS = 4096, STRIDE_BYTES = 32 * 1024, VALUE_HEAD_BYTES = 256 };

struct slot {
    struct buf row; /* the key, then the head of the value */
    size_t key_size;
    uint64_t row_number;
    uint64_t bytes;
};

struct memtable_sample {
    pthread_mutex_t mutex; /* guards the rest */
    struct slot *slots;    /* a ring; NULL before the first read */
    uint64_t sample_count;
    uint64_t row_count;
    uint64_t unsampled_bytes;
};

struct memtable_sample *memtable_sample_create(void)
{
    struct memtable_sample *sample = mem_calloc(1, sizeof(*sample));
    pthread_mutex_init(&sample->mutex, NULL);
    return sample;
}

void memtable_sample_destroy(struct memtable_sample *sample)
{
    for (size_t i = 0; sample->slots != NULL && i < SLOTS; i++) {
        buf_deinit(&sample->slots[i].row);
    }
    free(sample->slots);
    pthread_mutex_destroy(&sample->mutex);
    free(sample);
}

void memtable_sample_add(struct memtable_sample *sample, const struct store_row *const *rows,
                         size_t count)
{
    pthread_mutex_lock(&sample->mutex);
    for (size_t i = 0; sample->slots != NULL && i < count; i++) {
        const struct store_row *row = rows[i];
        sample->row_count++;
        sample->unsampled_bytes += row->deleted ? 0 : row->key.size + row->value.size;
        if (sample->unsampled_bytes >= STRIDE_BYTES) {
            struct slot *slot = &sample->slots[sample->sample_count++ % SLOTS];
            buf_clear(&slot->row);
            buf_append_bytes(&slot->row, row->key);
            buf_append(&slot->row, row->value.data,
                       row->value.size < VALUE_HEAD_BYTES ? row->value.size : VALUE_HEAD_BYTES);
            slot->key_size = row->key.size;
            slot->row_number = sample->row_count;
            slot->bytes = sample->unsampled_bytes;
            sample->unsampled_bytes = 0;
        }
    }
    pthread_mutex_unlock(&sample->mutex);
}

void memtable_sample_read(struct memtable_sample *sample, uint64_t unflushed_count,
                          store_sampled_fn take, void *context)
{
    pthread_mutex_lock(&sample->mutex);
    if (sample->slots == NULL) {
        sample->slots = mem_calloc(SLOTS, sizeof(*sample->slots));
    }
    for (size_t i = 0; i < SLOTS; i++) {
        const struct slot *slot = &sample->slots[i];
        if (slot->bytes > 0 && sample->row_count - slot->row_number < unflushed_count) {
            const struct store_row row = {.key = bytes_of(slot->row.data, slot->key_size),
                                          .value = bytes_of(slot->row.data + slot->key_size,
                                                            slot->row.size - slot->key_size)};
            take(context, &row, slot->bytes);
        }
    }
    pthread_mutex_unlock(&sample->mutex);
}
