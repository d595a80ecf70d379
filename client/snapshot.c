/* Several keys as of one moment, wherever they lie.
 *
 * First as any program would do it: read them, and ask by a transaction of conditions alone whether they have the same
 * versions still. While others change them all the time that would hardly ever be so; then they are kept from it:
 *
 *   FORGET at the home           tells its epoch
 *   PREPARE at each other shard  locks its keys, which may be read meanwhile, but not changed
 *   get all of them
 *   DECIDE at the home           with the versions of its own keys; when one was changed just then, these once more
 *   CANCEL, FORGET               there is nothing to be changed
 *
 * DECIDE is done only if no lock was taken away before (docs/ARCHITECTURE.md, "Transactions"), so that was a moment at
 * which all of it held. Shards are locked one after the other, the highest first, as txn_across.c does when it has to
 * wait: so these do not wait for each other in a ring.
 *
 * Thread: any of the user's; never a thread of the library. */
#include "client/client_internal.h"

#include "base/assert.h"
#include "base/rng.h"
#include "proto/shard_hash.h"
#include "proto/transaction.h"

#include <stdlib.h>

enum {
    SHARD_MS = 30,     /* more of the owner's time for each shard */
    RELEASE_MS = 1000, /* what is not released by then, the shards' leaders release */
};

struct placed { /* a key, by its shard */
    uint32_t shard;
    uint32_t index;
};

struct part { /* one shard's */
    const struct placed *keys;
    uint32_t count;
    bool prepared; /* or perhaps */
};

struct snapshot {
    struct skv_client *client;
    const struct skv_key *keys;
    uint32_t count;
    struct skv_result *results;
    uint64_t deadline_ns;
    struct placed *placed; /* by falling shard */
    struct part *parts;    /* the last is the home */
    uint32_t part_count;
    struct txn_id id; /* of this attempt, and: */
    uint64_t epoch;
};

static uint32_t left_ms(const struct snapshot *snapshot)
{
    uint64_t now_ns = clock_now_ns(snapshot->client->clock);
    return now_ns < snapshot->deadline_ns ? (uint32_t)((snapshot->deadline_ns - now_ns) / NS_PER_MS)
                                          : 0;
}

static struct bytes key_at(const struct snapshot *snapshot, const struct placed *placed)
{
    const struct skv_key *key = &snapshot->keys[placed->index];
    return bytes_of(key->key, key->size);
}

static int compare_placed(const void *a, const void *b)
{
    uint32_t left = ((const struct placed *)a)->shard;
    uint32_t right = ((const struct placed *)b)->shard;
    return left > right ? -1 : left < right;
}

/* False: too many shards. */
static bool place_keys(struct snapshot *snapshot)
{
    pthread_mutex_lock(&snapshot->client->mutex);
    uint32_t shard_count = router_shard_count(snapshot->client->router);
    pthread_mutex_unlock(&snapshot->client->mutex);
    for (uint32_t i = 0; i < snapshot->count; i++) {
        struct placed *placed = &snapshot->placed[i];
        placed->index = i;
        placed->shard = shard_count == 0 ? 0 : shard_of_key(key_at(snapshot, placed), shard_count);
    }
    qsort(snapshot->placed, snapshot->count, sizeof(*snapshot->placed), compare_placed);
    for (uint32_t i = 0; i < snapshot->count; i++) {
        const struct placed *placed = &snapshot->placed[i];
        if (i == 0 || placed->shard != placed[-1].shard) {
            if (snapshot->part_count == TXN_SHARDS_MAX) {
                return false;
            }
            snapshot->parts[snapshot->part_count++] = (struct part){.keys = placed};
        }
        snapshot->parts[snapshot->part_count - 1].count++;
    }
    return true;
}

static struct part *home_of(const struct snapshot *snapshot)
{
    return &snapshot->parts[snapshot->part_count - 1];
}

/* ---- reading --------------------------------------------------------------------------------- */

static int get_part(struct snapshot *snapshot, const struct part *part)
{
    struct skv_key *keys = mem_calloc(part->count, sizeof(*keys));
    struct skv_result *results = mem_calloc(part->count, sizeof(*results));
    for (uint32_t i = 0; i < part->count; i++) {
        keys[i] = snapshot->keys[part->keys[i].index];
    }
    int code = skv_get_many(snapshot->client, keys, part->count, left_ms(snapshot), results);
    for (uint32_t i = 0; i < part->count; i++) {
        struct skv_result *result = &snapshot->results[part->keys[i].index];
        skv_result_free(result);
        *result = results[i];
    }
    free(results);
    free(keys);
    return code;
}

