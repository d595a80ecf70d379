/* shardctl backup --follow: writes every change down, beside the backups (journal_file.h).
 *
 *   main      sees that there is a backup that the journal goes on from, and takes one if not
 *   recorder  takes all changes from a watch of all keys, and writes them; alone touches `watch`, `writer` and `now`
 *   marker    takes a mark every second (mark.h). When the recorder has reached it, the journal is complete up to the
 *             mark's time, and the recorder writes a consistent point (journal_file.h)
 *   tracker   polls the users, roles and quotas (policy_fetch.h); the recorder writes their changes before each point
 *
 * The marker also samples the leaders' clocks (clock_sampler.h), by which a restore dates the changes between two points.
 *
 * The recorder reports its progress to the leaders, so that large transactions wait for it.
 *
 * It goes on behind the last change that a journal there has; the servers keep the newest ones for those who were away.
 * When they do not have them any more, a new chain begins, and a new backup. Whatever ends the recorder ends the
 * process: a backup that is under way is then one that was interrupted.
 *
 * A point takes a cluster snapshot only if something has changed, so an idle cluster gets no log
 * entries; with a schedule it gets a point every two seconds. The tracker polls every 100 ms, or at
 * each point with a schedule. A clock skew of over a second causes a warning. On SIGTERM the
 * recorder has 30 seconds to catch up, or 5 while a group is down.
 *
 * The previous point is repeated only if a new, quorum-confirmed watch shows no change and no
 * prepared transaction. */
#include "shardctl/backup/follow.h"

#include "backup/restore/past.h"
#include "backup/write/mark.h"
#include "base/threads/condition.h"
#include "client/batching.h"
#include "client/watch/watch_journal.h"
#include "client/watch/watch_memory.h"
#include "proto/ranges/change_marker.h"
#include "shardctl/backup/policy_fetch.h"
#include <inttypes.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#define FILE_BYTES_MAX  (64ull * 1024 * 1024)
#define FILE_NS_MAX     (3600 * NS_PER_S)
#define WATCH_BYTES_MAX (64ull * 1024 * 1024)
#define SYNC_EVERY_NS   NS_PER_S
#define RETRY_S         30
#define OPEN_TIMEOUT_MS 30000
#define CLOCK_BACK_MS   5000 /* a larger step back begins a new chain */
#define IDLE_CLOCKS_NS  (10 * NS_PER_S) /* between the clock samples of an idle cluster */
/* Of files that can only be made durable as a whole: */
#define PIECE_BYTES_MAX (8ull * 1024 * 1024)
#define PIECE_EVERY_NS  (10 * NS_PER_S)
#define PIECE_QUIET_NS  (60 * NS_PER_S)

struct follower {
    struct ctl *ctl;
    const struct place_address *address;
    uint64_t epoch;
    uint64_t bytes_max;
    struct skv_client *client;
    struct place *lock;  /* the journal's folder, so that nobody else writes there */
    struct place *place; /* the recorder's */
    struct policy_tracker *policy;

    struct skv_watch *watch;
    struct journal_writer writer;
    struct journal_head now; /* where the next file would begin */
    uint64_t number;         /* of the next file */
    uint64_t opened_ns, synced_ns;
    uint64_t changes; /* since the file was opened */
    bool has_point;   /* likewise */
    bool broken;      /* changes are missing: `now` begins another chain */
    bool silent;      /* some group has not answered, and it was said */
    struct clock_samples clocks; /* the newest */
    /* The previous follower's last ones. The first file repeats them, so that it shows an outage in between. */
    struct clock_samples inherited_clocks;
    uint64_t clocks_written_ns;
    _Atomic uint64_t item_count;
    atomic_bool wants_chain;

    pthread_mutex_t mutex; /* guards the rest */
    pthread_cond_t changed;
    struct journal_head chain; /* as its first file has it; the backup has to be no older */
    uint64_t durable_ms;
    bool wants_backup;
    struct mark mark;
    bool has_mark; /* false: the marker is to bring the next, and owns `mark` */
    uint32_t last_marks; /* of those that the recorder waits for before it ends; 0: it goes on */
};

static volatile sig_atomic_t interrupted; /* a signal handler has nowhere else to write */

static void interrupt(int signal_number)
{
    (void)signal_number;
    interrupted = 1;
}

