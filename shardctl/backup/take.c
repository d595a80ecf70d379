/* shardctl backup: the rows of all shards into a place (backup.h), or what changed since the backup before.
 *
 * All shards are read from one cluster snapshot (pin.h). If a view of it is lost, the backup starts over with a new
 * snapshot; it keeps the file of a shard that has the same version and checksum there. Without a snapshot there is no
 * backup. An interrupted backup is never resumed.
 *
 * Two shards are read at a time (moment.h): while one's piece is written, the servers read the other's. When its last
 * row is in its file, the group's replicas count what they have at that moment, each on its own disk, while the next
 * shards are read already; only a shard whose rows are those gets into the manifest, and the manifest is written when
 * all shards are. A shard whose changes cannot be told, or do not add up to what the replicas
 * count, is read again whole. Thread: main.
 *
 * A view is lost when a restarted replica becomes leader, or a group leaves and is shut down.
 * Ctrl-C releases the snapshot; after SIGKILL the replicas keep it for ten minutes. An incremental
 * backup receives all keys but only the new values. It stores those, the deleted keys and all rows
 * with a TTL; a split or merged range is saved in full. The backup slows down while writes take a
 * quarter longer than usual. */
#include "shardctl/ctl.h"

#include "backup/write/clock_sampler.h"
#include "backup/write/moment.h"
#include "backup/write/pin.h"
#include "backup/write/rate.h"
#include "backup/write/shard_copy.h"
#include "backup/write/turns.h"
#include "base/assert.h"
#include "shardctl/backup/commands.h"
#include "shardctl/backup/policy_fetch.h"
#include "shardctl/backup/saved_ca.h"
#include "shardctl/backup/summary.h"
#include "shardctl/etcd/backup.h"
#include "shardctl/progress.h"
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum {
    LANES = 2,
    LANE_MERGE_BYTES_MIN = 32 * 1024 * 1024,
    WAITING_MAX = 8,    /* shards whose rows are counted; a group holds KV_HOLDS_MAX moments */
    TRIES_MAX = 5,      /* of a shard whose rows were others */
    SNAPSHOT_LOST = -1, /* in place of an exit code; taker->lost_why has the reason */
};

struct waiting {
    const struct turn *turn;
    uint32_t tries;
    struct moment *moment;
    bool reused; /* its file was written from an earlier snapshot */
};

struct file_state {
    bool confirmed; /* its file has the rows that the replicas counted */
    bool expires;   /* a row has a TTL, so the file fits no other snapshot */
};

struct lane {                /* a shard that is read */
    const struct turn *turn; /* NULL: none */
    uint32_t tries;
    struct moment *moment;
    struct shard_copy copy;
};

struct taker {
    struct ctl *ctl;
    const char *path;
    struct skv_client *client;
    struct config *config;
    struct pin pin; /* not held for the backup of an etcd keyspace */
    char lost_why[RPC_ERROR_TEXT_BYTES_MAX];
    struct file_state *states; /* for each shard */
    uint32_t lane_count;
    struct turns turns;
    uint32_t turn; /* the next one */
    struct place *place;
    struct catalog catalog;             /* of what was there before */
    const struct catalog_entry *parent; /* NULL: all rows are saved */
    char folder[BACKUP_NAME_BYTES_MAX]; /* in the place */
    bool has_folder;                    /* false: `folder` is not this backup's to remove */
    struct manifest manifest;
    /* for each shard: NULL, or why it was saved whole although there is a parent */
    char **whole_why;
    struct waiting waiting[WAITING_MAX]; /* whose turn it is comes first */
    uint32_t waiting_count;
    struct rate rate;
    struct progress progress;
    uint32_t saved_count; /* shards whose files are known to be right */
    uint64_t rows;        /* read, for the progress */
};

/* ---- one shard ---- */

static int fail_write(struct taker *taker, uint32_t shard, const char *why)
{
    char name[BACKUP_NAME_BYTES_MAX];
    char path[BACKUP_PATH_BYTES_MAX];
    shard_file_name(shard, name);
    place_name(taker->folder, name, path);
    progress_end(&taker->progress);
    return ctl_fail(taker->ctl, CTL_NOT_DONE, "cannot write %s/%s: %s", taker->path, path, why);
}

