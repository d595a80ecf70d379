/* See export_shard.h. Functions that return an int return an exit code, or
 * EXPORT_SNAPSHOT_LOST. */
#include "shardctl/import_export/export_shard.h"

#include "backup/formats/jsonl.h"
#include "base/assert.h"
#include "proto/keys/gateway_keys.h"
#include "proto/row_sum.h"
#include "shardctl/keys/internal_keys.h"

#include <errno.h>
#include <string.h>
#include <unistd.h>

enum {
    ROWS_A_LOOK = 256,     /* between two looks at the progress */
    TRIES_MAX = 5,         /* moments of one shard */
    DOUBTS_MAX = 2,        /* of them, whose rows no second replica would confirm */
    LAST_CHANCE_MS = 3000, /* for a scan, when --timeout was spent on waiting for a moment */
};

enum verdict {
    VERDICT_CONFIRMED, /* or no confirmation is wanted */
    VERDICT_CHANGED,   /* this moment's rows are right, but not those printed from an earlier one */
    VERDICT_WRONG,     /* what was printed is not what the replicas have */
    VERDICT_DOUBTED,   /* no two replicas have counted the same */
    VERDICT_LOST,      /* the moment, or whoever held it */
    VERDICT_NO_MOMENT, /* the group holds none */
};

struct pass { /* through one moment */
    uint32_t shard;
    uint32_t last_read;        /* `shard`, or a range of the ordered part */
    struct backup_sums all;    /* of that one */
    struct backup_sums before; /* what had been printed when it began */
    struct backup_sums again;  /* its own rows in that range of keys, */
    uint64_t old_rows;         /* and how many of them are up to old_version */
    enum verdict verdict;
    char why[RPC_ERROR_TEXT_BYTES_MAX];
};

static bool is_ordered_part(const struct exporter *exporter, uint32_t shard)
{
    return shard == exporter->config->map->hash_count;
}

/* The range shards that may have keys to print, as shard_map_overlap. */
static uint32_t find_ranges(const struct exporter *exporter, const struct shard_map *map,
                            uint32_t *first)
{
    struct buf end = {0};
    uint32_t count = shard_map_overlap(map, key_interval_of_prefix(exporter->prefix, &end), first);
    buf_deinit(&end);
    return count;
}

uint64_t export_pinned_version(const struct exporter *exporter, uint32_t shard)
{
    const struct cluster_snapshot *snapshot = &exporter->pin.snapshot;
    if (!is_ordered_part(exporter, shard)) {
        return snapshot->shards[shard].version;
    }
    uint64_t sum = 0;
    uint32_t first = 0;
    uint32_t count = find_ranges(exporter, snapshot->map, &first);
    for (uint32_t i = first; i < first + count; i++) {
        uint32_t range = snapshot->map->order[i];
        struct key_interval keys = shard_map_keys(snapshot->map, range);
        sum += row_sum(keys.start, snapshot->shards[range].version, keys.end);
    }
    return sum;
}

/* ---- printing ---- */

static bool export_includes(struct exporter *exporter, struct bytes key)
{
    if (!bytes_has_prefix(key, exporter->prefix)) {
        return false;
    }
    if (exporter->internal) {
        return true;
    }
    if (gateway_keys_find(key) != NULL) {
        exporter->omits_gateway_rows = true;
        return false;
    }
    return internal_keys_are_named(exporter->prefix) || !internal_keys_contain(key);
}

/* Only one shard at a time is partly printed, so `last_key` belongs to it. */
static bool is_printed(const struct exporter *exporter, uint32_t shard, struct bytes key)
{
    const struct shard_output *output = &exporter->shards[shard];
    return output->complete ||
           (output->sums.rows > 0 && bytes_compare(key, buf_view(&exporter->last_key)) <= 0);
}

static int fail_write(struct exporter *exporter)
{
    int error = errno;
    progress_end(&exporter->progress);
    pin_release(&exporter->pin); /* a closed pipe ends the process in the next line */
    ctl_end_if_unread(exporter->out, error);
    return ctl_fail(exporter->ctl, CTL_NOT_DONE, "cannot write: %s", strerror(error));
}

