/* See time_cut.h. Times are Unix microseconds by the follower's clock, unless they are log times.
 *
 * `lo` and `hi` bound the time at which an entry was proposed. The bounds assume that a leader's
 * clock runs at a steady rate between two samples, and within 500 ppm after the last one. An
 * entry whose term has no sample is bounded by its neighbors in the log. The cut is the later
 * point if the follower's clock was stepped, or if a change arrived in the history of a migrated
 * shard. With a round trip of 0.2 ms, any gap of that length between two groups' entries ends
 * the cut. Without a gap, it ends at the later point.
 *
 * A transaction commits with its coordinator shard's change. If that shard has only conditions,
 * the commit is bounded by the transaction's last lock and its first change. A lock from before
 * a failover or migration gives no bound.
 *
 * Proof, for the requested time T and the rules as docs/internals/snapshots.md numbers them:
 *
 * - Acknowledged writes are restored. A write that was acknowledged before T was proposed before
 *   T, so rule 1 has it.
 * - No write is later than printed. A restored write was sent before it was proposed, and so
 *   before its `hi`.
 * - Dependencies are restored. Let B be restored and depend on A. If one group made both, A
 *   precedes B in its log, and rule 2 applies. Otherwise A took effect before B was proposed,
 *   whether a client, a transaction or a migration connects them. Then A's `lo` is below B's
 *   `hi`, and rule 3 applies.
 * - Transactions are whole. No point splits one, so all its changes have been read. Its keys
 *   were locked from before its commit until these changes, so adding them skips no other write.
 *
 * The restored writes are thus those that were proposed, or committed, up to one instant. The
 * cluster could have been in that state.
 *
 * Reused IDs. Between two points, the restore checks that the changes with one ID can be one
 * transaction:
 *
 * - No lock, and no other write to one of their keys, follows their first change.
 * - If a coordinator shard made a change, that entry is the first and the only such one, and no
 *   shard has two entries.
 *
 * Otherwise they count as one commit, from the earliest lock to the last change. A cut that
 * reaches this span includes all of it, and the printed interval shows that. Changes that pass
 * the check are one transaction, because the ID defines it. The running cluster has the same
 * rule: it applies a decision to any prepared part that asks for it with that user and ID.
 *
 * A journal that was recorded before cluster version 0.4 has no log times. It is cut by the
 * leaders' wall clocks, keeps transactions whole, and gets a warning with the times of the two
 * points. During `upgrade finish`, only some parts of a transaction may have a user, and
 * so its changes have two numbers. If both kinds of numbers occur near T, the cut is therefore
 * the later point. */
#include "backup/restore/time_cut.h"

#include "backup/restore/clock_skew.h"
#include "base/assert.h"
#include "base/min_max.h"
#include "base/mutant.h"
#include "proto/row_sum.h"

#include <stdlib.h>
#include <string.h>

enum {
    US_PER_MS = 1000,
    /* Beyond its last sample, a leader's clock may gain or lose a microsecond in this many: 500 ppm, the most that
     * the kernel slews a clock. */
    DRIFT_DIVISOR = 2000,
    STEP_US = 1000, /* boot times that differ by more show a step of the follower's clock */
    SAMPLE_KEPT_US =
        15 * 1000 * 1000, /* before the opening point; an idle follower records them more often */
    COMMITS = 0, /* the ID of a pseudo-group, whose entries are commits that made no change */
};

/* Consecutive changes with the same log entry and transaction. */
struct cut_entry {
    uint64_t group;
    struct entry_stamp stamp;
    uint64_t txn;
    uint64_t number; /* of one of the changes; a point has all or none (kv__ends_entry) */
    uint32_t shard;
    uint32_t locked_ms;
    uint64_t earliest_us, latest_us; /* of the proposal */
    uint64_t locked_us;              /* the keys were locked no earlier */
    size_t first_key, key_count;     /* in time_cut.keys */
    /* The last other write to one of the keys, as a time and as a log time of this group; 0: none. */
    uint64_t previous_us, previous_log_us;
};

