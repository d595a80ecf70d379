/* See load_sorter.h. */
#include "shardctl/import_export/load_sorter.h"

#include "client/batching.h"
#include "client/embedded.h"

#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    INPUT_BYTES_MIN = 1024 * 1024,
    SAMPLE_BYTES = 4 * 1024 * 1024,
    OFFSET_STEP_BYTES = 64 * 1024, /* the input is read in blocks */
};

void load_sorter_start(struct load_sorter *sorter)
{
    sorter->result = (struct ingest_result){.first_skipped_line = UINT64_MAX};
    /* The rows of a pipe must not wait for later ones. */
    if (sorter->mode == INGEST_NEVER ||
        (sorter->mode == INGEST_AUTO && sorter->input_bytes < INPUT_BYTES_MIN)) {
        return;
    }
    sorter->ingest.map = client_shard_map(sorter->ingest.client);
    sorter->ingest.batch_bytes_min = sorter->mode == INGEST_AUTO ? INGEST_BATCH_BYTES_MIN : 0;
    /* /tmp is often in memory. */
    const char *directory = getenv("TMPDIR");
    sorter->directory = directory != NULL && directory[0] != '\0' ? directory : "/var/tmp";
    (void)signal(SIGXFSZ, SIG_IGN); /* a file size limit then acts like a full disk */
    sorter->sort = row_sort_create(&(struct row_sort_options){
        .map = sorter->ingest.map,
        .run_bytes = sorter->run_bytes,
        .directory = sorter->directory,
    });
}

static void put_sample(struct load_sorter *sorter)
{
    const struct ingest_options *ingest = &sorter->ingest;
    struct bytes records = row_sort_buffered(sorter->sort);
    for (size_t at = 0; at < records.size;) {
        struct input_row row;
        at += row_record_decode(records.data + at, &row);
        if (row.line > ingest->last_line(ingest->context)) {
            sorter->result.first_skipped_line = row.line;
            return;
        }
        ingest->put(ingest->context, &row, false);
    }
}

void load_sorter_flush(struct load_sorter *sorter)
{
    if (sorter->sort == NULL) {
        return;
    }
    sorter->ingesting = sorter->mode == INGEST_ALWAYS;
    sorter->mode = INGEST_NEVER;
    if (sorter->ingesting) {
        sorter->result = ingest_rows(&sorter->ingest, sorter->sort);
    } else {
        put_sample(sorter);
    }
    sorter->ingesting = false;
    row_sort_destroy(sorter->sort);
    shard_map_unref(sorter->ingest.map);
    sorter->sort = NULL;
}

/* The sample must stay in memory, so the decision comes before a row that could complete a run. */
static bool sample_is_complete(const struct load_sorter *sorter, const struct input_row *next)
{
    size_t bytes = row_sort_buffered(sorter->sort).size + next->key.size + next->value.size;
    return bytes >= SAMPLE_BYTES || bytes >= sorter->run_bytes / 2;
}

static void choose_mode(struct load_sorter *sorter, uint64_t offset)
{
    uint64_t sampled = offset - sorter->sample_offset;
    double scale = ((double)sorter->input_bytes - (double)sorter->sample_offset) /
                   (double)(sampled > 0 ? sampled : OFFSET_STEP_BYTES);
    if (ingest_is_worthwhile(&sorter->ingest, row_sort_buffered(sorter->sort), scale)) {
        sorter->mode = INGEST_ALWAYS;
    } else {
        load_sorter_flush(sorter);
    }
}

void load_sorter_add(struct load_sorter *sorter, const struct input_row *row, uint64_t offset)
{
    if (sorter->row_count == 0) {
        sorter->sample_offset = offset;
    }
    if (sorter->sort != NULL && sorter->mode == INGEST_AUTO && sample_is_complete(sorter, row)) {
        choose_mode(sorter, offset);
    }
    if (sorter->sort == NULL) {
        if (sorter->result.first_skipped_line == UINT64_MAX) {
            sorter->ingest.put(sorter->ingest.context, row, false);
        }
        return;
    }
    sorter->row_count++;
    int error = row_sort_add(sorter->sort, row);
    if (error != 0) {
        progress_end(sorter->progress);
        (void)fprintf(stderr,
                      "note: cannot sort more rows in %s: %s; rows after line %llu load more "
                      "slowly. To avoid this, set TMPDIR to a directory with more free space\n",
                      sorter->directory, strerror(error), (unsigned long long)row->line);
        load_sorter_flush(sorter);
    }
}

void load_sorter_show(struct load_sorter *sorter, uint64_t written_count, uint64_t offset,
                      uint64_t now_ns)
{
    struct progress *progress = sorter->progress;
    bool sorting = sorter->mode == INGEST_ALWAYS;
    progress->what = sorting ? "rows sorted" : "rows";
    if (sorter->ingesting) {
        progress_show(progress, written_count, written_count, sorter->row_count, now_ns);
    } else {
        progress_show(progress, sorting ? sorter->row_count : written_count, offset,
                      sorter->input_bytes, now_ns);
    }
}
