/* See moment.h. */
#include "backup/write/moment.h"

#include "base/assert.h"
#include "base/threads/semaphore.h"
#include "base/threads/thread.h"
#include "client/controller/controller_client.h"
#include "proto/methods.h"
#include <inttypes.h>
#include <stdio.h>

#define PAUSE_NS (50 * NS_PER_MS) /* before a shard's owner is looked up again */

enum { GROUP_CHECK_S = 1 };     /* between checks whether the group of a pinned view is gone */
enum { COUNT_NS_A_BYTE = 100 }; /* 10 MB a second: a count gives way to programs */

/* ---- questions ---- */

static struct msg_request_header header_of(const struct moment *moment)
{
    return (struct msg_request_header){.cluster_id = client_cluster_id(moment->client),
                                       .map_version = moment->map_version};
}

static void question_answered(void *context, int error, const char *text, struct bytes reply)
{
    struct moment_question *question = context;
    question->error = error;
    (void)snprintf(question->text, sizeof(question->text), "%s", text);
    buf_append_bytes(&question->reply, reply);
    ASSERT(sem_post(&question->answered) == 0);
}

/* takes `request`'s memory */
static int ask(struct moment *moment, struct moment_question *question, const char *method,
               struct buf *request)
{
    ASSERT(!question->asked);
    buf_clear(&question->reply);
    question->text[0] = '\0';
    int error = controller_client_call(client_group_calls(moment->group), method, request,
                                       clock_now_ns(moment->clock) + moment->timeout_ns,
                                       question_answered, question);
    question->asked = error == 0;
    buf_deinit(request);
    return error;
}

/* Ends the call, if there is one, and drops its answer. */
static void cancel(struct moment *moment, struct moment_question *question)
{
    if (question->asked) {
        controller_client_expire(client_group_calls(moment->group), question);
        while (sem_wait(&question->answered) != 0) {
            /* EINTR: a signal */
        }
        question->asked = false;
    }
}

int moment_touch(const struct moment *moment, uint64_t timeout_ns)
{
    struct buf request = {0};
    struct buf reply = {0};
    const struct msg_scan_request message = {.header = header_of(moment),
                                             .shard = moment->shard,
                                             .after_key = moment->range.after,
                                             .before_key = moment->range.before,
                                             .prefix = moment->range.prefix,
                                             .rows_max = 1,
                                             .keys_only = true,
                                             .moment = moment->index};
    msg_scan_request_encode(&message, &request);
    int error =
        controller_client_call_wait(client_group_calls(moment->group), METHOD_KV_SCAN, &request,
                                    clock_now_ns(moment->clock) + timeout_ns, &reply, NULL, 0);
    buf_deinit(&request);
    buf_deinit(&reply);
    return error;
}

/* Whether the group has left the cluster and stopped answering. A call that takes long does not
 * show that, because a checksum may take minutes; so this reads one key of the view. */
static bool group_is_gone(struct moment *moment)
{
    if (!cluster_snapshot_group_has_left(moment->client, moment->group)) {
        return false;
    }
    uint64_t sent_ns = clock_now_ns(moment->clock);
    int error = moment_touch(moment, CLUSTER_SNAPSHOT_SILENCE_NS);
    return cluster_snapshot_note_read(moment->client, moment->group, sent_ns, error);
}

/* False: the group of a pinned view is gone, and the call is still in flight. */
static bool await_answer(struct moment *moment, struct moment_question *question)
{
    /* Every call has its deadline. */
    while (!semaphore_wait_for(&question->answered, GROUP_CHECK_S * NS_PER_S)) {
        if (moment->pinned && group_is_gone(moment)) {
            return sem_trywait(&question->answered) == 0;
        }
    }
    return true;
}

/* What came of it; the answer is in question->reply. */
static int wait_for(struct moment *moment, struct moment_question *question)
{
    ASSERT(question->asked);
    if (!await_answer(moment, question)) {
        cancel(moment, question);
        question->error = ERR_NOT_FOUND;
        (void)snprintf(question->text, sizeof(question->text),
                       "group %" PRIu64 " has left the cluster and does not answer",
                       client_group_id(moment->group));
    }
    question->asked = false;
    if (question->error != 0) {
        (void)snprintf(moment->why, sizeof(moment->why), "%s",
                       question->text[0] != '\0' ? question->text : err_text(question->error));
    }
    return question->error;
}

/* ---- Hold ---- */

