/* The driver of moves; see mover.h. One owner at a time.
 *
 * A task is a place of work: it is begun because the table shows something to do, does one thing at
 * a time (it waits for at most one answer, `waiting_id`), and looks at the table again before the
 * next. It ends when the table shows nothing more to do for it, or when its source group does not
 * answer.
 *
 * Each command names the shard and the config number, so late and duplicate ones have no effect.
 * A group applies config N+1 once its shards have settled under N. It waits for outgoing shards
 * only if N+1 returns them. A request without `ahead` changes the owner before the copy.
 *
 * Each config names the group that has each shard's data, even if that group has left. If the
 * last group leaves, its shards stay frozen there. The destination takes the source's addresses
 * from the newest config that it has seen, because the replicas may have been replaced. */
#include "base/assert.h"
#include "base/backoff.h"
#include "base/mutant.h"
#include "shardkv/machine/ranges/tombstones.h"
#include "shardkv/move/mover_internal.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

struct mover_options mover_options_default(uint64_t group_id, uint64_t seed)
{
    return (struct mover_options){
        .group_id = group_id,
        .seed = seed,
        .chunk_bytes = MOVE_CHUNK_BYTES,
        .live_chunk_bytes = MOVE_CHUNK_BYTES / 4,
        .sst_chunk_bytes = MOVE_SST_CHUNK_BYTES,
        .call_timeout_ns = 5 * NS_PER_S,
        .backoff_min_ns = 50 * NS_PER_MS,
        .backoff_max_ns = 2 * NS_PER_S,
        .expire_interval_ns = 300 * NS_PER_S,
        .poll_interval_ns = 5 * NS_PER_S,
    };
}

void mover_action_deinit(struct mover_action *action)
{
    buf_deinit(&action->payload);
    buf_deinit(&action->after_row);
    free(action->members);
    action->members = NULL;
}

/* ---- tasks and actions ----------------------------------------------------------------------- */

void mover__ahead_end(struct piece_ahead *ahead)
{
    buf_deinit(&ahead->after_row);
    buf_deinit(&ahead->rows);
    buf_deinit(&ahead->last_row);
    *ahead = (struct piece_ahead){0};
}

void mover__task_end(struct task *task)
{
    mover__ahead_end(&task->ahead);
    buf_deinit(&task->after_row);
    mover__recovery_round_destroy(task->round);
    *task = (struct task){.kind = TASK_FREE};
}

struct task *mover__task_waiting_for(struct mover *mover, uint64_t id)
{
    for (uint32_t i = 0; i < MOVER_TASKS_MAX; i++) {
        if (mover->tasks[i].kind != TASK_FREE && mover->tasks[i].waiting_id == id) {
            return &mover->tasks[i];
        }
    }
    return NULL;
}

struct mover_action *mover__action_begin(struct mover *mover, enum mover_action_kind kind)
{
    if (mover->action_next == mover->action_count) {
        mover->action_next = 0;
        mover->action_count = 0;
    }
    ASSERT_CMP(mover->action_count, <, MOVER_ACTIONS_MAX); /* they are taken after every tick */
    struct mover_action *action = &mover->actions[mover->action_count];
    mover->action_count++;
    mover->next_id++;
    *action = (struct mover_action){.kind = kind, .id = mover->next_id};
    return action;
}

struct mover_action *mover__action_add(struct mover *mover, struct task *task,
                                       enum mover_action_kind kind)
{
    ASSERT(task->waiting_id == 0);
    struct mover_action *action = mover__action_begin(mover, kind);
    task->waiting_id = action->id;
    return action;
}

struct mover_action *mover__propose(struct mover *mover, struct task *task,
                                    const struct kv_command *command)
{
    task->proposed_ns = mover->now_ns;
    struct mover_action *action = mover__action_add(mover, task, MOVER_PROPOSE);
    kv_command_encode(command, &action->payload);
    return action;
}

uint64_t mover__backoff_ns(struct mover *mover, uint32_t failures)
{
    uint64_t span = backoff_delay(mover->options.backoff_min_ns, mover->options.backoff_max_ns,
                                  failures > 0 ? failures - 1 : 0);
    return backoff_jitter(&mover->rng, span);
}

