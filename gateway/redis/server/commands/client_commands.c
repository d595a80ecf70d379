/* CLIENT. A user sees and affects only its own connections to this gateway. */
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/commands/merge_sort.h"
#include "gateway/redis/commands/server/common.h"
#include "gateway/redis/commands/server/introspection.h"
#include "gateway/redis/pubsub/pubsub.h"
#include "gateway/redis/server/commands/caller.h"
#include "gateway/redis/server/commands/groups.h"
#include "gateway/redis/tracking/tracking.h"

#include <inttypes.h>
#include <stdlib.h>

enum client_type { CLIENT_ANY, CLIENT_NORMAL, CLIENT_PUBSUB, CLIENT_REPLICATION };

/* A field that is zero matches every connection. */
struct client_filter {
    const struct redis_connection *caller; /* required */
    bool skip_caller;
    enum client_type type;
    const int64_t *ids; /* sorted */
    size_t id_count;
    const struct bytes *peer;
    const struct bytes *local;
    const struct bytes *user;
};

static int compare_ids(const void *a, const void *b)
{
    int64_t left = *(const int64_t *)a;
    int64_t right = *(const int64_t *)b;
    return (left > right) - (left < right);
}

static bool text_matches(const struct bytes *wanted, const char *text)
{
    return wanted == NULL || bytes_equal(*wanted, bytes_of_string(text));
}

static bool matches(const struct client_filter *filter, const struct redis_connection *connection)
{
    if (connection->state >= CONNECTION_FLUSHING ||
        !login_may_manage(filter->caller->login, connection->login) ||
        (filter->skip_caller && connection == filter->caller)) {
        return false;
    }
    int64_t id = (int64_t)connection->id;
    enum client_type type =
        pubsub_is_subscribed(connection->session) ? CLIENT_PUBSUB : CLIENT_NORMAL;
    return (filter->type == CLIENT_ANY || filter->type == type) &&
           (filter->ids == NULL ||
            bsearch(&id, filter->ids, filter->id_count, sizeof(id), compare_ids) != NULL) &&
           text_matches(filter->peer, connection->socket.peer) &&
           text_matches(filter->local, connection->socket.local) &&
           text_matches(filter->user, login_user(connection->login));
}

/* The connections that can match. A filter with one ID needs no search. */
static size_t candidate_count(const struct client_filter *filter)
{
    return filter->id_count == 1 ? connections_find((uint64_t)filter->ids[0]) != NULL
                                 : connections_count();
}

static struct redis_connection *candidate_at(const struct client_filter *filter, size_t index)
{
    return filter->id_count == 1 ? connections_find((uint64_t)filter->ids[0])
                                 : connections_at(index);
}

static bool parse_type(struct call *call, struct bytes name, enum client_type *out)
{
    if (argument_is(name, "normal")) {
        *out = CLIENT_NORMAL;
    } else if (argument_is(name, "pubsub")) {
        *out = CLIENT_PUBSUB;
    } else if (argument_is(name, "master") || argument_is(name, "replica") ||
               argument_is(name, "slave")) {
        *out = CLIENT_REPLICATION;
    } else {
        reply_error(call->reply, "ERR Unknown client type '%.*s'", ARGUMENT_TEXT(name));
        return false;
    }
    return true;
}

static bool parse_ids(struct call *call, size_t first, size_t count, const char *error,
                      struct client_filter *filter)
{
    int64_t *ids = tx_scratch(call->tx, count, sizeof(*ids));
    for (size_t i = 0; i < count; i++) {
        fiber_work(FIBER_ITEM_WORK);
        if (!call_integer_between(call, first + i, INT64_MIN, INT64_MAX, error, &ids[i])) {
            return false;
        }
    }
    merge_sort(call->tx, ids, count, sizeof(*ids), compare_ids);
    filter->ids = ids;
    filter->id_count = count;
    return true;
}

/* ---- CLIENT LIST and CLIENT INFO ---- */

static const char *or_empty(const char *label)
{
    return label != NULL ? label : "";
}

static void add_flags(const struct session *session, struct buf *out)
{
    size_t size = out->size;
    buf_printf(out, "%s%s%s%s%s%s", pubsub_is_subscribed(session) ? "P" : "",
               session_multi_count(session) >= 0 ? "x" : "",
               session_is_blocked(session) || session->is_paused ? "b" : "",
               tracking_flags(session), session->no_evict ? "e" : "", session->no_touch ? "T" : "");
    if (out->size == size) {
        buf_printf(out, "N");
    }
}

