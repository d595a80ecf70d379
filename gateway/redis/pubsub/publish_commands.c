/* PUBLISH, SPUBLISH and PUBSUB. */
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/commands/groups.h"
#include "gateway/redis/commands/pattern.h"
#include "gateway/redis/commands/server/introspection.h"
#include "gateway/redis/pubsub/directory.h"
#include "gateway/redis/pubsub/message.h"

static int64_t count_receivers(const struct topic_table *tallies, struct topic channel)
{
    int64_t count = topic_tally_get(tallies, channel);
    const struct hash_table *patterns = &tallies->of[TOPIC_PATTERN];
    for (size_t i = 0; channel.kind == TOPIC_CHANNEL && i < hash_table_count(patterns); i++) {
        const struct topic_tally *pattern = hash_table_at(patterns, i);
        count += pattern_matches(pattern->topic.name, channel.name) ? pattern->count : 0;
    }
    return count;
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
    const struct topic_table *remote = subscriber_directory_remote(tx_store(call->tx));
    int64_t count = count_receivers(subscriber_directory_local(), channel) +
                    (remote != NULL ? count_receivers(remote, channel) : 0);
    channel_publish(call->tx, channel, call->argv[2]);
    reply_integer(call->reply, count);
}

/* Returns the number of distinct matching topics, and writes their names unless `reply` is NULL.
 * A user who cannot read the directory sees only the topics of its own clients. */
static size_t list_topics(struct store *store, const struct topic_table *remote,
                          struct topic filter, struct reply *reply)
{
    const struct topic_table *local = subscriber_directory_local();
    const struct topic_table *tables[] = {local, remote};
    size_t count = 0;
    for (size_t table = 0; table < (remote != NULL ? 2U : 1U); table++) {
        const struct hash_table *topics = &tables[table]->of[filter.kind];
        for (size_t i = 0; i < hash_table_count(topics); i++) {
            const struct topic *topic = hash_table_at(topics, i);
            bool hidden = remote == NULL && !subscriber_directory_has_own(store, *topic);
            bool repeated = table > 0 && topic_table_find(local, *topic) != NULL;
            bool matches =
                argument_is(filter.name, "*") || pattern_matches(filter.name, topic->name);
            if (hidden || repeated || !matches) {
                continue;
            }
            count++;
            if (reply != NULL) {
                reply_bulk(reply, topic->name);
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
    struct store *store = tx_store(call->tx);
    const struct topic_table *remote = subscriber_directory_remote(store);
    struct topic filter = {kind, call->argc == 3 ? call->argv[2] : bytes_of_string("*")};
    reply_array(call->reply, list_topics(store, remote, filter, NULL));
    list_topics(store, remote, filter, call->reply);
}

static void count_subscribers(struct call *call, enum topic_kind kind)
{
    const struct topic_table *remote = subscriber_directory_remote(tx_store(call->tx));
    reply_array(call->reply, 2 * (call->argc - 2));
    for (size_t i = 2; i < call->argc; i++) {
        struct topic channel = {kind, call->argv[i]};
        reply_bulk(call->reply, channel.name);
        reply_integer(call->reply, topic_tally_get(subscriber_directory_local(), channel) +
                                       (remote != NULL ? topic_tally_get(remote, channel) : 0));
    }
}

static void run_numpat(struct call *call)
{
    struct store *store = tx_store(call->tx);
    struct topic all = {TOPIC_PATTERN, bytes_of_string("*")};
    size_t count = list_topics(store, subscriber_directory_remote(store), all, NULL);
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
     .difference = "A message has at most 8 MB. It is a replicated write, which needs permission "
                   "for the key `redis:{channels}:CHANNEL`. It may reach subscribers after the "
                   "reply. If one transaction publishes more than 16 MiB, only each channel's own "
                   "messages keep their order. Subscribers are counted as in PUBSUB NUMSUB."},
    {"spublish", run_spublish, 3, COMMAND_MAY_WRITE, .difference = "As PUBLISH."},
    {"pubsub", NULL, .arity = -2},
    {"pubsub|channels", run_channels, .arity = -2},
    {"pubsub|help", call_list_subcommands, .arity = 2},
    {"pubsub|numpat", run_numpat, .arity = 2},
    {"pubsub|numsub", run_numsub, -2,
     .difference = "In all PUBSUB commands, other gateways' subscribers can appear about 100 ms "
                   "late, and remain for 10 seconds after their gateway stops. They are included "
                   "only if both users may read and write the prefix `redis:{channels}#`."},
    {"pubsub|shardchannels", run_shardchannels, .arity = -2},
    {"pubsub|shardnumsub", run_shardnumsub, .arity = -2},
    {0},
};
