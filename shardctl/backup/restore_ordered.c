/* See restore_ordered.h. */
#include "shardctl/backup/restore_ordered.h"

#include "shardctl/ordered/ordered.h"

/* *is_ordered: one prefix of the cluster covers `keys` afterwards. */
static int add_prefix(const struct pass *pass, struct key_interval keys, const char *name,
                      bool *is_ordered)
{
    uint32_t first = 0;
    bool overlaps = shard_map_overlap(pass->config->map, keys, &first) > 0;
    bool has_keys = false;
    int code = overlaps ? CTL_DONE : pass_find_key(pass, keys.start, &has_keys);
    if (overlaps || has_keys) {
        fprintf(stderr,
                "warning: the prefix %s is ordered in the backup, but the cluster has %s in it. "
                "Its rows are restored without adding the prefix\n",
                name, overlaps ? "another ordered prefix" : "hashed keys");
        return code;
    }
    code = code == CTL_DONE ? ordered_add(pass->ctl, keys.start) : code;
    *is_ordered = code == CTL_DONE;
    if (*is_ordered) {
        fprintf(stderr, "added the ordered prefix %s\n", name);
    } else {
        fprintf(stderr,
                "cannot add the ordered prefix %s; to restore its rows as hashed keys, add "
                "--skip-ordering\n",
                name);
    }
    return code;
}

static int restore_prefix(const struct pass *pass, const struct shard_map *saved,
                          struct key_interval prefix, struct key_interval wanted)
{
    char name[PASS_KEY_SHOWN_MAX] = "";
    pass_show_key(prefix.start, name);
    bool is_ordered = shard_map_prefix(pass->config->map, wanted) != NULL;
    int code = is_ordered ? CTL_DONE : add_prefix(pass, prefix, name, &is_ordered);
    if (!is_ordered) {
        return code;
    }
    bool has_keys = false;
    struct ctl quiet = *pass->ctl;
    quiet.quiet = true;
    code = pass_find_key(pass, wanted.start, &has_keys);
    if (code == CTL_DONE && !has_keys && ordered_presplit(&quiet, saved, wanted) != CTL_DONE) {
        fprintf(stderr, "note: cannot split %s in advance (%s); the restore may be slower\n", name,
                ctl_last_failure());
    }
    return code;
}

int restore_ordered_prefixes(const struct pass *pass, const struct shard_map *saved)
{
    struct buf end = {0};
    const struct key_interval restored = key_interval_of_prefix(pass->prefix, &end);
    int code = CTL_DONE;
    for (uint32_t i = 0; i < saved->prefix_count && code == CTL_DONE; i++) {
        const struct key_interval prefix = saved->prefixes[i].keys;
        if (key_interval_overlaps(prefix, restored)) {
            code = restore_prefix(pass, saved, prefix, key_interval_intersect(prefix, restored));
        }
    }
    buf_deinit(&end);
    return code;
}
