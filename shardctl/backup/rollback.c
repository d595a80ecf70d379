/* See rollback.h. */
#include "shardctl/backup/rollback.h"

#include "backup/restore/class_rows.h"
#include "backup/restore/spread.h"
#include "proto/redis/row_keys.h"
#include "shardctl/etcd/restore.h"
#include "shardctl/progress.h"
#include <string.h>
#include <unistd.h>

enum { BATCH_KEYS = 2048, PROGRESS_EVERY_KEYS = 1024 };

struct sweep {
    const struct pass *pass;
    struct class_source source;
    bool deletes;
    struct extra_keys *extra;
    struct rate rate;
    struct progress progress;
    uint64_t checked;
    /* The next batch of deletes: */
    size_t count;
    struct buf keys[BATCH_KEYS];
    struct skv_command commands[BATCH_KEYS];
    struct skv_result results[BATCH_KEYS];
};

static int delete_batch(struct sweep *sweep)
{
    if (sweep->count == 0) {
        return CTL_DONE;
    }
    struct skv_client *client = sweep->pass->client;
    int error = skv_run_many(client, sweep->commands, sweep->count, sweep->results);
    enum skv_outcome outcome = SKV_NOT_DONE;
    for (size_t i = 0; i < sweep->count; i++) {
        sweep->extra->deleted += sweep->results[i].outcome == SKV_DONE;
        outcome = sweep->results[i].outcome == SKV_UNKNOWN ? SKV_UNKNOWN : outcome;
        skv_result_free(&sweep->results[i]);
    }
    sweep->count = 0;
    if (error == SKV_OK) {
        return CTL_DONE;
    }
    char why[SKV_ERROR_TEXT_BYTES];
    progress_end(&sweep->progress);
    return ctl_fail(sweep->pass->ctl, ctl_exit_of_result(outcome, error), "%s: %s",
                    outcome == SKV_UNKNOWN ? "the outcome of a delete is unknown"
                                           : "cannot delete a key",
                    ctl_reason(client, error, why));
}

static int add_extra(struct sweep *sweep, struct bytes key)
{
    /* Intents outside the prefix may depend on it. A gateway deletes it when none is left. */
    if (sweep->pass->prefix.size > 0 && is_redis_decision_key(key)) {
        return CTL_DONE;
    }
    if (etcd_restore_takes_key(sweep->pass->etcd, key)) {
        return CTL_DONE;
    }
    if (sweep->extra->count++ == 0) {
        pass_show_key(key, sweep->extra->example);
    }
    if (!sweep->deletes) {
        return CTL_DONE;
    }
    struct buf *copy = &sweep->keys[sweep->count];
    buf_clear(copy);
    buf_append_bytes(copy, key);
    sweep->commands[sweep->count++] =
        (struct skv_command){.op = SKV_DELETE,
                             .key = copy->data,
                             .key_size = copy->size,
                             .timeout_ms = pass_timeout_ms(sweep->pass)};
    return sweep->count == BATCH_KEYS ? delete_batch(sweep) : CTL_DONE;
}

static int merge(struct sweep *sweep, uint32_t class, struct class_rows *rows,
                 struct skv_scan *scan)
{
    const struct pass *pass = sweep->pass;
    struct shard_row saved = {0};
    enum shard_step step = class_rows_open(rows, &sweep->source, class)
                               ? class_rows_next(rows, &saved)
                               : SHARD_FILE_BROKEN;
    while (step != SHARD_FILE_BROKEN) {
        const struct skv_row *row = skv_scan_next(scan, pass_timeout_ms(pass));
        if (row->code == SKV_NOT_FOUND) {
            return delete_batch(sweep);
        }
        if (row->code != SKV_OK) {
            progress_end(&sweep->progress);
            return ctl_fail(pass->ctl, ctl_exit_of_result(row->outcome, row->code),
                            "cannot read the cluster's keys: %s", skv_code_text(row->code));
        }
        struct bytes key = bytes_of(row->key, row->key_size);
        rate_wait(&sweep->rate, key.size, pass->ctl->clock);
        if (!class_has(&sweep->source, class, key)) {
            continue;
        }
        if (++sweep->checked % PROGRESS_EVERY_KEYS == 0) {
            progress_show(&sweep->progress, sweep->checked, 0, 0, clock_now_ns(pass->ctl->clock));
        }
        while (step == SHARD_FILE_ROW && bytes_compare(saved.key, key) < 0) {
            step = class_rows_next(rows, &saved);
        }
        bool extra =
            step == SHARD_FILE_END || (step == SHARD_FILE_ROW && !bytes_equal(saved.key, key));
        int code = extra ? add_extra(sweep, key) : CTL_DONE;
        if (code != CTL_DONE) {
            return code;
        }
    }
    progress_end(&sweep->progress);
    return ctl_fail(pass->ctl, CTL_NOT_DONE, "%s/%s", pass->catalog->place->path, rows->why);
}

