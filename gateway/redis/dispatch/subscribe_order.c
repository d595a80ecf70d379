/* Keeps a PUBLISH from overtaking a SUBSCRIBE that the gateway has read earlier. Redis runs commands
 * in that order, so clients such as redis-py publish without waiting for the confirmation.
 *
 * A publisher waits only for requests with a lower number than its own, so two sessions never wait for
 * each other. As in Redis, it does not wait for a client that is blocked or paused. Only a user who may
 * read the channel can delay its publishers. */
#include "gateway/redis/dispatch/internal.h"

#include "gateway/common/runtime/wait_queue.h"
#include "gateway/redis/commands/pattern.h"
#include "gateway/redis/pubsub/message.h"
#include "gateway/redis/pubsub/space.h"

enum {
    WAIT_MS_MAX = 1000,
    SEARCH_WORK_MAX = 128 * 1024, /* in bytes, for each session; beyond it, any channel may match */
    ITEM_WORK = 32,
    VERDICT_SLOTS = 1024,
    VERDICT_MS = 10 * 1000,
};

/* Whether a user could read another user's channel when it was last tried. */
struct verdict {
    uint64_t account;
    uint64_t until_ms;
    bool is_denied;
};

static LIST_HEAD(, session_state) sessions; /* with queued subscriptions */
static struct wait_queue publishers;
static struct verdict verdicts[VERDICT_SLOTS];

/* False: the request is no subscription. */
static bool kind_of(const struct request *request, enum topic_kind *kind)
{
    static const char *const names[TOPIC_KINDS] = {"subscribe", "psubscribe", "ssubscribe"};
    const struct command *command = request->command;
    for (size_t i = 0;
         i < TOPIC_KINDS && command != NULL && (command->flags & COMMAND_SUBSCRIBED) != 0; i++) {
        if (strcmp(command->name, names[i]) == 0) {
            *kind = (enum topic_kind)i;
            return true;
        }
    }
    return false;
}

void subscribe_order__add(struct session_state *state, struct request *request)
{
    static uint64_t last_number;
    enum topic_kind kind = TOPIC_CHANNEL;
    request->number = ++last_number;
    if (kind_of(request, &kind) && state->subscribing.count++ == 0) {
        state->subscribing.is_overdue = false;
        LIST_INSERT_HEAD(&sessions, state, subscribing.link);
    }
}

void subscribe_order__remove(struct session_state *state, const struct request *request)
{
    enum topic_kind kind = TOPIC_CHANNEL;
    if (state->subscribing.count > 0 && kind_of(request, &kind)) {
        if (--state->subscribing.count == 0) {
            LIST_REMOVE(state, subscribing.link);
        }
        subscribe_order__notify(state);
    }
}

void subscribe_order__notify(struct session_state *state)
{
    if (state->subscribing.is_awaited) {
        state->subscribing.is_awaited = false;
        wait_queue_wake_all(&publishers);
    }
}

static bool may_match(struct topic topic, struct topic channel)
{
    if (topic.kind != TOPIC_PATTERN) {
        return topic.kind == channel.kind && bytes_equal(topic.name, channel.name);
    }
    return channel.kind == TOPIC_CHANNEL && topic.name.size <= TOPIC_NAME_BYTES_MAX &&
           bytes_has_prefix(channel.name, pattern_literal_prefix(topic.name));
}

static bool has_earlier_match(const struct session_state *state, uint64_t number,
                              struct topic channel)
{
    size_t work = 0;
    for (const struct request *at = state->queue.first; at != NULL && at->number < number;
         at = at->next) {
        enum topic_kind kind = TOPIC_CHANNEL;
        size_t name_count = kind_of(at, &kind) ? at->argc - 1 : 0;
        work += ITEM_WORK;
        for (size_t i = 1; i <= name_count && work <= SEARCH_WORK_MAX; i++) {
            if (may_match((struct topic){kind, at->argv[i]}, channel)) {
                return true;
            }
            work += ITEM_WORK + at->argv[i].size;
        }
        if (work > SEARCH_WORK_MAX) {
            return true;
        }
    }
    return false;
}

/* NULL: there is none. */
static const struct verdict *find_verdict(const struct store *store)
{
    const struct verdict *verdict = &verdicts[store_account(store) % VERDICT_SLOTS];
    bool is_valid =
        verdict->account == store_account(store) && loop_monotonic_ms() < verdict->until_ms;
    return is_valid ? verdict : NULL;
}

/* Suspends. A user whose reads are throttled counts as denied. */
static void add_verdict(struct store *store, struct topic channel)
{
    struct buf key = {0};
    channel_row_key(&key, store_ref(store), channel);
    const struct skv_command command = {
        .op = SKV_TTL, .key = key.data, .key_size = key.size, .timeout_ms = WAIT_MS_MAX};
    struct skv_result result;
    int code = store_run(store, &command, 1, &result);
    verdicts[store_account(store) % VERDICT_SLOTS] =
        (struct verdict){.account = store_account(store),
                         .until_ms = loop_monotonic_ms() + VERDICT_MS,
                         .is_denied = code != SKV_OK && code != SKV_NOT_FOUND};
    skv_result_free(&result);
    buf_deinit(&key);
    store_unref(store);
}

static bool may_delay(const struct session_state *state, const struct store *publisher)
{
    const struct session *session = &state->session;
    if (session->store == NULL || session->connection == NULL || session->is_paused ||
        session_is_blocked(session) || state->subscribing.is_overdue) {
        return false;
    }
    const struct verdict *verdict = find_verdict(session->store);
    return session->store == publisher ||
           ((verdict == NULL || !verdict->is_denied) &&
            bytes_equal(buf_view(&channel_space_of(session->store)->messages),
                        buf_view(&channel_space_of(publisher)->messages)));
}

void subscribe_order__await(const struct session *publisher, struct bytes name,
                            bool is_shard_channel)
{
    struct topic channel = {is_shard_channel ? TOPIC_SHARD_CHANNEL : TOPIC_CHANNEL, name};
    uint64_t number = ((const struct session_state *)publisher)->turn.running_number;
    struct session_state *at = LIST_FIRST(&sessions);
    uint64_t deadline_ms = at != NULL ? loop_monotonic_ms() + WAIT_MS_MAX : 0;
    while (at != NULL) {
        if (!may_delay(at, publisher->store) || !has_earlier_match(at, number, channel)) {
            at = LIST_NEXT(at, subscribing.link);
        } else if (loop_monotonic_ms() >= deadline_ms) {
            at->subscribing.is_overdue = true;
        } else if (at->session.store != publisher->store &&
                   find_verdict(at->session.store) == NULL) {
            add_verdict(at->session.store, channel);
            at = LIST_FIRST(&sessions);
        } else {
            at->subscribing.is_awaited = true;
            (void)wait_queue_wait(&publishers, deadline_ms);
            at = LIST_FIRST(&sessions);
        }
    }
}
