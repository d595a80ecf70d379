/* Writes the sorted rows of a load with Kv.Fill, in batches of up to 10 MiB per shard.
 *
 * Rows with a TTL, and all rows of a batch that a server refuses, go to the caller's `put`. The
 * rows of one key keep their input order. All callbacks run on the calling thread. */
#ifndef SHARDCTL_IMPORT_EXPORT_INGEST_H
#define SHARDCTL_IMPORT_EXPORT_INGEST_H

#include "client/shardkv.h"
#include "shardctl/import_export/row_sort.h"

enum { INGEST_BATCH_BYTES_MIN = 512 * 1024 }; /* a smaller batch is not worth an SST file */

struct ingest_options {
    struct skv_client *client;
    const struct shard_map *map; /* by which the rows are sorted; ranges may change afterwards */
    uint64_t timeout_ns;         /* of one call */
    size_t batch_bytes_min;
    /* Starts a put. `maybe_written`: an unanswered Fill may have written the row already. */
    void (*put)(void *context, const struct input_row *row, bool maybe_written);
    void (*wait_for_puts)(void *context);
    /* Counts written rows, including those that a later row of the same key replaced. */
    void (*ingested)(void *context, uint64_t row_count);
    /* Rows after this line are no longer wanted. It never increases; 0 stops the load. */
    uint64_t (*last_line)(void *context);
    void *context;
};

struct ingest_result {
    /* Every row before this line was ingested or passed to `put`. UINT64_MAX: all rows were. */
    uint64_t first_skipped_line;
    uint64_t unknown_count; /* skipped rows that an unanswered Fill may have written */
    int read_errno;         /* of the temporary file */
};

/* Puts may still be in flight when it returns. */
struct ingest_result ingest_rows(const struct ingest_options *options, struct row_sort *sort);

/* Predicts whether most of the input can be ingested, without writing anything. `sample` holds the
 * first records, and the input is about `scale` times as large. (ingest_probe.c) */
bool ingest_is_worthwhile(const struct ingest_options *options, struct bytes sample, double scale);

#endif
