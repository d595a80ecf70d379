/* See filler.h.
 *
 * A table is refused when its shard is written to while it is under way. So the rows of a piece that go one by one are put
 * after its answer, and have ended before the shard's next piece leaves. */
#include "backup/restore/filler.h"

#include "base/assert.h"
#include "base/crc32c.h"
#include "client/client_internal.h"
#include "backup/restore/fill_bound.h"
#include "backup/restore/spread.h"
#include "proto/fill_rows.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"
#include "proto/shard_hash.h"
#include <semaphore.h>
#include <stdlib.h>
#include <string.h>

enum {
    CALLS_MAX = SPREAD_MAX,
    REFUSALS_MAX = 2, /* in a row; then the shard gets no more pieces */
};

struct piece {
    struct buf rows; /* fill_rows.h */
    uint64_t count;
    struct buf expiring; /* the same, each behind a varint: the time that it has left */
    size_t bytes;        /* of both, by fill_row_bytes */
};

struct target { /* a shard of the cluster */
    struct piece gathered;
    uint32_t refusals;
    uint64_t version;     /* that it has behind its last table; 0: it has none */
    uint64_t version_below; /* for its next piece; 0: unknown */
    bool had_single_rows; /* since its last piece left */
};

struct call {
    uint32_t shard;
    struct piece piece;
    struct asked_group *group;
    sem_t answered;
    int error; /* these two once it is */
    struct msg_fill_response response;
};

struct filler {
    struct filler_options options;
    struct target *targets;
    struct call *calls[CALLS_MAX]; /* under way, the oldest first */
    size_t call_count;
    bool given_up; /* no piece would fare better than the last one */
    bool in_doubt; /* a piece was not read back, or its shard had changed since the one before */
    struct filler_counts counts;
};

/* ---- one by one ---- */

/* `all`: else those that expire. Leaves `piece` empty. */
static void hand_back(struct filler *filler, uint32_t shard, struct piece *piece, bool all)
{
    const struct filler_options *options = &filler->options;
    struct reader reader = reader_of(all ? buf_view(&piece->rows) : BYTES_EMPTY);
    struct fill_row row;
    filler->targets[shard].had_single_rows |= reader_left(&reader) > 0 || piece->expiring.size > 0;
    while (fill_rows_next(&reader, &row)) {
        options->put(options->context, &(struct shard_row){.key = row.key, .value = row.value});
    }
    reader = reader_of(buf_view(&piece->expiring));
    for (uint64_t ttl_ms = get_varint(&reader); fill_rows_next(&reader, &row);
         ttl_ms = get_varint(&reader)) {
        options->put(options->context,
                     &(struct shard_row){.key = row.key, .ttl_ms = ttl_ms, .value = row.value});
    }
    buf_deinit(&piece->rows);
    buf_deinit(&piece->expiring);
    *piece = (struct piece){0};
}

static bool takes_pieces(const struct filler *filler, uint32_t shard)
{
    return !filler->given_up && filler->targets[shard].refusals < REFUSALS_MAX;
}

/* ---- answers ---- */

/* controller_done_fn */
static void answered(void *context, int error, const char *text, struct bytes reply)
{
    (void)text;
    struct call *call = context;
    call->error = error;
    if (msg_fill_response_decode(reply, &call->response) != 0) {
        call->response = (struct msg_fill_response){0};
    }
    ASSERT(sem_post(&call->answered) == 0);
}

/* Only this shard's matter, and told at once. After any other, each further piece might wait for its deadline. */
static bool is_refusal(int error)
{
    return error == ERR_VERSION_MISMATCH || error == ERR_UNSUPPORTED || error == ERR_TOO_LARGE ||
           error == ERR_WRONG_GROUP || error == ERR_SHARD_MOVING;
}

