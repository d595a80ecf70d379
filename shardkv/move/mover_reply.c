/* The driver's inputs: answers to what it proposed, asked and fetched. An answer whose task is gone
 * is ignored: what it would have led to stands in the table, or will be done again. */
#include "base/assert.h"
#include "base/backoff.h"
#include "base/crc32c.h"
#include "base/log.h"
#include "base/metrics.h"
#include "base/mutant.h"
#include "shardkv/machine/ranges/range_config.h"
#include "shardkv/move/mover_internal.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

/* What programs wait for is asked for again sooner: the source's replicas may need another moment. */
#define FROZEN_AGAIN_NS    NS_PER_MS
#define FROZEN_AGAIN_TIMES 5

/* Up to this many request records are left for the frozen shard. */
#define NEAR_REQUESTS 1024

#define NS_TO_MS(NS) ((double)(NS) / (double)NS_PER_MS)

METRIC(move_chunk_damaged_count, COUNTER, "migration chunks received with a wrong checksum");
METRIC_TIMES(move_pause_seconds, "time that a migrating shard was unavailable, from handover to "
                                 "installation")

/* A person who looks for the cause of a wait finds here which part of it took how long. */
static void tell_times(struct task *task, uint64_t now_ns)
{
    const struct take_over *times = &task->times;
    metric_times_add(&move_pause_seconds, now_ns - times->frozen_ns, 1);
    log_event(LOG_INFO, "move.taken_over",
              "shard=%" PRIu32 " config=%" PRIu64 " source=%" PRIu64
              " pause_ms=%.1f changes_ms=%.1f sessions_ms=%.1f totals_ms=%.1f install_ms=%.1f",
              task->shard, task->number, task->source, NS_TO_MS(now_ns - times->frozen_ns),
              NS_TO_MS(times->changes_ns - times->frozen_ns),
              NS_TO_MS(times->sessions_ns - times->changes_ns),
              NS_TO_MS(times->totals_ns - times->sessions_ns), NS_TO_MS(now_ns - times->totals_ns));
    task->times = (struct take_over){0};
}

/* The task that waits for `id`, which waits no longer. */
static struct task *take(struct mover *mover, uint64_t id)
{
    struct task *task = mover__task_waiting_for(mover, id);
    if (task != NULL) {
        task->waiting_id = 0;
    }
    return task;
}

static bool must_wait(const struct kv_table *table, const struct config *config)
{
    const struct config_step step = config_step_of(table, config);
    return !kv_table_lets_take(table, config) || config_step_waits(&step);
}

/* ERR_INVALID: the group stays at the config that it has. */
static int propose_config(struct mover *mover, struct task *task, struct bytes bytes)
{
    struct config *config = NULL;
    int error = config_decode(bytes, &config);
    if (error != 0) {
        return error;
    }
    bool follows = mover__follows(mover, config);
    if (!follows && mover__suspects_revert(mover, task, config)) {
        config_free(config);
        return 0;
    }
    if (follows && must_wait(mover->table, config)) {
        config_free(config);
        return ERR_BUSY;
    }
    if (follows) {
        struct buf taken = {0};
        config_encode(config, &taken);
        mover__propose(mover, task,
                       &(struct kv_command){
                           .kind = config->number > task->number ? KV_COMMAND_CONFIG_SKIP
                                                                 : KV_COMMAND_CONFIG_ON,
                           .number = mover->latest > task->number ? mover->latest : task->number,
                           .clock_us = mover->clock_us,
                           .config = buf_view(&taken)});
        buf_deinit(&taken);
    }
    config_free(config);
    return follows ? 0 : ERR_INVALID;
}

