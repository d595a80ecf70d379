/* Decides whether an import may resume, and runs attempts until one reaches the cut-over. */
#include "gateway/redis/import/replica/follower.h"

#include "base/clock.h"
#include "base/threads/thread.h"
#include "gateway/redis/storage/event_setting.h"

#include <inttypes.h>
#include <sys/eventfd.h>
#include <unistd.h>
#include <xxhash.h>

#define GIVE_UP_NS (10 * NS_PER_S)

enum { SNAPSHOT_WAIT_MS = 100 };

/* ---- taking over the target ---- */

/* A run without --follow has recorded the positions. An unfinished --follow still owns the target. */
static bool can_resume(struct follower *follower)
{
    const struct import_checkpoint *checkpoint = &follower->writer.checkpoint;
    if (!follower_is_recent(follower, checkpoint->saved_at_ms)) {
        return false;
    }
    if (checkpoint->positions != 0) {
        return checkpoint->positions == writer_positions(&follower->writer);
    }
    return checkpoint->follower_of != 0 && follower->import->follows &&
           !writer_is_empty(&follower->writer);
}

static void take_over(struct follower *follower)
{
    struct import *import = follower->import;
    struct import_checkpoint *checkpoint = &follower->writer.checkpoint;
    follower->origin = XXH3_64bits(import->seed.address, strlen(import->seed.address));
    follower->has_replace_flag = import->replaces;
    writer_open(&follower->writer, import);
    if (!import->replaces && !can_resume(follower)) {
        import__require_subset(import);
    }
    writer_claim(&follower->writer);
    if (!can_resume(follower) || (checkpoint->has_losses && !import->follows)) {
        import_checkpoint_decode(checkpoint, BYTES_EMPTY);
    }
    if (checkpoint->has_losses) {
        import__report_server_loss(import, "an earlier run has named items that it could not copy");
    }
    follower->may_load = import->replaces || checkpoint->follower_of == follower->origin;
    follower->lists_all_changes = checkpoint->is_verified && !import->follows;
    follower->was_writable = checkpoint->follower_of == 0 || checkpoint->positions != 0;
    checkpoint->is_verified = false;
    checkpoint->positions = 0;
}

static void drain(void *writer)
{
    writer_drain(writer);
}

/* After a failure. The same command can resume until the target is written. */
static void give_up_target(void *context)
{
    struct follower *follower = context;
    struct import_writer *writer = &follower->writer;
    char error[REMOTE_ERROR_BYTES];
    follower->import->is_hopeless = false;
    follower->import->give_up_ns = clock_now_ns(clock_system()) + GIVE_UP_NS;
    (void)remote_try(drain, writer, error);
    writer_discard(writer);
    if (writer->checkpoint.follower_of != 0 && !writer_is_empty(writer)) {
        writer->checkpoint.positions = writer_positions(writer);
        writer_commit(writer);
    }
    writer_release(writer, writer->checkpoint.positions != 0 ? "LATER" : "NOW");
}

static void unlock_target(struct follower *follower)
{
    char error[REMOTE_ERROR_BYTES];
    if (!remote_try(give_up_target, follower, error)) {
        fprintf(stderr,
                IMPORT_PROGRAM ": the target may still be read-only (%s); repeat the command, or "
                               "run IMPORT STOP on the target\n",
                error);
    } else if (follower->has_started) {
        fprintf(stderr, IMPORT_PROGRAM ": the import has not cut over. The target is writable "
                                       "again, and a write prevents the import from resuming\n");
    }
}

/* ---- an attempt ---- */

/* Leaves the checkpoint with one stream for each source, in their order. */
static void match_streams(struct follower *follower)
{
    struct import_checkpoint *checkpoint = &follower->writer.checkpoint;
    size_t old_count = checkpoint->streams.count;
    for (size_t i = 0; i < follower->upstreams.count; i++) {
        struct stream_progress stream =
            follower_find_stream(follower, follower->upstreams.items[i].source);
        ARRAY_PUSH(&checkpoint->streams, stream);
    }
    while (old_count-- > 0) {
        ARRAY_REMOVE(&checkpoint->streams, 0);
    }
}

/* Returns how many of them send a snapshot. */
static size_t open_upstreams(struct follower *follower)
{
    struct import *import = follower->import;
    size_t snapshot_count = 0;
    ARRAY_RESIZE(&follower->upstreams, import->sources.count);
    for (size_t i = 0; i < follower->upstreams.count; i++) {
        struct upstream *upstream = &follower->upstreams.items[i];
        upstream->follower = follower;
        upstream->source = &import->sources.items[i];
        upstream->link = sync_link_open((struct sync_options){
            &upstream->source->endpoint, import->spool_directory, import->timeout_ms,
            follower->arrival_fd, follower_find_stream(follower, upstream->source).position});
    }
    for (size_t i = 0; i < follower->upstreams.count; i++) {
        struct upstream *upstream = &follower->upstreams.items[i];
        upstream->start = sync_link_await_start(upstream->link);
        upstream_refresh(upstream);
        snapshot_count += upstream->start.has_snapshot;
    }
    return snapshot_count;
}

static void adopt_histories(struct follower *follower, int64_t asked_ms)
{
    match_streams(follower);
    for (size_t i = 0; i < follower->upstreams.count; i++) {
        struct upstream *upstream = &follower->upstreams.items[i];
        upstream->progress = &follower->writer.checkpoint.streams.items[i];
        upstream->progress->position = upstream->start.position;
        upstream->progress->run_hash = upstream->status.run_hash;
        if (upstream->start.has_snapshot) {
            upstream->progress->position.offset = STREAM_OFFSET_NONE;
            upstream->progress->current_at_ms = asked_ms;
        } else {
            printf("resuming from %s at offset %" PRIu64 "\n", upstream->source->endpoint.address,
                   upstream->start.position.offset);
        }
    }
}