/* True: the cluster has the piece's rows. */
static bool count_answer(struct filler *filler, const struct call *call)
{
    struct target *target = &filler->targets[call->shard];
    bool there = call->error == ERR_EXISTS && call->response.same && !filler->options.overwrite;
    target->version_below = call->response.version_below;
    if (call->error == 0 || there) {
        bool before = there && !filler->options.was_empty;
        *(before ? &filler->counts.there : &filler->counts.put) += call->piece.count;
        filler->in_doubt |=
            !call->response.same ||
            (target->version != 0 && target->version != call->response.shard_version);
        target->version = call->response.shard_version + (there ? 0 : call->piece.count);
        target->refusals = 0;
        return true;
    }
    if (is_refusal(call->error)) {
        target->refusals++;
    } else if (call->error != ERR_EXISTS) { /* the next span may be empty */
        filler->given_up = true;
    }
    return false;
}

/* Ends: every call has its deadline. */
static void settle_call(struct filler *filler, size_t at)
{
    struct call *call = filler->calls[at];
    while (sem_wait(&call->answered) != 0) {
        /* EINTR: a signal */
    }
    filler->call_count--;
    memmove(&filler->calls[at], &filler->calls[at + 1],
            (filler->call_count - at) * sizeof(struct call *));
    const struct msg_response_header *header = &call->response.header;
    client__group_release(filler->options.client, call->group, call->shard, call->error,
                          header->has_route ? &header->route : NULL);
    hand_back(filler, call->shard, &call->piece, !count_answer(filler, call));
    (void)sem_destroy(&call->answered);
    free(call);
}

/* Until neither the shard, nor its group, nor this program has too many under way for one more. */
static void make_room(struct filler *filler, uint32_t shard)
{
    const uint64_t *owners = filler->options.config->owners;
    uint32_t of_group = 0;
    for (size_t i = filler->call_count; i > 0; i--) {
        uint32_t other = filler->calls[i - 1]->shard;
        if (other == shard ||
            (owners[other] == owners[shard] && ++of_group >= SPREAD_PIECES_A_GROUP)) {
            settle_call(filler, i - 1);
        }
    }
    if (filler->call_count == CALLS_MAX) {
        settle_call(filler, 0);
    }
}

/* ---- pieces ---- */

/* False: nothing has left. */
static bool start_call(struct filler *filler, struct call *call)
{
    const struct filler_options *options = &filler->options;
    struct skv_client *client = options->client;
    if (client__group_use(client, call->shard, options->config->shard_count, &call->group) != 0) {
        return false;
    }
    struct bytes rows = buf_view(&call->piece.rows);
    uint64_t deadline_ns = clock_now_ns(client->clock) + options->timeout_ns;
    struct msg_fill_request message = {.header = {.cluster_id = client->cluster_id},
                                       .shard = call->shard,
                                       .prefix = options->prefix,
                                       .rows = rows,
                                       .rows_crc32c = crc32c_extend(0, rows.data, rows.size),
                                       .version_below = filler->targets[call->shard].version_below};
    call->error = fill_bound_set(call->group, &message, deadline_ns, &call->response);
    if (call->error != 0) { /* it counts as the answer */
        ASSERT(sem_post(&call->answered) == 0);
        return true;
    }
    struct buf request = {0};
    msg_fill_request_encode(&message, &request);
    int error = controller_client_call(call->group->calls, METHOD_KV_FILL, &request, deadline_ns,
                                       answered, call);
    buf_deinit(&request);
    if (error != 0) {
        client__group_release(client, call->group, call->shard, error, NULL);
    }
    return error == 0;
}

/* What is left at a shard's end is a table however small, if the rest was: its rows are read back with it. */
static bool is_worth_a_table(const struct target *target)
{
    const struct piece *piece = &target->gathered;
    size_t bytes = piece->rows.size + piece->count * FILL_ROW_OVERHEAD_BYTES;
    return bytes >= SPREAD_SHARD_BYTES_MIN / 2 ||
           (piece->count > 0 && piece->expiring.size == 0 && target->version != 0);
}

static void send_piece(struct filler *filler, uint32_t shard)
{
    struct target *target = &filler->targets[shard];
    make_room(filler, shard);
    if (!takes_pieces(filler, shard) || !is_worth_a_table(target)) {
        hand_back(filler, shard, &target->gathered, true);
        return;
    }
    if (target->had_single_rows) {
        filler->options.wait(filler->options.context);
        target->had_single_rows = false;
        target->version_below = 0;
    }
    struct call *call = mem_calloc(1, sizeof(*call));
    *call = (struct call){.shard = shard, .piece = target->gathered};
    target->gathered = (struct piece){0};
    ASSERT(sem_init(&call->answered, 0, 0) == 0);
    if (start_call(filler, call)) {
        filler->calls[filler->call_count++] = call;
        return;
    }
    hand_back(filler, shard, &call->piece, true);
    (void)sem_destroy(&call->answered);
    free(call);
}

