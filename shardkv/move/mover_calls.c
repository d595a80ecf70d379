/* The driver's calls: which replica of a source group is asked, and when not; and the pieces of a shard, of
 * which the next one is asked for while the one before it gets into the log. */
#include "base/assert.h"
#include "base/metrics.h"
#include "shardkv/move/mover_internal.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

METRIC(move_call_count, COUNTER, "calls to the source groups of migrations");
METRIC(move_call_failed_count, COUNTER, "failed calls to the source groups of migrations");

struct peer *mover__peer_of(struct mover *mover, uint64_t id)
{
    for (uint32_t i = 0; i < mover->peer_count; i++) {
        if (mover->peers[i].id == id) {
            return &mover->peers[i];
        }
    }
    mover->peers = mem_realloc(mover->peers, (mover->peer_count + 1) * sizeof(*mover->peers));
    struct peer *peer = &mover->peers[mover->peer_count];
    mover->peer_count++;
    *peer = (struct peer){.id = id};
    return peer;
}

bool mover__peer_is_resting(struct mover *mover, uint64_t id, uint64_t now_ns)
{
    return mover__peer_of(mover, id)->not_before_ns > now_ns;
}

void mover__peer_rest(struct mover *mover, struct peer *peer, uint64_t now_ns)
{
    if (peer->failures < FAILURES_COUNTED_MAX) {
        peer->failures++;
    }
    peer->not_before_ns = now_ns + mover__backoff_ns(mover, peer->failures);
}

void mover__peer_failed(struct mover *mover, struct peer *peer, uint64_t now_ns)
{
    peer->leader[0] = '\0';
    peer->hinted = false;
    peer->next_replica++;
    peer->attempt++;
    mover__peer_rest(mover, peer, now_ns);
    metric_add(&move_call_failed_count, 1);
}

static bool listed_in(struct config_share *config, uint64_t id, struct config_group *out)
{
    const struct config_group *group =
        config == NULL ? NULL : config_find_group(config_share_get(config), id);
    if (group == NULL || group->replica_count == 0) {
        return false;
    }
    *out = *group;
    return true;
}

/* Replicas of the task's source: as the newest config has them that still lists it, or for a drop
 * as they were when the shard was installed. Another group may have its id since: that one has
 * nothing for us. */
static bool source_group(const struct mover *mover, const struct task *task,
                         struct config_group *out)
{
    const struct kv_table *table = mover->table;
    bool ahead = mover->newest != NULL && mover->latest > table->config_number;
    struct config_group then;
    bool was_listed = listed_in(table->config, task->source, &then);
    if (ahead && listed_in(mover->newest, task->source, out) &&
        (!was_listed || then.foundation == 0 || out->foundation == 0 ||
         then.foundation == out->foundation)) {
        return true;
    }
    if (was_listed) {
        *out = then;
        return true;
    }
    for (uint32_t i = 0; i < table->pending_count; i++) {
        const struct pending_drop *drop = &table->pending[i];
        if (drop->shard == task->shard && drop->number == task->number) {
            return pending_source_decode(blob_view(drop->source), out) == 0 &&
                   out->replica_count > 0;
        }
    }
    return false;
}

static void fill_call(struct mover *mover, const struct task *task, enum mover_verb verb,
                      const struct config_group *group, struct mover_action *action)
{
    const struct peer *peer = mover__peer_of(mover, task->source);
    const char *address = peer->leader[0] != '\0'
                              ? peer->leader
                              : group->replicas[peer->next_replica % group->replica_count].address;
    snprintf(action->address, sizeof(action->address), "%s", address);
    action->verb = verb;
    action->shard = task->shard;
    action->number = task->number;
    action->from_group = task->source;
    action->from_instance_id = group->foundation;
    action->to_group = mover->options.group_id;
    action->timeout_ns = mover->options.call_timeout_ns;
    /* Only what programs wait for comes in large pieces: for each change its former row is looked up here. */
    bool catches_up = verb == MOVER_CHANGES || verb == MOVER_HISTORY;
    bool may_wait = verb == MOVER_READ_LIVE || (catches_up && task->number >= KV_JOB_NAMES);
    action->bytes_max = may_wait ? mover__yield_piece_bytes(mover) : mover->options.chunk_bytes;
    metric_add(&move_call_count, 1);
}

struct mover_action *mover__call(struct mover *mover, struct task *task, enum mover_verb verb,
                                 uint64_t now_ns)
{
    struct config_group group;
    if (!source_group(mover, task, &group)) {
        mover__task_back_off(mover, task, now_ns); /* a config in which it is listed may come */
        return NULL;
    }
    struct mover_action *action = mover__action_add(mover, task, MOVER_CALL);
    fill_call(mover, task, verb, &group, action);
    task->verb = verb;
    task->attempt = mover__peer_of(mover, task->source)->attempt;
    return action;
}

