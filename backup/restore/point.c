/* See point.h. */
#include "backup/restore/point.h"

#include "backup/restore/clock_skew.h"
#include "backup/when.h"
#include "proto/limits.h"
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

enum { SECOND_MS = 1000 };

__attribute__((format(printf, 2, 3))) static void add_sentence(char text[POINT_TEXT_BYTES],
                                                               const char *format, ...)
{
    char sentence[POINT_TEXT_BYTES];
    va_list arguments;
    va_start(arguments, format);
    (void)vsnprintf(sentence, sizeof(sentence), format, arguments);
    va_end(arguments);
    strncat(text, text[0] != '\0' ? ". " : "", POINT_TEXT_BYTES - 1 - strlen(text));
    strncat(text, sentence, POINT_TEXT_BYTES - 1 - strlen(text));
}

static bool use_backup(struct restore_point *point, const struct catalog_entry *backup)
{
    point->backup = backup;
    if (backup == NULL) {
        return false;
    }
    const struct manifest *manifest = &backup->manifest;
    point->time_ms = manifest_time_ms(manifest);
    point->earliest_ms = manifest->consistent ? point->time_ms : manifest->begun_ms;
    point->latest_ms = manifest_latest_ms(manifest);
    return true;
}

static void warn_of_policy_gap(struct restore_point *point)
{
    const struct policy_gap gap = point->past.policy_gap;
    char from[PAST_TIME_BYTES];
    char to[PAST_TIME_BYTES];
    (void)past_time_text(gap.from_ms, from);
    if (gap.to_ms == POLICY_GAP_OPEN) {
        add_sentence(point->warning,
                     "the users, roles and quotas are those of %s, because the follower could not "
                     "reach the controllers after that time. Repeat any later revocation",
                     from);
    } else if (gap.to_ms != 0) {
        add_sentence(point->warning,
                     "the users, roles and quotas changed between %s and %s, and the follower did "
                     "not see when. They are those of the %s time; check them, or choose a point "
                     "outside this interval",
                     from, past_time_text(gap.to_ms, to),
                     point->past.policy.unseen.to_ms >= gap.to_ms ? "later" : "earlier");
    }
}

/* After point->past was read. */
static bool use_past(struct restore_point *point, bool was_read)
{
    point->uses_journal = was_read;
    point->backup = point->past.backup;
    point->time_ms = point->past.at_ms;
    point->earliest_ms = point->past.earliest_ms;
    point->latest_ms = point->past.latest_ms;
    if (was_read) {
        warn_of_policy_gap(point);
    }
    return was_read;
}

static bool use_journal(struct restore_point *point, const struct catalog *catalog, uint64_t at_ms)
{
    return use_past(point, past_read(&point->past, catalog, at_ms, point->why, sizeof(point->why)));
}

static void suggest_backup(struct restore_point *point, const struct catalog_entry *backup)
{
    char time[PAST_TIME_BYTES];
    add_sentence(point->why, "To restore the backup of %s without the journal, use --backup=%s",
                 past_time_text(manifest_time_ms(&backup->manifest), time), backup->name);
}

static void report_interval(const struct past *past)
{
    enum { RESOLUTION_MS = 2 };
    char from[PAST_TIME_BYTES];
    char to[PAST_TIME_BYTES];
    char opening[PAST_TIME_BYTES];
    (void)past_time_text(past->earliest_ms, from);
    (void)past_time_text(past->latest_ms, to);
    if (past->by_times) {
        fprintf(stderr,
                "warning: the real point is between %s and %s. This part of the journal was "
                "recorded before the upgrade to 0.4 was finished, and is cut by the servers' "
                "clocks. After an outage or with a wrong clock, a write may be restored without an "
                "earlier one\n",
                from, to);
        return;
    }
    if (past->skew_ms > 0) {
        fprintf(stderr,
                "note: the real point is between %s and %s, because the clocks of the follower "
                "and a leader differed by %" PRIu64 " ms. The restore point is by the follower's "
                "clock\n",
                from, to, past->skew_ms);
    }
    if (past->cut_ms > past->at_ms + RESOLUTION_MS) {
        fprintf(stderr,
                "note: the real point is between %s and %s, because the order of the writes in "
                "that interval is uncertain. To restore none of them, use --until='%s'\n",
                from, to, past_time_text(past->opening_ms, opening));
    }
}

