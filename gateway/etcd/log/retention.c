/* Compacts a keyspace automatically, as its head's retention says. Every gateway does so by itself.
 *
 * A gateway knows its free memory, so it compacts before that runs out. It learns of a full quota only
 * from a refused write, which then waits for the compaction. A full disk causes no compaction, because
 * any client can fill it, and deletions free disk space only much later. */
#include "gateway/etcd/log/batch.h"

#include "base/metrics.h"

enum {
    QUOTA_COUNT_MS = 2500, /* until a nearly full quota has counted the deletions */
    /* The history may exceed its limit by one such part, so that compactions are rare. */
    PARTS = ETCD_RETENTION_SAMPLES - 2,
};

METRIC(etcd_auto_compactions_count, COUNTER, "compactions that this gateway started by itself")

static bool is_automatic(const struct etcd_head *head)
{
    return head->retention.kind != ETCD_RETENTION_MANUAL && head->importing_from == 0;
}

static enum etcd_error evaluate(void *context, struct etcd_batch *batch)
{
    const struct etcd_keyspace *keyspace = context;
    int64_t revision = keyspace->retention.target;
    if (is_automatic(&batch->head) && revision > batch->head.compacted &&
        revision <= batch->head.revision + 1) {
        etcd_batch_raise(batch, revision);
        etcd_batch_compact(batch, revision);
    }
    return ETCD_OK;
}

static void done(void *context, enum etcd_error error)
{
    struct etcd_keyspace *keyspace = context;
    keyspace->retention.target = 0;
    keyspace->is_resting |= error != ETCD_OK;
}

static void compact(struct etcd_keyspace *keyspace, int64_t revision)
{
    if (revision > keyspace->head.compacted && keyspace->retention.target == 0) {
        keyspace->retention.target = revision;
        metric_add(&etcd_auto_compactions_count, 1);
        etcd_write_start(keyspace, &(struct etcd_write){evaluate, done, keyspace, 0});
    }
}

/* ---- for lack of space ---- */

/* The revision that halves the history. 0: there is none that the gateway may compact. Only a compaction
 * above a delete frees it, so the result may be a new, empty revision. */
static int64_t middle_of(const struct etcd_keyspace *keyspace)
{
    const struct etcd_head *head = &keyspace->head;
    int64_t middle = is_automatic(head) ? etcd_index_history_middle(keyspace->index) : 0;
    return middle == 0 || middle > head->compacted ? middle : head->compacted + 1;
}

static bool is_freeing(const struct etcd_keyspace *keyspace)
{
    return keyspace->retention.target != 0 || etcd_sweep_has_history(keyspace);
}

bool etcd_retention_can_free(const struct etcd_keyspace *keyspace)
{
    return is_freeing(keyspace) || middle_of(keyspace) != 0;
}

void etcd_retention_check_memory(struct etcd_keyspace *keyspace)
{
    if (keyspace->follow_error == ETCD_OK && !keyspace->is_resting &&
        etcd_index_history_bytes(keyspace->index) > etcd_log__free_bytes(keyspace) &&
        keyspace->head.compacted < keyspace->head.revision && !is_freeing(keyspace)) {
        compact(keyspace, middle_of(keyspace));
    }
}

bool etcd_retention_make_room(struct etcd_keyspace *keyspace, bool is_quota)
{
    struct etcd_retention_state *state = &keyspace->retention;
    if (is_freeing(keyspace) ||
        (is_quota && loop_monotonic_ms() < state->freed_ms + QUOTA_COUNT_MS)) {
        return true;
    }
    int64_t middle = middle_of(keyspace);
    if (middle == 0) {
        return false;
    }
    /* If one half was not enough, further halves would take longer than a client waits. */
    int64_t newest = keyspace->head.revision;
    compact(keyspace, state->halved_revision == newest && newest > middle ? newest : middle);
    state->halved_revision = newest;
    return true;
}

/* ---- by age or number ---- */

/* The newest revision that is known to be so old, or 0. Records have no times, so it takes samples. */
static int64_t revision_before(struct etcd_keyspace *keyspace, uint64_t age_ms)
{
    struct etcd_retention_state *state = &keyspace->retention;
    struct etcd_revision_sample *samples = state->samples;
    uint64_t now_ms = loop_monotonic_ms();
    if (state->epoch != keyspace->head.epoch) {
        state->epoch = keyspace->head.epoch;
        memset(samples, 0, sizeof(state->samples));
    }
    if (samples->revision == 0 || now_ms - samples->time_ms >= age_ms / PARTS) {
        memmove(samples + 1, samples, sizeof(state->samples) - sizeof(*samples));
        *samples = (struct etcd_revision_sample){now_ms, keyspace->head.revision};
    }
    for (size_t i = 0; i < ETCD_RETENTION_SAMPLES; i++) {
        if (now_ms - samples[i].time_ms >= age_ms) {
            return samples[i].revision;
        }
    }
    return 0;
}

void etcd_retention_tick(struct etcd_keyspace *keyspace)
{
    const struct etcd_head *head = &keyspace->head;
    uint64_t amount = head->retention.amount;
    if (keyspace->follow_error != ETCD_OK || !is_automatic(head)) {
        return;
    }
    if (head->retention.kind == ETCD_RETENTION_TIME) {
        compact(keyspace, revision_before(keyspace, amount));
    } else if (head->retention.kind == ETCD_RETENTION_REVISIONS &&
               (uint64_t)(head->revision - head->compacted) > amount + amount / PARTS) {
        compact(keyspace, head->revision - (int64_t)amount);
    }
}
