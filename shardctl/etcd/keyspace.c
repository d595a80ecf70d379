/* See keyspace.h. */
#include "shardctl/etcd/keyspace.h"

#include "backup/write/clock_sampler.h"
#include "base/min_max.h"
#include "base/rng.h"
#include "client/access/etcd_access.h"
#include "client/cluster_clock.h"
#include "client/shardkv_tx.h"
#include "proto/node_level.h"
#include "proto/version_floor.h"

#include <stdlib.h>
#include <time.h>

enum { BATCH_STEPS = 1000, BATCH_BYTES = 2 * 1024 * 1024, QUOTA_PAUSE_MS = 200 };

static uint32_t timeout_ms(const struct keyspace *keyspace)
{
    return (uint32_t)min_of(keyspace->ctl->timeout_ns / NS_PER_MS, UINT32_MAX);
}

static int fail(const struct keyspace *keyspace, enum skv_outcome outcome, int code)
{
    char why[SKV_ERROR_TEXT_BYTES];
    return ctl_fail(
        keyspace->ctl, ctl_exit_of_result(outcome, code), "%s%s: %s%s",
        keyspace->name[0] != '\0' ? "keyspace " : "cannot read the cluster's keys", keyspace->name,
        code == SKV_VERSION_MISMATCH ? "another command has changed it meanwhile"
                                     : ctl_reason(keyspace->client, code, why),
        outcome == SKV_UNKNOWN ? "; the outcome is unknown, so run the command again" : "");
}

int keyspace_check_name(const struct ctl *ctl, const char *name)
{
    if (!etcd_name_is_valid(bytes_of_string(name))) {
        return ctl_usage(ctl, "invalid keyspace name '%.70s': use up to %d letters, digits and -_.",
                         name, ETCD_NAME_BYTES_MAX);
    }
    return CTL_DONE;
}

struct keyspace *keyspace_create(struct ctl *ctl, struct skv_client *client, struct bytes name)
{
    struct keyspace *keyspace = mem_calloc(1, sizeof(*keyspace));
    keyspace->ctl = ctl;
    keyspace->client = client;
    (void)snprintf(keyspace->name, sizeof(keyspace->name), "%.*s", (int)name.size,
                   (const char *)name.data);
    etcd_row_prefix(name, &keyspace->prefix);
    etcd_row_key(name, ETCD_ROW_HEAD, 0, &keyspace->head_key);
    return keyspace;
}

void keyspace_destroy(struct keyspace *keyspace)
{
    buf_deinit(&keyspace->prefix);
    buf_deinit(&keyspace->head_key);
    buf_deinit(&keyspace->step_bytes);
    ARRAY_DEINIT(&keyspace->steps);
    free(keyspace);
}

static void take_head(struct keyspace *keyspace, const struct skv_result *result)
{
    keyspace->version = result->version;
    keyspace->exists =
        result->code == SKV_OK &&
        etcd_head_decode(bytes_of(result->value, result->value_size), &keyspace->head);
    if (!keyspace->exists) {
        keyspace->head = (struct etcd_head){0};
    }
}

int keyspace_read_head(struct keyspace *keyspace)
{
    struct skv_result result;
    (void)skv_get(keyspace->client, keyspace->head_key.data, keyspace->head_key.size,
                  timeout_ms(keyspace), &result);
    int code = result.outcome == SKV_DONE ? CTL_DONE : fail(keyspace, SKV_NOT_DONE, result.code);
    take_head(keyspace, &result);
    skv_result_free(&result);
    return code;
}

int keyspace_require(const struct keyspace *keyspace)
{
    return keyspace->exists
               ? CTL_DONE
               : ctl_fail(keyspace->ctl, CTL_NOT_FOUND,
                          "there is no keyspace %s; see 'shardctl etcd list'", keyspace->name);
}

