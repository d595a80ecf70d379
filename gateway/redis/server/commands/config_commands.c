/* CONFIG. It reports the gateway's behavior under Redis's parameter names. */
#include "base/clock.h"
#include "base/containers/hash_table.h"
#include "gateway/common/net/listener.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/activity/slowlog.h"
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/commands/pattern.h"
#include "gateway/redis/commands/server/common.h"
#include "gateway/redis/commands/server/introspection.h"
#include "gateway/redis/commands/server/thresholds.h"
#include "gateway/redis/events/config.h"
#include "gateway/redis/server/commands/groups.h"
#include "gateway/redis/server/connection.h"
#include "gateway/redis/server/options.h"
#include "gateway/redis/storage/layout.h"
#include "gateway/redis/tracking/tracking.h"

#include <inttypes.h>

struct parameter {
    const char *names[2]; /* the second is an older alias, or NULL */
    const char *text;     /* the value; if NULL, read() or `number` */
    uint64_t (*read)(void);
    int64_t number;
    int64_t *shared; /* replaces `number`, for all users */
    int64_t min;
    int64_t max; /* 0: clients cannot change it */
    /* For a value that another module keeps. `check` returns why a value is invalid, or NULL;
     * without it, the value must be a number from `min` to `max`. */
    struct bytes (*get)(struct call *call);
    const char *(*check)(struct bytes value);
    void (*set)(struct call *call, struct bytes value);
};

static uint64_t read_port(void)
{
    return gateway_options()->listen_tls.key == NULL ? gateway_listener_port() : 0;
}

static uint64_t read_tls_port(void)
{
    return gateway_options()->listen_tls.key != NULL ? gateway_listener_port() : 0;
}

static uint64_t read_clients_max(void)
{
    return connections_totals().clients_max;
}

static uint64_t read_client_memory(void)
{
    return redis_options()->client_bytes_max;
}

static uint64_t read_total_client_memory(void)
{
    return redis_options()->all_clients_bytes_max;
}

static uint64_t read_script_timeout(void)
{
    return redis_options()->script_timeout_ns / NS_PER_MS;
}

static struct parameter parameters[] = {
    {{"appendfsync"}, .text = "always"},
    {{"appendonly"}, .text = "yes"},
    {{"busy-reply-threshold", "lua-time-limit"}, .read = read_script_timeout},
    {{"client-query-buffer-limit"}, .read = read_client_memory},
    {{"cluster-enabled"}, .text = "no"},
    {{"databases"}, .number = LAYOUT_DATABASES},
    {{"io-threads"}, .number = 1},
    {{"latency-monitor-threshold"}, .number = 0},
    {{"latency-tracking"}, .text = "yes"},
    {{"maxclients"}, .read = read_clients_max},
    {{"maxmemory"}, .number = 0},
    {{"maxmemory-clients"}, .read = read_total_client_memory},
    {{"maxmemory-policy"}, .text = "noeviction"},
    {{"min-replicas-to-write", "min-slaves-to-write"}, .number = 0},
    {{"notify-keyspace-events"},
     .get = events_config_get,
     .check = events_config_check,
     .set = events_config_set},
    {{"port"}, .read = read_port},
    {{"proto-max-bulk-len"}, .number = PARSER_BULK_BYTES_MAX},
    {{"replica-read-only", "slave-read-only"}, .text = "yes"},
    {{"save"}, .text = ""},
    {{"slowlog-log-slower-than"},
     .min = -1,
     .max = INT64_MAX,
     .get = slowlog_get_threshold,
     .set = slowlog_set_threshold},
    {{"slowlog-max-len"}, .max = INT64_MAX, .get = slowlog_get_length, .set = slowlog_set_length},
    {{"tcp-keepalive"}, .number = SOCKET_KEEPALIVE_S},
    {{"timeout"}, .number = 0},
    {{"tls-port"}, .read = read_tls_port},
    {{"tracking-table-max-keys"},
     .max = INT64_MAX,
     .get = tracking_get_key_limit,
     .set = tracking_set_key_limit},

