/* See past.h. What the journal has is gathered in memory, key by key, with the values in a temporary file.
 * past_rows.c then merges it with the backup's rows.
 *
 * Without --until, restore selects the last point by its position, because a clock may have been
 * set back.
 *
 * With ordered prefixes, manifests and journals store the shard map, in formats that earlier
 * versions refuse. A range whose bounds have changed is saved in full. The journal has the
 * markers of splits and merges, and a new shard starts at change 0, so one chain spans them all.
 * A restore assigns each change to the shard that has its key in the backup, and keeps the
 * change with the highest number. That is the newest one, because a key's versions increase
 * across shards. The journal's maps only tell it which prefixes to create, and whose outages
 * paused a key's TTL.
 *
 * The temporary file is encrypted with a random key that stays in memory. The log entries and
 * transactions between two consistent points are kept too. TTLs are corrected for a clock skew that
 * the journal shows. If the clocks of the journal's writer and a leader differed by over 10 ms, the
 * point's interval allows for either being right. */
#include "backup/restore/past.h"

#include "backup/restore/clock_skew.h"
#include "backup/restore/time_cut.h"
#include "base/assert.h"
#include "base/codec.h"
#include "base/mutant.h"
#include "base/vfs/fd_read.h"
#include <errno.h>
#include <inttypes.h>
#include <openssl/evp.h>
#include <openssl/rand.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

const char *past_time_text(uint64_t ms, char out[PAST_TIME_BYTES])
{
    time_t seconds = (time_t)(ms / 1000);
    struct tm utc;
    size_t size = strftime(out, PAST_TIME_BYTES, "%Y-%m-%d %H:%M:%S", gmtime_r(&seconds, &utc));
    (void)snprintf(out + size, PAST_TIME_BYTES - size, ".%03u UTC", (unsigned)(ms % 1000));
    return out;
}

/* ---- gathering ------------------------------------------------------------------------------- */

static struct bytes key_of(const struct past_change *change)
{
    return bytes_of(change->key, change->key_size);
}

/* Of one key's changes the newest first. Their numbers also increase across shards. */
static int by_key(const void *a, const void *b)
{
    const struct past_change *one = *(struct past_change *const *)a;
    const struct past_change *other = *(struct past_change *const *)b;
    int order = one->backup_shard != other->backup_shard
                    ? (one->backup_shard < other->backup_shard ? -1 : 1)
                    : bytes_compare(key_of(one), key_of(other));
    return order != 0 ? order : (one->number > other->number ? -1 : 1);
}

static int by_start(const void *a, const void *b)
{
    return bytes_compare(buf_view(&((const struct past_deletion *)a)->start),
                         buf_view(&((const struct past_deletion *)b)->start));
}

/* Sorts them, and keeps of each key the newest. */
static void settle(struct past *past)
{
    size_t kept = 0;
    if (past->changes.count > 1) {
        qsort(past->changes.items, past->changes.count, sizeof(struct past_change *), by_key);
    }
    for (size_t i = 0; i < past->changes.count; i++) {
        struct past_change *change = past->changes.items[i];
        const struct past_change *last = kept > 0 ? past->changes.items[kept - 1] : NULL;
        if (last != NULL && bytes_equal(key_of(last), key_of(change))) {
            free(change);
        } else {
            past->changes.items[kept++] = change;
        }
    }
    past->changes.count = kept;
    past->sorted = kept;
    if (past->deletions.count > 1) {
        qsort(past->deletions.items, past->deletions.count, sizeof(struct past_deletion), by_start);
    }
}

/* Encrypts or decrypts a value in place. Its offset in the file is the nonce. */
static void crypt_value(const struct past *past, uint64_t offset, struct buf *value)
{
    if (value->size == 0) {
        return;
    }
    uint8_t counter[16] = {0};
    int size = 0;
    store_u64(counter, offset);
    EVP_CIPHER_CTX *context = EVP_CIPHER_CTX_new();
    bool good =
        context != NULL &&
        EVP_EncryptInit_ex(context, EVP_aes_256_ctr(), NULL, past->value_key, counter) == 1 &&
        EVP_EncryptUpdate(context, value->data, &size, value->data, (int)value->size) == 1;
    ASSERT(good);
    EVP_CIPHER_CTX_free(context);
}

