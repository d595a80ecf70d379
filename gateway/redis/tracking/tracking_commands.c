/* The CLIENT subcommands for tracking. They change only the settings of the session's turn. */
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/storage/layout.h"
#include "gateway/redis/tracking/groups.h"
#include "gateway/redis/tracking/internal.h"

enum { PREFIXES_MAX = 1024, PREFIX_BYTES_MAX = 64 * 1024 }; /* of one client, in total */

#define ERROR_CANNOT_SWITCH(what)                                                                  \
    "ERR You can't switch " what " before disabling tracking for this client, and then "           \
    "re-enabling it with a different mode."

static struct tracking_settings settings_of(const struct call *call)
{
    const struct tracking_turn *turn = call->session->tracking_turn;
    return turn != NULL ? turn->settings : (struct tracking_settings){0};
}

/* ---- CLIENT TRACKING: functions that return text return a Redis error, or NULL ---- */

static const char *parse_redirect(const struct call *call, struct bytes text, uint64_t *out)
{
    int64_t id = 0;
    if (*out != 0) {
        return "ERR A client can only redirect to a single other client";
    }
    if (!text_to_integer(text, &id)) {
        return ERROR_NOT_INTEGER;
    }
    *out = (uint64_t)id;
    return tracking_find_target(call->session, *out) == NULL
               ? "ERR The client ID you want redirect to does not exist"
               : NULL;
}

static bool *find_switch(struct tracking_settings *settings, struct bytes word)
{
    const struct {
        const char *word;
        bool *value;
    } switches[] = {{"bcast", &settings->broadcasts},
                    {"optin", &settings->opts_in},
                    {"optout", &settings->opts_out},
                    {"noloop", &settings->no_loop}};
    for (size_t i = 0; i < sizeof(switches) / sizeof(switches[0]); i++) {
        if (argument_is(word, switches[i].word)) {
            return switches[i].value;
        }
    }
    return NULL;
}

/* The prefixes are in the order of the arguments. */
static const char *parse_settings(struct call *call, struct tracking_settings *out)
{
    out->is_on = argument_is(call->argv[2], "on");
    out->prefixes = tx_scratch(call->tx, call->argc / 2, sizeof(*out->prefixes));
    const char *error = NULL;
    for (size_t i = 3; i < call->argc && error == NULL; i++) {
        fiber_work(FIBER_ITEM_WORK);
        bool *value = find_switch(out, call->argv[i]);
        if (value != NULL) {
            *value = true;
        } else if (i + 1 < call->argc && argument_is(call->argv[i], "prefix")) {
            out->prefixes[out->prefix_count++] = call->argv[++i];
        } else if (i + 1 < call->argc && argument_is(call->argv[i], "redirect")) {
            error = parse_redirect(call, call->argv[++i], &out->redirect_id);
        } else {
            error = ERROR_SYNTAX;
        }
    }
    return error != NULL || out->is_on || argument_is(call->argv[2], "off") ? error : ERROR_SYNTAX;
}

static size_t prefix_bytes(const struct tracking_settings *settings)
{
    size_t size = 0;
    for (size_t i = 0; i < settings->prefix_count; i++) {
        struct bytes prefix = settings->prefixes[i];
        size += layout_key_fits(prefix) ? prefix.size : PREFIX_BYTES_MAX + 1;
    }
    return size;
}

