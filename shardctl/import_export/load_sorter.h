/* The stage of `load` between the parser and the cluster. It either passes rows on as puts in input
 * order, or sorts and ingests them. It prints its notes to standard error. Not thread-safe. */
#ifndef SHARDCTL_IMPORT_EXPORT_LOAD_SORTER_H
#define SHARDCTL_IMPORT_EXPORT_LOAD_SORTER_H

#include "shardctl/import_export/ingest.h"
#include "shardctl/progress.h"

enum ingest_mode { INGEST_AUTO, INGEST_ALWAYS, INGEST_NEVER };

enum { LOAD_SORT_BYTES_MIN = 64 * 1024 };

struct load_sorter {
    /* Set by the caller, except for ingest.map and ingest.batch_bytes_min. */
    struct ingest_options ingest;
    enum ingest_mode mode; /* INGEST_AUTO changes once the first rows have been sampled */
    size_t run_bytes;
    uint64_t input_bytes; /* 0: not a regular file */
    struct progress *progress;

    const char *directory;
    struct row_sort *sort;  /* NULL: rows are passed on */
    uint64_t sample_offset; /* of the first row in the input */
    uint64_t row_count;     /* added to `sort` */
    bool ingesting;
    struct ingest_result result;
};

void load_sorter_start(struct load_sorter *sorter);
/* `offset`: how many bytes of the input have been read. */
void load_sorter_add(struct load_sorter *sorter, const struct input_row *row, uint64_t offset);
/* Writes the rows that it holds, sets `result` and frees everything. Puts may still be in flight. */
void load_sorter_flush(struct load_sorter *sorter);
/* Shows the progress of the current phase. */
void load_sorter_show(struct load_sorter *sorter, uint64_t written_count, uint64_t offset,
                      uint64_t now_ns);

#endif
