/* SYNC, REPLCONF and PSYNC. An export has one of two framings, and then closes the connection.
 *
 * SYNC uses Redis's: "$" SIZE CRLF and the file, or if the client can read that, "$EOF:" MARK CRLF, the
 * file and MARK. After the first line, only an early end can report a failure.
 *
 * `shardkv-redis export` therefore sends REPLCONF export FORMAT prefix TEXT [functions own]. It gets the
 * file as bulk strings, warnings as simple strings, and finally the number of keys or an error. */
#include "base/log.h"
#include "base/min_max.h"
#include "base/rng.h"
#include "gateway/common/process/log.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/export/export.h"
#include "gateway/redis/server/commands/caller.h"
#include "gateway/redis/server/commands/groups.h"
#include "gateway/redis/storage/layout.h"

#include <inttypes.h>
#include <stdio.h>

#define ERROR_NO_REPLICAS                                                                          \
    "ERR shardkv-redis cannot have replicas; for a snapshot, use 'shardkv-redis export' or "       \
    "'redis-cli --rdb'"

enum { SYNC_IS_REPLICA = 1, SYNC_CAPA_EOF = 2, SYNC_ONLY_FUNCTIONS = 4 };
enum {
    MARK_BYTES = 40,
    UNSENT_BYTES_MAX = 256 * 1024,
    STALL_TIMEOUT_MS = 120 * 1000, /* a snapshot keeps the servers from freeing space */
    POLL_MS_MAX = 50,
    KEEPALIVE_MS = 2000,
};

struct transfer {
    struct session *session;
    bool uses_replies;
    bool has_first_line;
    char mark[MARK_BYTES + 1];
    uint64_t sent_ms;
    struct reply frame;
};

static void send_frame(struct transfer *transfer)
{
    const struct session *session = transfer->session;
    if (session->connection != NULL && transfer->frame.buf.size > 0) {
        session->transport->send(session->connection, buf_view(&transfer->frame.buf));
    }
    buf_clear(&transfer->frame.buf);
}

static bool await_client(const struct session *session)
{
    uint64_t since_ms = loop_monotonic_ms();
    for (uint64_t waited_ms = 0; waited_ms < STALL_TIMEOUT_MS;
         waited_ms = loop_monotonic_ms() - since_ms) {
        if (session->connection == NULL || session->quit) {
            return false;
        }
        if (session->transport->unsent_bytes(session->connection) <= UNSENT_BYTES_MAX) {
            return true;
        }
        fiber_sleep_ms(min_of(waited_ms, POLL_MS_MAX));
    }
    return false;
}

static bool send_chunk(void *context, struct bytes bytes)
{
    struct transfer *transfer = context;
    struct buf *frame = &transfer->frame.buf;
    if (bytes.size == 0 && loop_monotonic_ms() - transfer->sent_ms < KEEPALIVE_MS) {
        return await_client(transfer->session);
    }
    transfer->sent_ms = loop_monotonic_ms();
    if (transfer->uses_replies) {
        reply_bulk(&transfer->frame, bytes);
    } else if (transfer->has_first_line) {
        buf_append_bytes(frame, bytes);
    } else if (bytes.size == 0) {
        buf_printf(frame, "\n");
    } else {
        (void)snprintf(transfer->mark, sizeof(transfer->mark), "%020" PRIu64 "%020" PRIu64,
                       rng_seed_from_system(), rng_seed_from_system());
        buf_printf(frame, "$EOF:%s\r\n", transfer->mark);
        transfer->has_first_line = true;
        buf_append_bytes(frame, bytes);
    }
    send_frame(transfer);
    return await_client(transfer->session);
}

static void send_size(void *context, uint64_t size)
{
    struct transfer *transfer = context;
    buf_printf(&transfer->frame.buf, "$%" PRIu64 "\r\n", size);
    transfer->has_first_line = true;
}

static void send_warning(void *context, const char *text)
{
    struct transfer *transfer = context;
    if (transfer->uses_replies) {
        reply_status(&transfer->frame, text);
    } else {
        log_event(LOG_WARN, "redis.export_warning", "text=\"%s\"", text);
    }
}

