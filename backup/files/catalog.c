/* See catalog.h. */
#include "backup/files/catalog.h"

#include "backup/files/journal.h"
#include "backup/files/shard_file.h"
#include "backup/storage/fence.h"
#include "base/clock.h"
#include "base/rng.h"
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

enum { ID_TEXT_BYTES = 17, TIME_TEXT_BYTES = 16 };
#define UNFINISHED_KEPT_MS (7 * 24 * 3600 * (uint64_t)1000)

enum { LEASED_TAG = 0x5c4ed, LEASED_TAG_BITS = 20 };

/* ---- names ---- */

uint64_t backup_new_id(const struct place *place)
{
    uint64_t id = rng_seed_from_system();
    if (place->fence != NULL) {
        id = (uint64_t)LEASED_TAG << (64 - LEASED_TAG_BITS) | id >> LEASED_TAG_BITS;
    }
    return id | 1; /* 0 stands for none */
}

bool backup_is_scheduled(const char *folder)
{
    const char *id = strchr(folder, '-');
    return id != NULL && strtoul(id + 1, NULL, 16) >> (32 - LEASED_TAG_BITS) == LEASED_TAG;
}

void backup_name(uint64_t begun_ms, uint64_t id, char out[BACKUP_NAME_BYTES_MAX])
{
    char moment[32];
    time_t seconds = (time_t)(begun_ms / 1000);
    struct tm utc;
    (void)strftime(moment, sizeof(moment), "%Y%m%dT%H%M%SZ", gmtime_r(&seconds, &utc));
    (void)snprintf(out, BACKUP_NAME_BYTES_MAX, "%.*s-%08" PRIx32, TIME_TEXT_BYTES, moment,
                   (uint32_t)(id >> 32));
}

/* `form`: '0' stands for a digit, 'x' for one of hexadecimals, the rest for itself. */
static bool has_form(const char *text, const char *form)
{
    size_t i = 0;
    for (; form[i] != '\0' && text[i] != '\0'; i++) {
        const char *allowed = form[i] == '0'   ? "0123456789"
                              : form[i] == 'x' ? "0123456789abcdef"
                                               : NULL;
        if (allowed != NULL ? strchr(allowed, text[i]) == NULL : text[i] != form[i]) {
            return false;
        }
    }
    return form[i] == text[i];
}

bool backup_is_folder_name(const char *name)
{
    return has_form(name, "00000000T000000Z-xxxxxxxx");
}

static bool is_shard_file(const char *name)
{
    unsigned shard = 0;
    char expected[BACKUP_NAME_BYTES_MAX];
    if (sscanf(name, "shard-%5u.rows", &shard) != 1) {
        return false;
    }
    shard_file_name(shard, expected);
    return strcmp(name, expected) == 0;
}

bool backup_is_file_name(const char *name)
{
    return strcmp(name, BACKUP_MANIFEST_NAME) == 0 ||
           strcmp(name, BACKUP_MANIFEST_NAME ".new") == 0 || is_shard_file(name);
}

/* ---- reading ---- */

/* A backup without a manifest gets deleted, so a listing must confirm that there is none. */
static int read_manifest(struct place *place, struct catalog_entry *entry)
{
    struct place_names names = {0};
    const char *problem = NULL;
    int error =
        manifest_read(place, entry->folder, &entry->manifest, entry->why, sizeof(entry->why));
    if (error == ERR_NOT_FOUND && !place->ops->list(place, entry->folder, &names)) {
        problem = place->absent ? NULL : place->why;
    } else if (place_names_contain(&names, BACKUP_MANIFEST_NAME)) { /* perhaps written just now */
        error =
            manifest_read(place, entry->folder, &entry->manifest, entry->why, sizeof(entry->why));
        problem = error == ERR_NOT_FOUND ? "the file is listed, but cannot be opened" : NULL;
    }
    entry->file_count = names.count;
    place_names_deinit(&names);
    entry->fault = place->fault;
    if (problem != NULL) {
        (void)snprintf(entry->why, sizeof(entry->why), BACKUP_MANIFEST_NAME ": %.480s", problem);
        return ERR_IO;
    }
    return error;
}

/* Tries the key on the first backup or journal file in `folder` that has content. */
static bool probe_key(struct place *place, const char *folder)
{
    struct place_names names = {0};
    bool good = place->ops->list(place, folder, &names) || place->absent;
    bool found = false;
    for (size_t i = 0; good && !found && i < names.count; i++) {
        char path[BACKUP_PATH_BYTES_MAX];
        if (!backup_is_file_name(names.items[i]) && !journal_is_file_name(names.items[i])) {
            continue;
        }
        place_name(folder, names.items[i], path);
        struct place_source *source = place->ops->read_open(place, path);
        if (source != NULL) {
            found = source->size > 0;
            place->ops->read_close(source);
        } else if (place->fault == PLACE_FAULT_KEY ||
                   (place->fault == PLACE_FAULT_OTHER && !place->absent)) {
            char why[BACKUP_WHY_BYTES];
            memcpy(why, place->why, sizeof(why));
            good = place_fail(place, "%s: %s", path, why);
        }
    }
    place_names_deinit(&names);
    return good;
}

