/* WAIT and WAITAOF. One copy of a write counts as the primary's, and the others as replicas'. A replica
 * acknowledges only what it has synced, so both commands count the same. */
#include "base/backoff.h"
#include "base/min_max.h"
#include "client/replication/copies.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/commands/groups.h"
#include "gateway/redis/commands/session.h"

enum {
    ANSWER_MS_MIN = 100,
    ANSWER_MS_MAX = 1000,
    PAUSE_MS_MAX = 100,
    /* Each occupies a batch, so further ones wait only briefly and do not stall other commands. */
    WAITERS_MAX = 64,
    BRIEF_WAIT_MS = 100,
};

struct poll {
    struct skv_client *client;
    uint32_t timeout_ms;
    struct copies copies;
};

static void count_copies(void *context)
{
    struct poll *poll = context;
    client_count_copies(poll->client, poll->timeout_ms, &poll->copies);
}

static bool has_client(const struct session *session)
{
    return session->connection != NULL && !session->gave_up;
}

/* Suspends. Returns the number of replicas that have the earlier writes. */
static int64_t await_replicas(const struct call *call, int64_t wanted, uint64_t timeout_ms)
{
    static size_t waiter_count;
    const struct store *store = tx_store(call->tx);
    uint64_t limit_ms = waiter_count < WAITERS_MAX ? store_timeout_ms(store) : BRIEF_WAIT_MS;
    timeout_ms = timeout_ms != 0 ? min_of(timeout_ms, limit_ms) : limit_ms;
    uint64_t deadline_ms = loop_monotonic_ms() + (call->nested ? 0 : timeout_ms);
    struct poll poll = {.client = store_client(store),
                        .timeout_ms =
                            (uint32_t)max_of(ANSWER_MS_MIN, min_of(timeout_ms, ANSWER_MS_MAX))};
    waiter_count++;
    for (uint32_t round = 0;; round++) {
        fiber_offload(count_copies, &poll);
        uint64_t now_ms = loop_monotonic_ms();
        if (poll.copies.count > wanted || poll.copies.is_complete || now_ms >= deadline_ms ||
            !has_client(call->session)) {
            break;
        }
        fiber_sleep_ms(min_of(backoff_delay(1, PAUSE_MS_MAX, round), deadline_ms - now_ms));
    }
    waiter_count--;
    copies_deinit(&poll.copies);
    return poll.copies.count > 0 ? poll.copies.count - 1 : 0;
}

/* The last two arguments are the number of replicas and the timeout. False: it has replied. */
static bool count_replicas(struct call *call, int64_t *count)
{
    int64_t wanted = 0;
    int64_t timeout_ms = 0;
    if (!call_integer(call, call->argc - 2, &wanted) ||
        !call_integer_between(call, call->argc - 1, INT64_MIN, INT64_MAX,
                              "ERR timeout is not an integer or out of range", &timeout_ms)) {
        return false;
    }
    if (timeout_ms < 0) {
        reply_error(call->reply, "ERR timeout is negative");
        return false;
    }
    *count = await_replicas(call, wanted, (uint64_t)timeout_ms);
    return true;
}

static void run_wait(struct call *call)
{
    int64_t count = 0;
    if (count_replicas(call, &count)) {
        reply_integer(call->reply, count);
    }
}

static void run_waitaof(struct call *call)
{
    int64_t local_count = 0;
    int64_t count = 0;
    if (call_integer_between(call, 1, 0, 1, NULL, &local_count) && count_replicas(call, &count)) {
        reply_array(call->reply, 2);
        reply_integer(call->reply, 1);
        reply_integer(call->reply, count);
    }
}

/* Alone, so that the earlier commands of a pipeline have committed. */
enum { FLAGS = COMMAND_ALONE | COMMAND_NO_SCRIPT };

const struct command wait_commands[] = {
    {"wait", run_wait, 3, FLAGS,
     .difference =
         "Counts the followers that have all earlier writes, in the group that has the fewest. "
         "With three healthy replicas per group, that is 2. If you ask for more than exist, it "
         "returns once every replica has the writes. It never waits longer than `--timeout`. "
         "While 64 clients wait, further ones wait at most 100 ms."},
    {"waitaof", run_waitaof, 4, FLAGS,
     .difference = "As in Redis 7.2. It counts as WAIT does, because every copy is synced."},
    {0},
};
