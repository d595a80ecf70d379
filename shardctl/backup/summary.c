/* See summary.h. */
#include "shardctl/backup/summary.h"

#include "backup/restore/past.h"
#include "shardctl/ctl.h"
#include <inttypes.h>

json_t *backup_add_json(json_t *object, const struct manifest *manifest)
{
    (void)json_object_set_new(object, "point_unix_ms",
                              json_integer((json_int_t)manifest_time_ms(manifest)));
    (void)json_object_set_new(object, "linearizable", json_boolean(manifest->linearizable));
    (void)json_object_set_new(object, "has_users", json_boolean(manifest->policy.data.size > 0));
    if (manifest->keyspace != NULL) {
        (void)json_object_set_new(object, "keyspace", json_string(manifest->keyspace));
    }
    return object;
}

static void print_whole(const struct backup_summary *summary)
{
    enum { SHOWN_MAX = 5 };
    uint32_t count = 0;
    for (uint32_t i = 0; i < summary->manifest->shard_count; i++) {
        if (summary->whole_why[i] != NULL && count++ < SHOWN_MAX) {
            printf("shard %" PRIu32 " needed a full backup: %s\n", i, summary->whole_why[i]);
        }
    }
    if (count > SHOWN_MAX) {
        printf("%" PRIu32 " more shards needed a full backup (--json lists all)\n",
               count - SHOWN_MAX);
    }
}

static json_t *json_of_whole(const struct backup_summary *summary)
{
    json_t *list = json_array();
    for (uint32_t i = 0; i < summary->manifest->shard_count; i++) {
        if (summary->whole_why[i] != NULL) {
            (void)json_array_append_new(list, json_pack("{s:I, s:s}", "shard", (json_int_t)i, "why",
                                                        summary->whole_why[i]));
        }
    }
    return list;
}

void backup_summary_print(const struct backup_summary *summary, bool as_json)
{
    const struct manifest *manifest = summary->manifest;
    char size[32];
    char written[32];
    char moment[PAST_TIME_BYTES];
    char name[BACKUP_NAME_BYTES_MAX];
    backup_name(manifest->begun_ms, manifest->id, name);
    if (as_json) {
        char id[17];
        (void)snprintf(id, sizeof(id), "%016" PRIx64, manifest->id);
        json_t *json = json_pack(
            "{s:s, s:s, s:s, s:I, s:I, s:I, s:f, s:s, s:s?, s:I, s:o, s:b}", "outcome", "done",
            "folder", summary->path, "id", id, "shards", (json_int_t)manifest->shard_count, "rows",
            (json_int_t)manifest->total.rows, "bytes", (json_int_t)manifest->total.bytes, "seconds",
            summary->seconds, "backup", name, "parent",
            manifest->parent != 0 ? summary->parent->name : (const char *)NULL, "written_bytes",
            (json_int_t)manifest_file_bytes(manifest), "saved_whole_again", json_of_whole(summary),
            "consistent", manifest->consistent);
        ctl_print_json(backup_add_json(json, manifest));
        return;
    }
    if (manifest->keyspace != NULL) {
        printf("the etcd keyspace %s, %s, in %s: one consistent snapshot\n", manifest->keyspace,
               ctl_size_text(manifest->total.bytes, size), summary->path);
        return;
    }
    printf("%" PRIu64 " rows of %" PRIu32 " shards, %s, in %s: %s, verified against the "
           "replicas' checksums\n",
           manifest->total.rows, manifest->shard_count, ctl_size_text(manifest->total.bytes, size),
           summary->path,
           manifest->consistent ? "one consistent snapshot" : "a separate snapshot per shard");
    if (manifest->parent != 0) {
        (void)past_time_text(manifest_time_ms(&summary->parent->manifest), moment);
        printf("%s written: incremental since the backup of %s\n",
               ctl_size_text(manifest_file_bytes(manifest), written), moment);
    }
    print_whole(summary);
}