/* A group's entries are [next, end), once those in the cut have been passed. */
struct cut_group {
    uint64_t id;
    size_t next, end;
    uint64_t bound_us;       /* the cut needs the entries that may have been proposed by then */
    struct entry_stamp last; /* of the last entry in the cut; zero: none */
};

static int compare_numbers(uint64_t a, uint64_t b)
{
    return (a > b) - (a < b);
}

static int compare_stamps(struct entry_stamp a, struct entry_stamp b)
{
    return a.term != b.term ? compare_numbers(a.term, b.term)
                            : compare_numbers(a.time_us, b.time_us);
}

static uint64_t end_of_ms(uint64_t time_ms)
{
    return time_ms * US_PER_MS + US_PER_MS - 1;
}

void time_cut_init(struct time_cut *cut, const struct manifest *backup, uint64_t at_ms)
{
    *cut = (struct time_cut){
        .at_ms = at_ms,
        .shard_count = backup->shard_count,
        .opening = {.time_ms = manifest_time_ms(backup),
                    .exact = backup->linearizable,
                    .versions = mem_calloc(backup->shard_count, sizeof(uint64_t))},
        .closing = {.versions = mem_calloc(backup->shard_count, sizeof(uint64_t))}};
    for (uint32_t i = 0; i < backup->shard_count; i++) {
        cut->opening.versions[i] = backup->shards[i].change;
    }
}

void time_cut_deinit(struct time_cut *cut)
{
    free(cut->opening.versions);
    free(cut->closing.versions);
    ARRAY_DEINIT(&cut->samples);
    ARRAY_DEINIT(&cut->entries);
    ARRAY_DEINIT(&cut->keys);
    ARRAY_DEINIT(&cut->groups);
    *cut = (struct time_cut){0};
}

/* ---- bounds for each entry ---- */

static int by_sample(const void *a, const void *b)
{
    const struct clock_sample *one = a;
    const struct clock_sample *other = b;
    return one->group != other->group ? compare_numbers(one->group, other->group)
                                      : compare_stamps(one->stamp, other->stamp);
}

static int by_entry(const void *a, const void *b)
{
    const struct cut_entry *one = a;
    const struct cut_entry *other = b;
    return one->group != other->group ? compare_numbers(one->group, other->group)
                                      : compare_stamps(one->stamp, other->stamp);
}

struct dating {
    const struct time_cut *cut;
    size_t sample_index;               /* the first sample after the entry that was dated last */
    uint64_t boot_min_us, boot_max_us; /* of the samples that were used */
};

static const struct clock_sample *use_sample(struct dating *dating, size_t index,
                                             const struct cut_entry *entry)
{
    if (index >= dating->cut->samples.count) {
        return NULL;
    }
    const struct clock_sample *sample = &dating->cut->samples.items[index];
    if (sample->group != entry->group ||
        (sample->stamp.term != entry->stamp.term && !MUTANT(restore_dates_across_terms))) {
        return NULL;
    }
    dating->boot_min_us = min_of(dating->boot_min_us, sample->boot_us);
    dating->boot_max_us = max_of(dating->boot_max_us, sample->boot_us);
    return sample;
}

/* The bounds by each of the nearest two samples of the term are combined, which allows for any steady drift between
 * them. Entries must come in order. */
