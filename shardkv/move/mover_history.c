/* Copies a migrating shard's watch history from its source (shardkv/machine/watch/kv_watch.c).
 *
 * The copy runs in rounds, each until the source has no more changes. While the source serves the shard, a round runs
 * before each Changes call, so clients wait only for the final round, between Totals and INSTALL. A source that keeps
 * no changes says so in its replies, and costs no call.
 *
 * A round continues after the last change that this replica has imported, so a new leader repeats nothing.
 *
 * Until an upgrade from 0.2 is finalized, watchers must read older changes at the source. */
#include "shardkv/move/mover_internal.h"

/* Ends a round on a served shard, even if clients write faster than the history is copied. */
enum { ROUND_CHUNKS_MAX = 4096 };

bool mover__copy_history(struct mover *mover, struct task *task, enum mover_verb next,
                         uint64_t now_ns)
{
    struct history_copy *history = &task->history;
    history->final = next == MOVER_TOTALS;
    bool due = history->final ? task->totals.here && task->totals.has_history
                              : next == MOVER_CHANGES && history->due && task->times.frozen_ns == 0;
    if (!due || mover->options.imported == NULL || mover->level < NODE_LEVEL_V0_2) {
        return false;
    }
    if (mover->level < NODE_LEVEL_V0_3) {
        /* Not every replica can import history. Watchers read it at the source, and continue here without a gap. */
        if (history->final) {
            history->completes = true;
            mover__propose(mover, task, &(struct kv_command){.kind = KV_COMMAND_KEEP, .number = 1});
        }
        return history->final;
    }
    struct mover_action *action = mover__call(mover, task, MOVER_HISTORY, now_ns);
    if (action != NULL) {
        action->after_change = mover->options.imported(mover->options.context, task->shard);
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
    history->chunks++;
    history->completes = reply->end || (!history->final && history->chunks >= ROUND_CHUNKS_MAX);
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
