/* shardctl restore: the rows of a backup (backup.h) into a cluster, however many groups and shards that has.
 *
 * Up to three times through the backup (pass.h):
 *
 *   compare    only if the cluster has rows: nothing is written when a key has another value there
 *   add        each row whose key is absent; as whole tables, where that can be (filler.h)
 *   compare    all of them: what is said to be restored was read from the cluster; by a scan, if it had none; not once
 *              more, if each came in a table that was read back, and nothing else was written
 *
 * So it needs no memory of what it has done: begun again after an interruption, it finds the rows that are there.
 * Thread: main. */
#include "shardctl/ctl.h"

#include "shardctl/backup/commands.h"
#include "backup/files/folder_check.h"
#include "shardctl/backup/pass.h"
#include "shardctl/backup/restore_floor.h"
#include "backup/when.h"
#include <inttypes.h>
#include <stdlib.h>

struct restore_flags {
    const char *prefix;
    const char *backup; /* "": the newest */
    const char *until;  /* NULL: as the backup has them */
    bool overwrite;
    bool dry_run;
    struct rate rate;
};

struct restorer {
    struct ctl *ctl;
    struct pass pass;
    const struct restore_flags *flags;
    uint64_t start_ns;
};

static int run(struct restorer *restorer, enum pass_kind kind, const char *what,
               struct pass_counts *out)
{
    restorer->pass.kind = kind;
    restorer->pass.what = what;
    restorer->pass.rate = restorer->flags->rate;
    return pass_run(&restorer->pass, out);
}

/* Whether the cluster has any key that could be in the way. */
static int look_for_rows(struct restorer *restorer, bool *found)
{
    struct ctl *ctl = restorer->ctl;
    const struct skv_scan_options options = {.size = sizeof(options),
                                             .prefix = restorer->pass.prefix.data,
                                             .prefix_size = restorer->pass.prefix.size,
                                             .limit = 1,
                                             .keys_only = 1};
    struct skv_scan *scan;
    char why[SKV_ERROR_TEXT_BYTES];
    if (skv_scan_open(restorer->pass.client, &options, &scan, why, sizeof(why)) != SKV_OK) {
        return ctl_usage(ctl, "--prefix: %s", why);
    }
    uint64_t timeout_ms = ctl->timeout_ns / NS_PER_MS;
    const struct skv_row *row =
        skv_scan_next(scan, timeout_ms > UINT32_MAX ? UINT32_MAX : (uint32_t)timeout_ms);
    *found = row->code == SKV_OK;
    int code = row->code == SKV_OK || row->code == SKV_NOT_FOUND
                   ? CTL_DONE
                   : ctl_fail(ctl, ctl_exit_of_result(row->outcome, row->code),
                              "cannot read the cluster's keys: %s", skv_code_text(row->code));
    skv_scan_close(scan);
    return code;
}

/* ---- what came of it ---- */

static void print_counts(const struct restorer *restorer, const char *outcome,
                         const struct pass_counts *added, const struct pass_counts *compared,
                         const char *message)
{
    double seconds =
        (double)(clock_now_ns(restorer->ctl->clock) - restorer->start_ns) / (double)NS_PER_S;
    json_t *json = json_pack("{s:s, s:s, s:I, s:I, s:I, s:I, s:I, s:f}", "outcome", outcome,
                             "folder", restorer->pass.catalog->place->path, "rows",
                             (json_int_t)compared->rows, "put", (json_int_t)added->done, "equal",
                             (json_int_t)compared->done, "absent", (json_int_t)compared->absent,
                             "different", (json_int_t)compared->other, "seconds", seconds);
    if (message != NULL) {
        (void)json_object_set_new(json, "message", json_string(message));
    }
    ctl_print_json(json);
}

static int fail_with_counts(const struct restorer *restorer, const struct pass_counts *added,
                            const struct pass_counts *compared, const char *why)
{
    if (restorer->ctl->json) {
        print_counts(restorer, "not_done", added, compared, why);
    }
    (void)fflush(stdout);
    fprintf(stderr, "error: restore: %s\n", why);
    return CTL_NOT_DONE;
}

