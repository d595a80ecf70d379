/* See mark.h. */
#include "backup/write/mark.h"

#include "backup/backup.h"
#include "base/assert.h"
#include "client/batching.h"
#include "client/snapshot/cluster_snapshot.h"
#include "client/watch/watch_journal.h"
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#define WATCH_TIMEOUT_MS    30000
#define SNAPSHOT_TIMEOUT_NS (15 * NS_PER_S)
#define SKEW_REPORTED_MS    1000

static uint64_t wall_ms(const struct mark_source *source)
{
    return clock_wall_ns(source->clock) / NS_PER_MS;
}

/* A leader read its clock, `server_ms`, between `began_ms` and now. */
static void check_skew(struct mark_source *source, uint64_t began_ms, uint64_t server_ms)
{
    uint64_t now_ms = wall_ms(source);
    uint64_t skew_ms = server_ms < began_ms ? began_ms - server_ms
                       : server_ms > now_ms ? server_ms - now_ms
                                            : 0;
    if (skew_ms > SKEW_REPORTED_MS && !source->reported_skew) {
        fprintf(stderr,
                "warning: a server's clock is %" PRIu64 " ms %s this machine's clock, which "
                "restore --until uses; synchronize the clocks\n",
                skew_ms, server_ms < began_ms ? "behind" : "ahead of");
        source->reported_skew = true;
    } else if (skew_ms == 0) {
        source->reported_skew = false;
    }
}

/* Reads where a new watch would begin, which needs no log entry. If the previous mark is a point and no shard has
 * changed since, then that point is still the cluster's state. */
static bool take_positions(struct mark_source *source, struct mark *out, char *why, size_t why_size)
{
    struct skv_watch *watch;
    out->time_ms = wall_ms(source);
    if (watch_open_journal(source->client, NULL, NULL, WATCH_TIMEOUT_MS, &watch, why, why_size) !=
        SKV_OK) {
        return false;
    }
    uint32_t count = 0;
    struct watch_place *places = watch_journal_places(watch, &count);
    /* A prepared transaction may have committed without a change so far. */
    out->idle = out->kind == MARK_POINT && !watch_begun_with_prepared(watch) &&
                out->versions.count == count;
    ARRAY_RESIZE(&out->versions, count);
    for (uint32_t i = 0; i < out->versions.count; i++) {
        out->idle = out->idle && out->versions.items[i] == places[i].after;
        out->versions.items[i] = places[i].after;
    }
    free(places);
    uint64_t server_ms = watch_begun_ms(watch);
    if (server_ms != 0) {
        check_skew(source, out->time_ms, server_ms);
    }
    skv_watch_close(watch);
    return true;
}

/* Replaces the positions in *out. */
static bool take_snapshot(struct mark_source *source, struct mark *out, char *why, size_t why_size)
{
    const struct cluster_snapshot_options options = {.linearizable = true,
                                                     .timeout_ns = SNAPSHOT_TIMEOUT_NS};
    struct cluster_snapshot snapshot;
    int error = cluster_snapshot_take(source->client, &options, &snapshot, why, why_size);
    if (error != 0) {
        return false;
    }
    if (!snapshot.linearizable) {
        (void)snprintf(why, why_size, "a server runs 0.3.0 or earlier");
        cluster_snapshot_free(&snapshot);
        return false;
    }
    ARRAY_RESIZE(&out->versions, snapshot.shard_count);
    shard_map_unref(out->map);
    out->map = snapshot.map->prefix_count > 0 ? shard_map_ref(snapshot.map) : NULL;
    out->kind = MARK_POINT;
    out->time_ms = snapshot.instant_us / 1000;
    for (uint32_t i = 0; i < out->versions.count; i++) {
        out->versions.items[i] = snapshot.shards[i].version;
    }
    cluster_snapshot_free(&snapshot);
    return true;
}

void mark_take(struct mark_source *source, struct mark *mark)
{
    char why[BACKUP_WHY_BYTES] = "";
    /* Positions come first. While a group is down, a snapshot would fail, and would pause writes in the other groups
     * for nothing. */
    bool taken = take_positions(source, mark, why, sizeof(why));
    mark->idle = taken && mark->idle;
    taken = taken && (mark->idle || take_snapshot(source, mark, why, sizeof(why)));
    clock_samples_take(source->client, source->clock, client_shard_count(source->client),
                       &mark->clocks);
    if (taken && mark->clocks.unsupported) {
        (void)snprintf(why, sizeof(why), "%s", skv_code_text(SKV_UNSUPPORTED));
        taken = mark->idle = false;
    }
    if (!taken && !source->reported_failure) {
        fprintf(stderr, "note: %s; later times cannot be restored until this is resolved\n", why);
    }
    source->reported_failure = !taken;
    mark->kind = taken ? mark->kind : MARK_NONE;
}
