/* It evicts by the clock algorithm. The table has a fixed size, because rehashing would stall the loop. */
#include "gateway/etcd/log/cache.h"

#include "base/metrics.h"
#include "gateway/common/memory/accounting.h"

#include <stdlib.h>
#include <sys/queue.h>

enum {
    SHARES = 3,
    SHARE_BYTES_MAX = 256 * 1024 * 1024,
    ENTRY_OVERHEAD_BYTES = 160,
    BYTES_PER_BUCKET = 512,
    SECOND_CHANCES_MAX = 16, /* for one insertion */
};

METRIC(etcd_cache_bytes, GAUGE, "memory of cached values")

struct cached_row {
    struct etcd_cache_key key;
    struct cached_row *next; /* in its bucket */
    TAILQ_ENTRY(cached_row) link;
    struct blob *blob;
    uint64_t version;
    bool was_used;
};

static TAILQ_HEAD(, cached_row) by_age = TAILQ_HEAD_INITIALIZER(by_age);
static struct cached_row **buckets;
static size_t bucket_count;
static size_t used_bytes;

/* It is the gateway's only cache, so it takes the shares of several. */
static size_t capacity_bytes(void)
{
    return SHARES * accounting_cache_bytes(SHARE_BYTES_MAX);
}

static struct cached_row **slot_of(struct etcd_cache_key key)
{
    if (buckets == NULL) {
        bucket_count = capacity_bytes() / BYTES_PER_BUCKET + 1;
        buckets = mem_calloc(bucket_count, sizeof(void *));
    }
    struct cached_row **slot = &buckets[(key.epoch + key.position) % bucket_count];
    while (*slot != NULL &&
           ((*slot)->key.position != key.position || (*slot)->key.kind != key.kind ||
            (*slot)->key.epoch != key.epoch || (*slot)->key.keyspace != key.keyspace)) {
        slot = &(*slot)->next;
    }
    return slot;
}

void etcd_cache_remove(struct etcd_cache_key key)
{
    struct cached_row **slot = slot_of(key);
    struct cached_row *row = *slot;
    if (row != NULL) {
        *slot = row->next;
        TAILQ_REMOVE(&by_age, row, link);
        used_bytes -= ENTRY_OVERHEAD_BYTES + blob_view(row->blob).size;
        metric_set(&etcd_cache_bytes, used_bytes);
        blob_unref(row->blob);
        free(row);
    }
}

void etcd_cache_put(struct etcd_cache_key key, uint64_t version, struct blob *blob)
{
    etcd_cache_remove(key);
    struct cached_row *row = mem_alloc(sizeof(*row));
    *row = (struct cached_row){.key = key, .blob = blob, .version = version};
    *slot_of(key) = row;
    TAILQ_INSERT_TAIL(&by_age, row, link);
    used_bytes += ENTRY_OVERHEAD_BYTES + blob_view(blob).size;
    for (size_t spared = 0; used_bytes > bucket_count * BYTES_PER_BUCKET;) {
        row = TAILQ_FIRST(&by_age);
        if (row->was_used && spared++ < SECOND_CHANCES_MAX) {
            row->was_used = false;
            TAILQ_REMOVE(&by_age, row, link);
            TAILQ_INSERT_TAIL(&by_age, row, link);
        } else {
            etcd_cache_remove(row->key);
        }
    }
    metric_set(&etcd_cache_bytes, used_bytes);
}

struct blob *etcd_cache_get(struct etcd_cache_key key, uint64_t version_max)
{
    struct cached_row *row = *slot_of(key);
    if (row == NULL || row->version > version_max) {
        return NULL;
    }
    row->was_used = true;
    return row->blob;
}