/* Nobody answered who could have the shard's rows. */
static bool is_silence(int error)
{
    return error == ERR_UNAVAILABLE || error == ERR_NOT_LEADER || error == ERR_NO_QUORUM ||
           error == ERR_TIMEOUT || error == ERR_CANCELED || error == ERR_SHUTDOWN;
}

static int fail_shard(struct taker *taker, uint32_t shard, int error, const char *why)
{
    struct ctl *ctl = taker->ctl;
    progress_end(&taker->progress);
    return ctl_fail(ctl, is_silence(error) ? CTL_UNREACHABLE : CTL_NOT_DONE,
                    "shard %" PRIu32 ": %s. %" PRIu32 " of %" PRIu32 " shards had been saved; %s "
                    "has no %sbackup. Run the command again to start over",
                    shard, why[0] != '\0' ? why : err_text(error), taker->saved_count,
                    taker->manifest.shard_count, taker->path,
                    catalog_newest(&taker->catalog) != NULL ? "new " : "");
}

/* A view that cannot be read: the end of the snapshot, or of the backup. */
static int fail_view(struct taker *taker, const struct moment *moment, int error)
{
    if (!moment_is_lost(moment, error)) {
        return fail_shard(taker, moment->shard, error, moment->why);
    }
    (void)snprintf(taker->lost_why, sizeof(taker->lost_why), "shard %" PRIu32 ": %.200s",
                   moment->shard, moment->why[0] != '\0' ? moment->why : err_text(error));
    return SNAPSHOT_LOST;
}

/* False: copy->why. */
static bool put_rows(struct taker *taker, struct shard_copy *copy,
                     const struct msg_scan_response *rows)
{
    uint64_t before = copy->sums.bytes;
    bool good = true;
    for (uint32_t i = 0; i < rows->row_count && good; i++) {
        const struct msg_scan_row *row = &rows->rows[i];
        taker->states[copy->writer.id.shard].expires |= row->ttl_ms != 0;
        good = shard_copy_put(copy,
                              &(struct shard_row){row->key, row->version, row->ttl_ms, row->value});
    }
    taker->rows += rows->row_count;
    /* Of values that are left out, too: the servers read them all the same. */
    uint64_t bytes = copy->sums.bytes - before;
    rate_give_way(&taker->rate, bytes, rows->strained, clock_now_ns(taker->ctl->clock));
    rate_wait(&taker->rate, bytes, taker->ctl->clock);
    return good && (!rows->end || shard_copy_end(copy));
}

/* The shard is saved whole, although others are not. */
static void give_up_changes(struct taker *taker, uint32_t shard, const char *why)
{
    free(taker->whole_why[shard]);
    taker->whole_why[shard] = mem_strdup(why);
}

/* What its changes stand on; NULL: all rows are wanted. */
static const struct catalog_entry *parent_of(const struct taker *taker, uint32_t shard)
{
    return taker->whole_why[shard] == NULL ? taker->parent : NULL;
}

/* When the moment was held, which may have been together with that of an earlier shard. */
static uint64_t time_of(const struct taker *taker, const struct moment *moment)
{
    uint64_t time_ms = moment->held_ms;
    for (uint32_t i = 0; i < taker->manifest.shard_count && time_ms == 0; i++) {
        const struct manifest_shard *shard = &taker->manifest.shards[i];
        bool same =
            shard->group == client_group_id(moment->group) && shard->moment == moment->index;
        time_ms = same ? shard->time_ms : 0;
    }
    return time_ms;
}

static void drop_moment(struct moment *moment)
{
    moment_close(moment);
    free(moment);
}

static int open_moment(struct taker *taker, const struct turn *turn, struct moment *moment)
{
    ASSERT(taker->pin.held);
    return moment_open_pinned(moment, taker->client, &taker->pin.snapshot, turn->shard,
                              taker->ctl->timeout_ns);
}

/* ---- lanes; the answers are exit codes ---- */

