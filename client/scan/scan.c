/* skv_scan_...: drives the merge (client/scan/scan_merge.h) over Kv.Scan.
 *
 * Threads. The user's thread takes rows and asks; answers come on rpc's and are merged there, under
 * scan->mutex. A row that the user has is in memory that only the user's next call frees. Each question
 * under way has a reference, so that closing need not wait for it. */
#include "client/scan/scan_internal.h"

#include "base/assert.h"
#include "base/min_max.h"
#include "base/threads/condition.h"
#include "client/scan/scan_bundler.h"
#include "proto/methods.h"

#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* A question that nobody answers for so long is asked anew, as the shard's owner or its addresses may be
 * others by now. But slow is not silent: then it is given twice as much. */
#define QUESTION_NS (3 * NS_PER_S)
_Static_assert(QUESTION_NS >= CLUSTER_SNAPSHOT_SILENCE_NS, "one failed read shows a lost view");
enum { QUESTION_DOUBLINGS = 3 };
/* Such a page of a range may travel in a bundle. A scan without a limit starts with one, because its
 * reader may stop early. */
enum { SHORT_ROWS = 256 };
#define BYTES_MAX_DEFAULT (64ull * 1024 * 1024)

struct question {
    struct skv_scan *scan;
    struct asked_group *group;
    uint32_t lane;
    uint32_t shard;
    uint64_t sent_ns;
};

/* Mutex held; it is released. */
static void unlock_and_unref(struct skv_scan *scan)
{
    bool last = --scan->references == 0;
    pthread_mutex_unlock(&scan->mutex);
    if (last) {
        scan_merge_destroy(scan->merge);
        scan_groups_destroy(scan->groups);
        scan_range_deinit(&scan->segment.range);
        scan_range_deinit(&scan->range);
        buf_deinit(&scan->cursor);
        free(scan->wanted);
        pthread_cond_destroy(&scan->changed);
        pthread_mutex_destroy(&scan->mutex);
        free(scan);
    }
}

/* ---- questions and answers ---- */

/* The same answer would come again: the user has to know. */
static bool is_final(int error)
{
    switch (error) {
    case ERR_INVALID:
    case ERR_TOO_LARGE:
    case ERR_UNSUPPORTED:
    case ERR_PROTOCOL:
    case ERR_WRONG_CLUSTER:
    case ERR_DENIED:
        return true;
    default:
        return false;
    }
}

/* Mutex held. */
static void note_error(struct skv_scan *scan, int error, const char *text)
{
    if (error == 0) {
        scan->timeouts = 0;
    } else if (error == ERR_TIMEOUT && scan->timeouts < QUESTION_DOUBLINGS) {
        scan->timeouts++;
    }
    if (error != 0) {
        scan->last_error = error;
        (void)snprintf(scan->last_text, sizeof(scan->last_text), "%s", text);
    }
    scan->refusal = is_final(error) ? error : scan->refusal;
}

/* Mutex held. */
static void signal_change(struct skv_scan *scan)
{
    pthread_cond_signal(&scan->changed);
    if (scan->notify != NULL) {
        scan->notify(scan->notify_context);
    }
}

/* Mutex held. */
static void fetch_failed(struct skv_scan *scan, uint32_t lane, uint64_t now_ns)
{
    scan_merge_failed(scan->merge, lane, now_ns);
    scan->phase = scan->phase == BY_GROUP ? LEAVING_GROUPS : scan->phase;
}

/* Mutex held. */
static int take_page(struct skv_scan *scan, uint32_t lane, struct msg_scan_response *response,
                     struct buf *bytes, uint64_t now_ns)
{
    if ((scan->phase == BY_GROUP || scan->phase == LEAVING_GROUPS) &&
        !scan_groups_note_page(scan->groups, lane, response)) {
        fetch_failed(scan, lane, now_ns);
        return 0;
    }
    if (scan->phase == BY_SHARD && scan->groups != NULL) {
        scan_groups_note_shard(scan->groups, lane, response);
    }
    return scan_merge_take(scan->merge, lane, response, bytes, now_ns);
}

static bool admit_page(struct skv_scan *scan, size_t bytes)
{
    pthread_mutex_lock(&scan->mutex);
    scan->largest_page_bytes = max_of(scan->largest_page_bytes, bytes);
    bool is_admitted = !scan->closed && bytes <= scan->page_limit.bytes;
    pthread_mutex_unlock(&scan->mutex);
    return is_admitted;
}

