/* See job_snapshot.h. */
#include "mapreduce/job_snapshot.h"

#include "base/assert.h"
#include "client/snapshot/cluster_snapshot.h"
#include "mapreduce/hex_key.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    TAKE_MS = 5000,    /* shorter than JOB_LEASE_MS, after which another worker takes over */
    RESTARTS_MAX = 10, /* lost snapshots of one job */
    TRIES_MAX = 30,    /* to replace one snapshot; they are JOB_LEASE_MS apart */
    TASKS_PER_BATCH = 128,
    CONDITION_COUNT = 2,
};
static_assert(CONDITION_COUNT + 2 * TASKS_PER_BATCH <= (int)SKV_STEPS_MAX, "one transaction");

/* The row as a caller last saw it. */
struct snapshot_row {
    struct skv_client *client;
    const char *id;
    const char *prefix; /* of the job's input */
    json_int_t restarts;
    uint64_t version; /* 0: absent */
};

/* ---- the row ---- */

static bool ignores_addresses;

void job_snapshot_ignore_addresses(void)
{
    ignores_addresses = true;
}

static json_int_t number_of(const json_t *object, const char *name)
{
    return json_integer_value(json_object_get(object, name));
}

const char *job_snapshot_key(char out[JOB_KEY_BYTES], const char *id)
{
    (void)snprintf(out, JOB_KEY_BYTES, JOB_TAG "moment/%s/snapshot", id);
    return out;
}

bool job_snapshot_is_pending(const json_t *row)
{
    return json_object_get(row, "tries") != NULL;
}

static struct snapshot_row row_of(struct skv_client *client, const char *id, const json_t *row,
                                  uint64_t version)
{
    const char *prefix = json_string_value(json_object_get(row, "prefix"));
    return (struct snapshot_row){client, id, prefix != NULL ? prefix : "",
                                 number_of(row, "restarts"), version};
}

static json_t *encode_pending(const struct snapshot_row *row, json_int_t tries)
{
    return json_pack("{s:s, s:I, s:I}", "prefix", row->prefix, "restarts", row->restarts, "tries",
                     tries);
}

/* Bounds outside the input are other users' keys, so they are clipped. */
static json_t *encode_ranges(const char *prefix, const struct shard_map *map)
{
    struct buf end = {0};
    const struct key_interval input = key_interval_of_prefix(bytes_of_string(prefix), &end);
    json_t *ranges = json_array();
    uint32_t first = 0;
    uint32_t count = shard_map_overlap(map, input, &first);
    for (uint32_t i = first; i < first + count; i++) {
        struct key_interval keys =
            key_interval_intersect(input, shard_map_keys(map, map->order[i]));
        (void)json_array_append_new(
            ranges, json_pack("{s:I, s:o, s:o}", "shard", (json_int_t)map->order[i], "start",
                              hex_key_encode(keys.start), "end", hex_key_encode(keys.end)));
    }
    bool ordered = shard_map_prefix(map, input) != NULL;
    buf_deinit(&end);
    return json_pack("{s:I, s:b, s:o}", "map_version", (json_int_t)map->version, "ordered", ordered,
                     "ranges", ranges);
}

static json_t *encode_pinned(const struct snapshot_row *row,
                             const struct cluster_snapshot *snapshot)
{
    char id[17]; /* JSON integers are signed */
    (void)snprintf(id, sizeof(id), "%016llx", (unsigned long long)snapshot->id);
    json_t *groups = json_array(), *shards = json_array();
    for (uint32_t i = 0; i < snapshot->groups.count; i++) {
        const struct snapshot_group *group = &snapshot->groups.items[i];
        (void)json_array_append_new(
            groups, json_pack("{s:I, s:I, s:s}", "id", (json_int_t)group->id, "index",
                              (json_int_t)group->index, "addresses", group->addresses));
    }
    for (uint32_t i = 0; i < snapshot->shard_count; i++) {
        (void)json_array_append_new(shards, json_integer((json_int_t)snapshot->shards[i].group));
    }
    json_t *pinned = json_pack("{s:s, s:I, s:s, s:o, s:o}", "prefix", row->prefix, "restarts",
                               row->restarts, "id", id, "groups", groups, "shards", shards);
    if (snapshot->map->prefix_count > 0) {
        (void)json_object_update_new(pinned, encode_ranges(row->prefix, snapshot->map));
    }
    return pinned;
}