/* The file of the lane's moment, without rows. One that can hold no changes is begun anew, for all rows. */
static int open_file(struct taker *taker, struct lane *lane)
{
    uint32_t shard = lane->moment->shard;
    if (parent_of(taker, shard) != NULL &&
        !manifest_same_shard(&taker->manifest, &taker->parent->manifest, shard)) {
        give_up_changes(taker, shard, "its range is new, or was split or merged");
    }
    while (!shard_copy_open(&lane->copy, &taker->catalog, parent_of(taker, shard), taker->folder,
                            (struct shard_file_id){taker->manifest.id, shard, false})) {
        give_up_changes(taker, shard, lane->copy.why);
        if (!shard_copy_close(&lane->copy, false)) {
            return fail_write(taker, shard, lane->copy.writer.why);
        }
    }
    moment_rewind(lane->moment, lane->copy.known_version);
    return CTL_DONE;
}

static int close_file(struct taker *taker, struct lane *lane, bool complete)
{
    const struct moment *moment = lane->moment;
    const struct shard_copy *copy = &lane->copy;
    bool written = shard_copy_close(&lane->copy, complete);
    taker->manifest.shards[moment->shard] =
        (struct manifest_shard){.file_bytes = copy->writer.offset,
                                .sums = copy->sums,
                                .stored = copy->writer.sums,
                                .changes = copy->writer.id.changes,
                                .group = client_group_id(moment->group),
                                .moment = moment->index,
                                .time_ms = time_of(taker, moment)};
    return written ? CTL_DONE : fail_write(taker, moment->shard, copy->writer.why);
}

static int begin_lane(struct taker *taker, struct lane *lane, const struct turn *turn,
                      uint32_t tries)
{
    *lane =
        (struct lane){.turn = turn, .tries = tries, .moment = mem_calloc(1, sizeof(struct moment))};
    taker->states[turn->shard] = (struct file_state){0};
    int error = open_moment(taker, turn, lane->moment);
    return error == 0 ? open_file(taker, lane) : fail_view(taker, lane->moment, error);
}

static void drop_lane(struct lane *lane)
{
    if (lane->turn != NULL) {
        (void)shard_copy_close(&lane->copy, false);
        drop_moment(lane->moment);
        lane->turn = NULL;
    }
}

/* The file is whole, and the group is asked to count. */
static int end_lane(struct taker *taker, struct lane *lane)
{
    ASSERT_CMP(taker->waiting_count, <, WAITING_MAX);
    taker->waiting[taker->waiting_count++] =
        (struct waiting){lane->turn, lane->tries, lane->moment, false};
    lane->turn = NULL;
    return CTL_DONE;
}

/* Of this shard and those that wait: a replica counts them all at once. */
static uint64_t bytes_to_count(const struct taker *taker, uint32_t shard)
{
    uint64_t bytes = taker->manifest.shards[shard].sums.bytes;
    for (uint32_t i = 0; i < taker->waiting_count; i++) {
        bytes += taker->manifest.shards[taker->waiting[i].turn->shard].sums.bytes;
    }
    return bytes;
}

/* One piece of the shard's rows into its file. After the last one the lane is free. */
static int step_lane(struct taker *taker, struct lane *lane)
{
    struct moment *moment = lane->moment;
    moment->piece_bytes = rate_piece_bytes(&taker->rate);
    moment->hurry = taker->rate.bytes_a_second == 0;
    int error = moment_read(moment);
    bool going = error != 0 || put_rows(taker, &lane->copy, &moment->rows);
    bool whole = error == 0 && moment->rows.end;
    progress_show(&taker->progress, taker->rows, taker->turn, taker->turns.count,
                  clock_now_ns(taker->ctl->clock));
    if (!going) {
        give_up_changes(taker, moment->shard, lane->copy.why);
        int code = close_file(taker, lane, false);
        return code == CTL_DONE ? open_file(taker, lane) : code;
    }
    if (error == 0 && !whole && !lane->copy.writer.failed) {
        return CTL_DONE;
    }
    int code = close_file(taker, lane, whole);
    if (code != CTL_DONE) {
        return code;
    }
    error = error != 0 ? error : moment_ask_sums(moment, bytes_to_count(taker, moment->shard));
    if (error == 0) {
        return end_lane(taker, lane);
    }
    return fail_view(taker, moment, error);
}

