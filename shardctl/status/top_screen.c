/* See top_screen.h. The figures; top_layout.c has the lines. */
#include "shardctl/status/top_screen.h"

#include "base/metrics.h"
#include "cluster/control/range_report.h"

#include <stdlib.h>
#include <string.h>

static const struct view_replica *same_replica(const struct view *view,
                                               const struct view_replica *replica)
{
    for (size_t i = 0; view != NULL && i < view->count; i++) {
        const struct view_replica *other = &view->replicas[i];
        if (other->error == 0 && other->group_id == replica->group_id && other->id == replica->id) {
            return other;
        }
    }
    return NULL;
}

/* ---- rates ---- */

/* What was counted between two answers of one server. A counter that has gone back began anew with
 * its process. */
static uint64_t grown(uint64_t before, uint64_t now)
{
    return now >= before ? now - before : now;
}

struct sum {
    double seconds; /* the longest between two answers */
    struct msg_operation_times reads;
    struct msg_operation_times writes;
    uint64_t failed;
    bool known;
};

static void add_times(struct msg_operation_times *sum, const struct msg_operation_times *before,
                      const struct msg_operation_times *now)
{
    sum->total_ns += grown(before->total_ns, now->total_ns);
    for (size_t i = 0; i < OPERATION_TIMES_COUNT; i++) {
        sum->counts[i] += grown(before->counts[i], now->counts[i]);
    }
}

/* Seconds between both answers; 0: there are no two to compare. */
static double seconds_between(const struct view_replica *before, const struct view_replica *now)
{
    if (before == NULL || now->error != 0) {
        return 0;
    }
    uint64_t from_ns = before->status->operations.clock_ns;
    uint64_t to_ns = now->status->operations.clock_ns;
    return from_ns == 0 || to_ns <= from_ns ? 0 : (double)(to_ns - from_ns) / (double)NS_PER_S;
}

static void add_replica(struct sum *sum, const struct view_replica *before,
                        const struct view_replica *now)
{
    double seconds = seconds_between(before, now);
    if (seconds > 0) {
        const struct msg_operation_counts *from = &before->status->operations;
        const struct msg_operation_counts *to = &now->status->operations;
        sum->known = true;
        sum->seconds = seconds > sum->seconds ? seconds : sum->seconds;
        sum->failed += grown(from->failed, to->failed);
        add_times(&sum->reads, &from->reads, &to->reads);
        add_times(&sum->writes, &from->writes, &to->writes);
    }
}

static struct top_times times_of(const struct msg_operation_times *times, double seconds)
{
    uint64_t count = 0;
    uint64_t below = 0;
    struct top_times out = {0};
    for (size_t i = 0; i < OPERATION_TIMES_COUNT; i++) {
        count += times->counts[i];
    }
    if (count == 0) {
        return out;
    }
    out.per_second = (double)count / seconds;
    out.mean_ms = (double)times->total_ns / (double)count / (double)NS_PER_MS;
    out.within_ms = -1;
    for (size_t i = 0; i < METRIC_TIMES_BOUNDS; i++) {
        below += times->counts[i];
        if ((double)below >= 0.99 * (double)count) {
            out.within_ms = (double)metric_times_bound_ns(i) / (double)NS_PER_MS;
            break;
        }
    }
    return out;
}

static struct top_rates rates_of(const struct sum *sum)
{
    struct top_rates rates = {.known = sum->known};
    if (sum->known) {
        rates.reads = times_of(&sum->reads, sum->seconds);
        rates.writes = times_of(&sum->writes, sum->seconds);
        rates.failed = (double)sum->failed / sum->seconds;
    }
    return rates;
}

/* ---- shards ---- */

/* Keeps the busiest, in order. */
static void offer(struct top_screen *screen, const struct top_shard *shard)
{
    size_t at = screen->busy_count;
    while (at > 0 && screen->busy[at - 1].per_second < shard->per_second) {
        at--;
    }
    if (at == TOP_SHARDS_MAX) {
        return;
    }
    if (screen->busy_count < TOP_SHARDS_MAX) {
        screen->busy_count++;
    }
    memmove(&screen->busy[at + 1], &screen->busy[at],
            (screen->busy_count - at - 1) * sizeof(screen->busy[0]));
    screen->busy[at] = *shard;
}

/* Adds one replica's operations to `rates`, which is indexed by shard. */
static void add_shards(double *rates, uint32_t shard_count, const struct view_replica *before,
                       const struct view_replica *now)
{
    double seconds = seconds_between(before, now);
    uint32_t at = 0; /* both lists are by ascending number */
    for (uint32_t i = 0; seconds > 0 && i < now->status->shard_count; i++) {
        const struct msg_shard_status *shard = &now->status->shards[i];
        const struct msg_status_response *former = before->status;
        while (at < former->shard_count && former->shards[at].shard < shard->shard) {
            at++;
        }
        bool was_here = at < former->shard_count && former->shards[at].shard == shard->shard;
        uint64_t count = grown(was_here ? former->shards[at].operations : 0, shard->operations);
        if (shard->shard < shard_count) {
            rates[shard->shard] += (double)count / seconds;
        }
    }
}

