/* See task.h: the rows of a map task's input. Lines belong to the piece of a file in which they begin. The rows of a
 * cluster are read shard by shard, from the job's snapshot (job_snapshot.h). */
#include "mapreduce/worker/task.h"

#include "backup/formats/import/source.h"
#include "backup/write/moment.h"
#include "base/codec.h"
#include "base/min_max.h"
#include "base/threads/routine.h"
#include "mapreduce/hex_key.h"
#include "mapreduce/job_snapshot.h"
#include "mapreduce/worker/broker.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#define ANSWER_NS (60 * NS_PER_S)
#define KEEP_EVERY_NS (60 * NS_PER_S)

static json_int_t number_of(const struct task *task, const char *name)
{
    return json_integer_value(json_object_get(task->input, name));
}

static int open_file(struct task *task, const char *path, size_t size)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    struct stat stat;
    if (fd < 0 || fstat(fd, &stat) != 0) {
        task_fail(task, "cannot read %s: %s; %s", path, strerror(errno),
                  errno == EACCES && task->broker >= 0
                      ? "file permissions or the worker's sandbox forbid it; see shardkv-worker "
                        "--readable"
                      : "every worker needs access to the job's input");
    }
    if ((size_t)stat.st_size != size) {
        task_fail(task, "%s had %zu bytes when the job was submitted, but now has %lld", path, size,
                  (long long)stat.st_size);
    }
    return fd;
}

/* NULL: the file is empty. */
static const uint8_t *map_file(struct task *task, const char *path, size_t size)
{
    int fd = open_file(task, path, size);
    const uint8_t *bytes = size > 0 ? mmap(NULL, size, PROT_READ, MAP_PRIVATE, fd, 0) : NULL;
    if (bytes == MAP_FAILED) {
        task_fail(task, "cannot read %s: %s", path, strerror(errno));
    }
    if (bytes != NULL) {
        (void)madvise((void *)(uintptr_t)bytes, size, MADV_SEQUENTIAL);
    }
    (void)close(fd);
    return bytes;
}

static void read_lines(struct task *task, const uint8_t *file, size_t size, struct bytes name,
                       input_row_fn each, void *context)
{
    size_t from = (size_t)number_of(task, "from"), to = (size_t)number_of(task, "to");
    const uint8_t *end = file + size, *at = file + from, *stop = file + (to < size ? to : size);
    atomic_store(&task->page->total, to - from);
    if (from > 0) { /* the line that is under way there is the piece's before this one */
        at = memchr(at - 1, '\n', (size_t)(end - at) + 1);
        at = at != NULL ? at + 1 : end;
    }
    while (at < stop) {
        const uint8_t *newline = memchr(at, '\n', (size_t)(end - at));
        const uint8_t *line_end = newline != NULL ? newline : end;
        bool has_bom = at == file && size >= 3 && memcmp(file, "\xef\xbb\xbf", 3) == 0;
        const uint8_t *text = has_bom ? at + 3 : at;
        each(context, (uint64_t)(at - file), name, bytes_of(text, (size_t)(line_end - text)));
        at = newline != NULL ? newline + 1 : end;
        atomic_store_explicit(&task->page->at, (uint64_t)(at - file) - from, memory_order_relaxed);
    }
}

static void read_file(struct task *task, const char *path, input_row_fn each, void *context)
{
    size_t size = (size_t)number_of(task, "size");
    struct bytes name = bytes_of_string(json_string_value(json_object_get(task->input, "name")));
    const uint8_t *file = map_file(task, path, size);
    if (json_is_true(json_object_get(task->job, "whole_files"))) {
        each(context, 0, name, bytes_of(file, size));
    } else if (size > 0) {
        read_lines(task, file, size, name, each, context);
    }
    if (file != NULL) {
        (void)munmap((void *)(uintptr_t)file, size);
    }
}