/* On the recorder's thread; whatever main is doing. */
static void end(struct follower *follower, int code)
{
    if (!journal_writer_close(&follower->writer) && code == CTL_DONE) {
        code = ctl_fail(follower->ctl, CTL_NOT_DONE, "cannot write the journal in %s: %s",
                        follower->address->path, follower->writer.why);
    }
    (void)fflush(stdout);
    _exit(code);
}

static void end_old_server(struct follower *follower)
{
    end(follower, ctl_fail(follower->ctl, CTL_NOT_DONE,
                           "a server runs an earlier version that does not report the times of "
                           "changes; finish the upgrade"));
}

/* ---- files ----------------------------------------------------------------------------------- */

/* A chain that begins here wants a backup from after this. */
static void begin_chain(struct follower *follower)
{
    follower->now.chain = journal_new_chain(follower->epoch != 0);
    follower->broken = false;
    pthread_mutex_lock(&follower->mutex);
    journal_head_deinit(&follower->chain);
    journal_head_copy(&follower->now, &follower->chain);
    follower->durable_ms = 0;
    follower->wants_backup = true;
    atomic_store(&follower->wants_chain, false);
    pthread_cond_broadcast(&follower->changed);
    pthread_mutex_unlock(&follower->mutex);
}

static void put_clocks(struct follower *follower, const struct clock_samples *clocks)
{
    for (size_t i = 0; i < clocks->list.count; i++) {
        const struct journal_item item = {.kind = JOURNAL_CLOCK, .clock = clocks->list.items[i]};
        journal_writer_put(&follower->writer, &item);
    }
    follower->clocks_written_ns = clock_now_ns(follower->ctl->clock);
}

static void open_file(struct follower *follower)
{
    char name[BACKUP_PATH_BYTES_MAX];
    if (follower->broken) {
        begin_chain(follower);
    }
    journal_file_name(follower->number++, follower->now.chain, name);
    journal_writer_open(&follower->writer, follower->place, name, &follower->now);
    if (follower->writer.failed) { /* the next open_file would hide that changes were dropped */
        end(follower, CTL_DONE);   /* which reports the writer's error */
    }
    follower->opened_ns = clock_now_ns(follower->ctl->clock);
    follower->changes = 0;
    follower->has_point = false;
    put_clocks(follower, &follower->inherited_clocks);
    follower->inherited_clocks.list.count = 0;
    put_clocks(follower, &follower->clocks);
}

static void note_durable(struct follower *follower)
{
    if (follower->has_point && !follower->broken) {
        pthread_mutex_lock(&follower->mutex);
        follower->durable_ms = follower->now.whole_ms;
        pthread_mutex_unlock(&follower->mutex);
    }
}

static void close_file(struct follower *follower)
{
    if (!journal_writer_close(&follower->writer)) {
        end(follower, CTL_DONE); /* which says why it is not */
    }
    note_durable(follower);
}

/* Makes durable what is there, if it is time. */
static void sync_file(struct follower *follower)
{
    struct journal_writer *writer = &follower->writer;
    uint64_t now_ns = clock_now_ns(follower->ctl->clock);
    uint64_t open_ns = now_ns - follower->opened_ns;
    bool full;
    if (writer->sink != NULL && !journal_writer_can_sync(writer)) {
        full = open_ns >= (follower->changes > 0 ? PIECE_EVERY_NS : PIECE_QUIET_NS) ||
               writer->offset >= PIECE_BYTES_MAX;
    } else {
        if (now_ns - follower->synced_ns >= SYNC_EVERY_NS && writer->sink != NULL) {
            if (!journal_writer_sync(writer)) {
                close_file(follower);
            }
            note_durable(follower);
            follower->synced_ns = now_ns;
        }
        full = open_ns >= FILE_NS_MAX || writer->offset >= FILE_BYTES_MAX;
    }
    follower->broken |= atomic_load(&follower->wants_chain);
    if (full || follower->broken || writer->sink == NULL || writer->failed) {
        close_file(follower);
        open_file(follower);
    }
}

/* ---- changes --------------------------------------------------------------------------------- */

