/* Deletes a range: scans its keys, and deletes them with one batch in flight at a time. Scans and
 * commands already follow failovers and migrations.
 *
 * Each key is deleted by a transaction that depends on the version that the scan saw. An attempt
 * whose outcome is unknown may arrive after the deletion has finished, but then it cannot delete a
 * newer value. The condition also keeps the count exact when keys expire or other clients delete
 * them, and gives watchers no duplicate change.
 *
 * After a mismatch, the deletion reads the version again. A key that keeps changing is finally
 * deleted whatever its version. If that attempt has an unknown outcome, the deletion cannot succeed.
 *
 * Adjacent keys of a range shard are first tried as a *run*: one transaction with all their
 * conditions. If it does not succeed, its keys continue singly. After the first run, one tombstone
 * usually deletes the rest of the shard (shard_deletion.h).
 *
 * Leaders refuse to delete a gateway's rows. So that such a deletion fails before it has deleted
 * anything, it first *probes* each reserved prefix in its range for a row.
 *
 * Threads: the caller's, except for on_reply. */
#include "client/range/deletion.h"

#include "base/assert.h"
#include "base/threads/condition.h"
#include "client/access/writer.h"
#include "client/batching.h"
#include "client/client_internal.h"
#include "client/range/shard_deletion.h"
#include "client/sized_options.h"
#include "proto/transaction.h"

#include <stdio.h>
#include <stdlib.h>

enum {
    TIMEOUT_MS_DEFAULT = 10000,
    BATCH_KEYS_DEFAULT = 512,
    BATCH_KEYS_MAX = 4096,
    BATCH_BYTES_MAX = 256 * 1024, /* of the keys that one step adds */
    READ_AHEAD_BYTES = 8 * 1024 * 1024,
    CONDITIONAL_TRIES = 3,
    RUN_KEYS_MAX = 256,
    KEPT_BUFFER_BYTES_MAX = 256,
};

struct entry {
    struct skv_deletion *deletion;
    struct buf key;
    struct buf steps;
    uint64_t version; /* 0: the next command reads it */
    uint32_t mismatches;
    bool was_sent;
    uint32_t command_keys; /* of the command in flight that starts with this entry */
    bool uncertain;        /* an attempt is in flight, or had an unknown outcome */
    bool was_uncertain;    /* before the current attempt */
    enum skv_outcome outcome;
    int code;
    uint64_t reply_version;
};

struct skv_deletion {
    struct skv_client *client;
    uint32_t timeout_ms;
    uint32_t batch_keys;
    bool dry_run;
    deletion_keep_fn keep;
    void *keep_context;
    struct key_interval kept; /* `keep` may return true only for these keys */
    struct buf kept_end;
    struct buf prefix;
    struct buf start; /* of all keys to delete */
    struct buf end;   /* likewise; empty: none */
    bool uses_tombstones;
    struct shard_deletion shard; /* it starts once `count` is 0; its commands use entries[0] */

    const struct gateway_keys *probed; /* NULL: no reserved prefix is left to probe */
    struct skv_scan *probe;

    struct skv_scan *scan;
    bool scan_finished;
    uint64_t row_deadline_ns; /* 0: the scan is not waiting for a row */
    struct entry *entries;    /* [batch_keys]; the first `count` remain to be deleted */
    uint32_t count;
    atomic_uint sent;   /* commands; their entries belong to on_reply until all have replies */
    uint32_t sent_keys; /* they cover so many entries, from the first */
    bool sends_runs;
    struct skv_deletion_progress progress;
    int final_failure; /* an unconditional delete may still arrive */

    pthread_mutex_t mutex; /* guards all below */
    pthread_cond_t batch_done;
    uint32_t replies;
    bool closed; /* the last reply frees the deletion */
};

static void destroy(struct skv_deletion *deletion)
{
    for (uint32_t i = 0; i < deletion->batch_keys; i++) {
        buf_deinit(&deletion->entries[i].key);
        buf_deinit(&deletion->entries[i].steps);
    }
    free(deletion->entries);
    buf_deinit(&deletion->kept_end);
    buf_deinit(&deletion->prefix);
    buf_deinit(&deletion->start);
    buf_deinit(&deletion->end);
    shard_deletion_deinit(&deletion->shard);
    pthread_cond_destroy(&deletion->batch_done);
    pthread_mutex_destroy(&deletion->mutex);
    free(deletion);
}