void mover_fetched(struct mover *mover, uint64_t id, int error, struct bytes config,
                   uint64_t now_ns)
{
    struct task *task = take(mover, id);
    if (task == NULL) {
        return;
    }
    if (task->kind == TASK_RECOVERY) {
        mover__recovery_fetched(mover, task, error, config);
        return;
    }
    /* Without a watch nobody says whether there are more: behind a config the next may be there. */
    mover->next_poll_ns = error == 0 ? 0 : now_ns + mover->options.poll_interval_ns;
    if (error == 0) {
        error = propose_config(mover, task, config);
    }
    if (error == 0) {
        return;
    }
    if (error == ERR_CONFIG_UNKNOWN && mover->latest < task->number) {
        task->failures = 0; /* there is none yet */
    } else if (error == ERR_BUSY) {
        task->not_before_ns =
            now_ns + SETTLE_LOOK_NS; /* it gives us a shard that is not gone yet */
    } else {
        mover__task_back_off(mover, task, now_ns);
    }
}

/* The piece before the one that its task waits for. What became of it is seen by that one. */
static bool take_former(struct mover *mover, uint64_t id, uint64_t now_ns)
{
    for (uint32_t i = 0; i < MOVER_TASKS_MAX; i++) {
        struct task *task = &mover->tasks[i];
        if (task->kind == TASK_PULL && task->former_id == id) {
            task->former_id = 0;
            mover__follow_up(mover, task, now_ns);
            return true;
        }
    }
    return false;
}

void mover_proposed(struct mover *mover, uint64_t id, int error, int answer, uint64_t now_ns)
{
    if (take_former(mover, id, now_ns)) {
        return;
    }
    struct task *task = take(mover, id);
    if (task == NULL) {
        return;
    }
    uint64_t waited_from_ns = task->waited_from_ns; /* this was an Install */
    task->waited_from_ns = 0;
    mover__history_proposed(task, error == 0 && answer == 0);
    if (error != 0) {
        mover__task_back_off(mover, task, now_ns);
        return;
    }
    if (task->kind == TASK_ENDED && answer == ERR_BUSY) {
        mover__task_back_off(mover, task, now_ns); /* a transaction has locked one of the keys */
        return;
    }
    if (task->kind == TASK_CONFIG && answer == ERR_BUSY) {
        /* A transfer waits for a transaction, or for the removal of expired rows. */
        task->failures += task->failures < FAILURES_COUNTED_MAX;
        task->not_before_ns = now_ns + backoff_delay(NS_PER_MS, SETTLE_LOOK_NS, task->failures);
        return;
    }
    bool expected = answer == 0 || answer == ERR_EXISTS;
    if (!expected) {
        log_event(LOG_WARN, "mover.refused", "task=%d shard=%u config=%" PRIu64 " answer=%s",
                  (int)task->kind, (unsigned)task->shard, task->number, err_name(answer));
        task->times = (struct take_over){0};
        mover__task_back_off(mover, task, now_ns);
        return;
    }
    task->failures = 0;
    task->not_before_ns = 0;
    if (task->kind == TASK_PULL && task->times.totals_ns != 0) {
        tell_times(task, now_ns);
    }
    if (task->kind == TASK_STEP && !mover__is_at_full_speed(mover)) {
        /* nobody waits for what is deleted, and others want their turn */
        uint64_t rest_ns = (mover->strained ? 4u : 1u) * (now_ns - task->proposed_ns);
        task->not_before_ns = now_ns + (rest_ns < STEP_REST_MAX_NS ? rest_ns : STEP_REST_MAX_NS);
    }
    if (task->kind == TASK_SWEEP) {
        enum { WATCHED_PAUSE_MS = 10, PAUSE_MS = 1 }; /* watchers and journals must keep up */
        task->not_before_ns =
            now_ns + (mover->table->keeps_changes ? WATCHED_PAUSE_MS : PAUSE_MS) * NS_PER_MS;
    }
    if (waited_from_ns != 0 && answer == 0) {
        mover__installed(mover, task, waited_from_ns, now_ns);
    }
    if (task->kind == TASK_EXPIRE) {
        /* The table tells whether this shard's round is over. */
        const struct kv_table *table = mover->table;
        if (mover->expire_shard >= table->shard_count ||
            table->shards[mover->expire_shard].expire_from == 0) {
            mover->expire_shard++;
        }
        task->not_before_ns = now_ns + EXPIRE_PAUSE_MS * NS_PER_MS;
    }
}

