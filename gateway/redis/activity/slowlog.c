/* See slowlog.h. */
#include "gateway/redis/activity/slowlog.h"

#include "base/min_max.h"
#include "gateway/redis/activity/groups.h"
#include "gateway/redis/activity/visibility.h"
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/commands/server/introspection.h"
#include "gateway/redis/commands/session.h"
#include "gateway/redis/storage/accounting.h"
#include "gateway/redis/storage/cluster_time.h"

#include <sys/queue.h>

enum {
    ARGUMENTS_MAX = 32,
    ARGUMENT_BYTES_MAX = 128,
    TOTAL_BYTES_MAX = 4 * 1024 * 1024,
    LOGS_MAX = 4 * LOGINS_MAX,
    LISTED_DEFAULT = 10,
};
enum setting { THRESHOLD_US, LENGTH, SETTINGS };

struct slow_entry {
    TAILQ_ENTRY(slow_entry) link;
    STAILQ_ENTRY(slow_entry) own_link;
    uint64_t sender;
    uint32_t scopes;
    size_t size;
    uint8_t reply[]; /* the same in RESP2 and RESP3 */
};

struct slow_log {
    STAILQ_HEAD(, slow_entry) entries; /* the oldest first */
    uint64_t sender;
    uint64_t used; /* higher if it was used later */
    size_t bytes;
    int64_t count;
    int64_t settings[SETTINGS];
};

static TAILQ_HEAD(, slow_entry) entries = TAILQ_HEAD_INITIALIZER(entries); /* the newest first */
static struct hash_table logs;
static size_t total_bytes;
static int64_t defaults[SETTINGS] = {[THRESHOLD_US] = 10000, [LENGTH] = 128};

static void trim(struct slow_log *log, int64_t count)
{
    for (; log->count > count; log->count--) {
        struct slow_entry *entry = STAILQ_FIRST(&log->entries);
        STAILQ_REMOVE_HEAD(&log->entries, own_link);
        TAILQ_REMOVE(&entries, entry, link);
        log->bytes -= sizeof(*entry) + entry->size;
        total_bytes -= sizeof(*entry) + entry->size;
        free(entry);
    }
}

static struct slow_log *choose_victim(bool by_size)
{
    struct slow_log *victim = hash_table_at(&logs, 0);
    for (size_t i = 1; i < hash_table_count(&logs); i++) {
        struct slow_log *log = hash_table_at(&logs, i);
        if (by_size ? log->bytes > victim->bytes : log->used < victim->used) {
            victim = log;
        }
    }
    return victim;
}

static bool has_sender(const void *log, const void *sender)
{
    return ((const struct slow_log *)log)->sender == *(const uint64_t *)sender;
}

static struct slow_log *log_of(uint64_t sender)
{
    static uint64_t uses;
    struct slow_log *log = hash_table_find(&logs, sender, has_sender, &sender);
    if (log == NULL) {
        if (hash_table_count(&logs) < LOGS_MAX) {
            log = mem_alloc(sizeof(*log));
        } else {
            log = choose_victim(false);
            trim(log, 0);
            hash_table_remove(&logs, log->sender, log);
        }
        *log = (struct slow_log){.sender = sender};
        STAILQ_INIT(&log->entries);
        memcpy(log->settings, defaults, sizeof(defaults));
        hash_table_add(&logs, sender, log);
    }
    log->used = ++uses;
    return log;
}

static void add_argument(struct buf *out, struct bytes argument, const char *note)
{
    buf_printf(out, "$%zu\r\n", argument.size + strlen(note));
    buf_append_bytes(out, argument);
    buf_append_bytes(out, bytes_of_string(note));
    buf_append(out, "\r\n", 2);
}

/* Valid until the next call. */
static struct bytes encode_entry(const struct call *call, uint64_t duration_us)
{
    static int64_t next_id;
    static struct reply text;
    const void *client = call->session->connection;
    buf_clear(&text.buf);
    reply_array(&text, 6);
    reply_integer(&text, next_id++);
    reply_integer(&text, cluster_time_ms() / 1000);
    reply_integer(&text, (int64_t)duration_us);
    reply_array(&text, min_of(call->argc, ARGUMENTS_MAX));
    visibility_display(call, (struct display_limits){ARGUMENTS_MAX, ARGUMENT_BYTES_MAX},
                       add_argument, &text.buf);
    reply_text(&text, client != NULL ? call->session->transport->peer(client) : "?:0");
    reply_text(&text, client != NULL ? call->session->transport->name(client) : "");
    return buf_view(&text.buf);
}