static void describe(const struct redis_connection *connection, struct buf *out)
{
    const struct session *session = connection->session;
    const struct pubsub_counts subscriptions = pubsub_session_counts(session);
    const struct buf *input = &connection->input.buf;
    uint64_t now_ms = loop_monotonic_ms();
    buf_printf(out, "id=%" PRIu64 " addr=%s laddr=%s fd=%d name=%s", connection->id,
               connection->socket.peer, connection->socket.local, connection->socket.fd,
               or_empty(connection->labels.name));
    buf_printf(out,
               " age=%" PRIu64 " idle=%" PRIu64 " flags=", (now_ms - connection->opened_ms) / 1000,
               (now_ms - connection->active_ms) / 1000);
    add_flags(session, out);
    buf_printf(out, " db=%" PRIu32, session->db);
    buf_printf(out, " sub=%zu psub=%zu ssub=%zu multi=%" PRId64, subscriptions.channels,
               subscriptions.patterns, subscriptions.shard_channels, session_multi_count(session));
    buf_printf(out, " qbuf=%zu qbuf-free=%zu argv-mem=%zu multi-mem=%zu",
               byte_queue_size(&connection->input), input->capacity - input->size,
               session->queued_bytes, session_multi_bytes(session));
    buf_printf(out, " obl=%zu oll=0 omem=%zu tot-mem=%zu events=%s%s",
               byte_queue_size(&connection->output), connection->output.buf.capacity,
               connection_memory_bytes(connection), connection->reading ? "r" : "",
               connection->socket.full ? "w" : "");
    buf_printf(out, " cmd=%s user=%s redir=%" PRId64 " resp=%d lib-name=%s lib-ver=%s\n",
               session->last_command != NULL ? session->last_command->name : "NULL",
               login_user(connection->login), tracking_redirect(session), session->resp3 ? 3 : 2,
               or_empty(connection->labels.library), or_empty(connection->labels.library_version));
}

static void run_info(struct call *call)
{
    struct buf *text = call_text_buffer(call);
    const struct redis_connection *connection = call_connection(call);
    if (connection != NULL) {
        describe(connection, text);
        call_reply_text_buffer(call, text);
    }
}

static bool parse_list(struct call *call, struct client_filter *filter)
{
    if (call->argc == 4 && argument_is(call->argv[2], "type")) {
        return parse_type(call, call->argv[3], &filter->type);
    }
    if (call->argc > 3 && argument_is(call->argv[2], "id")) {
        return parse_ids(call, 3, call->argc - 3, "ERR Invalid client ID", filter);
    }
    if (call->argc != 2) {
        reply_error(call->reply, ERROR_SYNTAX);
    }
    return call->argc == 2;
}

static bool find_caller(struct call *call, struct client_filter *filter)
{
    filter->caller = call_connection(call);
    return filter->caller != NULL;
}

static void run_list(struct call *call)
{
    struct buf *text = call_text_buffer(call);
    struct client_filter filter = {0};
    if (!parse_list(call, &filter) || !find_caller(call, &filter)) {
        return;
    }
    /* A connection that closes during a yield changes the indexes of others. */
    size_t count = candidate_count(&filter);
    uint64_t *ids = tx_scratch(call->tx, count, sizeof(*ids));
    for (size_t i = 0; i < count; i++) {
        ids[i] = candidate_at(&filter, i)->id;
    }
    for (size_t i = 0; i < count; i++) {
        const struct redis_connection *connection = connections_find(ids[i]);
        if (connection != NULL && matches(&filter, connection)) {
            describe(connection, text);
            fiber_work(FIBER_ITEM_WORK);
            if (!find_caller(call, &filter)) {
                return;
            }
        }
    }
    call_reply_text_buffer(call, text);
}

/* ---- CLIENT KILL and CLIENT UNBLOCK ---- */

static bool parse_kill_option(struct call *call, size_t index, struct client_filter *filter)
{
    struct bytes name = index + 1 < call->argc ? call->argv[index] : bytes_of_string("");
    const struct bytes *value = &call->argv[index + 1];
    if (argument_is(name, "id")) {
        int64_t id = 0;
        return call_integer_between(call, index + 1, 1, INT64_MAX,
                                    "ERR client-id should be greater than 0", &id) &&
               parse_ids(call, index + 1, 1, NULL, filter);
    }
    if (argument_is(name, "type")) {
        return parse_type(call, *value, &filter->type);
    }
    if (argument_is(name, "addr")) {
        filter->peer = value;
    } else if (argument_is(name, "laddr")) {
        filter->local = value;
    } else if (argument_is(name, "user")) {
        filter->user = value;
    } else if (argument_is(name, "skipme") &&
               (argument_is(*value, "yes") || argument_is(*value, "no"))) {
        filter->skip_caller = argument_is(*value, "yes");
    } else {
        reply_error(call->reply, ERROR_SYNTAX);
        return false;
    }
    return true;
}

static void run_kill(struct call *call)
{
    bool by_address = call->argc == 3;
    struct client_filter filter = {.skip_caller = !by_address,
                                   .peer = by_address ? &call->argv[2] : NULL};
    for (size_t i = 2; !by_address && i < call->argc; i += 2) {
        fiber_work(FIBER_ITEM_WORK);
        if (!parse_kill_option(call, i, &filter)) {
            return;
        }
    }
    if (!find_caller(call, &filter)) {
        return;
    }
    int64_t count = 0;
    for (size_t i = 0; i < candidate_count(&filter); i++) {
        struct redis_connection *connection = candidate_at(&filter, i);
        if (!matches(&filter, connection)) {
            continue;
        }
        count++;
        if (connection == filter.caller) {
            call->session->quit = true;
        } else {
            connection_kill(connection);
        }
    }
    if (!by_address) {
        reply_integer(call->reply, count);
    } else if (count > 0) {
        reply_ok(call->reply);
    } else {
        reply_error(call->reply, "ERR No such client");
    }
}