bool job_snapshot_decode(const json_t *row, struct cluster_snapshot *out)
{
    const json_t *groups = json_object_get(row, "groups"), *shards = json_object_get(row, "shards");
    const char *snapshot_id = json_string_value(json_object_get(row, "id"));
    const char *prefix = json_string_value(json_object_get(row, "prefix"));
    *out = (struct cluster_snapshot){0};
    if (snapshot_id == NULL || prefix == NULL || json_array_size(groups) == 0 ||
        json_array_size(shards) == 0) {
        return false;
    }
    out->id = strtoull(snapshot_id, NULL, 16);
    out->range.prefix = bytes_of_string(prefix);
    ARRAY_RESIZE(&out->groups, json_array_size(groups));
    for (uint32_t i = 0; i < out->groups.count; i++) {
        const json_t *group = json_array_get(groups, i);
        const char *addresses =
            ignores_addresses ? NULL : json_string_value(json_object_get(group, "addresses"));
        out->groups.items[i] =
            (struct snapshot_group){.id = (uint64_t)number_of(group, "id"),
                                    .index = (uint64_t)number_of(group, "index"),
                                    .addresses = mem_strdup(addresses != NULL ? addresses : "")};
    }
    out->shard_count = (uint32_t)json_array_size(shards);
    out->shards = mem_calloc(out->shard_count, sizeof(*out->shards));
    for (uint32_t i = 0; i < out->shard_count; i++) {
        uint64_t id = (uint64_t)json_integer_value(json_array_get(shards, i));
        for (uint32_t k = 0; k < out->groups.count; k++) {
            if (out->groups.items[k].id == id) {
                out->shards[i] =
                    (struct snapshot_shard){.group = id, .index = out->groups.items[k].index};
            }
        }
    }
    return true;
}

static struct skv_step step_of(enum skv_step_kind kind, const char *key, const char *value)
{
    return (struct skv_step){.kind = kind,
                             .key = key,
                             .key_size = strlen(key),
                             .value = value,
                             .value_size = value != NULL ? strlen(value) : 0};
}

/* Runs `steps` if the job is live and the row is unchanged. Fills in the first CONDITION_COUNT. */
static int run_if_unchanged(const struct snapshot_row *row, struct skv_step *steps, size_t count)
{
    char live[JOB_KEY_BYTES], key[JOB_KEY_BYTES];
    struct skv_result result;
    steps[0] = step_of(SKV_IF_PRESENT, job_key(live, "live", row->id), NULL);
    steps[1] = step_of(SKV_IF_VERSION, job_snapshot_key(key, row->id), NULL);
    steps[1].version = row->version;
    int code = skv_txn(row->client, steps, count, sizeof(*steps), JOB_ANSWER_MS, &result);
    skv_result_free(&result);
    return code;
}

/* takes `value`. `open_task`: NULL, or the key of a task that must still be open. */
static int write_row(const struct snapshot_row *row, json_t *value, const char *open_task)
{
    char key[JOB_KEY_BYTES];
    char *text = json_dumps(value, JSON_COMPACT);
    struct skv_step steps[CONDITION_COUNT + 2];
    size_t count = CONDITION_COUNT;
    if (open_task != NULL) {
        steps[count++] = step_of(SKV_IF_PRESENT, open_task, NULL);
    }
    steps[count++] = step_of(SKV_THEN_PUT, job_snapshot_key(key, row->id), text);
    int code = run_if_unchanged(row, steps, count);
    free(text);
    json_decref(value);
    return code;
}