/* What comes next for the shard is known to be gone. */
static void lose(struct follower *follower, uint32_t shard, uint64_t number)
{
    char until[PAST_TIME_BYTES];
    follower->now.places[shard].after = number;
    if (!follower->broken) {
        fprintf(stderr,
                "note: changes are missing from %s on, because the servers no longer have them; "
                "taking a new backup\n",
                past_time_text(follower->now.whole_ms, until));
        close_file(follower);
        follower->broken = true;
    }
}

static uint64_t wall_ms(const struct follower *follower)
{
    return clock_wall_ns(follower->ctl->clock) / NS_PER_MS;
}

/* By this machine's clock, if a sample relates the change's term to it. Otherwise by the leader's clock, whose error is
 * limited: the change was made after the last mark and before now. */
static uint64_t time_of(const struct follower *follower, const struct change_origin *origin,
                        uint64_t leader_ms)
{
    const struct clock_sample *sample =
        clock_samples_find(&follower->clocks, origin->group, origin->stamp.term);
    uint64_t time_ms =
        sample != NULL
            ? (sample->earliest_us + origin->stamp.time_us - sample->stamp.time_us) / 1000
            : leader_ms;
    uint64_t now_ms = wall_ms(follower);
    time_ms = time_ms > follower->now.whole_ms ? time_ms : follower->now.whole_ms;
    return time_ms < now_ms ? time_ms : now_ms;
}

/* The first range shard needs a file of the newer format. */
static void add_shards(struct follower *follower, uint32_t shard_count)
{
    bool is_first = follower->now.range_count == 0 && shard_count > follower->now.shard_count;
    journal_head_grow(&follower->now, shard_count);
    if (is_first && follower->writer.sink != NULL) {
        close_file(follower);
        open_file(follower);
    }
}

static void take_marker(struct follower *follower, uint32_t shard, const struct skv_change *change)
{
    struct watch_place *place = &follower->now.places[shard];
    struct change_marker marker;
    if (!change_marker_decode(change->version, bytes_of(change->key, change->key_size),
                              bytes_of(change->value, change->value_size), &marker) ||
        marker.previous != place->after) {
        lose(follower, shard, change->version);
        return;
    }
    if (follower->writer.sink == NULL) {
        open_file(follower);
    }
    journal_writer_put(&follower->writer, &(struct journal_item){.kind = JOURNAL_MARKER,
                                                                 .shard = shard,
                                                                 .number = change->version,
                                                                 .previous = marker.previous});
    place->after = change->version;
    atomic_fetch_add(&follower->item_count, 1);
}

static void take_change(struct follower *follower, const struct skv_change *change)
{
    const struct change_origin origin = watch_last_origin(follower->watch);
    uint32_t shard = origin.shard;
    add_shards(follower, shard + 1);
    enum journal_kind kind = (enum journal_kind)change->kind;
    struct bytes key = bytes_of(change->key, change->key_size);
    struct bytes value = bytes_of(change->value, change->value_size);
    if ((int)change->kind == KEY_MARKER) {
        struct change_marker marker;
        if (!change_marker_decode(change->version, key, value, &marker) ||
            marker.type != MARKER_DELETE) {
            take_marker(follower, shard, change);
            return;
        }
        kind = JOURNAL_DELETE_RANGE;
        value = marker.keys.end;
    }
    struct watch_place *place = &follower->now.places[shard];
    if (!journal_is_change(kind) || change->version != place->after + 1) {
        lose(follower, shard, change->version);
        return;
    }
    if (change->time_ms == 0) {
        end_old_server(follower);
    }
    if (follower->writer.sink == NULL) {
        open_file(follower);
    }
    uint64_t txn = origin.txn <= CHANGE_TXN_MAX ? origin.txn : CHANGE_TXN_UNKNOWN;
    journal_writer_put(
        &follower->writer,
        &(struct journal_item){.kind = kind,
                               .shard = shard,
                               .number = change->version,
                               .txn = txn,
                               .locked_ms = origin.locked_ms,
                               .group = origin.group,
                               .stamp = origin.stamp,
                               .time_ms = time_of(follower, &origin, change->time_ms),
                               .ttl_ms = change->ttl_ms,
                               .key = key,
                               .value = value});
    place->after = change->version;
    follower->changes++;
    atomic_fetch_add(&follower->item_count, 1);
}