/* ---- finding keys ---- */

static void add_key(struct skv_deletion *deletion, const struct shard_map *map,
                    const struct skv_row *row)
{
    const struct bytes key = bytes_of(row->key, row->key_size);
    if (deletion->shard.phase == SHARD_DELETION_COUNT) {
        shard_deletion_count(&deletion->shard, row->ttl_ms);
        return;
    }
    const struct key_interval rest = {key, buf_view(&deletion->end)};
    if (deletion->uses_tombstones &&
        shard_deletion_offer(&deletion->shard, map, rest, deletion->kept)) {
        return;
    }
    if (deletion->keep != NULL && deletion->keep(deletion->keep_context, key)) {
        return;
    }
    if (deletion->dry_run) {
        deletion->progress.deleted++;
        return;
    }
    struct entry *entry = &deletion->entries[deletion->count++];
    entry->deletion = deletion;
    entry->version = row->version;
    entry->mismatches = 0;
    entry->was_sent = false;
    entry->uncertain = false;
    buf_clear(&entry->key);
    buf_append_bytes(&entry->key, key);
}

static bool is_throttled(int code)
{
    return code == SKV_BUSY || code == SKV_SLOW_DOWN;
}

static bool is_transient(int code)
{
    return code == SKV_TIMEOUT || code == SKV_UNAVAILABLE || is_throttled(code);
}

/* Returns how long this step may wait for a row. */
static uint32_t begin_row_wait(struct skv_deletion *deletion, uint32_t wait_ms)
{
    if (deletion->row_deadline_ns == 0) {
        deletion->row_deadline_ns =
            clock_now_ns(deletion->client->clock) + deletion->timeout_ms * NS_PER_MS;
    }
    return wait_ms < deletion->timeout_ms ? wait_ms : deletion->timeout_ms;
}

/* After a scan has returned `code` instead of a row. */
static bool may_wait_longer(const struct skv_deletion *deletion, int code)
{
    return is_transient(code) && clock_now_ns(deletion->client->clock) < deletion->row_deadline_ns;
}

/* Waits for one row, and adds those that have arrived with it. */
static int fill_batch(struct skv_deletion *deletion, uint32_t wait_ms)
{
    wait_ms = begin_row_wait(deletion, wait_ms);
    int code = SKV_OK;
    uint32_t rows = 0;
    const struct shard_map *map = NULL;
    for (size_t bytes = 0; rows < deletion->batch_keys && bytes < BATCH_BYTES_MAX &&
                           deletion->shard.phase != SHARD_DELETION_INTENT;
         rows++) {
        const struct skv_row *row = skv_scan_next(deletion->scan, rows == 0 ? wait_ms : 0);
        code = row->code;
        if (code != SKV_OK) {
            break;
        }
        bytes += row->key_size;
        map = map != NULL ? map
                          : client_shard_map(deletion->client); /* the scan may have updated it */
        add_key(deletion, map, row);
    }
    shard_map_unref(map);
    deletion->scan_finished = code == SKV_NOT_FOUND;
    if (rows == 0 && may_wait_longer(deletion, code)) {
        return SKV_OK;
    }
    deletion->row_deadline_ns = 0;
    return deletion->scan_finished || (rows > 0 && is_transient(code)) ? SKV_OK : code;
}

/* ---- deleting them ---- */

static void on_reply(void *context, const struct skv_result *result)
{
    struct entry *entry = context;
    struct skv_deletion *deletion = entry->deletion;
    for (uint32_t i = 0; i < entry->command_keys; i++) {
        entry[i].outcome = result->outcome;
        entry[i].code = result->code;
    }
    entry->reply_version = result->version;
    pthread_mutex_lock(&deletion->mutex);
    bool last = ++deletion->replies == deletion->sent;
    bool abandoned = last && deletion->closed;
    if (last) {
        pthread_cond_signal(&deletion->batch_done);
    }
    pthread_mutex_unlock(&deletion->mutex);
    if (abandoned) {
        destroy(deletion);
    }
}