static void date_entry(struct dating *dating, struct cut_entry *entry)
{
    const struct clock_sample wanted = {.group = entry->group, .stamp = entry->stamp};
    while (dating->sample_index < dating->cut->samples.count &&
           by_sample(&dating->cut->samples.items[dating->sample_index], &wanted) <= 0) {
        dating->sample_index++;
    }
    const struct clock_sample *nearest[] = {use_sample(dating, dating->sample_index - 1, entry),
                                            use_sample(dating, dating->sample_index, entry)};
    bool dated = nearest[0] != NULL || nearest[1] != NULL;
    entry->earliest_us = dated ? UINT64_MAX : 0;
    entry->latest_us = dated ? 0 : UINT64_MAX;
    for (size_t i = 0; i < 2; i++) {
        if (nearest[i] != NULL) {
            int64_t passed_us = (int64_t)(entry->stamp.time_us - nearest[i]->stamp.time_us);
            uint64_t drift_us =
                nearest[1 - i] == NULL ? (uint64_t)llabs(passed_us) / DRIFT_DIVISOR : 0;
            entry->earliest_us = min_of(entry->earliest_us,
                                        nearest[i]->earliest_us + (uint64_t)passed_us - drift_us);
            entry->latest_us =
                max_of(entry->latest_us, nearest[i]->latest_us + (uint64_t)passed_us + drift_us);
        }
    }
}

/* Log time may have stalled between two terms, so locked_ms counts only if the term was already running then. */
static void date_lock(const struct time_cut *cut, size_t term_sample, uint64_t term_entry_us,
                      struct cut_entry *entry)
{
    uint64_t locked_us = ((uint64_t)entry->locked_ms + 1) * US_PER_MS;
    uint64_t term_us = term_entry_us;
    if (term_sample < cut->samples.count) {
        const struct clock_sample *sample = &cut->samples.items[term_sample];
        if (sample->group == entry->group && sample->stamp.term == entry->stamp.term) {
            term_us = min_of(term_us, sample->stamp.time_us);
        }
    }
    bool known = entry->locked_ms != CHANGE_LOCKED_UNKNOWN &&
                 entry->stamp.time_us - term_us >= locked_us &&
                 entry->earliest_us > locked_us + locked_us / DRIFT_DIVISOR;
    entry->locked_us = known ? entry->earliest_us - locked_us - locked_us / DRIFT_DIVISOR : 0;
}

/* Sorts the entries and samples by group and log position. Returns false if the bounds cannot be compared. */
static bool date_entries(struct time_cut *cut)
{
    struct cut_entry *entries = cut->entries.items;
    struct dating dating = {.cut = cut, .boot_min_us = UINT64_MAX};
    size_t term_entry = 0;
    size_t term_sample = 0;
    qsort(entries, cut->entries.count, sizeof(*entries), by_entry);
    if (cut->samples.count > 0) {
        qsort(cut->samples.items, cut->samples.count, sizeof(*cut->samples.items), by_sample);
    }
    for (size_t i = 0; i < cut->entries.count; i++) {
        if (entries[i].stamp.term == 0 || entries[i].group == COMMITS) {
            return false;
        }
        const struct clock_sample term = {.group = entries[i].group,
                                          .stamp = {.term = entries[i].stamp.term}};
        while (term_sample < cut->samples.count &&
               by_sample(&cut->samples.items[term_sample], &term) < 0) {
            term_sample++;
        }
        if (entries[term_entry].group != term.group ||
            entries[term_entry].stamp.term != term.stamp.term) {
            term_entry = i;
        }
        date_entry(&dating, &entries[i]);
        date_lock(cut, term_sample, entries[term_entry].stamp.time_us, &entries[i]);
    }
    return dating.boot_max_us <= dating.boot_min_us ||
           dating.boot_max_us - dating.boot_min_us <= STEP_US || MUTANT(restore_ignores_clock_step);
}

/* A group proposes its entries in order, and before the closing point. */
static void narrow_bounds(struct time_cut *cut)
{
    struct cut_entry *entries = cut->entries.items;
    for (size_t i = cut->entries.count; i-- > 0;) {
        bool is_last = i + 1 == cut->entries.count || entries[i + 1].group != entries[i].group;
        entries[i].latest_us =
            min_of(entries[i].latest_us,
                   is_last ? end_of_ms(cut->closing.time_ms) : entries[i + 1].latest_us);
    }
    for (size_t i = 0; i < cut->entries.count; i++) {
        bool is_first = i == 0 || entries[i - 1].group != entries[i].group;
        entries[i].earliest_us =
            min_of(max_of(entries[i].earliest_us, is_first ? 0 : entries[i - 1].earliest_us),
                   entries[i].latest_us);
    }
}