/* ---- keys ---- */

static void offer_key(struct top_screen *screen, const struct top_key *key)
{
    size_t at = screen->key_count;
    while (at > 0 && screen->keys[at - 1].per_second < key->per_second) {
        at--;
    }
    if (at < TOP_KEYS_MAX) {
        screen->key_count += screen->key_count < TOP_KEYS_MAX;
        memmove(&screen->keys[at + 1], &screen->keys[at],
                (screen->key_count - at - 1) * sizeof(screen->keys[0]));
        screen->keys[at] = *key;
    }
}

/* Adds one replica's hot keys to the first *count of `keys`, which has room for them. */
static void add_keys(struct top_key *keys, size_t *count, const struct view_replica *before,
                     const struct view_replica *now)
{
    struct sum sum = {0};
    add_replica(&sum, before, now);
    struct top_rates rates = rates_of(&sum);
    double all = rates.reads.per_second + rates.writes.per_second;
    for (uint32_t i = 0; all > 0 && i < now->status->hot_key_count; i++) {
        const struct msg_hot_key *hot = &now->status->hot_keys[i];
        size_t at = 0;
        while (at < *count && !bytes_equal(bytes_of(keys[at].hot.key, keys[at].hot.key_size),
                                           bytes_of(hot->key, hot->key_size))) {
            at++;
        }
        if (at == *count) {
            keys[(*count)++] = (struct top_key){.hot = *hot, .group_id = now->group_id};
        }
        keys[at].per_second += all * hot->per_mille / 1000;
    }
}

/* Followers serve gets too, so the load of a shard or key is the sum over the group's replicas. */
static void offer_load(struct top_screen *screen, const struct view *before, const struct view *now,
                       const struct top_group *group)
{
    double *rates = mem_calloc(now->config->shard_count + 1, sizeof(*rates));
    struct top_key *keys = NULL;
    size_t key_count = 0;
    for (size_t i = 0; i < now->count; i++) {
        const struct view_replica *replica = &now->replicas[i];
        if (replica->group_id == group->id && replica->error == 0) {
            size_t capacity = key_count + replica->status->hot_key_count + 1;
            keys = mem_realloc(keys, capacity * sizeof(*keys));
            add_shards(rates, now->config->shard_count, same_replica(before, replica), replica);
            add_keys(keys, &key_count, same_replica(before, replica), replica);
        }
    }
    for (uint32_t i = 0; i < now->config->shard_count; i++) {
        if (rates[i] > 0) {
            offer(screen,
                  &(struct top_shard){.shard = i, .group_id = group->id, .per_second = rates[i]});
        }
    }
    double all = group->rates.reads.per_second + group->rates.writes.per_second;
    for (size_t i = 0; i < key_count; i++) {
        double share = keys[i].per_second < all ? keys[i].per_second / all : 1;
        keys[i].hot.per_mille = (uint32_t)(1000 * share + 0.5);
        offer_key(screen, &keys[i]);
    }
    free(keys);
    free(rates);
}

/* ---- slow calls ---- */

static void offer_slow(struct top_screen *screen, const struct top_slow *slow)
{
    size_t at = screen->slow_count;
    while (at > 0 && screen->slow[at - 1].call.ago_ms > slow->call.ago_ms) {
        at--;
    }
    if (at < TOP_SLOW_MAX) {
        screen->slow_count += screen->slow_count < TOP_SLOW_MAX;
        memmove(&screen->slow[at + 1], &screen->slow[at],
                (screen->slow_count - at - 1) * sizeof(screen->slow[0]));
        screen->slow[at] = *slow;
    }
}

/* They are known from the first look on. */
static void offer_slow_calls(struct top_screen *screen, const struct view_replica *now)
{
    for (uint32_t i = 0; now->error == 0 && i < now->status->slow_call_count; i++) {
        offer_slow(screen, &(struct top_slow){.call = now->status->slow_calls[i],
                                              .group_id = now->group_id,
                                              .replica_id = now->id});
    }
}

/* ---- replicas and groups ---- */

static const struct msg_member *member_of(const struct view_replica *leader,
                                          const struct view_replica *replica)
{
    for (uint32_t i = 0; leader != NULL && i < leader->status->member_count; i++) {
        const struct msg_member *member = &leader->status->members[i];
        if (replica->error == 0 ? member->id == replica->id
                                : strcmp(member->address, replica->address) == 0) {
            return member;
        }
    }
    return NULL;
}