/* ---- replies of source groups ---------------------------------------------------------------- */

static bool is_whole(struct mover *mover, struct task *task, const struct mover_reply *reply,
                     uint64_t now_ns)
{
    bool may_be_empty = task->verb == MOVER_CHANGES || task->verb == MOVER_HISTORY ||
                        (task->verb == MOVER_READ_LIVE && reply->end);
    bool whole = (crc32c_extend(0, reply->rows.data, reply->rows.size) == reply->rows_crc32c ||
                  MUTANT(chunk_not_verified)) &&
                 (reply->rows.size > 0 || may_be_empty);
    if (!whole) {
        metric_add(&move_chunk_damaged_count, 1);
        mover__task_back_off(mover, task, now_ns);
    }
    return whole;
}

static void read_replied(struct mover *mover, struct task *task, const struct mover_reply *reply,
                         uint64_t now_ns)
{
    if (!is_whole(mover, task, reply, now_ns)) {
        return;
    }
    mover__take_piece(mover, task, reply->rows, reply->last_row, reply->end, now_ns);
}

/* A piece that is asked for before its turn. Whatever is wrong with it, it is asked for again then. */
static bool take_piece_ahead(struct mover *mover, uint64_t id, const struct mover_reply *reply,
                             uint64_t now_ns)
{
    for (uint32_t i = 0; i < MOVER_TASKS_MAX; i++) {
        struct piece_ahead *ahead = &mover->tasks[i].ahead;
        if (ahead->id != id || mover->tasks[i].kind == TASK_FREE) {
            continue;
        }
        bool whole = reply->error == 0 && (reply->rows.size > 0 || reply->end) &&
                     crc32c_extend(0, reply->rows.data, reply->rows.size) == reply->rows_crc32c;
        if (!whole) {
            mover__ahead_end(ahead);
            return true;
        }
        ahead->here = true;
        ahead->end = reply->end;
        buf_append_bytes(&ahead->rows, reply->rows);
        buf_append_bytes(&ahead->last_row, reply->last_row);
        mover__follow_up(mover, &mover->tasks[i], now_ns);
        return true;
    }
    return false;
}

/* Whether going on as before would not make it less that is left. That is so when a round, which is what was changed
 * during the one before, brings no less than that one, as with a large value that is written all the time; or as much
 * as the shard has, and there is still no end of it. With writes at half the pace, all of it may come twice. */
static bool is_outrun(const struct mover *mover, const struct task *task, bool end)
{
    if (end) {
        uint64_t before = task->last_round_bytes;
        return task->round_bytes >= NEAR_BYTES && before != 0 && task->round_bytes >= before;
    }
    /* New keys make the copy grow as fast as the round. Throttling alone is enough for them. */
    if (!task->brakes && task->round_bytes > task->bytes_before_round + BRAKE_FROM_BYTES) {
        return true;
    }
    return task->round_bytes > (task->brakes ? 3 : 1) * mover->table->shards[task->shard].bytes;
}

static void tell_outrun(const struct mover *mover, const struct task *task, const char *then)
{
    log_event(LOG_INFO, "move.outrun",
              "shard=%" PRIu32 " source=%" PRIu64 " bytes=%" PRIu64 " text=\"clients write to "
              "the shard as fast as it is copied: %s\"",
              task->shard, task->source, task->round_bytes, then);
    if (mover->options.outrun != NULL) {
        mover->options.outrun(mover->options.context, task->shard, task->number);
    }
}

/* Whether to have the shard handed over: little is left, or nothing else helps. A copy that is outrun tries three
 * things, the mildest first. A job asks for its config, under which no limit holds; then writes are slowed down; then
 * programs wait for the rest. */