/* ---- transactions ---- */

struct key_write {
    uint64_t key; /* a collision can only make the cut later */
    struct cut_entry *entry;
};

static int by_key(const void *a, const void *b)
{
    const struct key_write *one = a;
    const struct key_write *other = b;
    return one->key != other->key ? compare_numbers(one->key, other->key)
                                  : compare_numbers(one->entry->first_key, other->entry->first_key);
}

static void find_previous_writes(struct time_cut *cut)
{
    struct key_write *writes = mem_calloc(cut->keys.count, sizeof(*writes));
    for (size_t i = 0; i < cut->entries.count; i++) {
        struct cut_entry *entry = &cut->entries.items[i];
        for (size_t j = entry->first_key; j < entry->first_key + entry->key_count; j++) {
            writes[j] = (struct key_write){cut->keys.items[j], entry};
        }
    }
    qsort(writes, cut->keys.count, sizeof(*writes), by_key);
    for (size_t i = 1; i < cut->keys.count; i++) {
        const struct cut_entry *previous = writes[i - 1].entry;
        struct cut_entry *entry = writes[i].entry;
        if (writes[i - 1].key != writes[i].key || previous->txn == entry->txn) {
            continue;
        }
        /* Log times do not compare across a migration, so the write then counts as late as it may be. */
        bool migrated = previous->group != entry->group;
        entry->previous_us =
            max_of(entry->previous_us, migrated ? previous->latest_us : previous->earliest_us);
        entry->previous_log_us =
            max_of(entry->previous_log_us, migrated ? 0 : previous->stamp.time_us);
    }
    free(writes);
}

/* Whether the entry is the commit itself, at the coordinator shard. */
static bool decides(const struct cut_entry *entry)
{
    return entry->locked_ms == 0;
}

/* The entry's transaction committed no earlier. */
static uint64_t commit_bound_us(const struct cut_entry *entry)
{
    return decides(entry) ? entry->earliest_us : entry->locked_us;
}

/* The same as a log time of its group. locked_ms is a difference of whole milliseconds, or 1 instead of 0. */
static uint64_t commit_bound_log_us(const struct cut_entry *entry)
{
    uint64_t time_ms = entry->stamp.time_us / US_PER_MS;
    if (entry->locked_ms == CHANGE_LOCKED_UNKNOWN || entry->locked_ms > time_ms) {
        return 0;
    }
    return decides(entry) ? entry->stamp.time_us : (time_ms - entry->locked_ms) * US_PER_MS;
}

static int by_txn(const void *a, const void *b)
{
    int order =
        compare_numbers(((const struct cut_entry *)a)->txn, ((const struct cut_entry *)b)->txn);
    return order != 0 ? order : by_entry(a, b);
}

/* Whether entries with the same number, in log order, can be those of one transaction. It commits after all its locks
 * and the previous writes of its keys, and no later than its first change. If it has a deciding entry, it has only one,
 * and is small, so it changes each shard once. `last_of_shard` is kept between calls. */
static bool is_one_transaction(const struct cut_entry *entries, size_t count,
                               const struct cut_entry **last_of_shard)
{
    const struct cut_entry *first_of_group = entries;
    const struct cut_entry *deciding = NULL;
    uint64_t earliest_us = 0;
    uint64_t latest_us = UINT64_MAX;
    bool large = false;
    for (const struct cut_entry *entry = entries; entry < entries + count; entry++) {
        const struct cut_entry *last = last_of_shard[entry->shard];
        last_of_shard[entry->shard] = entry;
        large = large || (last != NULL && last->txn == entry->txn && by_entry(last, entry) != 0);
        first_of_group = first_of_group->group == entry->group ? first_of_group : entry;
        if (max_of(commit_bound_log_us(entry), entry->previous_log_us) >
                first_of_group->stamp.time_us ||
            (decides(entry) && deciding != NULL && by_entry(deciding, entry) != 0)) {
            return false;
        }
        deciding = decides(entry) ? entry : deciding;
        earliest_us = max_of(earliest_us, max_of(commit_bound_us(entry), entry->previous_us));
        latest_us = min_of(latest_us, entry->latest_us);
    }
    return earliest_us <= latest_us && (deciding == NULL || !large);
}

