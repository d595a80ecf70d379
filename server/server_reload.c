/* See server_reload.h. */
#include "server/server_reload.h"

#include "base/assert.h"
#include "base/log.h"
#include "base/node/self_report.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

union value {
    bool yes;
    uint64_t number;
    const char *text;
};

static union value value_of(const struct flag *row)
{
    union value value = {.number = 0};
    switch (row->kind) {
    case FLAG_BOOL:
        value.yes = *(const bool *)row->value;
        break;
    case FLAG_STRING:
        value.text = *(const char *const *)row->value;
        break;
    case FLAG_UINT:
    case FLAG_DURATION:
    case FLAG_BYTES:
        value.number = *(const uint64_t *)row->value;
        break;
    }
    return value;
}

static bool is_same(const struct flag *row, union value a, union value b)
{
    switch (row->kind) {
    case FLAG_BOOL:
        return a.yes == b.yes;
    case FLAG_STRING:
        return a.text == NULL || b.text == NULL ? a.text == b.text : strcmp(a.text, b.text) == 0;
    case FLAG_UINT:
    case FLAG_DURATION:
    case FLAG_BYTES:
        return a.number == b.number;
    }
    UNREACHABLE();
}

void server_reload_add(struct server *server, struct server_live_flag flag)
{
    ASSERT_CMP(server->live_flag_count, <, SERVER_LIVE_FLAGS_MAX);
    server->live_flags[server->live_flag_count++] = flag;
}

static const struct server_live_flag *find_live(const struct server *server, const struct flag *row)
{
    for (size_t i = 0; i < server->live_flag_count; i++) {
        if (strcmp(server->live_flags[i].name, row->name) == 0) {
            ASSERT(row->kind != FLAG_BOOL && row->kind != FLAG_STRING);
            return &server->live_flags[i];
        }
    }
    return NULL;
}

static void take_live(const struct server_live_flag *live, const struct flag *row, uint64_t value)
{
    uint64_t *current = row->value;
    char why[512] = "";
    if (value == *current) {
        return;
    }
    if (live->apply(live->context, value, why, sizeof(why)) != 0) {
        log_event(LOG_ERROR, "reload.refused", "why=\"%s\"", why);
        self_report_fault(SELF_FAULT_SETTINGS, "refuses the new --%s (%.200s); correct it",
                          row->name, why);
        return;
    }
    *current = value;
    log_event(LOG_INFO, "reload.applied", "flag=--%s value=%" PRIu64, row->name, value);
}

static void take(const struct server *server, const struct flag *row, union value now)
{
    const struct server_live_flag *live = find_live(server, row);
    enum log_level level;
    if (strcmp(row->name, "log-level") == 0) {
        if (log_level_parse(now.text, &level)) {
            log_set_level(level);
            log_event(LOG_INFO, "reload.done", "log_level=%s", now.text);
        } else {
            log_event(LOG_ERROR, "reload.refused",
                      "why=\"--log-level=%s: use one of debug, info, warn, error\"", now.text);
        }
    } else if (live != NULL) {
        take_live(live, row, now.number);
    } else if (!is_same(row, value_of(row), now)) {
        log_event(LOG_WARN, "reload.needs_a_restart", "flag=--%s", row->name);
        self_report_fault(SELF_FAULT_SETTINGS,
                          "still runs with the previous --%s; restart the node to apply the change",
                          row->name);
    }
}

void server_reload(const struct server *server, const struct flag *rows, size_t count)
{
    struct flag again[SERVER_FLAGS_MAX];
    union value values[SERVER_FLAGS_MAX];
    struct flag_file config = {0};
    struct flag_set set = {.program = server->program->name, .flags = again, .count = count};
    ASSERT_CMP(count, <=, SERVER_FLAGS_MAX);
    memcpy(again, rows, count * sizeof(rows[0]));
    for (size_t i = 0; i < count; i++) {
        /* A setting that is no longer given keeps its value, unless it is reloadable. */
        values[i] = value_of(&rows[i]);
        again[i].value = &values[i];
        if (strcmp(rows[i].name, "config") == 0) {
            values[i].text = NULL;
            again[i].value = &config.path;
        } else if (strcmp(rows[i].name, "check") == 0) {
            again[i].value = &config.check;
        } else if (strcmp(rows[i].name, "log-level") == 0) {
            values[i].text = "info";
        } else if (find_live(server, &rows[i]) != NULL) {
            values[i].number = 0;
        }
    }
    set.file = &config;
    char message[1024];
    int positional_count = 0;
    char **positional = mem_calloc((size_t)server->argc + 1, sizeof(*positional));
    int error = flags_parse(&set, server->argc, server->argv, positional, &positional_count,
                            message, sizeof(message));
    if (server->hosted == NULL) { /* else the host has cleared it, once for all replicas */
        self_report_clear(SELF_FAULT_SETTINGS);
    }
    if (error != 0) {
        log_event(LOG_ERROR, "reload.refused", "why=\"%s\"", message);
        self_report_fault(SELF_FAULT_SETTINGS, "refuses its new settings; see the node's log");
    }
    for (size_t i = 0; i < count && error == 0; i++) {
        if (again[i].value == &values[i]) {
            take(server, &rows[i], values[i]);
        }
    }
    free(positional);
    flag_file_deinit(&config);
}
