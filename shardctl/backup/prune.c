/* shardctl backup prune: carries out a retention plan (retention.h). Thread: main.
 *
 * It finishes reading before it deletes. It removes nothing if a read or listing fails; a manifest
 * or journal file is corrupt, too new or needs another key; a parent is missing; a file of the
 * newest backup or its ancestors is missing or corrupt; or a backup appears, finishes or disappears
 * meanwhile. In a directory, a lock excludes a concurrent backup. */
#include "shardctl/backup/commands.h"

#include "backup/files/retention.h"
#include "backup/storage/fence.h"
#include <inttypes.h>

static json_t *json_of(const struct place_names *names)
{
    json_t *array = json_array();
    for (size_t i = 0; i < names->count; i++) {
        (void)json_array_append_new(array, json_string(names->items[i]));
    }
    return array;
}

static void report(const struct ctl *ctl, const char *path, const struct retention_plan *plan,
                   bool dry_run)
{
    if (ctl->json) {
        ctl_print_json(json_pack("{s:s, s:s, s:I, s:I, s:I, s:b, s:o, s:I}", "outcome", "done",
                                 "folder", path, "removed", (json_int_t)plan->backups.count, "left",
                                 (json_int_t)plan->retained_count, "freed_bytes",
                                 (json_int_t)plan->freed_bytes, "dry_run", dry_run,
                                 "removed_backups", json_of(&plan->backups),
                                 "removed_journal_files", (json_int_t)plan->journal_file_count));
        return;
    }
    char size[32];
    for (size_t i = 0; dry_run && i < plan->backups.count; i++) {
        printf("would remove backup %s\n", plan->backups.items[i]);
    }
    printf("%s%zu backups %sremoved, and %" PRIu64 " journal files, %s; %" PRIu64 " backups remain",
           dry_run ? "dry run: " : "", plan->backups.count, dry_run ? "would be " : "",
           plan->journal_file_count, ctl_size_text(plan->freed_bytes, size), plan->retained_count);
    if (plan->retained_count > plan->selected_count) {
        printf(", %" PRIu64 " of them because newer or unfinished backups or the journal need them",
               plan->retained_count - plan->selected_count);
    }
    printf("\n");
}

int backup_prune(struct ctl *ctl, const struct place_address *address,
                 const struct retention_policy *policy, bool dry_run)
{
    struct retention_plan plan = {0};
    int code;
    struct place *place = backup_open_place(ctl, address, &code);
    if (place == NULL) {
        return code;
    }
    if (!place->ops->claim(place)) {
        code = ctl_usage(ctl, "%s", place->why);
    } else if (!retention_plan_make(place, policy, &plan)) {
        code = ctl_fail(ctl, CTL_NOT_DONE, "%s: %s. Nothing was removed", address->path, plan.why);
    } else if (plan.files.count > 0 && !fence_advance(place)) {
        code = ctl_fail(ctl, CTL_NOT_DONE, "%s: %s", address->path, place->why);
    }
    for (size_t i = 0; code == CTL_DONE && !dry_run && i < plan.files.count; i++) {
        if (!place->ops->remove(place, plan.files.items[i])) {
            code = ctl_fail(ctl, CTL_NOT_DONE,
                            "cannot remove %s/%s: %s. %zu of %zu files were removed, and the "
                            "retained backups are intact",
                            address->path, plan.files.items[i], place->why, i, plan.files.count);
        }
    }
    if (code == CTL_DONE) {
        report(ctl, address->path, &plan, dry_run);
    }
    retention_plan_deinit(&plan);
    place_close(place);
    return code;
}
