/* shardctl backup verify: reads all backups of a place as restores would, and tells all that is wrong. Thread: main. */
#include "shardctl/backup/commands.h"

#include "backup/files/folder_check.h"
#include "backup/files/journal.h"
#include "backup/restore/past.h"
#include "cluster/control/json_call.h"
#include "cluster/policy/roles.h"
#include "shardctl/backup/summary.h"
#include "shardctl/progress.h"
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

static const char no_manifest[] =
    "the file is missing: the backup is incomplete, or the file was lost";

struct verifier {
    struct ctl *ctl;
    const char *path;
    struct catalog catalog;
    json_t *faults;
    struct progress progress;
    uint64_t read_bytes, total_bytes;
    struct buf spans; /* of the journal, */
    json_t *journal;  /* and the same */
    uint64_t rows;    /* of the newest backup, in shards that are right */
};

static void tell_fault(void *context, const char *file, const char *what)
{
    struct verifier *verifier = context;
    progress_end(&verifier->progress);
    fprintf(stderr, "%s/%s: %s\n", verifier->path, file, what);
    json_t *fault = json_object(); /* a foreign file's name may be no text, and is left out then */
    (void)json_object_set_new(fault, "file", ctl_json_text(bytes_of_string(file)));
    (void)json_object_set_new(fault, "what", json_string(what));
    (void)json_array_append_new(verifier->faults, fault);
}

static void count_read(void *context, uint64_t bytes)
{
    struct verifier *verifier = context;
    verifier->read_bytes += bytes;
    progress_show(&verifier->progress, verifier->read_bytes / (1024 * 1024), verifier->read_bytes,
                  verifier->total_bytes, clock_now_ns(verifier->ctl->clock));
}

/* ---- what is read ---- */

/* Whether one lies in the place itself. */
static bool has_first(const struct catalog *catalog)
{
    bool found = false;
    for (size_t i = 0; i < catalog->count; i++) {
        found = found || catalog->entries[i].folder[0] == '\0';
    }
    return found;
}

static void check_policy(struct verifier *verifier, const char *file,
                         const struct saved_policy *policy)
{
    struct roles roles;
    roles_init(&roles);
    if (policy->data.size > 0 && roles_decode(buf_view(&policy->data), &roles) != 0) {
        tell_fault(verifier, file, "its users, roles and quotas have an unknown format");
    }
    roles_deinit(&roles);
}

/* Which shards of which backups are right: a row of bytes for each backup. */
static void check_backup(struct verifier *verifier, const struct catalog_entry *entry, bool *right)
{
    struct place *place = verifier->catalog.place;
    const struct backup_watcher watcher = {
        .fault = tell_fault, .read = count_read, .context = verifier};
    char path[BACKUP_PATH_BYTES_MAX];
    place_name(entry->folder, BACKUP_MANIFEST_NAME, path);
    check_policy(verifier, path, &entry->manifest.policy);
    /* A schedule and an operator do not know when the other one is taking a backup. If a needed
     * manifest was lost, check_chains reports that. */
    if (entry->error == ERR_NOT_FOUND &&
        (place->fence != NULL || backup_is_scheduled(entry->folder))) {
        progress_end(&verifier->progress);
        fprintf(stderr, "note: skipping the unfinished backup in %s/%s\n", verifier->path,
                entry->folder);
        return;
    }
    if (entry->error != 0) {
        tell_fault(verifier, path, entry->error == ERR_NOT_FOUND ? no_manifest : entry->why);
        return;
    }
    for (uint32_t i = 0; i < entry->manifest.shard_count; i++) {
        right[i] = backup_check_shard(place, entry->folder, &entry->manifest, i, &watcher);
    }
    (void)backup_check_foreign(place, entry->folder, &entry->manifest, &watcher);
}

/* Rows of the newest backup that all files are there for. */
static uint64_t count_right(struct verifier *verifier, const struct catalog_entry *newest,
                            bool *const *right)
{
    const struct catalog *catalog = &verifier->catalog;
    const struct catalog_entry *chain[BACKUP_CHAIN_MAX];
    char why[BACKUP_WHY_BYTES];
    uint64_t rows = 0;
    for (uint32_t i = 0; i < newest->manifest.shard_count; i++) {
        size_t count = catalog_chain(catalog, newest, i, chain, why, sizeof(why));
        bool good = count > 0;
        for (size_t j = 0; j < count; j++) {
            good = good && right[chain[j] - catalog->entries][i];
        }
        rows += good ? newest->manifest.shards[i].sums.rows : 0;
    }
    return rows;
}