bool catalog_check_key(const struct catalog *catalog)
{
    bool proven = catalog_newest(catalog) != NULL;
    for (size_t i = 0; i < catalog->count; i++) {
        const struct catalog_entry *entry = &catalog->entries[i];
        if (entry->error == ERR_IO && entry->fault == PLACE_FAULT_KEY) {
            return place_fail(catalog->place, "%s%s%s", entry->folder,
                              entry->folder[0] != '\0' ? "/" : "", entry->why);
        }
        if (!proven && !probe_key(catalog->place, entry->folder)) {
            return false;
        }
    }
    return proven || probe_key(catalog->place, JOURNAL_FOLDER);
}

static void add_entry(struct catalog *catalog, const char *folder)
{
    catalog->entries =
        mem_realloc(catalog->entries, (catalog->count + 1) * sizeof(*catalog->entries));
    struct catalog_entry *entry = &catalog->entries[catalog->count++];
    *entry = (struct catalog_entry){0};
    (void)snprintf(entry->folder, sizeof(entry->folder), "%s", folder);
    entry->error = read_manifest(catalog->place, entry);
    if (entry->error == 0) {
        backup_name(entry->manifest.begun_ms, entry->manifest.id, entry->name);
    } else {
        (void)snprintf(entry->name, sizeof(entry->name), "%s", folder);
    }
}

static int by_end(const void *a, const void *b)
{
    const struct catalog_entry *one = a;
    const struct catalog_entry *other = b;
    return one->manifest.ended_ms != other->manifest.ended_ms
               ? (one->manifest.ended_ms < other->manifest.ended_ms ? -1 : 1)
               : strcmp(one->folder, other->folder);
}

bool catalog_read(struct place *place, struct catalog *out)
{
    struct place_names names = {0};
    bool first = false; /* the place itself has a backup, or what is left of one */
    *out = (struct catalog){.place = place};
    if (!place->ops->list(place, "", &names)) {
        place_names_deinit(&names);
        return false;
    }
    for (size_t i = 0; i < names.count; i++) {
        char *name = names.items[i];
        size_t size = strlen(name);
        bool folder = size > 0 && name[size - 1] == '/';
        name[folder ? size - 1 : size] = '\0';
        if (folder && backup_is_folder_name(name)) {
            add_entry(out, name);
        } else if (folder && strcmp(name, JOURNAL_FOLDER) == 0) {
            continue; /* journal.h */
        } else if (!folder && backup_is_file_name(name)) {
            first = true;
        } else if (out->stray == NULL || backup_is_folder_name(name)) {
            free(out->stray);
            out->stray = mem_strdup(name);
        }
    }
    if (first) {
        add_entry(out, "");
    }
    place_names_deinit(&names);
    if (out->count > 1) {
        qsort(out->entries, out->count, sizeof(*out->entries), by_end);
    }
    return catalog_newest(out) != NULL || catalog_check_key(out);
}

void catalog_deinit(struct catalog *catalog)
{
    for (size_t i = 0; i < catalog->count; i++) {
        manifest_deinit(&catalog->entries[i].manifest);
    }
    free(catalog->entries);
    free(catalog->stray);
    *catalog = (struct catalog){0};
}

/* ---- finding ---- */

const struct catalog_entry *catalog_newest(const struct catalog *catalog)
{
    const struct catalog_entry *last =
        catalog->count > 0 ? &catalog->entries[catalog->count - 1] : NULL;
    return last != NULL && last->error == 0 ? last : NULL;
}

static const struct catalog_entry *by_id(const struct catalog *catalog, uint64_t id)
{
    for (size_t i = 0; i < catalog->count; i++) {
        if (catalog->entries[i].error == 0 && catalog->entries[i].manifest.id == id) {
            return &catalog->entries[i];
        }
    }
    return NULL;
}

static bool is_named(const struct catalog_entry *entry, const char *name)
{
    char id[ID_TEXT_BYTES];
    (void)snprintf(id, sizeof(id), "%016" PRIx64, entry->manifest.id);
    return strncmp(entry->name, name, strlen(name)) == 0 || strcmp(id, name) == 0;
}

const struct catalog_entry *catalog_find(const struct catalog *catalog, const char *name, char *why,
                                         size_t why_size)
{
    const struct catalog_entry *found = NULL;
    if (name[0] == '\0') {
        const struct catalog_entry *entry = catalog_unreadable(catalog);
        if (entry != NULL) { /* it may be the newest */
            (void)snprintf(why, why_size, "%s%s%s", entry->folder,
                           entry->folder[0] != '\0' ? "/" : "", entry->why);
            return NULL;
        }
        found = catalog_newest(catalog);
        if (found == NULL) {
            (void)snprintf(why, why_size, "%s", BACKUP_NO_MANIFEST);
        }
        return found;
    }
    for (size_t i = 0; i < catalog->count; i++) {
        const struct catalog_entry *entry = &catalog->entries[i];
        if (entry->error == 0 && is_named(entry, name)) {
            if (found != NULL) {
                (void)snprintf(why, why_size,
                               "'%s' matches both %s and %s; give the full backup name", name,
                               found->name, entry->name);
                return NULL;
            }
            found = entry;
        }
    }
    if (found == NULL) {
        (void)snprintf(why, why_size,
                       "there is no backup '%s'; list the backups with 'shardctl backup ls %s'",
                       name,
                       catalog->place->path);
    }
    return found;
}