static int tell_dry_run(const struct restorer *restorer, const struct pass_counts *compared)
{
    if (restorer->ctl->json) {
        print_counts(restorer, "done", &(struct pass_counts){0}, compared, NULL);
        return CTL_DONE;
    }
    printf("%" PRIu64 " rows: the cluster has %" PRIu64 " of them, %" PRIu64
           " are absent, and %" PRIu64 " keys have another value%s%s. Nothing was written\n",
           compared->rows, compared->done, compared->absent, compared->other,
           compared->other > 0 ? ", one is " : "", compared->other_key);
    return CTL_DONE;
}

static int refuse(const struct restorer *restorer, const struct pass_counts *compared)
{
    char why[512];
    (void)snprintf(why, sizeof(why),
                   "%" PRIu64 " of %" PRIu64 " keys have another value in the cluster, one is %s. "
                   "Nothing was written; --overwrite replaces what they have",
                   compared->other, compared->rows, compared->other_key);
    return fail_with_counts(restorer, &(struct pass_counts){0}, compared, why);
}

static int tell_restored(const struct restorer *restorer, const struct pass_counts *added,
                         const struct pass_counts *compared)
{
    if (compared->absent > 0 || compared->other > 0) {
        char why[512];
        (void)snprintf(why, sizeof(why),
                       "%" PRIu64 " of %" PRIu64 " rows were put, but now %" PRIu64
                       " keys are absent and %" PRIu64 " have another value, one is %s: programs "
                       "write to them",
                       added->done, compared->rows, compared->absent, compared->other,
                       compared->other > 0 ? compared->other_key : compared->absent_key);
        return fail_with_counts(restorer, added, compared, why);
    }
    if (restorer->ctl->json) {
        print_counts(restorer, "done", added, compared, NULL);
        return CTL_DONE;
    }
    double seconds =
        (double)(clock_now_ns(restorer->ctl->clock) - restorer->start_ns) / (double)NS_PER_S;
    printf("%" PRIu64 " rows put, %" PRIu64 " were there; all %" PRIu64
           " were read back and are those of the backup (%.1f s)\n",
           added->done, compared->rows - added->done, compared->rows, seconds);
    return CTL_DONE;
}

/* ---- the passes ---- */

/* Where the cluster had no rows before, one sum over all that it has says enough, if it is right. */
static int read_back(struct restorer *restorer, const struct pass_counts *added,
                     struct pass_counts *out)
{
    bool alone = restorer->pass.was_empty;
    bool same = added->confirmed;
    restorer->pass.what = "rows read back";
    int code = alone && !same ? pass_scan(&restorer->pass, added, &same) : CTL_DONE;
    if (code != CTL_DONE || same) {
        *out = (struct pass_counts){.rows = added->rows, .done = added->rows};
        return code;
    }
    restorer->pass.expired_is_done = true;
    return run(restorer, PASS_COMPARE, alone ? "rows read back by key" : "rows read back", out);
}

static int restore_rows(struct restorer *restorer)
{
    const struct restore_flags *flags = restorer->flags;
    struct pass_counts compared = {0};
    struct pass_counts added = {0};
    bool found = false;
    int code = look_for_rows(restorer, &found);
    restorer->pass.was_empty = !found;
    if (code == CTL_DONE && (flags->dry_run || (found && !flags->overwrite))) {
        code = run(restorer, PASS_COMPARE, "rows compared", &compared);
        if (code == CTL_DONE && flags->dry_run) {
            return tell_dry_run(restorer, &compared);
        }
        if (code == CTL_DONE && compared.other > 0) {
            return refuse(restorer, &compared);
        }
    }
    if (code == CTL_DONE) {
        code = restore_raise_floor(&restorer->pass);
    }
    if (code == CTL_DONE) {
        code = run(restorer, flags->overwrite ? PASS_OVERWRITE : PASS_ADD, "rows put", &added);
        if (code != CTL_DONE) {
            fprintf(stderr, "%" PRIu64 " rows were put; the same command goes on\n", added.done);
        }
    }
    if (code == CTL_DONE) {
        code = read_back(restorer, &added, &compared);
    }
    return code == CTL_DONE ? tell_restored(restorer, &added, &compared) : code;
}