static void put_groups(struct follower *follower)
{
    uint32_t count = 0;
    struct watch_place *places = watch_journal_places(follower->watch, &count);
    for (uint32_t i = 0; i < count && i < follower->now.shard_count; i++) {
        if (places[i].group != follower->now.places[i].group) {
            follower->now.places[i].group = places[i].group;
            journal_writer_put(&follower->writer,
                               &(struct journal_item){
                                   .kind = JOURNAL_GROUP, .shard = i, .number = places[i].group});
        }
    }
    free(places);
}

/* Times in a chain must ascend: a restore stops at the first point that is late enough. */
static void check_clock(struct follower *follower, uint64_t mark_ms)
{
    if (mark_ms + CLOCK_BACK_MS < follower->now.whole_ms) {
        fprintf(stderr,
                "note: this machine's clock is %" PRIu64 " s behind the end of the journal; "
                "starting a new journal\n",
                (follower->now.whole_ms - mark_ms) / 1000);
        close_file(follower);
        follower->now.whole_ms = mark_ms;
        follower->broken = true;
    }
}

/* The recorder has reached the mark. */
static void write_point(struct follower *follower, const struct mark *mark)
{
    uint64_t *ahead = mem_calloc(follower->now.shard_count, sizeof(*ahead));
    for (uint32_t i = 0; i < follower->now.shard_count; i++) {
        ahead[i] = follower->now.places[i].after -
                   (i < mark->versions.count ? mark->versions.items[i] : 0);
    }
    put_groups(follower);
    policy_tracker_write(follower->policy, &follower->writer, follower->now.places[0].group,
                         !follower->has_point);
    follower->has_point = true;
    /* The previous file's last changes cannot be restored until this point is durable. */
    follower->changes += !mark->idle;
    atomic_fetch_add(&follower->item_count, 1);
    const struct journal_item item = {.kind = JOURNAL_POINT,
                                      .time_ms = mark->time_ms,
                                      .ahead = ahead,
                                      .map = mark->map,
                                      .exact = true};
    journal_writer_put(&follower->writer, &item);
    if (mark->time_ms > follower->now.whole_ms) {
        follower->now.whole_ms = mark->time_ms;
    }
    free(ahead);
}

/* An idle cluster's samples are recorded rarely, unless a restore needs them for TTLs (ttl_pauses.h). */
static bool needs_clocks(const struct follower *follower, const struct mark *mark)
{
    bool needed = !mark->idle || mark->time_ms > follower->now.whole_ms + CLOCK_SAMPLE_LATE_POINT_MS ||
                  clock_now_ns(follower->ctl->clock) - follower->clocks_written_ns >= IDLE_CLOCKS_NS;
    for (size_t i = 0; i < mark->clocks.list.count && !needed; i++) {
        const struct clock_sample *sample = &mark->clocks.list.items[i];
        const struct clock_sample *previous =
            clock_samples_find(&follower->clocks, sample->group, sample->stamp.term);
        needed = previous == NULL || clock_sample_pause_ms(previous, sample) > 0;
    }
    return needed;
}

static void write_mark(struct follower *follower, const struct mark *mark)
{
    if (mark->kind != MARK_NONE) {
        check_clock(follower, mark->time_ms);
        add_shards(follower, (uint32_t)mark->versions.count);
    }
    if (follower->writer.sink == NULL) {
        open_file(follower);
    }
    bool with_clocks = needs_clocks(follower, mark);
    clock_samples_copy(&mark->clocks, &follower->clocks);
    if (with_clocks) {
        put_clocks(follower, &follower->clocks);
    }
    if (mark->kind != MARK_NONE) {
        write_point(follower, mark);
    }
}

/* Once everything is written that the marker has seen. */
static void put_mark(struct follower *follower)
{
    const struct mark *mark = &follower->mark;
    pthread_mutex_lock(&follower->mutex);
    bool there = follower->has_mark;
    pthread_mutex_unlock(&follower->mutex);
    bool has_point = there && mark->kind != MARK_NONE;
    for (uint32_t i = 0; i < mark->versions.count && has_point && there; i++) {
        there = journal_position(&follower->now, i) >= mark->versions.items[i];
    }
    if (!there) {
        return;
    }
    write_mark(follower, mark);
    if (follower->silent && has_point) { /* all groups have answered */
        fprintf(stderr, "note: the cluster is available again; recording has resumed\n");
        follower->silent = false;
    }
    pthread_mutex_lock(&follower->mutex);
    follower->has_mark = false;
    follower->last_marks -= has_point && follower->last_marks > 1;
    pthread_cond_broadcast(&follower->changed);
    pthread_mutex_unlock(&follower->mutex);
}

