/* See pass.h. A row takes up to three commands: a get, a TTL query if the value is equal, and a put if something
 * differs. A page that is put during the read-back starts over once. Callbacks must not wait for a free slot,
 * so the calling thread starts each command. */
#include "shardctl/backup/pass.h"

#include "backup/restore/class_rows.h"
#include "backup/restore/fill_writer.h"
#include "backup/restore/spread.h"
#include "base/threads/condition.h"
#include "proto/fill_rows.h"
#include "proto/redis/row_keys.h"
#include "proto/row_sum.h"
#include "shardctl/etcd/restore.h"
#include "shardctl/progress.h"
#include <errno.h>
#include <inttypes.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>

enum {
    BYTES_UNDER_WAY_MAX = 64 * 1024 * 1024,
    SCAN_AHEAD_BYTES = 512 * 1024 * 1024, /* at most; so 64 shards come in pieces of a megabyte */
    ETCD_ROWS_IGNORED = 256,
    TTL_TOLERANCE_MS = 1000,
    ROWS_A_LOOK = 256,          /* then it is another shard's turn, */
    BYTES_A_LOOK = 1024 * 1024, /* or sooner */
};

struct runner {
    const struct pass *pass;
    struct progress progress;
    struct rate rate;
    struct class_source source;
    struct spread_plan range_plan; /* zeroed if the backup has no ranges */
    uint32_t first_class;          /* of `spread`, which has the hash classes and then the ranges */
    struct spread spread;
    bool group_is_free;    /* perhaps: it is worth looking for a class */
    struct fill_writer *filler; /* NULL: all rows go one by one */
    uint64_t rows, sum;    /* for `counts`, at the end */

    pthread_mutex_t mutex; /* guards the rest */
    pthread_cond_t ended;
    uint64_t under_way;
    uint64_t bytes_under_way; /* of their keys and values, in the backup */
    struct pass_row *ready;   /* rows under way whose next command has not been started */
    struct pass_counts counts;
    int failed; /* exit code of the first command that failed; 0: none */
    char why[256];
};

struct pass_row {
    struct runner *runner;
    struct pass_row *next;  /* in runner->ready */
    enum skv_op op;         /* in flight, or to be started */
    uint64_t sent_ms;       /* of that command, since the start of the restore */
    bool untouched;         /* it still has the version that was saved */
    bool rewritten;         /* by the read-back */
    struct shard_row saved; /* its key and value follow this struct */
};

void pass_show_key(struct bytes key, char out[PASS_KEY_SHOWN_MAX])
{
    size_t at = 0;
    for (size_t i = 0; i < key.size && at + 8 < PASS_KEY_SHOWN_MAX; i++) {
        bool plain = key.data[i] > ' ' && key.data[i] < 0x7f && key.data[i] != '\\';
        at += (size_t)snprintf(out + at, PASS_KEY_SHOWN_MAX - at, plain ? "%c" : "\\x%02x",
                               key.data[i]);
        if (at + 8 >= PASS_KEY_SHOWN_MAX && i + 1 < key.size) {
            (void)snprintf(out + at, PASS_KEY_SHOWN_MAX - at, "...");
        }
    }
}

/* ---- what became of a row; mutex held ---- */

static void count_failure(struct runner *runner, const struct pass_row *row, int exit_code,
                          const char *why)
{
    if (runner->failed == 0) {
        char key[PASS_KEY_SHOWN_MAX] = "";
        pass_show_key(row->saved.key, key);
        runner->failed = exit_code;
        (void)snprintf(runner->why, sizeof(runner->why), "key %s: %s", key, why);
    }
}

static bool writes_rows(const struct pass *pass)
{
    return pass->kind == PASS_ADD || pass->kind == PASS_OVERWRITE;
}

static enum skv_op write_op(const struct pass *pass, const struct shard_row *row)
{
    return row->ttl_ms != 0 ? SKV_PUT_TTL : pass->kind == PASS_OVERWRITE ? SKV_PUT : SKV_CAS;
}

static uint64_t elapsed_ms(const struct pass *pass)
{
    return (clock_now_ns(pass->ctl->clock) - pass->start_ns) / NS_PER_MS;
}