static int ask_hold(struct moment *moment, uint32_t until_shard, bool release)
{
    struct buf request = {0};
    const struct msg_hold_request message = {.header = header_of(moment),
                                             .shard = moment->shard,
                                             .moment = moment->index,
                                             .release = release,
                                             .until_shard = until_shard,
                                             .hurry = moment->hurry};
    msg_hold_request_encode(&message, &request);
    return ask(moment, &moment->sums, METHOD_KV_HOLD, &request);
}

static int wait_for_hold(struct moment *moment, struct msg_hold_response *out)
{
    int error = wait_for(moment, &moment->sums);
    return error != 0 ? error : msg_hold_response_decode(buf_view(&moment->sums.reply), out);
}

/* Where the shard is served now; the group that declined may know. */
static void decline(struct moment *moment, int error)
{
    struct msg_admin_response refusal; /* every response has the header in the same place */
    bool routed = moment->sums.reply.size > 0 &&
                  msg_admin_response_decode(buf_view(&moment->sums.reply), &refusal) == 0 &&
                  refusal.header.has_route;
    client_group_release(moment->client, moment->group, moment->shard, error,
                         routed ? &refusal.header.route : NULL);
    moment->group = NULL;
}

static int try_open(struct moment *moment, const struct moment_wanted *wanted)
{
    struct msg_hold_response response;
    int error =
        client_group_use(moment->client, moment->shard, wanted->shard_count, &moment->group);
    if (error != 0) {
        moment->group = NULL;
        (void)snprintf(moment->why, sizeof(moment->why), "no group serves the shard");
        return error;
    }
    if (wanted->index != 0 && client_group_id(moment->group) == wanted->group) {
        moment->index = wanted->index; /* should it not be there any more, reading tells */
        return 0;
    }
    moment->held_ms = clock_wall_ns(moment->clock) / NS_PER_MS;
    error = ask_hold(moment, wanted->until_shard, false);
    error = error != 0 ? error : wait_for_hold(moment, &response);
    if (error != 0) {
        decline(moment, error);
        return error;
    }
    moment->index = response.moment;
    return 0;
}

static bool may_pass(int error)
{
    return error == ERR_WRONG_GROUP || error == ERR_SHARD_MOVING || error == ERR_UNAVAILABLE ||
           error == ERR_TIMEOUT || error == ERR_CONFIG_BEHIND || error == ERR_LEADER_LOST;
}

static void init(struct moment *moment, struct skv_client *client,
                 const struct moment_wanted *wanted, uint64_t timeout_ns)
{
    *moment = (struct moment){.client = client,
                              .clock = client_clock(client),
                              .timeout_ns = timeout_ns,
                              .shard = wanted->shard,
                              .range = wanted->range,
                              .map_version = wanted->map_version};
    ASSERT(sem_init(&moment->pieces[0].answered, 0, 0) == 0);
    ASSERT(sem_init(&moment->pieces[1].answered, 0, 0) == 0);
    ASSERT(sem_init(&moment->sums.answered, 0, 0) == 0);
}

int moment_open(struct moment *moment, struct skv_client *client,
                const struct moment_wanted *wanted, uint64_t timeout_ns)
{
    init(moment, client, wanted, timeout_ns);
    uint64_t deadline_ns = clock_now_ns(moment->clock) + timeout_ns;
    int error;
    while ((error = try_open(moment, wanted)) != 0 && may_pass(error) &&
           clock_now_ns(moment->clock) < deadline_ns) {
        thread_sleep_ns(PAUSE_NS);
    }
    return error;
}

int moment_open_pinned(struct moment *moment, struct skv_client *client,
                       const struct cluster_snapshot *snapshot, uint32_t shard, uint64_t timeout_ns)
{
    init(moment, client, &(struct moment_wanted){.shard = shard}, timeout_ns);
    moment->pinned = true;
    /* With index 0, Kv.Scan would return the current rows. */
    if (shard >= snapshot->shard_count || snapshot->shards[shard].index == 0) {
        (void)snprintf(moment->why, sizeof(moment->why), "the shard is not part of the snapshot");
        return ERR_INVALID;
    }
    moment->index = snapshot->shards[shard].index;
    moment->held_ms = snapshot->began_ms;
    moment->map_version = snapshot->map != NULL ? snapshot->map->version : 0;
    int error = cluster_snapshot_group_use(client, snapshot, shard, &moment->group);
    moment->group = error == 0 ? moment->group : NULL;
    return error;
}

