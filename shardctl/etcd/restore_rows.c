/* See restore_rows.h. */
#include "shardctl/etcd/restore_rows.h"

#include "base/min_max.h"
#include "shardctl/progress.h"

#include <inttypes.h>
#include <stdlib.h>

enum merge_kind { MERGE_COMPARE, MERGE_DELETE, MERGE_PUT };

struct lease_change {
    uint64_t lease;
    uint64_t position;
    uint64_t ttl_ms; /* 0: revoked */
};

struct merge {
    const struct pass *pass;
    struct keyspace *keyspace;
    enum merge_kind kind;
    struct row_differences differences;
    ARRAY(struct lease_change) leases;
};

struct saved_rows {
    const struct pass *pass;
    struct bytes prefix;
    struct past_rows file;
    struct shard_row row;
    struct bytes end; /* of the open shard */
    bool is_open;
    bool is_optional; /* a broken file only ends the rows */
};

static enum shard_step open_saved(struct saved_rows *rows, struct bytes key)
{
    const struct pass *pass = rows->pass;
    uint32_t shard = manifest_shard_of(&pass->backup->manifest, key);
    past_rows_close(&rows->file);
    rows->end = manifest_keys(&pass->backup->manifest, shard).end;
    rows->is_open = past_rows_open(&rows->file, pass->past, pass->catalog, pass->backup, shard);
    return rows->is_open ? past_rows_next(&rows->file, &rows->row) : SHARD_FILE_BROKEN;
}

/* False at the end of the prefix, or if *code is or becomes a failure. */
static bool next_saved(struct saved_rows *rows, int *code)
{
    const struct pass *pass = rows->pass;
    if (*code != CTL_DONE) {
        return false;
    }
    enum shard_step step =
        rows->is_open ? past_rows_next(&rows->file, &rows->row) : open_saved(rows, rows->prefix);
    while (step == SHARD_FILE_ROW && bytes_compare(rows->row.key, rows->prefix) < 0) {
        step = past_rows_next(&rows->file, &rows->row);
    }
    /* Within an ordered prefix, the keyspace may continue in the next range. */
    while (step == SHARD_FILE_END && bytes_has_prefix(rows->end, rows->prefix)) {
        step = open_saved(rows, rows->end);
    }
    if (step == SHARD_FILE_BROKEN && !rows->is_optional) {
        *code =
            ctl_fail(pass->ctl, CTL_NOT_DONE, "%s/%s", pass->catalog->place->path, rows->file.why);
    }
    return step == SHARD_FILE_ROW && bytes_has_prefix(rows->row.key, rows->prefix);
}

static int read_head(const struct pass *pass, const struct keyspace *keyspace, bool is_optional,
                     struct etcd_head *out)
{
    struct saved_rows rows = {
        .pass = pass, .prefix = buf_view(&keyspace->head_key), .is_optional = is_optional};
    int code = CTL_DONE;
    if (!next_saved(&rows, &code) || rows.row.key.size != rows.prefix.size ||
        !etcd_head_decode(rows.row.value, out)) {
        *out = (struct etcd_head){0};
    }
    past_rows_close(&rows.file);
    return code;
}

int saved_rows_head(const struct pass *pass, const struct keyspace *keyspace, struct etcd_head *out)
{
    return read_head(pass, keyspace, false, out);
}

int64_t saved_rows_later_revision(const struct pass *pass, const struct keyspace *keyspace)
{
    const struct pass newest = {
        .ctl = pass->ctl, .catalog = pass->catalog, .backup = catalog_newest(pass->catalog)};
    struct etcd_head head = {0};
    if (newest.backup != pass->backup) {
        (void)read_head(&newest, keyspace, true, &head);
    }
    return head.revision;
}

static void note_lease(struct merge *merge, uint64_t position, struct bytes value)
{
    struct etcd_record record;
    if (etcd_record_decode(value, &record) &&
        (record.kind == ETCD_RECORD_GRANT || record.kind == ETCD_RECORD_REVOKE)) {
        uint64_t ttl_s = min_of(max_of((uint64_t)record.ttl_s, 1), SKV_TTL_MS_MAX / 1000);
        ARRAY_PUSH(&merge->leases,
                   (struct lease_change){(uint64_t)record.lease, position,
                                         record.kind == ETCD_RECORD_GRANT ? ttl_s * 1000 : 0});
    }
}

/* `saved` or `live` is NULL if that side lacks the key. */
static int merge_row(struct merge *merge, struct bytes key, const struct bytes *saved,
                     const struct skv_row *live)
{
    struct skv_step step = {.kind = SKV_THEN_DELETE, .key = key.data, .key_size = key.size};
    struct bytes name;
    enum etcd_row_kind kind;
    uint64_t number;
    if (!etcd_row_parse(key, &name, &kind, &number) || kind == ETCD_ROW_HEAD) {
        return CTL_DONE;
    }
    bool is_durable = kind == ETCD_ROW_RECORD || kind == ETCD_ROW_VALUE;
    bool is_equal = is_durable && saved != NULL && live != NULL && live->ttl_ms == 0 &&
                    bytes_equal(*saved, bytes_of(live->value, live->value_size));
    merge->differences.absent += is_durable && live == NULL;
    merge->differences.other += is_durable && live != NULL && !is_equal;
    if (merge->kind == MERGE_DELETE && live != NULL && !is_equal) {
        return keyspace_change(merge->keyspace, step);
    }
    if (merge->kind != MERGE_PUT || saved == NULL || !is_durable) {
        return CTL_DONE;
    }
    if (kind == ETCD_ROW_RECORD) {
        note_lease(merge, number, *saved);
    }
    step.kind = SKV_THEN_PUT;
    step.value = saved->data;
    step.value_size = saved->size;
    return is_equal ? CTL_DONE : keyspace_change(merge->keyspace, step);
}

