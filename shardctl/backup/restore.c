/* shardctl restore: the rows of a backup (backup.h) into a cluster, however many groups and shards that has.
 *
 * Up to three times through the backup (pass.h):
 *
 *   compare    only if the cluster has rows: nothing is written when a key has another value there
 *   add        each row whose key is absent; as whole tables, where that can be (fill_writer.h)
 *   compare    all of them: what is said to be restored was read from the cluster; by a scan, if it had none; not once
 *              more, if each came in a table that was read back, and nothing else was written
 *
 * A rollback always compares first, and deletes the extra keys before it adds (rollback.h). Users come before the rows,
 * and quotas after them (restore_policy.h). etcd keyspaces follow the other rows (shardctl/etcd/restore.h).
 *
 * So it needs no memory of what it has done: begun again after an interruption, it finds the rows that are there.
 * Thread: main.
 *
 * Rows are written individually instead of ingested if: the shard is being written or migrated, or
 * has other rows in the range; the group has a watch, a quota, --audit-writes or an unfinished
 * upgrade; the row has a TTL; --rate is below 16 MiB/s; --overwrite finds rows in the backed-up
 * cluster; the keys are ordered on one side only; or either shard count is over 128 times the
 * greatest common divisor of the two.
 *
 * A TTL is equal if the key expires no earlier than it originally would have, and no later than if
 * restored now. A row may be absent at the read-back only if its TTL can have run out, which takes
 * 8 bytes of memory per row that expires within 48 days. Both checks tolerate one second. A Redis
 * gateway deletes pages that arrive before their key, so the read-back writes those again. */
#include "shardctl/ctl.h"

#include "backup/files/folder_check.h"
#include "backup/restore/point.h"
#include "backup/when.h"
#include "client/access/writer.h"
#include "shardctl/backup/commands.h"
#include "shardctl/backup/pass.h"
#include "shardctl/backup/restore_floor.h"
#include "shardctl/backup/restore_ordered.h"
#include "shardctl/backup/restore_policy.h"
#include "shardctl/backup/rollback.h"
#include "shardctl/backup/saved_ca.h"
#include "shardctl/etcd/keyspace.h"
#include "shardctl/etcd/restore.h"
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

struct restore_flags {
    const char *prefix;
    const char *keyspace; /* NULL: not only one etcd keyspace */
    const char *backup; /* "": `until` selects the point */
    const char *until;  /* NULL: the newest point */
    enum policy_mode users;
    bool overwrite;
    bool rollback;
    bool yes;
    bool dry_run;
    bool skip_ordering;
    struct rate rate;
};

struct restorer {
    struct ctl *ctl;
    struct pass pass;
    const struct restore_flags *flags;
    char point[PAST_TIME_BYTES];
    const char *warning; /* about the point */
    uint64_t earliest_ms, latest_ms; /* as in struct restore_point */
    struct config *config;           /* of `pass` */
    const struct shard_map *saved_map; /* NULL: no prefix is to be ordered */
    struct policy_plan policy;
    struct extra_keys extra; /* as last counted */
    uint64_t deleted;
    struct etcd_restore etcd;
    struct intents intents;
    struct expiries expiries;
};

static int run(struct restorer *restorer, enum pass_kind kind, const char *what,
               struct pass_counts *out)
{
    restorer->pass.kind = kind;
    restorer->pass.what = what;
    return pass_run(&restorer->pass, out);
}

/* ---- what came of it ---- */

/* The flag that selects the same point again: --until cannot be combined with --backup. */
static const char *point_flag(const struct restorer *restorer)
{
    return restorer->flags->backup[0] != '\0' ? "--backup" : "--until";
}

