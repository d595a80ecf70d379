/* See restore.h. */
#include "shardctl/etcd/restore.h"

#include "base/crc32c.h"
#include "shardctl/etcd/restore_rows.h"

#include <inttypes.h>
#include <stdlib.h>

#define REVISION_MAX (INT64_MAX / 4) /* a higher one could not be raised */

enum action { ACTION_KEEP, ACTION_RESTORE, ACTION_REPLACE, ACTION_EMPTY, ACTION_SKIP };
static const char *const action_names[] = {"keep", "restore", "replace", "empty", "skip"};

struct entry {
    struct keyspace *keyspace; /* its head is that of the survey or the check */
    struct etcd_head saved;    /* zero: the point lacks the keyspace */
    int code;                  /* of its restore */
    bool has_changed;          /* since the point */
    bool is_done;
};

static bool has_name(const void *item, const void *name)
{
    const struct entry *entry = item;
    return bytes_equal(bytes_of_string(entry->keyspace->name), *(const struct bytes *)name);
}

static struct entry *find(const struct etcd_restore *restore, struct bytes name)
{
    return hash_table_find(&restore->keyspaces, crc32c_extend(0, name.data, name.size), has_name,
                           &name);
}

static struct entry *find_or_add(struct etcd_restore *restore, struct bytes name)
{
    struct entry *entry = find(restore, name);
    if (entry == NULL) {
        entry = mem_calloc(1, sizeof(*entry));
        entry->keyspace = keyspace_create(restore->pass->ctl, restore->pass->client, name);
        hash_table_add(&restore->keyspaces, crc32c_extend(0, name.data, name.size), entry);
    }
    return entry;
}

void etcd_restore_deinit(struct etcd_restore *restore)
{
    for (size_t i = 0; i < hash_table_count(&restore->keyspaces); i++) {
        struct entry *entry = hash_table_at(&restore->keyspaces, i);
        keyspace_destroy(entry->keyspace);
        free(entry);
    }
    hash_table_deinit(&restore->keyspaces);
}

static enum action action_of(const struct etcd_restore *restore, const struct entry *entry)
{
    if (entry->saved.position == 0) { /* absent, or being deleted */
        return restore->rollback && entry->keyspace->exists ? ACTION_EMPTY : ACTION_KEEP;
    }
    bool is_unusable = entry->saved.is_restoring || entry->saved.importing_from != 0 ||
                       entry->saved.revision > REVISION_MAX;
    return is_unusable ? ACTION_SKIP : entry->has_changed ? ACTION_REPLACE : ACTION_RESTORE;
}

/* ---- finding keyspaces ---- */

static int add_live(void *context, struct keyspace *live)
{
    struct keyspace *keyspace = find_or_add(context, bytes_of_string(live->name))->keyspace;
    keyspace->head = live->head;
    keyspace->exists = true;
    return CTL_DONE;
}

static int refuse_cut(const struct pass *pass, struct bytes name)
{
    struct keyspace *keyspace = keyspace_create(pass->ctl, pass->client, name);
    struct etcd_head saved = {0};
    int code = keyspace_read_head(keyspace);
    code = code == CTL_DONE ? saved_rows_head(pass, keyspace, &saved) : code;
    if (code == CTL_DONE && (keyspace->exists || saved.revision != 0)) {
        code = ctl_usage(pass->ctl,
                         "--prefix selects only a part of an etcd keyspace; use --keyspace=%s. "
                         "Nothing was written",
                         keyspace->name);
    }
    keyspace_destroy(keyspace);
    return code;
}

int etcd_restore_survey(struct etcd_restore *restore)
{
    const struct pass *pass = restore->pass;
    struct bytes name = etcd_keyspace_of(pass->prefix);
    if (name.size > 0 && etcd_keyspace_of_prefix(pass->prefix).size == 0) {
        return refuse_cut(pass, name);
    }
    return keyspaces_visit(pass->ctl, pass->client, pass->prefix, add_live, restore);
}

int etcd_restore_require(struct etcd_restore *restore, const char *name)
{
    struct entry *entry = find_or_add(restore, bytes_of_string(name));
    int code = saved_rows_head(restore->pass, entry->keyspace, &entry->saved);
    if (code == CTL_DONE && entry->saved.position == 0) {
        return ctl_fail(restore->pass->ctl, CTL_NOT_FOUND,
                        "the restore point has no keyspace %s. Nothing was written", name);
    }
    return code;
}

bool etcd_restore_takes_key(const struct etcd_restore *restore, struct bytes key)
{
    struct bytes name;
    enum etcd_row_kind kind;
    uint64_t number;
    if (!bytes_has_prefix(key, bytes_of(ETCD_ALL_KEYSPACES, sizeof(ETCD_ALL_KEYSPACES) - 1))) {
        return false;
    }
    /* The gateways' addresses are never restored: they may belong to another cluster. */
    return bytes_has_prefix(key, bytes_of_string(ETCD_MEMBERS_PREFIX)) ||
           (etcd_row_parse(key, &name, &kind, &number) && find(restore, name) != NULL);
}

bool etcd_restore_takes_saved(struct etcd_restore *restore, const struct shard_row *row)
{
    struct etcd_head head;
    struct bytes name;
    enum etcd_row_kind kind;
    uint64_t number;
    /* The head precedes all other rows of its keyspace. */
    if (etcd_row_parse(row->key, &name, &kind, &number) && kind == ETCD_ROW_HEAD &&
        etcd_head_decode(row->value, &head)) {
        find_or_add(restore, name)->saved = head;
    }
    return etcd_restore_takes_key(restore, row->key);
}