static bool is_near(const struct mover *mover, struct task *task, const struct mover_reply *reply)
{
    if (task->round_bytes == 0) {
        task->bytes_before_round = mover->table->shards[task->shard].bytes;
    }
    task->round_bytes += reply->rows.size + task->history.outrun_bytes;
    bool is_job = task->number >= KV_JOB_NAMES;
    bool outrun =
        !reply->frozen && (task->history.outrun_bytes != 0 || is_outrun(mover, task, reply->end));
    task->history.outrun_bytes = 0;
    bool brakes = outrun && !is_job && !task->brakes && task->round_bytes >= BRAKE_FROM_BYTES;
    bool near = outrun ? !brakes : reply->end && task->round_bytes < NEAR_BYTES;
    if (outrun) {
        tell_outrun(mover, task,
                    is_job   ? "the rest is copied without a rate limit"
                    : brakes ? "writes are throttled"
                             : "writes wait until the copy finishes");
    }
    if (reply->end || brakes) {
        task->last_round_bytes = brakes ? 0 : task->round_bytes;
        task->round_bytes = 0;
    }
    task->brakes = brakes || (task->brakes && !near);
    return near;
}

/* Request records are copied before the handover, so that clients do not wait for them. Changes
 * accumulate meanwhile, so another round of both follows as long as the rounds shrink. */
static void plan_requests(const struct mover *mover, struct task *task,
                          const struct mover_reply *reply)
{
    uint64_t copied = mover->table->shards[task->shard].requests.last;
    uint64_t last = request_row_number(reply->last_row);
    if (!task->near || reply->frozen || last <= copied + NEAR_REQUESTS) {
        return;
    }
    if (task->requests_round == 0 || last - copied < task->requests_round / 2) {
        task->near = false;
        task->round_bytes = 0;
        task->last_round_bytes = 0;
    }
    task->requests_until = last;
    task->requests_round = last - copied;
}

static void propose_changes(struct mover *mover, struct task *task, const struct mover_reply *reply)
{
    mover__propose(mover, task,
                   &(struct kv_command){
                       .kind = KV_COMMAND_CHANGES,
                       .shard = task->shard,
                       .number = task->number,
                       .generation = task->generation,
                       .noted_to = task->after_change,
                       .until = reply->to_change,
                       .rows = reply->rows,
                   });
}

static void changes_replied(struct mover *mover, struct task *task, const struct mover_reply *reply,
                            uint64_t now_ns)
{
    if (!is_whole(mover, task, reply, now_ns)) {
        return;
    }
    if (task->number >= KV_JOB_NAMES) {
        mover__count_copied(mover, task, reply->rows.size, now_ns);
    }
    task->history.due = reply->has_history;
    task->near = is_near(mover, task, reply);
    plan_requests(mover, task, reply);
    task->frozen = reply->end && reply->frozen;
    task->last_change = reply->to_change;
    /* else nothing was changed */
    if (reply->to_change != task->after_change &&
        !(MUTANT(last_changes_not_copied) && task->frozen)) {
        propose_changes(mover, task, reply);
    }
    if (task->frozen) { /* everybody waits: what comes next is asked for while these get into the log */
        mover__ask_ahead(mover, task, MOVER_READ,
                         shard_record_last_row(&mover->table->shards[task->shard]), now_ns);
        mover__ask_totals(mover, task, now_ns);
    }
}

static struct totals_ahead totals_of(const struct mover *mover, const struct mover_reply *reply,
                                     uint64_t now_ns)
{
    /* The reply's delay, and one millisecond for rounding, make the offset err towards a later expiry. */
    uint64_t offset_ms = reply->shard_time_ms - 1 - mover__log_time(mover, now_ns);
    uint64_t waited_ns = reply->waited_ms * NS_PER_MS;
    return (struct totals_ahead){.here = true,
                                 .row_count = reply->row_count,
                                 .row_bytes = reply->row_bytes,
                                 .checksum = reply->checksum,
                                 .has_clock = reply->shard_time_ms != 0,
                                 .clock_offset_ms = offset_ms,
                                 .has_history = reply->has_history,
                                 .sample = reply->sample,
                                 .waited_from_ns =
                                     waited_ns != 0 && waited_ns < now_ns ? now_ns - waited_ns : 0};
}