    {{"hash-max-listpack-entries", "hash-max-ziplist-entries"}, .number = 512, .max = INT64_MAX},
    {{"hash-max-listpack-value", "hash-max-ziplist-value"}, .number = 64, .max = INT64_MAX},
    {{"hll-sparse-max-bytes"},
     .shared = &encoding_thresholds.hll_sparse_max_bytes,
     .max = INT64_MAX},
    {{"list-compress-depth"}, .number = 0, .max = INT32_MAX},
    {{"list-max-listpack-size", "list-max-ziplist-size"},
     .number = -2,
     .min = INT32_MIN,
     .max = INT32_MAX},
    {{"set-max-intset-entries"}, .number = 512, .max = INT64_MAX},
    {{"stream-node-max-bytes"}, .number = 4096, .max = INT64_MAX},
    {{"stream-node-max-entries"},
     .shared = &encoding_thresholds.stream_node_max_entries,
     .max = INT64_MAX},
    {{"zset-max-listpack-entries", "zset-max-ziplist-entries"}, .number = 128, .max = INT64_MAX},
    {{"zset-max-listpack-value", "zset-max-ziplist-value"}, .number = 64, .max = INT64_MAX},
};

/* Name number N is parameters[N / 2].names[N % 2]. */
enum { NAME_COUNT = 2 * (sizeof(parameters) / sizeof(parameters[0])) };

static const char *name_at(size_t number)
{
    return parameters[number / 2].names[number % 2];
}

static struct parameter *find_parameter(struct bytes name)
{
    for (size_t i = 0; i < NAME_COUNT; i++) {
        if (name_at(i) != NULL && argument_is(name, name_at(i))) {
            return &parameters[i / 2];
        }
    }
    return NULL;
}

struct user_numbers {
    uint64_t user;
    int64_t numbers[NAME_COUNT / 2];
};

static bool has_user(const void *numbers, const void *user)
{
    return ((const struct user_numbers *)numbers)->user == *(const uint64_t *)user;
}

/* In a cluster with users, each user changes its own copy. */
static int64_t *number_of(const struct call *call, const struct parameter *parameter, bool changes)
{
    static struct hash_table copies;
    if (parameter->shared != NULL) {
        return parameter->shared;
    }
    uint64_t user = call->session->user;
    struct user_numbers *own = hash_table_find(&copies, user, has_user, &user);
    if (own == NULL && changes && gateway_has_users()) {
        own = mem_alloc(sizeof(*own));
        own->user = user;
        for (size_t i = 0; i < NAME_COUNT / 2; i++) {
            own->numbers[i] = parameters[i].number;
        }
        hash_table_add(&copies, user, own);
    }
    ptrdiff_t index = parameter - parameters;
    return own != NULL ? &own->numbers[index] : &parameters[index].number;
}

static struct bytes value_of(struct call *call, const struct parameter *parameter)
{
    if (parameter->get != NULL) {
        return parameter->get(call);
    }
    if (parameter->text != NULL) {
        return bytes_of_string(parameter->text);
    }
    return text_of_integer(call->tx, parameter->read != NULL ? (int64_t)parameter->read()
                                                             : *number_of(call, parameter, false));
}

static void run_get(struct call *call)
{
    struct bytes selected[NAME_COUNT] = {0}; /* an exact name keeps the client's spelling */
    size_t count = 0;
    for (size_t argument = 2; argument < call->argc; argument++) {
        fiber_work(FIBER_ITEM_WORK);
        struct bytes pattern = call_lowercase(call, argument);
        for (size_t i = 0; i < NAME_COUNT; i++) {
            if (selected[i].size == 0 && name_at(i) != NULL &&
                pattern_matches(pattern, bytes_of_string(name_at(i)))) {
                selected[i] = argument_is(pattern, name_at(i)) ? call->argv[argument]
                                                               : bytes_of_string(name_at(i));
                count++;
            }
        }
    }
    reply_map(call->reply, count);
    for (size_t i = 0; i < NAME_COUNT; i++) {
        if (selected[i].size > 0) {
            reply_bulk(call->reply, selected[i]);
            reply_bulk(call->reply, value_of(call, &parameters[i / 2]));
        }
    }
}