static int sweep_class(struct sweep *sweep, uint32_t class)
{
    const struct pass *pass = sweep->pass;
    struct buf end = {0};
    const struct key_interval keys = class_keys(&sweep->source, class);
    bool is_wanted = key_interval_overlaps(keys, key_interval_of_prefix(pass->prefix, &end));
    buf_deinit(&end);
    if (!is_wanted) {
        return CTL_DONE;
    }
    const struct skv_scan_options options = {.size = sizeof(options),
                                             .from = keys.start.size > 0 ? keys.start.data : NULL,
                                             .from_size = keys.start.size,
                                             .to = keys.end.size > 0 ? keys.end.data : NULL,
                                             .to_size = keys.end.size,
                                             .prefix = pass->prefix.data,
                                             .prefix_size = pass->prefix.size,
                                             .keys_only = 1};
    struct skv_scan *scan = NULL;
    struct class_rows rows = {0};
    char why[SKV_ERROR_TEXT_BYTES];
    if (skv_scan_open(pass->client, &options, &scan, why, sizeof(why)) != SKV_OK) {
        return ctl_usage(pass->ctl, "--prefix: %s", why);
    }
    int code = merge(sweep, class, &rows, scan);
    class_rows_close(&rows);
    skv_scan_close(scan);
    return code;
}

static int sweep_all(const struct pass *pass, bool deletes, struct extra_keys *out)
{
    uint32_t open_max = SPREAD_FILES_OPEN_MAX / pass->chain;
    open_max = open_max < SPREAD_SHARDS_OPEN_MAX ? open_max : SPREAD_SHARDS_OPEN_MAX;
    uint32_t classes = (manifest_hash_count(&pass->backup->manifest) + open_max - 1) / open_max;
    struct sweep *sweep = mem_calloc(1, sizeof(*sweep));
    *out = (struct extra_keys){0};
    sweep->pass = pass;
    sweep->source =
        (struct class_source){pass->past, pass->catalog, pass->backup, pass->intents, classes};
    sweep->deletes = deletes;
    sweep->extra = out;
    sweep->rate = pass->rate;
    sweep->progress = progress_start("keys checked", clock_now_ns(pass->ctl->clock));
    int code = CTL_DONE;
    for (uint32_t i = 0; i < class_count(&sweep->source) && code == CTL_DONE; i++) {
        code = sweep_class(sweep, i);
    }
    progress_end(&sweep->progress);
    for (size_t i = 0; i < BATCH_KEYS; i++) {
        buf_deinit(&sweep->keys[i]);
    }
    free(sweep);
    return code;
}

int rollback_count(const struct pass *pass, struct extra_keys *out)
{
    return sweep_all(pass, false, out);
}

int rollback_delete(const struct pass *pass, struct extra_keys *out)
{
    return sweep_all(pass, true, out);
}

int rollback_confirm(const struct ctl *ctl)
{
    if (isatty(STDIN_FILENO) == 0) {
        return ctl_usage(ctl, "a rollback needs a confirmation, and standard input is not a "
                              "terminal; add --yes. Nothing was written");
    }
    char answer[64];
    (void)fprintf(stderr, "Type 'yes' to roll back the cluster at %s: ", ctl->controllers);
    if (fgets(answer, sizeof(answer), stdin) == NULL || strcmp(answer, "yes\n") != 0) {
        return ctl_fail(ctl, CTL_NOT_DONE, "the rollback was not confirmed. Nothing was written");
    }
    return CTL_DONE;
}