static const char *check_modes(const struct tracking_settings *old,
                               const struct tracking_settings *next)
{
    const struct {
        bool applies;
        const char *error;
    } rules[] = {
        {next->prefix_count > 0 && !next->broadcasts,
         "ERR PREFIX option requires BCAST mode to be enabled"},
        {old->is_on && old->broadcasts != next->broadcasts,
         ERROR_CANNOT_SWITCH("BCAST mode on/off")},
        {next->broadcasts && (next->opts_in || next->opts_out),
         "ERR OPTIN and OPTOUT are not compatible with BCAST"},
        {next->opts_in && next->opts_out, "ERR You can't specify both OPTIN mode and OPTOUT mode"},
        {(old->opts_in && next->opts_out) || (old->opts_out && next->opts_in),
         ERROR_CANNOT_SWITCH("OPTIN/OPTOUT mode")},
        {old->prefix_count + next->prefix_count > PREFIXES_MAX ||
             prefix_bytes(old) + prefix_bytes(next) > PREFIX_BYTES_MAX,
         "ERR a client can track at most 1024 prefixes, with 4000 bytes each and 64 KiB in total"},
    };
    for (size_t i = 0; i < sizeof(rules) / sizeof(rules[0]); i++) {
        if (rules[i].applies) {
            return rules[i].error;
        }
    }
    return NULL;
}

/* True: it has replied with an error. */
static bool reject_overlap(struct call *call, struct bytes prefix, const struct bytes *others,
                           size_t count, const char *description)
{
    fiber_yield_if_due();
    for (size_t i = 0; i < count; i++) {
        if (bytes_has_prefix(prefix, others[i]) || bytes_has_prefix(others[i], prefix)) {
            reply_error(call->reply,
                        "ERR Prefix '%.*s' overlaps with %s prefix '%.*s'. Prefixes for a single "
                        "client must not overlap.",
                        ARGUMENT_TEXT(prefix), description, ARGUMENT_TEXT(others[i]));
            return true;
        }
    }
    return false;
}

/* A prefix applies to every database in which the user may read it. False: there is none. */
static bool watch_prefix(struct call *call, struct bytes prefix)
{
    struct tracking_table *table = call->session->tracking_turn->table;
    bool is_permitted = false;
    for (uint32_t db = 0; db < LAYOUT_DATABASES; db++) {
        int code = tracking_scope_require(table, db, prefix, store_timeout_ms(table->store));
        if (code != SKV_OK && code != SKV_DENIED) {
            tx_fail(call->tx, SKV_NOT_DONE, code);
        }
        is_permitted |= code == SKV_OK;
    }
    if (!is_permitted) {
        reply_error(call->reply,
                    "NOPERM BCAST needs permission to read all keys that start with '%.*s'; use a "
                    "longer PREFIX",
                    ARGUMENT_TEXT(prefix));
    }
    return is_permitted;
}

static int compare_prefixes(const void *a, const void *b)
{
    return bytes_compare(*(const struct bytes *)a, *(const struct bytes *)b);
}

/* Watches the new prefixes, and adds the old ones to them. False: it has replied with an error. */
static bool merge_prefixes(struct call *call, struct tracking_settings old,
                           struct tracking_settings *next)
{
    if (next->prefix_count == 0) {
        next->prefixes[next->prefix_count++] = bytes_of_string("");
        old.prefix_count = 0; /* the empty prefix includes them */
    }
    size_t count = next->prefix_count;
    const struct bytes *added = next->prefixes;
    for (size_t i = 0; i < count; i++) {
        if (reject_overlap(call, added[i], old.prefixes, old.prefix_count, "an existing") ||
            reject_overlap(call, added[i], added + i + 1, count - i - 1, "another provided") ||
            !watch_prefix(call, added[i])) {
            return false;
        }
    }
    next->prefix_count += old.prefix_count;
    next->prefixes = tx_alloc(call->tx, next->prefix_count * sizeof(*added));
    for (size_t i = 0; i < next->prefix_count; i++) {
        next->prefixes[i] = tx_copy(call->tx, i < count ? added[i] : old.prefixes[i - count]);
    }
    qsort(next->prefixes, next->prefix_count, sizeof(*added), compare_prefixes);
    return true;
}