/* The row was written or found with `left_ms` to live. */
static void note_expiry(const struct pass_row *row, uint64_t left_ms)
{
    const struct pass *pass = row->runner->pass;
    if (writes_rows(pass) && row->saved.ttl_ms != 0) {
        expiries_add(pass->expiries, row->saved.key, row->sent_ms + left_ms);
    }
}

/* For the read-back. */
static bool may_expire_within(const struct pass_row *row, uint64_t left_ms)
{
    const struct pass *pass = row->runner->pass;
    return row->saved.ttl_ms != 0 && elapsed_ms(pass) + left_ms + TTL_TOLERANCE_MS >=
                                         expiries_earliest_ms(pass->expiries, row->saved.key);
}

/* A TTL runs down, so it counts as equal if the key expires no earlier than it originally would have, and no later than
 * if it were restored now. That includes rows that an interrupted restore has written. */
static bool is_ttl_equal(const struct pass_row *row, int64_t left_ms)
{
    const struct pass *pass = row->runner->pass;
    uint64_t saved_ms = row->saved.ttl_ms;
    if (saved_ms == 0 || left_ms < 0) {
        return saved_ms == 0 && left_ms == SKV_FOR_GOOD;
    }
    uint64_t expiry_ms = clock_wall_ns(pass->ctl->clock) / NS_PER_MS + (uint64_t)left_ms;
    bool lasts = pass->kind == PASS_READ_BACK
                     ? may_expire_within(row, (uint64_t)left_ms)
                     : expiry_ms + TTL_TOLERANCE_MS >= pass->point_ms + saved_ms;
    return row->untouched || (lasts && (uint64_t)left_ms <= saved_ms + TTL_TOLERANCE_MS);
}

enum match { MATCH_EQUAL, MATCH_ABSENT, MATCH_OTHER_VALUE, MATCH_OTHER_TTL, MATCH_TTL_UNKNOWN };

static enum match match_of(struct pass_row *row, const struct skv_result *result)
{
    const struct pass *pass = row->runner->pass;
    if (result->code == SKV_NOT_FOUND) {
        bool expired = pass->kind == PASS_READ_BACK && may_expire_within(row, 0);
        return expired ? MATCH_EQUAL : MATCH_ABSENT;
    }
    /* Any change of a TTL changes the version too. */
    row->untouched = pass->same_cluster && result->code == SKV_OK &&
                     result->version == row->saved.version;
    if (row->op == SKV_TTL) {
        int64_t left_ms = skv_result_ttl_ms(result);
        if (!is_ttl_equal(row, left_ms)) {
            return MATCH_OTHER_TTL;
        }
        note_expiry(row, (uint64_t)left_ms);
        return MATCH_EQUAL;
    }
    if (!bytes_equal(row->saved.value, bytes_of(result->value, result->value_size))) {
        return MATCH_OTHER_VALUE;
    }
    bool needs_expiry = writes_rows(pass) && row->saved.ttl_ms != 0;
    return row->untouched && !needs_expiry ? MATCH_EQUAL : MATCH_TTL_UNKNOWN;
}

/* Returns true if the row needs another command, row->op. */
static bool count_match(struct runner *runner, struct pass_row *row, enum match match)
{
    struct pass_counts *counts = &runner->counts;
    bool writes = writes_rows(runner->pass);
    bool rewrites = runner->pass->kind == PASS_READ_BACK && match == MATCH_ABSENT &&
                    !row->rewritten && is_redis_page_key(row->saved.key);
    if (match == MATCH_TTL_UNKNOWN || rewrites || (writes && match != MATCH_EQUAL)) {
        row->op = match == MATCH_TTL_UNKNOWN ? SKV_TTL : write_op(runner->pass, &row->saved);
        row->rewritten |= rewrites;
        counts->rewritten += rewrites;
        return true;
    }
    counts->there += writes;
    counts->done += !writes && match == MATCH_EQUAL;
    counts->added_ttl += match == MATCH_OTHER_TTL && row->saved.ttl_ms == 0;
    if (match == MATCH_OTHER_TTL && counts->other_ttl++ == 0) {
        pass_show_key(row->saved.key, counts->other_ttl_key);
    }
    if (match == MATCH_ABSENT && counts->absent++ == 0) {
        pass_show_key(row->saved.key, counts->absent_key);
    }
    if (match == MATCH_OTHER_VALUE && counts->other++ == 0) {
        pass_show_key(row->saved.key, counts->other_key);
    }
    return false;
}