void mover__task_back_off(struct mover *mover, struct task *task, uint64_t now_ns)
{
    if (task->failures < FAILURES_COUNTED_MAX) {
        task->failures++;
    }
    task->not_before_ns = now_ns + mover__backoff_ns(mover, task->failures);
}

/* ---- what each kind of task does next -------------------------------------------------------- */

static void run_config(struct mover *mover, struct task *task, uint64_t now_ns)
{
    bool known = mover->latest > mover->table->config_number;
    if ((!known && now_ns < mover->next_poll_ns) || !mover__may_go_on(mover)) {
        return;
    }
    task->number = mover->table->config_number + 1;
    mover__fetch_config(mover, task, task->number);
}

static void run_expire(struct mover *mover, struct task *task, uint64_t now_ns)
{
    const struct kv_table *table = mover->table;
    while (mover->expire_shard < table->shard_count) {
        const struct shard_record *record = &table->shards[mover->expire_shard];
        if (shard_record_serves(record) == 0 && record->session_count > 0) {
            task->shard = mover->expire_shard;
            mover__propose(mover, task,
                           &(struct kv_command){.kind = KV_COMMAND_EXPIRE, .shard = task->shard});
            return;
        }
        mover->expire_shard++;
    }
    mover->expire_shard = 0;
    task->not_before_ns = now_ns + mover->options.expire_interval_ns;
}

static void run_numbers(struct mover *mover, struct task *task)
{
    if (!mover->table->deletes_numbered) {
        mover__propose(mover, task, &(struct kv_command){.kind = KV_COMMAND_NUMBER_DELETES});
    } else if (!mover->table->rows_end) {
        mover__propose(mover, task, &(struct kv_command){.kind = KV_COMMAND_TIME});
    } else {
        mover__task_end(task);
    }
}

uint64_t mover__log_time(const struct mover *mover, uint64_t now_ns)
{
    return mover->log_time_ms + (now_ns - mover->log_time_at_ns) / NS_PER_MS;
}

/* One command at a time, of one shard after the other: however many keys expire at once, others get their turn. */
static void run_ended(struct mover *mover, struct task *task, uint64_t now_ns)
{
    const struct kv_table *table = mover->table;
    uint64_t time_ms = mover__log_time(mover, now_ns);
    for (uint32_t i = 0; i < table->shard_count; i++) {
        mover->ended_shard = (mover->ended_shard + 1) % table->shard_count;
        const struct shard_record *record = &table->shards[mover->ended_shard];
        bool requests = shard_record_requests_due_ms(record) <= time_ms;
        if (requests || shard_record_has_ended_rows(record, time_ms)) {
            enum kv_command_kind kind =
                requests ? KV_COMMAND_EXPIRE_REQUESTS : KV_COMMAND_REMOVE_ENDED;
            task->shard = mover->ended_shard;
            mover__propose(mover, task, &(struct kv_command){.kind = kind, .shard = task->shard});
            return;
        }
    }
    mover->ended_rest_ns = now_ns + ENDED_PAUSE_MS * NS_PER_MS;
    mover__task_end(task);
}

static enum mover_verb pull_verb(const struct task *task, const struct shard_record *record)
{
    if (!task->opened) {
        return MOVER_OPEN;
    }
    if (record->complete) {
        return MOVER_TOTALS;
    }
    if (record->live && (!shard_record_has_all_keys(record) || task->requests_until != 0)) {
        return MOVER_READ_LIVE;
    }
    if (record->live && !(task->frozen && (record->noted_to >= task->last_change ||
                                           MUTANT(last_changes_not_copied)))) {
        return task->near && !task->frozen ? MOVER_HAND_OVER : MOVER_CHANGES;
    }
    return MOVER_READ; /* of a live copy: the sessions */
}

/* Only what can wait does: a shard that is frozen is waited for by everybody. */
static bool waits_for_room(const struct mover *mover, struct task *task, bool may_wait,
                           uint64_t now_ns)
{
    bool crowded = mover->crowded && now_ns - mover->crowded_ns < CROWDED_MAX_NS;
    bool waits = may_wait && (crowded || mover->full);
    task->not_before_ns = waits ? now_ns + CROWDED_LOOK_NS : task->not_before_ns;
    return waits;
}

