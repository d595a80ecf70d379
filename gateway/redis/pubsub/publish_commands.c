/* PUBLISH, SPUBLISH and PUBSUB. */
#include "base/min_max.h"
#include "gateway/common/process/options.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/commands/pattern.h"
#include "gateway/redis/commands/server/introspection.h"
#include "gateway/redis/commands/session.h"
#include "gateway/redis/pubsub/directory.h"
#include "gateway/redis/pubsub/groups.h"
#include "gateway/redis/pubsub/message.h"
#include "gateway/redis/storage/layout.h"

#include <string.h>

enum { PERMITTED_SLOTS = 1 << 16, PERMITTED_MS = 10 * 60 * 1000 };
enum { MATCH_BYTES = 32 }; /* in a hash table */

/* Iterates over a table that can change whenever the fiber yields. It misses no topic that stays,
 * but a removal can move a visited topic in front of the cursor. */
struct topic_cursor {
    const struct hash_table *topics;
    size_t index;
    void *item;                 /* only an identity, because it may have been freed */
    struct hash_table *matches; /* such identities; NULL before the first */
    struct topic_tally tally;   /* the current item; see cursor_keep_name */
    uint8_t name[TOPIC_NAME_BYTES_MAX];
};

static void cursor_init(struct topic_cursor *cursor, const struct hash_table *topics)
{
    cursor->topics = topics;
    cursor->index = SIZE_MAX;
    cursor->matches = NULL;
}

static bool cursor_next(struct tx *tx, struct topic_cursor *cursor)
{
    fiber_work(FIBER_ITEM_WORK);
    cursor->index = min_of(cursor->index, hash_table_count(cursor->topics));
    if (cursor->index == 0) {
        if (cursor->matches != NULL) {
            tx_refund(tx, hash_table_count(cursor->matches) * MATCH_BYTES);
            hash_table_deinit(cursor->matches);
        }
        return false;
    }
    cursor->item = hash_table_at(cursor->topics, --cursor->index);
    cursor->tally = *(struct topic_tally *)cursor->item;
    return true;
}

/* Returns the current topic with a copy of its name, which stays valid while the fiber yields. */
static struct topic cursor_keep_name(struct topic_cursor *cursor)
{
    struct topic topic = cursor->tally.topic;
    topic.name.data = memcpy(cursor->name, topic.name.data, topic.name.size);
    return topic;
}

static void free_matches(void *matches, bool committed)
{
    (void)committed;
    hash_table_deinit(matches);
}

static bool is_same_item(const void *item, const void *other)
{
    return item == other;
}

/* False: the current topic has matched before. */
static bool cursor_add_match(struct tx *tx, struct topic_cursor *cursor)
{
    if (cursor->matches == NULL) {
        cursor->matches = tx_alloc(tx, sizeof(*cursor->matches));
        *cursor->matches = (struct hash_table){0};
        tx_cleanup(tx, free_matches, cursor->matches);
    }
    uint64_t hash = (uintptr_t)cursor->item;
    if (hash_table_find(cursor->matches, hash, is_same_item, cursor->item) != NULL) {
        return false;
    }
    tx_charge(tx, MATCH_BYTES);
    hash_table_add(cursor->matches, hash, cursor->item);
    return true;
}

/* Suspends. Tries SKV_TTL, or an SKV_CAS that cannot succeed, on the topic's row. */
static bool is_permitted(struct tx *tx, enum skv_op op, struct topic topic)
{
    if (!gateway_has_users()) {
        return true;
    }
    struct buf key = {0};
    channel_row_key(&key, tx_store(tx), topic);
    int code = store_check_permission(tx_store(tx), buf_view(&key), op == SKV_CAS);
    buf_deinit(&key);
    if (code != SKV_OK && code != SKV_DENIED) {
        tx_fail(tx, SKV_NOT_DONE, code);
    }
    return code != SKV_DENIED;
}

/* The commit authorizes the message. This earlier check only prevents matching, so it is not repeated
 * for a user who may publish to some channel with the pattern's literal prefix. */