/* Whatever is wrong with them, they are asked for again when their turn comes. */
static bool take_totals_ahead(struct mover *mover, uint64_t id, const struct mover_reply *reply,
                              uint64_t now_ns)
{
    for (uint32_t i = 0; i < MOVER_TASKS_MAX; i++) {
        struct task *task = &mover->tasks[i];
        if (task->kind == TASK_PULL && task->totals.id == id) {
            task->totals = (struct totals_ahead){0};
            if (reply->error == 0) {
                task->totals = totals_of(mover, reply, now_ns);
                task->totals.id = id;
            }
            return true;
        }
    }
    return false;
}

static void install(struct mover *mover, struct task *task, struct totals_ahead totals,
                    uint64_t now_ns)
{
    task->times.totals_ns = task->times.frozen_ns != 0 ? now_ns : 0;
    task->waited_from_ns = totals.waited_from_ns;
    if (!mover->table->scrub.samples_enabled) { /* SAMPLE_ENABLE is not applied yet */
        totals.sample = (struct key_sample){0};
    }
    mover__propose(mover, task,
                   &(struct kv_command){
                       .kind = KV_COMMAND_INSTALL_CLOCK,
                       .has_clock = totals.has_clock,
                       .clock_offset_ms = totals.clock_offset_ms,
                       .shard = task->shard,
                       .number = task->number,
                       .generation = task->generation,
                       .row_count = totals.row_count,
                       .row_bytes = totals.row_bytes,
                       .checksum = totals.checksum,
                       .sample = totals.sample,
                   });
}

bool mover__install(struct mover *mover, struct task *task, uint64_t now_ns)
{
    const struct totals_ahead totals = task->totals;
    if (totals.id == 0 && !totals.here) {
        return false;
    }
    if (totals.here) {
        task->totals = (struct totals_ahead){0};
        install(mover, task, totals, now_ns);
    }
    return true; /* or they are on their way */
}

static void succeeded(struct mover *mover, struct task *task, const struct mover_reply *reply,
                      uint64_t now_ns)
{
    task->failures = 0;
    task->not_before_ns = 0;
    switch (task->verb) {
    case MOVER_OPEN:
        task->opened = true;
        task->live = reply->live;
        task->history.due = reply->has_history;
        task->from_change = reply->to_change;
        return;
    case MOVER_CHANGES:
        changes_replied(mover, task, reply, now_ns);
        return;
    case MOVER_HAND_OVER:
        task->near = false; /* the last changes are to be fetched */
        task->ready = task->number >= KV_JOB_NAMES;
        task->ready_ns = now_ns;
        task->times.frozen_ns = task->ready ? 0 : now_ns;
        return;
    case MOVER_READ_LIVE:
    case MOVER_READ:
        read_replied(mover, task, reply, now_ns);
        return;
    case MOVER_TOTALS:
        task->totals = totals_of(mover, reply, now_ns);
        if (!reply->has_history) {
            (void)mover__install(mover, task, now_ns);
        }
        return;
    case MOVER_HISTORY:
        if (is_whole(mover, task, reply, now_ns)) {
            mover__history_replied(mover, task, reply, now_ns);
        }
        return;
    case MOVER_DROP:
        task->confirming = true;
        mover__dropped(mover, task, reply->waited_ms);
        return;
    }
    UNREACHABLE();
}

/* A follower that knows its leader costs one more call, not a wait; when who was named by another
 * declines too, the group is electing, and the search goes on after a wait. Earlier failures do not
 * count: a leader that joined its group later is in no config, and is found by a hint only. */