static void tell_fault(void *context, const char *file, const char *what)
{
    (void)fprintf(stderr, "%s/%s: %s\n", (const char *)context, file, what);
}

/* Before anything is written: files that are missing, cut, or another backup's. *longest: of the shards' chains. */
static int look_at_files(struct ctl *ctl, const struct catalog *catalog,
                         const struct catalog_entry *backup, uint32_t *longest)
{
    const char *path = catalog->place->path;
    const struct backup_watcher watcher = {.fault = tell_fault, .context = (void *)(uintptr_t)path};
    const struct catalog_entry *chain[BACKUP_CHAIN_MAX];
    char why[BACKUP_WHY_BYTES];
    bool good = true;
    for (uint32_t i = 0; i < backup->manifest.shard_count; i++) {
        size_t count = catalog_chain(catalog, backup, i, chain, why, sizeof(why));
        if (count == 0) {
            return ctl_fail(ctl, CTL_NOT_DONE, "%s: %s. Nothing was written", path, why);
        }
        *longest = count > *longest ? (uint32_t)count : *longest;
        for (size_t j = 0; j < count; j++) {
            good = backup_look_at_shard(catalog->place, chain[j]->folder, &chain[j]->manifest, i,
                                        &watcher) &&
                   good;
        }
    }
    return good ? CTL_DONE
                : ctl_fail(ctl, CTL_NOT_DONE,
                           "the backup is damaged, and nothing was written (shardctl backup verify "
                           "%s reads all of it)",
                           path);
}

static int restore_backup(struct ctl *ctl, const struct catalog *catalog,
                          const struct catalog_entry *backup, const struct past *past,
                          const struct restore_flags *flags)
{
    struct restorer restorer = {.ctl = ctl, .flags = flags, .start_ns = clock_now_ns(ctl->clock)};
    restorer.pass = (struct pass){.ctl = ctl,
                                  .catalog = catalog,
                                  .backup = backup,
                                  .past = past,
                                  .prefix = bytes_of_string(flags->prefix)};
    struct config *config = NULL;
    int code = look_at_files(ctl, catalog, backup, &restorer.pass.chain);
    if (code == CTL_DONE) {
        code = ctl_open(ctl, SESSION_OUTSTANDING_MAX, &restorer.pass.client);
    }
    if (code == CTL_DONE) { /* without a group all would only wait */
        code = ctl_tell_no_owner(ctl, NULL) ? CTL_UNREACHABLE : ctl_query(ctl, UINT64_MAX, &config);
    }
    if (code == CTL_DONE) {
        restorer.pass.config = config;
        code = restore_rows(&restorer);
    }
    config_free(config);
    skv_close(restorer.pass.client);
    return code;
}

/* What is there without a manifest may be a newer backup, which somebody expects to get. */
static void tell_unfinished(const struct catalog *catalog)
{
    for (size_t i = 0; i < catalog->count; i++) {
        if (catalog->entries[i].error == ERR_NOT_FOUND) {
            fprintf(stderr,
                    "%s/%s has no manifest, and is not looked at: it did not get to its end\n",
                    catalog->place->path, catalog->entries[i].folder);
        }
    }
}

/* All rows as they were then. */
static int restore_past(struct ctl *ctl, const struct catalog *catalog,
                        const struct restore_flags *flags)
{
    struct past past;
    char why[2 * BACKUP_WHY_BYTES];
    char moment[PAST_TIME_BYTES];
    uint64_t at_ms = 0;
    int code;
    if (!when_parse(flags->until, clock_wall_ns(ctl->clock) / NS_PER_MS, &at_ms)) {
        return ctl_usage(ctl, "--until=%s: want a moment, as " WHEN_FORMS, flags->until);
    }
    if (past_read(&past, catalog, at_ms, why, sizeof(why))) {
        fprintf(stderr, "rows as they were at %s: those of backup %s, and what was changed since\n",
                past_time_text(at_ms, moment), past.backup->name);
        past_report(&past);
        code = restore_backup(ctl, catalog, past.backup, &past, flags);
    } else {
        code =
            ctl_fail(ctl, CTL_NOT_DONE, "%s: %s. Nothing was written", catalog->place->path, why);
    }
    past_deinit(&past);
    return code;
}