static void describe_replica(const struct view *view, const struct view_replica *replica,
                             struct top_replica *out)
{
    const struct view_replica *leader = view_leader(view, replica->group_id);
    const struct msg_member *member = member_of(leader, replica);
    *out = (struct top_replica){.group_id = replica->group_id, .id = replica->id};
    (void)snprintf(out->address, sizeof(out->address), "%s", replica->address);
    if (member != NULL && leader != replica) {
        uint64_t last = leader->status->log_last;
        out->id = member->id;
        out->has_lag = true;
        out->lag = last > member->match ? last - member->match : 0;
    }
    if (replica->error != 0) {
        (void)snprintf(out->role, sizeof(out->role), "-");
        (void)snprintf(out->note, sizeof(out->note), "does not answer: %.200s",
                       replica->text[0] != '\0' ? replica->text : err_text(replica->error));
        return;
    }
    (void)snprintf(out->role, sizeof(out->role), "%s", replica->status->role);
    out->log_bytes = replica->status->log_bytes;
    if (leader != NULL && member == NULL) {
        (void)snprintf(out->note, sizeof(out->note), "not a member of its group");
    } else {
        (void)snprintf(out->note, sizeof(out->note), "%s", replica->status->attention);
    }
}

static void describe_group(const struct view *before, const struct view *now, uint64_t group_id,
                           struct top_group *out, struct sum *all)
{
    const struct view_replica *leader = view_leader(now, group_id);
    struct sum sum = {0};
    *out = (struct top_group){.id = group_id, .leader_id = leader != NULL ? leader->id : 0};
    for (uint32_t i = 0; i < now->config->map->hash_count; i++) {
        out->shards += now->config->owners[i] == group_id;
    }
    for (uint32_t i = 0; leader != NULL && i < leader->status->shard_count; i++) {
        out->keys += leader->status->shards[i].keys;
        out->bytes += leader->status->shards[i].bytes;
    }
    for (size_t i = 0; i < now->count; i++) {
        const struct view_replica *replica = &now->replicas[i];
        if (replica->group_id == group_id) {
            const struct view_replica *former = same_replica(before, replica);
            add_replica(&sum, former, replica);
            add_replica(all, former, replica);
        }
    }
    out->rates = rates_of(&sum);
}

bool top_keep_sizes(const struct view *before, struct view *now)
{
    bool all = true;
    for (uint32_t g = 0; g < now->config->group_count; g++) {
        const struct view_replica *from = view_leader(before, now->config->groups[g].id);
        const struct view_replica *to = view_leader(now, now->config->groups[g].id);
        uint32_t at = 0; /* both lists are by ascending number */
        all = all && from != NULL && to != NULL;
        for (uint32_t i = 0; from != NULL && to != NULL && i < to->status->shard_count; i++) {
            struct msg_shard_status *shard = &to->status->shards[i];
            while (at < from->status->shard_count &&
                   from->status->shards[at].shard < shard->shard) {
                at++;
            }
            if (at < from->status->shard_count && from->status->shards[at].shard == shard->shard) {
                shard->keys = from->status->shards[at].keys;
                shard->bytes = from->status->shards[at].bytes;
            }
        }
    }
    return all;
}

/* The group has left and stopped, and no migration waits for it. */
static bool is_retired(const struct view *view, uint64_t group_id)
{
    const struct config_group *group = config_find_group(view->config, group_id);
    return group != NULL && view_may_be_gone(view->config, group) &&
           view_leader(view, group_id) == NULL && view_settling(view).shards_moving == 0;
}

void top_screen_make(const struct view *before, const struct view *now, bool controllers_answer,
                     struct top_screen *out)
{
    const struct config *config = now->config;
    struct sum all = {0};
    *out = (struct top_screen){.config = config->number,
                               .shard_count = config->map->hash_count,
                               .range_count = config->map->order_count,
                               .controllers_answer = controllers_answer};
    out->groups = mem_calloc(config->group_count + 1, sizeof(*out->groups));
    out->replicas = mem_calloc(now->count + 1, sizeof(*out->replicas));
    for (uint32_t i = 0; i < config->group_count; i++) {
        uint64_t group_id = config->groups[i].id;
        if (!is_retired(now, group_id)) {
            describe_group(before, now, group_id, &out->groups[out->group_count++], &all);
            offer_load(out, before, now, &out->groups[out->group_count - 1]);
        }
    }
    for (size_t i = 0; i < now->count; i++) {
        if (is_retired(now, now->replicas[i].group_id)) {
            continue;
        }
        describe_replica(now, &now->replicas[i], &out->replicas[out->replica_count++]);
        if (now->replicas[i].group_id != 0) {
            offer_slow_calls(out, &now->replicas[i]);
        }
    }
    for (size_t i = 0; i < out->busy_count; i++) {
        struct buf text = {0};
        range_prefix_text(config->map, out->busy[i].shard, &text);
        (void)snprintf(out->busy[i].prefix, sizeof(out->busy[i].prefix), "%s",
                       (const char *)text.data);
        buf_deinit(&text);
    }
    out->all = rates_of(&all);
    for (uint32_t shard = 0; shard < config->shard_count; shard++) {
        struct move move;
        if (move_find(now, shard, &move)) {
            if (out->move_count < TOP_MOVES_MAX) {
                out->moves[out->move_count] = move;
            }
            out->move_count++;
        }
    }
}

void top_screen_deinit(struct top_screen *screen)
{
    free(screen->groups);
    free(screen->replicas);
    *screen = (struct top_screen){0};
}