/* All of one shard again, while others wait. */
static int copy_shard(struct taker *taker, const struct turn *turn, uint32_t tries)
{
    struct lane lane;
    int code = begin_lane(taker, &lane, turn, tries);
    while (code == CTL_DONE && lane.turn != NULL) {
        code = step_lane(taker, &lane);
    }
    drop_lane(&lane);
    return code;
}

/* For a spare, or a shard that was never assigned. */
static int write_empty(struct taker *taker, uint32_t shard)
{
    struct shard_writer writer;
    shard_writer_open(&writer, taker->place, taker->folder,
                      (struct shard_file_id){taker->manifest.id, shard, false});
    bool written = shard_writer_close(&writer, true);
    taker->manifest.shards[shard] = (struct manifest_shard){
        .file_bytes = writer.offset, .change = taker->pin.snapshot.shards[shard].version};
    taker->saved_count++;
    return written ? CTL_DONE : fail_write(taker, shard, writer.why);
}

static bool can_reuse_file(const struct taker *taker, uint32_t shard)
{
    return taker->states[shard].confirmed && !taker->states[shard].expires &&
           taker->manifest.shards[shard].change == taker->pin.snapshot.shards[shard].version;
}

/* Keeps the shard's file from a lost snapshot, if the replicas count the same rows in this one. */
static int reuse_file(struct taker *taker, const struct turn *turn)
{
    struct manifest_shard *shard = &taker->manifest.shards[turn->shard];
    struct moment *moment = mem_calloc(1, sizeof(*moment));
    int error = open_moment(taker, turn, moment);
    moment->hurry = taker->rate.bytes_a_second == 0;
    error = error != 0 ? error : moment_ask_sums(moment, bytes_to_count(taker, turn->shard));
    if (error != 0) {
        int code = fail_view(taker, moment, error);
        drop_moment(moment);
        return code;
    }
    shard->group = client_group_id(moment->group);
    shard->moment = moment->index;
    shard->time_ms = moment->held_ms;
    taker->rows += shard->sums.rows;
    taker->waiting[taker->waiting_count++] = (struct waiting){turn, 0, moment, true};
    return CTL_DONE;
}

/* ---- what the replicas count ---- */

static void put_last_first(struct taker *taker)
{
    if (taker->waiting_count > 1) {
        struct waiting last = taker->waiting[taker->waiting_count - 1];
        memmove(taker->waiting + 1, taker->waiting,
                (taker->waiting_count - 1) * sizeof(struct waiting));
        taker->waiting[0] = last;
    }
}

/* Of the shard that has waited for longest: whether its file has the rows that the group has. */
static int settle_oldest(struct taker *taker)
{
    struct waiting oldest = taker->waiting[0];
    struct manifest_shard *shard = &taker->manifest.shards[oldest.turn->shard];
    struct backup_sums counted = {0};
    taker->waiting_count--;
    memmove(taker->waiting, taker->waiting + 1, taker->waiting_count * sizeof(struct waiting));
    int error = moment_take_sums(oldest.moment, &counted);
    bool equal = error == 0 && backup_sums_equal(&counted, &shard->sums);
    int code = CTL_DONE;
    shard->change = oldest.moment->change;
    taker->states[oldest.turn->shard].confirmed = equal;
    if (equal) {
        taker->saved_count++;
        taker->manifest.total.rows += shard->sums.rows;
        taker->manifest.total.bytes += shard->sums.bytes;
    } else if (error == 0 && oldest.tries + 1 < TRIES_MAX) {
        if (shard->changes && !oldest.reused) {
            give_up_changes(taker, oldest.turn->shard,
                            "the previous backup plus the changes did not match the group's "
                            "checksum");
        }
        code = copy_shard(taker, oldest.turn, oldest.tries + 1);
        put_last_first(taker); /* if it is wrong again, the others need not be read for nothing */
    } else if (error != 0) {
        code = fail_view(taker, oldest.moment, error);
    } else {
        char why[160];
        (void)snprintf(why, sizeof(why),
                       "the %" PRIu64 " rows read fail the checksum of group %" PRIu64
                       " (%" PRIu64 " rows); shardctl scrub finds the corrupt replica",
                       shard->sums.rows, shard->group, counted.rows);
        code = fail_shard(taker, oldest.turn->shard, ERR_CORRUPT, why);
    }
    drop_moment(oldest.moment);
    return code;
}