int keyspace_check_cluster(const struct keyspace *keyspace)
{
    int error = client_check_etcd_keyspace(keyspace->client, bytes_of_string(keyspace->name),
                                           timeout_ms(keyspace));
    bool is_ordered = error == ERR_SHARD_RANGE;
    if (is_ordered || error == ERR_UNSUPPORTED) {
        return ctl_fail(keyspace->ctl, CTL_NOT_DONE, "keyspace %s %s", keyspace->name,
                        is_ordered ? "overlaps an ordered prefix, but its keys must share a shard"
                                   : "needs cluster version 0.4; see 'shardctl upgrade'");
    }
    return error == 0 ? CTL_DONE : ctl_fail_error(keyspace->ctl, error, true, err_text(error));
}

/* ---- scans ---- */

int keyspace_scan(const struct keyspace *keyspace, struct skv_scan_options options,
                  struct skv_scan **out)
{
    char why[SKV_ERROR_TEXT_BYTES];
    options.size = sizeof(options);
    if (options.prefix == NULL) {
        options.prefix = keyspace->prefix.data;
        options.prefix_size = keyspace->prefix.size;
    }
    *out = NULL;
    return skv_scan_open(keyspace->client, &options, out, why, sizeof(why)) == SKV_OK
               ? CTL_DONE
               : ctl_usage(keyspace->ctl, "%s", why);
}

const struct skv_row *keyspace_next(const struct keyspace *keyspace, struct skv_scan *scan,
                                    int *code)
{
    if (*code != CTL_DONE) {
        return NULL;
    }
    const struct skv_row *row = skv_scan_next(scan, timeout_ms(keyspace));
    if (row->code != SKV_OK && row->code != SKV_NOT_FOUND) {
        *code = fail(keyspace, row->outcome, row->code);
    }
    return row->code == SKV_OK ? row : NULL;
}

/* Visits the first keyspace from `start` on, and moves `start` past it. Empty: there is none. */
static int visit_next(const struct keyspace *all, struct buf *start, keyspace_visit_fn visit,
                      void *context)
{
    const struct skv_scan_options options = {
        .start = start->data, .start_size = start->size, .bytes_max = BATCH_BYTES, .keys_only = 1};
    struct skv_scan *scan;
    const struct skv_row *row;
    int code = keyspace_scan(all, options, &scan);
    buf_clear(start);
    while (start->size == 0 && (row = keyspace_next(all, scan, &code)) != NULL) {
        struct bytes name;
        enum etcd_row_kind kind;
        uint64_t number;
        if (etcd_row_parse(bytes_of(row->key, row->key_size), &name, &kind, &number)) {
            struct keyspace *keyspace = keyspace_create(all->ctl, all->client, name);
            code = keyspace_read_head(keyspace);
            code = keyspace->exists ? visit(context, keyspace) : code;
            etcd_row_prefix(name, start);
            buf_append(start, "~", 1); /* after every kind of row */
            keyspace_destroy(keyspace);
        }
    }
    skv_scan_close(scan);
    return code;
}

int keyspaces_visit(struct ctl *ctl, struct skv_client *client, struct bytes prefix,
                    keyspace_visit_fn visit, void *context)
{
    const struct bytes common = bytes_of_string(ETCD_ALL_KEYSPACES);
    struct keyspace all = {.ctl = ctl, .client = client};
    struct buf start = {0};
    int code = CTL_DONE;
    prefix = bytes_has_prefix(common, prefix) ? common : prefix;
    buf_append_bytes(&all.prefix, prefix);
    buf_append_bytes(&start, prefix);
    while (code == CTL_DONE && bytes_has_prefix(prefix, common) &&
           bytes_has_prefix(buf_view(&start), prefix)) {
        code = visit_next(&all, &start, visit, context);
    }
    buf_deinit(&all.prefix);
    buf_deinit(&start);
    return code;
}

/* ---- changes ---- */

