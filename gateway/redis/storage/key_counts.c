/* In MULTI or a script, the request excludes the changed keys, and the gateway counts those
 * itself. DBSIZE lists the keys in linear time in these cases:
 * - The database has an intent (INFO then marks it as approximate).
 * - A leader has no index for the database, or its clock is so far behind that the gateway's
 *   time is past a horizon.
 * - The transaction has changed over 256 KiB of key names, or over 1,024 keys of one compact
 *   tally.
 * - The database has overdue heads among at most 1,000. The listing deletes them.
 *
 * After three seconds, periodic counts and those of INFO build the index for only 200 ms in
 * every 600 ms. DBSIZE builds without pauses.
 *
 * A user's INFO commands share one count at a time. After a burst of 16 counts, they reuse a
 * result for 100 ms. INFO keyspace does so only until that user writes through the gateway. INFO
 * keyspace waits a second for the count, and then repeats the user's last result, marked as
 * approximate. Any other INFO waits until the running count is 400 ms old, so most health checks
 * return at once during an outage. expires includes hashes whose fields all have a TTL.
 *
 * INFO positions returns a token for each database, such as db0_position:5f0c1e7a9b3d2c48. If
 * two calls return the same token, no key of that database was written in between, or deleted
 * except by its row's TTL. A failover, migration or bulk load also changes the token. It comes
 * from a write counter at each leader, and needs no index. */
#include "gateway/redis/storage/key_counts.h"

#include "base/assert.h"
#include "base/metrics.h"
#include "base/min_max.h"
#include "client/count/redis_keys.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/common/runtime/wait_queue.h"
#include "gateway/redis/storage/cluster_time.h"
#include "gateway/redis/storage/layout.h"

enum {
    INCIDENTAL_WAIT_MS = 400,
    REQUESTED_WAIT_MS = 1000,
    POLL_TIMEOUT_MS = 10 * 1000,
    POLL_BURST = 16, /* after these, a user starts one poll in each interval */
    POLL_INTERVAL_MS = 100,
    WARM_INTERVAL_MS = 15 * 1000,
    STALE_MS_MAX = 10 * 60 * 1000,
};
static_assert((int)LAYOUT_DATABASES == REDIS_DATABASES &&
                  (int)LAYOUT_PREFIX_BYTES_MAX == REDIS_PREFIX_BYTES_MAX &&
                  (int)LAYOUT_KEY_BYTES_MAX == REDIS_KEY_BYTES_MAX,
              "the servers must recognize the same heads");

METRIC(redis_key_counts_count, COUNTER, "counts of keys that the gateway asked the cluster for")

/* One user's polls, of which at most one runs. */
struct count_polls {
    uint64_t started_count;
    uint64_t finished_count;
    uint64_t started_ms;
    uint64_t paced_ms; /* when the polls so far would have ended at one for each interval */
    struct wait_queue waiters;
    uint32_t unreadable;
    struct key_counts result; /* of the last successful poll */
    uint64_t usable_until_ms;
    bool has_failed; /* this and the rest are of the last poll */
    uint64_t result_ms;
    uint64_t result_write_count; /* store_write_count when its poll began */
};

static uint64_t warm_until_ms[REDIS_DATABASES];

struct fetch {
    struct skv_client *client;
    struct key_count_query query;
    uint32_t timeout_ms;
    struct key_counts *out;
    int code;
};

/* Pool thread. */
static void run_fetch(void *context)
{
    struct fetch *fetch = context;
    fetch->code =
        client_count_redis_keys(fetch->client, &fetch->query, fetch->timeout_ms, fetch->out);
}

int key_counts_fetch(struct store *store, struct key_count_query query, uint32_t timeout_ms,
                     struct key_counts *out)
{
    query.prefix = bytes_of_string(layout_prefix());
    query.unix_ms = (uint64_t)cluster_time_ms();
    struct fetch fetch = {
        .client = store_client(store), .query = query, .timeout_ms = timeout_ms, .out = out};
    metric_add(&redis_key_counts_count, 1);
    fiber_offload(run_fetch, &fetch);
    return fetch.code;
}