static bool has_no_rows(const struct taker *taker, uint32_t shard)
{
    const struct config *config = taker->config;
    return shard_map_is_range(config->map, shard)
               ? key_interval_is_empty(manifest_keys(&taker->manifest, shard))
               : config->owners[shard] == 0 && config->sources[shard] == 0;
}

/* Gives the lane the next shard that has rows. */
static int begin_next(struct taker *taker, struct lane *lane)
{
    int code = CTL_DONE;
    while (code == CTL_DONE && lane->turn == NULL && taker->turn < taker->turns.count &&
           taker->waiting_count < WAITING_MAX) {
        const struct turn *turn = &taker->turns.items[taker->turn++];
        code = has_no_rows(taker, turn->shard)      ? write_empty(taker, turn->shard)
               : can_reuse_file(taker, turn->shard) ? reuse_file(taker, turn)
                                                    : begin_lane(taker, lane, turn, 0);
    }
    return code;
}

static int take_shards(struct taker *taker)
{
    struct lane lanes[LANES] = {0};
    int code = CTL_DONE;
    bool busy;
    do {
        busy = taker->turn < taker->turns.count;
        for (uint32_t i = 0; i < taker->lane_count && code == CTL_DONE; i++) {
            code = begin_next(taker, &lanes[i]);
            if (code == CTL_DONE && lanes[i].turn != NULL) {
                busy = true;
                code = step_lane(taker, &lanes[i]);
            }
            while (code == CTL_DONE && taker->waiting_count == WAITING_MAX) {
                code = settle_oldest(taker); /* which may read it again, and have it wait again */
            }
        }
    } while (code == CTL_DONE && busy);
    while (code == CTL_DONE && taker->waiting_count > 0) {
        code = settle_oldest(taker);
    }
    for (uint32_t i = 0; i < LANES; i++) { /* after a failure */
        drop_lane(&lanes[i]);
    }
    for (uint32_t i = 0; i < taker->waiting_count; i++) {
        drop_moment(taker->waiting[i].moment);
    }
    taker->waiting_count = 0;
    return code;
}

/* ---- all of it ---- */

static void sample_clock(struct taker *taker)
{
    struct clock_samples samples = {0};
    clock_samples_take(taker->client, taker->ctl->clock, taker->config->shard_count, &samples);
    if (samples.list.count > 0) {
        taker->manifest.clock = samples.list.items[0];
    }
    ARRAY_DEINIT(&samples.list);
}

/* Adopts the snapshot's shards. No file of an earlier snapshot is reused for a range with other bounds. */
static void adopt_map(struct taker *taker)
{
    struct manifest *manifest = &taker->manifest;
    const struct cluster_snapshot *snapshot = &taker->pin.snapshot;
    const struct shard_map *map = snapshot->map;
    size_t count = map->shard_count;
    manifest->shards = mem_realloc(manifest->shards, count * sizeof(*manifest->shards));
    taker->states = mem_realloc(taker->states, count * sizeof(*taker->states));
    taker->whole_why = mem_realloc(taker->whole_why, count * sizeof(*taker->whole_why));
    config_set_map(taker->config, map);
    for (uint32_t i = map->hash_count; i < count; i++) {
        bool is_new = i >= manifest->shard_count;
        if (is_new || !key_interval_equal(manifest_keys(manifest, i), shard_map_keys(map, i))) {
            free(is_new ? NULL : taker->whole_why[i]);
            taker->whole_why[i] = NULL;
            taker->states[i] = (struct file_state){0};
            manifest->shards[i] = (struct manifest_shard){0};
        }
        taker->config->owners[i] = snapshot->shards[i].group;
    }
    shard_map_unref(manifest->map);
    manifest->map = map->prefix_count > 0 ? shard_map_ref(map) : NULL;
    manifest->shard_count = map->shard_count;
    turns_deinit(&taker->turns);
    turns_init(&taker->turns, taker->config);
}