/* Whether the journal has all writes that were acknowledged before a signal. That takes two marks, because the first may
 * have begun earlier. Exits the process if they do not arrive. */
static bool may_end(struct follower *follower, uint64_t *since_ns)
{
    enum { MARKS = 2, WAIT_S = 30, UNAVAILABLE_WAIT_S = 5 };
    if (interrupted == 0) {
        return false;
    }
    pthread_mutex_lock(&follower->mutex);
    uint64_t now_ns = clock_now_ns(follower->ctl->clock);
    if (follower->last_marks == 0) {
        follower->last_marks = MARKS + 1;
        *since_ns = now_ns;
        pthread_cond_broadcast(&follower->changed);
    }
    bool there = follower->last_marks == 1;
    pthread_mutex_unlock(&follower->mutex);
    uint64_t wait_s = follower->silent ? UNAVAILABLE_WAIT_S : WAIT_S;
    if (!there && now_ns - *since_ns > wait_s * NS_PER_S) {
        char until[PAST_TIME_BYTES];
        end(follower, ctl_fail(follower->ctl, CTL_NOT_DONE,
                               "the journal is complete only up to %s; to record the later writes, "
                               "run the follower again when all groups are available",
                               past_time_text(follower->now.whole_ms, until)));
    }
    return there;
}

static void *record(void *context)
{
    enum { LOOK_MS = 100 };
    struct follower *follower = context;
    uint64_t looked_ns = 0;
    uint64_t reported_ns = 0;
    uint64_t ending_ns = 0;
    watch_report_progress(follower->watch, follower->now.chain);
    open_file(follower);
    while (!may_end(follower, &ending_ns)) {
        if (follower->bytes_max != 0) {
            watch_adjust_memory(follower->watch);
        }
        const struct skv_change *change = skv_watch_next(follower->watch, LOOK_MS);
        bool told = change->outcome == SKV_DONE || change->code == SKV_TIMEOUT;
        if (change->outcome == SKV_DONE) {
            take_change(follower, change);
        } else if (change->code == SKV_DENIED) {
            char why[SKV_ERROR_TEXT_BYTES];
            end(follower, ctl_fail(follower->ctl, CTL_NOT_DONE, "%s",
                                   ctl_reason(follower->client, SKV_DENIED, why)));
        } else if (!told && !follower->silent) {
            fprintf(stderr, "note: %s; recording resumes when the cluster is available\n",
                    skv_code_text(change->code));
            follower->silent = true;
        }
        uint64_t now_ns = clock_now_ns(follower->ctl->clock);
        if (now_ns - reported_ns >= LOOK_MS * NS_PER_MS) {
            watch_report_progress(follower->watch, follower->now.chain);
            reported_ns = now_ns;
        }
        if (now_ns - looked_ns >= LOOK_MS * NS_PER_MS / 10) { /* not for each change */
            put_mark(follower);
            sync_file(follower);
            looked_ns = now_ns;
        }
    }
    end(follower, CTL_DONE);
    return NULL;
}

/* ---- where the groups are -------------------------------------------------------------------- */

/* With the mutex held. Returns early if the follower is stopping. */
static void wait_a_second(struct follower *follower)
{
    uint64_t until_ns = clock_now_ns(clock_system()) + NS_PER_S;
    while (follower->last_marks == 0 &&
           condition_wait_until(&follower->changed, &follower->mutex, until_ns)) {
    }
}