static void print_counts(const struct restorer *restorer, const char *outcome,
                         const struct pass_counts *added, const struct pass_counts *compared,
                         const char *message)
{
    double seconds =
        (double)(clock_now_ns(restorer->ctl->clock) - restorer->pass.start_ns) / (double)NS_PER_S;
    json_t *json =
        json_pack("{s:s, s:s, s:I, s:I, s:I, s:I, s:I, s:f}", "outcome", outcome, "folder",
                  restorer->pass.catalog->place->path, "rows", (json_int_t)compared->rows, "put",
                  (json_int_t)added->done, "equal", (json_int_t)compared->done, "absent",
                  (json_int_t)compared->absent, "different",
                  (json_int_t)(compared->other + compared->other_ttl), "seconds", seconds);
    const struct pass *pass = &restorer->pass;
    (void)json_object_update_new(
        json, json_pack("{s:s, s:I, s:s, s:b, s:s}", "point", restorer->point, "point_unix_ms",
                        (json_int_t)pass->point_ms, "backup", pass->backup->name, "journal",
                        pass->past != NULL, "users",
                        policy_action_name(restorer->policy.action, restorer->flags->dry_run)));
    (void)json_object_set_new(json, "keyspaces", etcd_restore_json(&restorer->etcd));
    (void)json_object_set_new(json, "ca", json_string(restorer->policy.ca_outcome));
    (void)json_object_set_new(json, "missing_users", policy_plan_missing_json(&restorer->policy));
    (void)json_object_update_new(
        json, json_pack("{s:I, s:I}", "earliest_unix_ms", (json_int_t)restorer->earliest_ms,
                        "latest_unix_ms", (json_int_t)restorer->latest_ms));
    if (restorer->warning[0] != '\0') {
        (void)json_object_set_new(json, "warning", json_string(restorer->warning));
    }
    if (restorer->flags->rollback) {
        (void)json_object_update_new(json, json_pack("{s:I, s:I}", "extra",
                                                     (json_int_t)restorer->extra.count, "deleted",
                                                     (json_int_t)restorer->deleted));
    }
    if (message != NULL) {
        (void)json_object_set_new(json, "message", json_string(message));
    }
    ctl_print_json(json);
}

static int fail_with_counts(const struct restorer *restorer, const struct pass_counts *added,
                            const struct pass_counts *compared, const char *why)
{
    if (restorer->ctl->json) {
        print_counts(restorer, "not_done", added, compared, why);
    }
    (void)fflush(stdout);
    fprintf(stderr, "error: restore: %s\n", why);
    return CTL_NOT_DONE;
}

static void print_plan(const struct restorer *restorer, const struct pass_counts *compared,
                       FILE *out)
{
    etcd_restore_print(&restorer->etcd, out);
    if (restorer->flags->keyspace != NULL && compared->rows == 0 && restorer->extra.count == 0) {
        return;
    }
    fprintf(out,
            "%" PRIu64 " rows as of %s: the cluster has %" PRIu64 " of them, %" PRIu64 " are "
            "absent, %" PRIu64 " have a different TTL, and %" PRIu64 " keys have a different "
            "value%s%s\n",
            compared->rows, restorer->point, compared->done, compared->absent, compared->other_ttl,
            compared->other, compared->other > 0 ? ", such as " : "", compared->other_key);
    if (restorer->flags->rollback) {
        fprintf(out, "would delete %" PRIu64 " key%s that did not exist then%s%s\n",
                restorer->extra.count, restorer->extra.count == 1 ? "" : "s",
                restorer->extra.count > 0 ? ", such as " : "", restorer->extra.example);
        if (!restorer->pass.same_cluster) {
            fprintf(out, "this is not the cluster that was backed up\n");
        }
    }
    policy_plan_print(&restorer->policy, "would restore", out);
}

static int tell_dry_run(const struct restorer *restorer, const struct pass_counts *compared)
{
    if (restorer->ctl->json) {
        print_counts(restorer, "done", &(struct pass_counts){0}, compared, NULL);
        return CTL_DONE;
    }
    print_plan(restorer, compared, stdout);
    printf("Nothing was written\n");
    return CTL_DONE;
}

static int refuse(struct restorer *restorer, const struct pass_counts *compared)
{
    char why[512];
    bool has_values = compared->other > 0;
    (void)snprintf(why, sizeof(why),
                   "%" PRIu64 " of %" PRIu64 " keys have a different %s in the cluster, such "
                   "as %s. Nothing was written; add --overwrite to replace them",
                   has_values ? compared->other : compared->other_ttl, compared->rows,
                   has_values ? "value" : "TTL",
                   has_values ? compared->other_key : compared->other_ttl_key);
    if (restorer->policy.action == POLICY_RESTORE) {
        restorer->policy.action = POLICY_KEEP;
    }
    return fail_with_counts(restorer, &(struct pass_counts){0}, compared, why);
}

