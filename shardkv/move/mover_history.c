/* Copies a migrating shard's watch history from its source (shardkv/machine/watch/kv_watch.c).
 *
 * While the source serves the shard, the copy catches up before each Changes call, so clients wait only for the final
 * part, between Totals and INSTALL. A source that keeps no changes says so in its replies, and costs no call.
 *
 * The copy catches up in rounds, each up to the change that was the source's newest at its start. The history has every
 * write, so it can outrun the copy while few rows change. A round that is no smaller than the previous one shows that,
 * and the next Changes reply escalates the migration (is_near).
 *
 * The copy continues after the last change that this replica has imported, so a new leader repeats nothing. */
#include "shardkv/move/mover_internal.h"

/* Starts the next round if this one is complete. False: this one has become as large as the previous one. */
static bool is_catching_up(struct task *task, uint64_t imported)
{
    struct history_copy *history = &task->history;
    uint64_t bytes = history->round_bytes;
    if (history->last_round_bytes != 0 && bytes >= history->last_round_bytes) {
        /* A rate limit holds until the config comes. If the source refuses the handover, the next round
         * must end after one reply, and not copy the whole backlog at that rate. */
        bool is_limited = task->number >= KV_JOB_NAMES;
        *history = (struct history_copy){.outrun_bytes = bytes, .last_round_bytes = is_limited};
        return false;
    }
    if (history->round_until != 0 && imported >= history->round_until) {
        *history = (struct history_copy){.due = true, .last_round_bytes = bytes};
    }
    return true;
}

bool mover__copy_history(struct mover *mover, struct task *task, enum mover_verb next,
                         uint64_t now_ns)
{
    struct history_copy *history = &task->history;
    history->final = next == MOVER_TOTALS;
    bool due = history->final ? task->totals.here && task->totals.has_history
                              : next == MOVER_CHANGES && history->due && task->times.frozen_ns == 0;
    if (!due || mover->options.imported == NULL) {
        return false;
    }
    uint64_t imported = mover->options.imported(mover->options.context, task->shard);
    if (!history->final && !is_catching_up(task, imported)) {
        return false;
    }
    struct mover_action *action = mover__call(mover, task, MOVER_HISTORY, now_ns);
    if (action != NULL) {
        action->after_change = imported;
        action->brakes = task->brakes;
    }
    return true;
}

void mover__history_replied(struct mover *mover, struct task *task, const struct mover_reply *reply,
                            uint64_t now_ns)
{
    struct history_copy *history = &task->history;
    if (history->final && !reply->frozen) { /* a new leader that is still applying its log */
        mover__task_back_off(mover, task, now_ns);
        return;
    }
    if (task->number >= KV_JOB_NAMES) {
        mover__count_copied(mover, task, reply->rows.size, now_ns);
    }
    history->round_until = history->round_until != 0 ? history->round_until : reply->to_change;
    history->round_bytes += reply->rows.size;
    history->completes = reply->end;
    if (reply->rows.size == 0 && !history->final) {
        mover__history_proposed(task, true);
        return;
    }
    /* The final one is proposed even if it is empty: it makes this group keep the shard's next changes. */
    mover__propose(mover, task,
                   &(struct kv_command){.kind = KV_COMMAND_HISTORY,
                                        .shard = task->shard,
                                        .number = task->number,
                                        .generation = task->generation,
                                        .rows = reply->rows});
}

void mover__history_proposed(struct task *task, bool applied)
{
    struct history_copy *history = &task->history;
    if (history->completes && applied) {
        task->totals.has_history = task->totals.has_history && !history->final;
        *history = (struct history_copy){0};
    }
    history->completes = false;
}
