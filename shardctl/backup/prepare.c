/* What is done with a place before something is written there: see commands.h. */
#include "shardctl/backup/commands.h"

#include <string.h>

struct place *backup_open_place(struct ctl *ctl, const struct place_address *address, int *code)
{
    char why[BACKUP_WHY_BYTES];
    struct place *place = place_open(address, false, why, sizeof(why));
    *code = place != NULL ? CTL_DONE : ctl_usage(ctl, "%s", why);
    return place;
}

int backup_check_place(struct ctl *ctl, const struct catalog *catalog, const char *keyspace)
{
    const struct catalog_entry *newest = catalog_newest(catalog);
    const char *path = catalog->place->path;
    if (newest == NULL && catalog->stray != NULL) {
        return ctl_usage(ctl,
                         "%s contains '%s', which is not part of a backup; use a new or empty "
                         "directory",
                         path, catalog->stray);
    }
    if (!catalog_check_key(catalog)) {
        return ctl_usage(ctl, "%s: %s", path, catalog->place->why);
    }
    /* Otherwise a prune could keep one keyspace's backup in place of the whole cluster's. */
    const char *saved = newest != NULL ? newest->manifest.keyspace : keyspace;
    if (saved == NULL || keyspace == NULL ? saved != keyspace : strcmp(saved, keyspace) != 0) {
        return ctl_usage(ctl, "%s has backups of %s%s; choose another destination", path,
                         saved != NULL ? "the etcd keyspace " : "all keys",
                         saved != NULL ? saved : "");
    }
    const char *cluster = newest != NULL ? newest->manifest.cluster : NULL;
    if (cluster != NULL && ctl->cluster != NULL && strcmp(cluster, ctl->cluster) != 0) {
        return ctl_usage(ctl,
                         "%s has backups of cluster %s, but this is cluster %s; choose another "
                         "destination",
                         path, cluster, ctl->cluster);
    }
    return CTL_DONE;
}

static int backup_clear(struct ctl *ctl, struct catalog *catalog)
{
    struct place *place = catalog->place;
    /* What looks unfinished may be the parent of another backup. */
    if (!catalog_is_linked(catalog) || catalog_unreadable(catalog) != NULL) {
        return CTL_DONE;
    }
    for (size_t i = 0; i < catalog->count; i++) {
        const struct catalog_entry *entry = &catalog->entries[i];
        if (!catalog_is_abandoned(catalog, entry, clock_wall_ns(ctl->clock) / NS_PER_MS)) {
            continue;
        }
        if (!backup_remove(place, entry->folder)) {
            return ctl_usage(ctl, "cannot remove the files of an interrupted backup in %s: %s",
                             place->path, place->why);
        }
    }
    catalog_deinit(catalog);
    return catalog_read(place, catalog)
               ? CTL_DONE
               : ctl_usage(ctl, "cannot read %s: %s", place->path, place->why);
}

int backup_prepare(struct ctl *ctl, struct place *place, const char *keyspace, struct catalog *out)
{
    if (!place->ops->claim(place)) {
        return ctl_usage(ctl, "%s", place->why);
    }
    if (!catalog_read(place, out)) {
        return ctl_usage(ctl, "cannot read %s: %s", place->path, place->why);
    }
    int code = backup_check_place(ctl, out, keyspace);
    return code == CTL_DONE ? backup_clear(ctl, out) : code;
}