static bool open_values(struct past *past)
{
    int generated = RAND_bytes(past->value_key, sizeof(past->value_key));
    ASSERT(generated == 1);
    const char *folder = getenv("TMPDIR");
    struct buf path = {0};
    buf_printf(&path, "%s/shardctl-restore-XXXXXX", folder != NULL ? folder : "/tmp");
    buf_append(&path, "", 1);
    past->values = mkstemp((char *)path.data);
    if (past->values >= 0) {
        (void)unlink((const char *)path.data);
    }
    buf_deinit(&path);
    return past->values >= 0;
}

/* False: errno. */
static bool keep_value(struct past *past, struct bytes value)
{
    if (value.size > 0 && past->values < 0 && !open_values(past)) {
        return false;
    }
    struct buf encrypted = {0};
    buf_append_bytes(&encrypted, value);
    crypt_value(past, past->value_bytes, &encrypted);
    value = buf_view(&encrypted);
    while (value.size > 0) {
        ssize_t done = pwrite(past->values, value.data, value.size, (off_t)past->value_bytes);
        if (done <= 0 && errno != EINTR) {
            break;
        }
        size_t size = done > 0 ? (size_t)done : 0;
        past->value_bytes += size;
        value = bytes_of(value.data + size, value.size - size);
    }
    buf_deinit(&encrypted);
    return value.size == 0;
}

bool past__read_value(const struct past *past, const struct past_change *change, struct buf *out)
{
    buf_clear(out);
    uint8_t *value = buf_reserve(out, change->value_size);
    errno = 0;
    if (fd_read_at(past->values, change->value_at, value, change->value_size) != 0) {
        return false;
    }
    out->size = change->value_size;
    crypt_value(past, change->value_at, out);
    return true;
}

static void add(struct past *past, struct past_change *change)
{
    if (past->changes.count == past->changes.capacity && past->changes.count > 2 * past->sorted) {
        settle(past); /* so memory grows with the keys, and not with their changes */
    }
    ARRAY_PUSH(&past->changes, change);
}

static void add_deletion(struct past *past, const struct journal_item *item)
{
    struct past_deletion deletion = {.number = item->number};
    buf_append_bytes(&deletion.start, item->key);
    buf_append_bytes(&deletion.end, item->value);
    ARRAY_PUSH(&past->deletions, deletion);
}

static void add_completing(void *context, struct past_change *change)
{
    struct past *past = context;
    add(past, change);
    past->completed++;
}

/* gives; NULL: the value could not be stored, see errno. */
static struct past_change *change_create(struct past *past, const struct journal_item *item,
                                         uint64_t time_ms)
{
    uint64_t value_at = past->value_bytes;
    if (!keep_value(past, item->value)) {
        return NULL;
    }
    struct past_change *change = mem_alloc(sizeof(*change) + item->key.size);
    *change =
        (struct past_change){.shard = item->shard,
                             .backup_shard = manifest_shard_of(&past->backup->manifest, item->key),
                             .key_size = (uint32_t)item->key.size,
                             .value_size = (uint32_t)item->value.size,
                             .gone = item->kind != JOURNAL_PUT,
                             .number = item->number,
                             .time_ms = time_ms,
                             .ttl_ms = item->ttl_ms,
                             .value_at = value_at};
    memcpy(change->key, item->key.data, item->key.size);
    return change;
}

static void forget(struct past *past)
{
    for (size_t i = 0; i < past->changes.count; i++) {
        free(past->changes.items[i]);
    }
    for (size_t i = 0; i < past->deletions.count; i++) {
        buf_deinit(&past->deletions.items[i].start);
        buf_deinit(&past->deletions.items[i].end);
    }
    past->deletions.count = 0;
    past->changes.count = 0;
    past->sorted = 0;
    past->value_bytes = 0;
    past->completed = 0;
    past->backup_behind_ms = 0;
    ttl_pauses_deinit(&past->pauses);
    shard_map_unref(past->map);
    past->map = NULL;
    saved_policy_deinit(&past->policy);
    past->policy_gap = (struct policy_gap){0};
}

void past_deinit(struct past *past)
{
    forget(past);
    ARRAY_DEINIT(&past->changes);
    ARRAY_DEINIT(&past->deletions);
    if (past->values > 0) {
        (void)close(past->values);
    }
    *past = (struct past){.values = -1};
}

/* ---- which backup, and what came after it ---------------------------------------------------- */

enum found {
    FOUND,
    FOUND_NEWER, /* the backup has changes from after the moment: an older one is wanted */
    FOUND_GAP,   /* `why` says where */
    FOUND_LATE,  /* a change that was added turned out to be newer than the closing point */
};