static int print_row(struct exporter *exporter, uint32_t shard, const struct shard_row *row)
{
    if (jsonl_print_ttl(exporter->out, row->key, exporter->keys_only ? NULL : &row->value,
                        row->ttl_ms) != 0) {
        return fail_write(exporter);
    }
    if (++exporter->rows % ROWS_A_LOOK == 0) {
        progress_show(&exporter->progress, exporter->rows, shard, export_part_count(exporter),
                      clock_now_ns(exporter->ctl->clock));
    }
    return CTL_DONE;
}

/* Truncates the file to `offset`, where the shards from `first` on begin. */
static int take_back(struct exporter *exporter, uint32_t first, off_t offset)
{
    if (fseeko(exporter->out, offset, SEEK_SET) != 0 ||
        ftruncate(fileno(exporter->out), offset) != 0) {
        return fail_write(exporter);
    }
    for (uint32_t i = first; i < export_part_count(exporter); i++) {
        exporter->rows -= exporter->shards[i].sums.rows;
        exporter->shards[i] = (struct shard_output){0};
    }
    return CTL_DONE;
}

/* ---- from a scan, which believes one disk ---- */

static int fail_scan(struct exporter *exporter, uint32_t shard, struct skv_scan *scan)
{
    struct ctl *ctl = exporter->ctl;
    char text[RPC_ERROR_TEXT_BYTES_MAX];
    int error = client_scan_error(scan, text, sizeof(text));
    progress_end(&exporter->progress);
    if (error == ERR_UNAVAILABLE && ctl_tell_no_owner(ctl, NULL)) {
        return CTL_UNREACHABLE;
    }
    error = error != 0 ? error : ERR_TIMEOUT;
    return ctl_fail(ctl, err_outcome(error) == OUTCOME_NOT_DONE ? CTL_NOT_DONE : CTL_UNREACHABLE,
                    "shard %u: %s", shard, text[0] != '\0' ? text : err_text(error));
}

/* `late`: the group has been waited for already. */
static int scan_rest(struct exporter *exporter, uint32_t shard, struct bytes prefix, bool late)
{
    const struct skv_scan_options options = {.size = sizeof(options),
                                             .prefix = prefix.data,
                                             .prefix_size = prefix.size,
                                             .keys_only = exporter->keys_only};
    struct skv_scan *scan;
    const struct skv_row *row;
    char why[SKV_ERROR_TEXT_BYTES];
    int error = is_ordered_part(exporter, shard)
                    ? skv_scan_open(exporter->client, &options, &scan, why, sizeof(why))
                    : client_scan_shard(exporter->client, shard, &options, &scan, why, sizeof(why));
    if (error != SKV_OK) {
        return ctl_usage(exporter->ctl, "%s", why);
    }
    int code = CTL_DONE;
    uint64_t timeout_ms = exporter->ctl->timeout_ns / NS_PER_MS;
    uint32_t row_ms = timeout_ms > UINT32_MAX ? UINT32_MAX : (uint32_t)timeout_ms;
    uint32_t wait_ms = late && row_ms > LAST_CHANCE_MS ? LAST_CHANCE_MS : row_ms;
    while (code == CTL_DONE && (row = skv_scan_next(scan, wait_ms))->code != SKV_NOT_FOUND) {
        if (row->code != SKV_OK) {
            code = fail_scan(exporter, shard, scan);
        } else if (export_includes(exporter, bytes_of(row->key, row->key_size)) &&
                   !is_printed(exporter, shard, bytes_of(row->key, row->key_size))) {
            code = print_row(exporter, shard,
                             &(struct shard_row){.key = bytes_of(row->key, row->key_size),
                                                 .version = row->version,
                                                 .ttl_ms = row->ttl_ms,
                                                 .value = bytes_of(row->value, row->value_size)});
        }
        wait_ms = row_ms;
    }
    skv_scan_close(scan);
    return code;
}

/* ---- from a moment ---- */

struct bytes export_prefix_to_read(const struct exporter *exporter)
{
    return exporter->confirm == EXPORT_CONFIRM_NEVER ? exporter->prefix : BYTES_EMPTY;
}