static void authorize_matching(struct tx *tx, struct topic channel, struct bytes prefix)
{
    static uint64_t permitted[PERMITTED_SLOTS];
    uint32_t period = (uint32_t)(loop_monotonic_ms() / PERMITTED_MS);
    uint64_t hash = layout_hash(period, prefix) ^ store_account(tx_store(tx));
    if (permitted[hash % PERMITTED_SLOTS] != hash) {
        /* A channel needs one check, however many prefixes it has. */
        uint64_t whole = layout_hash(period, channel.name) ^ store_account(tx_store(tx));
        if (permitted[whole % PERMITTED_SLOTS] != whole && !is_permitted(tx, SKV_CAS, channel)) {
            tx_fail(tx, SKV_NOT_DONE, SKV_DENIED);
        }
        permitted[whole % PERMITTED_SLOTS] = whole;
    }
    permitted[hash % PERMITTED_SLOTS] = hash;
}

/* topic_receives_fn */
static bool receives(struct tx *tx, struct topic subscription, struct topic channel)
{
    struct bytes name = subscription.name;
    if (subscription.kind != TOPIC_PATTERN || channel.kind != TOPIC_CHANNEL) {
        return subscription.kind == channel.kind && bytes_equal(name, channel.name);
    }
    struct bytes prefix = pattern_literal_prefix(name);
    if (!bytes_has_prefix(channel.name, prefix)) {
        return false;
    }
    if (name.size == prefix.size + 1 && name.data[prefix.size] == '*') {
        return true;
    }
    if (name.size > prefix.size) {
        authorize_matching(tx, channel, prefix);
    }
    return pattern_matches(name, channel.name);
}

static void publish(struct call *call, enum topic_kind kind)
{
    struct topic channel = {kind, call->argv[1]};
    if (channel.name.size > TOPIC_NAME_BYTES_MAX) {
        reply_error(call->reply, ERROR_TOPIC_TOO_LONG);
        return;
    }
    if (call->argv[2].size > TREE_ENTRY_BYTES_MAX) {
        reply_error(call->reply, "ERR a message must not exceed %d bytes", TREE_ENTRY_BYTES_MAX);
        return;
    }
    channel_space_select(call);
    call->session->dispatcher->await_subscriptions(call->session, channel.name,
                                                   kind == TOPIC_SHARD_CHANNEL);
    int64_t count = subscriber_directory_count(call->tx, channel, receives);
    channel_publish(call->tx, channel, call->argv[2]);
    reply_integer(call->reply, count);
}

struct listed_topic {
    struct listed_topic *next;
    size_t size;
    uint8_t name[];
};

/* Returns the number of distinct matching topics, and lists them in scratch memory unless `list` is
 * NULL. A user sees another's topic only if it may read both the directory and that topic. */
static size_t list_topics(struct tx *tx, struct topic filter, struct listed_topic **list)
{
    const struct topic_table *local = subscriber_directory_local(tx_store(tx));
    const struct topic_table *remote = subscriber_directory_require_remote(tx);
    bool sees_all = remote != NULL && is_permitted(tx, SKV_TTL, (struct topic){0});
    size_t count = 0;
    for (size_t table = 0; table < (remote != NULL ? 2U : 1U); table++) {
        struct topic_cursor cursor;
        cursor_init(&cursor, &(table == 0 ? local : remote)->of[filter.kind]);
        while (cursor_next(tx, &cursor)) {
            struct topic topic = cursor_keep_name(&cursor);
            bool repeated = table > 0 && topic_table_find(local, topic) != NULL;
            bool visible = sees_all || subscriber_directory_own_count(tx_store(tx), topic) > 0;
            if (repeated || (!visible && remote == NULL) ||
                !pattern_matches(filter.name, topic.name) || !cursor_add_match(tx, &cursor) ||
                (!visible && !is_permitted(tx, SKV_TTL, topic))) {
                continue;
            }
            count++;
            if (list != NULL) {
                struct listed_topic *item = tx_scratch(tx, 1, sizeof(*item) + topic.name.size);
                *item = (struct listed_topic){*list, topic.name.size};
                memcpy(item->name, topic.name.data, item->size);
                *list = item;
            }
        }
    }
    return count;
}

