/* Merges take their time while they have it. One that goes as fast as it can has a core and the disk for seconds, and
 * every command waits for both; yet nobody needs it to be done before further tables have come. So it rests between
 * its rows, and the less the more tables wait. That keeps it just as fast as the writes need. While no program
 * uses the store it is in nobody's way, and does not rest. Nor does it rest while many scans seek in the files
 * that it is about to replace, or while another store of the process needs the thread.
 *
 * RocksDB's C interface has a limiter of one fixed rate only. So the rests are taken in a filter, which is shown each
 * row on the merging thread, and keeps all. A store with files of large values gets none: they would be read for it.
 * The exception is a manual compaction on a nearly full disk, which the filter keeps from filling it.
 *
 * SCHED_IDLE is unsuitable, because an unprivileged process cannot undo it. A lower priority
 * only lets the backlog grow, and does not improve tail latency. */
#include "base/assert.h"
#include "base/clock.h"
#include "base/metrics.h"
#include "base/threads/scope.h"
#include "base/threads/thread.h"
#include "shardkv/store/store_rocksdb_internal.h"

#include <stdlib.h>

METRIC(store_merge_rests_count, COUNTER,
       "pauses of compactions in favor of client requests")

enum { SLICE_BYTES = 256 * 1024, SEEKS_PER_SLICE = 32 /* cost about as much */ };
#define REST_MAX_NS (20 * NS_PER_MS) /* and so much later the store closes */
#define USED_FOR_NS (200 * NS_PER_MS)

struct merge {
    struct store_rocksdb *db;
    bool is_manual;
    bool is_tight; /* see store__pass_is_tight */
    uint64_t used_until_ns;
    uint64_t seek_count; /* of db->seek_count: came earlier, or have already saved a rest */
    uint64_t bytes;      /* since the last rest, */
    uint64_t cpu_ns;     /* and the thread's time then */
};

uint32_t store__merge_rests_times(uint64_t level0_tables)
{
    static const uint32_t times[] = {24, 12, 4, 1};
    enum { STEPS = sizeof(times) / sizeof(times[0]) };
    static_assert(STORE__MERGE_LEVEL0_TABLES + STEPS < STORE__INGEST_LEVEL0_MAX,
                  "merges are at full speed before a writer is slowed down");
    uint64_t behind =
        level0_tables > STORE__MERGE_LEVEL0_TABLES ? level0_tables - STORE__MERGE_LEVEL0_TABLES : 0;
    return behind < STEPS ? times[behind] : 0;
}

void store__note_use(void *store)
{
    struct store_rocksdb *db = store;
    if (!atomic_load_explicit(&db->used, memory_order_relaxed)) { /* many threads read rows */
        atomic_store_explicit(&db->used, true, memory_order_relaxed);
    }
}

static void end_slice(struct merge *merge)
{
    uint64_t now_ns = clock_now_ns(clock_system());
    if (atomic_exchange(&merge->db->used, false)) {
        merge->used_until_ns = now_ns + USED_FOR_NS;
    }
    uint32_t times = atomic_load(&merge->db->merge_rests_times);
    times = merge->is_manual && times > 1 ? 1 : times; /* other compactions queue behind it */
    if (merge->is_tight) {
        store__hold_pass(merge->db);
    } else if (atomic_load(&merge->db->seek_count) - merge->seek_count >= SEEKS_PER_SLICE) {
        merge->seek_count += SEEKS_PER_SLICE;
    } else if (times > 0 && now_ns < merge->used_until_ns && !store__others_are_behind(merge->db)) {
        metric_add(&store_merge_rests_count, 1);
        thread_rest(times * (clock_thread_cpu_ns() - merge->cpu_ns), REST_MAX_NS);
    }
    merge->bytes = 0;
    merge->cpu_ns = clock_thread_cpu_ns();
}

static unsigned char pass_row(void *context, int level, const char *key, size_t key_size,
                              const char *value, size_t value_size, char **new_value,
                              size_t *new_value_size, unsigned char *changed)
{
    (void)level, (void)key, (void)value, (void)new_value, (void)new_value_size;
    struct merge *merge = context;
    merge->bytes += key_size + value_size;
    if (merge->bytes >= SLICE_BYTES) {
        struct scope *outer = scope_enter(merge->db->scope); /* RocksDB's threads have none */
        end_slice(merge);
        (void)scope_enter(outer);
    }
    *changed = 0;
    return 0; /* it stays */
}

static const char *name_of(void *context)
{
    (void)context;
    return "shardkv.rests";
}

static rocksdb_compactionfilter_t *begin_merge(void *db, rocksdb_compactionfiltercontext_t *kind)
{
    thread_let_others_in();
    bool is_manual = rocksdb_compactionfiltercontext_is_manual_compaction(kind) != 0;
    const struct merge begun = {.db = db,
                                .is_manual = is_manual,
                                .is_tight = is_manual && store__pass_is_tight(db),
                                .cpu_ns = clock_thread_cpu_ns()};
    if (atomic_load(&begun.db->merge_rests_times) == 0 && !begun.is_tight) {
        return NULL;
    }
    struct merge *merge = mem_alloc(sizeof(*merge));
    *merge = begun;
    merge->seek_count = atomic_load(&merge->db->seek_count);
    return rocksdb_compactionfilter_create(merge, free, pass_row, name_of);
}

static void keep(void *db)
{
    (void)db;
}

void store__let_merges_rest(struct store_rocksdb *db)
{
    rocksdb_options_set_compaction_filter_factory(
        db->options, rocksdb_compactionfilterfactory_create(db, keep, begin_merge, name_of));
}