/* A shard's time does not go back, though the next leader's clock may be behind the last one's. */
static uint64_t time_of(uint64_t *times, const struct journal_item *item)
{
    uint64_t *last = &times[item->shard];
    *last = item->time_ms > *last ? item->time_ms : *last;
    return *last;
}

/* One pass through the journal. It ends at the closing point: the first consistent point whose time is not before the
 * requested time. A journal without points is read up to such a JOURNAL_WHOLE item. */
struct reading {
    struct past *past;
    const struct manifest *manifest;
    const struct time_cut *exact; /* NULL: changes are chosen by their times */
    bool has_goal;                /* as time_cut.goal: no time decides anything */
    struct clock_skew skew;
    struct txn_cut cut;
    struct buf policy_record;
    uint32_t behind; /* shards whose changes are still those that the backup has */
    bool closed;     /* the closing point was read */
    /* Each [SHARD_COUNT_MAX]: */
    uint64_t *times;
    uint64_t *added; /* the newest change that was added because of its time */
    uint64_t *point; /* the last consistent point */
    uint64_t *limit; /* no later change is added; outlives the pass */
};

static enum txn_cut_lock lock_at(const struct journal_item *item, uint64_t at_ms)
{
    if (item->locked_ms == CHANGE_LOCKED_UNKNOWN) {
        return TXN_CUT_LOCK_UNKNOWN;
    }
    bool locked = item->locked_ms != 0 && item->time_ms <= at_ms + item->locked_ms;
    return locked ? TXN_CUT_LOCKED : TXN_CUT_UNLOCKED;
}

static enum found take_change(struct reading *reading, struct journal_item *item, char *why,
                              size_t why_size)
{
    struct past *past = reading->past;
    uint64_t known = manifest_change(reading->manifest, item->shard);
    enum txn_cut_lock lock = reading->exact != NULL ? TXN_CUT_UNLOCKED : lock_at(item, past->at_ms);
    item->time_ms = time_of(reading->times, item);
    if (item->number <= known) {
        if (!reading->manifest->consistent) {
            txn_cut_include(&reading->cut, item);
        }
        return item->time_ms <= past->at_ms || reading->has_goal ? FOUND : FOUND_NEWER;
    }
    bool included = reading->exact != NULL ? time_cut_includes(reading->exact, item)
                                           : item->time_ms <= past->at_ms &&
                                                 item->number <= reading->limit[item->shard];
    if (!included && item->txn == CHANGE_TXN_NONE) {
        return FOUND;
    }
    if (item->kind == JOURNAL_DELETE_RANGE) { /* it is never part of a transaction */
        if (included) {
            add_deletion(past, item);
            txn_cut_include(&reading->cut, item);
            reading->added[item->shard] = item->number;
        }
        return FOUND;
    }
    struct past_change *change = change_create(past, item, clock_skew_time_ms(&reading->skew, item));
    if (change == NULL) {
        (void)snprintf(why, why_size,
                       "cannot write journal changes to a temporary file in TMPDIR: %s",
                       strerror(errno));
        return FOUND_GAP;
    }
    if (included) {
        add(past, change);
        txn_cut_include(&reading->cut, item);
        reading->added[item->shard] = item->number;
    } else {
        txn_cut_defer(&reading->cut, change, item->txn, lock);
    }
    return FOUND;
}

static enum found take_point(struct reading *reading, const struct journal_head *now,
                             const struct journal_item *item)
{
    bool covers_backup = true;
    bool covers_added = true;
    shard_map_unref(reading->past->map);
    reading->past->map = shard_map_ref(item->map);
    for (uint32_t i = 0; i < now->shard_count; i++) {
        uint64_t after = now->places[i].after;
        reading->point[i] = after > item->ahead[i] ? after - item->ahead[i] : 0;
        covers_backup = covers_backup && manifest_change(reading->manifest, i) <= reading->point[i];
        covers_added = covers_added && reading->added[i] <= reading->point[i];
    }
    if (reading->has_goal
            ? !time_cut_closes_at(reading->exact, item->time_ms, reading->point, now->shard_count)
            : item->time_ms < reading->past->at_ms) {
        txn_cut_pass_point(&reading->cut, reading->point);
        return FOUND;
    }
    if (!covers_backup) {
        return FOUND_NEWER;
    }
    if (!covers_added && !MUTANT(restore_includes_unread_txn)) {
        memcpy(reading->limit, reading->point, SHARD_COUNT_MAX * sizeof(*reading->limit));
        return FOUND_LATE;
    }
    reading->closed = true;
    return FOUND;
}