/* Mutex held. The application has one reference, and each fetch another. */
static bool may_fetch(const struct skv_scan *scan)
{
    return scan->largest_page_bytes <= scan->page_limit.bytes &&
           scan->references <= scan->page_limit.in_flight;
}

void scan_limit_pages(struct skv_scan *scan, struct scan_page_limit limit)
{
    pthread_mutex_lock(&scan->mutex);
    scan->page_limit = limit;
    pthread_mutex_unlock(&scan->mutex);
}

size_t scan_largest_page_bytes(struct skv_scan *scan)
{
    pthread_mutex_lock(&scan->mutex);
    size_t bytes = scan->largest_page_bytes;
    pthread_mutex_unlock(&scan->mutex);
    return bytes;
}

static void answered(void *context, int error, const char *text, struct bytes reply)
{
    struct question *question = context;
    struct skv_scan *scan = question->scan;
    struct msg_scan_response response = {0};
    struct buf bytes = {0};
    struct msg_admin_response refusal; /* every response has the header in the same place */
    bool routed = error != 0 && reply.size > 0 && msg_admin_response_decode(reply, &refusal) == 0 &&
                  refusal.header.has_route;
    bool is_admitted = error == 0 && admit_page(scan, reply.size);
    if (is_admitted) {
        buf_append_bytes(&bytes, reply); /* the rows lie in it */
        error = msg_scan_response_decode(buf_view(&bytes), &response);
    }
    bool group_gone = scan->consistent && cluster_snapshot_note_read(scan->client, question->group,
                                                                     question->sent_ns, error);
    client_group_release(scan->client, question->group, question->shard, error,
                         routed ? &refusal.header.route : NULL);
    if (error == ERR_DENIED) {
        pthread_mutex_lock(&scan->client->mutex);
        router_note_denied(scan->client->router, text);
        pthread_mutex_unlock(&scan->client->mutex);
    }
    pthread_mutex_lock(&scan->mutex);
    if (!scan->closed) {
        uint64_t now_ns = clock_now_ns(scan->client->clock);
        if (error == 0 && is_admitted) {
            error = take_page(scan, question->lane, &response, &bytes, now_ns);
        } else {
            fetch_failed(scan, question->lane, now_ns);
        }
        note_error(scan, error, text);
        /* A range's next fetch uses the newest map anyway. */
        scan->is_outdated |= error == ERR_SHARD_RANGE && scan->phase != BY_RANGE;
        if (group_gone ||
            (scan->consistent && (error == ERR_NOT_FOUND || error == ERR_SHARD_RANGE))) {
            scan->failure = ERR_SNAPSHOT_LOST;
        }
        signal_change(scan);
    }
    unlock_and_unref(scan);
    msg_scan_response_deinit(&response);
    buf_deinit(&bytes);
    free(question);
}

/* Mutex held, which no callback of a call needs before this has returned. */
static int send_request(struct skv_scan *scan, uint32_t lane, struct msg_scan_request message,
                        uint64_t now_ns)
{
    struct skv_client *client = scan->client;
    struct asked_group *group;
    const struct cluster_snapshot *snapshot = scan->snapshot;
    int error = snapshot != NULL
                    ? cluster_snapshot_group_use(client, snapshot, message.shard, &group)
                    : client_group_use(client, message.shard, scan->hash_count, &group);
    if (error != 0) {
        return error;
    }
    message.moment = snapshot != NULL ? snapshot->shards[message.shard].index : 0;
    struct buf request = {0};
    msg_scan_request_encode(&message, &request);
    struct question *question = mem_alloc(sizeof(*question));
    *question = (struct question){
        .scan = scan, .group = group, .lane = lane, .shard = message.shard, .sent_ns = now_ns};
    scan->references++;
    uint64_t deadline_ns = now_ns + (QUESTION_NS << scan->timeouts);
    bool is_short = scan->phase == BY_RANGE && snapshot == NULL && message.rows_max <= SHORT_ROWS &&
                    scan->last_error == 0 && scan->largest_page_bytes < SCAN_BYTES_MAX / 2;
    error = is_short ? scan_bundler_call(group->scans, &request, deadline_ns, answered, question)
                     : controller_client_call(group->calls, METHOD_KV_SCAN, &request, deadline_ns,
                                              answered, question);
    if (error != 0) {
        scan->references--;
        client_group_release(client, group, message.shard, 0, NULL);
        free(question);
    }
    buf_deinit(&request);
    return error;
}

