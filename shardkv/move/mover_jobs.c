/* Copies that are made ahead of a config: see shardkv/machine/migration/kv_ahead.c. The controllers make the config
 * that gives us the shard when we ask for it, which is when its source could hand it over at once. Until that
 * config is here the copy is kept up, and they are asked again: the answer may have been lost, or they may
 * have no leader.
 *
 * Behind that config the shard is on its way as any other, and two things are told to the controllers. By the
 * new owner: how long commands had to wait, for the history. By the former one: that nobody took the shard, and
 * that it is to come back, so that it is served, and its job begins anew. Whether the new owner may have it is not
 * for the controllers to know: the source's log decides it (kv_return.c).
 *
 * The reported pause lasts from the freeze to Install. The controllers keep the last 1,000. */
#include "base/assert.h"
#include "base/log.h"
#include "proto/messages/messages.h"
#include "shardkv/machine/ranges/range_config.h"
#include "shardkv/move/mover_internal.h"

#include <inttypes.h>

#define LIMIT_LOOK_NS NS_PER_S
/* Groups take a config only when the one before is settled, so shards that come with one config come sooner than
 * one by one: whoever is ready waits so long for others that are copied at the same time. */
#define GATHER_NS (100 * NS_PER_MS)

#define TELL_MOVED_TRIES 3

/* A config that gives us, or has copied to us, what lies here for another group has to wait; others need not. */
bool mover__may_go_on(const struct mover *mover)
{
    const struct kv_table *table = mover->table;
    if (table->is_recovering && !mover->recovery.trusts_configs) {
        return false;
    }
    if (kv_table_is_settled(table)) {
        return true;
    }
    if (mover->newest == NULL) {
        return false;
    }
    if (mover->latest == table->config_number + 1) {
        return kv_table_lets_take(table, config_share_get(mover->newest));
    }
    for (uint32_t i = 0; i < table->shard_count; i++) {
        if (!shard_record_is_settled(&table->shards[i]) &&
            !shard_record_is_given_away(&table->shards[i])) {
            return false;
        }
    }
    return true;
}

/* NULL: the table was made by replicas that did not look at jobs. */
static const struct config_job *job_of(const struct mover *mover, uint32_t shard)
{
    const struct config_job *job = config_find_job(config_share_get(mover->table->config), shard);
    return job != NULL && kv_job_name(job) == mover->table->shards[shard].number ? job : NULL;
}

bool mover__copies_on(const struct mover *mover, uint32_t shard)
{
    const struct config_job *job = job_of(mover, shard);
    return job != NULL && !job->paused;
}

/* ---- limits ---- */

static uint64_t lesser_limit(uint64_t a, uint64_t b)
{
    return a == 0 || (b != 0 && b < a) ? b : a;
}

/* What all groups together may copy from one is divided evenly among those that have jobs to: each knows them from the
 * config, and need not ask the others. */
static uint64_t share_of(const struct config *config, const struct config_group *source)
{
    uint64_t limit = source->copy_from_bytes_per_s;
    uint32_t groups = 0;
    for (uint32_t i = 0; i < config->group_count && limit != 0; i++) {
        bool copies = false;
        for (uint32_t j = 0; j < config->job_count && !copies; j++) {
            const struct config_job *job = &config->jobs[j];
            copies = !job->paused && job->to == config->groups[i].id &&
                     config->owners[job->shard] == source->id;
        }
        groups += copies;
    }
    return limit != 0 && limit < groups ? 1 : limit / (groups > 0 ? groups : 1);
}

/* What was waited for by another limit counts no more. */
static uint64_t pace_set(struct copy_pace *pace, uint64_t limit)
{
    if (limit != pace->limit) {
        *pace = (struct copy_pace){.limit = limit};
    }
    return pace->next_ns;
}

uint64_t mover__copy_from_ns(struct mover *mover, const struct task *task, uint64_t now_ns)
{
    const struct config *config = config_share_get(mover->table->config);
    const struct config_group *own = config_find_group(config, mover->options.group_id);
    const struct config_group *source = config_find_group(config, task->source);
    uint64_t next_ns =
        pace_set(&mover->pace, lesser_limit(config->copy_bytes_per_s,
                                            own != NULL ? own->copy_to_bytes_per_s : 0));
    uint64_t source_ns = pace_set(&mover__peer_of(mover, task->source)->pace,
                                  source != NULL ? share_of(config, source) : 0);
    next_ns = source_ns > next_ns ? source_ns : next_ns;
    if (config->copy_bytes_per_s == CONFIG_COPY_FULL_SPEED) {
        mover__yield_begin(mover); /* whoever has had to wait, it is forgotten */
    }
    uint64_t yield_ns = mover__yield_until_ns(mover, now_ns);
    next_ns = yield_ns > next_ns ? yield_ns : next_ns;
    if (next_ns <= now_ns) {
        return 0;
    }
    uint64_t look_ns = now_ns + LIMIT_LOOK_NS; /* there may be another limit by then */
    return next_ns < look_ns ? next_ns : look_ns;
}

