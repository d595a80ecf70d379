/* See retention.h. */
#include "backup/files/retention.h"

#include "backup/files/folder_check.h"
#include "backup/files/journal.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* Bounds the clock skew between machines, and the time from choosing a parent to starting. */
enum { PARENT_MARGIN_MS = 3600 * 1000 };
/* Pruning and verification may delay the next backup by a multiple of a backup's duration. */
enum { UPKEEP_TIMES = 10, UPKEEP_MS = 600 * 1000 };

struct planner {
    const struct retention_policy *policy;
    struct retention_plan *plan;
    struct place *place;
    struct catalog catalog;
    struct journal journal;
    bool *retained; /* for each catalog entry */
};

static bool fail(struct planner *planner, const char *name, const char *why)
{
    (void)snprintf(planner->plan->why, sizeof(planner->plan->why), "%s%s%s", name,
                   name[0] != '\0' ? ": " : "", why);
    return false;
}

/* ---- backups ---- */

static bool read_catalog(struct planner *planner, struct catalog *catalog)
{
    if (!catalog_read(planner->place, catalog)) {
        return fail(planner, "", planner->place->why);
    }
    const struct catalog_entry *unreadable = catalog_unreadable(catalog);
    if (unreadable != NULL) {
        return fail(planner, unreadable->folder, unreadable->why);
    }
    if (catalog->stray != NULL && backup_is_folder_name(catalog->stray)) {
        return fail(planner, catalog->stray, "it is named like a backup but is not a directory");
    }
    return catalog_is_linked(catalog) ||
           fail(planner, "",
                "a backup that others depend on is missing; 'shardctl backup verify' names it");
}

static void retain(struct planner *planner, const struct catalog_entry *entry)
{
    const struct catalog *catalog = &planner->catalog;
    while (entry != NULL && !planner->retained[entry - catalog->entries]) {
        planner->retained[entry - catalog->entries] = true;
        planner->plan->retained_count++;
        entry = catalog_parent(catalog, entry);
    }
}

/* Whether a backup in progress may have chosen its parent before `entry` was complete. */
static bool overlaps_unfinished(const struct planner *planner, const struct catalog_entry *entry)
{
    const struct catalog *catalog = &planner->catalog;
    char limit[BACKUP_NAME_BYTES_MAX];
    backup_name(entry->manifest.ended_ms + PARENT_MARGIN_MS, UINT64_MAX, limit);
    for (size_t i = 0; i < catalog->count; i++) {
        const struct catalog_entry *other = &catalog->entries[i];
        if (other->error != 0 && !catalog_is_abandoned(catalog, other, planner->policy->now_ms) &&
            strcmp(other->folder, limit) <= 0) {
            return true;
        }
    }
    return false;
}

static void choose_backups(struct planner *planner)
{
    const struct retention_policy *policy = planner->policy;
    const struct catalog *catalog = &planner->catalog;
    bool needed = false;
    for (size_t i = catalog->count; i-- > 0 && catalog->entries[i].error == 0;) {
        const struct catalog_entry *entry = &catalog->entries[i];
        size_t rank = catalog->count - i;
        bool recent =
            policy->since_ms != 0 && manifest_latest_ms(&entry->manifest) >= policy->since_ms;
        bool selected = rank == 1 || rank <= policy->keep_count || recent;
        planner->plan->selected_count += selected;
        if (selected || needed) {
            retain(planner, entry);
        }
        /* A restore to the start of the window replays the journal from the backup before it. */
        needed = (recent && planner->journal.count > 0) || overlaps_unfinished(planner, entry);
    }
}

static bool plan_backups(struct planner *planner)
{
    const struct catalog *catalog = &planner->catalog;
    struct retention_plan *plan = planner->plan;
    for (size_t i = catalog->count; i-- > 0;) { /* children before their parents */
        const struct catalog_entry *entry = &catalog->entries[i];
        bool complete = entry->error == 0;
        if (complete ? planner->retained[i]
                     : !catalog_is_abandoned(catalog, entry, planner->policy->now_ms)) {
            continue;
        }
        if (!backup_list_files(planner->place, entry->folder, &plan->files)) {
            return fail(planner, entry->folder, planner->place->why);
        }
        if (complete) {
            place_names_add(&plan->backups, entry->name, false);
            plan->freed_bytes += manifest_file_bytes(&entry->manifest);
        }
    }
    return true;
}

static void report_file(void *context, const char *file, const char *what)
{
    (void)fail(context, file, what);
}

/* If the newest backup is corrupt, an older one may be the only one that can be restored. */
static bool check_newest(struct planner *planner)
{
    const struct catalog_entry *newest = catalog_newest(&planner->catalog);
    const struct backup_watcher watcher = {.fault = report_file, .context = planner};
    bool good = true;
    for (uint32_t shard = 0; good && shard < newest->manifest.shard_count; shard++) {
        const struct catalog_entry *chain[BACKUP_CHAIN_MAX];
        size_t count = catalog_chain(&planner->catalog, newest, shard, chain, planner->plan->why,
                                     sizeof(planner->plan->why));
        good = count > 0;
        for (size_t i = 0; good && i < count; i++) {
            good = backup_check_shard(planner->place, chain[i]->folder, &chain[i]->manifest, shard,
                                      &watcher);
        }
    }
    return good;
}

/* A place without locks may have got a new backup, whose parent the plan deletes. */
static bool check_unchanged(struct planner *planner)
{
    const struct catalog *before = &planner->catalog;
    struct catalog now = {0};
    bool good = read_catalog(planner, &now);
    bool same = now.count == before->count;
    for (size_t i = 0; same && i < now.count; i++) {
        same = strcmp(now.entries[i].folder, before->entries[i].folder) == 0 &&
               now.entries[i].error == before->entries[i].error;
    }
    catalog_deinit(&now);
    return good && (same || fail(planner, "", "another command changed the backups; try again"));
}