/* Mutex held. */
static int ask_range(struct skv_scan *scan, struct msg_scan_request *message, uint64_t now_ns)
{
    const struct shard_map *map = scan__map(scan);
    uint32_t lane = message->shard;
    struct buf storage = {0};
    int error = 0;
    if (scan->limit == 0 && scan->given_count == 0 && scan->range.tag.size == 0) {
        message->rows_max = (uint32_t)min_of(message->rows_max, SHORT_ROWS);
    }
    if (scan_segment_clip(&scan->segment, map, message, &storage,
                          scan_merge_boundary(scan->merge, lane))) {
        error = send_request(scan, lane, *message, now_ns);
    } else {
        scan->is_outdated = true;
        fetch_failed(scan, lane, now_ns);
    }
    buf_deinit(&storage);
    shard_map_unref(map);
    return error;
}

/* Mutex held. */
static int ask(struct skv_scan *scan, const struct scan_fetch *fetch, uint64_t now_ns)
{
    struct msg_scan_request message = {.header = {.cluster_id = scan->client->cluster_id,
                                                  .map_version = scan->segment.map_version},
                                       .shard = fetch->shard,
                                       .after_key = fetch->after,
                                       .before_key = fetch->before,
                                       .rows_max = fetch->rows_max,
                                       .bytes_max = fetch->bytes_max,
                                       .keys_only = fetch->keys_only,
                                       .backward = scan->range.backward};
    if (scan->phase == BY_RANGE) {
        return ask_range(scan, &message, now_ns);
    }
    if (scan->phase == BY_GROUP && !scan_groups_plan(scan->groups, fetch->shard, &message)) {
        fetch_failed(scan, fetch->shard, now_ns);
        return 0;
    }
    return send_request(scan, fetch->shard, message, now_ns);
}

/* Mutex held. */
static void ask_all(struct skv_scan *scan, uint64_t now_ns)
{
    struct scan_fetch fetch;
    if (scan->consistent && (scan->snapshot == NULL || scan->failure != 0)) {
        return;
    }
    if (scan->phase == BY_GROUP && scan_groups_is_short(scan->groups)) {
        scan_merge_stop_prefetching(scan->merge);
    }
    while (scan->phase != LEAVING_GROUPS && !scan->is_outdated && may_fetch(scan) &&
           scan_merge_next_fetch(scan->merge, now_ns, &fetch)) {
        int error = ask(scan, &fetch, now_ns);
        if (error != 0) {
            fetch_failed(scan, fetch.shard, now_ns);
            note_error(scan, error, "");
        }
    }
}

/* scan_pin_options.taken */
static bool snapshot_taken(void *context, const struct cluster_snapshot *snapshot, int error,
                           const char *why)
{
    struct skv_scan *scan = context;
    pthread_mutex_lock(&scan->mutex);
    scan->snapshot = snapshot;
    if (snapshot != NULL) {
        scan__plan_first(scan, scan_merge_last(scan->merge));
    }
    note_error(scan, error, why);
    scan->failure = is_final(error) ? error : 0;
    signal_change(scan);
    pthread_mutex_unlock(&scan->mutex);
    return !is_final(error);
}

/* ---- rows ---- */

/* In the words of shardkv.h. A server that goes, or has lost its majority, is one that is not there. */
static int code_of_failure(int error)
{
    switch (error) {
    case 0:
        return SKV_TIMEOUT;
    case ERR_CANCELED:
    case ERR_SHUTDOWN:
    case ERR_IO:
        return SKV_UNAVAILABLE;
    default:
        return client_code(error);
    }
}

/* Mutex held. */
static uint64_t next_retry_ns(const struct skv_scan *scan)
{
    if (scan->phase == LEAVING_GROUPS || scan->is_outdated) {
        return scan_merge_is_fetching(scan->merge) ? UINT64_MAX : 0;
    }
    bool asks = !scan->consistent || scan->snapshot != NULL;
    return asks && may_fetch(scan) ? scan_merge_wake_ns(scan->merge) : UINT64_MAX;
}

uint64_t client_scan_wake_ns(struct skv_scan *scan)
{
    pthread_mutex_lock(&scan->mutex);
    uint64_t wake_ns = next_retry_ns(scan);
    pthread_mutex_unlock(&scan->mutex);
    return wake_ns;
}

