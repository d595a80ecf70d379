/* Commands that set up and test a connection. */
#include "base/metrics.h"
#include "gateway/common/process/log.h"
#include "gateway/common/process/options.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/commands/long_reply.h"
#include "gateway/redis/commands/server/reference.h"
#include "gateway/redis/pubsub/pubsub.h"
#include "gateway/redis/server/commands/caller.h"
#include "gateway/redis/server/commands/groups.h"
#include "gateway/redis/storage/layout.h"

#include <stdlib.h>

METRIC(redis_auth_failures_count, COUNTER, "failed authentication attempts")

static void run_ping(struct call *call)
{
    if (call->argc > 2) {
        call_wrong_arity(call);
    } else if (!call->reply->resp3 && !call->nested && pubsub_is_subscribed(call->session)) {
        reply_array(call->reply, 2);
        reply_text(call->reply, "pong");
        long_reply_bulk(call->reply, call->argc == 2 ? call->argv[1] : BYTES_EMPTY, false);
    } else if (call->argc == 2) {
        long_reply_bulk(call->reply, call->argv[1], false);
    } else {
        reply_status(call->reply, "PONG");
    }
}

static void run_echo(struct call *call)
{
    long_reply_bulk(call->reply, call->argv[1], false);
}

static void run_quit(struct call *call)
{
    call->session->quit = true;
    reply_ok(call->reply);
}

static void run_select(struct call *call)
{
    int64_t db = 0;
    if (!call_integer_between(call, 1, INT32_MIN, INT32_MAX, NULL, &db)) {
        return;
    }
    if (db < 0 || db >= LAYOUT_DATABASES) {
        reply_error(call->reply, "ERR DB index is out of range");
        return;
    }
    call->db = (uint32_t)db;
    reply_ok(call->reply);
}

/* Takes `login`. The remaining requests of a closed connection also run as the new user. */
static void switch_user(struct session *session, struct login *login)
{
    if (session->connection != NULL) {
        connection_set_login(session->connection, login);
    } else {
        session_set_store(session, login_store(login));
        login_release(login);
    }
}

static void run_reset(struct call *call)
{
    struct redis_connection *connection = call->session->connection;
    if (connection != NULL) {
        free(connection->labels.name);
        connection->labels.name = NULL;
    }
    session_reset(call->session);
    switch_user(call->session, NULL);
    call->db = 0;
    call->reply->resp3 = false;
    reply_status(call->reply, "RESET");
}

/* Suspends. False: it has replied with an error, and the previous user remains. */
static bool authenticate(struct call *call, struct bytes user, struct bytes token)
{
    struct login *login = NULL;
    const char *error = NULL;
    if (gateway_has_users()) {
        error = connection_log_in(call->session, user, token, &login);
    } else if (!bytes_equal(user, bytes_of_string(LOGIN_DEFAULT_USER))) {
        error = ERROR_WRONG_PASSWORD;
    }
    if (error == NULL) {
        switch_user(call->session, login);
        return true;
    }
    const struct redis_connection *connection = call->session->connection;
    LOG_WARN_LIMITED("redis.auth_failed", "peer=%s",
                     connection != NULL ? connection->socket.peer : "closed");
    metric_add(&redis_auth_failures_count, 1);
    reply_error(call->reply, "%s", error);
    return false;
}

static void run_auth(struct call *call)
{
    struct bytes user = call->argc == 3 ? call->argv[1] : bytes_of_string(LOGIN_DEFAULT_USER);
    if (call->argc > 3) {
        reply_error(call->reply, ERROR_SYNTAX);
    } else if (call->argc == 2 && !gateway_has_users()) {
        reply_error(call->reply, "ERR AUTH <password> called without any password configured for "
                                 "the default user. Are you sure your configuration is correct?");
    } else if (authenticate(call, user, call->argv[call->argc - 1])) {
        reply_ok(call->reply);
    }
}

