/* shardctl backup ls: the backups of a place. Thread: main. */
#include "shardctl/backup/commands.h"

#include "backup/restore/past.h"
#include "shardctl/backup/summary.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

static json_t *json_of(const struct catalog *catalog, const struct catalog_entry *entry)
{
    const struct manifest *manifest = &entry->manifest;
    const struct catalog_entry *parent = catalog_parent(catalog, entry);
    char id[17];
    char parent_id[17];
    (void)snprintf(id, sizeof(id), "%016" PRIx64, manifest->id);
    (void)snprintf(parent_id, sizeof(parent_id), "%016" PRIx64, manifest->parent);
    if (entry->error != 0) {
        return json_pack("{s:s, s:b, s:s}", "backup", entry->name, "complete", 0, "why",
                         entry->why);
    }
    json_t *json =
        json_pack("{s:s, s:b, s:s, s:s?, s:s?, s:s?, s:I, s:I, s:I, s:I, s:I, s:I, s:b}", "backup",
                  entry->name, "complete", 1, "id", id, "parent",
                  parent != NULL ? parent->name : (const char *)NULL, "parent_id",
                  manifest->parent != 0 ? parent_id : (const char *)NULL, "cluster",
                  manifest->cluster, "begun_unix_ms", (json_int_t)manifest->begun_ms,
                  "ended_unix_ms", (json_int_t)manifest->ended_ms, "shards",
                  (json_int_t)manifest->shard_count, "rows", (json_int_t)manifest->total.rows,
                  "bytes", (json_int_t)manifest->total.bytes, "stored_bytes",
                  (json_int_t)manifest_file_bytes(manifest), "consistent", manifest->consistent);
    (void)json_object_set_new(json, "directory", json_string(entry->folder));
    return backup_add_json(json, manifest);
}

static void print_entry(const struct catalog *catalog, const struct catalog_entry *entry)
{
    const struct manifest *manifest = &entry->manifest;
    const struct catalog_entry *parent = catalog_parent(catalog, entry);
    char moment[PAST_TIME_BYTES];
    char bytes[32];
    char stored[32];
    if (entry->error != 0) {
        printf("%-25s  %s\n", entry->name[0] != '\0' ? entry->name : "(the first)",
               entry->error == ERR_NOT_FOUND ? "incomplete, or its manifest is missing"
                                             : entry->why);
        return;
    }
    (void)past_time_text(manifest_time_ms(manifest), moment);
    printf("%-25s  %-27s  %12" PRIu64 "  %10s  %10s  %s%s%s%s\n", entry->name, moment,
           manifest->total.rows, ctl_size_text(manifest->total.bytes, bytes),
           ctl_size_text(manifest_file_bytes(manifest), stored),
           manifest->parent == 0 ? "full"
           : parent != NULL      ? "incremental since "
                                 : "incremental; its parent backup is missing",
           parent != NULL ? parent->name : "", manifest->consistent ? "" : " (per-shard snapshots)",
           manifest->policy.data.size > 0 ? "" : " (without users)");
}

bool backup_journal_spans(const struct catalog *catalog, struct buf *text, json_t **json)
{
    struct journal journal;
    struct journal_spans spans;
    char from[PAST_TIME_BYTES];
    char to[PAST_TIME_BYTES];
    bool good = journal_list(catalog->place, &journal);
    journal_spans_find(&journal, catalog, &spans);
    *json = json_array();
    for (size_t i = 0; i < spans.count; i++) {
        const struct journal_span *span = &spans.items[i];
        if (span->first == NULL) {
            continue; /* its backup did not get to its end */
        }
        uint64_t from_ms = manifest_latest_ms(&span->first->manifest);
        (void)json_array_append_new(*json,
                                    json_pack("{s:I, s:I}", "from_unix_ms", (json_int_t)from_ms,
                                              "to_unix_ms", (json_int_t)span->to_ms));
        buf_printf(text, "%s from %s to %s", text->size > 0 ? ", and" : "",
                   past_time_text(from_ms, from), past_time_text(span->to_ms, to));
    }
    buf_append(text, "", 1);
    journal_spans_deinit(&spans);
    journal_deinit(&journal);
    return good;
}

int backup_list(struct ctl *ctl, const struct place_address *address)
{
    struct catalog catalog = {0};
    int code;
    struct place *place = backup_open_place(ctl, address, &code);
    if (place != NULL && !catalog_read(place, &catalog)) {
        code = ctl_fail(ctl, CTL_NOT_DONE, "cannot read %s: %s", address->path, place->why);
    }
    struct buf spans = {0};
    json_t *journal = NULL;
    if (code == CTL_DONE && !backup_journal_spans(&catalog, &spans, &journal)) {
        code = ctl_fail(ctl, CTL_NOT_DONE, "cannot read the journal in %s: %s", address->path,
                        place->why);
    }
    if (code == CTL_DONE && ctl->json) {
        json_t *list = json_array();
        for (size_t i = 0; i < catalog.count; i++) {
            (void)json_array_append_new(list, json_of(&catalog, &catalog.entries[i]));
        }
        ctl_print_json(json_pack("{s:s, s:s, s:o, s:O}", "outcome", "done", "folder", address->path,
                                 "backups", list, "journal", journal));
    } else if (code == CTL_DONE && catalog.count > 0) {
        printf("%-25s  %-27s  %12s  %10s  %10s  %s\n", "BACKUP", "TIME", "ROWS", "SIZE", "WRITTEN",
               "CONTENTS");
        for (size_t i = 0; i < catalog.count; i++) {
            print_entry(&catalog, &catalog.entries[i]);
        }
        if (spans.size > 1) {
            printf("point-in-time recovery (restore --until)%s\n", (const char *)spans.data);
        }
    } else if (code == CTL_DONE) {
        printf("%s has no backup\n", address->path);
    }
    json_decref(journal);
    buf_deinit(&spans);
    catalog_deinit(&catalog);
    place_close(place);
    return code;
}