static void run_transfer(struct call *call, struct export_request request, bool uses_replies)
{
    struct transfer transfer = {
        .session = call->session, .uses_replies = uses_replies, .sent_ms = loop_monotonic_ms()};
    request.session = call->session;
    request.send = send_chunk;
    request.warn = send_warning;
    request.context = &transfer;
    uint64_t key_count = 0;
    char error[STORE_ERROR_BYTES];
    session_reset(call->session); /* a push message would corrupt the file */
    bool is_complete = export_run(&request, &key_count, error);
    if (is_complete && transfer.uses_replies) {
        reply_integer(&transfer.frame, (int64_t)key_count);
    } else if (is_complete) {
        buf_printf(&transfer.frame.buf, "%s", transfer.mark);
    } else if (!transfer.has_first_line) {
        reply_error(&transfer.frame, "%s", error);
    }
    if (!is_complete) { /* a quoted key stays out of the log */
        LOG_WARN_LIMITED("redis.export_failed", "why=\"%.*s\"", (int)strcspn(error, "'"), error);
    }
    send_frame(&transfer);
    buf_deinit(&transfer.frame.buf);
    call->session->quit = true;
}

static void run_sync(struct call *call)
{
    const struct redis_connection *connection = call_connection(call);
    if (connection == NULL) {
        return;
    }
    uint8_t options = connection->sync_options;
    struct export_request request = {.only_functions = (options & SYNC_ONLY_FUNCTIONS) != 0,
                                     .own_functions = true};
    request.announce = (options & SYNC_CAPA_EOF) == 0 ? send_size : NULL;
    if ((options & SYNC_IS_REPLICA) != 0) {
        reply_error(call->reply, ERROR_NO_REPLICAS);
    } else {
        run_transfer(call, request, false);
    }
}

static void run_export(struct call *call)
{
    bool is_own = call->argc == 7 && argument_is(call->argv[5], "functions") &&
                  argument_is(call->argv[6], "own");
    if ((call->argc != 5 && !is_own) || !argument_is(call->argv[3], "prefix")) {
        reply_error(call->reply, ERROR_SYNTAX);
        return;
    }
    struct export_request request = {.prefix = call->argv[4], .own_functions = is_own};
    if (!export_format_parse(call->argv[2], &request.format)) {
        reply_error(call->reply, "ERR the format must be " EXPORT_FORMATS);
    } else if (!layout_key_fits(request.prefix)) {
        reply_error(call->reply, "ERR the prefix is longer than any key");
    } else {
        run_transfer(call, request, true);
    }
}

/* False: it has replied with an error. */
static bool apply_option(struct call *call, size_t index, uint8_t *options)
{
    struct bytes name = call->argv[index];
    struct bytes value = call->argv[index + 1];
    int64_t number = 0;
    if (argument_is(name, "capa")) {
        *options |= argument_is(value, "eof") ? SYNC_CAPA_EOF : 0;
    } else if (argument_is(name, "rdb-only")) {
        return call_integer_between(call, index + 1, 0, 1, NULL, &number);
    } else if (!argument_is(name, "rdb-filter-only")) {
        *options |= SYNC_IS_REPLICA;
        reply_error(call->reply, ERROR_NO_REPLICAS);
        return false;
    } else if (argument_is(value, "functions")) {
        *options |= SYNC_ONLY_FUNCTIONS;
    } else {
        reply_error(call->reply, "ERR Unsupported rdb-filter-only option: %.*s",
                    ARGUMENT_TEXT(value));
        return false;
    }
    return true;
}

static void run_replconf(struct call *call)
{
    if (call->argc % 2 == 0) {
        reply_error(call->reply, ERROR_SYNTAX);
        return;
    }
    if (call->argc > 1 && argument_is(call->argv[1], "export")) {
        run_export(call);
        return;
    }
    for (size_t i = 1; i < call->argc; i += 2) {
        fiber_work(FIBER_ITEM_WORK);
        struct redis_connection *connection = call_connection(call);
        if (connection == NULL || !apply_option(call, i, &connection->sync_options)) {
            return;
        }
    }
    reply_ok(call->reply);
}

/* A replica then tries SYNC, which would leave it with stale data. */
static void refuse_psync(struct call *call)
{
    struct redis_connection *connection = call_connection(call);
    if (connection != NULL) {
        connection->sync_options |= SYNC_IS_REPLICA;
        reply_error(call->reply, ERROR_NO_REPLICAS);
    }
}

enum { FLAGS = COMMAND_ALONE | COMMAND_NO_SCRIPT | COMMAND_NO_MULTI };

const struct command sync_commands[] = {
    {"psync", refuse_psync, -3, .flags = FLAGS},
    {"replconf", run_replconf, -1, FLAGS, .difference = "See SYNC."},
    {"sync", run_sync, 1, FLAGS,
     .difference = "Serves only [exports](../operations/redis-import.md), and refuses replicas."},
    {0},
};
