/* `shardctl etcd list`. */
#include "shardctl/etcd/command.h"

#include "base/min_max.h"
#include "cluster/control/json_call.h"
#include "shardctl/etcd/keyspace.h"
#include "shardctl/node/report.h"

#include <inttypes.h>

struct listing {
    const struct config *config;
    json_t *keyspaces;
    size_t name_width;
};

/* The records have the sizes of the values, so those are not read. */
static int measure(const struct keyspace *keyspace, uint64_t *bytes)
{
    struct buf prefix = {0};
    struct skv_scan *scan;
    const struct skv_row *row;
    buf_append_bytes(&prefix, buf_view(&keyspace->prefix));
    buf_printf(&prefix, "%c", ETCD_ROW_RECORD);
    int code = keyspace_scan(
        keyspace, (struct skv_scan_options){.prefix = prefix.data, .prefix_size = prefix.size},
        &scan);
    while ((row = keyspace_next(keyspace, scan, &code)) != NULL) {
        struct etcd_record record;
        *bytes += row->key_size + row->value_size;
        if (etcd_record_decode(bytes_of(row->value, row->value_size), &record) &&
            record.value_size > 0) {
            *bytes += row->key_size + record.value_size;
        }
    }
    skv_scan_close(scan);
    buf_deinit(&prefix);
    return code;
}

/* As --retention takes it. */
static const char *retention_text(struct etcd_retention retention, char out[32])
{
    switch (retention.kind) {
    case ETCD_RETENTION_AUTO:
        break;
    case ETCD_RETENTION_MANUAL:
        return "manual";
    case ETCD_RETENTION_REVISIONS:
        (void)snprintf(out, 32, "%" PRIu64 "rev", retention.amount);
        return out;
    case ETCD_RETENTION_TIME:
        return report_duration_text(retention.amount, out);
    }
    return "auto";
}

static int add_keyspace(void *context, struct keyspace *keyspace)
{
    struct listing *listing = context;
    const struct etcd_head *head = &keyspace->head;
    uint32_t shard = shard_map_find(listing->config->map, buf_view(&keyspace->head_key));
    const char *state = keyspace_is_deleting(head)  ? "deleting"
                        : head->is_restoring        ? "restoring"
                        : head->importing_from != 0 ? "importing"
                        : head->is_rewound          ? "recovered"
                        : head->is_full             ? "full"
                                                    : "ready";
    char retention[32];
    uint64_t bytes = 0;
    int code = measure(keyspace, &bytes);
    listing->name_width = max_of(listing->name_width, strlen(keyspace->name));
    (void)json_array_append_new(
        listing->keyspaces,
        json_pack("{s:s, s:s, s:I, s:I, s:I, s:I, s:I, s:s}", "name", keyspace->name, "state",
                  state, "revision", (json_int_t)head->revision, "compacted_revision",
                  (json_int_t)head->compacted, "bytes", (json_int_t)bytes, "shard",
                  (json_int_t)shard, "group", (json_int_t)listing->config->owners[shard],
                  "retention", retention_text(head->retention, retention)));
    return code;
}

static void print_table(const struct listing *listing)
{
    int width = (int)listing->name_width;
    printf("%-*s  %-9s  %16s  %10s  SHARD  GROUP  RETENTION\n", width, "NAME", "STATE", "REVISION",
           "SIZE");
    for (size_t i = 0; i < json_array_size(listing->keyspaces); i++) {
        const json_t *row = json_array_get(listing->keyspaces, i);
        char size[32];
        printf("%-*s  %-9s  %16" PRIu64 "  %10s  %5" PRIu64 "  %5" PRIu64 "  %s\n", width,
               json_text(row, "name"), json_text(row, "state"), json_uint(row, "revision"),
               ctl_size_text(json_uint(row, "bytes"), size), json_uint(row, "shard"),
               json_uint(row, "group"), json_text(row, "retention"));
    }
}

int etcd_list(struct ctl *ctl, struct skv_client *client, const struct config *config,
              const char *name)
{
    struct listing listing = {config, json_array(), strlen("NAME")};
    int code;
    if (name == NULL) {
        code = keyspaces_visit(ctl, client, BYTES_EMPTY, add_keyspace, &listing);
    } else {
        struct keyspace *keyspace = keyspace_create(ctl, client, bytes_of_string(name));
        code = keyspace_read_head(keyspace);
        code = code == CTL_DONE ? keyspace_require(keyspace) : code;
        code = code == CTL_DONE ? add_keyspace(&listing, keyspace) : code;
        keyspace_destroy(keyspace);
    }
    if (code == CTL_DONE && ctl->json) {
        ctl_print_json(json_pack("{s:O}", "keyspaces", listing.keyspaces));
    } else if (code == CTL_DONE) {
        print_table(&listing);
    }
    json_decref(listing.keyspaces);
    return code;
}