static int get_all(struct snapshot *snapshot)
{
    return get_part(snapshot, &(struct part){.keys = snapshot->placed, .count = snapshot->count});
}

/* That the part's keys are as they were read; `there`: only whether there are such keys. */
static void put_conditions(const struct snapshot *snapshot, const struct part *part, bool there,
                           struct buf *out)
{
    struct txn_step *steps = mem_calloc(part->count, sizeof(*steps));
    for (uint32_t i = 0; i < part->count; i++) {
        uint64_t version = snapshot->results[part->keys[i].index].version;
        steps[i] =
            (struct txn_step){.kind = there && version != 0 ? TXN_IF_PRESENT : TXN_IF_VERSION,
                              .key = key_at(snapshot, &part->keys[i]),
                              .version = version};
    }
    txn_put(out, steps, part->count);
    free(steps);
}

/* Whether all were so at one moment: SKV_VERSION_MISMATCH when not. */
static int check_all(struct snapshot *snapshot)
{
    const struct part all = {.keys = snapshot->placed, .count = snapshot->count};
    struct buf packed = {0};
    struct skv_result result;
    put_conditions(snapshot, &all, false, &packed);
    struct bytes key = key_at(snapshot, &snapshot->placed[0]);
    (void)client__run(snapshot->client,
                      &(struct skv_command){.op = SKV_TXN,
                                            .key = key.data,
                                            .key_size = key.size,
                                            .value = packed.data,
                                            .value_size = packed.size,
                                            .timeout_ms = left_ms(snapshot)},
                      &result);
    buf_deinit(&packed);
    return result.code;
}

/* ---- locking --------------------------------------------------------------------------------- */

static struct skv_result run_part(const struct snapshot *snapshot, const struct part *part,
                                  struct txn_part *asked, uint32_t timeout_ms)
{
    struct buf packed = {0};
    struct skv_result result;
    struct bytes key = key_at(snapshot, &part->keys[0]);
    asked->id = snapshot->id;
    txn_part_put(&packed, asked);
    (void)client__run(snapshot->client,
                      &(struct skv_command){.op = (enum skv_op)OP_TXN_PART,
                                            .key = key.data,
                                            .key_size = key.size,
                                            .value = packed.data,
                                            .value_size = packed.size,
                                            .timeout_ms = timeout_ms},
                      &result);
    buf_deinit(&packed);
    return result;
}

/* With a new id, so that nothing that is still on its way for a former attempt can meet this one. */
static int lock_others(struct snapshot *snapshot)
{
    snapshot->id = (struct txn_id){{rng_seed_from_system(), rng_seed_from_system()}};
    struct skv_result result = run_part(snapshot, home_of(snapshot),
                                        &(struct txn_part){.verb = TXN_FORGET}, left_ms(snapshot));
    snapshot->epoch = result.version;
    uint32_t owner_ms = TXN_OWNER_MS + snapshot->part_count * SHARD_MS;
    for (struct part *part = snapshot->parts; part < home_of(snapshot) && result.code == SKV_OK;
         part++) {
        struct buf steps = {0};
        put_conditions(snapshot, part, true, &steps);
        struct txn_part asked = {.verb = TXN_PREPARE,
                                 .owner_ms =
                                     owner_ms < TXN_OWNER_MS_MAX ? owner_ms : TXN_OWNER_MS_MAX,
                                 .home = key_at(snapshot, &home_of(snapshot)->keys[0]),
                                 .steps = buf_view(&steps)};
        result = run_part(snapshot, part, &asked, left_ms(snapshot));
        part->prepared = result.outcome != SKV_NOT_DONE;
        buf_deinit(&steps);
    }
    return result.code;
}

/* SKV_NOT_FOUND: the home has another epoch, so locks may be gone. */
static int decide(const struct snapshot *snapshot)
{
    struct buf steps = {0};
    struct buf keys = {0};
    put_conditions(snapshot, home_of(snapshot), false, &steps);
    for (uint32_t i = snapshot->part_count; i > 0; i--) {
        txn_part_add_key(&keys, key_at(snapshot, &snapshot->parts[i - 1].keys[0]));
    }
    struct txn_part asked = {.verb = TXN_DECIDE,
                             .epoch = snapshot->epoch,
                             .keys = buf_view(&keys),
                             .key_count = snapshot->part_count,
                             .steps = buf_view(&steps)};
    int code = run_part(snapshot, home_of(snapshot), &asked, left_ms(snapshot)).code;
    buf_deinit(&steps);
    buf_deinit(&keys);
    return code;
}