#define SET_FAILED "ERR CONFIG SET failed (possibly related to argument '%.*s') - "

static bool check_number(struct call *call, size_t index, const struct parameter *parameter)
{
    struct bytes name = call->argv[index];
    int64_t number = 0;
    if (!text_to_integer(call->argv[index + 1], &number)) {
        reply_error(call->reply, SET_FAILED "argument couldn't be parsed into an integer",
                    ARGUMENT_TEXT(name));
        return false;
    }
    if (number < parameter->min || number > parameter->max) {
        reply_error(call->reply,
                    SET_FAILED "argument must be between %" PRId64 " and %" PRId64 " inclusive",
                    ARGUMENT_TEXT(name), parameter->min, parameter->max);
        return false;
    }
    return true;
}

static bool check_assignment(struct call *call, size_t index)
{
    struct bytes name = call->argv[index];
    const struct parameter *parameter = find_parameter(name);
    if (parameter == NULL) {
        reply_error(call->reply,
                    "ERR Unknown option or number of arguments for CONFIG SET - '%.*s'",
                    ARGUMENT_TEXT(name));
        return false;
    }
    for (size_t earlier = 2; earlier < index; earlier += 2) {
        if (find_parameter(call->argv[earlier]) == parameter) {
            reply_error(call->reply, SET_FAILED "duplicate parameter", ARGUMENT_TEXT(name));
            return false;
        }
    }
    if (parameter->check != NULL) {
        const char *problem = parameter->check(call->argv[index + 1]);
        if (problem != NULL) {
            reply_error(call->reply, SET_FAILED "%s", ARGUMENT_TEXT(name), problem);
        }
        return problem == NULL;
    }
    /* These affect what is stored, and one user must not change that for the others. */
    bool is_shared = gateway_has_users() && parameter->shared != NULL;
    if (parameter->max != 0 && !is_shared) {
        return check_number(call, index, parameter);
    }
    if (!bytes_equal(call_lowercase(call, index + 1), value_of(call, parameter))) {
        reply_error(call->reply, SET_FAILED "shardkv-redis cannot change this setting",
                    ARGUMENT_TEXT(name));
        return false;
    }
    return true;
}

static void run_set(struct call *call)
{
    if (call->argc % 2 != 0) {
        reply_error(call->reply, ERROR_SYNTAX);
        return;
    }
    for (size_t i = 2; i < call->argc; i += 2) {
        fiber_work(FIBER_ITEM_WORK);
        if (!check_assignment(call, i)) {
            return;
        }
    }
    for (size_t i = 2; i < call->argc; i += 2) {
        fiber_work(FIBER_ITEM_WORK);
        struct parameter *parameter = find_parameter(call->argv[i]);
        if (parameter->set != NULL) {
            parameter->set(call, call->argv[i + 1]);
        } else if (parameter->max != 0) {
            text_to_integer(call->argv[i + 1], number_of(call, parameter, true));
        }
    }
    reply_ok(call->reply);
}

const struct command config_commands[] = {
    {"config", NULL, .arity = -2},
    {"config|get", run_get, -3, COMMAND_NO_SCRIPT,
     .difference =
         "Has only the parameters that describe the gateway, and the encoding thresholds."},
    {"config|help", call_list_subcommands, .arity = 2},
    {"config|set", run_set, -4, COMMAND_ALONE | COMMAND_NO_SCRIPT,
     .difference =
         "Changes notifications, the slow log, `tracking-table-max-keys` and encoding thresholds. "
         "Of the thresholds, only `stream-node-max-entries` and `hll-sparse-max-bytes` have an "
         "effect, and they are fixed in a cluster with TLS."},
    {0},
};