bool moment_is_lost(const struct moment *moment, int error)
{
    return error == ERR_NOT_FOUND || (moment->pinned && cluster_snapshot_is_silence(error));
}

/* ---- rows ---- */

static int ask_piece(struct moment *moment, struct moment_question *question, struct bytes after)
{
    struct buf request = {0};
    const struct msg_scan_request message = {.header = header_of(moment),
                                             .shard = moment->shard,
                                             .after_key = after,
                                             .bytes_max = moment->piece_bytes,
                                             .before_key = moment->range.before,
                                             .prefix = moment->range.prefix,
                                             .keys_only = moment->keys_only,
                                             .moment = moment->index,
                                             .known_version = moment->known_version};
    msg_scan_request_encode(&message, &request);
    return ask(moment, question, METHOD_KV_SCAN, &request);
}

static int check_rows(struct moment *moment)
{
    const struct msg_scan_response *rows = &moment->rows;
    bool good = rows->end || rows->row_count > 0;
    for (uint32_t i = 1; good && i < rows->row_count; i++) {
        good = bytes_compare(rows->rows[i - 1].key, rows->rows[i].key) < 0;
    }
    if (!good) {
        (void)snprintf(moment->why, sizeof(moment->why), "the server returned rows out of order");
    }
    return good ? 0 : ERR_PROTOCOL;
}

int moment_read(struct moment *moment)
{
    struct moment_question *piece = &moment->pieces[moment->piece];
    msg_scan_response_deinit(&moment->rows);
    int error = piece->asked ? 0 : ask_piece(moment, piece, moment->range.after); /* the first */
    error = error != 0 ? error : wait_for(moment, piece);
    error = error != 0 ? error : msg_scan_response_decode(buf_view(&piece->reply), &moment->rows);
    error = error != 0 ? error : check_rows(moment);
    if (error == 0 && !moment->rows.end) {
        moment->piece = 1 - moment->piece;
        error = ask_piece(moment, &moment->pieces[moment->piece],
                          moment->rows.rows[moment->rows.row_count - 1].key);
    }
    return error;
}

void moment_rewind(struct moment *moment, uint64_t known_version)
{
    for (size_t i = 0; i < sizeof(moment->pieces) / sizeof(moment->pieces[0]); i++) {
        if (moment->pieces[i].asked) {
            (void)wait_for(moment, &moment->pieces[i]); /* whatever it is, it is not wanted */
        }
    }
    moment->piece = 0;
    moment->known_version = known_version;
    moment->why[0] = '\0';
}

/* ---- sums ---- */

int moment_ask_sums(struct moment *moment, uint64_t bytes)
{
    moment->timeout_ns += bytes * COUNT_NS_A_BYTE;
    return ask_hold(moment, 0, false);
}

int moment_take_sums(struct moment *moment, struct backup_sums *out)
{
    struct msg_hold_response response;
    int error = wait_for_hold(moment, &response);
    if (error == 0) {
        moment->change = response.rows.version;
        *out =
            (struct backup_sums){response.rows.rows, response.rows.bytes, response.rows.checksum};
    }
    return error;
}

void moment_close(struct moment *moment)
{
    struct moment_question *questions[] = {&moment->pieces[0], &moment->pieces[1], &moment->sums};
    if (moment->client == NULL) {
        return;
    }
    for (size_t i = 0; i < sizeof(questions) / sizeof(questions[0]); i++) {
        if (moment->pinned) {
            cancel(moment, questions[i]); /* its group may be gone, and nothing is released below */
        } else if (questions[i]->asked) {
            (void)wait_for(moment, questions[i]);
        }
    }
    if (moment->group != NULL) {
        /* Nothing depends on the answer: what is not let go now is forgotten later. */
        moment->timeout_ns = NS_PER_S;
        if (moment->index != 0 && !moment->pinned && ask_hold(moment, 0, true) == 0) {
            (void)wait_for(moment, &moment->sums);
        }
        client_group_release(moment->client, moment->group, moment->shard, 0, NULL);
    }
    msg_scan_response_deinit(&moment->rows);
    for (size_t i = 0; i < sizeof(questions) / sizeof(questions[0]); i++) {
        buf_deinit(&questions[i]->reply);
        (void)sem_destroy(&questions[i]->answered);
    }
    moment->client = NULL;
}
