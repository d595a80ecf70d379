/* MEMORY. USAGE estimates a key's size from a bounded sample of its entries. */
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/commands/server/introspection.h"
#include "gateway/redis/server/commands/groups.h"
#include "gateway/redis/server/connection.h"

enum { SAMPLES_DEFAULT = 5, SAMPLES_MAX = 1000 };

/* The samples are spread, because a stream's index has sections with records of different sizes. */
static uint64_t estimate_bytes(struct tx *tx, struct tree *tree, uint64_t samples)
{
    uint64_t count = tree_count(tree);
    samples = samples < count ? samples : count;
    uint64_t *ranks = tx_scratch(tx, samples, sizeof(*ranks));
    for (uint64_t i = 0; i < samples; i++) {
        ranks[i] = (2 * i + 1) * count / (2 * samples);
    }
    tree_prefetch_ranks(tree, ranks, samples);
    uint64_t bytes = 0;
    for (uint64_t i = 0; i < samples; i++) {
        struct tree_entry entry = tree_at(tree, ranks[i]);
        bytes += entry.key.size + entry.value.size;
    }
    return samples > 0 ? bytes * count / samples : 0;
}

static void run_usage(struct call *call)
{
    int64_t wanted = SAMPLES_DEFAULT;
    for (size_t i = 3; i < call->argc; i += 2) {
        fiber_work(FIBER_ITEM_WORK);
        bool is_samples = i + 1 < call->argc && argument_is(call->argv[i], "samples");
        if (is_samples && !call_integer(call, i + 1, &wanted)) {
            return;
        }
        if (!is_samples || wanted < 0) {
            reply_error(call->reply, ERROR_SYNTAX);
            return;
        }
    }
    struct object *object = tx_get(call->tx, call->db, call->argv[2]);
    if (object->type == OBJECT_NONE) {
        reply_null(call->reply);
        return;
    }
    uint64_t samples = wanted == 0 || wanted > SAMPLES_MAX ? SAMPLES_MAX : (uint64_t)wanted;
    uint64_t bytes = object->key.size + object->data.size;
    bytes += estimate_bytes(call->tx, object_tree(object), samples);
    bytes += estimate_bytes(call->tx, object_index(object), samples);
    reply_integer(call->reply, (int64_t)bytes);
}

static void run_stats(struct call *call)
{
    reply_map(call->reply, 2);
    reply_text(call->reply, "clients.normal");
    reply_integer(call->reply,
                  (int64_t)(connections_totals().buffer_bytes + session_totals().queued_bytes));
    reply_text(call->reply, "clients.charged");
    reply_integer(call->reply, (int64_t)budget_total(budget_client_memory()));
}

const struct command memory_commands[] = {
    {"memory", NULL, .arity = -2},
    {"memory|help", call_list_subcommands, .arity = 2},
    {"memory|stats", run_stats, 2, .difference = "Has only the memory of this gateway's clients."},
    {"memory|usage", run_usage, -3, COMMAND_READONLY, .keys = {2, 2, 1, 0},
     .difference = "Estimates the uncompressed size on one replica, from at most 1,000 samples."},
    {0},
};