static int pin_snapshot(struct taker *taker)
{
    int error =
        pin_take(&taker->pin, taker->client, taker->config, BYTES_EMPTY, taker->ctl->timeout_ns);
    const char *why = taker->pin.why[0] != '\0' ? taker->pin.why : err_text(error);
    if (error == 0 && taker->pin.snapshot.shard_count < taker->manifest.shard_count) {
        error = ERR_CONFIG_BEHIND;
        why = "it has fewer shards than the previous snapshot";
    } else if (error == 0) {
        adopt_map(taker);
    }
    taker->manifest.consistent = error == 0;
    taker->manifest.linearizable = error == 0 && taker->pin.snapshot.linearizable;
    if (taker->manifest.linearizable) {
        sample_clock(taker);
    }
    if (error != 0) {
        return ctl_fail(taker->ctl, is_silence(error) ? CTL_UNREACHABLE : CTL_NOT_DONE,
                        "cannot take a snapshot of the cluster: %s%s. %s has no %sbackup", why,
                        error == ERR_UNSUPPORTED
                            ? "; upgrade all servers, and run 'shardctl upgrade finish'"
                            : "",
                        taker->path, catalog_newest(&taker->catalog) != NULL ? "new " : "");
    }
    return CTL_DONE;
}

/* The backup's name comes from this time. */
static void set_begun(struct taker *taker)
{
    const struct catalog_entry *newest = catalog_newest(&taker->catalog);
    uint64_t begun_ms = taker->pin.held ? taker->pin.snapshot.began_ms
                                        : clock_wall_ns(taker->ctl->clock) / NS_PER_MS;
    /* A clock that was set back must not make it older than those before. */
    if (newest != NULL && newest->manifest.ended_ms >= begun_ms) {
        begun_ms = newest->manifest.ended_ms + 1;
    }
    taker->manifest.begun_ms = begun_ms;
    const struct cluster_snapshot *snapshot = &taker->pin.snapshot;
    bool has_lag = taker->pin.held && snapshot->ended_ms > snapshot->began_ms;
    taker->manifest.ttl_lag_ms = has_lag ? snapshot->ended_ms - snapshot->began_ms : 0;
}

/* The directory has the backup's first name. It keeps it after a lost snapshot, because a bucket
 * cannot rename the files that are reused. */
static int make_folder(struct taker *taker)
{
    taker->has_folder = true;
    if (taker->catalog.count == 0 && !taker->place->shared) {
        return CTL_DONE; /* the first backup is stored in the destination itself */
    }
    backup_name(taker->manifest.begun_ms, taker->manifest.id, taker->folder);
    if (!taker->place->ops->make_folder(taker->place, taker->folder)) {
        taker->has_folder = false;
        return ctl_fail(taker->ctl, CTL_NOT_DONE, "cannot create the directory %s/%s: %s",
                        taker->path, taker->folder, taker->place->why);
    }
    return CTL_DONE;
}

/* Writes the files of all shards, and starts over when the snapshot is lost. */
static int take_snapshots(struct taker *taker)
{
    for (int taken = 0; taken < PIN_SNAPSHOTS_MAX; taken++) {
        taker->turn = taker->saved_count = 0;
        taker->rows = 0;
        taker->manifest.total = (struct backup_sums){0};
        int code = pin_snapshot(taker);
        set_begun(taker);
        code = code == CTL_DONE && taken == 0 ? make_folder(taker) : code;
        if (code == CTL_DONE && taken > 0) {
            fprintf(stderr, "note: the snapshot was lost (%s); starting over\n", taker->lost_why);
        }
        /* After the snapshot, so that the policy is no older than the rows that it protects. */
        code = code == CTL_DONE ? policy_fetch(taker->ctl, &taker->manifest.policy) : code;
        code = code == CTL_DONE ? saved_ca_fetch(taker->ctl, taker->place, &taker->manifest) : code;
        code = code == CTL_DONE ? take_shards(taker) : code;
        progress_end(&taker->progress);
        pin_release(&taker->pin);
        if (code != SNAPSHOT_LOST) {
            return code;
        }
    }
    return ctl_fail(taker->ctl, CTL_NOT_DONE,
                    "the snapshot was lost %d times (%s). %s has no %sbackup; run the command "
                    "again when no servers are being restarted",
                    PIN_SNAPSHOTS_MAX, taker->lost_why, taker->path,
                    catalog_newest(&taker->catalog) != NULL ? "new " : "");
}