/* After the rows that were printed before the pass. Two snapshots must never be mixed. */
static int check_same_snapshot(struct exporter *exporter, const struct pass *pass)
{
    if (!exporter->pin.held || backup_sums_equal(&pass->again, &pass->before)) {
        return CTL_DONE;
    }
    progress_end(&exporter->progress);
    return ctl_fail(exporter->ctl, CTL_NOT_DONE,
                    "the snapshot was lost (%s), and rows that were already printed have changed "
                    "since. Discard the output and export again; with --output=FILE the export "
                    "starts over by itself",
                    exporter->retry_why);
}

static int take_row(struct exporter *exporter, struct pass *pass, const struct shard_row *row)
{
    struct shard_output *output = &exporter->shards[pass->shard];
    struct backup_sums sums = shard_row_sums(row);
    backup_sums_add(&pass->all, &sums);
    if (!export_includes(exporter, row->key)) {
        return CTL_DONE;
    }
    if (row->ttl_ms != 0) {
        sums = shard_row_sums(&(struct shard_row){row->key, row->version, 0, row->value});
    }
    if (is_printed(exporter, pass->shard, row->key)) {
        backup_sums_add(&pass->again, &sums);
        pass->old_rows += row->version <= output->old_version;
        return CTL_DONE;
    }
    if (pass->before.rows == 0 && row->version > output->old_version) {
        output->old_version = row->version;
    }
    backup_sums_add(&output->sums, &sums);
    output->expires |= row->ttl_ms != 0;
    buf_clear(&exporter->last_key);
    buf_append_bytes(&exporter->last_key, row->key);
    int code = check_same_snapshot(exporter, pass);
    return code == CTL_DONE ? print_row(exporter, pass->shard, row) : code;
}

static void conclude(struct pass *pass, enum verdict verdict, const char *why)
{
    pass->verdict = verdict;
    (void)snprintf(pass->why, sizeof(pass->why), "%s", why);
}

static const char *why_of(const struct moment *moment, int error)
{
    return moment->why[0] != '\0' ? moment->why : err_text(error);
}

/* Behind the moment's last row. */
static void judge(struct pass *pass, struct moment *moment)
{
    struct backup_sums counted = {0};
    int error = moment_ask_sums(moment, pass->all.bytes);
    error = error != 0 ? error : moment_take_sums(moment, &counted);
    if (error != 0) {
        conclude(pass, error == ERR_NOT_FOUND ? VERDICT_LOST : VERDICT_DOUBTED,
                 why_of(moment, error));
    } else if (!backup_sums_equal(&counted, &pass->all) ||
               (!moment->pinned && pass->old_rows > pass->before.rows)) {
        conclude(pass, VERDICT_WRONG, "the exported rows do not match the replicas' checksum");
    } else if (!moment->pinned && !backup_sums_equal(&pass->again, &pass->before)) {
        conclude(pass, VERDICT_CHANGED,
                 "the shard had to be read again, and rows that were already printed have "
                 "changed; with --output=FILE the export can replace them");
    } else {
        conclude(pass, VERDICT_CONFIRMED, "");
    }
}

static int handle_read_error(struct exporter *exporter, struct pass *pass,
                             const struct moment *moment, int error)
{
    conclude(pass, VERDICT_LOST, why_of(moment, error));
    if (!moment->pinned || moment_is_lost(moment, error)) {
        return CTL_DONE;
    }
    progress_end(&exporter->progress);
    return ctl_fail(exporter->ctl, CTL_NOT_DONE, "shard %u: %s", moment->shard, pass->why);
}

static int read_moment(struct exporter *exporter, struct pass *pass, struct moment *moment)
{
    bool confirm = exporter->confirm != EXPORT_CONFIRM_NEVER;
    int code = CTL_DONE;
    moment->range.prefix = export_prefix_to_read(exporter);
    moment->keys_only = exporter->keys_only && !confirm;
    do {
        int error = moment_read(moment);
        if (error != 0) {
            return handle_read_error(exporter, pass, moment, error);
        }
        for (uint32_t i = 0; code == CTL_DONE && i < moment->rows.row_count; i++) {
            const struct msg_scan_row *row = &moment->rows.rows[i];
            code = take_row(exporter, pass,
                            &(struct shard_row){row->key, row->version, row->ttl_ms, row->value});
        }
    } while (code == CTL_DONE && !moment->rows.end);
    if (code == CTL_DONE && confirm) {
        judge(pass, moment);
    }
    return code;
}