static void set_uncertain(struct entry *entry, bool uncertain)
{
    entry->deletion->progress.unknown += uncertain;
    entry->deletion->progress.unknown -= entry->uncertain;
    entry->uncertain = uncertain;
}

static bool is_unconditional(const struct entry *entry)
{
    return entry->mismatches >= CONDITIONAL_TRIES;
}

static struct skv_command next_command(struct entry *entry)
{
    struct bytes key = buf_view(&entry->key);
    struct skv_command command = {.op = SKV_TTL, /* reads the version without the value */
                                  .key = key.data,
                                  .key_size = key.size,
                                  .timeout_ms = entry->deletion->timeout_ms};
    if (entry->version != 0) {
        struct txn_step *steps = mem_alloc((size_t)entry->command_keys * 2 * sizeof(*steps));
        for (size_t i = 0; i < entry->command_keys; i++) {
            key = buf_view(&entry[i].key);
            steps[2 * i] = is_unconditional(entry)
                               ? (struct txn_step){.kind = TXN_IF_PRESENT, .key = key}
                               : (struct txn_step){.kind = TXN_IF_VERSION,
                                                   .key = key,
                                                   .version = entry[i].version};
            steps[2 * i + 1] = (struct txn_step){.kind = TXN_DELETE, .key = key};
        }
        buf_clear(&entry->steps);
        txn_put(&entry->steps, steps, 2 * entry->command_keys);
        free(steps);
        command.op = SKV_TXN;
        command.value = entry->steps.data;
        command.value_size = entry->steps.size;
    }
    return command;
}

/* The length of the run that starts at entry `first`; 0: that key is sent singly. */
static uint32_t run_length(const struct skv_deletion *deletion, const struct shard_map *map,
                           uint32_t first)
{
    const struct entry *entries = &deletion->entries[first];
    uint32_t shard = shard_map_find(map, buf_view(&entries->key));
    uint32_t length = 0;
    while (shard_map_is_range(map, shard) && length < RUN_KEYS_MAX &&
           first + length < deletion->count && !entries[length].was_sent &&
           key_interval_has(shard_map_keys(map, shard), buf_view(&entries[length].key))) {
        length++;
    }
    return length;
}

/* Returns the number of commands, which are either all runs or all single. */
static uint32_t plan_batch(struct skv_deletion *deletion, struct skv_command *commands,
                           void **contexts)
{
    const struct shard_map *map = client_shard_map(deletion->client);
    uint32_t count = 0;
    deletion->sends_runs = run_length(deletion, map, 0) > 0;
    for (uint32_t i = 0; i < deletion->count; i += deletion->entries[i].command_keys) {
        struct entry *entry = &deletion->entries[i];
        uint32_t length = run_length(deletion, map, i);
        if ((length > 0) != deletion->sends_runs) {
            break;
        }
        entry->command_keys = length > 0 ? length : 1;
        contexts[count] = entry;
        commands[count++] = next_command(entry);
    }
    shard_map_unref(map);
    return count;
}

/* Sends as many entries as the client's limits allow. */
static int send_batch(struct skv_deletion *deletion)
{
    struct skv_command *commands = mem_calloc(deletion->count, sizeof(*commands));
    void **contexts = mem_calloc(deletion->count, sizeof(*contexts));
    uint32_t count = plan_batch(deletion, commands, contexts);
    /* One locked key must not delay the rest of its run. */
    uint32_t manner = CLIENT_WAITS | (deletion->sends_runs ? CLIENT_OUT_OF_ORDER : 0);
    int error = client_start_together(deletion->client, commands, NULL, count, manner, on_reply,
                                      contexts, &deletion->sent);
    deletion->sent_keys = 0;
    for (uint32_t i = 0; i < deletion->sent; i++) {
        deletion->sent_keys += deletion->entries[deletion->sent_keys].command_keys;
    }
    for (uint32_t i = 0; i < deletion->sent_keys; i++) {
        struct entry *entry = &deletion->entries[i];
        entry->was_sent = true;
        entry->was_uncertain = entry->uncertain;
        set_uncertain(entry, entry->uncertain || entry->version != 0);
    }
    free(contexts);
    free(commands);
    return client_code(error);
}

