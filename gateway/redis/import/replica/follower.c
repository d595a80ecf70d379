/* Decides whether an import may resume, and runs attempts until one reaches the cut-over. */
#include "gateway/redis/import/replica/follower.h"

#include <inttypes.h>
#include <sys/eventfd.h>
#include <unistd.h>
#include <xxhash.h>

enum { SNAPSHOT_WAIT_MS = 100, UPTIME_ERROR_MS = 2000 };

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
    follower->changed.is_complete = checkpoint->is_verified && !import->follows;
    checkpoint->is_verified = false;
    checkpoint->positions = 0;
}

/* ---- an attempt ---- */

/* Leaves the checkpoint with one stream for each source, in their order. */
static void match_streams(struct follower *follower)
{
    const struct import *import = follower->import;
    struct import_checkpoint *checkpoint = &follower->writer.checkpoint;
    size_t old_count = checkpoint->streams.count;
    for (size_t i = 0; i < import->sources.count; i++) {
        const struct source *source = &import->sources.items[i];
        struct stream_progress stream = {.slots_hash =
                                             XXH3_64bits(source->slots, sizeof(source->slots))};
        for (size_t k = 0; k < old_count; k++) {
            const struct stream_progress *old = &checkpoint->streams.items[k];
            if (old->slots_hash == stream.slots_hash &&
                follower_is_recent(follower, old->current_at_ms)) {
                stream = *old;
            }
        }
        ARRAY_PUSH(&checkpoint->streams, stream);
    }
    while (old_count-- > 0) {
        ARRAY_REMOVE(&checkpoint->streams, 0);
    }
}

/* A Redis without persistence restarts empty. The target then has the only copy of its data. */
static void refuse_restarted_source(const struct upstream *upstream)
{
    struct follower *follower = upstream->follower;
    const char *id = upstream->progress->position.id;
    if ((!follower->has_replace_flag || follower->has_started) && id[0] != '\0' &&
        strcmp(id, upstream->start.position.id) != 0 &&
        strcmp(id, upstream->status.previous_id) != 0 &&
        upstream->status.started_ms + UPTIME_ERROR_MS > upstream->progress->current_at_ms) {
        follower->import->is_hopeless = true;
        remote_throw("source %s has restarted and may have lost data; to keep the target's data, "
                     "run IMPORT STOP on the target; to overwrite it, use --replace",
                     upstream->source->endpoint.address);
    }
}

/* Returns how many of them send a snapshot. */
static size_t open_upstreams(struct follower *follower)
{
    struct import *import = follower->import;
    int64_t asked_ms = writer_now_ms(&follower->writer);
    match_streams(follower);
    ARRAY_RESIZE(&follower->upstreams, import->sources.count);
    for (size_t i = 0; i < follower->upstreams.count; i++) {
        struct upstream *upstream = &follower->upstreams.items[i];
        upstream->follower = follower;
        upstream->source = &import->sources.items[i];
        upstream->progress = &follower->writer.checkpoint.streams.items[i];
        upstream->link = sync_link_open((struct sync_options){
            &upstream->source->endpoint, import->spool_directory, import->timeout_ms,
            follower->arrival_fd, upstream->progress->position});
    }
    size_t snapshot_count = 0;
    for (size_t i = 0; i < follower->upstreams.count; i++) {
        struct upstream *upstream = &follower->upstreams.items[i];
        upstream->start = sync_link_await_start(upstream->link);
        upstream_refresh(upstream);
        if (upstream->start.has_snapshot) {
            refuse_restarted_source(upstream);
            snapshot_count++;
            upstream->progress->position = (struct stream_position){0};
            upstream->progress->current_at_ms = asked_ms;
        } else {
            printf("resuming from %s at offset %" PRIu64 "\n", upstream->source->endpoint.address,
                   upstream->start.position.offset);
        }
    }
    return snapshot_count;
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
    writer_commit(&follower->writer, NULL); /* the old positions are void from here on */
    follower->changed.is_complete = false;
    load_begin(load, &follower->writer);
    for (size_t i = 0; i < follower->upstreams.count; i++) {
        struct upstream *upstream = &follower->upstreams.items[i];
        if (upstream->start.has_snapshot) {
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
    writer_commit(&follower->writer, NULL);
    follower_copy_libraries(follower);
    for (size_t i = 0; i < follower->upstreams.count; i++) {
        const struct upstream *upstream = &follower->upstreams.items[i];
        sync_link_acknowledge(upstream->link, upstream->parsed_offset);
    }
}

static void run_attempt(void *context)
{
    struct follower *follower = context;
    struct import *import = follower->import;
    if (import->sources.count == 0) {
        import__open_sources(import);
    }
    size_t snapshot_count = open_upstreams(follower);
    if (snapshot_count == follower->upstreams.count) {
        if (!follower->may_load) {
            remote_throw("the target has data from another source, so nothing was copied; "
                         "--replace overwrites or deletes all keys that differ");
        }
        import__free_losses(import);
        follower->writer.checkpoint.empty_count = 0;
    }
    if (!follower->has_started) {
        writer_begin(&follower->writer);
    }
    follower->may_load = true;
    follower->has_started = true;
    follower->writer.checkpoint.follower_of = import->follows ? follower->origin : 0;
    if (snapshot_count > 0) {
        load_snapshots(follower);
    }
    start_streams(follower);
    if (import->follows) {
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
        writer->batch.commands.size = 0;
        writer->batch.units.count = 0;
        writer->oversized.size = 0;
    }
}

bool import__replicate(struct import *import, bool *is_complete, char error[REMOTE_ERROR_BYTES])
{
    struct follower follower = {.import = import,
                                .arrival_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK)};
    bool has_finished = remote_try(run_attempts, &follower, error);
    end_attempt(&follower);
    changed_keys_deinit(&follower.changed);
    writer_close(&follower.writer);
    close(follower.arrival_fd);
    *is_complete = follower.is_complete;
    return has_finished;
}