/* Streams a file that is compressed, UTF-16 or UTF-32. A row's ID is its line number. */
static void read_encoded_file(struct task *task, const char *path, input_row_fn each, void *context)
{
    size_t size = (size_t)number_of(task, "size"), searched = 0;
    struct bytes name = bytes_of_string(json_string_value(json_object_get(task->input, "name")));
    bool whole = json_is_true(json_object_get(task->job, "whole_files"));
    uint64_t id = 0;
    struct source source;
    source_init(&source, open_file(task, path, size), NULL);
    source.needs_mark = json_is_true(json_object_get(task->input, "needs_mark"));
    atomic_store(&task->page->total, size);
    while (source_read_on(&source) && source.error == 0) {
        struct bytes text = source_ahead(&source);
        const uint8_t *newline;
        while (!whole &&
               (newline = memchr(text.data + searched, '\n', text.size - searched)) != NULL) {
            size_t length = (size_t)(newline - text.data);
            each(context, id++, name, bytes_of(text.data, length));
            source.at += length + 1;
            text = source_ahead(&source);
            searched = 0;
            if (task->program == NULL) { /* a program's progress shows in its pipes */
                task_step(task);
            }
        }
        searched = text.size;
        atomic_store_explicit(&task->page->at, source.read_bytes - source.pending.size,
                              memory_order_relaxed);
    }
    if (source.error != 0) {
        task_fail(task, "cannot read %s: %s", path, source.error_text);
    }
    if (whole || source_ahead(&source).size > 0) {
        each(context, id, name, source_ahead(&source));
    }
    (void)close(source.fd);
    source_deinit(&source);
}

/* ---- rows of the cluster ---- */

/* A moment that nobody asks for is let go after ten minutes,
 * and user code may take longer for the rows of one piece. */
static uint64_t keep(void *moment)
{
    (void)moment_touch(moment, ANSWER_NS); /* the next read reports a lost view */
    return clock_now_ns(clock_system()) + KEEP_EVERY_NS;
}

static void give_rows(struct task *task, const struct msg_scan_response *rows, input_row_fn each,
                      void *context)
{
    _Atomic uint64_t *at = &task->page->at;
    for (uint32_t i = 0; i < rows->row_count; i++) {
        const struct msg_scan_row *row = &rows->rows[i];
        if (!bytes_has_prefix(row->key, bytes_of_string(JOB_OWN_PREFIX))) {
            /* Others may have come before it by the next time, so its place says nothing. */
            each(context, task_id_of_key(row->key), row->key, row->value);
        }
        uint64_t done = atomic_load_explicit(at, memory_order_relaxed);
        atomic_store_explicit(at, done + row->key.size + row->value.size, memory_order_relaxed);
    }
}

static const json_t *snapshot_field(const struct task *task, const char *name)
{
    return json_object_get(json_object_get(task->order, "snapshot"), name);
}

/* Opens the shard in the job's snapshot, and reads the first page of its rows. */
static int open_shard(struct task *task, uint32_t shard, const struct moment_range *range,
                      struct moment *out)
{
    struct cluster_snapshot snapshot;
    if (!job_snapshot_decode(json_object_get(task->order, "snapshot"), &snapshot)) {
        task_fail(task, "the job has no snapshot of its input; submit it again with the current "
                        "shardctl");
    }
    int error = moment_open_pinned(out, task_cluster(task), &snapshot, shard, ANSWER_NS);
    cluster_snapshot_free(&snapshot);
    out->range = *range;
    out->map_version = max_of((uint64_t)json_integer_value(snapshot_field(task, "map_version")),
                              SHARD_MAP_FIRST_VERSION);
    return error != 0 ? error : moment_read(out);
}