static void note_time(struct task *task, enum mover_verb verb, uint64_t now_ns)
{
    if (task->times.frozen_ns == 0) {
        return;
    }
    if (task->times.changes_ns == 0 && verb != MOVER_CHANGES) {
        task->times.changes_ns = now_ns;
    }
    if (task->times.sessions_ns == 0 && verb == MOVER_TOTALS) {
        task->times.sessions_ns = now_ns;
    }
}

/* What the source said was about the copy that is deleted now. Most of all the sizes of its rounds, by which it would
 * be asked to hand over before this copy is near; and that it serves on, which it may not do any more. */
static void begin_attempt(struct task *task, uint64_t generation)
{
    mover__ahead_end(&task->ahead);
    task->totals = (struct totals_ahead){0};
    task->history = (struct history_copy){0};
    task->opened = false;
    task->live = false;
    task->from_change = 0;
    task->near = false;
    task->brakes = false;
    task->frozen = false;
    task->ready = false;
    task->last_change = 0;
    task->round_bytes = 0;
    task->last_round_bytes = 0;
    task->requests_until = 0;
    task->requests_round = 0;
    task->generation = generation;
}

static void continue_pull(struct mover *mover, struct task *task, enum mover_verb verb,
                          uint64_t now_ns)
{
    const struct shard_record *record = &mover->table->shards[task->shard];
    note_time(task, verb, now_ns);
    if (mover__copy_history(mover, task, verb, now_ns)) {
        return;
    }
    if (verb == MOVER_TOTALS && mover__install(mover, task, now_ns)) {
        return;
    }
    bool reads = verb == MOVER_READ || verb == MOVER_READ_LIVE;
    if (reads && mover__take_ahead(mover, task, verb, record, now_ns)) {
        return;
    }
    struct mover_action *action = mover__call(mover, task, verb, now_ns);
    if (action == NULL) {
        return;
    }
    action->rows_end = mover->table->rows_end;
    action->after_change = record->noted_to;
    action->brakes = task->brakes;
    task->after_change = record->noted_to;
    if (reads) {
        buf_clear(&task->after_row);
        buf_append_bytes(&task->after_row, shard_record_last_row(record));
        buf_append_bytes(&action->after_row, shard_record_last_row(record));
        mover__size_chunk(mover, task, action);
    }
}

static void run_pull(struct mover *mover, struct task *task, uint64_t now_ns)
{
    const struct shard_record *record = &mover->table->shards[task->shard];
    if (record->state != SHARD_PULLING || record->number != task->number ||
        shard_record_is_given_up(record)) {
        mover__task_end(task);
        return;
    }
    if (record->generation != task->generation) {
        begin_attempt(task, record->generation);
    }
    if (record->clearing) {
        mover__propose(mover, task,
                       &(struct kv_command){
                           .kind = KV_COMMAND_SHORT_STEP, .shard = task->shard, .number = task->number});
        return;
    }
    if (mover__restart_after_ingest(mover, task)) {
        return;
    }
    enum mover_verb verb = pull_verb(task, record);
    bool is_served = task->ready || verb == MOVER_READ_LIVE || verb == MOVER_HAND_OVER;
    if (waits_for_room(mover, task, is_served, now_ns)) {
        return;
    }
    bool ahead = shard_record_is_ahead(record);
    if (ahead && !mover__copies_on(mover, task->shard)) {
        mover__task_end(task);
        return;
    }
    uint64_t copy_from_ns = ahead ? mover__copy_from_ns(mover, task, now_ns) : 0;
    if (copy_from_ns != 0) {
        task->not_before_ns = copy_from_ns;
        return;
    }
    if (ahead && task->ready) {
        mover__ask_for_config(mover, task, now_ns);
        return;
    }
    if (!ahead && mover__is_lost(mover, task->shard)) {
        mover__propose(mover, task,
                       &(struct kv_command){.kind = KV_COMMAND_GIVE_UP,
                                            .shard = task->shard,
                                            .number = task->number});
        return;
    }
    bool begun = record->live || record->complete || record->last_row != NULL;
    begun = begun || !task->opened || !task->live;
    if (!begun) {
        mover__propose(mover, task,
                       &(struct kv_command){.kind = task->from_change != 0 ? KV_COMMAND_PULL_BEHIND
                                                                           : KV_COMMAND_PULL_LIVE,
                                            .until = task->from_change,
                                            .shard = task->shard,
                                            .number = task->number,
                                            .generation = record->generation});
        return;
    }
    continue_pull(mover, task, verb, now_ns);
}

