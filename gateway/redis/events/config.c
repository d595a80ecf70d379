#include "gateway/redis/events/config.h"

#include "base/containers/hash_table.h"
#include "base/min_max.h"
#include "gateway/common/process/options.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/commands/session.h"
#include "gateway/redis/storage/event_setting.h"
#include "gateway/redis/storage/import_mark.h"
#include "gateway/redis/storage/layout.h"

#include <string.h>

enum {
    CLOCK_MARGIN_MS = 20,     /* for clocks that run at different rates */
    PATTERN_TIMEOUT_MS = 500, /* then CONFIG GET * returns the last known value */
};

/* Reads the row into `text`, or writes it from there. Returns a skv_code. */
static int try_row(struct tx *tx, enum skv_op op, uint32_t db, struct bytes *text,
                   uint32_t timeout_ms)
{
    char *read_text = tx_scratch(tx, EVENT_LETTERS_MAX, 1);
    uint64_t started_ms = loop_monotonic_ms();
    struct buf key = {0};
    event_setting_key(&key, db);
    const struct skv_command command = {.op = op,
                                        .key = key.data,
                                        .key_size = key.size,
                                        .value = text->data,
                                        .value_size = text->size,
                                        .timeout_ms = timeout_ms};
    struct skv_result result;
    int code = store_run(tx_store(tx), &command, 1, &result);
    uint64_t version = op == SKV_DELETE ? 0 : result.version;
    if (op == SKV_GET && result.value_size > 0) {
        size_t size = min_of(result.value_size, EVENT_LETTERS_MAX);
        *text = bytes_of(memcpy(read_text, result.value, size), size);
    }
    skv_result_free(&result);
    buf_deinit(&key);
    if (code == SKV_OK) {
        event_setting_learn(db, *text, version, started_ms);
    }
    return code;
}

/* False: the user lacks the permission. */
static bool access_row(struct tx *tx, enum skv_op op, uint32_t db, struct bytes *text)
{
    int code = try_row(tx, op, db, text, 0);
    if (code != SKV_OK && code != SKV_DENIED) {
        tx_fail(tx, SKV_NOT_DONE, code); /* the client may safely repeat it */
    }
    return code == SKV_OK;
}

/* What the cluster last answered to a user. Only the cluster can check a permission, so
 * during an outage a user must not get a value that the gateway has read for another. */
struct answers {
    uint64_t user;
    struct answer {
        bool is_known;
        bool is_permitted;
        uint32_t flags;
    } of_db[LAYOUT_DATABASES];
};

static bool has_user(const void *answers, const void *user)
{
    return ((const struct answers *)answers)->user == *(const uint64_t *)user;
}

static struct answer *last_answer(const struct call *call, uint32_t db)
{
    static struct hash_table all; /* never shrinks */
    uint64_t user = call->session->user;
    struct answers *own = hash_table_find(&all, user, has_user, &user);
    if (own == NULL) {
        own = mem_dup(&(struct answers){.user = user}, sizeof(*own));
        hash_table_add(&all, user, own);
    }
    if (!gateway_has_users()) {
        own->of_db[db] = (struct answer){true, true, event_setting_of(db)->flags};
    }
    return &own->of_db[db];
}

/* A client that asks by name may write the value back, so it must not get an outdated one. */
static bool read_setting(struct call *call, uint32_t db, struct bytes *text)
{
    struct answer *last = last_answer(call, db);
    bool may_repeat = last->is_known;
    for (size_t i = 2; i < call->argc; i++) {
        fiber_work(FIBER_ITEM_WORK);
        may_repeat &= !argument_is(call->argv[i], "notify-keyspace-events");
    }
    int code = try_row(call->tx, SKV_GET, db, text, may_repeat ? PATTERN_TIMEOUT_MS : 0);
    if (code == SKV_OK || code == SKV_DENIED) {
        *last = (struct answer){.is_known = true, .is_permitted = code == SKV_OK};
        (void)event_flags_parse(*text, &last->flags);
    } else if (!may_repeat) {
        tx_fail(call->tx, SKV_NOT_DONE, code);
    } else if (last->is_permitted) {
        *text = event_flags_format(last->flags, tx_scratch(call->tx, EVENT_LETTERS_MAX, 1));
    }
    return last->is_permitted;
}

struct bytes events_config_get(struct call *call)
{
    struct bytes text = BYTES_EMPTY;
    for (uint32_t i = 0; i < LAYOUT_DATABASES; i++) {
        if (read_setting(call, (call->db + i) % LAYOUT_DATABASES, &text)) {
            break;
        }
    }
    uint32_t flags = 0;
    (void)event_flags_parse(text, &flags);
    if (bytes_has_prefix(text, bytes_of_string("A"))) {
        flags &= ~event_flag('n'); /* Redis 7.0 omits it then */
    }
    return event_flags_format(flags, tx_scratch(call->tx, EVENT_LETTERS_MAX, 1));
}

const char *events_config_check(struct bytes value)
{
    uint32_t flags = 0;
    return event_flags_parse(value, &flags)
               ? NULL
               : "Invalid event class character. Use 'Ag$lshzxeKEtmdn'.";
}

/* Keeps the mark of an import. */
static bool replace_letters(struct tx *tx, uint32_t db, struct bytes stored, struct bytes letters)
{
    enum import_mark mark = import_mark_of(stored);
    uint8_t row[EVENT_LETTERS_MAX + 1];
    if (letters.size > 0) {
        memcpy(row, letters.data, letters.size);
    }
    row[letters.size] = (uint8_t)mark;
    struct bytes wanted = mark != IMPORT_MARK_NONE ? bytes_of(row, letters.size + 1) : letters;
    if (bytes_equal(stored, wanted)) {
        return true;
    }
    if (mark == IMPORT_MARK_READ_ONLY) {
        tx_abort(tx, ERROR_IMPORTING); /* the write could restore the mark after the cut-over */
    }
    return access_row(tx, wanted.size > 0 ? SKV_PUT : SKV_DELETE, db, &wanted);
}

void events_config_set(struct call *call, struct bytes value)
{
    char letters[EVENT_LETTERS_MAX];
    uint32_t flags = 0;
    (void)event_flags_parse(value, &flags);
    struct bytes wanted = flags != 0 ? event_flags_format(flags, letters) : BYTES_EMPTY;
    uint64_t settled_ms = 0; /* when no gateway has a lease on an older value */
    for (uint32_t db = 0; db < LAYOUT_DATABASES; db++) {
        struct bytes stored = BYTES_EMPTY;
        if (access_row(call->tx, SKV_GET, db, &stored) &&
            replace_letters(call->tx, db, stored, wanted)) {
            *last_answer(call, db) = (struct answer){true, true, flags};
            settled_ms = max_of(settled_ms,
                                event_setting_of(db)->seen_ms + EVENT_LEASE_MS + CLOCK_MARGIN_MS);
        }
    }
    if (settled_ms == 0) {
        tx_abort(call->tx,
                 "NOPERM changing notify-keyspace-events needs write permission on a whole "
                 "database, such as '%s%u:'",
                 layout_prefix(), call->db);
    }
    for (uint64_t now_ms = loop_monotonic_ms(); now_ms < settled_ms; now_ms = loop_monotonic_ms()) {
        fiber_sleep_ms(settled_ms - now_ms);
    }
}
