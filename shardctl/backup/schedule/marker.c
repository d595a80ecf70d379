/* See marker.h. */
#include "shardctl/backup/schedule/marker.h"

#include "backup/storage/fence.h"
#include "base/rng.h"
#include "cluster/control/json_call.h"
#include "shardctl/backup/schedule/lease.h"

#include <inttypes.h>
#include <string.h>

#define PREFIX "schedule-"

static bool starts_with(const char *text, const char *prefix)
{
    return strncmp(text, prefix, strlen(prefix)) == 0;
}

static void require(const struct place *place, bool succeeded)
{
    if (!succeeded) {
        lease_fail("cannot use %s: %s%s", place->path, place->why,
                   strstr(place->why, "Read-only") != NULL
                       ? "; under systemd, add it to ReadWritePaths of shardkv-node.service"
                       : "");
    }
}

/* The instance ID changes when the controllers are recovered, so a marker takes precedence. */
static void check_owner(struct ctl *ctl, struct place *place, const struct place_names *names,
                        const char *own_prefix)
{
    struct catalog catalog = {0};
    struct config *config = NULL;
    require(place, catalog_read(place, &catalog));
    if (backup_check_place(ctl, &catalog, NULL) != CTL_DONE ||
        ctl_query(ctl, UINT64_MAX, &config) != CTL_DONE) {
        lease_fail("%s", ctl_last_failure());
    }
    const struct catalog_entry *newest = catalog_newest(&catalog);
    bool is_own = newest == NULL || newest->manifest.foundation == config->foundation;
    for (size_t i = 0; i < names->count; i++) {
        if (starts_with(names->items[i], PREFIX)) {
            is_own = starts_with(names->items[i], own_prefix);
        }
    }
    if (!is_own) {
        lease_fail("%s belongs to another cluster; choose a new destination", place->path);
    }
    config_free(config);
    catalog_deinit(&catalog);
}

/* Later runners ignore the journal's lock, which a frozen predecessor may hold. */
static void check_no_follower(struct place *place, const struct place_address *address)
{
    struct buf path = {0};
    buf_printf(&path, "%s/" JOURNAL_FOLDER, address->path);
    buf_append(&path, "", 1);
    const struct place_address folder = {.path = (const char *)path.data,
                                         .endpoint = address->endpoint};
    struct place *journal = place_open(&folder, true, place->why, sizeof(place->why));
    require(place, journal != NULL);
    require(journal, journal->ops->claim(journal));
    place_close(journal);
    buf_deinit(&path);
}

void marker_create(struct ctl *ctl, const struct place_address *address, const json_t *grant,
                   char out[BACKUP_PATH_BYTES_MAX])
{
    struct place_names names = {0};
    char why[BACKUP_WHY_BYTES];
    char prefix[BACKUP_NAME_BYTES_MAX];
    struct place *place = place_open(address, true, why, sizeof(why));
    if (place == NULL) {
        lease_fail("%s", why);
    }
    (void)snprintf(prefix, sizeof(prefix), PREFIX "%016" PRIx64, json_uint(grant, "cluster_uid"));
    (void)snprintf(out, BACKUP_PATH_BYTES_MAX, JOURNAL_FOLDER "/%s-%08" PRIx32 "-%08" PRIx32,
                   prefix, (uint32_t)json_uint(grant, "epoch"), (uint32_t)rng_seed_from_system());
    require(place, place->ops->claim(place));
    require(place, place->ops->list(place, JOURNAL_FOLDER, &names) || place->absent);
    check_owner(ctl, place, &names, prefix);
    check_no_follower(place, address);
    require(place, fence_acquire(place));
    require(place,
            place->ops->seal(place, out, bytes_of_string("Scheduled backups need this file.\n")));
    for (size_t i = 0; i < names.count; i++) {
        char path[BACKUP_PATH_BYTES_MAX];
        place_name(JOURNAL_FOLDER, names.items[i], path);
        /* A runner that was paused may see the marker of its successor or clone. */
        bool is_earlier = starts_with(names.items[i], prefix) &&
                          strncmp(path, out, (size_t)(strrchr(out, '-') - out)) < 0;
        require(place, !is_earlier || place->ops->remove(place, path));
    }
    place_names_deinit(&names);
    place_close(place);
}

void marker_take_over(const struct place_address *address, const char *marker)
{
    struct place *place = marker_open_place(address, marker);
    require(place, fence_acquire(place));
    place_close(place);
}

struct place *marker_open_place(const struct place_address *address, const char *marker)
{
    char why[BACKUP_WHY_BYTES];
    struct place *place = place_open(address, false, why, sizeof(why));
    struct place_source *source = place != NULL ? place->ops->read_open(place, marker) : NULL;
    if (source != NULL) {
        place->ops->read_close(source);
        return place;
    }
    if (place != NULL ? !place->absent : address->path[0] != '/') {
        lease_fail("cannot read %s: %s", address->path, place != NULL ? place->why : why);
    }
    lease_withdraw_point();
    lease_fail("%s is not shared with this machine, or was emptied (%s: %s); mount it, or repeat "
               "'shardctl backup schedule' to start over",
               address->path, marker, place != NULL ? place->why : why);
}
