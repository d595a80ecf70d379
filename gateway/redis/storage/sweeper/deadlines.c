/* Finds the heads whose rows outlive their deadlines, as they do after an outage or a restore
 * (transaction/overdue.c). Their `expired` events would be late by the lost time. */
#include "gateway/redis/storage/sweeper/internal.h"

#include "base/codec.h"
#include "gateway/redis/storage/cluster_time.h"
#include "gateway/redis/storage/event_setting.h"
#include "gateway/redis/storage/transaction/head.h"

enum {
    WINDOW = 64,
    TOLERATED_LAG_MS = 2000,
    HORIZON_MS = 20 * 60 * 1000, /* later deadlines would only fill the table of tracked keys */
    SETTING_WAIT_MS = 1000,
};

struct window {
    struct skv_command gets[WINDOW];
    uint64_t ttls_ms[WINDOW];
    size_t count;
};

static bool reports_expiry(struct store *store, struct bytes row_key, uint64_t since_ms)
{
    struct row_name name;
    return layout_parse(row_key, &name) && name.kind == ROW_HEAD && name.db < LAYOUT_DATABASES &&
           event_setting_await(store, name.db, since_ms, SETTING_WAIT_MS) == SKV_OK &&
           event_flags_enable(event_setting_of(name.db)->flags, 'x');
}

static void check_window(const struct sweep *sweep, const struct window *window, int64_t now_ms)
{
    struct skv_result results[WINDOW];
    (void)store_run(sweep->store, window->gets, window->count, results);
    for (size_t i = 0; i < window->count; i++) {
        struct head head;
        bool is_head = results[i].code == SKV_OK &&
                       head_decode(bytes_of(results[i].value, results[i].value_size), &head);
        int64_t deadline_ms = is_head ? head_deadline_ms(&head) : 0;
        skv_result_free(&results[i]);
        if (deadline_ms > 0 && deadline_ms < now_ms + HORIZON_MS &&
            deadline_ms + TOLERATED_LAG_MS < now_ms + (int64_t)window->ttls_ms[i]) {
            const struct skv_command *get = &window->gets[i];
            sweeper__found_fields(sweep, bytes_of(get->key, get->key_size), deadline_ms);
        }
    }
}

void sweeper__check_deadlines(const struct sweep *sweep, struct bytes rows, uint64_t listed_ms)
{
    struct window window = {0};
    struct reader reader = reader_of(rows);
    int64_t now_ms = cluster_time_ms();
    while (reader_left(&reader) > 0 && !store_was_limited(sweep->store)) {
        struct bytes key = get_sized(&reader, SIZE_MAX);
        uint64_t ttl_ms = get_varint(&reader);
        if (ttl_ms > TOLERATED_LAG_MS && !layout_is_marked(ttl_ms) &&
            reports_expiry(sweep->store, key, listed_ms)) {
            window.ttls_ms[window.count] = ttl_ms;
            window.gets[window.count++] =
                (struct skv_command){.op = SKV_GET, .key = key.data, .key_size = key.size};
        }
        if (window.count == WINDOW || (window.count > 0 && reader_left(&reader) == 0)) {
            check_window(sweep, &window, now_ms);
            window.count = 0;
        }
    }
}