static bool wait_for_batch(struct skv_deletion *deletion, uint64_t deadline_ns)
{
    pthread_mutex_lock(&deletion->mutex);
    uint64_t now_ns = clock_now_ns(deletion->client->clock);
    while (deletion->replies < deletion->sent && now_ns < deadline_ns) {
        condition_wait_for(&deletion->batch_done, &deletion->mutex, deadline_ns - now_ns);
        now_ns = clock_now_ns(deletion->client->clock);
    }
    bool done = deletion->replies == deletion->sent;
    pthread_mutex_unlock(&deletion->mutex);
    return done;
}

enum reply { REPLY_GONE, REPLY_CHANGED, REPLY_FAILED };

/* A key that a retry finds absent stays in the unknown count: either the earlier attempt or another
 * client deleted it. */
static enum reply count_reply(struct entry *entry)
{
    struct skv_deletion *deletion = entry->deletion;
    if (entry->version == 0) {
        entry->version = entry->code == SKV_OK ? entry->reply_version : 0;
        return entry->code == SKV_NOT_FOUND ? REPLY_GONE
               : entry->code == SKV_OK      ? REPLY_CHANGED
                                            : REPLY_FAILED;
    }
    bool deleted = entry->outcome == SKV_DONE;
    deletion->progress.deleted += deleted;
    set_uncertain(entry, !deleted && (entry->was_uncertain || entry->outcome == SKV_UNKNOWN));
    if (entry->outcome == SKV_UNKNOWN && is_unconditional(entry)) {
        deletion->final_failure = entry->code;
    }
    bool blames_one_key = entry->code == SKV_VERSION_MISMATCH || entry->code == SKV_BUSY;
    if (entry->code == CLIENT_SHARD_RANGE || (deletion->sends_runs && blames_one_key)) {
        return REPLY_CHANGED;
    }
    if (entry->code != SKV_VERSION_MISMATCH) {
        return deleted ? REPLY_GONE : REPLY_FAILED;
    }
    if (is_unconditional(entry)) {
        return REPLY_GONE;
    }
    entry->mismatches++;
    entry->version = 0;
    return REPLY_CHANGED;
}

/* Otherwise every entry would come to hold the memory of a long key or a run. */
static void trim(struct buf *buffer)
{
    if (buffer->size > KEPT_BUFFER_BYTES_MAX) {
        buf_deinit(buffer);
        buf_init(buffer);
    }
}

/* Counts the replies, and keeps the unfinished entries for the next step. */
static int finish_batch(struct skv_deletion *deletion)
{
    int failure = SKV_OK;
    uint32_t kept = 0;
    bool advanced = false;
    for (uint32_t i = 0; i < deletion->count; i++) {
        struct entry *entry = &deletion->entries[i];
        if (i < deletion->sent_keys) {
            trim(&entry->steps);
            enum reply reply = count_reply(entry);
            advanced |= reply != REPLY_FAILED;
            if (reply == REPLY_GONE) {
                trim(&entry->key);
                continue;
            }
            if (reply == REPLY_FAILED && (failure == SKV_OK || is_throttled(failure))) {
                failure = entry->code;
            }
        }
        struct entry spare = deletion->entries[kept];
        deletion->entries[kept++] = *entry;
        *entry = spare;
    }
    deletion->count = kept;
    deletion->sent = 0;
    deletion->replies = 0;
    if (deletion->final_failure != SKV_OK) {
        return deletion->final_failure;
    }
    /* A rate limit may admit less than a batch within the timeout. */
    return advanced && is_throttled(failure) ? SKV_OK : failure;
}

static int step_batch(struct skv_deletion *deletion, uint32_t wait_ms, uint64_t deadline_ns)
{
    /* Its entry remains, so the deletion never finishes. A transient code would invite endless retries. */
    int code = deletion->final_failure != SKV_OK ? SKV_INVALID : SKV_OK;
    if (deletion->count == 0 && !deletion->scan_finished) {
        code = fill_batch(deletion, wait_ms);
    }
    if (code == SKV_OK && deletion->count > 0 && deletion->sent == 0) {
        code = send_batch(deletion);
    }
    if (deletion->sent > 0 && wait_for_batch(deletion, deadline_ns)) {
        code = finish_batch(deletion);
    }
    return code;
}