static void end_row(struct runner *runner, struct pass_row *row)
{
    runner->under_way--;
    runner->bytes_under_way -= row->saved.key.size + row->saved.value.size;
    free(row);
}

static void row_done(void *context, const struct skv_result *result)
{
    struct pass_row *row = context;
    struct runner *runner = row->runner;
    bool continues = false;
    pthread_mutex_lock(&runner->mutex);
    if (result->outcome == SKV_DONE && (row->op == SKV_GET || row->op == SKV_TTL)) {
        continues = count_match(runner, row, match_of(row, result));
    } else if (row->rewritten &&
               (result->outcome == SKV_DONE || result->code == SKV_VERSION_MISMATCH)) {
        row->op = SKV_GET;
        continues = true;
    } else if (result->outcome == SKV_DONE) {
        note_expiry(row, row->saved.ttl_ms);
        runner->counts.done++;
    } else if (result->code == SKV_VERSION_MISMATCH) {
        runner->counts.there++;
    } else {
        count_failure(runner, row, ctl_exit_of_result(result->outcome, result->code),
                      skv_code_text(result->code));
    }
    if (continues) {
        row->next = runner->ready;
        runner->ready = row;
    } else {
        end_row(runner, row);
    }
    pthread_cond_signal(&runner->ended);
    pthread_mutex_unlock(&runner->mutex);
}

/* ---- starting rows ---- */

static void show(struct runner *runner)
{
    const struct pass *pass = runner->pass;
    pthread_mutex_lock(&runner->mutex);
    const struct pass_counts *counts = &runner->counts;
    uint64_t ended =
        counts->done + counts->there + counts->absent + counts->other + counts->other_ttl;
    pthread_mutex_unlock(&runner->mutex);
    if (runner->filler != NULL) {
        struct fill_counts filled = fill_writer_counts(runner->filler);
        ended += filled.written + filled.found;
    }
    /* With a prefix, or at a moment, nobody knows how many there will be. */
    bool known = pass->prefix.size == 0 && pass->past == NULL;
    uint64_t total = known ? pass->backup->manifest.total.rows : 0;
    progress_show(&runner->progress, ended, ended, total, clock_now_ns(pass->ctl->clock));
}

/* Until something ends, at most for a moment; mutex held. */
static void wait_a_moment(struct runner *runner)
{
    uint64_t until_ns = clock_now_ns(runner->pass->ctl->clock) + 100 * NS_PER_MS;
    (void)condition_wait_until(&runner->ended, &runner->mutex, until_ns);
}

uint32_t pass_timeout_ms(const struct pass *pass)
{
    uint64_t timeout_ms = pass->ctl->timeout_ns / NS_PER_MS;
    return timeout_ms > UINT32_MAX ? UINT32_MAX : (uint32_t)timeout_ms;
}

static struct skv_command command_for(const struct pass *pass, const struct pass_row *row)
{
    struct skv_command command = {
        .op = row->op,
        .key = row->saved.key.data,
        .key_size = row->saved.key.size,
        .timeout_ms = pass_timeout_ms(pass),
    };
    if (row->op != SKV_GET && row->op != SKV_TTL) {
        command.expected = row->saved.ttl_ms; /* of a CAS it is 0: the key is absent */
        command.value = row->saved.value.data;
        command.value_size = row->saved.value.size;
    }
    return command;
}

