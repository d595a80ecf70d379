/* See store_skips.h. RocksDB's part comes from its per-thread performance counters. */
#include "shardkv/store/space/store_skips.h"

#include "base/assert.h"
#include "shardkv/store/store_rocksdb_internal.h"

static _Thread_local struct {
    rocksdb_perfcontext_t *context; /* NULL: the thread is not counting */
    uint64_t outside;
    uint64_t taken;
} skips;

void store__set_perf_level(void)
{
    rocksdb_set_perf_level(skips.context != NULL ? rocksdb_enable_count : rocksdb_disable);
}

void store_skips_begin(void)
{
    ASSERT(skips.context == NULL);
    skips.context = rocksdb_perfcontext_create();
    (void)store_skips_take();
}

uint64_t store_skips_take(void)
{
    uint64_t before = skips.taken;
    skips.taken = skips.outside +
                  rocksdb_perfcontext_metric(skips.context, rocksdb_internal_key_skipped_count) +
                  rocksdb_perfcontext_metric(skips.context, rocksdb_internal_delete_skipped_count);
    return skips.taken - before;
}

void store_skips_end(void)
{
    rocksdb_perfcontext_destroy(skips.context);
    skips.context = NULL;
    store__set_perf_level();
}

void store_skips_add(void)
{
    skips.outside++;
}