static int restore_from(struct ctl *ctl, const struct place_address *address,
                        const struct restore_flags *flags)
{
    const char *path = address->path;
    struct catalog catalog = {0};
    char why[BACKUP_WHY_BYTES];
    int code;
    struct place *place = backup_open_place(ctl, address, &code);
    if (place != NULL && !catalog_read(place, &catalog)) {
        code = ctl_fail(ctl, CTL_NOT_DONE, "%s: %s", path, place->why);
    }
    if (code == CTL_DONE && flags->until != NULL) {
        code = restore_past(ctl, &catalog, flags);
    } else if (code == CTL_DONE) {
        const struct catalog_entry *backup =
            catalog_find(&catalog, flags->backup, why, sizeof(why));
        if (backup == NULL) {
            code = ctl_fail(ctl, CTL_NOT_DONE, "%s: %s", path, why);
        } else {
            tell_unfinished(&catalog);
            code = restore_backup(ctl, &catalog, backup, NULL, flags);
        }
    }
    catalog_deinit(&catalog);
    place_close(place);
    return code;
}

int ctl_restore(struct ctl *ctl, int argc, char **argv)
{
    const char *rate = NULL;
    const char *endpoint = NULL;
    const char *key_file = NULL;
    struct restore_flags flags = {.prefix = "", .backup = ""};
    const struct flag rows[] = {
        {"prefix", FLAG_STRING, &flags.prefix, 0, 0, false, NULL, "TEXT",
         "Only keys that begin with it."},
        {"backup", FLAG_STRING, &flags.backup, 0, 0, false, NULL, "NAME",
         "Which one, as shardctl backup ls names it, or the beginning of that. Without it the "
         "newest."},
        {"until", FLAG_STRING, &flags.until, 0, 0, false, NULL, "TIME",
         "The rows as they were then, if shardctl backup --follow was running: " WHEN_FORMS "."},
        {"endpoint", FLAG_STRING, &endpoint, 0, 0, false, NULL, "URL",
         "Of the server that has the bucket, when DIR is s3://bucket/prefix."},
        {"key-file", FLAG_STRING, &key_file, 0, 0, false, "SHARDKV_BACKUP_KEY_FILE", "FILE",
         "The key of an encrypted backup."},
        {"overwrite", FLAG_BOOL, &flags.overwrite, 0, 0, false, NULL, NULL,
         "Replace the values that keys of the backup have in the cluster."},
        {"dry-run", FLAG_BOOL, &flags.dry_run, 0, 0, false, NULL, NULL,
         "Only compare the backup with the cluster."},
        {"rate", FLAG_STRING, &rate, 0, 0, false, NULL, "50MB/s",
         "Read and write no faster than that."},
    };
    const struct ctl_spec spec = {
        .name = "restore",
        .summary = "put the rows of a backup into the cluster",
        .usage = "DIR",
        .details =
            "The cluster may have other groups and another number of shards than the one that was "
            "saved. When a key of\nthe backup has another value there, nothing is written; what "
            "else the cluster has stays as it is. All\nrows are read back and compared: "
            "exit code 0 only when the cluster has each. After an interruption the same\ncommand "
            "goes on.\n\nIt is several times as fast while nobody writes or watches and no quota "
            "is set: then rows go as whole tables.",
        .flags = rows,
        .flag_count = sizeof(rows) / sizeof(rows[0]),
        .positional_min = 1,
        .positional_max = 1,
    };
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    int count = 0;
    int code = CTL_DONE;
    ctl->timeout_ns = 60 * NS_PER_S; /* a row may wait for a leader */
    if (ctl_parse(ctl, &spec, argc, argv, words, &count, &code)) {
        if (rate != NULL && rate_parse(rate, &flags.rate) != 0) {
            code = ctl_usage(ctl, "--rate=%s: want bytes a second, as 50MB/s or 64MiB/s", rate);
        } else if (flags.until != NULL && flags.backup[0] != '\0') {
            code = ctl_usage(ctl, "--until finds the backup by itself: leave out --backup");
        } else {
            code = restore_from(ctl, &(struct place_address){words[0], endpoint, key_file}, &flags);
        }
    }
    free(words);
    return code;
}
