/* See job_test.h. */
#include "sim/cluster/suites/job_test.h"

#include "shardkv/machine/kv_machine.h"

#include "base/assert.h"

struct shard_test *job_test_open(void)
{
    struct shard_test *test = shard_test_open(&(struct shard_test_options){.keys = JOB_TEST_KEYS});
    (void)cluster_join(test->cluster, (const uint64_t[]){100, 101, 102}, 3);
    (void)cluster_move(test->cluster, 0, 100);
    (void)cluster_move(test->cluster, 1, 100);
    shard_test_put_all(test, 20);
    shard_test_fill(test);
    cluster_wait_settled(test->cluster, SETTLE_NS);
    test->cluster->ahead = true;
    return test;
}

static bool is_at(const struct shard_record *record, enum step step)
{
    switch (step) {
    case STEP_TOLD:
        return shard_record_is_ahead(record);
    case STEP_ROWS:
        return shard_record_is_ahead(record) && record->rows > 0;
    case STEP_WHOLE:
        return shard_record_is_ahead(record) && shard_record_has_all_keys(record);
    case STEP_STAYS:
        return record->state == SHARD_SERVING && record->peer_group == 0 &&
               record->noted_from == 0 && record->ahead_number == 0 && !record->clearing;
    case STEP_GONE:
        return record->state == SHARD_ABSENT;
    case STEP_LEAVING:
        return shard_record_is_leaving(record);
    case STEP_HELD:
        return shard_record_is_held(record);
    case STEP_RELEASED:
        return record->state == SHARD_FROZEN && record->peer_group != 0 && !record->clearing;
    case STEP_COUNT:
    case STEP_AFTER:
        break;
    }
    UNREACHABLE();
}

bool job_step_is_reached(void *context)
{
    const struct step_wait *wait = context;
    const struct server *leader = group_leader(wait->group);
    if (leader == NULL) {
        return false;
    }
    struct kv_table *table = kv_machine_table(server_machine(leader));
    bool reached = table->shard_count > 0 && is_at(&table->shards[0], wait->step);
    kv_table_unref(table);
    return reached;
}

void job_wait(const struct group *group, enum step step)
{
    struct step_wait wait = {group, step};
    if (!sim_run_until(SETTLE_NS, job_step_is_reached, &wait)) {
        SIM_FAIL("shard 0 of group %llu does not get to step %d", (unsigned long long)group->id,
                 (int)step);
    }
}

uint64_t job_newest_owner(struct shard_test *test, uint32_t shard, uint32_t *job_count)
{
    struct config *config = cluster_query(test->cluster);
    uint64_t owner = config->owners[shard];
    *job_count = config->job_count;
    config_free(config);
    return owner;
}

bool job_owner_serves(void *context)
{
    const struct owner_wait *wait = context;
    const struct server *leader = group_leader(wait->group);
    if (leader == NULL) {
        return false;
    }
    struct kv_table *table = kv_machine_table(server_machine(leader));
    bool served = kv_table_serves(table, wait->shard) == 0;
    kv_table_unref(table);
    return served;
}