void client_scan_notify(struct skv_scan *scan, void (*notify)(void *context), void *context)
{
    pthread_mutex_lock(&scan->mutex);
    scan->notify = notify;
    scan->notify_context = context;
    pthread_mutex_unlock(&scan->mutex);
}

static void wait_for_answer(struct skv_scan *scan, uint64_t until_ns)
{
    uint64_t wake_ns = next_retry_ns(scan);
    wake_ns = wake_ns < until_ns ? wake_ns : until_ns;
    (void)condition_wait_until(&scan->changed, &scan->mutex, wake_ns);
}

/* Mutex held. Takes the next row if it is known, and sends the fetches that are due. */
static enum scan_step advance(struct skv_scan *scan, uint64_t now_ns,
                              const struct msg_scan_row **row)
{
    enum scan_step step;
    do {
        step = scan_merge_next_row(scan->merge, row);
        ask_all(scan, now_ns);
    } while (step == SCAN_END ? scan__plan_next(scan)
                              : step == SCAN_WAIT && scan__plan_again(scan));
    scan->given_count += step == SCAN_ROW;
    return step;
}

const struct skv_row *skv_scan_next(struct skv_scan *scan, uint32_t timeout_ms)
{
    if (client__is_inherited(scan->client)) {
        scan->row = (struct skv_row){.outcome = SKV_NOT_DONE, .code = SKV_SHUTDOWN};
        return &scan->row;
    }
    const struct msg_scan_row *row = NULL;
    uint64_t now_ns = clock_now_ns(scan->client->clock);
    uint64_t deadline_ns = now_ns + timeout_ms * NS_PER_MS;
    pthread_mutex_lock(&scan->mutex);
    enum scan_step step = advance(scan, now_ns, &row);
    while (step == SCAN_WAIT && scan->refusal == 0 && scan->failure == 0 && now_ns < deadline_ns) {
        wait_for_answer(scan, deadline_ns);
        now_ns = clock_now_ns(scan->client->clock);
        step = advance(scan, now_ns, &row);
    }
    switch (step) {
    case SCAN_ROW:
        scan->row = (struct skv_row){.key = row->key.data,
                                     .key_size = row->key.size,
                                     .value = row->value.data,
                                     .value_size = row->value.size,
                                     .version = row->version,
                                     .ttl_ms = row->ttl_ms};
        scan->last_error = 0;
        break;
    case SCAN_END:
        scan->row = (struct skv_row){.code = SKV_NOT_FOUND};
        break;
    case SCAN_WAIT:
        scan->refusal = scan->failure != 0 ? scan->failure : scan->refusal;
        scan->row = (struct skv_row){
            .outcome = SKV_NOT_DONE,
            .code = code_of_failure(scan->refusal != 0 ? scan->refusal : scan->last_error)};
        scan->refusal = 0;
        break;
    }
    bool has_failed = step == SCAN_WAIT && scan->last_error != 0;
    pthread_mutex_unlock(&scan->mutex);
    if (has_failed) {
        scan->row.code = client__explain(scan->client, scan->row.code);
    }
    return &scan->row;
}

const void *skv_scan_cursor(struct skv_scan *scan, size_t *size)
{
    if (client__is_inherited(scan->client)) {
        *size = 0;
        return "";
    }
    pthread_mutex_lock(&scan->mutex);
    scan_cursor_encode(&scan->range, scan_merge_last(scan->merge), &scan->cursor);
    pthread_mutex_unlock(&scan->mutex);
    *size = scan->cursor.size;
    return scan->cursor.data;
}

uint32_t skv_scan_changed(struct skv_scan *scan)
{
    if (client__is_inherited(scan->client)) {
        return 0;
    }
    pthread_mutex_lock(&scan->mutex);
    uint32_t changed = scan->consistent ? 0 : scan__changed_count(scan);
    pthread_mutex_unlock(&scan->mutex);
    return changed;
}

/* ---- open and close ---- */