/* Rows that are to be deleted, with nobody to be asked. */
static bool has_leftovers(const struct shard_record *record)
{
    return record->state == SHARD_DROPPING ||
           (record->state == SHARD_SERVING && record->clearing) ||
           (shard_record_is_given_up(record) && record->clearing);
}

static bool may_forget(const struct mover *mover, uint32_t shard)
{
    return mover->forgettable.until != 0 && mover->forgettable.shard == shard;
}

static void run_step(struct mover *mover, struct task *task, uint64_t now_ns)
{
    const struct shard_record *record = &mover->table->shards[task->shard];
    struct kv_command command = {
        .kind = KV_COMMAND_SHORT_STEP, .shard = task->shard, .number = task->number};
    bool wanted = mover__wants_back(mover, task->shard);
    bool forgets = may_forget(mover, task->shard);
    if (record->number != task->number || (!has_leftovers(record) && !wanted && !forgets)) {
        mover__task_end(task);
        return;
    }
    if (wanted) {
        command.kind = KV_COMMAND_TAKE_BACK;
        command.until = mover->latest;
    } else if (forgets) {
        command.kind = KV_COMMAND_FORGET;
        command.number = mover->forgettable.number;
        command.group = mover->forgettable.group;
        command.until = mover->forgettable.until;
        mover->forgettable.until = 0; /* it is asked for anew after each */
    }
    if (waits_for_room(mover, task, !wanted, now_ns)) {
        return;
    }
    mover__propose(mover, task, &command);
}

/* The shards take turns. This continues on a full disk, because they cannot migrate away before it ends. */
static void run_inherit(struct mover *mover, struct task *task)
{
    const struct kv_table *table = mover->table;
    for (uint32_t i = 0; i < table->shard_count; i++) {
        task->shard = (task->shard + 1) % table->shard_count;
        const struct shard_record *record = &table->shards[task->shard];
        if (record->inheritance.phase != INHERIT_NONE) {
            mover__propose(mover, task,
                           &(struct kv_command){.kind = KV_COMMAND_INHERIT,
                                                .shard = task->shard,
                                                .number = record->number});
            return;
        }
    }
}

/* The shards take turns, unless a migration waits for one. This continues on a full disk, to free it. */
static void run_sweep(struct mover *mover, struct task *task)
{
    const struct kv_table *table = mover->table;
    uint32_t last = task->shard;
    bool found = false;
    for (uint32_t i = 1; i <= table->shard_count; i++) {
        uint32_t shard = (last + i) % table->shard_count;
        const struct shard_record *record = &table->shards[shard];
        if (shard_record_sweeps(record) &&
            (!found || record->peer_group != 0 || record->ahead_number != 0)) {
            task->shard = shard;
            found = true;
        }
    }
    if (found) {
        mover__propose(mover, task,
                       &(struct kv_command){.kind = KV_COMMAND_SWEEP, .shard = task->shard});
    }
}

static bool drop_is_pending(const struct kv_table *table, uint32_t shard, uint64_t number)
{
    for (uint32_t i = 0; i < table->pending_count; i++) {
        if (table->pending[i].shard == shard && table->pending[i].number == number) {
            return true;
        }
    }
    return false;
}

static void run_drop(struct mover *mover, struct task *task, uint64_t now_ns)
{
    if (!drop_is_pending(mover->table, task->shard, task->number)) {
        mover__task_end(task);
    } else if (task->confirming && !mover__tell_moved(mover, task)) {
        mover__propose(mover, task,
                       &(struct kv_command){.kind = KV_COMMAND_DROP_CONFIRMED,
                                            .shard = task->shard,
                                            .number = task->number});
    } else if (!task->confirming) {
        (void)mover__call(mover, task, MOVER_DROP, now_ns);
    }
}

/* A config gave us, or took away, what was copied ahead of it: whatever the task was waiting for, its place
 * is wanted. */
static bool is_overtaken(const struct mover *mover, const struct task *task)
{
    return task->kind == TASK_PULL && task->number >= KV_JOB_NAMES &&
           mover->table->shards[task->shard].number != task->number;
}