static void report_ttls(const struct past *past)
{
    uint64_t backup_ms = past->backup->manifest.begun_ms + (uint64_t)past->backup_behind_ms;
    uint64_t excess_ms =
        ttl_pauses_excess_ms(&past->pauses, (struct ttl_period){backup_ms, past->at_ms});
    excess_ms += past->backup->manifest.ttl_lag_ms;
    if (excess_ms > CLOCK_SKEW_IGNORED_MS) {
        fprintf(stderr,
                "note: restored TTLs are between 0 and %" PRIu64 " ms longer than they were at "
                "the point, because a snapshot takes time, and TTLs pause while a group is down\n",
                excess_ms);
    }
}

static void report_past(const struct past *past)
{
    report_interval(past);
    report_ttls(past);
    if (past->may_split) {
        fprintf(stderr,
                "warning: a transaction that was committing at that time may be restored in part. "
                "This part of the journal, or its backup, was written without cluster snapshots, "
                "which need shardctl and servers of version 0.3\n");
    } else if (past->completed > 0) {
        fprintf(stderr,
                "%" PRIu64 " later changes are included to complete transactions that were "
                "committing at that time\n",
                past->completed);
    }
    if (past->undated > 0) {
        fprintf(stderr,
                "note: %" PRIu64 " of the included transactions may have committed after that "
                "time. A restart or migration lost the time at which they were prepared, and "
                "they are included in case they were already acknowledged\n",
                past->undated);
    }
}

void point_report(const struct restore_point *point)
{
    char from[PAST_TIME_BYTES];
    char to[PAST_TIME_BYTES];
    fprintf(stderr, "restore point: %s (backup %s%s)\n", past_time_text(point->time_ms, from),
            point->backup->name, point->uses_journal ? " and the journal" : "");
    if (point->warning[0] != '\0') {
        fprintf(stderr, "warning: %s\n", point->warning);
    }
    if (point->uses_journal) {
        report_past(&point->past);
    } else if (!point->backup->manifest.linearizable && point->backup->manifest.keyspace == NULL) {
        fprintf(stderr,
                "note: the real point is between %s and %s, because the backup was taken with a "
                "version before 0.4\n",
                past_time_text(point->earliest_ms, from), past_time_text(point->latest_ms, to));
    }
}

void point_deinit(struct restore_point *point)
{
    past_deinit(&point->past);
}

/* ---- the newest point ---- */

/* What one chain of the journal adds to a backup. */
struct chain_tail {
    bool continues;    /* it starts no later than the backup */
    bool is_scheduled; /* see journal_new_chain */
    size_t begin, end; /* its files */
    bool goes_further; /* it has changes that the backup lacks */
    uint64_t end_ms;   /* of what is readable */
    uint64_t point_ms; /* its last point that is newer than the backup; 0: none */
    bool exact;        /* that point is, and has these versions: */
    uint64_t versions[SHARD_COUNT_MAX];
    uint64_t left_out; /* changes after both the backup and that point */
    bool torn;         /* the fault is an incomplete block at the end of the last file */
    char fault[BACKUP_WHY_BYTES + BACKUP_PATH_BYTES_MAX];
};

/* The backup may have been dated by another clock, so a point with more changes is newer whatever its time. */
static bool is_point_after(const struct journal_item *item, const struct journal_head *now,
                           const struct manifest *manifest)
{
    bool covers = item->kind == JOURNAL_POINT || item->kind == JOURNAL_WHOLE;
    bool has_more = false;
    for (uint32_t i = 0; covers && i < now->shard_count; i++) {
        uint64_t ahead = item->ahead != NULL ? item->ahead[i] : 0;
        covers = now->places[i].after >= manifest_change(manifest, i) + ahead;
        has_more = has_more || now->places[i].after > manifest_change(manifest, i) + ahead;
    }
    return covers && (item->time_ms > manifest_time_ms(manifest) || (has_more && item->exact));
}

static void note_point(struct chain_tail *tail, const struct journal_head *now,
                       const struct journal_item *item)
{
    tail->exact = item->exact;
    tail->point_ms = item->exact ? item->time_ms : now->whole_ms;
    tail->left_out = 0;
    for (uint32_t i = 0; item->exact && i < now->shard_count; i++) {
        tail->versions[i] = now->places[i].after - item->ahead[i];
    }
}