static int start_pin(struct skv_scan *scan)
{
    uint32_t shard = (uint32_t)scan->only;
    if ((scan->only != SCAN_ALL_SHARDS ||
         scan_range_one_shard(&scan->range, scan->hash_count, &shard)) &&
        shard < scan->hash_count) {
        scan->wanted = mem_calloc(scan->hash_count, sizeof(*scan->wanted));
        scan->wanted[shard] = true;
    }
    const struct scan_pin_options options = {
        .snapshot = {.wanted = scan->wanted,
                     .range = {.after = buf_view(&scan->range.after),
                               .before = buf_view(&scan->range.before)},
                     .pin = true,
                     .timeout_ns = QUESTION_NS},
        .taken = snapshot_taken,
        .context = scan};
    return scan_pin_create(scan->client, &options, &scan->pin);
}

static int open_scan(struct skv_client *client, const struct skv_scan_options *given, int64_t only,
                     struct skv_scan **out, char *why, size_t why_size)
{
    struct skv_scan_options options;
    struct bytes last = BYTES_EMPTY;
    char unused[SKV_ERROR_TEXT_BYTES];
    if (why == NULL || why_size == 0) {
        why = unused;
        why_size = sizeof(unused);
    }
    why[0] = '\0';
    struct skv_scan *scan = mem_calloc(1, sizeof(*scan));
    scan->client = client;
    int error = scan_options_take(given, &options, why, why_size);
    if (error == 0) {
        error = scan_range_init(&scan->range, &options, why, why_size);
    }
    if (error == 0 && options.cursor != NULL) {
        error =
            scan_cursor_decode(&scan->range, bytes_of(options.cursor, options.cursor_size), &last);
        if (error != 0) {
            (void)snprintf(why, why_size,
                           "the cursor does not belong to a scan with these bounds, tag and "
                           "direction");
        }
    }
    if (error != 0) {
        scan_range_deinit(&scan->range);
        free(scan);
        return client_code(error);
    }
    ASSERT(pthread_mutex_init(&scan->mutex, NULL) == 0);
    condition_init(&scan->changed);
    scan->references = 1;
    scan->page_limit = (struct scan_page_limit){SIZE_MAX, UINT32_MAX};
    scan->only = only;
    scan->consistent = options.consistent != 0;
    scan->keys_only = options.keys_only != 0;
    scan->limit = options.limit;
    scan->bytes_max = options.bytes_max != 0 ? options.bytes_max : BYTES_MAX_DEFAULT;
    scan__plan_first(scan, last);
    if (scan->consistent && (error = start_pin(scan)) != 0) {
        (void)snprintf(why, why_size, "cannot start a thread for the scan's snapshot");
        skv_scan_close(scan);
        return client_code(error);
    }
    *out = scan;
    return 0;
}

int skv_scan_open(struct skv_client *client, const struct skv_scan_options *options,
                  struct skv_scan **out, char *why, size_t why_size)
{
    if (client__is_inherited(client)) {
        (void)snprintf(why, why != NULL ? why_size : 0, CLIENT_INHERITED_TEXT);
        return SKV_SHUTDOWN;
    }
    return open_scan(client, options, SCAN_ALL_SHARDS, out, why, why_size);
}

int scan_open_pinned(struct skv_client *client, const struct cluster_snapshot *snapshot,
                     const struct skv_scan_options *options, struct skv_scan **out)
{
    ASSERT(options->consistent == 0);
    struct skv_scan *scan = NULL;
    int code = open_scan(client, options, SCAN_ALL_SHARDS, &scan, NULL, 0);
    if (scan != NULL) { /* it has fetched nothing yet, and plans again for the snapshot's groups */
        scan->consistent = true;
        (void)snapshot_taken(scan, snapshot, 0, "");
    }
    *out = scan;
    return code;
}

int client_scan_shard(struct skv_client *client, uint32_t shard,
                      const struct skv_scan_options *options, struct skv_scan **out, char *why,
                      size_t why_size)
{
    return open_scan(client, options, shard, out, why, why_size);
}

int client_scan_error(struct skv_scan *scan, char *text, size_t text_size)
{
    pthread_mutex_lock(&scan->mutex);
    int error = scan->last_error;
    (void)snprintf(text, text_size, "%s", error != 0 ? scan->last_text : "");
    pthread_mutex_unlock(&scan->mutex);
    return error;
}

void skv_scan_close(struct skv_scan *scan)
{
    if (scan != NULL && !client__is_inherited(scan->client)) {
        scan_pin_destroy(scan->pin);
        pthread_mutex_lock(&scan->mutex);
        scan->closed = true;
        unlock_and_unref(scan);
    }
}