static void task_run(struct mover *mover, struct task *task, uint64_t now_ns)
{
    if (is_overtaken(mover, task)) {
        mover__task_end(task);
        return;
    }
    if (task->kind == TASK_FREE || task->waiting_id != 0 || task->not_before_ns > now_ns) {
        return;
    }
    bool asks_peer = task->kind == TASK_PULL || task->kind == TASK_DROP;
    if (asks_peer && mover__peer_is_resting(mover, task->source, now_ns)) {
        mover__task_end(task);
        return;
    }
    switch (task->kind) {
    case TASK_CONFIG:
        run_config(mover, task, now_ns);
        return;
    case TASK_EXPIRE:
        run_expire(mover, task, now_ns);
        return;
    case TASK_PULL:
        run_pull(mover, task, now_ns);
        return;
    case TASK_DROP:
        run_drop(mover, task, now_ns);
        return;
    case TASK_STEP:
        run_step(mover, task, now_ns);
        return;
    case TASK_INHERIT:
        run_inherit(mover, task);
        return;
    case TASK_SWEEP:
        run_sweep(mover, task);
        return;
    case TASK_MEMBERS:
        mover__run_members(mover, task);
        return;
    case TASK_NUMBERS:
        run_numbers(mover, task);
        return;
    case TASK_ENDED:
        run_ended(mover, task, now_ns);
        return;
    case TASK_RECOVERY:
        mover__run_recovery(mover, task);
        return;
    case TASK_BACK:
        mover__run_back(mover, task);
        return;
    case TASK_FREE:
        break;
    }
    UNREACHABLE();
}

/* ---- finding work ---------------------------------------------------------------------------- */

bool mover__has_task(const struct mover *mover, enum task_kind kind, uint32_t shard,
                     uint64_t number)
{
    for (uint32_t i = 0; i < MOVER_TASKS_MAX; i++) {
        const struct task *task = &mover->tasks[i];
        if (task->kind == kind && task->shard == shard && task->number == number) {
            return true;
        }
    }
    return false;
}

uint32_t mover__count_tasks(const struct mover *mover, enum task_kind kind)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < MOVER_TASKS_MAX; i++) {
        count += mover->tasks[i].kind == kind ? 1 : 0;
    }
    return count;
}

static uint32_t count_copies(const struct mover *mover)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < MOVER_TASKS_MAX; i++) {
        const struct task *task = &mover->tasks[i];
        count += task->kind == TASK_PULL && task->number >= KV_JOB_NAMES ? 1 : 0;
    }
    return count;
}

struct task *mover__task_begin(struct mover *mover, enum task_kind kind, uint32_t shard,
                               uint64_t number, uint64_t source)
{
    for (uint32_t i = 0; i < MOVER_TASKS_MAX; i++) {
        if (mover->tasks[i].kind == TASK_FREE) {
            mover->tasks[i] =
                (struct task){.kind = kind, .shard = shard, .number = number, .source = source};
            return &mover->tasks[i];
        }
    }
    UNREACHABLE(); /* the maxima of all kinds add up to the places */
}

static void find_shard_work(struct mover *mover, uint32_t shard, uint32_t *pulls, uint32_t *steps,
                            uint64_t now_ns)
{
    const struct shard_record *record = &mover->table->shards[shard];
    bool waits = shard_record_is_ahead(record) &&
                 (!mover__copies_on(mover, shard) || count_copies(mover) == MOVER_COPIES_MAX);
    if (record->state == SHARD_PULLING && record->peer_group != 0 && !waits &&
        *pulls < MOVER_PULLS_MAX && !mover__has_task(mover, TASK_PULL, shard, record->number) &&
        !mover__peer_is_resting(mover, record->peer_group, now_ns)) {
        (void)mover__task_begin(mover, TASK_PULL, shard, record->number, record->peer_group);
        (*pulls)++;
    } else if ((has_leftovers(record) || mover__wants_back(mover, shard) ||
                may_forget(mover, shard)) &&
               *steps < MOVER_STEPS_MAX &&
               !mover__has_task(mover, TASK_STEP, shard, record->number)) {
        (void)mover__task_begin(mover, TASK_STEP, shard, record->number, 0);
        (*steps)++;
    }
}

