/* What is done with a place before something is written there: see commands.h. */
#include "shardctl/backup/commands.h"

#include <string.h>

#define UNFINISHED_KEPT_MS (7 * 24 * 3600 * (uint64_t)1000)

struct place *backup_open_place(struct ctl *ctl, const struct place_address *address, int *code)
{
    char why[BACKUP_WHY_BYTES];
    struct place *place = place_open(address, false, why, sizeof(why));
    *code = place != NULL ? CTL_DONE : ctl_usage(ctl, "%s", why);
    return place;
}

int backup_check_place(struct ctl *ctl, const struct catalog *catalog)
{
    const struct catalog_entry *newest = catalog_newest(catalog);
    const char *path = catalog->place->path;
    if (newest == NULL && catalog->stray != NULL) {
        return ctl_usage(ctl, "%s has '%s' in it: a backup wants a folder of its own, new or empty",
                         path, catalog->stray);
    }
    const char *cluster = newest != NULL ? newest->manifest.cluster : NULL;
    if (cluster != NULL && ctl->cluster != NULL && strcmp(cluster, ctl->cluster) != 0) {
        return ctl_usage(ctl, "%s has backups of cluster %s, and this is %s: name another place",
                         path, cluster, ctl->cluster);
    }
    return CTL_DONE;
}

/* In a shared place, what began lately may have somebody who writes it. Names begin with the time. */
static bool may_be_under_way(const struct ctl *ctl, const struct catalog_entry *entry)
{
    char limit[BACKUP_NAME_BYTES_MAX];
    uint64_t now_ms = clock_wall_ns(ctl->clock) / NS_PER_MS;
    backup_name(now_ms > UNFINISHED_KEPT_MS ? now_ms - UNFINISHED_KEPT_MS : 0, 0, limit);
    return strcmp(entry->folder, limit) > 0;
}

int backup_clear(struct ctl *ctl, struct catalog *catalog)
{
    struct place *place = catalog->place;
    if (!catalog_is_linked(catalog)) { /* what looks unfinished may be what the others stand on */
        return CTL_DONE;
    }
    for (size_t i = 0; i < catalog->count; i++) {
        const struct catalog_entry *entry = &catalog->entries[i];
        if (entry->error != ERR_NOT_FOUND || (place->shared && may_be_under_way(ctl, entry))) {
            continue;
        }
        if (!backup_remove(place, entry->folder)) {
            return ctl_usage(ctl, "cannot take away what an interrupted backup left in %s: %s",
                             place->path, place->why);
        }
    }
    catalog_deinit(catalog);
    return catalog_read(place, catalog)
               ? CTL_DONE
               : ctl_usage(ctl, "cannot read %s: %s", place->path, place->why);
}

int backup_prepare(struct ctl *ctl, struct place *place, struct catalog *out)
{
    if (!place->ops->claim(place)) {
        return ctl_usage(ctl, "%s", place->why);
    }
    if (!catalog_read(place, out)) {
        return ctl_usage(ctl, "cannot read %s: %s", place->path, place->why);
    }
    int code = backup_check_place(ctl, out);
    return code == CTL_DONE ? backup_clear(ctl, out) : code;
}