/* It changes only keys that the scan has passed. */
static int run_merge(struct merge *merge, enum merge_kind kind, const char *what)
{
    struct keyspace *keyspace = merge->keyspace;
    const struct clock *clock = keyspace->ctl->clock;
    struct saved_rows saved = {.pass = merge->pass, .prefix = buf_view(&keyspace->prefix)};
    struct progress progress = progress_start(what, clock_now_ns(clock));
    struct rate rate = merge->pass->rate;
    struct skv_scan *scan;
    merge->kind = kind;
    merge->differences = (struct row_differences){0};
    int code = keyspace_scan(keyspace, (struct skv_scan_options){0}, &scan);
    bool has_saved = next_saved(&saved, &code);
    const struct skv_row *live = keyspace_next(keyspace, scan, &code);
    for (uint64_t count = 1;
         code == CTL_DONE && (live != NULL || (has_saved && kind != MERGE_DELETE)); count++) {
        struct bytes key = live != NULL ? bytes_of(live->key, live->key_size) : BYTES_EMPTY;
        int order = live == NULL ? -1 : has_saved ? bytes_compare(saved.row.key, key) : 1;
        key = order < 0 ? saved.row.key : key;
        code =
            merge_row(merge, key, order <= 0 ? &saved.row.value : NULL, order >= 0 ? live : NULL);
        rate_wait(&rate, key.size + (order < 0 ? saved.row.value.size : live->value_size), clock);
        progress_show(&progress, count, 0, 0, clock_now_ns(clock));
        has_saved = order <= 0 ? next_saved(&saved, &code) : has_saved;
        live = order >= 0 ? keyspace_next(keyspace, scan, &code) : live;
    }
    progress_end(&progress);
    past_rows_close(&saved.file);
    skv_scan_close(scan);
    return code == CTL_DONE && kind != MERGE_COMPARE ? keyspace_commit(keyspace) : code;
}

int saved_rows_compare(const struct pass *pass, struct keyspace *keyspace,
                       struct row_differences *out)
{
    struct merge merge = {.pass = pass, .keyspace = keyspace};
    int code = run_merge(&merge, MERGE_COMPARE, "etcd rows compared");
    *out = merge.differences;
    return code;
}

/* By lease, the newest first. */
static int compare_leases(const void *left, const void *right)
{
    const struct lease_change *a = left;
    const struct lease_change *b = right;
    if (a->lease != b->lease) {
        return a->lease < b->lease ? -1 : 1;
    }
    return (a->position < b->position) - (a->position > b->position);
}

static int renew_leases(struct merge *merge)
{
    struct lease_change *leases = merge->leases.items;
    struct buf key = {0};
    int code = CTL_DONE;
    if (merge->leases.count > 0) {
        qsort(leases, merge->leases.count, sizeof(*leases), compare_leases);
    }
    for (size_t i = 0; i < merge->leases.count && code == CTL_DONE; i++) {
        if (leases[i].ttl_ms != 0 && (i == 0 || leases[i - 1].lease != leases[i].lease)) {
            buf_clear(&key);
            etcd_row_key(bytes_of_string(merge->keyspace->name), ETCD_ROW_LEASE, leases[i].lease,
                         &key);
            code = keyspace_change(merge->keyspace, (struct skv_step){.kind = SKV_THEN_PUT_TTL,
                                                                      .key = key.data,
                                                                      .key_size = key.size,
                                                                      .version = leases[i].ttl_ms});
        }
    }
    buf_deinit(&key);
    return code == CTL_DONE ? keyspace_commit(merge->keyspace) : code;
}

int saved_rows_restore(const struct pass *pass, struct keyspace *keyspace)
{
    struct merge merge = {.pass = pass, .keyspace = keyspace};
    /* Deletes come first: the extra rows may have filled a quota or a disk. */
    int code = run_merge(&merge, MERGE_DELETE, "etcd rows checked");
    code = code == CTL_DONE ? run_merge(&merge, MERGE_PUT, "etcd rows written") : code;
    code = code == CTL_DONE ? run_merge(&merge, MERGE_COMPARE, "etcd rows read back") : code;
    uint64_t wrong = merge.differences.absent + merge.differences.other;
    if (code == CTL_DONE && wrong > 0) {
        code = ctl_fail(pass->ctl, CTL_NOT_DONE,
                        "keyspace %s: %" PRIu64 " rows were changed during the restore",
                        keyspace->name, wrong);
    }
    code = code == CTL_DONE ? renew_leases(&merge) : code;
    ARRAY_DEINIT(&merge.leases);
    return code;
}