static void find_drops(struct mover *mover, uint64_t now_ns)
{
    uint32_t drops = mover__count_tasks(mover, TASK_DROP);
    for (uint32_t i = 0; i < mover->table->pending_count && drops < MOVER_DROPS_MAX; i++) {
        const struct pending_drop *drop = &mover->table->pending[i];
        struct config_group source;
        if (mover__has_task(mover, TASK_DROP, drop->shard, drop->number) ||
            pending_source_decode(blob_view(drop->source), &source) != 0 ||
            mover__peer_is_resting(mover, source.id, now_ns)) {
            continue;
        }
        (void)mover__task_begin(mover, TASK_DROP, drop->shard, drop->number, source.id);
        drops++;
    }
}

/* When there will be keys or request records to remove; UINT64_MAX: never. */
static uint64_t next_end_ns(const struct mover *mover, uint64_t now_ns)
{
    const struct kv_table *table = mover->table;
    uint64_t time_ms = mover__log_time(mover, now_ns);
    uint64_t left_ms = UINT64_MAX;
    for (uint32_t i = 0; i < table->shard_count; i++) {
        const struct shard_record *record = &table->shards[i];
        uint64_t due_ms = shard_record_requests_due_ms(record);
        uint64_t due_in_ms = due_ms > time_ms ? due_ms - time_ms : 0;
        left_ms = due_in_ms < left_ms ? due_in_ms : left_ms;
        if (shard_record_expires_rows(record)) {
            uint64_t shard_ms = time_ms + record->clock_ahead_ms;
            uint64_t left = record->first_end_ms > shard_ms ? record->first_end_ms - shard_ms : 0;
            left_ms = left < left_ms ? left : left_ms;
        }
    }
    if (left_ms > TTL_MS_MAX) {
        return UINT64_MAX;
    }
    uint64_t end_ns = now_ns + left_ms * NS_PER_MS;
    return end_ns > mover->ended_rest_ns ? end_ns : mover->ended_rest_ns;
}

static void find_work(struct mover *mover, uint64_t now_ns)
{
    const struct kv_table *table = mover->table;
    if (mover__count_tasks(mover, TASK_CONFIG) == 0) {
        (void)mover__task_begin(mover, TASK_CONFIG, 0, 0, 0);
    }
    if (mover__count_tasks(mover, TASK_EXPIRE) == 0) {
        (void)mover__task_begin(mover, TASK_EXPIRE, 0, 0, 0);
    }
    if (mover__count_tasks(mover, TASK_MEMBERS) == 0) {
        (void)mover__task_begin(mover, TASK_MEMBERS, 0, 0, 0);
    }
    if (table->is_recovering && mover__count_tasks(mover, TASK_RECOVERY) == 0) {
        (void)mover__task_begin(mover, TASK_RECOVERY, 0, 0, 0);
    }
    if (table->map != NULL && table->map->prefix_count > 0 &&
        mover__count_tasks(mover, TASK_INHERIT) == 0) {
        (void)mover__task_begin(mover, TASK_INHERIT, 0, 0, 0);
        (void)mover__task_begin(mover, TASK_SWEEP, 0, 0, 0); /* neither task ever ends */
    }
    if ((!table->deletes_numbered || !table->rows_end) &&
        mover__count_tasks(mover, TASK_NUMBERS) == 0) {
        (void)mover__task_begin(mover, TASK_NUMBERS, 0, 0, 0);
    }
    if (next_end_ns(mover, now_ns) <= now_ns && mover__count_tasks(mover, TASK_ENDED) == 0) {
        (void)mover__task_begin(mover, TASK_ENDED, 0, 0, 0);
    }
    uint32_t pulls = mover__count_tasks(mover, TASK_PULL);
    uint32_t steps = mover__count_tasks(mover, TASK_STEP);
    for (uint32_t i = 0; i < table->shard_count; i++) {
        if (pulls == MOVER_PULLS_MAX && steps == MOVER_STEPS_MAX) {
            break;
        }
        mover->next_shard = (mover->next_shard + 1) % table->shard_count;
        find_shard_work(mover, mover->next_shard, &pulls, &steps, now_ns);
    }
    find_drops(mover, now_ns);
    mover__find_backs(mover, now_ns);
}