/* All of them as of one moment, whatever is written and wherever the shard moves meanwhile. */
static void read_shard(struct task *task, uint32_t shard, const struct moment_range *range,
                       input_row_fn each, void *context)
{
    struct moment moment;
    struct routine *keeper = NULL;
    atomic_store(&task->page->waits, true);
    int error = open_shard(task, shard, range, &moment);
    const struct routine_options routine = {.name = "moment-keeper",
                                            .run = keep,
                                            .context = &moment,
                                            .first_run_ns = clock_now_ns(clock_system()) + KEEP_EVERY_NS};
    if (error == 0 && routine_create(&routine, &keeper) != 0) {
        task_fail(task, "cannot start a thread");
    }
    while (error == 0) {
        atomic_store(&task->page->waits, false);
        give_rows(task, &moment.rows, each, context);
        if (moment.rows.end) {
            break;
        }
        atomic_store(&task->page->waits, true);
        error = moment_read(&moment);
    }
    if (error != 0) {
        bool group_is_unknown = moment.group == NULL && moment.index != 0;
        bool lost = group_is_unknown || moment_is_lost(&moment, error);
        task->page->snapshot_lost = lost;
        task_fail(task, "%scannot read shard %u: %s", lost ? "the job's snapshot is lost: " : "",
                  shard, moment.why[0] != '\0' ? moment.why : err_text(error));
    }
    routine_destroy(keeper);
    moment_close(&moment);
}

/* Reads the ordered keys in `range`, from the shards that have them in the job's current snapshot. */
static void read_ranges(struct task *task, const struct moment_range *range, input_row_fn each,
                        void *context)
{
    const json_t *item;
    size_t i;
    json_array_foreach(snapshot_field(task, "ranges"), i, item)
    {
        struct buf start = hex_key_decode(json_object_get(item, "start"));
        struct buf end = hex_key_decode(json_object_get(item, "end"));
        if (key_interval_overlaps((struct key_interval){buf_view(&start), buf_view(&end)},
                                  (struct key_interval){range->after, range->before})) {
            read_shard(task, (uint32_t)json_integer_value(json_object_get(item, "shard")), range,
                       each, context);
        }
        buf_deinit(&start);
        buf_deinit(&end);
    }
}

static void read_hash_shards(struct task *task, const struct moment_range *range, input_row_fn each,
                             void *context)
{
    const json_t *shard;
    size_t i;
    json_array_foreach(json_object_get(task->input, "shards"), i, shard)
    {
        uint32_t number = (uint32_t)json_integer_value(shard);
        if (!json_is_true(snapshot_field(task, "ordered"))) {
            read_shard(task, number, range, each, context);
        }
        /* If the input had no ordered prefix when it was planned, the first task reads any later one. */
        if (number == 0 && range->after.size == 0 &&
            !json_is_true(json_object_get(task->input, "has_ordered_tasks"))) {
            read_ranges(task, &(struct moment_range){.prefix = range->prefix}, each, context);
        }
    }
}

static void read_shards(struct task *task, input_row_fn each, void *context)
{
    const json_t *shards = json_object_get(task->input, "shards");
    const char *prefix = json_string_value(json_object_get(task->input, "prefix"));
    bool ordered = json_is_true(json_object_get(task->input, "ordered"));
    /* Better no output than one without some of the rows. */
    if ((json_array_size(shards) == 0 && !ordered) || prefix == NULL) {
        task_fail(task, "the job's version is incompatible with this worker");
    }
    atomic_store(&task->page->total, (uint64_t)number_of(task, "bytes"));
    if (task->broker >= 0) {
        broker_receive_rows(task, each, context);
        return;
    }
    if (ordered && snapshot_field(task, "ranges") == NULL) {
        task_fail(task, "the job's snapshot lacks its ordered keys; submit the job again");
    }
    struct buf after = hex_key_decode(json_object_get(task->input, "after"));
    struct buf before = hex_key_decode(json_object_get(task->input, "until"));
    if (before.size > 0) {
        put_u8(&before, 0); /* the first key after it */
    }
    const struct moment_range range = {bytes_of_string(prefix), buf_view(&after),
                                       buf_view(&before)};
    (ordered ? read_ranges : read_hash_shards)(task, &range, each, context);
    buf_deinit(&after);
    buf_deinit(&before);
}

const char *input_path(const struct task *task)
{
    const json_t *path = json_object_get(task->input, "file");
    return json_string_value(path != NULL ? path : json_object_get(task->input, "encoded_file"));
}

void input_read(struct task *task, input_row_fn each, void *context)
{
    const char *path = input_path(task);
    if (path == NULL) {
        read_shards(task, each, context);
    } else if (json_object_get(task->input, "file") != NULL) {
        read_file(task, path, each, context);
    } else {
        read_encoded_file(task, path, each, context);
    }
}
