/* See catalog.h. */
#include "backup/files/catalog.h"

#include "base/clock.h"
#include "backup/files/journal_file.h"
#include "backup/files/shard_file.h"
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

enum { ID_TEXT_BYTES = 17, TIME_TEXT_BYTES = 16 };

/* ---- names ---- */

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

static void add_entry(struct catalog *catalog, const char *folder)
{
    catalog->entries =
        mem_realloc(catalog->entries, (catalog->count + 1) * sizeof(*catalog->entries));
    struct catalog_entry *entry = &catalog->entries[catalog->count++];
    *entry = (struct catalog_entry){0};
    (void)snprintf(entry->folder, sizeof(entry->folder), "%s", folder);
    entry->error =
        manifest_read(catalog->place, folder, &entry->manifest, entry->why, sizeof(entry->why));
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
        } else if (out->stray == NULL) {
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
    return true;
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
        for (size_t i = 0; i < catalog->count; i++) { /* it may be the newest */
            const struct catalog_entry *entry = &catalog->entries[i];
            if (entry->error != 0 && entry->error != ERR_NOT_FOUND) {
                (void)snprintf(why, why_size, "%s%s%s", entry->folder,
                               entry->folder[0] != '\0' ? "/" : "", entry->why);
                return NULL;
            }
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
                (void)snprintf(why, why_size, "'%s' begins both %s and %s: name one of them", name,
                               found->name, entry->name);
                return NULL;
            }
            found = entry;
        }
    }
    if (found == NULL) {
        (void)snprintf(why, why_size,
                       "there is no backup '%s': shardctl backup ls %s shows their names", name,
                       catalog->place->path);
    }
    return found;
}

const struct catalog_entry *catalog_parent(const struct catalog *catalog,
                                           const struct catalog_entry *entry)
{
    const struct catalog_entry *parent =
        entry->manifest.parent != 0 ? by_id(catalog, entry->manifest.parent) : NULL;
    return parent != NULL && parent->manifest.shard_count == entry->manifest.shard_count ? parent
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
                           parent == NULL ? "backup %s stands on the one with the id %016" PRIx64
                                            ", which is missing"
                                          : "backup %s (%016" PRIx64
                                            ") stands on more backups than it can",
                           entry->name, entry->manifest.parent);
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

/* ---- removing ---- */

bool backup_remove(struct place *place, const char *folder)
{
    struct place_names names = {0};
    char path[BACKUP_PATH_BYTES_MAX];
    place_name(folder, BACKUP_MANIFEST_NAME, path);
    /* First: from now on it is no backup, whatever of it is left. */
    bool good = place->ops->remove(place, path) && place->ops->list(place, folder, &names);
    for (size_t i = 0; good && i < names.count; i++) {
        if (backup_is_file_name(names.items[i])) {
            place_name(folder, names.items[i], path);
            good = place->ops->remove(place, path);
        }
    }
    place_names_deinit(&names);
    return good && (folder[0] == '\0' || place->ops->remove(place, folder));
}