/* ---- restoring ---- */

static int compare(const struct etcd_restore *restore, struct entry *entry)
{
    const struct etcd_head *live = &entry->keyspace->head;
    if (!keyspace_has_data(live)) {
        return CTL_DONE;
    }
    /* Rows that a compaction has removed are no change. */
    struct row_differences differences = {0};
    int code = saved_rows_head(restore->pass, entry->keyspace, &entry->saved);
    if (code == CTL_DONE && live->position == entry->saved.position) {
        code = saved_rows_compare(restore->pass, entry->keyspace, &differences);
    }
    entry->has_changed = live->position != entry->saved.position || differences.other > 0;
    return code;
}

int etcd_restore_check(struct etcd_restore *restore, bool dry_run)
{
    int code = CTL_DONE;
    for (size_t i = 0; i < hash_table_count(&restore->keyspaces) && code == CTL_DONE; i++) {
        struct entry *entry = hash_table_at(&restore->keyspaces, i);
        code = compare(restore, entry);
        if (code == CTL_DONE && !dry_run && !restore->overwrite &&
            action_of(restore, entry) == ACTION_REPLACE) {
            code = ctl_fail(restore->pass->ctl, CTL_NOT_DONE,
                            "the etcd keyspace %s has different contents in the cluster. Nothing "
                            "was written; add --overwrite to replace all of it",
                            entry->keyspace->name);
        }
    }
    return code;
}

static int restore_keyspace(const struct etcd_restore *restore, struct entry *entry)
{
    struct keyspace *keyspace = entry->keyspace;
    /* Clients may have seen the newest backup's revision, even if the cluster has lost it. */
    struct etcd_head head = entry->saved;
    int64_t later = saved_rows_later_revision(restore->pass, keyspace);
    head.revision = later > head.revision && later <= REVISION_MAX ? later : head.revision;
    int code = keyspace->exists ? CTL_DONE : keyspace_check_cluster(keyspace);
    code = code == CTL_DONE ? keyspace_mark(keyspace, &head, restore->overwrite) : code;
    if (code != CTL_DONE) {
        return code;
    }
    code = saved_rows_restore(restore->pass, keyspace);
    code = code == CTL_DONE ? keyspace_unmark(keyspace, entry->saved) : code;
    if (code != CTL_DONE) {
        fprintf(stderr, "gateways refuse the keyspace %s until a restore completes\n",
                keyspace->name);
    }
    return code;
}

void etcd_restore_apply(struct etcd_restore *restore)
{
    struct ctl *ctl = restore->pass->ctl;
    bool json = ctl->json;
    ctl->json = false; /* standard output gets one result */
    for (size_t i = 0; i < hash_table_count(&restore->keyspaces); i++) {
        struct entry *entry = hash_table_at(&restore->keyspaces, i);
        enum action action = action_of(restore, entry);
        if (action == ACTION_SKIP) {
            entry->code = ctl_fail(ctl, CTL_NOT_DONE,
                                   "keyspace %s was skipped: at this point it was being restored "
                                   "or imported, or was corrupt; choose another point",
                                   entry->keyspace->name);
        } else if (action != ACTION_KEEP) {
            entry->code = action == ACTION_EMPTY ? keyspace_empty(entry->keyspace)
                                                 : restore_keyspace(restore, entry);
            entry->is_done = entry->code == CTL_DONE;
            buf_deinit(&entry->keyspace->step_bytes);
        }
    }
    ctl->json = json;
}

/* ---- reports ---- */

int etcd_restore_outcome(const struct etcd_restore *restore)
{
    struct buf names = {0};
    int code = CTL_DONE;
    for (size_t i = 0; i < hash_table_count(&restore->keyspaces); i++) {
        const struct entry *entry = hash_table_at(&restore->keyspaces, i);
        if (entry->code != CTL_DONE) {
            buf_printf(&names, " %s", entry->keyspace->name);
            code = code == CTL_UNKNOWN || entry->code == CTL_UNKNOWN ? CTL_UNKNOWN : CTL_NOT_DONE;
        }
    }
    if (code != CTL_DONE) {
        code = ctl_fail(restore->pass->ctl, code,
                        "the restore is complete except for these etcd keyspaces:%.*s",
                        (int)names.size, (const char *)names.data);
    }
    buf_deinit(&names);
    return code;
}

void etcd_restore_print(const struct etcd_restore *restore, FILE *out)
{
    for (size_t i = 0; i < hash_table_count(&restore->keyspaces); i++) {
        const struct entry *entry = hash_table_at(&restore->keyspaces, i);
        const char *name = entry->keyspace->name;
        enum action action = action_of(restore, entry);
        if (entry->is_done && action == ACTION_EMPTY) {
            fprintf(out, "emptied the etcd keyspace %s\n", name);
        } else if (entry->is_done) {
            fprintf(out, "restored the etcd keyspace %s at revision %" PRId64 "\n", name,
                    entry->keyspace->head.revision);
        } else if (action != ACTION_KEEP) {
            fprintf(out, "would %s the etcd keyspace %s\n", action_names[action], name);
        }
    }
}

json_t *etcd_restore_json(const struct etcd_restore *restore)
{
    json_t *list = json_array();
    for (size_t i = 0; i < hash_table_count(&restore->keyspaces); i++) {
        const struct entry *entry = hash_table_at(&restore->keyspaces, i);
        (void)json_array_append_new(
            list, json_pack("{s:s, s:s, s:b}", "name", entry->keyspace->name, "action",
                            action_names[action_of(restore, entry)], "done", entry->is_done));
    }
    return list;
}