static void *take_marks(void *context)
{
    struct follower *follower = context;
    struct mark_source source = {.client = follower->client, .clock = follower->ctl->clock};
    pthread_mutex_lock(&follower->mutex);
    for (;;) { /* as long as the process */
        pthread_mutex_unlock(&follower->mutex);
        uint64_t item_count = atomic_load(&follower->item_count);
        mark_take(&source, &follower->mark);
        policy_tracker_sync(follower->policy);
        pthread_mutex_lock(&follower->mutex);
        follower->has_mark = true;
        while (follower->has_mark) {
            pthread_cond_wait(&follower->changed, &follower->mutex);
        }
        wait_a_second(follower);
        /* Idle nodes skip one mark. Skipping more would exceed CLOCK_SAMPLE_LATE_POINT_MS. */
        bool has_only_point = atomic_load(&follower->item_count) == item_count + 1;
        if (follower->epoch != 0 && follower->mark.idle && has_only_point) {
            wait_a_second(follower);
        }
    }
    return NULL;
}

/* ---- the beginning --------------------------------------------------------------------------- */

/* The place, which is made if there is none, and what is in it; without keeping other backups out. */
static int open_place(struct follower *follower)
{
    struct ctl *ctl = follower->ctl;
    struct catalog catalog = {0};
    char why[BACKUP_WHY_BYTES];
    struct buf path = {0};
    struct place *place = place_open(follower->address, true, why, sizeof(why));
    struct place_names names = {0};
    bool there = place != NULL && (place->ops->list(place, "", &names) || place->ops->claim(place));
    place_names_deinit(&names);
    int code = place == NULL ? ctl_usage(ctl, "%s", why)
               : !there      ? ctl_usage(ctl, "%s", place->why)
                             : CTL_DONE;
    place_close(place);
    follower->place = code == CTL_DONE ? backup_open_place(ctl, follower->address, &code) : NULL;
    if (code == CTL_DONE) {
        code = catalog_read(follower->place, &catalog)
                   ? backup_check_place(ctl, &catalog, NULL)
                   : ctl_usage(ctl, "cannot read %s: %s", follower->address->path,
                               follower->place->why);
    }
    catalog_deinit(&catalog);
    if (code == CTL_DONE) {
        buf_printf(&path, "%s/" JOURNAL_FOLDER, follower->address->path);
        buf_append(&path, "", 1);
        const struct place_address folder = {.path = (const char *)path.data,
                                             .endpoint = follower->address->endpoint,
                                             .fence = follower->address->fence};
        follower->lock = place_open(&folder, true, why, sizeof(why));
        code = follower->lock == NULL ? ctl_usage(ctl, "%s", why)
               : !follower->lock->ops->claim(follower->lock)
                   ? ctl_usage(ctl, "%s", follower->lock->why)
                   : CTL_DONE;
    }
    buf_deinit(&path);
    return code;
}

/* Resuming too early would break the chain. */
static void end_if_unreadable(struct follower *follower, const struct journal_walk *walk)
{
    if (walk->fault == JOURNAL_FAULT_UNREADABLE) {
        end(follower, ctl_fail(follower->ctl, CTL_NOT_DONE, "cannot read %s/%s",
                               follower->address->path, walk->why));
    }
}

/* Whether an operator's follower wrote the file and this is a schedule's, or the reverse. */
static bool is_other_kind(struct follower *follower, const struct journal *journal, size_t file)
{
    struct journal_walk walk;
    bool is_other = journal_walk_open(&walk, journal, file, file + 1) &&
                    journal_is_scheduled(walk.now.chain) != (follower->epoch != 0);
    end_if_unreadable(follower, &walk);
    journal_walk_close(&walk);
    return is_other;
}

/* Where the journal that is there ends, into `now`; and its chain's beginning into `chain`. False: there is none to go
 * on from. */
