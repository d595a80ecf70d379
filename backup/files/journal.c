/* See journal.h.
 *
 * After a follower takes over, its files may repeat changes of its predecessor's late writes.
 * Version 0.3 reports such an overlap as a gap. */
#include "backup/files/journal.h"

#include "backup/storage/fence.h"
#include "base/rng.h"
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* ---- names ---- */

enum { NUMBER_DIGITS = 12, CHAIN_DIGITS = 8, TAKEOVER_JUMP = 50, TAKEOVER_EPOCHS = 1000 };

bool journal_is_file_name(const char *name)
{
    static const char tail[] = ".log";
    size_t digits = strspn(name, "0123456789");
    return digits == NUMBER_DIGITS && name[digits] == '-' &&
           strspn(name + digits + 1, "0123456789abcdef") == CHAIN_DIGITS &&
           strcmp(name + digits + 1 + CHAIN_DIGITS, tail) == 0 && strcmp(name, FENCE_OBJECT) != 0;
}

static const char *chain_of(const char *path)
{
    return strrchr(path, '-') + 1;
}

uint64_t journal_number(const char *name)
{
    return strtoull(strrchr(name, '/') + 1, NULL, 10);
}

uint64_t journal_takeover_number(uint64_t last, uint64_t epoch)
{
    return last + (1 + epoch % TAKEOVER_EPOCHS) * 2 * TAKEOVER_JUMP;
}

/* Version 0.3 writes only odd IDs. */
uint64_t journal_new_chain(bool is_scheduled)
{
    return rng_seed_from_system() << 2 | (is_scheduled ? 2 : 1);
}

bool journal_is_scheduled(uint64_t chain)
{
    return chain % 2 == 0;
}

bool journal_same_chain(const struct journal *journal, size_t one, size_t other)
{
    return strcmp(chain_of(journal->names[one]), chain_of(journal->names[other])) == 0;
}

size_t journal_chain_end(const struct journal *journal, size_t first)
{
    size_t end = first + 1;
    while (end < journal->count && journal_same_chain(journal, first, end)) {
        end++;
    }
    return end;
}

/* takes the names out of `found`, which has them by number: whoever writes at the same time, into a bucket, has files
 * between. */
static void take_chains(struct journal *journal, struct place_names *found)
{
    for (size_t i = 0; i < found->count; i++) {
        for (size_t j = i; found->items[i] != NULL && j < found->count; j++) {
            char *name = found->items[j];
            bool same = name != NULL && strcmp(chain_of(found->items[i]), chain_of(name)) == 0;
            if (same && j > i) {
                journal->names[journal->count++] = name;
                found->items[j] = NULL;
            } else if (same) {
                journal->names[journal->count++] = mem_strdup(name);
            }
        }
    }
}

bool journal_list(struct place *place, struct journal *out)
{
    struct place_names names = {0};
    struct place_names found = {0};
    *out = (struct journal){.place = place};
    place->absent = false;
    bool good = place->ops->list(place, JOURNAL_FOLDER, &names) || place->absent;
    for (size_t i = 0; good && i < names.count; i++) {
        char path[BACKUP_PATH_BYTES_MAX];
        if (journal_is_file_name(names.items[i])) {
            place_name(JOURNAL_FOLDER, names.items[i], path);
            place_names_add(&found, path, false);
        }
    }
    out->names = mem_calloc(found.count + 1, sizeof(*out->names));
    take_chains(out, &found);
    place_names_deinit(&names);
    place_names_deinit(&found);
    return good;
}

void journal_deinit(struct journal *journal)
{
    for (size_t i = 0; i < journal->count; i++) {
        free(journal->names[i]);
    }
    free(journal->names);
    *journal = (struct journal){0};
}

/* ---- walking ---- */

static void note_cut(struct journal_walk *walk)
{
    if (walk->reader.why[0] != '\0' && (walk->why[0] == '\0' || walk->reader.fault > walk->fault)) {
        walk->fault = walk->reader.fault;
        (void)snprintf(walk->why, sizeof(walk->why), "%s: %s", walk->journal->names[walk->at],
                       walk->reader.why);
    }
}

/* The file at walk->at, or the first behind it that has a head. */
static bool open_file(struct journal_walk *walk)
{
    for (; walk->at < walk->end; walk->at++) {
        if (journal_reader_open(&walk->reader, walk->journal->place,
                                walk->journal->names[walk->at])) {
            return true;
        }
        note_cut(walk);
        journal_reader_close(&walk->reader);
    }
    return false;
}