static int tell_restored(const struct restorer *restorer, const struct pass_counts *added,
                         const struct pass_counts *compared)
{
    if (compared->absent > 0 || compared->other > 0) {
        char why[512];
        (void)snprintf(why, sizeof(why),
                       "%" PRIu64 " of %" PRIu64 " rows were written, but now %" PRIu64 " keys "
                       "are absent and %" PRIu64 " have a different value, such as %s; stop the "
                       "clients that write to them and restore again",
                       added->done, compared->rows, compared->absent, compared->other,
                       compared->other > 0 ? compared->other_key : compared->absent_key);
        return fail_with_counts(restorer, added, compared, why);
    }
    if (compared->other_ttl > 0) {
        char why[512];
        (void)snprintf(why, sizeof(why),
                       "%" PRIu64 " keys now have a different TTL, such as %s; stop the clients "
                       "that write to them and restore again with --overwrite",
                       compared->other_ttl, compared->other_ttl_key);
        return fail_with_counts(restorer, added, compared, why);
    }
    if (restorer->extra.count > 0) {
        char why[512];
        (void)snprintf(why, sizeof(why),
                       "%" PRIu64 " keys were created during the rollback, such as %s; stop the "
                       "applications and run it again with %s='%s'",
                       restorer->extra.count, restorer->extra.example, point_flag(restorer),
                       restorer->point);
        return fail_with_counts(restorer, added, compared, why);
    }
    int code = etcd_restore_outcome(&restorer->etcd);
    if (code != CTL_DONE) {
        return code;
    }
    if (restorer->ctl->json) {
        print_counts(restorer, "done", added, compared, NULL);
        return CTL_DONE;
    }
    double seconds =
        (double)(clock_now_ns(restorer->ctl->clock) - restorer->pass.start_ns) / (double)NS_PER_S;
    policy_plan_print(&restorer->policy, "restored", stdout);
    etcd_restore_print(&restorer->etcd, stdout);
    if (restorer->flags->keyspace != NULL && compared->rows == 0 && restorer->deleted == 0) {
        return CTL_DONE;
    }
    if (restorer->flags->rollback) {
        printf("%" PRIu64 " key%s deleted\n", restorer->deleted, restorer->deleted == 1 ? "" : "s");
    }
    printf("%" PRIu64 " row%s written, %" PRIu64 " already present; all %" PRIu64 " were read "
           "back and match the state at %s (%.1f s)\n",
           added->done, added->done == 1 ? "" : "s", compared->rows - added->done, compared->rows,
           restorer->point, seconds);
    return CTL_DONE;
}

/* ---- the passes ---- */

/* Where the cluster had no rows before, one sum over all that it has says enough, if it is right. */
static int read_back(struct restorer *restorer, const struct pass_counts *added,
                     struct pass_counts *out)
{
    bool alone = restorer->pass.was_empty;
    bool same = added->confirmed;
    restorer->pass.what = "rows read back";
    int code = alone && !same ? pass_scan(&restorer->pass, added, &same) : CTL_DONE;
    if (code != CTL_DONE || same) {
        *out = (struct pass_counts){.rows = added->rows, .done = added->rows};
        return code;
    }
    code = run(restorer, PASS_READ_BACK, alone ? "rows read back by key" : "rows read back", out);
    if (out->rewritten > 0) {
        fprintf(stderr,
                "a Redis gateway deleted %" PRIu64 " pages meanwhile; they were read back after "
                "writing them again\n",
                out->rewritten);
    }
    return code;
}

static int refresh_config(struct restorer *restorer)
{
    config_free(restorer->config);
    restorer->config = NULL;
    int code = ctl_query(restorer->ctl, UINT64_MAX, &restorer->config);
    restorer->pass.config = restorer->config;
    return code;
}

