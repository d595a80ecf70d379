/* Finds the late heads (proto/redis/head_row.h) among listed rows. */
#include "gateway/redis/storage/sweeper/internal.h"

#include "base/codec.h"
#include "gateway/redis/storage/cluster_time.h"
#include "gateway/redis/storage/event_setting.h"
#include "gateway/redis/storage/transaction/head.h"
#include "proto/redis/head_row.h"

enum {
    WINDOW = 64,
    HORIZON_MS = 20 * 60 * 1000, /* later deadlines would only fill the table of tracked keys */
    SETTING_WAIT_MS = 1000,
};

struct window {
    struct skv_command gets[WINDOW];
    uint64_t row_expiries_ms[WINDOW];
    size_t count;
};

int64_t sweeper__next_deadline_ms(struct bytes value)
{
    struct head head;
    if (!head_decode(value, &head) || redis_head_is_placeholder(value)) {
        return 0;
    }
    int64_t key_ms = head.expire_at_ms;
    int64_t field_ms = head.fields.first_ms;
    return key_ms == 0 || (field_ms != 0 && field_ms < key_ms) ? field_ms : key_ms;
}

static void check_window(const struct late_search *search, const struct window *window)
{
    struct skv_result results[WINDOW];
    (void)store_run(search->store, window->gets, window->count, results);
    for (size_t i = 0; i < window->count; i++) {
        struct bytes key = bytes_of(window->gets[i].key, window->gets[i].key_size);
        struct bytes value = bytes_of(results[i].value, results[i].value_size);
        if (results[i].outcome != SKV_DONE) {
            search->found(search->context, key, 0);
        } else if (redis_head_is_late(value, window->row_expiries_ms[i])) {
            search->found(search->context, key, sweeper__next_deadline_ms(value));
        }
        skv_result_free(&results[i]);
    }
}

void sweeper__find_late_heads(const struct late_search *search, struct bytes rows)
{
    struct window window = {0};
    uint64_t now_ms = (uint64_t)cluster_time_ms();
    for (struct reader reader = reader_of(rows); reader_left(&reader) > 0;) {
        struct bytes key = get_sized(&reader, SIZE_MAX);
        uint64_t ttl_ms = get_varint(&reader);
        struct row_name name;
        if (ttl_ms > REDIS_TOLERATED_LAG_MS && layout_parse(key, &name) && name.kind == ROW_HEAD &&
            name.db < LAYOUT_DATABASES && search->wants(search->context, name.db, ttl_ms)) {
            window.row_expiries_ms[window.count] = now_ms + ttl_ms;
            window.gets[window.count++] =
                (struct skv_command){.op = SKV_GET, .key = key.data, .key_size = key.size};
        }
        if (window.count == WINDOW || (window.count > 0 && reader_left(&reader) == 0)) {
            check_window(search, &window);
            window.count = 0;
        }
    }
}

/* ---- in a pass, for the subscribers of gateways on which no user may write ---- */

struct pass_check {
    const struct sweep *sweep;
    uint64_t listed_ms;
};

static bool reports_expiry(void *context, uint32_t db, uint64_t ttl_ms)
{
    const struct pass_check *check = context;
    struct store *store = check->sweep->store;
    return !layout_is_marked(ttl_ms) && !store_was_limited(store) &&
           event_setting_await(store, db, check->listed_ms, SETTING_WAIT_MS) == SKV_OK &&
           event_flags_enable(event_setting_of(db)->flags, 'x');
}

static void schedule_purge(void *context, struct bytes head, int64_t deadline_ms)
{
    const struct pass_check *check = context;
    if (deadline_ms > 0 && deadline_ms < cluster_time_ms() + HORIZON_MS) {
        sweeper__found_fields(check->sweep, head, deadline_ms);
    }
}

void sweeper__check_deadlines(const struct sweep *sweep, struct bytes rows, uint64_t listed_ms)
{
    struct pass_check check = {sweep, listed_ms};
    const struct late_search search = {sweep->store, reports_expiry, schedule_purge, &check};
    sweeper__find_late_heads(&search, rows);
}