void slowlog_consider(const struct call *call, uint64_t sender, uint64_t duration_us)
{
    struct slow_log *log = log_of(sender);
    if (log->settings[THRESHOLD_US] < 0 || (int64_t)duration_us < log->settings[THRESHOLD_US]) {
        return;
    }
    struct bytes text = encode_entry(call, duration_us);
    struct slow_entry *entry = mem_alloc(sizeof(*entry) + text.size);
    *entry =
        (struct slow_entry){.sender = sender, .scopes = visibility_scopes(call), .size = text.size};
    memcpy(entry->reply, text.data, text.size);
    TAILQ_INSERT_HEAD(&entries, entry, link);
    STAILQ_INSERT_TAIL(&log->entries, entry, own_link);
    log->count++;
    log->bytes += sizeof(*entry) + text.size;
    total_bytes += sizeof(*entry) + text.size;
    trim(log, log->settings[LENGTH]);
    while (total_bytes > accounting_cache_bytes(TOTAL_BYTES_MAX)) {
        log = choose_victim(true);
        trim(log, log->count * 7 / 8);
    }
}

/* ---- commands ---- */

static uint64_t caller_of(const struct call *call)
{
    return store_serial(tx_store(call->tx));
}

/* Asks only for the scopes that matter, because the cluster logs each denial. */
static uint32_t readable_scopes(struct call *call)
{
    uint32_t scopes = 0;
    for (const struct slow_entry *at = TAILQ_FIRST(&entries); at != NULL;
         at = TAILQ_NEXT(at, link)) {
        scopes |= at->sender != caller_of(call) ? at->scopes : 0;
    }
    return visibility_permitted(call, false, scopes);
}

/* Returns their number. `out` may be NULL. */
static size_t list_entries(const struct call *call, uint32_t scopes, size_t limit,
                           struct reply *out)
{
    size_t count = 0;
    for (const struct slow_entry *at = TAILQ_FIRST(&entries); at != NULL && count < limit;
         at = TAILQ_NEXT(at, link)) {
        bool is_visible = at->sender == caller_of(call) || (at->scopes & scopes) != 0;
        count += is_visible;
        if (is_visible && out != NULL) {
            reply_raw(out, bytes_of(at->reply, at->size));
        }
    }
    return count;
}

static void run_get(struct call *call)
{
    int64_t limit = LISTED_DEFAULT;
    if (call->argc > 3) {
        call_wrong_arity(call);
    } else if (call->argc == 2 ||
               call_integer_between(call, 2, -1, INT64_MAX,
                                    "ERR count should be greater than or equal to -1", &limit)) {
        uint32_t scopes = readable_scopes(call);
        reply_array(call->reply, list_entries(call, scopes, (size_t)limit, NULL));
        list_entries(call, scopes, (size_t)limit, call->reply);
    }
}

static void run_len(struct call *call)
{
    reply_integer(call->reply, (int64_t)list_entries(call, readable_scopes(call), SIZE_MAX, NULL));
}

static void run_reset(struct call *call)
{
    bool resets_all = visibility_permitted(call, true, SCOPE_ALL_DATA) != 0;
    trim(log_of(caller_of(call)), 0);
    for (size_t i = 0; resets_all && i < hash_table_count(&logs); i++) {
        trim(hash_table_at(&logs, i), 0);
    }
    reply_ok(call->reply);
}

static void change(struct call *call, enum setting setting, struct bytes text)
{
    int64_t value = 0;
    text_to_integer(text, &value);
    if (visibility_permitted(call, true, SCOPE_ALL_DATA) == 0) {
        log_of(caller_of(call))->settings[setting] = value;
        return;
    }
    defaults[setting] = value;
    for (size_t i = 0; i < hash_table_count(&logs); i++) {
        ((struct slow_log *)hash_table_at(&logs, i))->settings[setting] = value;
    }
}

struct bytes slowlog_get_threshold(struct call *call)
{
    return text_of_integer(call->tx, log_of(caller_of(call))->settings[THRESHOLD_US]);
}

void slowlog_set_threshold(struct call *call, struct bytes value)
{
    change(call, THRESHOLD_US, value);
}

struct bytes slowlog_get_length(struct call *call)
{
    return text_of_integer(call->tx, log_of(caller_of(call))->settings[LENGTH]);
}

void slowlog_set_length(struct call *call, struct bytes value)
{
    change(call, LENGTH, value);
}

enum { ADMINISTRATIVE = COMMAND_ALONE | COMMAND_NO_SCRIPT };

const struct command slowlog_commands[] = {
    {"slowlog", NULL, .arity = -2},
    {"slowlog|get", run_get, -2, ADMINISTRATIVE,
     .difference = "Covers this gateway, within the user's permissions."},
    {"slowlog|help", call_list_subcommands, .arity = 2},
    {"slowlog|len", run_len, 2, .flags = ADMINISTRATIVE},
    {"slowlog|reset", run_reset, 2, .flags = ADMINISTRATIVE},
    {0},
};