static int open_moment(struct exporter *exporter, uint32_t shard, bool again, struct moment *out)
{
    uint64_t timeout_ns = exporter->ctl->timeout_ns;
    if (exporter->pin.held) {
        return moment_open_pinned(out, exporter->client, &exporter->pin.snapshot, shard,
                                  timeout_ns);
    }
    struct turn *turn = turns_find(&exporter->turns, shard);
    if (again) {
        turns_renew(&exporter->turns, turn);
    }
    return turns_open_moment(&exporter->turns, turn, exporter->client, timeout_ns, out);
}

static int read_shard(struct exporter *exporter, uint32_t shard, bool again, struct pass *pass)
{
    struct moment moment;
    int code = CTL_DONE;
    pass->all = (struct backup_sums){0};
    pass->last_read = shard;
    int error = open_moment(exporter, shard, again, &moment);
    if (error == 0) {
        code = read_moment(exporter, pass, &moment);
    } else if (moment.pinned) {
        code = handle_read_error(exporter, pass, &moment, error);
    } else {
        conclude(pass, VERDICT_NO_MOMENT, why_of(&moment, error));
    }
    moment_close(&moment);
    return code;
}

static int run_pass(struct exporter *exporter, uint32_t shard, bool again, struct pass *pass)
{
    const struct cluster_snapshot *snapshot = &exporter->pin.snapshot;
    int code = CTL_DONE;
    *pass = (struct pass){
        .shard = shard, .before = exporter->shards[shard].sums, .verdict = VERDICT_CONFIRMED};
    if (is_ordered_part(exporter, shard)) {
        uint32_t first = 0;
        uint32_t count = find_ranges(exporter, snapshot->map, &first);
        for (uint32_t i = 0; i < count && code == CTL_DONE && pass->verdict == VERDICT_CONFIRMED;
             i++) {
            code = read_shard(exporter, snapshot->map->order[first + i], again, pass);
        }
    } else if (!exporter->pin.held || snapshot->shards[shard].group != 0) {
        code = read_shard(exporter, shard, again, pass);
    }
    return code == CTL_DONE && pass->verdict == VERDICT_CONFIRMED
               ? check_same_snapshot(exporter, pass)
               : code;
}

/* *pass: the last one, or one that spoke against the rows, if nothing has spoken for them since. */
static int run_passes(struct exporter *exporter, uint32_t shard, struct pass *pass)
{
    bool can_take_back = exporter->can_take_back;
    off_t offset = can_take_back ? ftello(exporter->out) : 0;
    struct pass doubt = {0};
    uint32_t doubts = 0;
    for (uint32_t tries = 0; tries < TRIES_MAX && doubts < DOUBTS_MAX; tries++) {
        int code = tries > 0 && can_take_back ? take_back(exporter, shard, offset) : CTL_DONE;
        code = code != CTL_DONE ? code : run_pass(exporter, shard, tries > 0, pass);
        if (code != CTL_DONE || pass->verdict == VERDICT_CONFIRMED ||
            pass->verdict == VERDICT_CHANGED ||
            (pass->verdict == VERDICT_WRONG && !can_take_back)) {
            return code;
        }
        if (pass->verdict == VERDICT_NO_MOMENT) {
            break;
        }
        (void)snprintf(exporter->retry_why, sizeof(exporter->retry_why), "shard %u: %.200s",
                       pass->last_read, pass->why);
        if (pass->verdict != VERDICT_LOST) {
            doubt = *pass;
            doubts++;
        } else if (exporter->pin.held) {
            return EXPORT_SNAPSHOT_LOST;
        }
    }
    if (doubts > 0) {
        *pass = doubt;
    }
    return CTL_DONE;
}

/* ---- one or the other ---- */

static int note_unconfirmed(struct exporter *exporter, uint32_t shard, const char *why)
{
    if (exporter->confirm == EXPORT_CONFIRM_ALWAYS) {
        progress_end(&exporter->progress);
        return ctl_fail(exporter->ctl, CTL_NOT_DONE, "shard %u is unconfirmed: %s", shard, why);
    }
    if (exporter->unconfirmed_count++ == 0) {
        (void)snprintf(exporter->unconfirmed_why, sizeof(exporter->unconfirmed_why),
                       "shard %u: %.200s", shard, why);
    }
    return CTL_DONE;
}