/* Keeps the first fault. */
static void note_fault(struct chain_tail *tail, const struct journal_walk *walk)
{
    if (tail->fault[0] == '\0' && walk->why[0] != '\0') {
        memcpy(tail->fault, walk->why, sizeof(tail->fault));
        tail->torn = walk->fault == JOURNAL_FAULT_NONE && walk->at == walk->end;
    }
}

static struct chain_tail read_tail(const struct journal *journal, size_t begin, size_t end,
                                   const struct manifest *manifest)
{
    struct chain_tail tail = {.begin = begin, .end = end};
    struct journal_walk walk;
    struct journal_item item;
    bool open = past_walk_open(&walk, journal, begin, end, manifest);
    tail.continues = open;
    if (!open) { /* only its end matters */
        note_fault(&tail, &walk);
        journal_walk_close(&walk);
        open = journal_walk_open(&walk, journal, end - begin > 1 ? end - 2 : begin, end);
    }
    while (open && journal_walk_next(&walk, &item)) {
        if (tail.continues && journal_is_change(item.kind)) {
            tail.left_out += item.number > manifest_change(manifest, item.shard);
        } else if (tail.continues && is_point_after(&item, &walk.now, manifest)) {
            note_point(&tail, &walk.now, &item);
        }
    }
    tail.is_scheduled = journal_is_scheduled(walk.now.chain);
    tail.end_ms = walk.now.whole_ms;
    tail.goes_further =
        open && walk.now.foundation != 0 && walk.now.foundation == manifest->foundation &&
        journal_same_cluster(&walk.now, manifest) && !journal_continues(&walk.now, manifest);
    note_fault(&tail, &walk);
    journal_walk_close(&walk);
    return tail;
}

/* A chain that began later normally ends later, whatever its clock says. But an operator's follower
 * may have started and stopped while the schedule kept recording, or the reverse. */
static bool supersedes(const struct chain_tail *later, const struct chain_tail *earlier)
{
    bool has_more = false;
    bool has_less = false;
    for (uint32_t i = 0; i < SHARD_COUNT_MAX; i++) {
        has_more |= later->versions[i] > earlier->versions[i];
        has_less |= later->versions[i] < earlier->versions[i];
    }
    bool was_outlived =
        earlier->exact && !has_more && (has_less || later->is_scheduled != earlier->is_scheduled);
    return later->point_ms >= earlier->point_ms || (later->exact && !was_outlived);
}

/* Returns the chain with the journal's last point after the backup. Sets point->why if the journal
 * has, or may have, later changes that cannot be reached. */
static struct chain_tail find_journal_end(struct restore_point *point,
                                          const struct journal *journal,
                                          const struct manifest *manifest)
{
    struct chain_tail best = {0};
    uint64_t end_ms = 0;
    bool has_later_chain = false;
    for (size_t i = 0; i < journal->count; i = journal_chain_end(journal, i)) {
        const struct chain_tail tail =
            read_tail(journal, i, journal_chain_end(journal, i), manifest);
        if (tail.continues && supersedes(&tail, &best)) {
            if (point->why[0] != '\0') { /* this chain supersedes the faulty one */
                add_sentence(point->warning, "an older part of %s", point->why);
                point->why[0] = '\0';
            }
            best = tail;
        }
        if (tail.fault[0] != '\0' && !tail.torn) {
            add_sentence(point->why, "the journal cannot be read to its end: %s", tail.fault);
        } else if (tail.torn && journal_chain_end(journal, i) == journal->count) {
            add_sentence(point->warning,
                         "the journal ends with an incomplete block, which is expected only if "
                         "the follower is running or has crashed (%s)",
                         tail.fault);
        }
        /* A second follower that stopped before its first backup shows no gap in the first one's chain. */
        bool is_covered = tail.is_scheduled != best.is_scheduled && tail.end_ms <= best.point_ms;
        has_later_chain =
            !tail.continues && (has_later_chain || (tail.goes_further && !is_covered));
        end_ms = !tail.continues && tail.end_ms > end_ms ? tail.end_ms : end_ms;
    }
    if (point->why[0] == '\0' &&
        (has_later_chain || (end_ms > best.point_ms && end_ms > manifest_time_ms(manifest)))) {
        add_sentence(point->why, "the journal has a gap, and no backup was completed after it");
    }
    if (best.left_out > 0) {
        add_sentence(point->warning,
                     "%" PRIu64 " later changes in the journal are left out, because no consistent "
                     "point follows them",
                     best.left_out);
    }
    return best;
}