/* Mutex held, but released meanwhile. After a failure the row is dropped, as it would only wait for its deadline. */
static void start_command(struct runner *runner, struct pass_row *row)
{
    const struct skv_command command = command_for(runner->pass, row);
    while (runner->failed == 0) {
        row->sent_ms = elapsed_ms(runner->pass);
        pthread_mutex_unlock(&runner->mutex);
        int error = skv_start(runner->pass->client, &command, row_done, row);
        if (error == SKV_BUSY) {
            show(runner);
        } else if (error != SKV_OK) { /* `row_done` never runs */
            row_done(row, &(struct skv_result){.outcome = SKV_NOT_DONE, .code = error});
        }
        pthread_mutex_lock(&runner->mutex);
        if (error != SKV_BUSY) {
            return;
        }
        wait_a_moment(runner);
    }
    end_row(runner, row);
}

/* Starts the next command of a row that is ready, or waits for an answer; mutex held. */
static void advance(struct runner *runner)
{
    struct pass_row *row = runner->ready;
    if (row != NULL) {
        runner->ready = row->next;
        start_command(runner, row);
    } else {
        wait_a_moment(runner);
    }
}

static void start_row(struct runner *runner, const struct shard_row *saved)
{
    const struct pass *pass = runner->pass;
    size_t bytes = saved->key.size + saved->value.size;
    enum skv_op write = write_op(pass, saved);
    bool compares = !writes_rows(pass) || (!pass->was_empty && write != SKV_CAS);
    struct pass_row *row = mem_alloc(sizeof(*row) + bytes);
    uint8_t *data = (uint8_t *)(row + 1);
    *row = (struct pass_row){.runner = runner, .op = compares ? SKV_GET : write, .saved = *saved};
    row->saved.key.data = memcpy(data, saved->key.data, saved->key.size);
    if (saved->value.size > 0) {
        row->saved.value.data =
            memcpy(data + saved->key.size, saved->value.data, saved->value.size);
    }
    pthread_mutex_lock(&runner->mutex);
    while (runner->ready != NULL ||
           (runner->under_way > 0 && runner->bytes_under_way + bytes > BYTES_UNDER_WAY_MAX)) {
        advance(runner);
    }
    runner->under_way++;
    runner->bytes_under_way += bytes;
    start_command(runner, row);
    pthread_mutex_unlock(&runner->mutex);
}

static bool has_failed(struct runner *runner)
{
    pthread_mutex_lock(&runner->mutex);
    bool failed = runner->failed != 0;
    pthread_mutex_unlock(&runner->mutex);
    return failed;
}

/* Ends: every command has its deadline. */
static void wait_for_rows(void *context)
{
    struct runner *runner = context;
    pthread_mutex_lock(&runner->mutex);
    while (runner->under_way > 0) {
        advance(runner);
    }
    pthread_mutex_unlock(&runner->mutex);
}

/* fill_writer_options.put. After a failure each further row would wait for its deadline. */
static void put_row(void *context, const struct input_row *row, bool maybe_written)
{
    (void)maybe_written;
    if (!has_failed(context)) {
        start_row(context, &(struct shard_row){.key = row->key,
                                               .version = row->version,
                                               .ttl_ms = row->ttl_ms,
                                               .value = row->value});
    }
}

/* ---- classes of shards ---- */

struct lane { /* one that is read */
    bool open;
    uint32_t class; /* in runner->spread */
    struct class_rows rows;
};

/* The filler's stream for the key. False: the row is put. That includes a key that is ordered only in
 * the backup or only in the cluster, because its shard's rows do not come in order. */
static bool find_stream(const struct runner *runner, const struct lane *lane, struct bytes key,
                        uint32_t *stream)
{
    if (runner->spread.plan.piece_bytes == 0) {
        return false;
    }
    const struct shard_map *map = runner->pass->config->map;
    uint32_t shard = shard_map_find(map, key);
    bool from_range = runner->first_class > 0;
    *stream = from_range ? map->hash_count + lane->class : shard;
    return from_range == shard_map_is_range(map, shard);
}

static void take_row(struct runner *runner, const struct lane *lane, const struct shard_row *row)
{
    runner->rows++;
    runner->sum += row_sum(row->key, row->ttl_ms != 0, row->value);
    uint32_t stream = 0;
    if (find_stream(runner, lane, row->key, &stream)) {
        fill_writer_add(runner->filler, stream,
                        &(struct input_row){row->key, row->value, row->ttl_ms, 0, row->version});
    } else {
        start_row(runner, row);
    }
    rate_wait(&runner->rate, row->key.size + row->value.size, runner->pass->ctl->clock);
}