/* Each of its shards would wait for the same refusal. */
static void give_up_group(struct exporter *exporter, uint64_t group)
{
    for (uint32_t i = 0; i < exporter->config->shard_count; i++) {
        exporter->without_moment[i] |= exporter->config->owners[i] == group;
    }
}

static int print_from_moments(struct exporter *exporter, uint32_t shard)
{
    struct ctl *ctl = exporter->ctl;
    struct pass pass = {0};
    uint64_t deadline_ns = ctl_deadline_ns(ctl);
    int code = run_passes(exporter, shard, &pass);
    if (code != CTL_DONE || pass.verdict == VERDICT_CONFIRMED) {
        return code;
    }
    if (pass.verdict == VERDICT_WRONG || pass.verdict == VERDICT_DOUBTED) {
        progress_end(&exporter->progress);
        return ctl_fail(ctl, CTL_NOT_DONE,
                        "shard %u: %s. Rows may be missing: run shardctl health and shardctl "
                        "scrub, then export again; --confirm=never skips verification",
                        pass.last_read, pass.why);
    }
    ASSERT(!exporter->pin.held); /* the rows of a snapshot never come from a scan */
    bool refused = pass.verdict == VERDICT_NO_MOMENT;
    if (refused) {
        give_up_group(exporter, exporter->config->owners[shard]);
    }
    code = note_unconfirmed(exporter, shard, pass.why);
    if (code != CTL_DONE || pass.verdict == VERDICT_CHANGED) {
        return code;
    }
    return scan_rest(exporter, shard, exporter->prefix,
                     refused && clock_now_ns(ctl->clock) >= deadline_ns);
}

static int print_pinned(struct exporter *exporter, uint32_t shard)
{
    struct shard_output *output = &exporter->shards[shard];
    uint64_t version = export_pinned_version(exporter, shard);
    if ((output->complete && exporter->continues_first) ||
        (output->complete && !output->expires && output->version == version)) {
        return CTL_DONE;
    }
    int code = print_from_moments(exporter, shard);
    if (code == CTL_DONE) {
        output->complete = true;
        output->version = version;
    }
    return code;
}

static int scan_ordered_part(struct exporter *exporter, uint32_t shard)
{
    const struct shard_map *map = exporter->config->map;
    int code = CTL_DONE;
    for (uint32_t i = 0; i < map->prefix_count && code == CTL_DONE; i++) {
        struct bytes prefix = map->prefixes[i].keys.start;
        prefix = bytes_has_prefix(exporter->prefix, prefix) ? exporter->prefix : prefix;
        if (bytes_has_prefix(prefix, exporter->prefix)) {
            code = note_unconfirmed(exporter, shard_map_find(map, prefix),
                                    "ordered keys can be verified only in a cluster snapshot");
            code = code == CTL_DONE ? scan_rest(exporter, shard, prefix, false) : code;
        }
    }
    return code;
}

static int print_separately(struct exporter *exporter, uint32_t shard)
{
    if (is_ordered_part(exporter, shard)) {
        return scan_ordered_part(exporter, shard);
    }
    if (exporter->config->owners[shard] == 0 && exporter->config->sources[shard] == 0) {
        return CTL_DONE; /* nobody ever had it, so it is empty */
    }
    exporter->unconfirmed_count += exporter->without_moment[shard];
    bool scanned = exporter->confirm == EXPORT_CONFIRM_NEVER || exporter->without_moment[shard];
    return scanned ? scan_rest(exporter, shard, exporter->prefix, false)
                   : print_from_moments(exporter, shard);
}

int export_shards(struct exporter *exporter)
{
    int code = CTL_DONE;
    for (uint32_t i = 0; code == CTL_DONE && i < export_part_count(exporter); i++) {
        code = exporter->pin.held ? print_pinned(exporter, i) : print_separately(exporter, i);
    }
    if (code == EXPORT_SNAPSHOT_LOST && exporter->can_take_back) {
        code = take_back(exporter, 0, 0);
        return code == CTL_DONE ? EXPORT_SNAPSHOT_LOST : code;
    }
    return code;
}