static void add_step(struct keyspace *keyspace, struct skv_step step)
{
    buf_append(&keyspace->step_bytes, step.key, step.key_size);
    buf_append(&keyspace->step_bytes, step.value, step.value_size);
    ARRAY_PUSH(&keyspace->steps, step);
}

static struct skv_step head_step(const struct keyspace *keyspace, enum skv_step_kind kind)
{
    return (struct skv_step){.kind = kind,
                             .key = keyspace->head_key.data,
                             .key_size = keyspace->head_key.size,
                             .version = kind == SKV_IF_VERSION ? keyspace->version : 0};
}

static struct skv_result try_commit(struct keyspace *keyspace)
{
    uint64_t deadline_ns = ctl_deadline_ns(keyspace->ctl);
    struct skv_result result;
    add_step(keyspace, head_step(keyspace, SKV_IF_VERSION));
    for (size_t i = 0, at = 0; i < keyspace->steps.count; i++) {
        struct skv_step *step = &keyspace->steps.items[i];
        step->key = keyspace->step_bytes.data + at;
        step->value = step->value_size > 0 ? keyspace->step_bytes.data + at + step->key_size : NULL;
        at += step->key_size + step->value_size;
    }
    /* A quota counts deleted rows for a while. */
    while (skv_txn(keyspace->client, keyspace->steps.items, keyspace->steps.count,
                   sizeof(struct skv_step), timeout_ms(keyspace), &result) == SKV_DENIED &&
           keyspace->head.is_restoring && clock_now_ns(keyspace->ctl->clock) < deadline_ns) {
        (void)nanosleep(&(struct timespec){.tv_nsec = QUOTA_PAUSE_MS * NS_PER_MS}, NULL);
    }
    keyspace->steps.count = 0;
    buf_clear(&keyspace->step_bytes);
    return result;
}

int keyspace_commit(struct keyspace *keyspace)
{
    struct skv_result result = try_commit(keyspace);
    return result.code == SKV_OK ? CTL_DONE : fail(keyspace, result.outcome, result.code);
}

int keyspace_change(struct keyspace *keyspace, struct skv_step step)
{
    bool is_full = keyspace->steps.count >= BATCH_STEPS ||
                   keyspace->step_bytes.size + step.value_size > BATCH_BYTES;
    int code = is_full ? keyspace_commit(keyspace) : CTL_DONE;
    add_step(keyspace, step);
    return code;
}

static struct skv_result try_write_head(struct keyspace *keyspace, struct etcd_head head)
{
    struct buf value = {0};
    struct skv_step step = head_step(keyspace, SKV_THEN_PUT);
    etcd_head_encode(&head, &value);
    step.value = value.data;
    step.value_size = value.size;
    add_step(keyspace, step);
    buf_deinit(&value);
    struct skv_result result = try_commit(keyspace);
    if (result.code == SKV_OK) {
        keyspace->head = head;
        keyspace->version = result.version;
        keyspace->exists = true;
    }
    return result;
}

static uint64_t random_id(void)
{
    return rng_seed_from_system() | 1;
}

int keyspace_ensure(struct keyspace *keyspace)
{
    if (keyspace->version != 0) {
        return CTL_DONE;
    }
    struct skv_result result = try_write_head(keyspace, etcd_head_first(random_id()));
    return result.code == SKV_OK || result.code == SKV_VERSION_MISMATCH
               ? keyspace_read_head(keyspace)
               : fail(keyspace, result.outcome, result.code);
}

/* ---- the retention ---- */

int keyspace_check_retention(const struct keyspace *keyspace, struct etcd_retention retention)
{
    if (retention.kind == ETCD_RETENTION_AUTO) {
        return CTL_DONE;
    }
    struct clock_offset offset;
    uint32_t level = 0;
    int code = client_read_clock(keyspace->client, timeout_ms(keyspace), &offset, &level);
    if (code == SKV_OK && level < NODE_LEVEL_V0_5) {
        return ctl_fail(
            keyspace->ctl, CTL_NOT_DONE,
            "the retention of keyspace %s needs cluster version 0.5; see 'shardctl upgrade'",
            keyspace->name);
    }
    return code == SKV_OK ? CTL_DONE : fail(keyspace, SKV_NOT_DONE, code);
}