static void end_lane(struct runner *runner, struct lane *lane)
{
    uint32_t hash_count = runner->pass->config->map->hash_count;
    if (runner->filler != NULL && runner->first_class > 0) {
        fill_writer_send(runner->filler, hash_count + lane->class);
    } else if (runner->filler != NULL) {
        for (uint32_t shard = lane->class; shard < hash_count; shard += runner->source.classes) {
            fill_writer_send(runner->filler, shard);
        }
    }
    class_rows_close(&lane->rows);
    spread_done(&runner->spread, lane->class);
    lane->open = false;
    runner->group_is_free = true;
}

/* Some of its rows. False: a file is broken, and lane->rows.why says where. */
static bool step_lane(struct runner *runner, struct lane *lane)
{
    struct shard_row row;
    enum shard_step step = SHARD_FILE_ROW;
    for (size_t rows = 0, bytes = 0; rows < ROWS_A_LOOK && bytes < BYTES_A_LOOK; rows++) {
        if ((step = class_rows_next(&lane->rows, &row)) != SHARD_FILE_ROW) {
            break;
        }
        bytes += row.key.size + row.value.size;
        if (bytes_has_prefix(row.key, runner->pass->prefix) &&
            !etcd_restore_takes_saved(runner->pass->etcd, &row)) {
            take_row(runner, lane, &row);
        }
    }
    if (step == SHARD_FILE_END) {
        end_lane(runner, lane);
    }
    return step != SHARD_FILE_BROKEN;
}

/* Gives the one whose file is broken; NULL: there is none. */
static const struct lane *open_lanes(struct runner *runner, struct lane lanes[SPREAD_MAX])
{
    for (size_t i = 0; i < SPREAD_MAX && runner->group_is_free; i++) {
        struct lane *lane = &lanes[i];
        if (!lane->open) {
            lane->open = runner->group_is_free = spread_take(&runner->spread, &lane->class);
            if (lane->open &&
                !class_rows_open(&lane->rows, &runner->source, runner->first_class + lane->class)) {
                return lane;
            }
        }
    }
    return NULL;
}

/* Until all rows are under way, or a command has failed. Gives the one whose file is broken; NULL: there is none. */
static const struct lane *run_lanes(struct runner *runner, struct lane lanes[SPREAD_MAX])
{
    const struct lane *broken = NULL;
    while (!has_failed(runner) && (broken = open_lanes(runner, lanes)) == NULL &&
           runner->spread.busy_count > 0) {
        for (size_t i = 0; i < SPREAD_MAX; i++) {
            if (lanes[i].open && !step_lane(runner, &lanes[i])) {
                return &lanes[i];
            }
        }
        show(runner);
    }
    return broken;
}

/* As run_lanes, for the backup's ranges that overlap the prefix. */
static const struct lane *run_ranges(struct runner *runner, struct lane lanes[SPREAD_MAX])
{
    const struct config *config = runner->pass->config;
    struct buf end = {0};
    const struct key_interval wanted = key_interval_of_prefix(runner->pass->prefix, &end);
    uint64_t *owners = mem_calloc(runner->range_plan.classes, sizeof(*owners));
    spread_deinit(&runner->spread);
    spread_init(&runner->spread, &runner->range_plan, owners);
    runner->first_class = runner->source.classes;
    runner->group_is_free = true;
    for (uint32_t i = 0; i < runner->range_plan.classes; i++) {
        struct key_interval keys = class_keys(&runner->source, runner->first_class + i);
        owners[i] = config->owners[shard_map_find(config->map, keys.start)];
        runner->spread.taken[i] = !key_interval_overlaps(keys, wanted);
    }
    const struct lane *broken = run_lanes(runner, lanes);
    spread_deinit(&runner->spread);
    free(owners);
    buf_deinit(&end);
    return broken;
}

/* ---- the whole ---- */

