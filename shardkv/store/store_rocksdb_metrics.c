/* What RocksDB tells of itself: properties, which are as of now, and tickers, which count since
 * the start. Nothing here reads the disk. */
#include "base/metrics.h"
#include "shardkv/store/store_rocksdb_internal.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

static const struct {
    const char *property;
    const char *name;
    const char *help;
} properties[] = {
    {"rocksdb.is-write-stopped", "shardkv_rocksdb_write_stopped",
     "1 while RocksDB has stopped writes because compaction is behind"},
    {"rocksdb.actual-delayed-write-rate", "shardkv_rocksdb_write_limit_bytes_per_second",
     "rate to which RocksDB throttles writes; 0 if not throttled"},
    {"rocksdb.estimate-pending-compaction-bytes", "shardkv_rocksdb_compaction_pending_bytes",
     "estimated compaction backlog"},
    {"rocksdb.num-running-compactions", "shardkv_rocksdb_compactions_running",
     "compactions in progress"},
    {"rocksdb.total-sst-files-size", "shardkv_rocksdb_tables_bytes", "size of SST files"},
    {"rocksdb.total-blob-file-size", "shardkv_rocksdb_values_bytes",
     "size of blob files, which hold large values"},
    {"rocksdb.estimate-num-keys", "shardkv_rocksdb_rows",
     "estimated rows in SST files, including sessions and metadata"},
    {"rocksdb.block-cache-usage", "shardkv_rocksdb_cache_bytes", "block cache usage"},
    {"rocksdb.block-cache-capacity", "shardkv_rocksdb_cache_size_bytes",
     "block cache capacity"},
    {"rocksdb.num-snapshots", "shardkv_rocksdb_views",
     "snapshots pinned, such as for backups, migrations and scrubs"},
    {"rocksdb.background-errors", "shardkv_rocksdb_background_errors",
     "flushes and compactions that failed since the store was opened"},
};

static const struct {
    const char *ticker;
    const char *name;
    const char *help;
    double unit;
} tickers[] = {
    {"rocksdb.stall.micros", "shardkv_rocksdb_stall_seconds_total",
     "time that writes stalled because compaction was behind", 1e-6},
    {"rocksdb.compact.read.bytes", "shardkv_rocksdb_compaction_read_bytes_total",
     "bytes read by compactions", 1},
    {"rocksdb.compact.write.bytes", "shardkv_rocksdb_compaction_written_bytes_total",
     "bytes written by compactions", 1},
    {"rocksdb.number.keys.read", "shardkv_rocksdb_reads_total",
     "row lookups that reached RocksDB", 1},
    {"rocksdb.block.cache.hit", "shardkv_rocksdb_cache_hits_total", "block cache hits", 1},
    {"rocksdb.block.cache.miss", "shardkv_rocksdb_cache_misses_total",
     "block cache misses", 1},
};

/* "<ticker> COUNT : 17" on a line of its own. */
static void tell_ticker(struct buf *out, const char *statistics, size_t i)
{
    char wanted[96];
    (void)snprintf(wanted, sizeof(wanted), "%s COUNT : ", tickers[i].ticker);
    const char *found = strstr(statistics, wanted);
    uint64_t count = 0;
    if (found != NULL && sscanf(found + strlen(wanted), "%" SCNu64, &count) == 1) {
        metrics_one(out, tickers[i].name, METRIC_COUNTER, tickers[i].help,
                    (double)count * tickers[i].unit);
    }
}

void store_rocksdb_metrics(const struct store *store, struct buf *out)
{
    struct store_rocksdb *db = store->store;
    char *statistics = rocksdb_options_statistics_get_string(db->options);
    if (statistics != NULL) {
        for (size_t i = 0; i < sizeof(tickers) / sizeof(tickers[0]); i++) {
            tell_ticker(out, statistics, i);
        }
        rocksdb_free(statistics);
    }
    if (pthread_mutex_trylock(&db->open_lock) != 0) {
        return; /* its files are being replaced */
    }
    for (size_t i = 0; db->db != NULL && i < sizeof(properties) / sizeof(properties[0]); i++) {
        metrics_one(out, properties[i].name, METRIC_GAUGE, properties[i].help,
                    (double)store__property(db, properties[i].property));
    }
    pthread_mutex_unlock(&db->open_lock);
}