struct retention_change {
    struct keyspace *keyspace;
    struct etcd_retention retention;
};

static int write_retention(struct skv_tx *tx, void *context)
{
    const struct retention_change *change = context;
    struct keyspace *keyspace = change->keyspace;
    const struct buf *key = &keyspace->head_key;
    struct skv_result result;
    int code = skv_tx_get(tx, key->data, key->size, &result);
    take_head(keyspace, &result);
    skv_result_free(&result);
    if (code != SKV_OK && code != SKV_NOT_FOUND) {
        return code;
    }
    /* A change would fence a restore, which also sets its own retention. */
    if (!keyspace->exists || keyspace->head.is_restoring) {
        return ERR_INVALID;
    }
    struct buf value = {0};
    keyspace->head.retention = change->retention;
    etcd_head_encode(&keyspace->head, &value);
    code = skv_tx_put(tx, key->data, key->size, value.data, value.size);
    buf_deinit(&value);
    return code;
}

int keyspace_set_retention(struct keyspace *keyspace, struct etcd_retention retention)
{
    struct retention_change change = {keyspace, retention};
    struct skv_result result;
    /* A busy gateway would starve a compare-and-set. */
    if (skv_transact(keyspace->client, write_retention, &change, timeout_ms(keyspace), &result) ==
        ERR_INVALID) {
        return ctl_fail(keyspace->ctl, CTL_NOT_DONE,
                        "keyspace %s is being restored or deleted; set its retention afterwards",
                        keyspace->name);
    }
    return result.code == SKV_OK ? keyspace_read_head(keyspace)
                                 : fail(keyspace, result.outcome, result.code);
}

/* ---- restores and deletions ---- */

/* The latest of the leaders' clocks. This machine's counts only if none of them is plausible. */
static int read_clock(const struct keyspace *keyspace, uint64_t *clock_us)
{
    struct config *config = NULL;
    struct clock_samples samples = {0};
    int code = ctl_query(keyspace->ctl, UINT64_MAX, &config);
    if (code == CTL_DONE) {
        clock_samples_take(keyspace->client, keyspace->ctl->clock, config->map->hash_count,
                           &samples);
    }
    uint64_t latest_us = 0;
    for (size_t i = 0; i < samples.list.count; i++) {
        uint64_t leader_us = samples.list.items[i].leader_us;
        latest_us = max_of(latest_us, version_clock_is_plausible(leader_us) ? leader_us : 0);
    }
    *clock_us = latest_us != 0 ? latest_us : clock_wall_ns(keyspace->ctl->clock) / NS_PER_US;
    ARRAY_DEINIT(&samples.list);
    config_free(config);
    return code;
}

struct marking {
    struct keyspace *keyspace;
    const struct etcd_head *saved;
    struct etcd_head checked;
    uint64_t epoch;
    uint64_t clock_us;
    bool overwrite;
};
enum { MARK_NEEDS_OVERWRITE = -1 };

static int write_mark(struct skv_tx *tx, void *context)
{
    const struct marking *marking = context;
    struct keyspace *keyspace = marking->keyspace;
    const struct buf *key = &keyspace->head_key;
    const struct etcd_head *live = &keyspace->head;
    struct skv_result result;
    int code = skv_tx_get(tx, key->data, key->size, &result);
    take_head(keyspace, &result);
    skv_result_free(&result);
    if (code != SKV_OK && code != SKV_NOT_FOUND) {
        return code;
    }
    bool is_checked =
        live->epoch == marking->checked.epoch && live->position == marking->checked.position;
    if (!marking->overwrite && code == SKV_OK &&
        (!keyspace->exists || (keyspace_has_data(live) && !is_checked))) {
        return MARK_NEEDS_OVERWRITE;
    }
    struct etcd_head head = marking->saved != NULL
                                ? *marking->saved
                                : (struct etcd_head){.id = live->id, .retention = live->retention};
    struct buf value = {0};
    head.is_restoring = true;
    etcd_head_renew(&head, marking->epoch, live->revision, marking->clock_us);
    etcd_head_encode(&head, &value);
    code = skv_tx_put(tx, key->data, key->size, value.data, value.size);
    buf_deinit(&value);
    return code;
}