/* ---- deleting the rest of a shard ---- */

static void close_scan(struct skv_deletion *deletion)
{
    skv_scan_close(deletion->scan);
    deletion->scan = NULL;
}

static int open_scan(struct skv_deletion *deletion, struct key_interval keys, struct skv_scan **out)
{
    const struct skv_scan_options options = {.size = sizeof(options),
                                             .prefix = deletion->prefix.data,
                                             .prefix_size = deletion->prefix.size,
                                             .bytes_max = READ_AHEAD_BYTES,
                                             .keys_only = 1,
                                             .start = keys.start.data,
                                             .start_size = keys.start.size,
                                             .end = keys.end.size > 0 ? keys.end.data : NULL,
                                             .end_size = keys.end.size};
    return skv_scan_open(deletion->client, &options, out, NULL, 0);
}

static int step_command(struct skv_deletion *deletion, uint64_t deadline_ns)
{
    struct entry *entry = deletion->entries;
    if (deletion->sent == 0) {
        close_scan(deletion);
        struct skv_command command = shard_deletion_command(&deletion->shard, deletion->timeout_ms);
        entry->deletion = deletion;
        entry->command_keys = 1;
        int error = client_start_together(deletion->client, &command, NULL, 1, CLIENT_WAITS,
                                          on_reply, (void *[]){entry}, &deletion->sent);
        if (error != 0) {
            return client_code(error);
        }
    }
    if (!wait_for_batch(deletion, deadline_ns)) {
        return SKV_OK;
    }
    deletion->sent = 0;
    deletion->replies = 0;
    if (deletion->shard.phase == SHARD_DELETION_INTENT) {
        deletion->shard.counted_from_ns = clock_now_ns(deletion->client->clock);
    }
    const struct skv_result result = {
        .outcome = entry->outcome, .code = entry->code, .version = entry->reply_version};
    return shard_deletion_reply(&deletion->shard, &result, &deletion->progress);
}

static int step_count(struct skv_deletion *deletion, uint32_t wait_ms)
{
    const struct key_interval keys = shard_deletion_keys(&deletion->shard);
    int code = deletion->scan == NULL ? open_scan(deletion, keys, &deletion->scan) : SKV_OK;
    code = code != SKV_OK ? code : fill_batch(deletion, wait_ms);
    if (deletion->scan_finished) {
        deletion->scan_finished = false;
        deletion->shard.phase = SHARD_DELETION_TOMBSTONE;
    }
    return code;
}

static int resume_scan(struct skv_deletion *deletion)
{
    const struct key_interval keys = shard_deletion_keys(&deletion->shard);
    const struct key_interval rest = {deletion->shard.phase == SHARD_DELETION_DONE ? keys.end
                                                                                   : keys.start,
                                      buf_view(&deletion->end)};
    close_scan(deletion);
    deletion->scan_finished = bytes_equal(rest.start, rest.end);
    int code = deletion->scan_finished ? SKV_OK : open_scan(deletion, rest, &deletion->scan);
    if (code == SKV_OK) {
        deletion->shard.phase = SHARD_DELETION_IDLE;
    }
    return code;
}

/* ---- probing for a gateway's rows ---- */

static struct key_interval keys_of(const struct skv_deletion *deletion)
{
    return (struct key_interval){buf_view(&deletion->start), buf_view(&deletion->end)};
}

void deletion_probe_gateway_rows(struct skv_deletion *deletion)
{
    if (client_writer(deletion->client) != WRITER_GATEWAY) {
        deletion->probed = gateway_keys_next(keys_of(deletion), NULL);
    }
}

static int refuse_gateway_rows(struct skv_deletion *deletion)
{
    char text[SKV_ERROR_TEXT_BYTES];
    (void)snprintf(text, sizeof(text), "%s; or delete a range without them",
                   deletion->probed->refusal);
    pthread_mutex_lock(&deletion->client->mutex);
    router_note_denied(deletion->client->router, text);
    pthread_mutex_unlock(&deletion->client->mutex);
    return SKV_DENIED;
}