bool journal_walk_open(struct journal_walk *walk, const struct journal *journal, size_t first,
                       size_t end)
{
    *walk = (struct journal_walk){.journal = journal, .at = first, .end = end};
    if (!open_file(walk)) {
        return false;
    }
    walk->why[0] = '\0';
    walk->fault = JOURNAL_FAULT_NONE;
    journal_head_copy(&walk->reader.head, &walk->now);
    return true;
}

static bool is_same_chain(const struct journal_head *one, const struct journal_head *other)
{
    return one->chain == other->chain && journal_hash_count(one) == journal_hash_count(other);
}

static bool joins(const struct journal_head *now, const struct journal_head *next)
{
    bool same = is_same_chain(now, next);
    for (uint32_t i = 0; same && i < now->shard_count; i++) {
        same = now->places[i].after == journal_position(next, i);
    }
    return same;
}

/* Whether the open file begins at or before the walk's position. If so, the walk will skip the difference. */
static bool overlaps(struct journal_walk *walk)
{
    const struct journal_head *next = &walk->reader.head;
    bool good = is_same_chain(&walk->now, next);
    free(walk->repeats);
    walk->repeats = mem_calloc(SHARD_COUNT_MAX, sizeof(*walk->repeats));
    walk->repeat_count = 0;
    for (uint32_t i = 0; good && i < walk->now.shard_count; i++) {
        good = journal_position(next, i) <= walk->now.places[i].after;
        walk->repeats[i] = good ? walk->now.places[i].after - journal_position(next, i) : 0;
        walk->repeat_count += walk->repeats[i];
    }
    return good;
}

/* A point among repeated changes is skipped too, because it refers to an earlier position. */
static bool skip_repeat(struct journal_walk *walk, const struct journal_item *item)
{
    if (walk->repeat_count == 0 || item->kind == JOURNAL_GROUP) {
        return false;
    }
    if (!journal_is_numbered(item->kind)) {
        return item->kind != JOURNAL_CLOCK || item->clock.latest_us / 1000 < walk->now.whole_ms;
    }
    uint64_t *left = &walk->repeats[item->shard];
    uint64_t previous = journal_previous(item);
    uint64_t step = item->number - previous;
    bool is_repeat = *left >= step && previous + *left == journal_position(&walk->now, item->shard);
    if (is_repeat) {
        *left -= step;
        walk->repeat_count -= step;
    }
    return is_repeat;
}

/* False: it was the last, or what comes next cannot be joined. */
static bool next_file(struct journal_walk *walk)
{
    note_cut(walk);
    journal_reader_close(&walk->reader);
    size_t previous = walk->at++;
    if (!open_file(walk)) {
        return false;
    }
    journal_head_grow(&walk->now, walk->reader.head.shard_count);
    char *const *names = walk->journal->names;
    bool may_overlap = walk->repeat_count > 0 || journal_number(names[walk->at]) >=
                                                     journal_number(names[previous]) + TAKEOVER_JUMP;
    if (may_overlap ? !overlaps(walk) : !joins(&walk->now, &walk->reader.head)) {
        if (walk->why[0] == '\0') {
            (void)snprintf(walk->why, sizeof(walk->why),
                           "%s: the file does not begin where the previous file ends",
                           walk->journal->names[walk->at]);
        }
        return false;
    }
    walk->why[0] = '\0'; /* whatever was cut off was written again */
    walk->fault = JOURNAL_FAULT_NONE;
    return true;
}

/* False: a change before it is missing. */
static bool pass_item(struct journal_walk *walk, const struct journal_item *item)
{
    journal_head_grow(&walk->now, item->map != NULL ? item->map->shard_count : item->shard + 1);
    struct watch_place *place = &walk->now.places[item->shard];
    if (item->kind == JOURNAL_WHOLE || item->kind == JOURNAL_POINT) {
        walk->now.whole_ms =
            item->time_ms > walk->now.whole_ms ? item->time_ms : walk->now.whole_ms;
    } else if (item->kind == JOURNAL_GROUP) {
        place->group = item->number;
    } else if (item->kind == JOURNAL_CLOCK) {
        return true;
    } else if (journal_previous(item) == place->after) {
        place->after = item->number;
    } else {
        (void)snprintf(walk->why, sizeof(walk->why),
                       "%s: change %" PRIu64 " of shard %" PRIu32 " is out of sequence after "
                       "change %" PRIu64,
                       walk->journal->names[walk->at], item->number, item->shard, place->after);
        return false;
    }
    return true;
}