static void take_policy(struct reading *reading, const struct saved_policy *policy)
{
    struct past *past = reading->past;
    const struct policy_gap gap = policy->unseen;
    bool may_differ = policy->version > past->policy.version || gap.to_ms == POLICY_GAP_OPEN;
    if (may_differ && gap.from_ms < past->at_ms && past->at_ms < gap.to_ms) {
        past->policy_gap = gap;
    } else if (past->policy_gap.to_ms == POLICY_GAP_OPEN) {
        past->policy_gap = (struct policy_gap){0};
    }
    if (policy->time_ms <= past->at_ms || reading->has_goal) {
        saved_policy_update(&past->policy, policy);
    }
}

static enum found take_item(struct reading *reading, const struct journal_head *now,
                            struct journal_item *item, char *why, size_t why_size)
{
    struct saved_policy policy = {0};
    uint64_t known = manifest_change(reading->manifest, item->shard);
    txn_cut_grow(&reading->cut, now->shard_count);
    if (journal_is_numbered(item->kind)) {
        reading->behind -= journal_previous(item) < known && known <= item->number;
    }
    if (saved_policy_read(item, &reading->policy_record, &policy)) {
        take_policy(reading, &policy);
    }
    saved_policy_deinit(&policy);
    if (item->kind == JOURNAL_CLOCK) {
        clock_skew_take(&reading->skew, reading->manifest, &item->clock);
        reading->past->backup_behind_ms = reading->skew.backup_behind_ms;
    }
    if (item->kind == JOURNAL_POINT) {
        return take_point(reading, now, item);
    }
    if (item->kind == JOURNAL_WHOLE && item->time_ms < reading->past->at_ms) {
        /* No point may follow for a long time, and the IDs would fill the memory. */
        txn_cut_include_unknown(&reading->cut, now->places);
    }
    return journal_is_change(item->kind) ? take_change(reading, item, why, why_size) : FOUND;
}

static uint32_t count_behind(const struct journal_head *now, const struct manifest *manifest)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < manifest->shard_count; i++) {
        count += now->places[i].after < manifest->shards[i].change;
    }
    return count;
}

static bool has_reached_time(const struct reading *reading, const struct journal_walk *walk)
{
    return reading->has_goal ? reading->closed : walk->now.whole_ms >= reading->past->at_ms;
}

static enum found walk_changes(struct reading *reading, struct journal_walk *walk, char *why,
                               size_t why_size)
{
    struct past *past = reading->past;
    struct journal_item item;
    enum found found = FOUND;
    reading->behind = count_behind(&walk->now, reading->manifest);
    if (!reading->manifest->consistent) {
        txn_cut_include_unknown(&reading->cut, walk->now.places);
    }
    bool backup_suffices = has_reached_time(reading, walk) && reading->behind == 0;
    ttl_pauses_init(&past->pauses, &walk->now);
    while (found == FOUND && (!has_reached_time(reading, walk) || reading->behind > 0) &&
           journal_walk_next(walk, &item)) {
        ttl_pauses_take(&past->pauses, &walk->now, &item);
        found = take_item(reading, &walk->now, &item, why, why_size);
    }
    ttl_pauses_finish(&past->pauses);
    if (found == FOUND) {
        const uint64_t *point = reading->closed ? reading->point : NULL;
        bool whole = txn_cut_complete(&reading->cut, point, add_completing, past) && point != NULL;
        past->undated = reading->cut.undated_count;
        past->may_split = backup_suffices ? !reading->manifest->consistent : !whole;
    }
    return found;
}

bool past_walk_open(struct journal_walk *walk, const struct journal *journal, size_t begin,
                    size_t end, const struct manifest *manifest)
{
    size_t start = journal_find_start(journal, begin, end, manifest);
    /* Only this file: given more, the walk would skip an unreadable one and its changes. */
    bool open = journal_walk_open(walk, journal, start, start + 1);
    walk->end = end;
    if (!open || !journal_continues(&walk->now, manifest)) {
        return false;
    }
    journal_head_grow(&walk->now, manifest->shard_count);
    return true;
}