static int take_keyspace(struct taker *taker, const char *name)
{
    struct keyspace *keyspace = keyspace_create(taker->ctl, taker->client, bytes_of_string(name));
    taker->manifest.keyspace = mem_strdup(name);
    taker->manifest.shard_count = 1;
    set_begun(taker);
    int code = make_folder(taker);
    if (code == CTL_DONE) {
        code = keyspace_save(keyspace, taker->place, taker->folder, taker->rate, &taker->manifest);
    }
    keyspace_destroy(keyspace);
    return code;
}

/* What the new backup can stand on. */
static void find_parent(struct taker *taker, bool whole)
{
    const struct catalog_entry *newest = catalog_newest(&taker->catalog);
    uint32_t shard_count = taker->manifest.shard_count;
    taker->whole_why = mem_calloc(shard_count, sizeof(*taker->whole_why));
    if (!whole && newest != NULL && manifest_hash_count(&newest->manifest) == shard_count) {
        taker->parent = newest;
        taker->manifest.parent = newest->manifest.id;
    } else if (!whole && newest != NULL) {
        for (uint32_t i = 0; i < shard_count; i++) {
            give_up_changes(taker, i, "the previous backup is of a cluster with different shards");
        }
    }
}

/* Where nobody can be kept out, what the changes stand on may have been pruned meanwhile. */
static bool has_lost_parent(struct taker *taker)
{
    struct manifest parent = {0};
    char why[BACKUP_WHY_BYTES];
    if (taker->manifest.parent == 0 || !taker->place->shared) {
        return false;
    }
    bool lost =
        manifest_read(taker->place, taker->parent->folder, &parent, why, sizeof(why)) != 0 ||
        parent.id != taker->manifest.parent;
    manifest_deinit(&parent);
    return lost;
}

/* In a shared place, a write that reported an error may have taken effect, and another backup or a prune may already
 * rely on it. Returns CTL_UNKNOWN if that cannot be determined. */
static int fail_manifest(struct taker *taker)
{
    struct manifest stored = {0};
    char write_why[BACKUP_WHY_BYTES];
    char why[BACKUP_WHY_BYTES];
    memcpy(write_why, taker->place->why, sizeof(write_why));
    int error = taker->place->shared
                    ? manifest_read(taker->place, taker->folder, &stored, why, sizeof(why))
                    : ERR_NOT_FOUND;
    manifest_deinit(&stored);
    if (error == 0) {
        return CTL_DONE;
    }
    /* The write may also still be in flight. A runner leaves the files to catalog_is_abandoned. */
    bool is_absent = error == ERR_NOT_FOUND && taker->place->fence == NULL;
    return ctl_fail(taker->ctl, is_absent ? CTL_NOT_DONE : CTL_UNKNOWN,
                    "cannot write %s/%s%s%s: %s%s", taker->path, taker->folder,
                    taker->folder[0] != '\0' ? "/" : "", BACKUP_MANIFEST_NAME, write_why,
                    is_absent ? "" : "; 'shardctl backup ls' shows whether it exists");
}

static int seal(struct taker *taker)
{
    struct manifest *manifest = &taker->manifest;
    bool changes = false;
    for (uint32_t i = 0; i < manifest->shard_count; i++) {
        changes = changes || manifest->shards[i].changes;
    }
    manifest->parent = changes ? manifest->parent : 0;
    if (has_lost_parent(taker)) {
        return ctl_fail(
            taker->ctl, CTL_NOT_DONE,
            "the parent backup %s was removed during this backup; run the command again",
            taker->parent->name);
    }
    manifest->ended_ms = clock_wall_ns(taker->ctl->clock) / NS_PER_MS;
    manifest->ended_ms =
        manifest->ended_ms > manifest->begun_ms ? manifest->ended_ms : manifest->begun_ms;
    return manifest_write(manifest, taker->place, taker->folder) ? CTL_DONE : fail_manifest(taker);
}