/* ---- taking a snapshot ---- */

static int take(const struct snapshot_row *row, struct cluster_snapshot *out,
                char why[SKV_ERROR_TEXT_BYTES])
{
    const struct cluster_snapshot_options options = {
        .range = {.prefix = bytes_of_string(row->prefix)},
        .pin = true,
        .timeout_ns = TAKE_MS * NS_PER_MS};
    return cluster_snapshot_take(row->client, &options, out, why, SKV_ERROR_TEXT_BYTES);
}

/* takes `snapshot`. After an unknown outcome it stays pinned, because the row may name it. */
static int write_pinned(const struct snapshot_row *row, struct cluster_snapshot *snapshot)
{
    int code = write_row(row, encode_pinned(row, snapshot), NULL);
    if (code == SKV_VERSION_MISMATCH) {
        cluster_snapshot_unpin(row->client, snapshot);
    }
    cluster_snapshot_free(snapshot);
    return code;
}

int job_snapshot_create(struct skv_client *client, const char *id, const char *prefix,
                        char why[SKV_ERROR_TEXT_BYTES])
{
    const struct snapshot_row row = {.client = client, .id = id, .prefix = prefix};
    struct cluster_snapshot snapshot;
    int error = take(&row, &snapshot, why);
    if (error == ERR_UNSUPPORTED || error == ERR_DENIED) {
        return client_code(error);
    }
    return error == 0 ? write_pinned(&row, &snapshot)
                      : write_row(&row, encode_pending(&row, 0), NULL);
}

/* ---- a lost snapshot ---- */

int job_snapshot_discard(struct skv_client *client, const struct task_name *name, const json_t *row,
                         const char *why)
{
    char task[JOB_KEY_BYTES];
    struct cluster_snapshot snapshot;
    struct snapshot_row next = row_of(client, name->job, row, name->snapshot_version);
    next.restarts++;
    int code = write_row(&next, encode_pending(&next, 0), job_task_key(task, "todo", name));
    if (code != SKV_OK) {
        return code == SKV_VERSION_MISMATCH ? SKV_OK : code;
    }
    if (next.restarts > RESTARTS_MAX) {
        char text[1024];
        (void)snprintf(text, sizeof(text),
                       "the snapshot of its input was lost %lld times (%s); submit it again when "
                       "no servers are being restarted",
                       (long long)next.restarts, why);
        code = job_end(client, name->job, "failed", text);
    }
    if (job_snapshot_decode(row, &snapshot)) {
        cluster_snapshot_unpin(client, &snapshot);
        cluster_snapshot_free(&snapshot);
    }
    return code;
}

struct finished_tasks {
    const char *id;
    enum job_phase phase;
    size_t count;
    struct {
        char done[JOB_KEY_BYTES], todo[JOB_KEY_BYTES];
        char *value; /* of the reopened task */
    } tasks[TASKS_PER_BATCH];
};

static bool gather_finished(void *context, const struct skv_row *row)
{
    struct finished_tasks *finished = context;
    char digits[9] = "";
    if (row->key_size > 8) {
        memcpy(digits, (const char *)row->key + row->key_size - 8, 8);
    }
    const struct task_name name = {.job = finished->id,
                                   .phase = finished->phase,
                                   .number = (uint32_t)strtoul(digits, NULL, 10)};
    json_t *done = job_row_json(row);
    const json_t *task = json_object_get(done, "task"); /* only map tasks have an input to keep */
    (void)job_task_key(finished->tasks[finished->count].done, "done", &name);
    (void)job_task_key(finished->tasks[finished->count].todo, "todo", &name);
    finished->tasks[finished->count++].value =
        task != NULL ? json_dumps(task, JSON_COMPACT) : mem_strdup("{\"input\":{}}");
    json_decref(done);
    return finished->count < TASKS_PER_BATCH;
}