/* For the backup's hash shards, or for its ranges. */
static struct spread_plan plan_classes(const struct pass *pass, bool ranges)
{
    const struct manifest *manifest = &pass->backup->manifest;
    uint32_t hash_count = manifest_hash_count(manifest);
    uint32_t range_count = manifest->map != NULL ? manifest->map->order_count : 0;
    /* Tables need empty key ranges, and the filler drops the versions that show a row to be untouched. */
    bool fills = pass->kind == PASS_ADD ||
                 (pass->kind == PASS_OVERWRITE && (pass->was_empty || !pass->same_cluster));
    struct spread_task task = {.backup_shards = ranges ? range_count : hash_count,
                               .cluster_shards =
                                   ranges ? range_count : pass->config->map->hash_count,
                               .chain = pass->chain,
                               .bytes_a_second = pass->rate.bytes_a_second};
    for (uint32_t i = 0; fills && i < manifest->shard_count; i++) {
        const struct backup_sums *sums = &manifest->shards[i].sums;
        task.bytes +=
            ranges == (i >= hash_count) ? sums->bytes + sums->rows * FILL_ROW_OVERHEAD_BYTES : 0;
    }
    return task.backup_shards > 0 ? spread_plan(&task) : (struct spread_plan){0};
}

static void runner_init(struct runner *runner, const struct pass *pass)
{
    *runner =
        (struct runner){.pass = pass,
                        .rate = pass->rate,
                        .group_is_free = true,
                        .progress = progress_start(pass->what, clock_now_ns(pass->ctl->clock))};
    (void)pthread_mutex_init(&runner->mutex, NULL);
    condition_init(&runner->ended);
    const struct spread_plan plan = plan_classes(pass, false);
    runner->range_plan = plan_classes(pass, true);
    runner->source =
        (struct class_source){pass->past, pass->catalog, pass->backup, pass->intents, plan.classes};
    spread_init(&runner->spread, &plan, pass->config->owners);
    size_t batch_bytes = plan.piece_bytes > 0 ? plan.piece_bytes : runner->range_plan.piece_bytes;
    if (batch_bytes > 0) {
        runner->filler = fill_writer_create(&(struct fill_writer_options){
            .client = pass->client,
            .hash_count = pass->config->map->hash_count,
            .ordered_stream_count = runner->range_plan.classes,
            .owners = pass->config->owners,
            .mode = pass->kind == PASS_OVERWRITE ? FILL_OVERWRITE : FILL_ADD,
            .prefix = pass->prefix,
            .batch_bytes = batch_bytes,
            .batch_bytes_min = SPREAD_SHARD_BYTES_MIN / 2,
            .timeout_ns = pass->ctl->timeout_ns,
            .put = put_row,
            .wait_for_puts = wait_for_rows,
            .context = runner,
        });
    }
}

/* Waits for what is under way. `failed` and `why` stay. */
static void runner_end(struct runner *runner, struct pass_counts *out)
{
    struct fill_counts filled = {0};
    if (runner->filler != NULL) {
        while (fill_writer_step(runner->filler, true)) {
        }
        filled = fill_writer_counts(runner->filler);
    }
    wait_for_rows(runner);
    *out = runner->counts;
    out->rows = runner->rows;
    out->sum = runner->sum;
    out->done += filled.written;
    /* In a cluster that was empty, rows that were found came from an attempt whose reply was lost. */
    *(runner->pass->was_empty ? &out->done : &out->there) += filled.found;
    out->confirmed = out->rows > 0 && filled.written + filled.found == out->rows &&
                     fill_writer_is_confirmed(runner->filler);
    progress_end(&runner->progress);
    fill_writer_destroy(runner->filler);
    spread_deinit(&runner->spread);
    (void)pthread_cond_destroy(&runner->ended);
    (void)pthread_mutex_destroy(&runner->mutex);
}

int pass_run(const struct pass *pass, struct pass_counts *out)
{
    struct ctl *ctl = pass->ctl;
    struct runner runner;
    struct lane lanes[SPREAD_MAX] = {0};
    runner_init(&runner, pass);
    const struct lane *broken = run_lanes(&runner, lanes);
    if (broken == NULL && runner.range_plan.classes > 0) {
        broken = run_ranges(&runner, lanes);
    }
    runner_end(&runner, out);
    int code = broken != NULL ? ctl_fail(ctl, CTL_NOT_DONE, "%s/%s", pass->catalog->place->path,
                                         broken->rows.why)
               : runner.failed != 0 ? ctl_fail(ctl, runner.failed, "%s", runner.why)
                                    : CTL_DONE;
    for (size_t i = 0; i < SPREAD_MAX; i++) {
        class_rows_close(&lanes[i].rows);
    }
    return code;
}