void mover__pace_count(struct copy_pace *pace, uint64_t bytes, uint64_t now_ns)
{
    if (pace->limit != 0) {
        uint64_t from_ns = pace->next_ns > now_ns ? pace->next_ns : now_ns;
        double seconds = (double)bytes / (double)pace->limit;
        pace->next_ns = from_ns + (uint64_t)(seconds * (double)NS_PER_S);
    }
}

void mover__count_copied(struct mover *mover, const struct task *task, uint64_t bytes,
                         uint64_t now_ns)
{
    mover__pace_count(&mover->pace, bytes, now_ns);
    mover__pace_count(&mover__peer_of(mover, task->source)->pace, bytes, now_ns);
    mover__yield_count(mover, bytes, now_ns);
}

/* ---- asking for a config ---- */

static bool is_copying(const struct task *task)
{
    return task->kind == TASK_PULL && task->number >= KV_JOB_NAMES;
}

/* Somebody may soon be as far as those that are ready. */
static bool others_come(const struct mover *mover, uint64_t now_ns)
{
    for (uint32_t i = 0; i < MOVER_TASKS_MAX; i++) {
        const struct task *other = &mover->tasks[i];
        if (is_copying(other) && !other->ready && other->not_before_ns <= now_ns) {
            return true;
        }
    }
    return false;
}

void mover__ask_for_config(struct mover *mover, struct task *task, uint64_t now_ns)
{
    if (now_ns < task->ready_ns + GATHER_NS && others_come(mover, now_ns)) {
        task->not_before_ns = task->ready_ns + GATHER_NS;
        return;
    }
    struct mover_action *action = mover__action_add(mover, task, MOVER_HAND_OVER_JOBS);
    for (uint32_t i = 0; i < MOVER_TASKS_MAX; i++) {
        struct task *other = &mover->tasks[i];
        const struct config_job *job =
            is_copying(other) && other->ready ? job_of(mover, other->shard) : NULL;
        if (job != NULL && !job->paused) {
            ASSERT_CMP(action->job_count, <, MOVER_COPIES_MAX);
            action->jobs[action->job_count++] = job->number;
            other->ready = false; /* it asks again when no config comes */
            other->not_before_ns = now_ns + HAND_OVER_AGAIN_NS;
        }
    }
}

/* ---- how long commands had to wait ---- */

static struct waited *waited_of(struct mover *mover, const struct task *task)
{
    for (uint32_t i = 0; i < WAITED_KEPT; i++) {
        struct waited *waited = &mover->waited[i];
        if (waited->number == task->number && waited->shard == task->shard && waited->ms != 0) {
            return waited;
        }
    }
    return NULL;
}

static void note_waited(struct mover *mover, const struct task *task, uint64_t waited_ms)
{
    mover->waited[mover->next_waited] =
        (struct waited){.shard = task->shard, .number = task->number, .ms = waited_ms};
    mover->next_waited = (mover->next_waited + 1) % WAITED_KEPT;
}

void mover__installed(struct mover *mover, const struct task *task, uint64_t waited_from_ns,
                      uint64_t now_ns)
{
    uint64_t waited_ms = (now_ns - waited_from_ns) / NS_PER_MS;
    note_waited(mover, task, waited_ms > 0 ? waited_ms : 1);
}

/* Another replica led when the shard was installed: it was not later than now. */
void mover__dropped(struct mover *mover, const struct task *task, uint64_t waited_ms)
{
    if (waited_ms != 0 && waited_of(mover, task) == NULL) {
        note_waited(mover, task, waited_ms);
    }
}

bool mover__tell_moved(struct mover *mover, struct task *task)
{
    const struct waited *waited = waited_of(mover, task);
    if (task->told || waited == NULL) {
        return false;
    }
    struct mover_action *action = mover__action_add(mover, task, MOVER_TELL_MOVED);
    action->shard = task->shard;
    action->number = task->number;
    action->waited_ms = waited->ms;
    return true;
}

/* Nothing depends on it, so nobody waits for controllers that are away. */
static void moved_told(struct mover *mover, struct task *task, int error, uint64_t now_ns)
{
    if (error != 0 && task->failures < TELL_MOVED_TRIES) {
        mover__task_back_off(mover, task, now_ns);
        return;
    }
    struct waited *waited = waited_of(mover, task);
    if (waited != NULL) {
        waited->ms = 0;
    }
    task->told = true;
    task->failures = 0;
    task->not_before_ns = 0;
}

/* ---- shards that nobody takes ---- */

/* Somebody wants it back, and who has it by the config cannot give it. */
static bool is_asked_back(const struct mover *mover, const struct config *newest, uint32_t shard)
{
    const struct config_job *job = config_find_job(newest, shard);
    return job != NULL && job->to == mover->options.group_id;
}

