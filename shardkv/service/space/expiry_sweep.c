/* See expiry_sweep.h. The search runs every minute, and whenever the store has grown by a quarter.
 * If stale entries made up a quarter of the store, a compaction follows (reclaim_policy.c). */
#include "shardkv/service/space/expiry_sweep.h"

#include "base/clock.h"
#include "base/threads/thread.h"
#include "shardkv/store/store_failure.h"

enum {
    REST_TICKS = 60, /* between two rounds over all shards, unless stale entries pile up: */
    PILE_BYTES_MIN = 4 * 1024 * 1024,
    PILE_SHARE = 4, /* of the store */
    /* In one tick. A step is fruitless if it finds few stale entries. */
    STEPS_MAX = 512,
    FRUITLESS_STEPS_MAX = 4,
    FRUITFUL_ENTRIES_MIN = KV_ENDED_ROWS_MAX / 8,
    FRUITFUL_BYTES_MIN = 16 * 1024,
    PROPOSAL_WAIT_MS = 5000,
};

struct proposal { /* freed by the callback or by the proposer, whichever finishes last */
    atomic_bool finished;
    int error;
};

static void proposal_done(void *context, int error, struct raft_position position,
                          struct bytes result)
{
    (void)position, (void)result;
    struct proposal *proposal = context;
    proposal->error = error;
    if (atomic_exchange(&proposal->finished, true)) {
        free(proposal);
    }
}

/* Waits for the result, so that clients' writes queue behind one command at most. */
static int propose(const struct expiry_sweep *sweep, const struct kv_command *command)
{
    struct buf payload = {0};
    kv_command_encode(command, &payload);
    struct blob *blob = blob_take_buf(&payload);
    struct proposal *proposal = mem_calloc(1, sizeof(*proposal));
    int error = node_propose(sweep->node, blob_view(blob), blob, proposal_done, proposal);
    blob_unref(blob);
    if (error == 0) {
        for (int ms = 0; ms < PROPOSAL_WAIT_MS && !atomic_load(&proposal->finished) &&
                         !atomic_load(sweep->stop);
             ms++) {
            thread_rest(NS_PER_MS, NS_PER_MS);
        }
        if (!atomic_exchange(&proposal->finished, true)) {
            return ERR_TIMEOUT;
        }
        error = proposal->error;
    }
    free(proposal);
    return error;
}

void expiry_sweep_advance_time(struct expiry_sweep *sweep)
{
    if (node_is_leader(sweep->node)) { /* it removes idle client sessions of shard 0, if any */
        (void)propose(sweep, &(struct kv_command){.kind = KV_COMMAND_EXPIRE});
    }
}

/* Moves on to a shard that needs a search. False: the round is over. */
static bool find_shard(struct expiry_sweep *sweep)
{
    struct kv_table *table = kv_machine_table(sweep->machine);
    ARRAY_RESIZE(&sweep->swept_versions, table->shard_count);
    for (; sweep->shard < table->shard_count; sweep->shard++) {
        const struct shard_record *record = &table->shards[sweep->shard];
        if (record->state != SHARD_SERVING || record->first_end_ms == 0) {
            continue;
        }
        sweep->shard_version = kv_machine_shard_version(sweep->machine, sweep->shard);
        if (sweep->shard_version != sweep->swept_versions.items[sweep->shard]) {
            break;
        }
    }
    kv_table_unref(table);
    return sweep->shard < sweep->swept_versions.count;
}

static int search_and_drop(struct expiry_sweep *sweep)
{
    int error = store_failure_stop(
        expiry_index_find_stale(sweep->machine, sweep->shard, &sweep->search), "expiry sweep");
    if (error != 0 || sweep->search.stale_count == 0) {
        return error;
    }
    sweep->round_bytes += sweep->search.stale.size;
    sweep->dropped_bytes += sweep->search.stale.size;
    return propose(sweep, &(struct kv_command){.kind = KV_COMMAND_DROP_STALE_ENDS,
                                               .shard = sweep->shard,
                                               .rows = buf_view(&sweep->search.stale)});
}

static void end_round(struct expiry_sweep *sweep)
{
    sweep->shard = 0;
    sweep->rested_ticks = sweep->round_bytes >= PILE_BYTES_MIN ? REST_TICKS : 0;
    sweep->round_bytes = 0;
    buf_clear(&sweep->search.next);
}

/* False: the round is over, or cannot continue. */
static bool step(struct expiry_sweep *sweep)
{
    if (atomic_load(sweep->stop) || !node_is_leader(sweep->node) ||
        (sweep->search.next.size == 0 && !find_shard(sweep)) || search_and_drop(sweep) != 0) {
        end_round(sweep);
        return false;
    }
    if (sweep->search.next.size == 0) {
        sweep->swept_versions.items[sweep->shard++] = sweep->shard_version;
    }
    return true;
}

void expiry_sweep_tick(struct expiry_sweep *sweep, uint64_t store_bytes)
{
    bool has_grown =
        store_bytes > sweep->store_bytes + sweep->store_bytes / PILE_SHARE + PILE_BYTES_MIN;
    if (has_grown || store_bytes < sweep->store_bytes) {
        sweep->store_bytes = store_bytes;
    }
    if (has_grown) {
        sweep->rested_ticks = REST_TICKS;
    }
    if (sweep->rested_ticks < REST_TICKS) {
        sweep->rested_ticks++;
        return;
    }
    uint32_t fruitless = 0;
    for (uint32_t i = 0; i < STEPS_MAX && fruitless < FRUITLESS_STEPS_MAX && step(sweep); i++) {
        fruitless += sweep->search.stale_count < FRUITFUL_ENTRIES_MIN &&
                     sweep->search.stale.size < FRUITFUL_BYTES_MIN;
    }
}

void expiry_sweep_all(struct expiry_sweep *sweep)
{
    end_round(sweep);
    while (step(sweep)) {
    }
}

void expiry_sweep_deinit(struct expiry_sweep *sweep)
{
    buf_deinit(&sweep->search.next);
    buf_deinit(&sweep->search.stale);
    ARRAY_DEINIT(&sweep->swept_versions);
}