static void redirected(struct mover *mover, struct peer *peer, const char *leader_address,
                       uint64_t now_ns)
{
    bool known = leader_address != NULL && leader_address[0] != '\0' &&
                 strcmp(peer->leader, leader_address) != 0 && !peer->hinted;
    if (!known) {
        mover__peer_failed(mover, peer, now_ns);
        return;
    }
    snprintf(peer->leader, sizeof(peer->leader), "%s", leader_address);
    peer->attempt++;
    peer->hinted = true;
}

void mover_replied(struct mover *mover, uint64_t id, const struct mover_reply *reply,
                   uint64_t now_ns)
{
    mover__source_strained(mover, reply->strained);
    mover__source_writes(mover, reply->write_bytes_per_s);
    if (take_piece_ahead(mover, id, reply, now_ns) || take_totals_ahead(mover, id, reply, now_ns)) {
        return;
    }
    struct task *task = take(mover, id);
    if (task == NULL) {
        return;
    }
    struct peer *peer = mover__peer_of(mover, task->source);
    if (reply->error == 0) {
        peer->failures = 0;
        peer->hinted = false;
        peer->not_before_ns = 0;
        succeeded(mover, task, reply, now_ns);
    } else if (task->attempt != peer->attempt) {
        task->not_before_ns = 0; /* another replica is being asked by now */
    } else if (reply->error == ERR_NOT_LEADER) {
        redirected(mover, peer, reply->leader_address, now_ns);
    } else if (reply->error == ERR_BUSY || reply->error == ERR_NOT_FOUND ||
               reply->error == ERR_INVALID) {
        /* It lives, and this shard is not ready, or not there: others of its shards may be. */
        peer->failures = 0;
        peer->hinted = false;
        task->near = false; /* go on copying, and ask again */
        if (task->verb ==
            MOVER_HAND_OVER) { /* changes that arrive in between are no sign that it is ready */
            task->failures = task->hand_over_failures;
        }
        mover__task_back_off(mover, task, now_ns);
        if (task->times.frozen_ns != 0 && task->failures <= FROZEN_AGAIN_TIMES) {
            task->not_before_ns =
                now_ns + backoff_delay(FROZEN_AGAIN_NS, UINT64_MAX, task->failures);
        }
        task->hand_over_failures = task->verb == MOVER_HAND_OVER ? task->failures : 0;
        if (reply->error != ERR_BUSY) {
            log_event(LOG_WARN, "move.not_there",
                      "shard=%u config=%" PRIu64 " source=%" PRIu64 " error=%s",
                      (unsigned)task->shard, task->number, task->source, err_name(reply->error));
        }
        if (reply->error == ERR_NOT_FOUND && task->kind == TASK_PULL &&
            task->number < KV_JOB_NAMES) {
            /* It went on without us: it took the shard back, and what we have of it is worth nothing. */
            mover__propose(mover, task,
                           &(struct kv_command){.kind = KV_COMMAND_GIVE_UP,
                                                .shard = task->shard,
                                                .number = task->number});
        }
    } else if (reply->error == ERR_SEQUENCE_STALE) {
        mover__propose(mover, task,
                       &(struct kv_command){.kind = KV_COMMAND_PULL_ANEW,
                                            .shard = task->shard,
                                            .number = task->number,
                                            .generation = task->generation});
    } else if (reply->error == ERR_CONFIG_BEHIND) {
        /* All of its shards that we want wait for the same config. */
        peer->attempt++;
        mover__peer_rest(mover, peer, now_ns);
    } else {
        log_event(LOG_INFO, "move.call_failed",
                  "shard=%u config=%" PRIu64 " source=%" PRIu64 " verb=%d error=%s",
                  (unsigned)task->shard, task->number, task->source, (int)task->verb,
                  err_name(reply->error));
        mover__peer_failed(mover, peer, now_ns);
    }
}
