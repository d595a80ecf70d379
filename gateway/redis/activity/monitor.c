/* See monitor.h. */
#include "gateway/redis/activity/monitor.h"

#include "base/codec.h"
#include "base/containers/array.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/activity/groups.h"
#include "gateway/redis/activity/visibility.h"
#include "gateway/redis/commands/session.h"
#include "gateway/redis/storage/accounting.h"
#include "gateway/redis/storage/cluster_time.h"

#include <inttypes.h>

enum {
    ARGUMENTS_MAX = 256,
    ARGUMENT_BYTES_MAX = 4096,
    WAITING_BYTES_MAX = 32 * 1024 * 1024,
    MONITORS_PER_TOKEN = 32,
    RECHECK_MS = 1000,
};

/* Its fiber frees it. */
struct command_monitor {
    struct session *session; /* NULL once it has stopped */
    struct store *store;
    uint32_t scopes;
    bool has_replied;
};

static ARRAY(struct command_monitor *) monitors;
static struct budget waiting = BUDGET_INITIALIZER(0); /* for the lines of running transactions */

static bool receives(const struct command_monitor *monitor, const struct session *from,
                     uint64_t sender, uint32_t scopes)
{
    return monitor->has_replied && monitor->session != NULL && monitor->session != from &&
           monitor->session->connection != NULL &&
           (store_serial(monitor->store) == sender || (monitor->scopes & scopes) != 0);
}

static void quote(struct buf *out, struct bytes argument, const char *note)
{
    static const char special[] = "\\\"\n\r\t\a\b";
    static const char letters[] = "\\\"nrtab";
    static const char digits[] = "0123456789abcdef";
    buf_append(out, " \"", 2);
    for (size_t i = 0; i < argument.size; i++) {
        uint8_t byte = argument.data[i];
        const char *found = memchr(special, byte, sizeof(special) - 1);
        if (found != NULL) {
            buf_append(out, (char[]){'\\', letters[found - special]}, 2);
        } else if (byte < ' ' || byte > '~') {
            buf_append(out, (char[]){'\\', 'x', digits[byte / 16], digits[byte % 16]}, 4);
        } else {
            put_u8(out, byte);
        }
    }
    buf_printf(out, "%s\"", note);
}

static bool is_wanted(const struct call *call, uint64_t sender)
{
    for (size_t i = 0; i < monitors.count; i++) {
        if (receives(monitors.items[i], call->session, sender, visibility_scopes(call))) {
            /* Redis omits these two as well. */
            const char *name = call->command->name;
            return strcmp(name, "monitor") != 0 && strncmp(name, "config|", 7) != 0;
        }
    }
    return false;
}

void monitor_record(struct monitor_lines *lines, const struct call *call, uint64_t sender,
                    bool in_script)
{
    if (!is_wanted(call, sender)) {
        return;
    }
    static struct buf line;
    const void *client = call->session->connection;
    const char *peer = client != NULL ? call->session->transport->peer(client) : "?:0";
    int64_t now_us = cluster_time_us();
    buf_clear(&line);
    buf_printf(&line, "+%" PRId64 ".%06" PRId64 " [%u %s]", now_us / 1000000, now_us % 1000000,
               call->db, in_script ? "lua" : peer);
    visibility_display(call, (struct display_limits){ARGUMENTS_MAX, ARGUMENT_BYTES_MAX}, quote,
                       &line);
    buf_append(&line, "\r\n", 2);
    budget_set_limit(&waiting, accounting_cache_bytes(WAITING_BYTES_MAX));
    lines->charge.budget = &waiting;
    lines->charge.account = sender + 1; /* account 0 has no limit */
    if (!charge_set(&lines->charge, lines->records.size + line.size)) {
        lines->lost_scopes |= visibility_scopes(call);
    } else {
        put_u32(&lines->records, visibility_scopes(call));
        put_sized(&lines->records, buf_view(&line));
    }
    fiber_work(line.size);
}

static void disconnect(struct command_monitor *monitor, const char *error)
{
    struct session *session = monitor->session;
    monitor->session = NULL;
    if (session != NULL && session->connection != NULL) {
        session->transport->send(session->connection, bytes_of_string(error));
        session->transport->close(session->connection, true);
    }
}

void monitor_deliver(const struct monitor_lines *lines, const struct session *from, uint64_t sender)
{
    for (size_t i = 0; i < monitors.count; i++) {
        struct command_monitor *monitor = monitors.items[i];
        monitor->has_replied |= monitor->session == from;
        if (lines->lost_scopes != 0 && receives(monitor, from, sender, lines->lost_scopes)) {
            disconnect(monitor, "-OOM the gateway has too little memory for MONITOR\r\n");
        }
        for (struct reader reader = reader_of(buf_view(&lines->records));
             reader_left(&reader) > 0;) {
            uint32_t scopes = get_u32(&reader);
            struct bytes line = get_sized(&reader, WAITING_BYTES_MAX);
            if (receives(monitor, from, sender, scopes)) {
                monitor->session->transport->send(monitor->session->connection, line);
            }
        }
    }
}

void monitor_discard(struct monitor_lines *lines)
{
    charge_release(&lines->charge);
    buf_deinit(&lines->records);
    lines->lost_scopes = 0;
}

void monitor_stop(struct session *session)
{
    for (size_t i = 0; i < monitors.count; i++) {
        if (monitors.items[i]->session == session) {
            monitors.items[i]->session = NULL;
        }
    }
}

static void follow_permissions(void *context)
{
    struct command_monitor *monitor = context;
    while (monitor->session != NULL) {
        fiber_sleep_ms(RECHECK_MS);
        uint32_t scopes = monitor->scopes;
        if (visibility_keep_permitted(monitor->store, false, &scopes) != SKV_OK) {
            disconnect(monitor,
                       "-TRYAGAIN the cluster did not confirm the permission for MONITOR\r\n");
        } else if (scopes != monitor->scopes) {
            disconnect(monitor, "-NOPERM the user has lost a permission that MONITOR used\r\n");
        }
    }
    size_t index = 0;
    while (monitors.items[index] != monitor) {
        index++;
    }
    ARRAY_REMOVE(&monitors, index);
    store_unref(monitor->store);
    free(monitor);
}

static void run_monitor(struct call *call)
{
    struct command_monitor monitor = {call->session, tx_store(call->tx), SCOPES_ANY, false};
    int code = visibility_keep_permitted(monitor.store, false, &monitor.scopes);
    if (code != SKV_OK) {
        tx_fail(call->tx, SKV_NOT_DONE, code);
    }
    size_t count = 0; /* includes stopped ones, whose fibers still run */
    for (size_t i = 0; i < monitors.count; i++) {
        count += monitors.items[i]->store == monitor.store;
    }
    if (count >= MONITORS_PER_TOKEN) {
        reply_error(call->reply,
                    "ERR a user can have %d monitors on a gateway; close one, and wait a second",
                    MONITORS_PER_TOKEN);
        return;
    }
    reply_ok(call->reply);
    monitor_stop(call->session);
    store_ref(monitor.store);
    ARRAY_PUSH(&monitors, mem_dup(&monitor, sizeof(monitor)));
    fiber_start(follow_permissions, monitors.items[monitors.count - 1]);
}

const struct command monitor_commands[] = {
    {"monitor", run_monitor, 1, COMMAND_ALONE | COMMAND_NO_SCRIPT | COMMAND_NO_MULTI,
     .difference = "Covers this gateway, within the user's permissions."},
    {0},
};