static int reopen_tasks(const struct snapshot_row *row, enum job_phase phase)
{
    char prefix[JOB_KEY_BYTES], below[2 * JOB_KEY_BYTES];
    struct finished_tasks *finished = mem_alloc(sizeof(*finished));
    struct skv_step *steps = mem_calloc(CONDITION_COUNT + 2 * TASKS_PER_BATCH, sizeof(*steps));
    int code;
    (void)snprintf(below, sizeof(below), "%s/%s/", job_key(prefix, "done", row->id),
                   job_phase_name(phase));
    do {
        size_t count = CONDITION_COUNT;
        *finished = (struct finished_tasks){.id = row->id, .phase = phase};
        code = job_scan_some(row->client, below, TASKS_PER_BATCH, gather_finished, finished);
        for (size_t i = 0; i < finished->count; i++) {
            steps[count++] = step_of(SKV_THEN_DELETE, finished->tasks[i].done, NULL);
            steps[count++] =
                step_of(SKV_THEN_PUT, finished->tasks[i].todo, finished->tasks[i].value);
        }
        code = code == SKV_OK && finished->count > 0 ? run_if_unchanged(row, steps, count) : code;
        for (size_t i = 0; i < finished->count; i++) {
            free(finished->tasks[i].value);
        }
    } while (code == SKV_OK && finished->count == TASKS_PER_BATCH);
    free(steps);
    free(finished);
    return code;
}

/* Raises "tries", which keeps other workers out for a lease, and learns the row's new version. */
static int claim_replacement(struct snapshot_row *row, const json_t *pending)
{
    char key[JOB_KEY_BYTES];
    json_t *now = NULL;
    json_t *claimed = encode_pending(row, number_of(pending, "tries") + 1);
    int code = write_row(row, json_incref(claimed), NULL);
    if (code == SKV_OK) {
        code = job_get(row->client, job_snapshot_key(key, row->id), &now, &row->version);
    }
    code = code == SKV_OK && !json_equal(now, claimed) ? SKV_VERSION_MISMATCH : code;
    json_decref(claimed);
    json_decref(now);
    return code;
}

int job_snapshot_replace(struct skv_client *client, const char *id, const json_t *row,
                         uint64_t version)
{
    char why[SKV_ERROR_TEXT_BYTES] = "", text[SKV_ERROR_TEXT_BYTES + 64];
    struct snapshot_row claimed = row_of(client, id, row, version);
    struct cluster_snapshot snapshot;
    int code = claim_replacement(&claimed, row);
    code = code == SKV_OK ? reopen_tasks(&claimed, JOB_MAP) : code;
    code = code == SKV_OK ? reopen_tasks(&claimed, JOB_REDUCE) : code;
    if (code != SKV_OK) {
        return code;
    }
    int error = take(&claimed, &snapshot, why);
    if (error == 0) {
        return write_pinned(&claimed, &snapshot);
    }
    if (error == ERR_UNSUPPORTED || error == ERR_DENIED ||
        number_of(row, "tries") + 1 >= TRIES_MAX) {
        (void)snprintf(text, sizeof(text), "cannot take a snapshot of its input: %s", why);
        (void)job_end(client, id, "failed", text);
    }
    return client_code(error);
}

/* ---- the pin ---- */

static void with_snapshot(struct skv_client *client, const char *id,
                          void (*action)(struct skv_client *, const struct cluster_snapshot *))
{
    char key[JOB_KEY_BYTES];
    struct cluster_snapshot snapshot;
    json_t *row = NULL;
    if (job_get(client, job_snapshot_key(key, id), &row, NULL) == SKV_OK &&
        job_snapshot_decode(row, &snapshot)) {
        action(client, &snapshot);
        cluster_snapshot_free(&snapshot);
    }
    json_decref(row);
}

void job_snapshot_renew(struct skv_client *client, const char *id)
{
    with_snapshot(client, id, cluster_snapshot_renew);
}

void job_snapshot_unpin(struct skv_client *client, const char *id)
{
    with_snapshot(client, id, cluster_snapshot_unpin);
}