void filler_add(struct filler *filler, const struct shard_row *row)
{
    const struct filler_options *options = &filler->options;
    const struct fill_row packed = {row->key, row->value};
    uint32_t shard = shard_of_key(row->key, options->config->shard_count);
    struct piece *piece = &filler->targets[shard].gathered;
    if (piece->bytes > 0 && piece->bytes + fill_row_bytes(packed) > options->piece_bytes) {
        send_piece(filler, shard);
    }
    if (!takes_pieces(filler, shard)) {
        options->put(options->context, row);
        return;
    }
    piece->bytes += fill_row_bytes(packed);
    if (row->ttl_ms != 0) {
        put_varint(&piece->expiring, row->ttl_ms);
        fill_rows_put(&piece->expiring, packed);
        return;
    }
    if (piece->count++ == 0) {
        (void)buf_reserve(&piece->rows, options->piece_bytes);
    }
    fill_rows_put(&piece->rows, packed);
}

void filler_end_shard(struct filler *filler, uint32_t shard)
{
    if (filler->targets[shard].gathered.bytes > 0) {
        send_piece(filler, shard);
    }
}

/* ---- the whole ---- */

struct filler *filler_create(const struct filler_options *options)
{
    ASSERT_CMP(options->piece_bytes, <=, FILL_BYTES_MAX);
    struct filler *filler = mem_calloc(1, sizeof(*filler));
    filler->options = *options;
    filler->targets = mem_calloc(options->config->shard_count, sizeof(*filler->targets));
    return filler;
}

void filler_settle(struct filler *filler)
{
    while (filler->call_count > 0) {
        settle_call(filler, 0);
    }
}

/* 0: it is not known. */
static uint64_t ask_version(const struct filler *filler, uint32_t shard)
{
    const struct filler_options *options = &filler->options;
    struct skv_client *client = options->client;
    struct asked_group *group;
    if (client__group_use(client, shard, options->config->shard_count, &group) != 0) {
        return 0;
    }
    struct buf request = {0};
    struct buf reply = {0};
    struct msg_scan_response response = {0};
    msg_scan_request_encode(&(struct msg_scan_request){.header = {.cluster_id = client->cluster_id},
                                                       .shard = shard,
                                                       .prefix = options->prefix,
                                                       .rows_max = 1,
                                                       .keys_only = true},
                            &request);
    int error = controller_client_call_wait(group->calls, METHOD_KV_SCAN, &request,
                                            clock_now_ns(client->clock) + options->timeout_ns,
                                            &reply, NULL, 0);
    client__group_release(client, group, shard, error, NULL);
    error = error != 0 ? error : msg_scan_response_decode(buf_view(&reply), &response);
    uint64_t version = error == 0 ? response.shard_version : 0;
    msg_scan_response_deinit(&response);
    buf_deinit(&request);
    buf_deinit(&reply);
    return version;
}

/* A piece may have been read hours ago. Since then programs may have written, or its group gone back to an older disk. */
bool filler_is_confirmed(struct filler *filler)
{
    for (uint32_t i = 0; i < filler->options.config->shard_count && !filler->in_doubt; i++) {
        uint64_t version = filler->targets[i].version;
        filler->in_doubt = version != 0 && ask_version(filler, i) != version;
    }
    return !filler->in_doubt;
}

struct filler_counts filler_counts(const struct filler *filler)
{
    return filler->counts;
}

void filler_destroy(struct filler *filler)
{
    if (filler == NULL) {
        return;
    }
    ASSERT_CMP(filler->call_count, ==, 0);
    for (uint32_t i = 0; i < filler->options.config->shard_count; i++) {
        buf_deinit(&filler->targets[i].gathered.rows);
        buf_deinit(&filler->targets[i].gathered.expiring);
    }
    free(filler->targets);
    free(filler);
}