static void run_unblock(struct call *call)
{
    if (call->argc > 4) {
        reply_error(
            call->reply,
            "ERR unknown subcommand or wrong number of arguments for '%.*s'. Try CLIENT HELP.",
            ARGUMENT_TEXT(call->argv[1]));
        return;
    }
    bool with_error = call->argc == 4 && !argument_is(call->argv[3], "timeout");
    if (with_error && !argument_is(call->argv[3], "error")) {
        reply_error(call->reply, "ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR");
        return;
    }
    struct client_filter filter = {0};
    if (!parse_ids(call, 2, 1, NULL, &filter) || !find_caller(call, &filter)) {
        return;
    }
    const struct redis_connection *target = connections_find((uint64_t)filter.ids[0]);
    bool unblocked =
        target != NULL && matches(&filter, target) && session_unblock(target->session, with_error);
    reply_integer(call->reply, unblocked);
}

/* ---- the caller's own connection ---- */

static void run_id(struct call *call)
{
    const struct redis_connection *connection = call_connection(call);
    if (connection != NULL) {
        reply_integer(call->reply, (int64_t)connection->id);
    }
}

static void run_getname(struct call *call)
{
    const struct redis_connection *connection = call_connection(call);
    if (connection != NULL && connection->labels.name != NULL) {
        reply_text(call->reply, connection->labels.name);
    } else if (connection != NULL) {
        reply_null(call->reply);
    }
}

static void run_setname(struct call *call)
{
    struct redis_connection *connection = call_connection(call);
    if (connection != NULL &&
        call_set_label(call, &connection->labels.name, call->argv[2], "Client names")) {
        reply_ok(call->reply);
    }
}

static void run_setinfo(struct call *call)
{
    bool is_name = argument_is(call->argv[2], "lib-name");
    if (!is_name && !argument_is(call->argv[2], "lib-ver")) {
        reply_error(call->reply, "ERR Unrecognized option '%.*s'", ARGUMENT_TEXT(call->argv[2]));
        return;
    }
    struct redis_connection *connection = call_connection(call);
    if (connection == NULL) {
        return;
    }
    char **label = is_name ? &connection->labels.library : &connection->labels.library_version;
    if (call_set_label(call, label, call->argv[3], is_name ? "lib-name" : "lib-ver")) {
        reply_ok(call->reply);
    }
}

static void run_reply(struct call *call)
{
    enum reply_mode *mode = &call->session->reply_mode;
    if (argument_is(call->argv[2], "on")) {
        *mode = REPLY_MODE_ON;
    } else if (argument_is(call->argv[2], "off")) {
        *mode = REPLY_MODE_OFF;
    } else if (!argument_is(call->argv[2], "skip")) {
        reply_error(call->reply, ERROR_SYNTAX);
        return;
    } else if (*mode != REPLY_MODE_OFF) {
        *mode = REPLY_MODE_SKIP_TWO;
    }
    reply_ok(call->reply);
}

static void set_switch(struct call *call, bool *value)
{
    bool is_on = argument_is(call->argv[2], "on");
    if (is_on || argument_is(call->argv[2], "off")) {
        *value = is_on;
        reply_ok(call->reply);
    } else {
        reply_error(call->reply, ERROR_SYNTAX);
    }
}

static void run_no_evict(struct call *call)
{
    set_switch(call, &call->session->no_evict);
}

static void run_no_touch(struct call *call)
{
    set_switch(call, &call->session->no_touch);
}

enum { FLAGS = COMMAND_ALONE | COMMAND_NO_SCRIPT };

#define SAME_USER "Covers only the same user's connections to this gateway."

const struct command client_commands[] = {
    {"client", NULL, .arity = -2},
    {"client|getname", run_getname, 2, .flags = FLAGS},
    {"client|help", call_list_subcommands, .arity = 2},
    {"client|id", run_id, 2, FLAGS,
     .difference = "Each gateway starts at a random number below 2^52."},
    {"client|info", run_info, 2, FLAGS, .difference = "Omits `rbs` and `rbp`."},
    {"client|kill", run_kill, -3, FLAGS, .difference = SAME_USER},
    {"client|list", run_list, -2, FLAGS, .difference = SAME_USER},
    {"client|no-evict", run_no_evict, 3, FLAGS,
     .difference = "The memory limits still apply, but the user's other large clients are "
                   "disconnected first."},
    {"client|no-touch", run_no_touch, 3, FLAGS,
     .difference =
         "Keys have no access time. It affects only the order in which tracked keys are evicted."},
    {"client|reply", run_reply, 3, FLAGS | COMMAND_NO_MULTI,
     .difference = "Not allowed in `MULTI`."},
    {"client|setinfo", run_setinfo, 4, .flags = FLAGS},
    {"client|setname", run_setname, 3, FLAGS, .difference = "A name has at most 4 KiB."},
    {"client|unblock", run_unblock, -3, FLAGS, .difference = SAME_USER},
    {0},
};