static int step_probe(struct skv_deletion *deletion, uint32_t wait_ms)
{
    const struct key_interval keys =
        key_interval_intersect(keys_of(deletion), deletion->probed->keys);
    int code = deletion->probe == NULL ? open_scan(deletion, keys, &deletion->probe) : SKV_OK;
    if (code != SKV_OK) {
        return code;
    }
    code = skv_scan_next(deletion->probe, begin_row_wait(deletion, wait_ms))->code;
    if (may_wait_longer(deletion, code)) {
        return SKV_OK;
    }
    deletion->row_deadline_ns = 0;
    skv_scan_close(deletion->probe);
    deletion->probe = NULL;
    if (code == SKV_NOT_FOUND) {
        deletion->probed = gateway_keys_next(keys_of(deletion), deletion->probed);
        return SKV_OK;
    }
    return code == SKV_OK ? refuse_gateway_rows(deletion) : code;
}

/* ---- steps ---- */

static int step(struct skv_deletion *deletion, uint32_t wait_ms)
{
    if (deletion->probed != NULL) {
        return step_probe(deletion, wait_ms);
    }
    uint64_t now_ns = clock_now_ns(deletion->client->clock);
    uint64_t deadline_ns = now_ns + wait_ms * NS_PER_MS;
    if (deletion->sent == 0) {
        shard_deletion_check_expiry(&deletion->shard, now_ns + deletion->timeout_ms * NS_PER_MS,
                                    &deletion->progress);
    }
    switch (deletion->count > 0 ? SHARD_DELETION_IDLE : deletion->shard.phase) {
    case SHARD_DELETION_IDLE:
        return step_batch(deletion, wait_ms, deadline_ns);
    case SHARD_DELETION_INTENT:
    case SHARD_DELETION_TOMBSTONE:
        return step_command(deletion, deadline_ns);
    case SHARD_DELETION_COUNT:
        return step_count(deletion, wait_ms);
    case SHARD_DELETION_DONE:
    case SHARD_DELETION_DECLINED:
        return resume_scan(deletion);
    }
    UNREACHABLE();
}

int skv_deletion_step(struct skv_deletion *deletion, uint32_t wait_ms,
                      struct skv_deletion_progress *progress)
{
    int code = client__is_inherited(deletion->client) ? SKV_SHUTDOWN : step(deletion, wait_ms);
    *progress = deletion->progress;
    progress->unknown += shard_deletion_unknown(&deletion->shard, deletion->sent > 0);
    progress->finished = deletion->scan_finished && deletion->count == 0;
    return code;
}

/* ---- open and close ---- */

static struct key_interval bounds_of(const struct skv_deletion_options *options)
{
    struct bytes from = options->start_size > 0 ? bytes_of(options->start, options->start_size)
                                                : bytes_of(options->from, options->from_size);
    struct bytes to = options->end_size > 0 ? bytes_of(options->end, options->end_size)
                                            : bytes_of(options->to, options->to_size);
    return (struct key_interval){from, to};
}

/* NULL if the options are valid. skv_scan_open has checked the pointers and sizes. */
static const char *find_mistake(const struct skv_deletion_options *options)
{
    struct bytes from = bounds_of(options).start;
    struct bytes to = bounds_of(options).end;
    if (options->prefix_size == 0 && (from.size == 0 || to.size == 0) && !options->unbounded) {
        return "the range is unbounded; give a non-empty prefix or both of its ends, or set the "
               "option 'unbounded'";
    }
    if (to.size > 0 && bytes_compare(from, to) > 0) {
        return "the start of the range sorts after its end; keys are compared as bytes";
    }
    return options->batch_keys > BATCH_KEYS_MAX ? "batch_keys must be at most 4096" : NULL;
}