static ssize_t read_snapshot(void *context, uint8_t *data, size_t size)
{
    const struct upstream *upstream = context;
    size_t count = 0;
    while ((count = sync_link_read(upstream->link, data, size)) == 0) {
        sync_link_wait(upstream->follower->arrival_fd, SNAPSHOT_WAIT_MS);
    }
    return (ssize_t)count;
}

static bool is_reloaded(void *context, uint32_t db, struct bytes key)
{
    (void)db;
    const struct follower *follower = context;
    return follower->upstreams.items[import__source_of(follower->import, key)].start.has_snapshot;
}

static void load_snapshots(struct follower *follower)
{
    struct snapshot_load *load = &follower->load;
    writer_commit(&follower->writer); /* the old positions are void from here on */
    follower_forget_comparisons(follower);
    load_begin(load, &follower->writer);
    for (size_t i = 0; i < follower->upstreams.count; i++) {
        struct upstream *upstream = &follower->upstreams.items[i];
        if (upstream->start.has_snapshot) {
            load->owner = upstream->source;
            load_snapshot(load, (struct rdb_source){read_snapshot, upstream, true},
                          upstream->source->endpoint.address);
            buf_append_bytes(&upstream->input, rdb_reader_rest(load->reader));
            upstream->input_start = upstream->start.trailer_bytes;
            upstream->progress->db = load->stream_db;
        }
    }
    load_end(load, is_reloaded, follower);
}

static void start_streams(struct follower *follower)
{
    for (size_t i = 0; i < follower->upstreams.count; i++) {
        struct upstream *upstream = &follower->upstreams.items[i];
        upstream->progress->position = upstream->start.position;
        upstream->parsed_offset = upstream->start.position.offset;
        upstream->parsed_db = upstream->progress->db;
    }
    writer_commit(&follower->writer);
    follower_copy_libraries(follower);
    for (size_t i = 0; i < follower->upstreams.count; i++) {
        const struct upstream *upstream = &follower->upstreams.items[i];
        sync_link_set_committed(upstream->link, upstream->parsed_offset);
    }
}

static void run_attempt(void *context)
{
    struct follower *follower = context;
    struct import *import = follower->import;
    if (import->sources.count == 0) {
        import__open_sources(import);
    }
    int64_t asked_ms = writer_now_ms(&follower->writer);
    size_t snapshot_count = open_upstreams(follower);
    if (!follower->has_replace_flag || follower->has_started) {
        follower_check_histories(follower);
    }
    if (snapshot_count == follower->upstreams.count) {
        if (!follower->may_load) {
            remote_throw("the target has data from another source, so nothing was copied; "
                         "--replace overwrites or deletes all keys that differ");
        }
        import__free_losses(import);
        follower->writer.checkpoint.empty_count = 0;
    }
    adopt_histories(follower, asked_ms);
    if (!follower->has_started) {
        writer_begin(&follower->writer);
        if (import->follows && follower->was_writable) { /* until all gateways have read the mark */
            thread_sleep_ns(EVENT_LEASE_MS * NS_PER_MS);
        }
    }
    follower->may_load = true;
    follower->has_started = true;
    follower->writer.checkpoint.follower_of = import->follows ? follower->origin : 0;
    if (snapshot_count > 0) {
        load_snapshots(follower);
    }
    start_streams(follower);
    if (import->follows) {
        follower->writes.written_ns = clock_now_ns(clock_system());
        printf("following; to cut over, stop the writes to the source and run: kill -USR1 %d\n",
               (int)getpid());
    }
    while (import->follows && !import__wants_cut_over()) {
        follower_step(follower);
    }
    follower_cut_over(follower);
}

static void end_attempt(struct follower *follower)
{
    for (size_t i = 0; i < follower->upstreams.count; i++) {
        struct upstream *upstream = &follower->upstreams.items[i];
        follower->import->is_hopeless |= sync_link_is_hopeless(upstream->link);
        sync_link_close(upstream->link);
        refetch_deinit(&upstream->refetch);
        parser_deinit(&upstream->parser);
        free(upstream->request);
        buf_deinit(&upstream->input);
        buf_deinit(&upstream->unit);
        buf_deinit(&upstream->last_key);
        buf_deinit(&upstream->retimed);
        ARRAY_DEINIT(&upstream->samples);
    }
    ARRAY_DEINIT(&follower->upstreams);
    load_deinit(&follower->load);
    follower->audit.position.side = 0; /* a cursor is valid only on its server */
    follower->audit.position.cursor = 0;
    remote_close(follower->import->target);
    follower->import->target = NULL;
    import__close_sources(follower->import);
}

static void run_attempts(void *context)
{
    struct follower *follower = context;
    struct import_writer *writer = &follower->writer;
    take_over(follower);
    for (char error[REMOTE_ERROR_BYTES]; !remote_try(run_attempt, follower, error);) {
        end_attempt(follower);
        follower->import->is_hopeless |= !follower->has_started;
        import__await_retry(follower->import, error);
        writer_drain(writer);
        writer_discard(writer);
    }
}

bool import__replicate(struct import *import, bool *is_complete, char error[REMOTE_ERROR_BYTES])
{
    struct follower follower = {.import = import,
                                .writes.quiet_ns = import->quiet_ns,
                                .arrival_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK)};
    bool has_finished = remote_try(run_attempts, &follower, error);
    end_attempt(&follower);
    if (import->follows && follower.writer.is_claimed && !follower.has_cut_over) {
        unlock_target(&follower);
    }
    key_set_clear(&follower.changed);
    writer_close(&follower.writer);
    close(follower.arrival_fd);
    *is_complete = follower.is_complete;
    return has_finished;
}
