/* See export_snapshot.h. Functions that return an int return an exit code, or SNAPSHOT_LOST. */
#include "shardctl/import_export/export_snapshot.h"

#include "backup/formats/jsonl.h"
#include "backup/write/pin.h"
#include "shardctl/import_export/export_probe.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    SNAPSHOT_LOST = -1, /* run->why has the reason; nothing has been reported */
    UNCONFIRMED = -2,   /* the same, for rows that the replicas do not confirm */
    READS_MAX = 2,      /* of a shard in one snapshot, while its rows are unconfirmed */
    ROWS_PER_PROGRESS = 256,
};

/* What the output has of one shard. */
struct shard_output {
    struct backup_sums sums; /* without TTLs, which differ from snapshot to snapshot */
    bool complete;           /* printed to its end, and confirmed if that is wanted */
    bool expires;            /* a row has a TTL, so it can vanish without a new shard version */
    uint64_t version;        /* of the shard, once complete */
    uint64_t first_version;  /* of the shard in the snapshot from which the output began */
};

struct export_run {
    struct exporter *exporter;
    struct pin pin;
    struct shard_output *shards;
    /* In every snapshot so far, the shards that were not complete had their `first_version`. The
     * output then continues the first snapshot, whatever has changed in the complete shards. */
    bool continues_first;
    struct buf last_key; /* of the row printed last */
    char why[RPC_ERROR_TEXT_BYTES_MAX];
};

/* One read of one shard. */
struct shard_read {
    struct moment moment;
    struct shard_output *output;
    struct backup_sums all;      /* every row read, for comparison with the replicas */
    struct backup_sums expected; /* what the output had when the read began */
    struct backup_sums found;    /* the rows read in that range of keys */
};

/* ---- output ---- */

static int fail_write(struct export_run *run)
{
    struct exporter *exporter = run->exporter;
    int error = errno;
    progress_end(&exporter->progress);
    pin_release(&run->pin); /* a closed pipe ends the process in the next line */
    ctl_end_if_unread(exporter->out, error);
    return ctl_fail(exporter->ctl, CTL_NOT_DONE, "cannot write: %s", strerror(error));
}

static int fail_changed(struct export_run *run)
{
    progress_end(&run->exporter->progress);
    return ctl_fail(run->exporter->ctl, CTL_NOT_DONE,
                    "the snapshot was lost (%s), and rows that were already printed have changed "
                    "since. Discard the output and export again; with --output=FILE the export "
                    "starts over by itself",
                    run->why);
}

static int fail_unconfirmed(struct export_run *run)
{
    progress_end(&run->exporter->progress);
    return ctl_fail(run->exporter->ctl, CTL_NOT_DONE,
                    "%s. Rows may be missing: run shardctl health and shardctl scrub, then "
                    "export again; --confirm=never skips verification",
                    run->why);
}

/* Truncates the file to `offset`, where the shards from `first` on begin. */
static int discard_from(struct export_run *run, uint32_t first, off_t offset)
{
    struct exporter *exporter = run->exporter;
    if (fseeko(exporter->out, offset, SEEK_SET) != 0 ||
        ftruncate(fileno(exporter->out), offset) != 0) {
        return fail_write(run);
    }
    for (uint32_t i = first; i < exporter->config->shard_count; i++) {
        exporter->rows -= run->shards[i].sums.rows;
        run->shards[i] = (struct shard_output){0};
    }
    return CTL_DONE;
}

static int take_row(struct export_run *run, struct shard_read *read, const struct msg_scan_row *row)
{
    struct exporter *exporter = run->exporter;
    struct shard_output *output = read->output;
    const struct backup_sums sums =
        shard_row_sums(&(struct shard_row){row->key, row->version, row->ttl_ms, row->value});
    backup_sums_add(&read->all, &sums);
    if (!export_includes(exporter, row->key)) {
        return CTL_DONE;
    }
    const struct backup_sums timeless =
        row->ttl_ms == 0
            ? sums
            : shard_row_sums(&(struct shard_row){row->key, row->version, 0, row->value});
    if (output->complete ||
        (read->expected.rows > 0 && bytes_compare(row->key, buf_view(&run->last_key)) <= 0)) {
        backup_sums_add(&read->found, &timeless);
        return CTL_DONE;
    }
    if (!backup_sums_equal(&read->found, &read->expected)) {
        return fail_changed(run);
    }
    if (jsonl_print_ttl(exporter->out, row->key, exporter->keys_only ? NULL : &row->value,
                        row->ttl_ms) != 0) {
        return fail_write(run);
    }
    backup_sums_add(&output->sums, &timeless);
    output->expires = output->expires || row->ttl_ms != 0;
    buf_clear(&run->last_key);
    buf_append_bytes(&run->last_key, row->key);
    if (++exporter->rows % ROWS_PER_PROGRESS == 0) {
        progress_show(&exporter->progress, exporter->rows, read->moment.shard,
                      exporter->config->shard_count, clock_now_ns(exporter->ctl->clock));
    }
    return CTL_DONE;
}