const struct catalog_entry *catalog_parent(const struct catalog *catalog,
                                           const struct catalog_entry *entry)
{
    const struct catalog_entry *parent =
        entry->manifest.parent != 0 ? by_id(catalog, entry->manifest.parent) : NULL;
    return parent != NULL &&
                   manifest_hash_count(&parent->manifest) == manifest_hash_count(&entry->manifest)
               ? parent
               : NULL;
}

size_t catalog_chain(const struct catalog *catalog, const struct catalog_entry *entry,
                     uint32_t shard, const struct catalog_entry *out[BACKUP_CHAIN_MAX], char *why,
                     size_t why_size)
{
    size_t count = 0;
    out[count++] = entry;
    while (entry->manifest.shards[shard].changes) {
        const struct catalog_entry *parent = catalog_parent(catalog, entry);
        if (parent == NULL || count == BACKUP_CHAIN_MAX) {
            (void)snprintf(why, why_size,
                           parent == NULL ? "backup %s depends on the backup with ID "
                                            "%016" PRIx64 ", which is missing"
                                          : "backup %s (%016" PRIx64 ") depends on too many "
                                            "earlier backups",
                           entry->name, entry->manifest.parent);
            return 0;
        }
        if (!manifest_same_shard(&parent->manifest, &entry->manifest, shard)) {
            (void)snprintf(why, why_size,
                           "backup %s has changes of shard %" PRIu32
                           ", whose bounds differ in backup %s",
                           entry->name, shard, parent->name);
            return 0;
        }
        out[count++] = parent;
        entry = parent;
    }
    return count;
}

bool catalog_is_linked(const struct catalog *catalog)
{
    for (size_t i = 0; i < catalog->count; i++) {
        const struct catalog_entry *entry = &catalog->entries[i];
        if (entry->manifest.parent != 0 && catalog_parent(catalog, entry) == NULL) {
            return false;
        }
    }
    return true;
}

const struct catalog_entry *catalog_unreadable(const struct catalog *catalog)
{
    for (size_t i = 0; i < catalog->count; i++) {
        if (catalog->entries[i].error != 0 && catalog->entries[i].error != ERR_NOT_FOUND) {
            return &catalog->entries[i];
        }
    }
    return NULL;
}

/* ---- removing ---- */

/* In a bucket, the one change that a former runner can still make (fence.h) may be the manifest. */
static bool may_be_sealed(const struct catalog *catalog, const struct catalog_entry *entry)
{
    const struct catalog_entry *newest = catalog_newest(catalog);
    return entry->file_count > 0 && catalog->place->ops->sync == NULL &&
           (newest == NULL || entry->file_count >= newest->manifest.shard_count);
}

bool catalog_is_abandoned(const struct catalog *catalog, const struct catalog_entry *entry,
                          uint64_t now_ms)
{
    char limit[BACKUP_NAME_BYTES_MAX]; /* names begin with the time */
    backup_name(now_ms > UNFINISHED_KEPT_MS ? now_ms - UNFINISHED_KEPT_MS : 0, 0, limit);
    /* Only one process holds the fence. Others cannot count on its lock, which may be local to its machine. */
    bool has_no_writer = backup_is_scheduled(entry->folder)
                             ? catalog->place->fence != NULL && !may_be_sealed(catalog, entry)
                             : !catalog->place->shared;
    return entry->error == ERR_NOT_FOUND && (has_no_writer || strcmp(entry->folder, limit) <= 0);
}

bool backup_list_files(struct place *place, const char *folder, struct place_names *out)
{
    struct place_names names = {0};
    char path[BACKUP_PATH_BYTES_MAX];
    bool good = place->ops->list(place, folder, &names);
    /* First: from now on it is no backup, whatever of it is left. */
    place_name(folder, BACKUP_MANIFEST_NAME, path);
    place_names_add(out, path, false);
    for (size_t i = 0; i < names.count; i++) {
        const char *name = names.items[i];
        if (backup_is_file_name(name) && strcmp(name, BACKUP_MANIFEST_NAME) != 0) {
            place_name(folder, name, path);
            place_names_add(out, path, false);
        }
    }
    if (folder[0] != '\0') {
        place_names_add(out, folder, false);
    }
    place_names_deinit(&names);
    return good;
}

bool backup_remove(struct place *place, const char *folder)
{
    struct place_names names = {0};
    bool good = backup_list_files(place, folder, &names) && fence_advance(place);
    for (size_t i = 0; good && i < names.count; i++) {
        good = place->ops->remove(place, names.items[i]);
    }
    place_names_deinit(&names);
    return good;
}