static enum found read_once(struct reading *reading, const struct journal *journal,
                            const struct journal_span *span, char *why, size_t why_size)
{
    struct journal_walk walk;
    enum found found = FOUND;
    forget(reading->past);
    saved_policy_update(&reading->past->policy, &reading->manifest->policy);
    txn_cut_init(&reading->cut, reading->manifest->shard_count);
    reading->times = mem_calloc(SHARD_COUNT_MAX, sizeof(*reading->times));
    reading->added = mem_calloc(SHARD_COUNT_MAX, sizeof(*reading->added));
    reading->point = mem_calloc(SHARD_COUNT_MAX, sizeof(*reading->point));
    if (past_walk_open(&walk, journal, span->begin, span->end, reading->manifest)) {
        found = walk_changes(reading, &walk, why, why_size);
    } else {
        (void)snprintf(why, why_size, "cannot read the journal: %s",
                       walk.why[0] != '\0' ? walk.why : "it changed while it was read");
        found = FOUND_GAP;
    }
    if (found == FOUND && !has_reached_time(reading, &walk)) {
        char until[PAST_TIME_BYTES];
        (void)snprintf(why, why_size, "the journal is complete only up to %s%s%s",
                       past_time_text(walk.now.whole_ms, until), walk.why[0] != '\0' ? ": " : "",
                       walk.why);
        found = FOUND_GAP;
    }
    journal_walk_close(&walk);
    buf_deinit(&reading->policy_record);
    clock_skew_deinit(&reading->skew);
    free(reading->point);
    free(reading->added);
    free(reading->times);
    txn_cut_deinit(&reading->cut);
    return found;
}

/* Reads the window around the requested time. It is usually within the last minute before that time; if not, the walk
 * begins again at the backup. Returns false if the journal ends earlier, which the caller's own walk then reports. */
static bool read_window(struct time_cut *cut, const struct past *past, const struct journal *journal,
                        const struct journal_span *span, const uint64_t *goal)
{
    enum { RECENT_MS = 60 * 1000 };
    const struct manifest *manifest = &past->backup->manifest;
    size_t first = journal_find_start(journal, span->begin, span->end, manifest);
    uint64_t recent_ms = past->at_ms > RECENT_MS ? past->at_ms - RECENT_MS : 0;
    for (size_t start = journal_find_time(journal, first, span->end, recent_ms);; start = first) {
        struct journal_walk walk;
        struct journal_head head = {0};
        struct journal_item item;
        bool closed = false;
        time_cut_init(cut, manifest, past->at_ms);
        cut->goal = goal;
        bool open = journal_walk_open(&walk, journal, start, span->end) &&
                    journal_same_cluster(&walk.now, manifest);
        if (open) {
            journal_head_copy(&walk.now, &head);
        }
        while (open && !closed && journal_walk_next(&walk, &item)) {
            closed = time_cut_take(cut, &walk.now, &item);
        }
        closed = closed && time_cut_opens_after(cut, &head);
        journal_head_deinit(&head);
        journal_walk_close(&walk);
        if (closed || start == first) {
            return closed;
        }
        time_cut_deinit(cut);
    }
}

static void set_interval(struct past *past, const struct time_cut *cut)
{
    past->by_times = !cut->exact && !cut->empty;
    past->opening_ms = cut->opening.time_ms;
    past->skew_ms = cut->leader_ahead_ms > cut->leader_behind_ms ? cut->leader_ahead_ms
                                                                 : cut->leader_behind_ms;
    past->earliest_ms = past->by_times ? cut->opening.time_ms : past->at_ms;
    past->earliest_ms -= cut->leader_behind_ms < past->earliest_ms ? cut->leader_behind_ms : 0;
    past->cut_ms = past->by_times ? cut->closing.time_ms : cut->latest_ms;
    past->latest_ms = past->cut_ms + cut->leader_ahead_ms;
}

/* A leader with a slow clock can give a time before the requested one to a change after the closing point. The rest of
 * that change's transaction may be missing, so a second pass leaves such changes out. */
static enum found read_changes(struct past *past, const struct journal *journal,
                               const struct journal_span *span, const uint64_t *goal, char *why, size_t why_size)
{
    const struct manifest *manifest = &past->backup->manifest;
    uint64_t *limit = mem_calloc(SHARD_COUNT_MAX, sizeof(*limit));
    struct time_cut window;
    bool closed = read_window(&window, past, journal, span, goal);
    struct reading reading = {.past = past,
                              .manifest = manifest,
                              .exact = closed && window.selects ? &window : NULL,
                              .has_goal = goal != NULL && closed,
                              .limit = limit};
    memset(limit, 0xff, SHARD_COUNT_MAX * sizeof(*limit));
    enum found found = read_once(&reading, journal, span, why, why_size);
    if (found == FOUND_LATE) {
        found = read_once(&reading, journal, span, why, why_size);
    }
    if (found == FOUND_LATE || (found == FOUND && (reading.closed || goal != NULL) && !closed)) {
        (void)snprintf(why, why_size, "the journal changed while it was read; try again");
        found = FOUND_GAP;
    }
    past->earliest_ms = past->latest_ms = past->at_ms;
    if (closed) {
        set_interval(past, &window);
    }
    time_cut_deinit(&window);
    free(limit);
    return found;
}