/* Deletes come first: the extra keys may have filled a quota or a disk. */
static int write_rows(struct restorer *restorer, struct pass_counts *added)
{
    /* The clients of a keyspace never see the versions of its rows. */
    int code = restorer->flags->keyspace == NULL ? restore_raise_floor(&restorer->pass) : CTL_DONE;
    if (code == CTL_DONE && restorer->flags->rollback) { /* the confirmation may have taken long */
        code = etcd_restore_survey(&restorer->etcd);
    }
    if (code == CTL_DONE && restorer->extra.count > 0) {
        code = rollback_delete(&restorer->pass, &restorer->extra);
        restorer->deleted = restorer->extra.deleted;
    }
    /* After the floor, because a new prefix's versions start above those of the hash shards. */
    if (code == CTL_DONE && restorer->saved_map != NULL) {
        code = refresh_config(restorer);
        code = code == CTL_DONE ? restore_ordered_prefixes(&restorer->pass, restorer->saved_map)
                                : code;
        code = code == CTL_DONE ? refresh_config(restorer) : code;
    }
    enum pass_kind kind = restorer->flags->overwrite ? PASS_OVERWRITE : PASS_ADD;
    return code == CTL_DONE ? run(restorer, kind, "rows written", added) : code;
}

static int apply(struct restorer *restorer)
{
    struct pass_counts compared = {0};
    struct pass_counts added = {0};
    int code = policy_restore_users(&restorer->policy, restorer->ctl);
    code = code == CTL_DONE ? write_rows(restorer, &added) : code;
    code = code == CTL_DONE ? read_back(restorer, &added, &compared) : code;
    if (code == CTL_DONE) {
        etcd_restore_apply(&restorer->etcd);
    }
    if (code == CTL_DONE && restorer->flags->rollback) {
        code = rollback_count(&restorer->pass, &restorer->extra);
    }
    code = code == CTL_DONE ? policy_restore_quotas(&restorer->policy, restorer->ctl) : code;
    code = code == CTL_DONE ? policy_restore_ca(&restorer->policy, restorer->ctl) : code;
    if (code != CTL_DONE) {
        fprintf(stderr,
                "the restore is incomplete: at least %" PRIu64 " rows were written and "
                "%" PRIu64 " deleted. To resume, run it again with %s='%s'\n",
                added.done, restorer->deleted, point_flag(restorer), restorer->point);
        return code;
    }
    return tell_restored(restorer, &added, &compared);
}

static int restore_rows(struct restorer *restorer)
{
    const struct restore_flags *flags = restorer->flags;
    struct pass_counts compared = {0};
    int code = etcd_restore_survey(&restorer->etcd);
    if (code == CTL_DONE && flags->keyspace != NULL) {
        code = etcd_restore_require(&restorer->etcd, flags->keyspace);
    }
    code = code == CTL_DONE ? etcd_restore_check(&restorer->etcd, flags->dry_run) : code;
    code = code == CTL_DONE ? pass_check_empty(&restorer->pass) : code;
    bool found = !restorer->pass.was_empty;
    /* This reads and checks every file of the backup, whatever the prefix. */
    if (code == CTL_DONE && (flags->dry_run || flags->rollback || (found && !flags->overwrite))) {
        code = run(restorer, PASS_COMPARE, "rows compared", &compared);
    }
    if (code == CTL_DONE && flags->rollback) {
        code = rollback_count(&restorer->pass, &restorer->extra);
    }
    if (code != CTL_DONE) {
        return code;
    }
    if (flags->dry_run) {
        return tell_dry_run(restorer, &compared);
    }
    if (!flags->overwrite && compared.other + compared.added_ttl > 0) {
        return refuse(restorer, &compared);
    }
    if (flags->rollback) {
        print_plan(restorer, &compared, stderr);
        code = flags->yes ? CTL_DONE : rollback_confirm(restorer->ctl);
    }
    return code == CTL_DONE ? apply(restorer) : code;
}

static void tell_fault(void *context, const char *file, const char *what)
{
    (void)fprintf(stderr, "%s/%s: %s\n", (const char *)context, file, what);
}

