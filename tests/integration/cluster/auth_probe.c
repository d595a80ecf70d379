/* Calls every method that a server of a cluster with rights has, as the tables of
 * proto/methods.h and proto/operations.h name them, and tells which of them was refused, or let
 * in, other than the rights of the caller say.
 *
 *   auth_probe HOST:PORT replicas|controllers RIGHTS CA CERTIFICATE KEY [TOKEN [pause]]
 *
 * RIGHTS: a sum of enum right, which the caller has for keys that begin with "k/" (an
 * administrator for all). Requests are as empty as can be, so what is let in changes nothing.
 * Instead of a sum: "waiting" for a server that has not received the rules, "empty" if it has no
 * members either. With "pause", it connects, prints a line, and waits until standard input is closed.
 * Exits with 0 when all is as it should be. */
#include "base/clock.h"
#include "base/rpc/rpc.h"
#include "base/vfs/vfs.h"
#include "cluster/policy/roles.h"
#include "proto/command.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"
#include "proto/shard_hash.h"
#include "proto/transaction.h"
#include <semaphore.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

enum { PEM_BYTES_MAX = 100000, SHARD_COUNT = 8 /* of the cluster under test */ };

static const struct row {
    const char *name;
    unsigned served_by;
    enum method_for whom;
    enum op_kind kind;
} rows[] = {
#define ROW(NAME, word, path, by, needs, whom) {path, by, whom, (enum op_kind)0},
#define OPERATION_ROW(NAME, number, word, Method, access, arguments, level, others, help, more)    \
    {METHOD_KV_##NAME, METHOD_BY_REPLICAS, METHOD_FOR_KEYS, OP_##NAME},
    OPERATIONS_ALL(OPERATION_ROW) METHODS(ROW) METHODS_STANDARD(ROW) METHODS_API(ROW)};

static bool is_stream(const char *name)
{
    static const char *const streams[] = {METHOD_KV_BATCH,
                                          METHOD_KV_WATCH,
                                          METHOD_PEER_MESSAGES,
                                          METHOD_HEALTH_WATCH,
                                          METHOD_CONTROLLER_WATCH,
                                          METHOD_REFLECTION,
                                          METHOD_REFLECTION_ALPHA,
                                          METHOD_API_SCAN,
                                          METHOD_API_WATCH,
                                          METHOD_API_DELETE_RANGE,
                                          METHOD_API_SNAPSHOT_STREAM,
                                          METHOD_API_INTERACT,
                                          METHOD_CONTROLLER_GRANTS};
    for (size_t i = 0; i < sizeof(streams) / sizeof(streams[0]); i++) {
        if (strcmp(streams[i], name) == 0) {
            return true;
        }
    }
    return false;
}

static bool is_allowed(const struct row *row, uint32_t rights)
{
    bool admin = (rights & RIGHT_ADMIN) != 0;
    switch (row->whom) {
    case METHOD_FOR_NONE:
        return true;
    case METHOD_FOR_USER:
        return rights != 0;
    case METHOD_FOR_ADMIN:
        return admin;
    case METHOD_FOR_NODE:
        return (rights & RIGHT_NODE) != 0;
    case METHOD_FOR_STAFF:
        return admin || (rights & RIGHT_NODE) != 0;
    case METHOD_FOR_KEYS:
        break;
    }
    if (row->kind == OP_TXN_PART) {
        return rights != 0; /* to ask what became of a transaction, as servers do, too */
    }
    if (strcmp(row->name, METHOD_KV_HOLD) == 0) {
        return admin; /* all keys */
    }
    if (strcmp(row->name, METHOD_KV_FILL) == 0) {
        return admin || ((rights & RIGHT_READ) != 0 && (rights & RIGHT_WRITE) != 0);
    }
    bool reads = row->kind == 0 || op_reads(row->kind);
    return admin || (rights & (uint32_t)(reads ? RIGHT_READ : RIGHT_WRITE)) != 0;
}

static void fill(const struct row *row, struct buf *out)
{
    struct bytes key = bytes_of_string("k/1");
    if (strcmp(row->name, METHOD_KV_SCAN) == 0) {
        msg_scan_request_encode(&(struct msg_scan_request){.prefix = bytes_of_string("k/")}, out);
    } else if (strcmp(row->name, METHOD_KV_SNAPSHOT) == 0) {
        const struct msg_views keys = {.items = (struct bytes[]){key}, .count = 1};
        msg_snapshot_request_encode(
            &(struct msg_snapshot_request){.step = SNAPSHOT_CANCEL, .id = 1, .keys = keys}, out);
    } else if (strcmp(row->name, METHOD_KV_FILL) == 0) {
        msg_fill_request_encode(&(struct msg_fill_request){.prefix = bytes_of_string("k/")}, out);
    } else if (strcmp(row->name, METHOD_KV_BATCH) == 0) {
        struct buf block = {0};
        block_put_header(&block, &(struct block_header){.count = 1});
        block_put_op(
            &block,
            &(struct op){.kind = OP_GET, .shard = shard_of_key(key, SHARD_COUNT), .key = key});
        msg_batch_request_encode(&(struct msg_batch_request){.batch_id = 1,
                                                             .reads = true,
                                                             .operations = buf_view(&block)},
                                 out);
        buf_deinit(&block);
    } else if (strcmp(row->name, METHOD_KV_WATCH) == 0) {
        msg_watch_keys_request_encode(
            &(struct msg_watch_keys_request){.watch_id = 1, .what = WATCH_PREFIX, .name = key},
            out);
    } else if (row->kind == OP_TXN) {
        struct buf steps = {0};
        txn_put(&steps, &(struct txn_step){.kind = TXN_DELETE, .key = key}, 1);
        msg_put_request_encode(&(struct msg_put_request){.key = key, .value = buf_view(&steps)},
                               out);
        buf_deinit(&steps);
    } else if (row->kind == OP_TXN_PART) {
        struct buf part = {0};
        txn_part_put(&part, &(struct txn_part){.verb = TXN_FORGET, .id = {{1, 2}}});
        msg_put_request_encode(&(struct msg_put_request){.key = key, .value = buf_view(&part)},
                               out);
        buf_deinit(&part);
    } else if (row->kind != 0) {
        msg_get_request_encode(&(struct msg_get_request){.key = key}, out);
    }
}

/* ---- streams: opened and ended ---- */

struct ended {
    sem_t done;
    const char *method;
    bool replied;
    int error;
    char text[RPC_ERROR_TEXT_BYTES_MAX];
};

/* Kv/Batch and Kv/Watch authorize each request, and put a refusal into the reply. */
static bool note_reply(void *context, struct rpc_stream *stream, struct bytes message,
                       struct blob *owner)
{
    struct ended *ended = context;
    struct msg_batch_response batch = {0};
    struct msg_watch_keys_response watch = {0};
    struct op_result result;
    struct reader results;
    uint32_t count = 0;
    (void)owner;
    if (strcmp(ended->method, METHOD_KV_BATCH) == 0 &&
        msg_batch_response_decode(message, &batch) == 0) {
        bool has_result = results_open(batch.results, &results, &count) == 0 &&
                          results_next(&results, OP_GET, &result) == 0;
        ended->error = has_result ? result.error : batch.header.error;
        msg_batch_response_deinit(&batch);
    } else if (strcmp(ended->method, METHOD_KV_WATCH) == 0 &&
               msg_watch_keys_response_decode(message, &watch) == 0) {
        ended->error = watch.header.error;
        msg_watch_keys_response_deinit(&watch);
    }
    ended->replied = true;
    rpc_stream_cancel(stream);
    return true;
}

static void note_end(void *context, struct rpc_stream *stream, int error, const char *text)
{
    struct ended *ended = context;
    (void)stream;
    (void)snprintf(ended->text, sizeof(ended->text), "%s", text != NULL ? text : "");
    ended->error = ended->replied ? ended->error : error;
    (void)sem_post(&ended->done);
}

static int open_and_end(struct rpc_channel *channel, const char *method, struct buf *request,
                        char *text, size_t text_size)
{
    static const struct rpc_stream_events events = {.message = note_reply, .closed = note_end};
    struct ended ended = {.method = method};
    struct rpc_stream *stream = NULL;
    struct timespec until;
    (void)sem_init(&ended.done, 0, 0);
    int error = rpc_stream_open(channel, method, &events, &ended, 1 << 20, &stream);
    if (error == 0) {
        if (request->size == 0 || rpc_stream_send(stream, request) != 0) {
            rpc_stream_finish(stream);
        }
        (void)clock_gettime(CLOCK_REALTIME, &until);
        until.tv_sec += 30;
        if (sem_timedwait(&ended.done, &until) != 0) {
            rpc_stream_cancel(stream); /* it was let in, and is not over by itself */
            (void)sem_wait(&ended.done);
        }
        error = ended.error;
        (void)snprintf(text, text_size, "%s", ended.text);
        rpc_stream_unref(stream);
    }
    (void)sem_destroy(&ended.done);
    return error;
}

/* ---- all of them ---- */

static int probe(struct rpc_channel *channel, const struct row *row, char *text, size_t text_size)
{
    struct buf request = {0};
    struct buf reply = {0};
    fill(row, &request);
    int error = is_stream(row->name) ? open_and_end(channel, row->name, &request, text, text_size)
                                     : rpc_call_wait(channel, row->name, &request,
                                                     clock_now_ns(clock_system()) + 10 * NS_PER_S,
                                                     &reply, text, text_size);
    buf_deinit(&request);
    buf_deinit(&reply);
    return error;
}

static bool is_expected(const struct row *row, const char *rights, int error)
{
    bool empty = strcmp(rights, "empty") == 0;
    if (error == ERR_UNAVAILABLE) {
        return false;
    }
    if (empty || strcmp(rights, "waiting") == 0) {
        bool open =
            row->whom == METHOD_FOR_NONE || (empty && strcmp(row->name, METHOD_ADMIN_STATUS) == 0);
        return open == (error != ERR_SHUTDOWN);
    }
    if (error == ERR_NOT_LEADER && row->whom == METHOD_FOR_KEYS && is_stream(row->name)) {
        return true; /* a follower leaves the decision to the leader */
    }
    return error != ERR_SHUTDOWN &&
           (error != ERR_DENIED) == is_allowed(row, (uint32_t)strtoul(rights, NULL, 10));
}

static void connect_and_pause(struct rpc_channel *channel)
{
    printf("%s\n", err_name(probe(channel, &(struct row){.name = METHOD_HEALTH_CHECK}, NULL, 0)));
    (void)fflush(stdout);
    (void)getchar();
}

static char *read_pem(const char *path)
{
    struct buf text = {0};
    if (vfs_read_all(vfs_system(), path, PEM_BYTES_MAX, &text) != 0) {
        fprintf(stderr, "cannot read %s\n", path);
        exit(2);
    }
    buf_append(&text, "", 1);
    return (char *)text.data;
}

int main(int argc, char **argv)
{
    if (argc < 7 || argc > 9) {
        fprintf(
            stderr,
            "want: auth_probe HOST:PORT replicas|controllers RIGHTS CA CERT KEY [TOKEN [pause]]\n");
        return 2;
    }
    unsigned server = strcmp(argv[2], "replicas") == 0 ? METHOD_BY_REPLICAS : METHOD_BY_CONTROLLERS;
    char *pems[3] = {read_pem(argv[4]), read_pem(argv[5]), read_pem(argv[6])};
    const struct rpc_tls tls = {pems[0], pems[1], pems[2]};
    struct rpc_options options = rpc_options_default();
    struct rpc *rpc = NULL;
    struct rpc_channel *channel = NULL;
    options.tls = &tls;
    options.token = argc > 7 && argv[7][0] != '\0' ? argv[7] : NULL;
    if (rpc_create(&options, &rpc) != 0 || rpc_channel_create(rpc, argv[1], &channel) != 0) {
        fprintf(stderr, "cannot connect to %s\n", argv[1]);
        return 2;
    }
    if (argc > 8) {
        connect_and_pause(channel);
    }
    int wrong = 0;
    int refused = 0;
    int tried = 0;
    for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
        char text[RPC_ERROR_TEXT_BYTES_MAX] = "";
        if ((rows[i].served_by & server) == 0) {
            continue;
        }
        int error = probe(channel, &rows[i], text, sizeof(text));
        if (error == ERR_UNAVAILABLE && refused > 0 && strcmp(argv[3], "0") == 0) {
            /* A second after a denial, the server closes the connection of an outdated certificate
             * (server/auth/connection/outdated.h). The new connection must get the denial. */
            error = probe(channel, &rows[i], text, sizeof(text));
        }
        if (error == ERR_UNAVAILABLE && strstr(text, "has no config") != NULL) {
            error = 0; /* the KeyValue service admitted the call, but cannot forward it yet */
        }
        bool denied = error == ERR_DENIED;
        tried++;
        refused += denied;
        if (!is_expected(&rows[i], argv[3], error)) {
            printf("%s with rights %s: %s (%s)\n", rows[i].name, argv[3], err_name(error), text);
            wrong++;
        }
    }
    printf("%d methods, %d refused, %d wrong\n", tried, refused, wrong);
    rpc_channel_destroy(channel);
    rpc_destroy(rpc);
    for (size_t i = 0; i < 3; i++) {
        free(pems[i]);
    }
    return wrong == 0 && tried > 0 ? 0 : 1;
}