/* A transaction whose coordinator shard made no change committed after its last lock and before its first change.
 * Returns false if it made one. */
static bool date_commit(const struct cut_entry *entries, size_t count, struct cut_entry *commit)
{
    *commit = (struct cut_entry){.group = COMMITS, .latest_us = UINT64_MAX};
    for (size_t i = 0; i < count; i++) {
        if (decides(&entries[i])) {
            return false;
        }
        commit->earliest_us = max_of(commit->earliest_us, entries[i].locked_us);
        commit->latest_us = min_of(commit->latest_us, entries[i].latest_us);
    }
    return !MUTANT(restore_omits_unfinished_txn);
}

/* Transactions with the same number are restored together, so they count as one commit that spans them all. */
static struct cut_entry span_commits(const struct cut_entry *entries, size_t count)
{
    struct cut_entry commit = {.group = COMMITS, .earliest_us = UINT64_MAX};
    for (size_t i = 0; i < count; i++) {
        commit.earliest_us = min_of(commit.earliest_us, commit_bound_us(&entries[i]));
        commit.latest_us = max_of(commit.latest_us, entries[i].latest_us);
    }
    return commit;
}

/* Adds an entry of COMMITS for each transaction number that no entry dates. */
static void add_commits(struct time_cut *cut)
{
    const struct cut_entry **last_of_shard =
        mem_calloc(cut->shard_count, sizeof(const struct cut_entry *));
    size_t count = cut->entries.count;
    size_t commits_max = 0;
    for (size_t i = 0; i < count; i++) {
        commits_max += cut->entries.items[i].txn > CHANGE_TXN_NONE;
    }
    ARRAY_RESERVE(&cut->entries, commits_max); /* so that pointers stay valid */
    struct cut_entry *entries = cut->entries.items;
    qsort(entries, count, sizeof(*entries), by_txn);
    for (size_t first = 0, end = 0; first < count; first = end) {
        while (end < count && entries[end].txn == entries[first].txn) {
            end++;
        }
        if (entries[first].txn <= CHANGE_TXN_NONE) {
            continue;
        }
        struct cut_entry commit;
        if (!is_one_transaction(&entries[first], end - first, last_of_shard) &&
            !MUTANT(restore_trusts_txn_id)) {
            commit = span_commits(&entries[first], end - first);
        } else if (!date_commit(&entries[first], end - first, &commit)) {
            continue;
        }
        commit.stamp.time_us = commit.earliest_us; /* orders the commits */
        ARRAY_PUSH(&cut->entries, commit);
    }
    free(last_of_shard);
    qsort(cut->entries.items, cut->entries.count, sizeof(*cut->entries.items), by_entry);
}

/* ---- the cut ---- */

/* Returns whether it added an entry to the cut. */
static bool advance(struct time_cut *cut, struct cut_group *group)
{
    size_t first = group->next;
    uint64_t latest_us = 0;
    for (;
         group->next < group->end && cut->entries.items[group->next].earliest_us <= group->bound_us;
         group->next++) {
        latest_us = max_of(latest_us, cut->entries.items[group->next].latest_us);
        group->last = cut->entries.items[group->next].stamp;
    }
    for (size_t i = 0; i < cut->groups.count && latest_us != 0; i++) {
        struct cut_group *other = &cut->groups.items[i];
        if (other != group && !MUTANT(restore_omits_dependency)) {
            other->bound_us = max_of(other->bound_us, latest_us);
        }
    }
    cut->latest_ms = max_of(cut->latest_ms, latest_us / US_PER_MS);
    return group->next > first;
}