bool journal_walk_next(struct journal_walk *walk, struct journal_item *item)
{
    enum journal_step step;
    while ((step = journal_reader_next(&walk->reader, item)) != JOURNAL_ITEM ||
           skip_repeat(walk, item)) {
        if (step != JOURNAL_ITEM && !next_file(walk)) {
            return false;
        }
    }
    return pass_item(walk, item);
}

void journal_walk_close(struct journal_walk *walk)
{
    journal_reader_close(&walk->reader);
    journal_head_deinit(&walk->now);
    free(walk->repeats);
    walk->repeats = NULL;
}

/* ---- with backups ---- */

bool journal_same_cluster(const struct journal_head *head, const struct manifest *manifest)
{
    bool known = head->foundation != 0 && manifest->foundation != 0;
    return journal_hash_count(head) == manifest_hash_count(manifest) &&
           (!known || head->foundation == manifest->foundation);
}

bool journal_continues(const struct journal_head *head, const struct manifest *manifest)
{
    bool good = journal_same_cluster(head, manifest);
    for (uint32_t i = 0; good && i < head->shard_count; i++) {
        good = head->places[i].after <= manifest_change(manifest, i);
    }
    return good;
}

/* Up to when all is there, by the last file that has a head. */
static uint64_t find_end(const struct journal *journal, size_t begin, size_t end)
{
    uint64_t whole_ms = 0;
    for (size_t i = end; i-- > begin && whole_ms == 0;) {
        struct journal_walk walk;
        struct journal_item item;
        if (journal_walk_open(&walk, journal, i, end)) {
            while (journal_walk_next(&walk, &item)) {
            }
            whole_ms = walk.now.whole_ms;
        }
        journal_walk_close(&walk);
    }
    return whole_ms;
}

void journal_spans_find(const struct journal *journal, const struct catalog *catalog,
                        struct journal_spans *out)
{
    *out = (struct journal_spans){.items = mem_calloc(journal->count + 1, sizeof(*out->items))};
    for (size_t i = 0; i < journal->count; i = journal_chain_end(journal, i)) {
        struct journal_span *span = &out->items[out->count];
        struct journal_walk walk;
        *span = (struct journal_span){.begin = i, .end = journal_chain_end(journal, i)};
        if (journal_walk_open(&walk, journal, i, span->end)) {
            journal_head_copy(&walk.now, &span->head);
            span->to_ms = find_end(journal, i, span->end);
            out->count++;
        }
        journal_walk_close(&walk);
        for (size_t j = 0; j < catalog->count && span->first == NULL; j++) {
            const struct catalog_entry *entry = &catalog->entries[j];
            bool usable = entry->error == 0 && manifest_latest_ms(&entry->manifest) <= span->to_ms &&
                          journal_continues(&span->head, &entry->manifest);
            span->first = usable ? entry : NULL;
        }
    }
}

void journal_spans_deinit(struct journal_spans *spans)
{
    for (size_t i = 0; i < spans->count; i++) {
        journal_head_deinit(&spans->items[i].head);
    }
    free(spans->items);
    *spans = (struct journal_spans){0};
}

/* `manifest` may be NULL. */
static size_t find_file(const struct journal *journal, size_t begin, size_t end, uint64_t at_ms,
                        const struct manifest *manifest)
{
    size_t low = begin; /* this one, or one behind it */
    size_t high = end;
    while (high - low > 1) {
        size_t middle = low + (high - low) / 2;
        struct journal_reader reader;
        bool before = journal_reader_open(&reader, journal->place, journal->names[middle]) &&
                      (manifest == NULL || journal_continues(&reader.head, manifest)) &&
                      reader.head.whole_ms <= at_ms;
        journal_reader_close(&reader);
        low = before ? middle : low;
        high = before ? high : middle;
    }
    return low;
}

size_t journal_find_start(const struct journal *journal, size_t begin, size_t end,
                          const struct manifest *manifest)
{
    return find_file(journal, begin, end, manifest_time_ms(manifest), manifest);
}

size_t journal_find_time(const struct journal *journal, size_t begin, size_t end, uint64_t at_ms)
{
    return find_file(journal, begin, end, at_ms, NULL);
}