static struct count_polls *polls_of(struct store *store)
{
    struct count_polls **polls = store_count_polls(store);
    if (*polls == NULL) {
        *polls = mem_calloc(1, sizeof(**polls));
    }
    return *polls;
}

/* Takes a reference to the store. */
static void run_poll(void *store)
{
    struct count_polls *polls = polls_of(store);
    uint64_t write_count = store_write_count(store);
    const struct key_count_query query = {.databases = REDIS_ALL_DATABASES, .is_background = true};
    struct key_counts counts;
    polls->has_failed = key_counts_fetch(store, query, POLL_TIMEOUT_MS, &counts) != SKV_OK;
    if (!polls->has_failed) {
        polls->unreadable = ~counts.readable;
        polls->result = counts;
        polls->usable_until_ms = loop_monotonic_ms() + STALE_MS_MAX;
    }
    polls->result_ms = loop_monotonic_ms();
    polls->result_write_count = write_count;
    for (uint32_t db = 0; db < REDIS_DATABASES; db++) {
        if ((counts.readable >> db & 1) != 0) {
            warm_until_ms[db] = polls->result_ms + WARM_INTERVAL_MS;
        }
    }
    polls->finished_count++;
    wait_queue_wake_all(&polls->waiters);
    store_unref(store);
}

/* False: one is running. */
static bool start_poll(struct store *store)
{
    struct count_polls *polls = polls_of(store);
    if (polls->finished_count < polls->started_count) {
        return false;
    }
    uint64_t now_ms = loop_monotonic_ms();
    polls->started_count++;
    polls->started_ms = now_ms;
    polls->paced_ms =
        min_of(max_of(polls->paced_ms, now_ms), now_ms + POLL_BURST * POLL_INTERVAL_MS) +
        POLL_INTERVAL_MS;
    fiber_start_for(store_account(store), run_poll, store_ref(store));
    return true;
}

static bool may_reuse_result(struct store *store, enum count_need need)
{
    const struct count_polls *polls = polls_of(store);
    uint64_t now_ms = loop_monotonic_ms();
    return polls->paced_ms > now_ms + POLL_BURST * POLL_INTERVAL_MS &&
           now_ms - polls->result_ms <= POLL_INTERVAL_MS &&
           (need == COUNT_INCIDENTAL || polls->result_write_count == store_write_count(store));
}

/* Dashboards would show an omitted database as empty. */
static struct key_counts stale_result(const struct count_polls *polls)
{
    if (loop_monotonic_ms() >= polls->usable_until_ms) {
        return (struct key_counts){.readable = REDIS_ALL_DATABASES & ~polls->unreadable};
    }
    struct key_counts counts = polls->result;
    for (uint32_t db = 0; db < REDIS_DATABASES; db++) {
        counts.databases[db].is_approximate = true;
    }
    return counts;
}

void key_counts_poll(struct store *store, enum count_need need, struct key_counts *out)
{
    struct count_polls *polls = polls_of(store);
    uint64_t asked_ms = loop_monotonic_ms();
    uint64_t awaited = polls->started_count + 1; /* a running poll may miss the client's writes */
    while (polls->finished_count < awaited && !may_reuse_result(store, need)) {
        (void)start_poll(store);
        /* During an outage, only the first health check waits. */
        uint64_t deadline_ms = need == COUNT_REQUESTED
                                   ? asked_ms + REQUESTED_WAIT_MS
                                   : min_of(asked_ms, polls->started_ms) + INCIDENTAL_WAIT_MS;
        if (!wait_queue_wait(&polls->waiters, deadline_ms)) {
            *out = stale_result(polls);
            return;
        }
    }
    *out = polls->has_failed ? stale_result(polls) : polls->result;
}

bool key_counts_keep_warm(struct store *store)
{
    if (!cluster_time_is_synchronized()) {
        return false; /* the cluster is unreachable */
    }
    const struct count_polls *polls = polls_of(store);
    uint64_t now_ms = loop_monotonic_ms();
    for (uint32_t db = 0; db < REDIS_DATABASES; db++) {
        if ((polls->unreadable >> db & 1) == 0 && now_ms >= warm_until_ms[db]) {
            return start_poll(store);
        }
    }
    return false;
}
