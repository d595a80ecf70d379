/* See disk_gate.h. */
#include "shardkv/service/space/disk_gate.h"

#include "base/min_max.h"
#include "proto/access.h"
#include "shardkv/service/space/growth.h"

#include <pthread.h>
#include <stdlib.h>

enum {
    ASSUMED_USABLE_BYTES = 4 * 1024 * 1024, /* if only followers are full */
    RATE_BYTES_MAX = 16 * 1024 * 1024,      /* per second */
    BURST_US = 100 * 1000,
    OVERDRAFT_SHARE = 4,
    OVERDRAFT_PERIOD_MS = 60 * 1000,
    COMPACTION_WAIT_MS = 3000,
};

struct disk_gate {
    struct kv_machine *machine;
    pthread_mutex_t mutex; /* guards the rest */
    uint64_t paced_until_us;
    struct top_account writer; /* of the time until then */
    uint64_t floor_bytes;      /* half of what was usable when NODE_ROOM_NONE began; else 0 */
    uint64_t period;
    uint64_t overdrawn_bytes;  /* in that period */
    struct top_account grower; /* of those bytes */
};

static const struct quota_refusal TRY_AGAIN = {ERR_BUSY, RESULT_LOCKED};

struct disk_gate *disk_gate_create(struct kv_machine *machine)
{
    struct disk_gate *gate = mem_calloc(1, sizeof(*gate));
    gate->machine = machine;
    pthread_mutex_init(&gate->mutex, NULL);
    return gate;
}

void disk_gate_destroy(struct disk_gate *gate)
{
    pthread_mutex_destroy(&gate->mutex);
    free(gate);
}

static struct quota_refusal no_space(bool is_final)
{
    return (struct quota_refusal){ERR_NO_SPACE, is_final ? RESULT_DISK_FULL : 0};
}

/* Mutex held. Returns the usable bytes. */
static uint64_t refresh(struct disk_gate *gate, const struct disk_check *check)
{
    bool is_known = check->space.room != NODE_ROOM_ENOUGH && check->space.usable_bytes > 0;
    uint64_t usable = is_known ? check->space.usable_bytes : ASSUMED_USABLE_BYTES;
    if (check->space.room != NODE_ROOM_NONE) {
        gate->floor_bytes = 0;
    } else if (gate->floor_bytes == 0) {
        gate->floor_bytes = usable / 2;
    }
    if (check->now_ms / OVERDRAFT_PERIOD_MS > gate->period) {
        gate->period = check->now_ms / OVERDRAFT_PERIOD_MS;
        gate->overdrawn_bytes = 0;
    }
    return usable;
}

/* Mutex held. */
static struct quota_refusal admit(struct disk_gate *gate, const struct touched *touched,
                                  const struct disk_check *check)
{
    uint64_t usable = refresh(gate, check);
    bool lasts = check->space.shortage == NODE_SHORTAGE_LASTING;
    struct growth growth = growth_of(touched, BYTES_EMPTY);
    gate->grower.lead = min_of(gate->grower.lead, gate->overdrawn_bytes);
    uint64_t used = top_account_discount(gate->grower, check->account, gate->overdrawn_bytes);
    if (!growth_is_allowed(growth, (struct overdraft){used, usable / OVERDRAFT_SHARE})) {
        return no_space(lasts);
    }
    uint64_t written = touched_written_bytes(touched);
    if (written > 0) {
        /* The log has a copy, and a chunk is written once more when its transaction finishes. */
        uint64_t promised = touched->is_chunk ? kv_machine_promised_bytes(gate->machine) : 0;
        if (check->space.follower_exhausted ||
            gate->floor_bytes + 2 * (written + promised) > usable) {
            return no_space(lasts && check->age_ms >= COMPACTION_WAIT_MS);
        }
        uint64_t now_us = check->now_ms * 1000;
        uint64_t backlog_us = max_of(gate->paced_until_us, now_us) - now_us;
        gate->writer.lead = min_of(gate->writer.lead, backlog_us);
        if (top_account_discount(gate->writer, check->account, backlog_us) > BURST_US) {
            return TRY_AGAIN;
        }
        uint64_t rate = usable < RATE_BYTES_MAX ? usable : RATE_BYTES_MAX;
        uint64_t cost_us = written * 1000 * 1000 / rate;
        gate->paced_until_us = now_us + backlog_us + cost_us;
        top_account_add(&gate->writer, check->account, cost_us);
    }
    top_account_add(&gate->grower, check->account, growth_net_bytes(growth));
    growth_apply(growth, &gate->overdrawn_bytes);
    return (struct quota_refusal){0};
}

struct quota_refusal disk_gate_admit(struct disk_gate *gate, const struct op *op,
                                     struct disk_check *check)
{
    struct quota_refusal refusal = {0};
    struct touched touched;
    touched_init(&touched, op);
    /* Deletes with the overdraft option are measured too, because they repay it. */
    if (touched_written_bytes(&touched) > 0 || (op->overdraft && touched.count > 0)) {
        if (check->space.shortage <= NODE_SHORTAGE_HANDOVER) {
            /* A client ends a large transaction after any ERR_NO_SPACE. */
            refusal = touched.is_chunk ? TRY_AGAIN : no_space(false);
        } else if (!touched_measure(&touched, gate->machine, &check->lookup_cost)) {
            refusal = TRY_AGAIN;
        } else {
            pthread_mutex_lock(&gate->mutex);
            refusal = admit(gate, &touched, check);
            pthread_mutex_unlock(&gate->mutex);
        }
    }
    touched_deinit(&touched);
    return refusal;
}