static void take_options(struct skv_deletion *deletion, const struct skv_deletion_options *options)
{
    struct bytes prefix = bytes_of(options->prefix, options->prefix_size);
    struct buf storage = {0};
    struct key_interval keys =
        key_interval_intersect(bounds_of(options), key_interval_of_prefix(prefix, &storage));
    if (prefix.size > 0) {
        buf_append_bytes(&deletion->prefix, prefix);
    }
    buf_append_bytes(&deletion->start, keys.start);
    buf_append_bytes(&deletion->end, keys.end);
    const struct shard_map *map = client_shard_map(deletion->client);
    bool is_ordered = !key_interval_is_empty(keys) && shard_map_prefix(map, keys) != NULL;
    shard_map_unref(map);
    buf_deinit(&storage);

    uint32_t default_keys = is_ordered ? BATCH_KEYS_MAX : BATCH_KEYS_DEFAULT;
    deletion->batch_keys = options->batch_keys != 0 ? options->batch_keys : default_keys;
    deletion->timeout_ms = options->timeout_ms != 0 ? options->timeout_ms : TIMEOUT_MS_DEFAULT;
    deletion->dry_run = options->dry_run != 0;
    deletion->uses_tombstones = !deletion->dry_run && options->batch_keys == 0;
    deletion->shard.skips_count = options->skip_count != 0;
    deletion->kept = KEY_INTERVAL_NONE;
    if (!deletion->dry_run) { /* applications count keys with a dry run */
        deletion_probe_gateway_rows(deletion);
    }
}

int skv_deletion_open(struct skv_client *client, const struct skv_deletion_options *options,
                      struct skv_deletion **out, char *why, size_t why_size)
{
    why_size = why != NULL ? why_size : 0;
    struct skv_deletion_options taken;
    if (!sized_options_take(options, offsetof(struct skv_deletion_options, start), &taken,
                            sizeof(taken), "skv_deletion_options", why, why_size)) {
        return SKV_INVALID;
    }
    options = &taken;
    const struct skv_scan_options keys = {.size = sizeof(keys),
                                          .prefix = options->prefix,
                                          .prefix_size = options->prefix_size,
                                          .from = options->from,
                                          .from_size = options->from_size,
                                          .to = options->to,
                                          .to_size = options->to_size,
                                          .bytes_max = READ_AHEAD_BYTES,
                                          .keys_only = 1,
                                          .start = options->start,
                                          .start_size = options->start_size,
                                          .end = options->end,
                                          .end_size = options->end_size};
    struct skv_scan *scan;
    int code = skv_scan_open(client, &keys, &scan, why, why_size);
    if (code != SKV_OK) {
        return code;
    }
    const char *mistake = find_mistake(options);
    if (mistake != NULL) {
        (void)snprintf(why, why_size, "%s", mistake);
        skv_scan_close(scan);
        return SKV_INVALID;
    }
    struct skv_deletion *deletion = mem_calloc(1, sizeof(*deletion));
    deletion->client = client;
    deletion->scan = scan;
    take_options(deletion, options);
    deletion->entries = mem_calloc(deletion->batch_keys, sizeof(*deletion->entries));
    pthread_mutex_init(&deletion->mutex, NULL);
    condition_init(&deletion->batch_done);
    *out = deletion;
    return SKV_OK;
}

void deletion_set_filter(struct skv_deletion *deletion, struct bytes prefix, deletion_keep_fn keep,
                         void *context)
{
    deletion->kept = key_interval_of_prefix(prefix, &deletion->kept_end);
    deletion->keep = keep;
    deletion->keep_context = context;
}

void skv_deletion_close(struct skv_deletion *deletion)
{
    if (deletion == NULL || client__is_inherited(deletion->client)) {
        return;
    }
    skv_scan_close(deletion->probe);
    skv_scan_close(deletion->scan);
    pthread_mutex_lock(&deletion->mutex);
    deletion->closed = true;
    bool idle = deletion->replies == deletion->sent;
    pthread_mutex_unlock(&deletion->mutex);
    if (idle) {
        destroy(deletion);
    }
}

int skv_delete_range(struct skv_client *client, const struct skv_deletion_options *options,
                     struct skv_deletion_progress *progress, char *why, size_t why_size)
{
    *progress = (struct skv_deletion_progress){0};
    struct skv_deletion *deletion;
    int code = skv_deletion_open(client, options, &deletion, why, why_size);
    if (code != SKV_OK) {
        return code;
    }
    while (code == SKV_OK && !progress->finished) {
        code = skv_deletion_step(deletion, SKV_WAIT_FOREVER, progress);
    }
    if (code != SKV_OK && why != NULL) {
        client_reason(client, code, why, why_size);
    }
    skv_deletion_close(deletion);
    return code;
}