static int take_all(struct taker *taker, const struct backup_options *options)
{
    struct ctl *ctl = taker->ctl;
    struct manifest *manifest = &taker->manifest;
    uint64_t start_ns = clock_now_ns(ctl->clock);
    *manifest = (struct manifest){.id = backup_new_id(taker->place),
                                  .cluster = ctl->cluster != NULL ? mem_strdup(ctl->cluster) : NULL,
                                  .foundation = taker->config->foundation,
                                  .shard_count = taker->config->map->hash_count};
    manifest->shards = mem_calloc(manifest->shard_count, sizeof(*manifest->shards));
    taker->states = mem_calloc(manifest->shard_count, sizeof(*taker->states));
    find_parent(taker, options->whole || options->keyspace != NULL);
    taker->progress = progress_start("rows", start_ns);
    int code =
        options->keyspace != NULL ? take_keyspace(taker, options->keyspace) : take_snapshots(taker);
    code = code == CTL_DONE ? seal(taker) : code;
    if (code == CTL_UNKNOWN || !taker->has_folder) {
        return code;
    }
    if (code != CTL_DONE) { /* it is of no use, and may have filled the disk */
        (void)backup_remove(taker->place, taker->folder);
        return code;
    }
    double seconds = (double)(clock_now_ns(ctl->clock) - start_ns) / (double)NS_PER_S;
    policy_warn_if_denied(&manifest->policy);
    backup_summary_print(
        &(struct backup_summary){taker->path, manifest, taker->parent, taker->whole_why, seconds},
        ctl->json);
    return CTL_DONE;
}

/* Rows that no group serves would be waited for, and a cluster without groups is no empty one. */
static int check_owners(struct ctl *ctl, const struct config *config)
{
    bool served = false;
    for (uint32_t i = 0; i < config->shard_count; i++) {
        if (config->owners[i] == 0 && config->sources[i] != 0) {
            return ctl_fail(ctl, CTL_UNREACHABLE,
                            "shard %" PRIu32 " is not assigned to a group; add one with "
                            "'shardctl join'", i);
        }
        served = served || config->owners[i] != 0;
    }
    return served ? CTL_DONE : ctl_fail(ctl, CTL_NOT_FOUND,
                                        "the cluster has no groups; add one with 'shardctl join'");
}

static void free_taker(struct taker *taker)
{
    for (uint32_t i = 0; taker->whole_why != NULL && i < taker->manifest.shard_count; i++) {
        free(taker->whole_why[i]);
    }
    free(taker->whole_why);
    free(taker->states);
    manifest_deinit(&taker->manifest);
    turns_deinit(&taker->turns);
    catalog_deinit(&taker->catalog);
    place_close(taker->place);
    skv_close(taker->client);
    config_free(taker->config);
}

int backup_take(struct ctl *ctl, const struct place_address *address,
                const struct backup_options *options)
{
    struct taker taker = {.ctl = ctl, .path = address->path, .rate = options->rate};
    bool is_small =
        options->merge_bytes_max != 0 && options->merge_bytes_max < LANES * LANE_MERGE_BYTES_MIN;
    taker.lane_count = is_small ? 1 : LANES;
    char why[BACKUP_WHY_BYTES];
    int code = ctl_connect(ctl);
    if (code == CTL_DONE) {
        code = ctl_query(ctl, UINT64_MAX, &taker.config);
    }
    if (code == CTL_DONE) {
        code = check_owners(ctl, taker.config);
    }
    if (code == CTL_DONE) {
        code = ctl_open(ctl, 0, &taker.client);
    }
    if (code == CTL_DONE) { /* last: what is wrong with the cluster leaves the place alone */
        taker.place = place_open(address, true, why, sizeof(why));
        code = taker.place != NULL
                   ? backup_prepare(ctl, taker.place, options->keyspace, &taker.catalog)
                   : ctl_usage(ctl, "%s", why);
    }
    if (code == CTL_DONE) {
        taker.catalog.merge_bytes_max = options->merge_bytes_max / taker.lane_count;
        turns_init(&taker.turns, taker.config);
        code = take_all(&taker, options);
    }
    free_taker(&taker);
    return code;
}