/* It stands between two groups: given to another, which could have it at once, and still ours to take back. */
static bool may_come_back(const struct mover *mover, uint32_t shard)
{
    const struct shard_record *record = &mover->table->shards[shard];
    const struct config *newest = config_share_get(mover->newest);
    bool held = shard_record_is_held(record);
    bool leaving = shard_record_is_leaving(record);
    if ((!held && !leaving) || newest->number < record->number || shard >= newest->shard_count ||
        !shard_record_fits_map(record, newest->map, shard) || newest->owners[shard] == 0 ||
        newest->owners[shard] == mover->options.group_id) {
        return false;
    }
    if (record->is_suspect) {
        return mover->recovery.needs_return[shard];
    }
    return (held && record->noted_from != 0) || (leaving && record->ahead_number != 0) ||
           is_asked_back(mover, newest, shard);
}

static uint64_t steps_of(const struct mover *mover, uint32_t shard)
{
    const struct mover_options *options = &mover->options;
    return options->steps != NULL ? options->steps(options->context, shard) : 0;
}

void mover__find_backs(struct mover *mover, uint64_t now_ns)
{
    bool trusts_configs =
        mover->table->is_recovering ? mover->recovery.trusts_configs : !mover__is_of_others(mover);
    if (mover->newest == NULL || !trusts_configs ||
        mover__has_namesake(mover, config_share_get(mover->newest))) {
        return;
    }
    uint32_t count = mover__count_tasks(mover, TASK_BACK);
    for (uint32_t i = 0; i < mover->table->shard_count; i++) {
        uint64_t number = mover->table->shards[i].number;
        if (count < MOVER_BACKS_MAX && may_come_back(mover, i) &&
            !mover__has_task(mover, TASK_BACK, i, number)) {
            struct task *task = mover__task_begin(mover, TASK_BACK, i, number, 0);
            task->not_before_ns = now_ns + TAKE_BACK_AFTER_NS;
            task->steps = steps_of(mover, i);
            count++;
        }
    }
    for (uint32_t i = 0; i < MOVER_TASKS_MAX; i++) {
        struct task *task = &mover->tasks[i];
        if (task->kind == TASK_BACK && !task->ready &&
            is_asked_back(mover, config_share_get(mover->newest), task->shard)) {
            task->ready = true;
            task->not_before_ns = 0;
        }
    }
}

void mover__run_back(struct mover *mover, struct task *task)
{
    const struct shard_record *record = &mover->table->shards[task->shard];
    if (record->number != task->number || !may_come_back(mover, task->shard)) {
        mover__task_end(task);
        return;
    }
    uint64_t steps = steps_of(mover, task->shard);
    if (steps != task->steps && !task->ready) { /* slow, but it would begin anew, and be as slow */
        task->steps = steps;
        task->not_before_ns = mover->now_ns + TAKE_BACK_AFTER_NS;
        return;
    }
    uint64_t now_ms = mover->log_time_ms + (mover->now_ns - mover->log_time_at_ns) / NS_PER_MS;
    bool waits = record->state == SHARD_FROZEN && now_ms > record->frozen_ms;
    log_event(LOG_WARN, "shard.not_taken", "shard=%" PRIu32 " config=%" PRIu64 " by=%" PRIu64,
              task->shard, record->number, record->peer_group);
    struct mover_action *action = mover__action_add(mover, task, MOVER_TAKE_SHARD_BACK);
    action->shard = task->shard;
    action->number = record->number;
    action->newest = mover->latest;
    action->waited_ms = waits ? now_ms - record->frozen_ms : 0;
}

/* ---- what the controllers are asked ---- */

void mover_encode_change(const struct mover_action *action, uint64_t cluster_id, uint64_t group_id,
                         struct buf *out)
{
    uint64_t jobs[MOVER_COPIES_MAX];
    for (uint32_t i = 0; i < action->job_count; i++) {
        jobs[i] = action->jobs[i];
    }
    struct msg_change_jobs_request request = {
        .header = {.cluster_id = cluster_id},
        .action = action->kind == MOVER_TAKE_SHARD_BACK ? MSG_JOB_TAKE_BACK
                  : action->kind == MOVER_TELL_MOVED    ? MSG_JOB_MOVED
                                                        : MSG_JOB_HAND_OVER,
        .job_count = action->job_count,
        .jobs = jobs,
        .shard = action->shard,
        .config_number = action->number,
        .waited_ms = action->waited_ms,
        .group = action->kind == MOVER_TAKE_SHARD_BACK ? group_id : 0,
        .newest_number = action->newest};
    msg_change_jobs_request_encode(&request, out);
}

void mover__asked_for_config(struct mover *mover, struct task *task, int error, uint64_t now_ns)
{
    if (task->kind == TASK_DROP) {
        moved_told(mover, task, error, now_ns);
        return;
    }
    if (task->kind == TASK_BACK) {
        mover->unlisted = error == ERR_GROUP_UNKNOWN;
    }
    if (error != 0) {
        log_event(LOG_INFO, "job.not_handed_over", "shard=%" PRIu32 " error=%s", task->shard,
                  err_name(error));
        mover__task_back_off(mover, task, now_ns);
        return;
    }
    task->failures = 0;
    task->not_before_ns = now_ns + HAND_OVER_AGAIN_NS;
}