/* Nothing was to be changed, so that CANCEL is right whether it was decided or not. All at a time. */
static void release(struct snapshot *snapshot)
{
    struct skv_command *commands = mem_calloc(snapshot->part_count, sizeof(*commands));
    struct skv_result *results = mem_calloc(snapshot->part_count, sizeof(*results));
    struct buf packed[2] = {{0}, {0}};
    uint32_t count = 0;
    txn_part_put(&packed[0], &(struct txn_part){.verb = TXN_CANCEL, .id = snapshot->id});
    txn_part_put(&packed[1], &(struct txn_part){.verb = TXN_FORGET, .id = snapshot->id});
    for (struct part *part = snapshot->parts; part <= home_of(snapshot); part++) {
        const struct buf *value = &packed[part == home_of(snapshot)];
        struct bytes key = key_at(snapshot, &part->keys[0]);
        if (part->prepared || part == home_of(snapshot)) {
            commands[count++] = (struct skv_command){.op = (enum skv_op)OP_TXN_PART,
                                                     .key = key.data,
                                                     .key_size = key.size,
                                                     .value = value->data,
                                                     .value_size = value->size,
                                                     .timeout_ms = RELEASE_MS};
        }
        part->prepared = false;
    }
    (void)skv_run_many(snapshot->client, commands, count, results);
    buf_deinit(&packed[0]);
    buf_deinit(&packed[1]);
    free(results);
    free(commands);
}

/* The rows that were read last tell which keys there are. */
static int read_locked(struct snapshot *snapshot)
{
    int code = lock_others(snapshot);
    if (code != SKV_OK) { /* a refused PREPARE leaves keys unlocked: read all of them again */
        release(snapshot);
        return code;
    }
    code = get_all(snapshot);
    code = code == SKV_OK ? decide(snapshot) : code;
    while (code == SKV_VERSION_MISMATCH && left_ms(snapshot) > 0) {
        code = get_part(snapshot, home_of(snapshot));
        code = code == SKV_OK ? decide(snapshot) : code;
    }
    release(snapshot);
    return code;
}

static int read_together(struct snapshot *snapshot)
{
    bool locks = false;
    bool changed;
    int code;
    do {
        code = get_all(snapshot);
        if (code == SKV_OK) {
            code = locks ? read_locked(snapshot) : check_all(snapshot);
        }
        changed = code == SKV_VERSION_MISMATCH || code == SKV_NOT_FOUND;
        locks = snapshot->part_count > 1;
    } while (changed && left_ms(snapshot) > 0);
    return changed ? SKV_TIMEOUT : code;
}

int skv_snapshot(struct skv_client *client, const struct skv_key *keys, size_t count,
                 uint32_t timeout_ms, struct skv_result *results)
{
    for (size_t i = 0; i < count; i++) {
        results[i] = (struct skv_result){0};
    }
    int code = count > TXN_STEPS_MAX ? SKV_TOO_LARGE : SKV_OK;
    for (size_t i = 0; i < count && code == SKV_OK; i++) {
        code = keys[i].key == NULL || keys[i].size == 0 ? SKV_INVALID
               : keys[i].size > SKV_KEY_BYTES_MAX       ? SKV_TOO_LARGE
                                                        : SKV_OK;
    }
    if (count > 0 && code == SKV_OK) {
        struct snapshot snapshot = {
            .client = client,
            .keys = keys,
            .count = (uint32_t)count,
            .results = results,
            .deadline_ns = clock_now_ns(client->clock) + timeout_ms * NS_PER_MS,
            .placed = mem_calloc(count, sizeof(*snapshot.placed)),
            .parts = mem_calloc(TXN_SHARDS_MAX, sizeof(*snapshot.parts)),
        };
        code = place_keys(&snapshot) ? read_together(&snapshot) : SKV_TOO_LARGE;
        free(snapshot.parts);
        free(snapshot.placed);
    }
    for (size_t i = 0; i < count && code != SKV_OK; i++) {
        skv_result_free(&results[i]);
        results[i] = (struct skv_result){.outcome = SKV_NOT_DONE, .code = code};
    }
    return code;
}