/* That each has what it stands on. */
static void check_chains(struct verifier *verifier)
{
    const struct catalog *catalog = &verifier->catalog;
    const struct catalog_entry *chain[BACKUP_CHAIN_MAX];
    char why[BACKUP_WHY_BYTES];
    char path[BACKUP_PATH_BYTES_MAX];
    for (size_t i = 0; i < catalog->count; i++) {
        const struct catalog_entry *entry = &catalog->entries[i];
        bool good = true;
        for (uint32_t j = 0; good && j < entry->manifest.shard_count; j++) {
            good = catalog_chain(catalog, entry, j, chain, why, sizeof(why)) > 0;
        }
        if (!good) {
            place_name(entry->folder, BACKUP_MANIFEST_NAME, path);
            tell_fault(verifier, path, why);
        }
    }
}

/* All files of a chain. What a file lost at its end is no fault when there is none behind it: somebody is writing it,
 * or was killed, and the changes up to there are whole. */
static void check_chain(struct verifier *verifier, const struct journal *journal, size_t begin,
                        size_t end)
{
    for (size_t start = begin; start < end;) {
        struct journal_walk walk;
        struct journal_item item;
        struct saved_policy policy = {0};
        struct buf record = {0};
        bool open = journal_walk_open(&walk, journal, start, end);
        while (open && journal_walk_next(&walk, &item)) {
            if (saved_policy_read(&item, &record, &policy)) {
                check_policy(verifier, journal->names[walk.at], &policy);
            }
        }
        saved_policy_deinit(&policy);
        buf_deinit(&record);
        char *what = strchr(walk.why, ':');
        if ((walk.at < end || walk.fault >= JOURNAL_FAULT_MODIFIED) && what != NULL) {
            *what = '\0';
            tell_fault(verifier, walk.why, what + 2);
        } else if (what != NULL) {
            progress_end(&verifier->progress);
            fprintf(stderr, "note: %s/%s. The earlier changes are intact\n", verifier->path,
                    walk.why);
        }
        start = walk.at > start ? walk.at : start + 1;
        journal_walk_close(&walk);
    }
}

static void check_journal(struct verifier *verifier)
{
    struct journal journal;
    if (!journal_list(verifier->catalog.place, &journal)) {
        tell_fault(verifier, JOURNAL_FOLDER, verifier->catalog.place->why);
    }
    for (size_t i = 0; i < journal.count; i = journal_chain_end(&journal, i)) {
        check_chain(verifier, &journal, i, journal_chain_end(&journal, i));
    }
    journal_deinit(&journal);
    if (!backup_journal_spans(&verifier->catalog, &verifier->spans, &verifier->journal)) {
        tell_fault(verifier, JOURNAL_FOLDER, verifier->catalog.place->why);
    }
}

static void check_all(struct verifier *verifier, const struct catalog_entry *newest)
{
    const struct catalog *catalog = &verifier->catalog;
    bool **right = mem_calloc(catalog->count + 1, sizeof(*right));
    for (size_t i = 0; i < catalog->count; i++) {
        verifier->total_bytes += manifest_file_bytes(&catalog->entries[i].manifest);
    }
    verifier->progress = progress_start("MiB read", clock_now_ns(verifier->ctl->clock));
    for (size_t i = 0; i < catalog->count; i++) {
        right[i] =
            mem_calloc((size_t)catalog->entries[i].manifest.shard_count + 1, sizeof(**right));
        check_backup(verifier, &catalog->entries[i], right[i]);
    }
    check_chains(verifier);
    check_journal(verifier);
    if (!has_first(catalog)) { /* whose check includes the place itself */
        (void)backup_check_foreign(
            catalog->place, "", NULL,
            &(struct backup_watcher){.fault = tell_fault, .context = verifier});
    }
    verifier->rows = count_right(verifier, newest, right);
    for (size_t i = 0; i < catalog->count; i++) {
        free(right[i]);
    }
    free(right);
    progress_end(&verifier->progress);
}