/* ---- one shard ---- */

static void note_error(struct export_run *run, const struct moment *moment, int error)
{
    (void)snprintf(run->why, sizeof(run->why), "shard %u: %.200s", moment->shard,
                   moment->why[0] != '\0' ? moment->why : err_text(error));
}

static int handle_read_error(struct export_run *run, const struct moment *moment, int error)
{
    note_error(run, moment, error);
    if (moment_is_lost(moment, error)) {
        return SNAPSHOT_LOST;
    }
    progress_end(&run->exporter->progress);
    return ctl_fail(run->exporter->ctl, CTL_NOT_DONE, "%s", run->why);
}

static int read_rows(struct export_run *run, struct shard_read *read)
{
    struct moment *moment = &read->moment;
    int code = CTL_DONE;
    do {
        int error = moment_read(moment);
        if (error != 0) {
            return handle_read_error(run, moment, error);
        }
        for (uint32_t i = 0; code == CTL_DONE && i < moment->rows.row_count; i++) {
            code = take_row(run, read, &moment->rows.rows[i]);
        }
    } while (code == CTL_DONE && !moment->rows.end);
    bool changed = code == CTL_DONE && !backup_sums_equal(&read->found, &read->expected);
    return changed ? fail_changed(run) : code;
}

/* Compares the rows that were read with the checksum on which two replicas agree. */
static int confirm_rows(struct export_run *run, struct shard_read *read)
{
    struct moment *moment = &read->moment;
    struct backup_sums counted = {0};
    int error = moment_ask_sums(moment, read->all.bytes);
    error = error != 0 ? error : moment_take_sums(moment, &counted);
    if (error != 0) {
        note_error(run, moment, error);
        return error == ERR_NOT_FOUND ? SNAPSHOT_LOST : UNCONFIRMED;
    }
    if (!backup_sums_equal(&counted, &read->all)) {
        (void)snprintf(run->why, sizeof(run->why),
                       "shard %u: the exported rows do not match the replicas' checksum",
                       moment->shard);
        return run->exporter->can_take_back ? UNCONFIRMED : fail_unconfirmed(run);
    }
    return CTL_DONE;
}

/* Replicas count whole shards, so a confirmed export reads every row with its value. */
static struct bytes prefix_to_read(const struct exporter *exporter)
{
    return exporter->confirm == EXPORT_CONFIRM_NEVER ? exporter->prefix : BYTES_EMPTY;
}

static int read_shard(struct export_run *run, uint32_t shard)
{
    const struct exporter *exporter = run->exporter;
    bool confirm = exporter->confirm != EXPORT_CONFIRM_NEVER;
    struct shard_read read = {.output = &run->shards[shard], .expected = run->shards[shard].sums};
    int error = moment_open_pinned(&read.moment, exporter->client, &run->pin.snapshot, shard,
                                   exporter->ctl->timeout_ns);
    read.moment.range.prefix = prefix_to_read(exporter);
    read.moment.keys_only = exporter->keys_only && !confirm;
    int code = error == 0 ? read_rows(run, &read) : handle_read_error(run, &read.moment, error);
    code = code == CTL_DONE && confirm ? confirm_rows(run, &read) : code;
    moment_close(&read.moment);
    return code;
}

static int export_one(struct export_run *run, uint32_t shard)
{
    struct exporter *exporter = run->exporter;
    struct shard_output *output = &run->shards[shard];
    const struct snapshot_shard *pinned = &run->pin.snapshot.shards[shard];
    if (pinned->group == 0 || (output->complete && run->continues_first) ||
        (output->complete && !output->expires && output->version == pinned->version)) {
        return CTL_DONE;
    }
    off_t offset = exporter->can_take_back ? ftello(exporter->out) : 0;
    int code = read_shard(run, shard);
    for (int reads = 1; code == UNCONFIRMED && reads < READS_MAX; reads++) {
        code = exporter->can_take_back ? discard_from(run, shard, offset) : CTL_DONE;
        code = code == CTL_DONE ? read_shard(run, shard) : code;
    }
    if (code == CTL_DONE) {
        output->complete = true;
        output->version = pinned->version;
    }
    return code == UNCONFIRMED ? fail_unconfirmed(run) : code;
}

/* ---- all shards ---- */