static bool find_end(struct follower *follower, const struct config *config)
{
    struct journal journal;
    struct journal_item item;
    bool found = false;
    size_t last = 0;
    uint64_t last_number = 0;
    if (!journal_list(follower->place, &journal)) {
        end(follower, ctl_fail(follower->ctl, CTL_NOT_DONE, "cannot read the journal in %s: %s",
                               follower->address->path, follower->place->why));
    }
    follower->number = 1;
    for (size_t i = journal.count; i-- > 0;) { /* backwards, so that old chains are not read */
        uint64_t number = journal_number(journal.names[i]);
        bool ends_chain = i + 1 == journal.count || !journal_same_chain(&journal, i, i + 1);
        follower->number = number >= follower->number ? number + 1 : follower->number;
        if (ends_chain && number > last_number && !is_other_kind(follower, &journal, i)) {
            last = i;
            last_number = number;
        }
    }
    if (follower->epoch != 0) {
        follower->number = journal_takeover_number(follower->number - 1, follower->epoch);
    }
    size_t begin = last; /* of its chain */
    while (begin > 0 && journal_same_chain(&journal, begin - 1, last)) {
        begin--;
    }
    for (size_t i = last + 1; last_number > 0 && i-- > begin && !found;) {
        struct journal_walk walk;
        found = journal_walk_open(&walk, &journal, i, last + 1);
        while (found && journal_walk_next(&walk, &item)) {
            if (item.kind == JOURNAL_CLOCK && config_find_group(config, item.clock.group) != NULL) {
                clock_samples_set(&follower->inherited_clocks, &item.clock);
            }
        }
        end_if_unreadable(follower, &walk);
        if (found) {
            journal_head_copy(&walk.now, &follower->now);
        }
        journal_walk_close(&walk);
    }
    if (found) {
        struct journal_walk walk;
        (void)!journal_walk_open(&walk, &journal, begin, last + 1);
        journal_head_copy(&walk.now, &follower->chain);
        journal_walk_close(&walk);
    }
    journal_deinit(&journal);
    return found && journal_hash_count(&follower->now) == config->map->hash_count &&
           follower->now.foundation == config->foundation &&
           journal_is_scheduled(follower->now.chain) == (follower->epoch != 0);
}

/* A watch reserves two copies of each change, but the recorder encodes only one change at a time. */
static bool may_buffer(void *context, uint64_t bytes)
{
    const struct follower *follower = context;
    return bytes / 2 <= follower->bytes_max;
}

static int open_watch(struct follower *follower, const struct config *config)
{
    struct buf token = {0};
    char why[SKV_ERROR_TEXT_BYTES];
    char until[PAST_TIME_BYTES];
    struct skv_watch_options options = {
        .size = sizeof(options), .bytes_max = WATCH_BYTES_MAX, .ready_context = follower};
    bool goes_on = find_end(follower, config);
    uint64_t began_ms = wall_ms(follower);
    if (goes_on) {
        watch_token_of(follower->now.places, follower->now.shard_count, &token);
        options.token = token.data;
        options.token_size = token.size;
    }
    int error =
        watch_open_journal(follower->client, &options, follower->bytes_max != 0 ? may_buffer : NULL,
                           OPEN_TIMEOUT_MS, &follower->watch, why, sizeof(why));
    buf_deinit(&token);
    if (error != SKV_OK) {
        return ctl_fail(follower->ctl, ctl_exit_of_result(SKV_NOT_DONE, error), "%s", why);
    }
    if (!goes_on) {
        follower->inherited_clocks.list.count = 0;
        journal_head_deinit(&follower->now);
        follower->now =
            (struct journal_head){.foundation = config->foundation, .whole_ms = began_ms};
        follower->now.places = watch_journal_places(follower->watch, &follower->now.shard_count);
        follower->now.range_count = follower->now.shard_count - config->map->hash_count;
        follower->broken = true;
        if (watch_begun_ms(follower->watch) == 0) {
            end_old_server(follower);
        }
    }
    follower->wants_backup = true; /* main looks whether there is one */
    clock_samples_take(follower->client, follower->ctl->clock, client_shard_count(follower->client),
                       &follower->clocks);
    clock_samples_copy(&follower->clocks, &follower->mark.clocks); /* the first mark's standard */
    fprintf(stderr, "every change %s%s is recorded in %s/" JOURNAL_FOLDER "\n",
            goes_on ? "since " : "from now on",
            goes_on ? past_time_text(follower->now.whole_ms, until) : "", follower->address->path);
    return CTL_DONE;
}

/* ---- backups --------------------------------------------------------------------------------- */

static bool has_backup(struct follower *follower, const struct journal_head *chain)
{
    struct catalog catalog = {0};
    char why[BACKUP_WHY_BYTES];
    struct place *place = place_open(follower->address, false, why, sizeof(why));
    bool found = false;
    if (place != NULL && catalog_read(place, &catalog)) {
        for (size_t i = 0; i < catalog.count && !found; i++) {
            found = catalog.entries[i].error == 0 &&
                    journal_continues(chain, &catalog.entries[i].manifest);
        }
    }
    catalog_deinit(&catalog);
    place_close(place);
    return found;
}

