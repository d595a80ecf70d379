/* Keeps the replay going, and measures how far it is behind. The stream has no times, so the lag in
 * seconds comes from samples of each source's offset. */
#include "gateway/redis/import/replica/follower.h"

#include "base/clock.h"
#include "gateway/redis/storage/hold.h"

#include <inttypes.h>
#include <xxhash.h>

enum {
    IDLE_WAIT_MS = 20,
    SAMPLE_MS = 1000,
    IDLE_PRINT_MS = 10 * 1000,
    LAG_MS_MAX = HOLD_MS / 3 * 2
};

void upstream_query(struct upstream *upstream, void (*step)(void *upstream))
{
    struct source *source = upstream->source;
    char error[REMOTE_ERROR_BYTES];
    if (source->remote != NULL && remote_try(step, upstream, error)) {
        return;
    }
    remote_close(source->remote);
    source->remote = NULL;
    source->remote =
        remote_open(&source->endpoint, "source", upstream->follower->import->timeout_ms);
    step(upstream);
}

void upstream_check_history(const struct upstream *upstream, const char *info)
{
    import__check_replication(upstream->source->remote, info);
    if (!bytes_equal(info_field(info, "\nmaster_replid:"),
                     bytes_of_string(upstream->start.position.id))) {
        remote_fail(upstream->source->remote, "its replication ID has changed");
    }
}

/* Notes the writes that the stream does not tell from expiry. A save lowers the count of changes. */
static void note_deletions(struct upstream *upstream, const struct source_status *status)
{
    const struct source_status *old = &upstream->status;
    if (!upstream->has_written && old->is_primary && status->offset != old->offset &&
        status->change_count != old->change_count && status->change_count > 0) {
        write_history_add(&upstream->follower->writes, clock_now_ns(clock_system()));
    }
    upstream->has_written = false;
}

static void read_status(void *context)
{
    struct upstream *upstream = context;
    struct remote *remote = upstream->source->remote;
    int64_t asked_ms = writer_now_ms(&upstream->follower->writer);
    import__check_topology(upstream->follower->import, upstream->source);
    remote_send(remote, "INFO");
    const char *info = remote_read_as(remote, REDIS_REPLY_STRING)->str;
    upstream_check_history(upstream, info);
    struct source_status status = {.offset = info_number(info, "\nmaster_repl_offset:")};
    status.is_primary = strstr(info, "\nrole:master") != NULL;
    if (status.is_primary) { /* a replica counts expiry as changes */
        status.change_count = info_number(info, "\nrdb_changes_since_last_save:");
    }
    for (uint32_t db = 0; db < LAYOUT_DATABASES; db++) {
        struct keyspace_line line = info_keyspace(info, db);
        status.persistent_counts[db] = line.persistent_count;
        status.has_field_ttls[db] = line.has_field_ttls;
    }
    struct bytes previous_id = info_field(info, "\nmaster_replid2:");
    if (strspn((const char *)previous_id.data, "0") < previous_id.size) {
        (void)snprintf(status.previous.id, sizeof(status.previous.id), "%.*s",
                       (int)previous_id.size, (const char *)previous_id.data);
        status.previous.offset = info_number(info, "\nsecond_repl_offset:") - 1;
    }
    struct bytes run_id = info_field(info, "\nrun_id:");
    status.run_hash = run_id.size > 0 ? XXH3_64bits(run_id.data, run_id.size) : 0;
    status.started_ms = writer_now_ms(&upstream->follower->writer) -
                        (uint32_t)info_number(info, "\nuptime_in_seconds:") * 1000LL;
    note_deletions(upstream, &status);
    upstream->status = status;
    upstream->predates_redis_7 = info_number(info, "\nredis_version:") < 7;
    ARRAY_PUSH(&upstream->samples, (struct offset_sample){status.offset, asked_ms});
}

void upstream_refresh(struct upstream *upstream)
{
    upstream_query(upstream, read_status);
}

bool follower_is_recent(const struct follower *follower, int64_t unix_ms)
{
    return unix_ms > writer_now_ms(&follower->writer) - LAG_MS_MAX;
}