static void find_cut(struct time_cut *cut)
{
    for (size_t i = 0; i < cut->entries.count; i++) {
        if (i == 0 || cut->entries.items[i - 1].group != cut->entries.items[i].group) {
            ARRAY_PUSH(&cut->groups, (struct cut_group){.id = cut->entries.items[i].group,
                                                        .next = i,
                                                        .bound_us = end_of_ms(cut->at_ms)});
        }
        cut->groups.items[cut->groups.count - 1].end = i + 1;
    }
    for (bool advanced = true; advanced;) {
        advanced = false;
        for (size_t i = 0; i < cut->groups.count; i++) {
            advanced = advance(cut, &cut->groups.items[i]) || advanced;
        }
    }
}

static void measure_skew(struct time_cut *cut)
{
    for (size_t i = 0; i < cut->samples.count; i++) {
        int64_t ahead_ms = clock_skew_of_leader_ms(&cut->samples.items[i]);
        uint64_t *greatest_ms = ahead_ms > 0 ? &cut->leader_ahead_ms : &cut->leader_behind_ms;
        *greatest_ms = max_of(*greatest_ms, (uint64_t)llabs(ahead_ms));
    }
}

/* ---- the window ---- */

/* Keeps the entries that `point` has, or those that it lacks. */
static void keep_entries(struct time_cut *cut, const struct cut_point *point, bool in_point)
{
    size_t kept = 0;
    cut->keys.count = 0;
    for (size_t i = 0; i < cut->entries.count; i++) {
        struct cut_entry *entry = &cut->entries.items[i];
        if ((entry->number <= point->versions[entry->shard]) == in_point) {
            memmove(&cut->keys.items[cut->keys.count], &cut->keys.items[entry->first_key],
                    entry->key_count * sizeof(*cut->keys.items));
            entry->first_key = cut->keys.count;
            cut->keys.count += entry->key_count;
            cut->entries.items[kept++] = *entry;
        }
    }
    cut->entries.count = kept;
}

/* Keeps the newest sample of each group, unless it is old. */
static void drop_samples(struct time_cut *cut)
{
    struct clock_sample *samples = cut->samples.items;
    size_t first = cut->samples.count; /* those from here on are kept */
    for (size_t i = cut->samples.count; i-- > 0;) {
        bool wanted = samples[i].latest_us + SAMPLE_KEPT_US >= cut->opening.time_ms * US_PER_MS;
        for (size_t j = first; j < cut->samples.count && wanted; j++) {
            wanted = samples[j].group != samples[i].group;
        }
        if (wanted) {
            samples[--first] = samples[i];
        }
    }
    cut->samples.count -= first;
    for (size_t i = 0; i < cut->samples.count; i++) {
        samples[i] = samples[first + i];
    }
}

/* cut->closing is a point before the requested time. It opens the window, unless the backup is newer. */
static void open_window(struct time_cut *cut)
{
    for (uint32_t i = 0; i < cut->shard_count; i++) {
        if (cut->closing.versions[i] < cut->opening.versions[i]) {
            return;
        }
    }
    struct cut_point previous = cut->opening;
    cut->opening = cut->closing;
    cut->closing = previous;
    keep_entries(cut, &cut->opening, false);
    drop_samples(cut);
}

static void close_window(struct time_cut *cut)
{
    keep_entries(cut, &cut->closing, true);
    measure_skew(cut);
    cut->empty = cut->entries.count == 0;
    cut->to_closing = cut->closing.time_ms == cut->at_ms;
    cut->exact = cut->closing.exact && (cut->opening.exact || cut->to_closing);
    cut->selects = cut->exact || (cut->saw_user && cut->saw_no_user);
    cut->to_closing = cut->to_closing || !cut->exact;
    cut->latest_ms = cut->at_ms;
    if (cut->empty || cut->to_closing) {
        return;
    }
    if (!date_entries(cut)) {
        cut->to_closing = true;
        cut->latest_ms = cut->closing.time_ms;
        return;
    }
    narrow_bounds(cut);
    find_previous_writes(cut);
    add_commits(cut);
    find_cut(cut);
}