/* The newest one from before the moment that the chain goes on from, older than `than`, if that is not NULL. */
static const struct catalog_entry *find_backup(const struct catalog *catalog,
                                               const struct journal_span *span, uint64_t at_ms,
                                               const struct catalog_entry *than)
{
    size_t i = than != NULL ? (size_t)(than - catalog->entries) : catalog->count;
    while (i-- > 0) {
        const struct catalog_entry *entry = &catalog->entries[i];
        if (entry->error == 0 && manifest_time_ms(&entry->manifest) <= at_ms &&
            journal_continues(&span->head, &entry->manifest)) {
            return entry;
        }
    }
    return NULL;
}

static void tell_spans(const struct journal_spans *spans, uint64_t at_ms, char *why,
                       size_t why_size)
{
    char from[PAST_TIME_BYTES];
    char to[PAST_TIME_BYTES];
    size_t size = (size_t)snprintf(
        why, why_size, "cannot restore to %s: ", past_time_text(at_ms, from));
    size_t told = 0;
    for (size_t i = spans->count; i-- > 0 && size < why_size;) {
        const struct journal_span *span = &spans->items[i];
        if (span->first == NULL) {
            continue;
        }
        size += (size_t)snprintf(why + size, why_size - size, "%s from %s to %s",
                                 told++ == 0 ? "the journal covers the time" : ", and",
                                 past_time_text(manifest_latest_ms(&span->first->manifest), from),
                                 past_time_text(span->to_ms, to));
    }
    if (told == 0 && size < why_size) {
        (void)snprintf(why + size, why_size - size,
                       "no journal follows a backup; record one with 'shardctl backup --follow'");
    }
}

static bool find(struct past *past, const struct journal *journal, const struct catalog *catalog,
                 char *why, size_t why_size)
{
    struct journal_spans spans;
    enum found found = FOUND_NEWER;
    const struct catalog_entry *newer = NULL;
    journal_spans_find(journal, catalog, &spans);
    for (size_t i = spans.count; i-- > 0 && found == FOUND_NEWER;) {
        const struct journal_span *span = &spans.items[i];
        past->backup =
            span->to_ms >= past->at_ms ? find_backup(catalog, span, past->at_ms, NULL) : NULL;
        while (past->backup != NULL && found == FOUND_NEWER) {
            found = read_changes(past, journal, span, NULL, why, why_size);
            newer = found == FOUND_NEWER ? past->backup : newer;
            past->backup = found != FOUND_NEWER
                               ? past->backup
                               : find_backup(catalog, span, past->at_ms, past->backup);
        }
    }
    if (found == FOUND_NEWER && newer != NULL) {
        (void)snprintf(
            why, why_size,
            "the clocks of the backup machine and the servers disagree on whether backup %s "
            "precedes that time; choose a later time",
            newer->name);
    } else if (found == FOUND_NEWER) {
        tell_spans(&spans, past->at_ms, why, why_size);
    }
    journal_spans_deinit(&spans);
    return found == FOUND;
}

bool past_read(struct past *past, const struct catalog *catalog, uint64_t at_ms, char *why,
               size_t why_size)
{
    struct journal journal;
    *past = (struct past){.at_ms = at_ms, .values = -1};
    bool good = journal_list(catalog->place, &journal);
    if (!good) {
        (void)snprintf(why, why_size, "cannot read the journal: %s", catalog->place->why);
    }
    good = good && find(past, &journal, catalog, why, why_size);
    settle(past);
    journal_deinit(&journal);
    return good;
}

bool past_read_point(struct past *past, const struct past_goal *goal, char *why, size_t why_size)
{
    const struct journal_span span = {.begin = goal->begin, .end = goal->end};
    *past = (struct past){.at_ms = goal->time_ms, .backup = goal->backup, .values = -1};
    (void)snprintf(why, why_size, "the journal changed while it was read; try again");
    bool good = read_changes(past, goal->journal, &span, goal->versions, why, why_size) == FOUND;
    if (good) {
        why[0] = '\0';
    }
    settle(past);
    return good;
}