static void pass_samples(struct upstream *upstream)
{
    struct stream_progress *progress = upstream->progress;
    if (!follower_is_recent(upstream->follower, progress->current_at_ms)) {
        progress->position.offset = STREAM_OFFSET_NONE;
        remote_throw("the import is two days behind, so a new snapshot is needed");
    }
    while (upstream->samples.count > 0 &&
           upstream->samples.items[0].offset <= progress->position.offset) {
        progress->current_at_ms = upstream->samples.items[0].at_ms;
        ARRAY_REMOVE(&upstream->samples, 0);
    }
}

static void report_lag(void *context)
{
    struct follower *follower = context;
    uint64_t lag_bytes = 0;
    uint64_t offsets = 0;
    int64_t oldest_ms = follower->sampled_ms;
    size_t stale_count = 0;
    for (size_t i = 0; i < follower->upstreams.count; i++) {
        struct upstream *upstream = &follower->upstreams.items[i];
        upstream_refresh(upstream);
        uint64_t offset = upstream->progress->position.offset;
        offsets += offset;
        stale_count += upstream->refetch.stale.set.count;
        if (upstream->status.offset > offset) {
            lag_bytes += upstream->status.offset - offset;
            int64_t at_ms = upstream->samples.items[0].at_ms;
            oldest_ms = at_ms < oldest_ms ? at_ms : oldest_ms;
        }
    }
    if (!follower->import->follows) {
        return;
    }
    /* The operator waits for a lag of 0, so that is printed only when a cut-over would be quick. */
    if (!follower->audit.has_scanned) {
        printf("comparing: %" PRIu64 " keys so far, %" PRIu64 " bytes behind\n",
               follower->audit.scanned_count, lag_bytes);
    } else if (stale_count > 0) {
        printf("copying %zu keys again, %" PRIu64 " bytes behind\n", stale_count, lag_bytes);
    } else if (lag_bytes > 0 || offsets != follower->printed_offsets ||
               follower->sampled_ms - follower->printed_ms >= IDLE_PRINT_MS) {
        printf("lag: %" PRIu64 " bytes, %" PRId64 " s\n", lag_bytes,
               (follower->sampled_ms - oldest_ms) / 1000);
        follower->printed_offsets = offsets;
        follower->printed_ms = follower->sampled_ms;
    }
}

static bool replay_and_report(struct follower *follower)
{
    bool has_worked = false;
    for (size_t i = 0; i < follower->upstreams.count; i++) {
        has_worked |= upstream_replay(&follower->upstreams.items[i]);
        pass_samples(&follower->upstreams.items[i]);
    }
    int64_t now_ms = writer_now_ms(&follower->writer);
    if (llabs(now_ms - follower->sampled_ms) >= SAMPLE_MS) {
        char error[REMOTE_ERROR_BYTES];
        follower->sampled_ms = now_ms;
        if (!remote_try(report_lag, follower, error)) {
            if (!has_worked) { /* a new attempt discards the spools */
                remote_throw("%s", error);
            }
            follower->sampled_ms = writer_now_ms(&follower->writer);
        }
    }
    return has_worked;
}

void follower_step(struct follower *follower)
{
    bool has_worked = replay_and_report(follower);
    if (follower->import->follows && !import__wants_cut_over()) {
        has_worked |= follower_audit(follower, has_worked);
    }
    if (!has_worked) {
        sync_link_wait(follower->arrival_fd, IDLE_WAIT_MS);
    }
}

void follower_catch_up(struct follower *follower)
{
    for (size_t i = 0; i < follower->upstreams.count; i++) {
        struct upstream *upstream = &follower->upstreams.items[i];
        upstream_refresh(upstream);
        const uint64_t goal = upstream->status.offset;
        while (upstream->progress->position.offset < goal || upstream->progress->has_stale_keys) {
            sync_link_demand(upstream->link,
                             upstream->progress->has_stale_keys ? upstream->status.offset : goal);
            follower_step(follower);
        }
    }
}

void follower_copy_libraries(struct follower *follower)
{
    for (size_t i = 0; i < follower->upstreams.count; i++) {
        upstream_refresh(&follower->upstreams.items[i]); /* reconnects if necessary */
    }
    import__read_libraries(follower->import);
    writer_copy_libraries(&follower->writer);
    follower->libraries_changed = false;
}