static void list_channels(struct call *call, enum topic_kind kind)
{
    if (call->argc > 3) {
        reply_error(
            call->reply,
            "ERR unknown subcommand or wrong number of arguments for '%.*s'. Try PUBSUB HELP.",
            ARGUMENT_TEXT(call->argv[1]));
        return;
    }
    channel_space_select(call);
    struct topic filter = {kind, call->argc == 3 ? call->argv[2] : bytes_of_string("*")};
    struct listed_topic *list = NULL;
    reply_array(call->reply, list_topics(call->tx, filter, &list));
    for (; list != NULL; list = list->next) {
        fiber_work(FIBER_ITEM_WORK + list->size);
        reply_bulk(call->reply, bytes_of(list->name, list->size));
    }
}

static void count_subscribers(struct call *call, enum topic_kind kind)
{
    channel_space_select(call);
    const struct topic_table *remote = subscriber_directory_require_remote(call->tx);
    reply_array(call->reply, 2 * (call->argc - 2));
    for (size_t i = 2; i < call->argc; i++) {
        struct topic channel = {kind, call->argv[i]};
        reply_bulk(call->reply, channel.name);
        fiber_work(FIBER_ITEM_WORK + channel.name.size);
        int64_t own = subscriber_directory_own_count(tx_store(call->tx), channel);
        int64_t all = topic_tally_get(subscriber_directory_local(tx_store(call->tx)), channel) +
                      (remote != NULL ? topic_tally_get(remote, channel) : 0);
        reply_integer(call->reply,
                      all > own && is_permitted(call->tx, SKV_TTL, channel) ? all : own);
    }
}

static void run_numpat(struct call *call)
{
    channel_space_select(call);
    struct topic all = {TOPIC_PATTERN, bytes_of_string("*")};
    size_t count = list_topics(call->tx, all, NULL);
    reply_integer(call->reply, (int64_t)count);
}

static void run_publish(struct call *call)
{
    publish(call, TOPIC_CHANNEL);
}

static void run_spublish(struct call *call)
{
    publish(call, TOPIC_SHARD_CHANNEL);
}

static void run_channels(struct call *call)
{
    list_channels(call, TOPIC_CHANNEL);
}

static void run_shardchannels(struct call *call)
{
    list_channels(call, TOPIC_SHARD_CHANNEL);
}

static void run_numsub(struct call *call)
{
    count_subscribers(call, TOPIC_CHANNEL);
}

static void run_shardnumsub(struct call *call)
{
    count_subscribers(call, TOPIC_SHARD_CHANNEL);
}

const struct command publish_commands[] = {
    {"publish", run_publish, 3, COMMAND_MAY_WRITE,
     .difference =
         "A message has at most 8 MB. It is a replicated write, which needs permission "
         "for the key `redis:{channels}:CHANNEL`. It waits at most a second for matching "
         "subscriptions that the same gateway has read earlier. It may reach subscribers after the "
         "reply. If a gateway lacks the memory to sort a large transaction's messages, it "
         "disconnects the receivers that have a pattern or several channels. Other gateways' "
         "subscribers are counted as in PUBSUB NUMSUB."},
    {"spublish", run_spublish, 3, COMMAND_MAY_WRITE, .difference = "As PUBLISH."},
    {"pubsub", NULL, .arity = -2},
    {"pubsub|channels", run_channels, .arity = -2},
    {"pubsub|help", call_list_subcommands, .arity = 2},
    {"pubsub|numpat", run_numpat, .arity = 2},
    {"pubsub|numsub", run_numsub, -2,
     .difference = "In all PUBSUB commands, other gateways' subscribers can appear about 100 ms "
                   "late, and remain for 10 seconds after their gateway stops. They are included "
                   "only if both users share [subscriber counts](../operations/redis-gateway.md). "
                   "Other users' subscribers appear only for channels that the caller may read. "
                   "While other gateways' subscriptions need more than a "
                   "quarter of the clients' memory, PUBSUB returns OOM, and PUBLISH is slower."},
    {"pubsub|shardchannels", run_shardchannels, .arity = -2},
    {"pubsub|shardnumsub", run_shardnumsub, .arity = -2},
    {0},
};