/* ---- the journal ---- */

/* Whether no retained backup needs anything that precedes this journal position. */
static bool precedes_retained(const struct planner *planner, const struct journal_head *position)
{
    for (size_t i = 0; i < planner->catalog.count; i++) {
        const struct manifest *manifest = &planner->catalog.entries[i].manifest;
        if (planner->retained[i] &&
            (position->whole_ms > manifest->begun_ms || (journal_same_cluster(position, manifest) &&
                                                         !journal_continues(position, manifest)))) {
            return false;
        }
    }
    return planner->plan->retained_count > 0;
}

/* Sets *obsolete if the chain ends before all retained backups. */
static bool read_chain_end(struct planner *planner, size_t begin, size_t end, bool *obsolete)
{
    bool found = false;
    bool good = true;
    for (size_t i = end; good && !found && i-- > begin;) {
        struct journal_walk walk;
        struct journal_item item;
        found = journal_walk_open(&walk, &planner->journal, i, i + 1);
        while (found && journal_walk_next(&walk, &item)) {
        }
        good = (walk.fault == JOURNAL_FAULT_NONE && walk.at == walk.end) ||
               fail(planner, "", walk.why);
        *obsolete = found && precedes_retained(planner, &walk.now);
        journal_walk_close(&walk);
    }
    return good;
}

/* Whether a follower may be writing the chain, or would continue it. */
static bool is_current(const struct journal *journal, size_t end)
{
    uint64_t number = journal_number(journal->names[end - 1]);
    for (size_t i = 0; i < journal->count; i++) {
        if (journal_number(journal->names[i]) > number) {
            return end == journal->count;
        }
    }
    return true;
}

static bool plan_chain(struct planner *planner, size_t begin, size_t end)
{
    const struct journal *journal = &planner->journal;
    bool obsolete = false;
    bool good = read_chain_end(planner, begin, end, &obsolete);
    bool needed = false;
    size_t first_kept = begin;
    uint64_t seen_bytes = 0;
    uint64_t freed_bytes = 0;
    for (size_t i = begin; good && !needed && i < end; i++) {
        struct journal_reader reader;
        if (!journal_reader_open(&reader, planner->place, journal->names[i])) {
            /* A killed follower can leave a file without a head. It proves nothing. */
            good =
                reader.fault == JOURNAL_FAULT_NONE || fail(planner, journal->names[i], reader.why);
        } else if (precedes_retained(planner, &reader.head)) {
            first_kept = i;
            freed_bytes = seen_bytes;
            seen_bytes += reader.source->size;
        } else {
            needed = true;
        }
        journal_reader_close(&reader);
    }
    if (obsolete && !needed && !is_current(journal, end)) {
        first_kept = end;
        freed_bytes = seen_bytes;
    }
    for (size_t i = begin; i < first_kept; i++) {
        place_names_add(&planner->plan->files, journal->names[i], false);
    }
    planner->plan->journal_file_count += first_kept - begin;
    planner->plan->freed_bytes += freed_bytes;
    return good;
}

/* ---- the plan ---- */

uint64_t retention_count(const struct catalog *catalog, uint64_t period_ms, uint64_t every_ms)
{
    uint64_t count = 1;
    /* A jump of the clock makes a backup due at once, so a long interval may have taken no time. */
    for (uint64_t covered_ms = 0; covered_ms < period_ms && count < catalog->count; count++) {
        const struct catalog_entry *newer = &catalog->entries[catalog->count - count];
        uint64_t from_ms = manifest_time_ms(&(newer - 1)->manifest);
        uint64_t to_ms = manifest_time_ms(&newer->manifest);
        uint64_t busy_ms = (newer - 1)->manifest.ended_ms - (newer - 1)->manifest.begun_ms;
        uint64_t interval_ms = to_ms > from_ms ? to_ms - from_ms : 0;
        if (interval_ms <= 2 * every_ms + UPKEEP_TIMES * busy_ms + UPKEEP_MS) {
            covered_ms += interval_ms < every_ms ? interval_ms : every_ms;
        }
    }
    return count + 1; /* for a smaller jump */
}

bool retention_plan_make(struct place *place, const struct retention_policy *policy,
                         struct retention_plan *plan)
{
    struct planner planner = {.policy = policy, .plan = plan, .place = place};
    const struct journal *journal = &planner.journal;
    *plan = (struct retention_plan){0};
    bool good =
        read_catalog(&planner, &planner.catalog) &&
        (journal_list(place, &planner.journal) || fail(&planner, JOURNAL_FOLDER, place->why));
    if (good) {
        planner.retained = mem_calloc(planner.catalog.count + 1, sizeof(*planner.retained));
        choose_backups(&planner);
        good = plan_backups(&planner);
    }
    for (size_t i = 0; good && i < journal->count; i = journal_chain_end(journal, i)) {
        good = plan_chain(&planner, i, journal_chain_end(journal, i));
    }
    good = good && (plan->backups.count == 0 || check_newest(&planner));
    good = good && (plan->files.count == 0 || !place->shared || check_unchanged(&planner));
    free(planner.retained);
    journal_deinit(&planner.journal);
    catalog_deinit(&planner.catalog);
    return good;
}

void retention_plan_deinit(struct retention_plan *plan)
{
    place_names_deinit(&plan->files);
    place_names_deinit(&plan->backups);
}
