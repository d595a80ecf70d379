/* skv_scan_...: drives the merge (client/scan/scan_merge.h) over Kv.Scan.
 *
 * Threads. The user's thread takes rows and asks; answers come on rpc's and are merged there, under
 * scan->mutex. A row that the user has is in memory that only the user's next call frees. Each question
 * under way has a reference, so that closing need not wait for it. */
#include "base/threads/condition.h"
#include "client/client_internal.h"
#include "client/scan/scan_groups.h"
#include "client/scan/scan_merge.h"
#include "client/scan/scan_pages.h"
#include "client/scan/scan_pin.h"

#include "base/assert.h"
#include "base/min_max.h"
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
#define BYTES_MAX_DEFAULT (64ull * 1024 * 1024)

enum scan_phase { /* what the lanes of the merge are: see scan_groups.h */
                  BY_SHARD,
                  BY_GROUP,
                  LEAVING_GROUPS, /* BY_SHARD follows when the pages already requested are used up */
};

struct skv_scan {
    struct skv_client *client;
    struct scan_range range;
    uint32_t shard_count; /* of the cluster, when it was opened */
    uint64_t limit;
    struct buf cursor;
    struct skv_row row;
    bool all_shards;
    bool consistent;
    bool *wanted;         /* [shard_count] of a consistent scan over one shard; else NULL */
    struct scan_pin *pin; /* of a consistent scan */