/* Never returns. */
static void keep_backups(struct follower *follower, const struct backup_options *options)
{
    const struct timespec pause = {.tv_sec = RETRY_S};
    for (;;) {
        struct journal_head chain;
        pthread_mutex_lock(&follower->mutex);
        while (!follower->wants_backup) {
            pthread_cond_wait(&follower->changed, &follower->mutex);
        }
        follower->wants_backup = false;
        journal_head_copy(&follower->chain, &chain);
        pthread_mutex_unlock(&follower->mutex);
        while (!has_backup(follower, &chain) &&
               backup_take(follower->ctl, follower->address, options) != CTL_DONE) {
            (void)nanosleep(&pause, NULL); /* somebody else may be taking one */
        }
        (void)fflush(stdout);
        journal_head_deinit(&chain);
    }
}

int follower_start(struct ctl *ctl, const struct place_address *address, uint64_t epoch,
                   uint64_t bytes_max, struct follower **out)
{
    struct follower *follower = mem_alloc(sizeof(*follower));
    struct config *config = NULL;
    struct sigaction action = {.sa_handler = interrupt};
    pthread_t recorder;
    pthread_t marker;
    *follower =
        (struct follower){.ctl = ctl, .address = address, .epoch = epoch, .bytes_max = bytes_max};
    int code = ctl_connect(ctl);
    code = code == CTL_DONE ? ctl_query(ctl, UINT64_MAX, &config) : code;
    code = code == CTL_DONE ? ctl_open(ctl, 0, &follower->client) : code;
    code = code == CTL_DONE ? open_place(follower) : code;
    code = code == CTL_DONE ? open_watch(follower, config) : code;
    config_free(config);
    if (code == CTL_DONE) {
        (void)pthread_mutex_init(&follower->mutex, NULL);
        condition_init(&follower->changed);
        (void)sigaction(SIGINT, &action, NULL);
        (void)sigaction(SIGTERM, &action, NULL);
        if (follower->broken) {
            begin_chain(follower);
        }
        /* Every mark polls too. That suffices for scheduled backups, whose nodes should stay idle. */
        uint64_t poll_every_ns = epoch != 0 ? 5 * NS_PER_S : 100 * NS_PER_MS;
        follower->policy = policy_tracker_start(ctl, follower->now.whole_ms, poll_every_ns);
        if (follower->policy != NULL && pthread_create(&recorder, NULL, record, follower) == 0 &&
            pthread_create(&marker, NULL, take_marks, follower) == 0) {
            *out = follower;
            return CTL_DONE;
        }
        code = ctl_fail(ctl, CTL_NOT_DONE, "cannot start a thread");
        (void)fflush(stdout);
        _exit(code); /* the threads that did start use the connections */
    }
    ARRAY_DEINIT(&follower->inherited_clocks.list);
    journal_head_deinit(&follower->now);
    journal_head_deinit(&follower->chain);
    skv_watch_close(follower->watch);
    skv_close(follower->client);
    place_close(follower->place);
    place_close(follower->lock);
    free(follower);
    return code;
}

struct follower_progress follower_progress(struct follower *follower)
{
    pthread_mutex_lock(&follower->mutex);
    const struct follower_progress progress = {follower->chain.chain, follower->durable_ms,
                                               atomic_load(&follower->item_count)};
    pthread_mutex_unlock(&follower->mutex);
    return progress;
}

void follower_chain(struct follower *follower, struct journal_head *out)
{
    pthread_mutex_lock(&follower->mutex);
    journal_head_copy(&follower->chain, out);
    pthread_mutex_unlock(&follower->mutex);
}

void follower_restart_chain(struct follower *follower)
{
    pthread_mutex_lock(&follower->mutex);
    atomic_store(&follower->wants_chain, true);
    while (atomic_load(&follower->wants_chain)) {
        pthread_cond_wait(&follower->changed, &follower->mutex);
    }
    pthread_mutex_unlock(&follower->mutex);
}

int backup_follow(struct ctl *ctl, const struct place_address *address,
                  const struct backup_options *options)
{
    struct follower *follower = NULL;
    int code = follower_start(ctl, address, 0, 0, &follower);
    if (code == CTL_DONE) {
        keep_backups(follower, options);
    }
    return code;
}