static void take_change(struct time_cut *cut, const struct journal_item *change)
{
    const struct cut_entry entry = {.group = change->group,
                                    .stamp = change->stamp,
                                    .txn = change->txn,
                                    .number = change->number,
                                    .shard = change->shard,
                                    .locked_ms = change->locked_ms,
                                    .first_key = cut->keys.count};
    const struct cut_entry *last =
        cut->entries.count > 0 ? &cut->entries.items[cut->entries.count - 1] : NULL;
    bool repeats = last != NULL && entry.stamp.term != 0 && by_entry(last, &entry) == 0 &&
                   last->txn == entry.txn && last->locked_ms == entry.locked_ms &&
                   (decides(&entry) || last->shard == entry.shard);
    cut->saw_user = cut->saw_user || change->txn / CHANGE_TXN_WITH_USER == 1;
    cut->saw_no_user = cut->saw_no_user || change->txn >= CHANGE_TXN_WITHOUT_USER;
    if (change->number <= cut->opening.versions[change->shard]) {
        return;
    }
    if (!repeats) {
        ARRAY_PUSH(&cut->entries, entry);
    }
    ARRAY_PUSH(&cut->keys, row_sum(change->key, 0, BYTES_EMPTY));
    cut->entries.items[cut->entries.count - 1].key_count++;
}

bool time_cut_closes_at(const struct time_cut *cut, uint64_t time_ms, const uint64_t *versions,
                        uint32_t shard_count)
{
    if (cut->goal == NULL) {
        return time_ms >= cut->at_ms;
    }
    bool same = time_ms == cut->at_ms;
    for (uint32_t i = 0; same && i < SHARD_COUNT_MAX; i++) {
        same = cut->goal[i] == (i < shard_count ? versions[i] : 0);
    }
    return same;
}

bool time_cut_take(struct time_cut *cut, const struct journal_head *now,
                   const struct journal_item *item)
{
    if (now->shard_count > cut->shard_count) {
        journal_numbers_grow(&cut->opening.versions, cut->shard_count, now->shard_count);
        journal_numbers_grow(&cut->closing.versions, cut->shard_count, now->shard_count);
        cut->shard_count = now->shard_count;
    }
    if (journal_is_change(item->kind)) {
        take_change(cut, item);
    } else if (item->kind == JOURNAL_CLOCK) {
        ARRAY_PUSH(&cut->samples, item->clock);
    }
    if (item->kind != JOURNAL_POINT && item->kind != JOURNAL_WHOLE) {
        return false;
    }
    cut->closing.time_ms = item->time_ms;
    cut->closing.exact = item->exact;
    for (uint32_t i = 0; i < cut->shard_count; i++) {
        uint64_t ahead = item->ahead != NULL ? item->ahead[i] : 0;
        cut->closing.versions[i] =
            journal_position(now, i) - min_of(ahead, journal_position(now, i));
    }
    if (!time_cut_closes_at(cut, item->time_ms, cut->closing.versions, cut->shard_count)) {
        open_window(cut);
        return false;
    }
    close_window(cut);
    return true;
}

bool time_cut_opens_after(const struct time_cut *cut, const struct journal_head *head)
{
    bool after = true;
    for (uint32_t i = 0; i < cut->shard_count && after; i++) {
        after = cut->opening.versions[i] >= journal_position(head, i);
    }
    return after;
}

bool time_cut_includes(const struct time_cut *cut, const struct journal_item *change)
{
    ASSERT(cut->selects);
    if (change->shard >= cut->shard_count ||
        change->number > cut->closing.versions[change->shard]) {
        return false;
    }
    if (cut->to_closing || change->number <= cut->opening.versions[change->shard]) {
        return true;
    }
    for (size_t i = 0; i < cut->groups.count; i++) {
        if (cut->groups.items[i].id == change->group) {
            return compare_stamps(change->stamp, cut->groups.items[i].last) <= 0;
        }
    }
    return false;
}