bool point_find_latest(struct restore_point *point, const struct catalog *catalog)
{
    *point = (struct restore_point){0};
    const struct catalog_entry *newest = catalog_find(catalog, "", point->why, sizeof(point->why));
    if (newest == NULL) {
        return false;
    }
    struct journal journal;
    struct chain_tail tail = {0};
    if (journal_list(catalog->place, &journal)) {
        tail = find_journal_end(point, &journal, &newest->manifest);
    } else {
        add_sentence(point->why, "cannot list the journal: %s", catalog->place->why);
    }
    bool found = point->why[0] == '\0';
    if (found && tail.exact) {
        const struct past_goal goal = {newest,   &journal,      tail.begin,
                                       tail.end, tail.point_ms, tail.versions};
        found =
            use_past(point, past_read_point(&point->past, &goal, point->why, sizeof(point->why)));
    } else if (found) {
        found = tail.point_ms != 0 ? use_journal(point, catalog, tail.point_ms)
                                   : use_backup(point, newest);
    } else if (tail.point_ms != 0) {
        char time[PAST_TIME_BYTES];
        add_sentence(point->why, "To restore without the later changes, use --until='%s'",
                     past_time_text(tail.point_ms, time));
        journal_deinit(&journal);
        return false;
    }
    journal_deinit(&journal);
    if (!found) {
        suggest_backup(point, newest);
    }
    return found;
}

/* ---- a given time or backup ---- */

typedef bool backup_match_fn(const struct manifest *manifest, uint64_t at_ms);

static bool began_at(const struct manifest *manifest, uint64_t at_ms)
{
    return at_ms == manifest->begun_ms || at_ms == manifest_time_ms(manifest);
}

/* Version 0.2 prints the end in whole seconds. */
static bool ended_at(const struct manifest *manifest, uint64_t at_ms)
{
    return at_ms == manifest->ended_ms || at_ms == manifest->ended_ms / SECOND_MS * SECOND_MS;
}

static bool is_before(const struct manifest *manifest, uint64_t at_ms)
{
    return manifest_time_ms(manifest) <= at_ms;
}

static const struct catalog_entry *find_newest(const struct catalog *catalog,
                                               backup_match_fn *matches, uint64_t at_ms)
{
    for (size_t i = catalog->count; i-- > 0;) {
        if (catalog->entries[i].error == 0 && matches(&catalog->entries[i].manifest, at_ms)) {
            return &catalog->entries[i];
        }
    }
    return NULL;
}

static void warn_of_journal(struct restore_point *point, const struct catalog *catalog)
{
    struct journal journal;
    if (!journal_list(catalog->place, &journal) || journal.count > 0) {
        add_sentence(point->warning, "the journal is not applied to this backup; "
                                     "--until=" POINT_LATEST " restores the newest point");
    }
    journal_deinit(&journal);
}

bool point_find_at(struct restore_point *point, const struct catalog *catalog, uint64_t at_ms)
{
    *point = (struct restore_point){0};
    if (use_backup(point, find_newest(catalog, began_at, at_ms)) ||
        use_journal(point, catalog, at_ms)) {
        return true;
    }
    if (use_backup(point, find_newest(catalog, ended_at, at_ms))) {
        warn_of_journal(point, catalog);
        return true;
    }
    const struct catalog_entry *earlier = find_newest(catalog, is_before, at_ms);
    if (earlier != NULL) {
        suggest_backup(point, earlier);
    }
    return false;
}

bool point_find_backup(struct restore_point *point, const struct catalog *catalog, const char *name)
{
    uint64_t at_ms = 0;
    *point = (struct restore_point){0};
    const struct catalog_entry *backup = catalog_find(
        catalog, strcmp(name, POINT_LATEST) == 0 ? "" : name, point->why, sizeof(point->why));
    if (backup == NULL && when_parse(name, 0, &at_ms)) {
        backup = find_newest(catalog, began_at, at_ms);
        backup = backup != NULL ? backup : find_newest(catalog, ended_at, at_ms);
    }
    warn_of_journal(point, catalog);
    return use_backup(point, backup);
}