/* Before anything is written: files that are missing, cut, or another backup's. *longest: of the shards' chains. */
static int look_at_files(struct ctl *ctl, const struct catalog *catalog,
                         const struct catalog_entry *backup, uint32_t *longest)
{
    const char *path = catalog->place->path;
    const struct backup_watcher watcher = {.fault = tell_fault, .context = (void *)(uintptr_t)path};
    const struct catalog_entry *chain[BACKUP_CHAIN_MAX];
    char why[BACKUP_WHY_BYTES];
    bool good = true;
    for (uint32_t i = 0; i < backup->manifest.shard_count; i++) {
        size_t count = catalog_chain(catalog, backup, i, chain, why, sizeof(why));
        if (count == 0) {
            return ctl_fail(ctl, CTL_NOT_DONE, "%s: %s. Nothing was written", path, why);
        }
        *longest = count > *longest ? (uint32_t)count : *longest;
        for (size_t j = 0; j < count; j++) {
            good = backup_look_at_shard(catalog->place, chain[j]->folder, &chain[j]->manifest, i,
                                        &watcher) &&
                   good;
        }
    }
    return good ? CTL_DONE
                : ctl_fail(ctl, CTL_NOT_DONE,
                           "the backup is corrupt, and nothing was written; check all its files "
                           "with 'shardctl backup verify %s'",
                           path);
}

static int restore_backup(struct ctl *ctl, const struct catalog *catalog,
                          const struct restore_point *point, const struct restore_flags *flags)
{
    const struct catalog_entry *backup = point->backup;
    struct restorer restorer = {.ctl = ctl,
                                .flags = flags,
                                .warning = point->warning,
                                .saved_map = flags->skip_ordering ? NULL : point_map(point),
                                .earliest_ms = point->earliest_ms,
                                .latest_ms = point->latest_ms};
    restorer.pass = (struct pass){.ctl = ctl,
                                  .catalog = catalog,
                                  .backup = backup,
                                  .past = point->uses_journal ? &point->past : NULL,
                                  .point_ms = point->time_ms,
                                  .start_ns = clock_now_ns(ctl->clock),
                                  .etcd = &restorer.etcd,
                                  .intents = &restorer.intents,
                                  .expiries = &restorer.expiries,
                                  .rate = flags->rate,
                                  .prefix = bytes_of_string(flags->prefix)};
    restorer.etcd = (struct etcd_restore){
        .pass = &restorer.pass, .overwrite = flags->overwrite, .rollback = flags->rollback};
    restorer.intents =
        (struct intents){.past = restorer.pass.past, .catalog = catalog, .backup = backup};
    (void)past_time_text(point->time_ms, restorer.point);
    point_report(point);
    int code = look_at_files(ctl, catalog, backup, &restorer.pass.chain);
    if (code == CTL_DONE) {
        code = ctl_open(ctl, SESSION_OUTSTANDING_MAX, &restorer.pass.client);
    }
    if (code == CTL_DONE) { /* without a group all would only wait */
        client_declare_gateway(restorer.pass.client);
        code = ctl_tell_no_owner(ctl, NULL) ? CTL_UNREACHABLE : refresh_config(&restorer);
    }
    if (code == CTL_DONE) {
        const struct config *config = restorer.config;
        restorer.pass.same_cluster =
            config->foundation != 0 && config->foundation == backup->manifest.foundation &&
            config->map->hash_count == manifest_hash_count(&backup->manifest);
        const struct policy_request request = {.saved = point_policy(point),
                                               .ca = saved_ca_find(catalog, backup),
                                               .mode = flags->users,
                                               .has_prefix = flags->prefix[0] != '\0',
                                               .same_cluster = restorer.pass.same_cluster,
                                               .dry_run = flags->dry_run};
        code = policy_plan_init(&restorer.policy, ctl, &request);
    }
    code = code == CTL_DONE ? restore_rows(&restorer) : code;
    policy_plan_deinit(&restorer.policy);
    etcd_restore_deinit(&restorer.etcd);
    intents_deinit(&restorer.intents);
    expiries_deinit(&restorer.expiries);
    config_free(restorer.config);
    skv_close(restorer.pass.client);
    return code;
}

/* The backup of one keyspace implies --keyspace, so a rollback cannot delete other keys. */
static int restore_selected(struct ctl *ctl, const struct catalog *catalog,
                            const struct restore_point *point, struct restore_flags flags)
{
    char prefix[sizeof(ETCD_ALL_KEYSPACES "}") + ETCD_NAME_BYTES_MAX];
    flags.keyspace = flags.keyspace != NULL ? flags.keyspace : point->backup->manifest.keyspace;
    if (flags.keyspace != NULL) {
        if (keyspace_check_name(ctl, flags.keyspace) != CTL_DONE) {
            return CTL_USAGE;
        }
        (void)snprintf(prefix, sizeof(prefix), ETCD_ALL_KEYSPACES "%s}", flags.keyspace);
        if (flags.users == POLICY_REPLACE || flags.prefix[0] != '\0') {
            return ctl_usage(ctl, "--prefix and --users do not apply to a single etcd keyspace");
        }
        flags.prefix = prefix;
        flags.users = POLICY_SKIP;
    }
    return restore_backup(ctl, catalog, point, &flags);
}