struct hello {
    int64_t protocol;
    const struct bytes *credentials; /* the user and the token, or NULL */
    const struct bytes *name;
};

static bool parse_hello(struct call *call, struct hello *out)
{
    *out = (struct hello){.protocol = call->reply->resp3 ? 3 : 2};
    if (call->argc > 1 && !text_to_integer(call->argv[1], &out->protocol)) {
        reply_error(call->reply, "ERR Protocol version is not an integer or out of range");
        return false;
    }
    if (out->protocol != 2 && out->protocol != 3) {
        reply_error(call->reply, "NOPROTO unsupported protocol version");
        return false;
    }
    for (size_t i = 2; i < call->argc; i++) {
        fiber_work(FIBER_ITEM_WORK);
        if (argument_is(call->argv[i], "auth") && i + 2 < call->argc) {
            out->credentials = &call->argv[i + 1];
            i += 2;
        } else if (argument_is(call->argv[i], "setname") && i + 1 < call->argc) {
            out->name = &call->argv[++i];
        } else {
            reply_error(call->reply, "ERR Syntax error in HELLO option '%.*s'",
                        ARGUMENT_TEXT(call->argv[i]));
            return false;
        }
    }
    return true;
}

static void reply_hello(struct reply *reply, uint64_t id)
{
    reply_map(reply, 7);
    reply_text(reply, "server");
    reply_text(reply, "redis");
    reply_text(reply, "version");
    reply_text(reply, GATEWAY_REDIS_VERSION);
    reply_text(reply, "proto");
    reply_integer(reply, reply->resp3 ? 3 : 2);
    reply_text(reply, "id");
    reply_integer(reply, (int64_t)id);
    reply_text(reply, "mode");
    reply_text(reply, "standalone");
    reply_text(reply, "role");
    reply_text(reply, "master");
    reply_text(reply, "modules");
    reply_array(reply, 0);
}

static void run_hello(struct call *call)
{
    struct hello hello;
    if (!parse_hello(call, &hello) ||
        (hello.credentials != NULL &&
         !authenticate(call, hello.credentials[0], hello.credentials[1]))) {
        return;
    }
    if (call->session->store == NULL) {
        reply_error(call->reply,
                    "NOAUTH HELLO must be called with the client already authenticated, otherwise "
                    "the HELLO AUTH <user> <pass> option can be used to authenticate the client "
                    "and select the RESP protocol version at the same time");
        return;
    }
    struct redis_connection *connection = call_connection(call);
    if (connection == NULL ||
        (hello.name != NULL &&
         !call_set_label(call, &connection->labels.name, *hello.name, "Client names"))) {
        return;
    }
    call->reply->resp3 = hello.protocol == 3;
    reply_hello(call->reply, connection->id);
}

enum {
    HANDSHAKE = COMMAND_ALONE | COMMAND_NO_SCRIPT | COMMAND_NO_AUTH | COMMAND_NO_MULTI,
    IMMEDIATE =
        COMMAND_ALONE | COMMAND_NO_SCRIPT | COMMAND_NO_AUTH | COMMAND_NO_QUEUE | COMMAND_SUBSCRIBED,
};

const struct command connection_commands[] = {
    {"auth", run_auth, -2, HANDSHAKE,
     .difference =
         "The password is a shardkv token, and the user is the token's user or `default`. It needs "
         "a cluster with TLS and authorization. Not allowed in `MULTI`."},
    {"echo", run_echo, .arity = 2},
    {"hello", run_hello, -1, HANDSHAKE, .difference = "Not allowed in `MULTI`."},
    {"ping", run_ping, -1, .flags = COMMAND_SUBSCRIBED},
    {"quit", run_quit, -1, .flags = IMMEDIATE},
    {"reset", run_reset, 1, .flags = IMMEDIATE},
    /* If it failed together with other commands, later ones would use the wrong database. */
    {"select", run_select, 2, .flags = COMMAND_ALONE},
    {0},
};