    pthread_mutex_t mutex; /* guards all below */
    pthread_cond_t changed;
    struct scan_merge *merge;
    enum scan_phase phase;
    struct scan_groups *groups; /* NULL: the scan began BY_SHARD */
    uint32_t references;
    bool closed;
    struct scan_page_limit page_limit;
    size_t largest_page_bytes;
    void (*notify)(void *context); /* or NULL */
    void *notify_context;
    uint32_t timeouts; /* questions without an answer since there was one */
    int last_error;    /* of what was asked since a row was given; 0: nothing has failed */
    char last_text[RPC_ERROR_TEXT_BYTES_MAX];
    int refusal; /* an error that does not pass, not yet told */
    /* Of a consistent scan: */
    const struct cluster_snapshot *snapshot; /* NULL: not taken yet */
    int failure;                             /* that ends the scan */
};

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
    case ERR_SHARD_RANGE:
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
    if (scan->phase != BY_SHARD && !scan_groups_note_page(scan->groups, lane, response)) {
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
    client__group_release(scan->client, question->group, question->shard, error,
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
        if (group_gone || (scan->consistent && error == ERR_NOT_FOUND)) {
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
static int ask(struct skv_scan *scan, const struct scan_fetch *fetch, uint64_t now_ns)
{
    struct skv_client *client = scan->client;
    struct msg_scan_request message = {.header = {.cluster_id = client->cluster_id},
                                       .shard = fetch->shard,
                                       .after_key = fetch->after,
                                       .before_key = fetch->before,
                                       .rows_max = fetch->rows_max,
                                       .bytes_max = fetch->bytes_max,
                                       .keys_only = fetch->keys_only,
                                       .backward = scan->range.backward};
    if (scan->phase == BY_GROUP && !scan_groups_plan(scan->groups, fetch->shard, &message)) {
        fetch_failed(scan, fetch->shard, now_ns);
        return 0;
    }
    struct asked_group *group;
    const struct cluster_snapshot *snapshot = scan->snapshot;
    int error = snapshot != NULL
                    ? cluster_snapshot_group_use(client, snapshot, message.shard, &group)
                    : client__group_use(client, message.shard, scan->shard_count, &group);
    if (error != 0) {
        return error;
    }
    message.moment = snapshot != NULL ? snapshot->shards[message.shard].index : 0;
    struct buf request = {0};
    msg_scan_request_encode(&message, &request);
    struct question *question = mem_alloc(sizeof(*question));
    *question = (struct question){.scan = scan,
                                  .group = group,
                                  .lane = fetch->shard,
                                  .shard = message.shard,
                                  .sent_ns = now_ns};
    scan->references++;
    error = controller_client_call(group->calls, METHOD_KV_SCAN, &request,
                                   now_ns + (QUESTION_NS << scan->timeouts), answered, question);
    if (error != 0) {
        scan->references--;
        client__group_release(client, group, message.shard, 0, NULL);
        free(question);
    }
    buf_deinit(&request);
    return error;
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
    while (scan->phase != LEAVING_GROUPS && may_fetch(scan) &&
           scan_merge_next_fetch(scan->merge, now_ns, &fetch)) {
        int error = ask(scan, &fetch, now_ns);
        if (error != 0) {
            fetch_failed(scan, fetch.shard, now_ns);
            note_error(scan, error, "");
        }
    }
}

/* Before the first fetch of a scan over all shards. Returns the number of lanes. */
static uint32_t plan_groups(struct skv_scan *scan)
{
    struct skv_client *client = scan->client;
    uint64_t *owners = mem_calloc((size_t)scan->shard_count + 1, sizeof(*owners));
    pthread_mutex_lock(&client->mutex);
    bool same_cluster = router_shard_count(client->router) == scan->shard_count;
    for (uint32_t shard = 0; same_cluster && shard < scan->shard_count; shard++) {
        owners[shard] = scan->snapshot != NULL ? scan->snapshot->shards[shard].group
                                               : router_server_id(client->router, shard);
    }
    pthread_mutex_unlock(&client->mutex);
    scan->groups = scan_groups_create(owners, scan->shard_count, scan->limit);
    free(owners);
    scan->phase = scan->groups != NULL ? BY_GROUP : BY_SHARD;
    return scan->groups != NULL ? scan_groups_lane_count(scan->groups) : scan->shard_count;
}

/* scan_pin_options.taken */
static bool snapshot_taken(void *context, const struct cluster_snapshot *snapshot, int error,
                           const char *why)
{
    struct skv_scan *scan = context;
    pthread_mutex_lock(&scan->mutex);
    scan->snapshot = snapshot;
    if (snapshot != NULL && scan->all_shards) {
        scan->merge = scan_merge_restart(scan->merge, plan_groups(scan));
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
        return client__code(error);
    }
}

/* Mutex held. */
static uint64_t next_retry_ns(const struct skv_scan *scan)
{
    if (scan->phase == LEAVING_GROUPS) {
        return scan_merge_is_fetching(scan->merge) ? UINT64_MAX : 0;
    }
    bool asks = !scan->consistent || scan->snapshot != NULL;
    return asks && may_fetch(scan) ? scan_merge_wake_ns(scan->merge) : UINT64_MAX;
}

uint64_t client__scan_wake_ns(struct skv_scan *scan)
{
    pthread_mutex_lock(&scan->mutex);
    uint64_t wake_ns = next_retry_ns(scan);
    pthread_mutex_unlock(&scan->mutex);
    return wake_ns;
}

void client__scan_notify(struct skv_scan *scan, void (*notify)(void *context), void *context)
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
    enum scan_step step = scan_merge_next_row(scan->merge, row);
    ask_all(scan, now_ns);
    if (step == SCAN_WAIT && scan->phase == LEAVING_GROUPS &&
        !scan_merge_is_fetching(scan->merge)) {
        scan->merge = scan_merge_restart(scan->merge, scan->shard_count);
        scan->phase = BY_SHARD;
        ask_all(scan, now_ns);
    }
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
    pthread_mutex_unlock(&scan->mutex);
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
    uint32_t changed = scan->consistent       ? 0
                       : scan->groups != NULL ? scan_groups_changed(scan->groups)
                                              : scan_merge_changed(scan->merge);
    pthread_mutex_unlock(&scan->mutex);
    return changed;
}

/* ---- open and close ---- */

enum { ALL_SHARDS = -1 };

static void create_merge(struct skv_scan *scan, const struct skv_scan_options *options,
                         struct bytes last, int64_t only)
{
    struct skv_client *client = scan->client;
    pthread_mutex_lock(&client->mutex);
    scan->shard_count = router_shard_count(client->router);
    pthread_mutex_unlock(&client->mutex);
    uint32_t shard = only != ALL_SHARDS ? (uint32_t)only : 0;
    bool one = only != ALL_SHARDS || scan_range_one_shard(&scan->range, scan->shard_count, &shard);
    scan->consistent = options->consistent != 0;
    scan->all_shards = !one;
    scan->limit = options->limit;
    const struct scan_merge_options merge = {
        .range = &scan->range,
        .last = last,
        .first_shard = shard,
        .shard_count = one || scan->consistent ? 1 : plan_groups(scan), /* or in snapshot_taken */
        .limit = options->limit,
        .bytes_max = options->bytes_max != 0 ? options->bytes_max : BYTES_MAX_DEFAULT,
        .keys_only = options->keys_only != 0};
    scan->merge = scan_merge_create(&merge);
    if (scan->consistent && one && shard < scan->shard_count) {
        scan->wanted = mem_calloc(scan->shard_count, sizeof(*scan->wanted));
        scan->wanted[shard] = true;
    }
}

static int start_pin(struct skv_scan *scan)
{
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
        return client__code(error);
    }
    ASSERT(pthread_mutex_init(&scan->mutex, NULL) == 0);
    condition_init(&scan->changed);
    scan->references = 1;
    scan->page_limit = (struct scan_page_limit){SIZE_MAX, UINT32_MAX};
    create_merge(scan, &options, last, only);
    if (scan->consistent && (error = start_pin(scan)) != 0) {
        (void)snprintf(why, why_size, "cannot start a thread for the scan's snapshot");
        skv_scan_close(scan);
        return client__code(error);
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
    return open_scan(client, options, ALL_SHARDS, out, why, why_size);
}

int scan_open_pinned(struct skv_client *client, const struct cluster_snapshot *snapshot,
                     const struct skv_scan_options *options, struct skv_scan **out)
{
    ASSERT(options->consistent == 0);
    struct skv_scan *scan = NULL;
    int code = open_scan(client, options, ALL_SHARDS, &scan, NULL, 0);
    if (scan != NULL) { /* it has fetched nothing yet, and plans again for the snapshot's groups */
        scan->consistent = true;
        scan_groups_destroy(scan->groups);
        scan->groups = NULL;
        (void)snapshot_taken(scan, snapshot, 0, "");
    }
    *out = scan;
    return code;
}

int client__scan_shard(struct skv_client *client, uint32_t shard,
                       const struct skv_scan_options *options, struct skv_scan **out, char *why,
                       size_t why_size)
{
    return open_scan(client, options, shard, out, why, why_size);
}

int client__scan_error(struct skv_scan *scan, char *text, size_t text_size)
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