/* What is there without a manifest may be a newer backup, which somebody expects to get. */
static void tell_unfinished(const struct catalog *catalog)
{
    for (size_t i = 0; i < catalog->count; i++) {
        if (catalog->entries[i].error == ERR_NOT_FOUND) {
            fprintf(stderr, "%s/%s has no manifest; skipping this incomplete backup\n",
                    catalog->place->path, catalog->entries[i].folder);
        }
    }
}

/* Whether `text` is a backup's name, or the time with which one begins. That time is rounded down to a second, so it
 * would select a point before the backup. */
static bool names_backup(const struct catalog *catalog, const char *text)
{
    size_t size = strlen(text);
    bool found = backup_is_folder_name(text);
    for (size_t i = 0; i < catalog->count && !found; i++) {
        const char *name = catalog->entries[i].name;
        found = strncmp(name, text, size) == 0 && name[size] == '-';
    }
    return found;
}

static int find_point(struct ctl *ctl, const struct catalog *catalog,
                      const struct restore_flags *flags, struct restore_point *point)
{
    uint64_t at_ms = 0;
    bool found;
    if (flags->backup[0] != '\0') {
        found = point_find_backup(point, catalog, flags->backup);
    } else if (flags->until == NULL || strcmp(flags->until, POINT_LATEST) == 0) {
        found = point_find_latest(point, catalog);
    } else if (names_backup(catalog, flags->until)) {
        found = point_find_backup(point, catalog, flags->until);
    } else if (when_parse(flags->until, clock_wall_ns(ctl->clock) / NS_PER_MS, &at_ms)) {
        found = point_find_at(point, catalog, at_ms);
    } else {
        return ctl_usage(ctl,
                         "invalid --until=%s: give a point in time, such as latest, a backup's "
                         "name, " WHEN_FORMS,
                         flags->until);
    }
    return found ? CTL_DONE
                 : ctl_fail(ctl, CTL_NOT_DONE, "%s: %s. Nothing was written", catalog->place->path,
                            point->why);
}

static int restore_from(struct ctl *ctl, const struct place_address *address,
                        const struct restore_flags *flags)
{
    const char *path = address->path;
    struct catalog catalog = {0};
    struct restore_point point = {0};
    int code;
    struct place *place = backup_open_place(ctl, address, &code);
    if (place != NULL && !catalog_read(place, &catalog)) {
        code = ctl_fail(ctl, CTL_NOT_DONE, "%s: %s", path, place->why);
    }
    code = code == CTL_DONE ? find_point(ctl, &catalog, flags, &point) : code;
    if (code == CTL_DONE) {
        tell_unfinished(&catalog);
        code = restore_selected(ctl, &catalog, &point, *flags);
    }
    point_deinit(&point);
    catalog_deinit(&catalog);
    place_close(place);
    return code;
}

static bool parse_users(const char *text, enum policy_mode *out)
{
    *out = strcmp(text, "replace") == 0 ? POLICY_REPLACE
           : strcmp(text, "skip") == 0  ? POLICY_SKIP
                                        : POLICY_AUTO;
    return *out != POLICY_AUTO || strcmp(text, "auto") == 0;
}

static const char examples[] = "shardctl restore /backups/prod\n"
                               "shardctl restore /backups/prod --until='5m ago' --rollback\n"
                               "shardctl restore /backups/prod --prefix=orders/ --overwrite\n"
                               "shardctl restore /backups/prod --backup=latest --dry-run";

static const char details[] =
    "By default, restores the newest backup and the changes that 'backup --follow' has\n"
    "recorded since. The target cluster may have different groups and a different number\n"
    "of shards. If any key has a different value there, the command writes nothing unless\n"
    "you add --overwrite or --rollback.\n\n"
    "Exit code 0 means that all rows were read back and match. To resume after an\n"
    "interruption, run the command again and pass the printed restore point to --until.\n\n"
    "A restore is fastest while the cluster has no writers, watches or quotas.";

