/* See server_reload.h. */
#include "server/server_reload.h"

#include "base/assert.h"
#include "base/log.h"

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

static void take(const struct flag *row, union value before, union value now)
{
    enum log_level level;
    if (strcmp(row->name, "log-level") == 0) {
        if (log_level_parse(now.text, &level)) {
            log_set_level(level);
            log_event(LOG_INFO, "reload.done", "log_level=%s", now.text);
        } else {
            log_event(LOG_ERROR, "reload.refused",
                      "why=\"--log-level=%s: use one of debug, info, warn, error\"",
                      now.text);
        }
    } else if (!is_same(row, before, now)) {
        log_event(LOG_WARN, "reload.needs_a_restart", "flag=--%s", row->name);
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
        /* What is given no more keeps its value until the next start; but a level has its default. */
        values[i] = value_of(&rows[i]);
        again[i].value = &values[i];
        if (strcmp(rows[i].name, "config") == 0) {
            values[i].text = NULL;
            again[i].value = &config.path;
        } else if (strcmp(rows[i].name, "check") == 0) {
            again[i].value = &config.check;
        } else if (strcmp(rows[i].name, "log-level") == 0) {
            values[i].text = "info";
        }
    }
    set.file = &config;
    char message[1024];
    int positional_count = 0;
    char **positional = mem_calloc((size_t)server->argc + 1, sizeof(*positional));
    int error = flags_parse(&set, server->argc, server->argv, positional, &positional_count,
                            message, sizeof(message));
    if (error != 0) {
        log_event(LOG_ERROR, "reload.refused", "why=\"%s\"", message);
    }
    for (size_t i = 0; i < count && error == 0; i++) {
        if (again[i].value == &values[i]) {
            take(&rows[i], value_of(&rows[i]), values[i]);
        }
    }
    free(positional);
    flag_file_deinit(&config);
}