/* ---- the cluster's rows ---- */

static int find_key(const struct pass *pass, struct bytes prefix, uint64_t etcd_rows, bool *found)
{
    const struct skv_scan_options options = {.size = sizeof(options),
                                             .prefix = prefix.data,
                                             .prefix_size = prefix.size,
                                             .limit = etcd_rows + 1,
                                             .keys_only = 1};
    struct skv_scan *scan;
    char why[SKV_ERROR_TEXT_BYTES];
    if (skv_scan_open(pass->client, &options, &scan, why, sizeof(why)) != SKV_OK) {
        return ctl_usage(pass->ctl, "--prefix: %s", why);
    }
    const struct skv_row *row = skv_scan_next(scan, pass_timeout_ms(pass));
    for (; etcd_rows > 0 && row->code == SKV_OK &&
           etcd_restore_takes_key(pass->etcd, bytes_of(row->key, row->key_size));
         etcd_rows--) {
        row = skv_scan_next(scan, pass_timeout_ms(pass));
    }
    *found = row->code == SKV_OK;
    int code = row->code == SKV_OK || row->code == SKV_NOT_FOUND
                   ? CTL_DONE
                   : ctl_fail(pass->ctl, ctl_exit_of_result(row->outcome, row->code),
                              "cannot read the cluster's keys: %s", skv_code_text(row->code));
    skv_scan_close(scan);
    return code;
}

int pass_find_key(const struct pass *pass, struct bytes prefix, bool *found)
{
    return find_key(pass, prefix, 0, found);
}

int pass_check_empty(struct pass *pass)
{
    bool found = false;
    int code = find_key(pass, pass->prefix, ETCD_ROWS_IGNORED, &found);
    pass->was_empty = !found;
    return code;
}

int pass_scan(const struct pass *pass, const struct pass_counts *of, bool *same)
{
    struct ctl *ctl = pass->ctl;
    const struct skv_scan_options options = {.size = sizeof(options),
                                             .prefix = pass->prefix.data,
                                             .prefix_size = pass->prefix.size,
                                             .limit = of->rows + ETCD_ROWS_IGNORED + 1,
                                             .bytes_max = SCAN_AHEAD_BYTES};
    struct skv_scan *scan;
    char why[SKV_ERROR_TEXT_BYTES];
    if (skv_scan_open(pass->client, &options, &scan, why, sizeof(why)) != SKV_OK) {
        return ctl_usage(ctl, "--prefix: %s", why);
    }
    struct progress progress = progress_start(pass->what, clock_now_ns(ctl->clock));
    struct rate rate = pass->rate;
    uint64_t rows = 0;
    uint64_t sum = 0;
    const struct skv_row *row;
    while ((row = skv_scan_next(scan, pass_timeout_ms(pass)))->code == SKV_OK) {
        if (etcd_restore_takes_key(pass->etcd, bytes_of(row->key, row->key_size))) {
            continue;
        }
        sum += row_sum(bytes_of(row->key, row->key_size), row->ttl_ms != 0,
                       bytes_of(row->value, row->value_size));
        rate_wait(&rate, row->key_size + row->value_size, ctl->clock);
        if (++rows % ROWS_A_LOOK == 0) {
            progress_show(&progress, rows, rows, of->rows, clock_now_ns(ctl->clock));
        }
    }
    progress_end(&progress);
    *same = rows == of->rows && sum == of->sum;
    int code = row->code == SKV_NOT_FOUND
                   ? CTL_DONE
                   : ctl_fail(ctl, ctl_exit_of_result(row->outcome, row->code),
                              "cannot read the cluster's keys: %s", skv_code_text(row->code));
    skv_scan_close(scan);
    return code;
}