int keyspace_mark(struct keyspace *keyspace, const struct etcd_head *saved, bool overwrite)
{
    struct marking marking = {keyspace, saved, keyspace->head, random_id(), 0, overwrite};
    struct skv_result result;
    int code = saved != NULL ? keyspace_check_retention(keyspace, saved->retention) : CTL_DONE;
    code = code == CTL_DONE ? read_clock(keyspace, &marking.clock_us) : code;
    if (code != CTL_DONE) {
        return code;
    }
    /* A busy gateway would starve a compare-and-set. */
    if (skv_transact(keyspace->client, write_mark, &marking, timeout_ms(keyspace), &result) ==
        MARK_NEEDS_OVERWRITE) {
        return ctl_fail(keyspace->ctl, CTL_NOT_DONE,
                        "clients have written to the keyspace %s; add --overwrite to replace it",
                        keyspace->name);
    }
    code = result.code == SKV_OK ? keyspace_read_head(keyspace)
                                 : fail(keyspace, result.outcome, result.code);
    return code == CTL_DONE && keyspace->head.epoch != marking.epoch
               ? fail(keyspace, SKV_NOT_DONE, SKV_VERSION_MISMATCH)
               : code;
}

int keyspace_unmark(struct keyspace *keyspace, struct etcd_head saved)
{
    /* The shard's version floor also reflects newer backups and forced recoveries. */
    int64_t revision = etcd_revision_floor(keyspace->head.revision, keyspace->version);
    etcd_head_renew(&saved, random_id(), 0, 0);
    saved.revision = saved.compacted = revision;
    struct skv_result result = try_write_head(keyspace, saved);
    return result.code == SKV_OK ? CTL_DONE : fail(keyspace, result.outcome, result.code);
}

static int delete_rows(struct keyspace *keyspace)
{
    struct skv_scan *scan = NULL;
    const struct skv_row *row;
    int code = keyspace_mark(keyspace, NULL, true);
    code = code == CTL_DONE
               ? keyspace_scan(keyspace, (struct skv_scan_options){.keys_only = 1}, &scan)
               : code;
    while ((row = keyspace_next(keyspace, scan, &code)) != NULL) {
        struct bytes name;
        enum etcd_row_kind kind;
        uint64_t number;
        if (etcd_row_parse(bytes_of(row->key, row->key_size), &name, &kind, &number) &&
            kind != ETCD_ROW_HEAD) {
            code = keyspace_change(keyspace, (struct skv_step){.kind = SKV_THEN_DELETE,
                                                               .key = row->key,
                                                               .key_size = row->key_size});
        }
    }
    skv_scan_close(scan);
    return code == CTL_DONE ? keyspace_commit(keyspace) : code;
}

int keyspace_empty(struct keyspace *keyspace)
{
    int code = delete_rows(keyspace);
    struct etcd_head empty = etcd_head_first(keyspace->head.id);
    empty.retention = keyspace->head.retention;
    return code == CTL_DONE ? keyspace_unmark(keyspace, empty) : code;
}

int keyspace_delete(struct keyspace *keyspace)
{
    int code = delete_rows(keyspace);
    add_step(keyspace, head_step(keyspace, SKV_THEN_DELETE));
    return code == CTL_DONE ? keyspace_commit(keyspace) : code;
}