void mover_tick(struct mover *mover, uint64_t now_ns)
{
    if (!mover->leader || mover->table == NULL) {
        return;
    }
    mover->now_ns = now_ns;
    /* Twice: what ends makes room for what is found, and what is found runs. */
    for (uint32_t round = 0; round < 2; round++) {
        for (uint32_t i = 0; i < MOVER_TASKS_MAX; i++) {
            task_run(mover, &mover->tasks[i], now_ns);
        }
        if (round == 0) {
            find_work(mover, now_ns);
        }
    }
}

static void wake_at(const struct mover *mover, uint64_t at_ns, uint64_t *wake_ns)
{
    if (at_ns > mover->now_ns && at_ns < *wake_ns) {
        *wake_ns = at_ns;
    }
}

uint64_t mover_wake_ns(const struct mover *mover)
{
    uint64_t wake_ns = UINT64_MAX;
    if (!mover->leader || mover->table == NULL) {
        return wake_ns;
    }
    for (uint32_t i = 0; i < MOVER_TASKS_MAX; i++) {
        if (mover->tasks[i].kind != TASK_FREE && mover->tasks[i].waiting_id == 0) {
            wake_at(mover, mover->tasks[i].not_before_ns, &wake_ns);
        }
    }
    for (uint32_t i = 0; i < mover->peer_count; i++) {
        wake_at(mover, mover->peers[i].not_before_ns, &wake_ns);
    }
    wake_at(mover, mover->next_poll_ns, &wake_ns);
    wake_at(mover, next_end_ns(mover, mover->now_ns), &wake_ns);
    return wake_ns;
}

bool mover_next(struct mover *mover, struct mover_action *out)
{
    if (mover->action_next == mover->action_count) {
        return false;
    }
    *out = mover->actions[mover->action_next];
    mover->action_next++;
    return true;
}

/* ---- life ---- */

struct mover *mover_create(const struct mover_options *options)
{
    struct mover *mover = mem_calloc(1, sizeof(*mover));
    mover->options = *options;
    rng_init(&mover->rng, options->seed);
    return mover;
}

static void forget(struct mover *mover)
{
    struct mover_action action;
    for (uint32_t i = 0; i < MOVER_TASKS_MAX; i++) {
        mover__task_end(&mover->tasks[i]);
    }
    while (mover_next(mover, &action)) {
        mover_action_deinit(&action);
    }
    mover->peer_count = 0;
    mover->recovery = (struct recovery_state){0};
    mover->next_poll_ns = 0;
    mover->pace.next_ns = 0;
    mover__yield_begin(mover);
    mover->expire_shard = 0;
    mover->ended_rest_ns = 0;
    mover->told_index = 0;
    mover->told_number = 0;
}

void mover_destroy(struct mover *mover)
{
    if (mover == NULL) {
        return;
    }
    forget(mover);
    kv_table_unref(mover->table);
    config_share_unref(mover->newest);
    free(mover->peers);
    free(mover);
}

void mover_set_leader(struct mover *mover, bool leader)
{
    if (!leader) {
        forget(mover);
    }
    mover->leader = leader;
}

void mover_set_crowded(struct mover *mover, bool crowded, uint64_t now_ns)
{
    if (crowded && !mover->crowded) {
        mover->crowded_ns = now_ns;
    }
    mover->crowded = crowded;
}

void mover_set_full(struct mover *mover, bool full)
{
    mover->full = full;
}

void mover_set_forgettable(struct mover *mover, struct kv_forgettable forgettable)
{
    mover->forgettable = forgettable;
}

void mover_set_table(struct mover *mover, struct kv_table *table)
{
    struct kv_table *old = mover->table;
    mover->table = kv_table_ref(table);
    kv_table_unref(old);
}

void mover_set_newest(struct mover *mover, struct config_share *config)
{
    uint64_t number = config_share_get(config)->number;
    uint64_t foundation = config_share_get(config)->foundation;
    uint64_t former = mover->newest != NULL ? config_share_get(mover->newest)->foundation : 0;
    bool others = foundation != 0 && former != 0 && foundation != former;
    if (mover->newest == NULL || number > mover->latest || others) {
        config_share_unref(mover->newest);
        mover->newest = config_share_ref(config);
        mover->latest = number;
    }
}