/* These errors do not pass with time, and the shards may still be readable one by one. */
static bool is_refusal(int error)
{
    return error == ERR_UNSUPPORTED || error == ERR_NO_SPACE;
}

/* Whether the snapshot has timed out because of groups that serve reads but cannot commit. */
static bool has_stalled_groups(struct exporter *exporter)
{
    size_t size = exporter->config->shard_count * sizeof(bool);
    bool *stalled = mem_calloc(1, size);
    bool found = export_find_stalled_groups(exporter, stalled);
    if (found && exporter->confirm == EXPORT_CONFIRM_AUTO) {
        /* Confirmation needs a commit too, and would wait for another timeout. */
        memcpy(exporter->without_moment, stalled, size);
        (void)snprintf(exporter->unconfirmed_why, sizeof(exporter->unconfirmed_why),
                       "their group cannot write to its log");
    }
    free(stalled);
    return found;
}

static bool may_read_separately(struct exporter *exporter, int error)
{
    if (exporter->consistent || exporter->rows > 0) {
        return false;
    }
    return is_refusal(error) ||
           (error != ERR_DENIED && error != ERR_CANCELED && has_stalled_groups(exporter));
}

static int handle_take_error(struct export_run *run, int error)
{
    struct exporter *exporter = run->exporter;
    const char *why = run->pin.why[0] != '\0' ? run->pin.why : err_text(error);
    if (may_read_separately(exporter, error)) {
        (void)snprintf(exporter->no_snapshot_why, sizeof(exporter->no_snapshot_why), "%s", why);
        return CTL_DONE;
    }
    progress_end(&exporter->progress);
    if (error == ERR_DENIED) {
        return ctl_fail(exporter->ctl, CTL_NOT_DONE, "%s", why);
    }
    if (ctl_tell_no_owner(exporter->ctl, NULL)) {
        return CTL_UNREACHABLE;
    }
    return ctl_fail(exporter->ctl, is_refusal(error) ? CTL_NOT_DONE : CTL_UNREACHABLE,
                    "cannot take a %ssnapshot of the cluster: %s. --per-shard exports without one, "
                    "but may split transactions",
                    run->why[0] != '\0' ? "new " : "", why);
}

static void compare_with_first_snapshot(struct export_run *run)
{
    const struct exporter *exporter = run->exporter;
    bool first = exporter->rows == 0;
    run->continues_first |= first;
    for (uint32_t i = 0; i < exporter->config->shard_count; i++) {
        struct shard_output *output = &run->shards[i];
        uint64_t version = run->pin.snapshot.shards[i].version;
        if (first) {
            *output = (struct shard_output){.first_version = version};
        } else if (!output->complete && version != output->first_version) {
            run->continues_first = false;
        }
    }
}

static int export_from_new_snapshot(struct export_run *run)
{
    struct exporter *exporter = run->exporter;
    int error = pin_take(&run->pin, exporter->client, exporter->config, prefix_to_read(exporter),
                         exporter->ctl->timeout_ns);
    if (error != 0) {
        return handle_take_error(run, error);
    }
    compare_with_first_snapshot(run);
    int code = CTL_DONE;
    for (uint32_t i = 0; code == CTL_DONE && i < exporter->config->shard_count; i++) {
        code = export_one(run, i);
    }
    pin_release(&run->pin);
    if (code == SNAPSHOT_LOST && exporter->can_take_back) {
        code = discard_from(run, 0, 0);
        return code == CTL_DONE ? SNAPSHOT_LOST : code;
    }
    return code;
}

static bool has_any_group(const struct config *config)
{
    bool found = false;
    for (uint32_t i = 0; i < config->shard_count && !found; i++) {
        found = config->owners[i] != 0 || config->sources[i] != 0;
    }
    return found;
}

int export_snapshot(struct exporter *exporter)
{
    if (!has_any_group(exporter->config)) {
        return CTL_DONE; /* a new cluster has no rows */
    }
    struct export_run run = {
        .exporter = exporter,
        .shards = mem_calloc(exporter->config->shard_count, sizeof(struct shard_output))};
    int code = SNAPSHOT_LOST;
    for (int taken = 0; code == SNAPSHOT_LOST && taken < PIN_SNAPSHOTS_MAX; taken++) {
        code = export_from_new_snapshot(&run);
    }
    if (code == SNAPSHOT_LOST) {
        progress_end(&exporter->progress);
        code = ctl_fail(exporter->ctl, CTL_NOT_DONE,
                        "the snapshot was lost %d times (%s); export again when no servers are "
                        "being restarted",
                        PIN_SNAPSHOTS_MAX, run.why);
    }
    buf_deinit(&run.last_key);
    free(run.shards);
    return code;
}