/* ---- what came of it ---- */

static void tell_whole(const struct verifier *verifier, const struct manifest *manifest)
{
    char size[32];
    char moment[PAST_TIME_BYTES];
    (void)past_time_text(manifest_time_ms(manifest), moment);
    printf("%s is intact: %" PRIu64 " rows of %" PRIu32 " shards, %s, saved %s%s%s", verifier->path,
           manifest->total.rows, manifest->shard_count, ctl_size_text(manifest->total.bytes, size),
           moment, manifest->cluster != NULL ? " from cluster " : "",
           manifest->cluster != NULL ? manifest->cluster : "");
    if (verifier->catalog.count > 1) {
        printf("; and %zu earlier backups", verifier->catalog.count - 1);
    }
    if (verifier->spans.size > 1) {
        printf("; and a journal%s", (const char *)verifier->spans.data);
    }
    printf("\n");
    printf("the newest backup %s users, roles and quotas\n",
           manifest->policy.data.size > 0 ? "includes the" : "does not include");
    if (!manifest->consistent) {
        printf("its shards come from separate snapshots, so it may contain part of a "
               "transaction\n");
    }
}

static int report(struct verifier *verifier, const struct manifest *manifest)
{
    size_t faults = json_array_size(verifier->faults);
    if (verifier->ctl->json) {
        json_t *json =
            json_pack("{s:s, s:s, s:I, s:I, s:I, s:I, s:O, s:I, s:O, s:b}", "outcome",
                      faults == 0 ? "done" : "not_done", "folder", verifier->path, "shards",
                      (json_int_t)manifest->shard_count, "rows", (json_int_t)manifest->total.rows,
                      "rows_right", (json_int_t)verifier->rows, "ended_unix_ms",
                      (json_int_t)manifest->ended_ms, "faults", verifier->faults, "backups",
                      (json_int_t)verifier->catalog.count, "journal", verifier->journal,
                      "consistent", manifest->consistent);
        ctl_print_json(backup_add_json(json, manifest));
    } else if (faults == 0) {
        tell_whole(verifier, manifest);
    }
    if (faults > 0) {
        (void)fflush(stdout);
        fprintf(stderr,
                "error: backup verify: %zu faults; %" PRIu64 " of %" PRIu64 " rows%s are in "
                "intact files\n",
                faults, verifier->rows, manifest->total.rows,
                verifier->catalog.count > 1 ? " of the newest backup" : "");
    }
    return faults == 0 ? CTL_DONE : CTL_NOT_DONE;
}

int backup_verify(struct ctl *ctl, const struct place_address *address, char *summary)
{
    struct verifier verifier = {.ctl = ctl, .path = address->path};
    char why[BACKUP_WHY_BYTES];
    int code;
    struct place *place = backup_open_place(ctl, address, &code);
    if (place != NULL && !catalog_read(place, &verifier.catalog)) {
        code = ctl_fail(ctl, CTL_NOT_DONE, "%s: %s", address->path, place->why);
    }
    if (code == CTL_DONE) {
        const struct catalog_entry *newest = catalog_newest(&verifier.catalog);
        if (newest == NULL) {
            (void)catalog_find(&verifier.catalog, "", why, sizeof(why));
            code = ctl_fail(ctl, CTL_NOT_DONE, "%s: %s", address->path, why);
        } else {
            verifier.faults = json_array();
            check_all(&verifier, newest);
            code = report(&verifier, &newest->manifest);
            const json_t *first = json_array_get(verifier.faults, 0);
            if (summary != NULL && first != NULL) {
                (void)snprintf(summary, BACKUP_WHY_BYTES, "fault 1 of %zu: %s: %s",
                               json_array_size(verifier.faults), json_text(first, "file"),
                               json_text(first, "what"));
            }
            json_decref(verifier.faults);
            json_decref(verifier.journal);
            buf_deinit(&verifier.spans);
        }
    }
    catalog_deinit(&verifier.catalog);
    place_close(place);
    return code;
}
