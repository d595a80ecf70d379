/* shardctl backup prune: removes old backups, and none that a newer one stands on. Thread: main. */
#include "shardctl/backup/commands.h"

#include "backup/files/journal.h"

#include <inttypes.h>
#include <stdlib.h>

/* Marks the newest ones, and whatever they stand on. */
static uint64_t choose(const struct catalog *catalog, uint64_t keep_count, bool *kept)
{
    uint64_t count = 0;
    for (size_t i = catalog->count; i-- > 0 && count < keep_count;) {
        const struct catalog_entry *entry = &catalog->entries[i];
        count += entry->error == 0;
        while (entry != NULL && !kept[entry - catalog->entries]) {
            kept[entry - catalog->entries] = true;
            entry = catalog_parent(catalog, entry);
        }
    }
    return count;
}

static int remove_others(struct ctl *ctl, const struct catalog *catalog, const bool *kept,
                         uint64_t *removed, uint64_t *freed_bytes)
{
    struct place *place = catalog->place;
    for (size_t i = catalog->count; i-- > 0;) { /* none loses first what it stands on */
        const struct catalog_entry *entry = &catalog->entries[i];
        if (kept[i]) {
            continue;
        }
        if (!backup_remove(place, entry->folder)) {
            return ctl_fail(ctl, CTL_NOT_DONE, "cannot remove backup %s of %s: %s", entry->name,
                            place->path, place->why);
        }
        *removed += 1;
        *freed_bytes += manifest_file_bytes(&entry->manifest);
    }
    return CTL_DONE;
}

static bool remove_file(struct place *place, const char *name, uint64_t *freed_bytes)
{
    struct place_source *source = place->ops->read_open(place, name);
    if (source != NULL) {
        *freed_bytes += source->size;
        place->ops->read_close(source);
    }
    return place->ops->remove(place, name);
}

/* Of each chain what no backup that is left goes on with. The newest one may still wait for its first backup. */
static int prune_journal(struct ctl *ctl, const struct catalog *catalog, uint64_t *freed_bytes)
{
    struct journal journal;
    struct journal_spans spans;
    bool good = journal_list(catalog->place, &journal);
    journal_spans_find(&journal, catalog, &spans);
    for (size_t i = 0; good && i < spans.count; i++) {
        const struct journal_span *span = &spans.items[i];
        bool last = i + 1 == spans.count;
        size_t kept = span->first != NULL ? journal_find_start(&journal, span->begin, span->end,
                                                               &span->first->manifest)
                      : last              ? span->begin
                                          : span->end;
        for (size_t j = span->begin; good && j < kept; j++) {
            good = remove_file(catalog->place, journal.names[j], freed_bytes);
        }
    }
    journal_spans_deinit(&spans);
    journal_deinit(&journal);
    return good ? CTL_DONE
                : ctl_fail(ctl, CTL_NOT_DONE, "cannot prune the journal of %s: %s",
                           catalog->place->path, catalog->place->why);
}

static int check_all(struct ctl *ctl, const struct catalog *catalog)
{
    for (size_t i = 0; i < catalog->count; i++) {
        const struct catalog_entry *entry = &catalog->entries[i];
        if (entry->error != 0) {
            return ctl_fail(ctl, CTL_NOT_DONE,
                            "%s/%s: %s. Nothing was removed: what it stands on cannot be told",
                            catalog->place->path, entry->folder, entry->why);
        }
    }
    return catalog_is_linked(catalog)
               ? CTL_DONE
               : ctl_fail(
                     ctl, CTL_NOT_DONE,
                     "%s lacks a backup that others stand on, and nothing was removed: shardctl "
                     "backup verify names it",
                     catalog->place->path);
}

int backup_prune(struct ctl *ctl, const struct place_address *address, uint64_t keep_count)
{
    struct catalog catalog = {0};
    uint64_t removed = 0;
    uint64_t freed_bytes = 0;
    int code;
    struct place *place = backup_open_place(ctl, address, &code);
    if (place != NULL && !place->ops->claim(place)) {
        code = ctl_usage(ctl, "%s", place->why);
    }
    if (code == CTL_DONE && !catalog_read(place, &catalog)) {
        code = ctl_fail(ctl, CTL_NOT_DONE, "cannot read %s: %s", address->path, place->why);
    }
    code = code == CTL_DONE ? backup_clear(ctl, &catalog) : code;
    code = code == CTL_DONE ? check_all(ctl, &catalog) : code;
    if (code == CTL_DONE) {
        bool *kept = mem_calloc(catalog.count + 1, sizeof(*kept));
        uint64_t chosen = choose(&catalog, keep_count, kept);
        code = remove_others(ctl, &catalog, kept, &removed, &freed_bytes);
        free(kept);
        uint64_t left = catalog.count - removed;
        catalog_deinit(&catalog);
        if (code == CTL_DONE) {
            code = catalog_read(place, &catalog) ? prune_journal(ctl, &catalog, &freed_bytes)
                                                 : ctl_fail(ctl, CTL_NOT_DONE, "cannot read %s: %s",
                                                            address->path, place->why);
        }
        char size[32];
        if (code == CTL_DONE && ctl->json) {
            ctl_print_json(json_pack("{s:s, s:s, s:I, s:I, s:I}", "outcome", "done", "folder",
                                     address->path, "removed", (json_int_t)removed, "left",
                                     (json_int_t)left, "freed_bytes", (json_int_t)freed_bytes));
        } else if (code == CTL_DONE) {
            printf("%" PRIu64 " backups removed, %s; %" PRIu64 " are left", removed,
                   ctl_size_text(freed_bytes, size), left);
            if (left > chosen) {
                printf(", %" PRIu64 " of them because newer ones stand on them", left - chosen);
            }
            printf("\n");
        }
    }
    catalog_deinit(&catalog);
    place_close(place);
    return code;
}