int ctl_restore(struct ctl *ctl, int argc, char **argv)
{
    const char *users = "auto";
    const char *rate = NULL;
    const char *endpoint = NULL;
    const char *key_file = NULL;
    struct restore_flags flags = {.prefix = "", .backup = ""};
    const struct flag rows[] = {
        {"prefix", FLAG_STRING, &flags.prefix, 0, 0, false, NULL, "TEXT",
         "Restore only the keys with this prefix."},
        {"keyspace", FLAG_STRING, &flags.keyspace, 0, 0, false, NULL, "NAME",
         "Restore only this etcd keyspace, without its users."},
        {"backup", FLAG_STRING, &flags.backup, 0, 0, false, NULL, "NAME",
         "Restore this backup without the journal. Give its name, a prefix of its name, its "
         "time, or latest."},
        {"until", FLAG_STRING, &flags.until, 0, 0, false, NULL, "TIME",
         "The point to restore: latest (the default), a backup's name, " WHEN_FORMS "."},
        {"endpoint", FLAG_STRING, &endpoint, 0, 0, false, NULL, "URL",
         "URL of the S3 server, when DIR is s3://bucket/prefix."},
        {"key-file", FLAG_STRING, &key_file, 0, 0, false, "SHARDKV_BACKUP_KEY_FILE", "FILE",
         "File with the key of an encrypted backup."},
        {"overwrite", FLAG_BOOL, &flags.overwrite, 0, 0, false, NULL, NULL,
         "Replace the rows whose value or TTL differs from the backup."},
        {"rollback", FLAG_BOOL, &flags.rollback, 0, 0, false, NULL, NULL,
         "Overwrite, and delete the keys that did not exist then. Shows a dry run and asks first."},
        {"yes", FLAG_BOOL, &flags.yes, 0, 0, false, NULL, NULL, "Confirm a rollback in advance."},
        {"users", FLAG_STRING, &users, 0, 0, false, NULL, "MODE",
         "Users, roles and quotas: auto (restore them into a new cluster), replace or skip."},
        {"skip-ordering", FLAG_BOOL, &flags.skip_ordering, 0, 0, false, NULL, NULL,
         "Do not add the backup's ordered prefixes. All rows are still restored."},
        {"dry-run", FLAG_BOOL, &flags.dry_run, 0, 0, false, NULL, NULL,
         "Only compare the backup with the cluster."},
        {"rate", FLAG_STRING, &rate, 0, 0, false, NULL, "50MB/s",
         "Rate limit for reads and writes."},
    };
    const struct ctl_spec spec = {
        .name = "restore",
        .summary = "restore a backup or a point in time into the cluster",
        .usage = "DIR",
        .details = details,
        .examples = examples,
        .flags = rows,
        .flag_count = sizeof(rows) / sizeof(rows[0]),
        .positional_min = 1,
        .positional_max = 1,
    };
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    int count = 0;
    int code = CTL_DONE;
    ctl->timeout_ns = 60 * NS_PER_S; /* a row may wait for a leader */
    if (ctl_parse(ctl, &spec, argc, argv, words, &count, &code)) {
        flags.overwrite = flags.overwrite || flags.rollback;
        if (!parse_users(users, &flags.users)) {
            code = ctl_usage(ctl, "invalid --users=%s: use auto, replace or skip", users);
        } else if (flags.yes && !flags.rollback) {
            code = ctl_usage(ctl, "--yes applies only to --rollback");
        } else if (rate != NULL && rate_parse(rate, &flags.rate) != 0) {
            code = ctl_usage(
                ctl, "invalid --rate=%s: give bytes per second, such as 50MB/s or 64MiB/s", rate);
        } else if (flags.until != NULL && flags.backup[0] != '\0') {
            code = ctl_usage(ctl, "--until selects the backup automatically; leave out --backup");
        } else {
            code = restore_from(ctl, &(struct place_address){words[0], endpoint, key_file, NULL}, &flags);
        }
    }
    free(words);
    return code;
}