void mover__ask_ahead(struct mover *mover, struct task *task, enum mover_verb verb,
                      struct bytes after_row, uint64_t now_ns)
{
    struct config_group group;
    mover__ahead_end(&task->ahead);
    if (mover__peer_is_resting(mover, task->source, now_ns) || !source_group(mover, task, &group)) {
        return; /* it is asked for when its turn comes */
    }
    struct mover_action *action = mover__action_begin(mover, MOVER_CALL);
    fill_call(mover, task, verb, &group, action);
    buf_append_bytes(&action->after_row, after_row);
    mover__size_chunk(mover, task, action);
    task->ahead =
        (struct piece_ahead){.id = action->id, .verb = verb, .generation = task->generation};
    buf_append_bytes(&task->ahead.after_row, after_row);
}

void mover__ask_totals(struct mover *mover, struct task *task, uint64_t now_ns)
{
    struct config_group group;
    task->totals = (struct totals_ahead){0};
    if (!mover__peer_is_resting(mover, task->source, now_ns) && source_group(mover, task, &group)) {
        struct mover_action *action = mover__action_begin(mover, MOVER_CALL);
        fill_call(mover, task, MOVER_TOTALS, &group, action);
        task->totals.id = action->id;
    }
}

void mover__take_piece(struct mover *mover, struct task *task, struct bytes rows,
                       struct bytes last_row, bool end, uint64_t now_ns)
{
    if (task->number >= KV_JOB_NAMES) {
        mover__count_copied(mover, task, rows.size, now_ns);
    }
    /* More request records can follow until the shard is frozen, so they never end the copy. */
    bool requests =
        task->verb == MOVER_READ_LIVE && request_rows_follow(buf_view(&task->after_row));
    if (requests && (end || request_row_number(last_row) >= task->requests_until)) {
        task->requests_until = 0;
        end = true;
    }
    if (requests && rows.size == 0) {
        return;
    }
    const struct kv_command chunk = {
        .kind = KV_COMMAND_CHUNK,
        .shard = task->shard,
        .number = task->number,
        .generation = task->generation,
        .after_row = buf_view(&task->after_row),
        .last_row = last_row,
        .rows = rows,
        .end = end && !requests,
    };
    bool ingest =
        task->verb == MOVER_READ_LIVE && !requests && mover__ingests(mover, task, rows.size);
    if (!end && ingest) { /* first, so that the source reads while the SST file is built */
        mover__ask_ahead(mover, task, task->verb, last_row, now_ns);
    }
    mover__propose(mover, task, &chunk)->ingest = ingest;
    task->piece_id = task->waiting_id;
    if (!end && !ingest) {
        mover__ask_ahead(mover, task, task->verb, last_row, now_ns);
    }
}

/* The piece that was asked for ahead is here, and is the next one. */
static void take_piece_here(struct mover *mover, struct task *task, uint64_t now_ns)
{
    struct piece_ahead ahead = task->ahead;
    task->ahead = (struct piece_ahead){0};
    task->verb = ahead.verb; /* and so is the one behind it */
    buf_deinit(&task->after_row);
    task->after_row = ahead.after_row;
    ahead.after_row = (struct buf){0};
    mover__take_piece(mover, task, buf_view(&ahead.rows), buf_view(&ahead.last_row), ahead.end,
                      now_ns);
    mover__ahead_end(&ahead);
}

/* Pieces are applied in the order of the log, each behind the row that the one before ended with. One that was lost
 * makes the next one count for nothing, and both are read again. Two at a time: the disk writes one while the other
 * is applied, and a program's command finds no more than these in front of it. */
void mover__follow_up(struct mover *mover, struct task *task, uint64_t now_ns)
{
    bool follows = task->ahead.here && task->waiting_id != 0 &&
                   task->waiting_id == task->piece_id && task->former_id == 0 && !mover->crowded &&
                   !mover->full;
    if (!follows ||
        (task->number >= KV_JOB_NAMES && mover__copy_from_ns(mover, task, now_ns) != 0)) {
        return;
    }
    task->former_id = task->waiting_id;
    task->waiting_id = 0;
    take_piece_here(mover, task, now_ns);
}

bool mover__take_ahead(struct mover *mover, struct task *task, enum mover_verb verb,
                       const struct shard_record *record, uint64_t now_ns)
{
    const struct piece_ahead *ahead = &task->ahead;
    bool next = ahead->id != 0 && ahead->verb == verb && ahead->generation == record->generation &&
                bytes_equal(buf_view(&ahead->after_row), shard_record_last_row(record));
    if (!next) {
        mover__ahead_end(&task->ahead);
        return false;
    }
    if (ahead->here) {
        take_piece_here(mover, task, now_ns);
    }
    return true;
}
