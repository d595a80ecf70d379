/* See range_checks.h. Thread: one. */
#include "sim/cluster/ranges/range_checks.h"

#include "raft/runtime/node.h"
#include "shardkv/machine/data_row.h"
#include "shardkv/machine/keys.h"
#include "shardkv/machine/kv_machine.h"
#include "sim/cluster/ranges/churn.h"

#include <inttypes.h>

static struct key_interval keys_of(const struct kv_table *table, uint32_t shard)
{
    return shard_bounds_keys(table->shards[shard].bounds);
}

void range_check_overlaps(const struct kv_table *table, const struct kv_table *other)
{
    for (uint32_t i = 0; other != NULL && i < table->shard_count; i++) {
        SIM_CHECK(!table->shards[i].has_other_bounds ||
                  shard_record_is_given_away(&table->shards[i]));
        for (uint32_t j = 0; table->shards[i].bounds != NULL && j < other->shard_count; j++) {
            bool excludes = table == other
                                ? i != j
                                : kv_table_serves(table, i) == 0 && kv_table_serves(other, j) == 0;
            if (excludes && key_interval_overlaps(keys_of(table, i), keys_of(other, j))) {
                SIM_FAIL("shard %u of group %" PRIu64 " overlaps shard %u of group %" PRIu64, i,
                         table->group_id, j, other->group_id);
            }
        }
    }
}

static void check_row(const struct kv_table *table, struct store store, struct bytes key,
                      struct bytes stored)
{
    uint32_t shard = 0;
    while (shard < table->shard_count && !key_interval_has(keys_of(table, shard), key)) {
        shard++;
    }
    SIM_CHECK_CMP(shard, <, table->shard_count);
    const struct shard_record *record = &table->shards[shard];
    struct data_row row;
    SIM_CHECK_EQ(data_row_decode(stored, &row), 0);
    if (row.end_ms != 0 && record->state == SHARD_SERVING && record->inheritance.partner == 0) {
        struct store_key entry;
        struct store_value value;
        key_of_end(shard, row.end_ms, key, &entry);
        SIM_CHECK_EQ(store.ops->get(store.store, NULL, store_key_view(&entry), &value), 0);
        store.ops->value_release(store.store, &value);
        SIM_CHECK(record->first_end_ms != 0 && record->first_end_ms <= row.end_ms);
    }
}

void range_check_rows(const struct kv_table *table, struct store store)
{
    struct store_key from;
    struct store_key to;
    key_range(KEY_SPACE_DATA, KEY_SHARD_RANGES, &from, &to);
    struct store_iterator *rows =
        store.ops->iterator_create(store.store, NULL, store_key_view(&from), store_key_view(&to));
    for (; store.ops->iterator_valid(rows); store.ops->iterator_next(rows)) {
        struct bytes key = store.ops->iterator_key(rows);
        check_row(table, store, bytes_of(key.data + KEY_PREFIX_BYTES, key.size - KEY_PREFIX_BYTES),
                  store.ops->iterator_value(rows));
    }
    store.ops->iterator_destroy(rows);
}

void range_count_transfer(const struct shard_record *before, const struct shard_record *after)
{
    struct key_interval had = shard_bounds_keys(before->bounds);
    struct key_interval has = shard_bounds_keys(after->bounds);
    if (before->state == SHARD_SERVING && after->state == SHARD_SERVING &&
        !key_interval_is_empty(had) && !key_interval_covers(has, had)) {
        sim_sometimes(key_interval_is_empty(has) ? S_RANGE_MERGED : S_RANGE_SPLIT);
    }
}

/* ---- failovers ---- */

/* SOMETIMES_COUNT: none. */
static enum sometimes step_of(const struct kv_table *table, const struct config *newest,
                              uint32_t shard)
{
    const struct shard_record *record = &table->shards[shard];
    if (record->state != SHARD_SERVING) {
        return record->state == SHARD_PULLING  ? S_FAILOVER_RANGE_COPY
               : record->state == SHARD_FROZEN ? S_FAILOVER_RANGE_FROZEN
                                               : S_FAILOVER_RANGE_DROP;
    }
    if (record->inheritance.phase != INHERIT_NONE) {
        return key_interval_is_empty(keys_of(table, record->inheritance.partner))
                   ? S_FAILOVER_AFTER_MERGE
                   : S_FAILOVER_AFTER_SPLIT;
    }
    if (newest == NULL || shard >= newest->shard_count) {
        return SOMETIMES_COUNT;
    }
    struct key_interval next = shard_map_keys(newest->map, shard);
    if (newest->number <= table->config_number || key_interval_is_empty(keys_of(table, shard)) ||
        key_interval_covers(next, keys_of(table, shard))) {
        return SOMETIMES_COUNT;
    }
    return key_interval_is_empty(next) ? S_FAILOVER_BEFORE_MERGE : S_FAILOVER_BEFORE_SPLIT;
}

static bool range_step_is_active(const struct server *server, enum sometimes step)
{
    if (server_machine(server) == NULL || server_node(server) == NULL ||
        !node_is_leader(server_node(server))) {
        return false;
    }
    struct kv_table *table = kv_machine_table(server_machine(server));
    bool needs_newest = step == S_FAILOVER_BEFORE_SPLIT || step == S_FAILOVER_BEFORE_MERGE;
    struct config *newest = needs_newest ? cluster_newest_config(server->cluster) : NULL;
    bool is_active = step == S_FAILOVER_FENCED && table->map != NULL &&
                     !key_interval_is_empty(table->map->fence);
    for (uint32_t i = 0; i < table->shard_count; i++) {
        is_active |= table->shards[i].bounds != NULL && step_of(table, newest, i) == step;
    }
    config_free(newest);
    kv_table_unref(table);
    return is_active;
}

struct server *range_leader_in_step(struct cluster *cluster, enum sometimes step)
{
    if (step == S_FAILOVER_LISTING) {
        return churn_is_requesting(cluster->churn) ? group_leader(&cluster->controllers) : NULL;
    }
    for (uint32_t i = 0; i < cluster->group_count; i++) {
        struct group *group = &cluster->groups[i];
        for (uint32_t j = 0; j < group->server_count; j++) {
            if (range_step_is_active(&group->servers[j], step)) {
                return &group->servers[j];
            }
        }
    }
    return NULL;
}

struct search {
    struct cluster *cluster;
    enum sometimes step;
    struct server *found;
};

static bool find_leader(void *context)
{
    struct search *search = context;
    search->found = range_leader_in_step(search->cluster, search->step);
    return search->found != NULL;
}

struct server *range_crash_in_step(struct cluster *cluster, enum sometimes step,
                                   uint64_t timeout_ns)
{
    struct search search = {.cluster = cluster, .step = step};
    if (sim_run_until(timeout_ns, find_leader, &search)) {
        sim_sometimes(step);
        server_crash(search.found);
    }
    return search.found;
}