static void run_tracking(struct call *call)
{
    struct tracking_turn *turn = call->session->tracking_turn;
    const struct tracking_settings old = settings_of(call);
    struct tracking_settings next = {.caching = old.caching};
    const char *error = parse_settings(call, &next);
    error = error == NULL && next.is_on ? check_modes(&old, &next) : error;
    if (error != NULL) {
        reply_error(call->reply, "%s", error);
        return;
    }
    if (next.is_on && turn == NULL) {
        (void)tracking_table_of(call->session); /* runs have turns only if their user has a table */
        tx_retry(call->tx);
    }
    if (next.is_on && next.broadcasts && !merge_prefixes(call, old, &next)) {
        return;
    }
    if (turn != NULL) {
        turn->settings = next.is_on ? next : (struct tracking_settings){0};
        turn->is_reconfigured = true;
        turn->was_turned_off |= !next.is_on;
    }
    reply_ok(call->reply);
}

/* ---- the other subcommands ---- */

static void run_caching(struct call *call)
{
    const struct tracking_settings settings = settings_of(call);
    bool is_yes = argument_is(call->argv[2], "yes");
    if (!settings.is_on) {
        reply_error(call->reply, "ERR CLIENT CACHING can be called only when the client is in "
                                 "tracking mode with OPTIN or OPTOUT mode enabled");
    } else if (!is_yes && !argument_is(call->argv[2], "no")) {
        reply_error(call->reply, ERROR_SYNTAX);
    } else if (is_yes ? settings.opts_in : settings.opts_out) {
        call->session->tracking_turn->settings.caching = true;
        reply_ok(call->reply);
    } else {
        reply_error(call->reply,
                    "ERR CLIENT CACHING %s is only valid when tracking is enabled in %s mode.",
                    is_yes ? "YES" : "NO", is_yes ? "OPTIN" : "OPTOUT");
    }
}

static void run_getredir(struct call *call)
{
    const struct tracking_settings settings = settings_of(call);
    reply_integer(call->reply, settings.is_on ? (int64_t)settings.redirect_id : -1);
}

static void reply_flags(struct reply *reply, const struct tracking_settings *settings,
                        bool has_broken_redirect)
{
    const char *const flags[] = {
        settings->is_on ? "on" : "off",
        settings->broadcasts ? "bcast" : NULL,
        settings->opts_in ? "optin" : NULL,
        settings->opts_in && settings->caching ? "caching-yes" : NULL,
        settings->opts_out ? "optout" : NULL,
        settings->opts_out && settings->caching ? "caching-no" : NULL,
        settings->no_loop ? "noloop" : NULL,
        has_broken_redirect ? "broken_redirect" : NULL,
    };
    enum { FLAG_COUNT = sizeof(flags) / sizeof(flags[0]) };
    size_t count = 0;
    for (size_t i = 0; i < FLAG_COUNT; i++) {
        count += flags[i] != NULL;
    }
    reply_set(reply, count);
    for (size_t i = 0; i < FLAG_COUNT; i++) {
        if (flags[i] != NULL) {
            reply_text(reply, flags[i]);
        }
    }
}

static void run_trackinginfo(struct call *call)
{
    const struct tracking_settings settings = settings_of(call);
    const struct tracker *tracker = call->session->tracker;
    reply_map(call->reply, 3);
    reply_text(call->reply, "flags");
    reply_flags(call->reply, &settings,
                settings.is_on && tracker != NULL && tracker->has_broken_redirect);
    reply_text(call->reply, "redirect");
    run_getredir(call);
    reply_text(call->reply, "prefixes");
    reply_array(call->reply, settings.prefix_count);
    for (size_t i = 0; i < settings.prefix_count; i++) {
        reply_bulk(call->reply, settings.prefixes[i]);
    }
}

const struct command tracking_commands[] = {
    {"client|caching", run_caching, 3, .flags = COMMAND_NO_SCRIPT},
    {"client|getredir", run_getredir, 2, .flags = COMMAND_NO_SCRIPT},
    {"client|tracking", run_tracking, -3, COMMAND_ALONE | COMMAND_NO_SCRIPT,
     .difference = "See [client-side caching](../guide/redis-client-caching.md)."},
    {"client|trackinginfo", run_trackinginfo, 2, .flags = COMMAND_NO_SCRIPT},
    {0},
};
