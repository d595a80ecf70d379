/* Drives the two-phase commit of a large transaction (docs/internals/transactions.md).
 *
 *   BEGIN --> PREPARE each chunk --> DECIDE --> FINISH each chunk --> FORGET --> done
 *     ^            | refused           | refused
 *     |            v                   v
 *     '-------- CANCEL in each shard, FORGET --> not done
 *     after a lost lease or SHARD_RANGE, or without lock memory
 *
 * Commands go out in rounds: the next chunk of as many shards as fit into a window. While it waits,
 * the driver renews its lease. If a key is locked, the driver retries for a time that is in
 * proportion to the work it could lose. Then it releases all lower shards and waits, as
 * txn_across.c does. So it waits indefinitely only while its locks precede the awaited ones.
 *
 * Each transaction has a thread of its own. Only `mutex` and the results of calls are shared.
 *
 * The coordinator is the lowest shard, and the call waits for FINISH. The window is 2 MiB or
 * 4,096 steps. A step above the chunk size is a chunk by itself. If the steps on one key exceed
 * a chunk, they get chunks of their own. Each of these starts from the state that the previous
 * one left, and is evaluated as of the same time. Snapshots see one prepared transaction per
 * shard, and all changes carry one transaction ID.
 *
 * DECIDE names each hash shard by a made-up address key of four bytes, which no ordered prefix
 * can include. It names each range shard by one of the transaction's keys.
 *
 * Locks are ordered by descending shard, and then by ascending key. If a chunk meets a lock, the
 * client retries for half of the time that it has spent, and at most a second. A client that has
 * lost its lease starts again with twice the length, up to 80 seconds. Without lock memory, it
 * starts again after a random pause.
 *
 * Chunks are evaluated in key order. To report the first failed step of a single-shard
 * transaction, the client prepares and cancels the steps before the failed one, until they all
 * pass. */
#include "client/client_internal.h"

#include "base/backoff.h"
#include "base/rng.h"
#include "base/threads/condition.h"
#include "base/threads/thread.h"
#include "client/batching.h"
#include "client/transaction/overdraft.h"
#include "client/transaction/txn_keys.h"
#include "client/transaction/txn_plan.h"

#include <stdlib.h>

enum {
    RUNNING_MAX = 1024, /* in one client */
    WINDOW_CALLS = 512,
    WINDOW_STEPS = 4096,
    WINDOW_BYTES = 2 * 1024 * 1024,
    RENEWALS_PER_LEASE = 5,
    /* The servers complete the shards that do not answer FINISH or CANCEL in this time. */
    END_TIMEOUT_MS = 5000,
    PATIENCE_MS_MAX = 1000,
    BACKOFF_MS_MAX = 64,
    LOCK_MEMORY_BACKOFF_MS = 500,
    FINISH_RETRY_MS = 16, /* no backoff, so that concurrent transactions take turns */
};

struct progress {      /* of one shard, in one attempt */
    uint32_t prepared; /* chunks */
    uint32_t finished;
    bool may_lock; /* a PREPARE may have executed, and no CANCEL since */
};

struct call {
    struct large_txn *txn;
    uint32_t place; /* in plan.shards */
    struct skv_result result;
};

struct large_txn {
    struct skv_client *client;
    skv_done_fn done;
    void *context;
    uint64_t deadline_ns;
    const struct shard_map *map; /* of the plan */
    struct buf home;             /* the key that addresses the coordinator */
    struct request_id request;
    uint32_t manner;                /* CLIENT_OVERDRAFT and CLIENT_SHORT_WAIT */
    struct request_tag request_tag; /* names the result at the home */
    struct request_tag version_tag; /* names the version in the shard of the last write */
    struct buf packed;
    struct txn_step *steps;
    uint32_t step_count;
    bool borrows_steps;
    struct txn_plan plan;
    const struct txn_step *last_write; /* of all steps */
    uint64_t home_version; /* of an earlier attempt; it counts if that step's shard has no record */
    struct skv_result result;
    bool told;

    struct txn_id id; /* of this attempt, and: */
    uint64_t begun_ns;
    uint32_t lease_ms;
    uint64_t renew_ns; /* UINT64_MAX: there is no lease to renew */
    struct progress *progress;

    /* The round that is being built or was run last. */
    uint32_t call_count;
    struct call calls[WINDOW_CALLS];
    struct skv_command commands[WINDOW_CALLS];
    struct buf values[WINDOW_CALLS];
    const struct request_tag *tags[WINDOW_CALLS];

    pthread_mutex_t mutex;
    pthread_cond_t changed;
    uint32_t answered;
    bool renewing;
};

enum step_end {
    GO_ON,
    START_AGAIN,
    STOP,        /* with txn->result */
    STEP_FAILED, /* the same, and its version is the step's index */
};

static uint64_t now_ns(const struct large_txn *txn)
{
    return clock_now_ns(txn->client->clock);
}

static uint32_t left_ms(const struct large_txn *txn)
{
    uint64_t now = now_ns(txn);
    return now < txn->deadline_ns ? (uint32_t)((txn->deadline_ns - now) / NS_PER_MS) : 0;
}

/* After the callback, the driver uses only these keys of the steps. */
static void copy_shard_keys(struct large_txn *txn)
{
    for (size_t i = 0; i < txn->plan.shards.count; i++) {
        buf_append_bytes(&txn->packed, txn->plan.shards.items[i].key);
    }
    for (size_t i = 0, at = 0; i < txn->plan.shards.count; i++) {
        txn->plan.shards.items[i].key.data = txn->packed.data + at;
        at += txn->plan.shards.items[i].key.size;
    }
}

static void tell(struct large_txn *txn)
{
    if (!txn->told) {
        txn->told = true;
        if (txn->borrows_steps) {
            copy_shard_keys(txn);
        }
        if (client__callbacks_begin()) {
            txn->done(txn->context, &txn->result);
        }
        client__callbacks_end();
    }
}

/* ---- rounds ---- */

static struct skv_command command_of(struct bytes key, const struct buf *value, uint32_t timeout_ms)
{
    return (struct skv_command){.op = (enum skv_op)OP_TXN_PART,
                                .key = key.data,
                                .key_size = key.size,
                                .value = value->data,
                                .value_size = value->size,
                                .timeout_ms = timeout_ms};
}

/* A lost lease shows in the answer to PREPARE or DECIDE. */
static void renewed(void *context, const struct skv_result *result)
{
    struct large_txn *txn = context;
    (void)result;
    pthread_mutex_lock(&txn->mutex);
    txn->renewing = false;
    pthread_cond_signal(&txn->changed);
    pthread_mutex_unlock(&txn->mutex);
}

static void renew_if_due(struct large_txn *txn)
{
    if (now_ns(txn) < txn->renew_ns) {
        return;
    }
    txn->renew_ns = now_ns(txn) + txn->lease_ms / RENEWALS_PER_LEASE * NS_PER_MS;
    pthread_mutex_lock(&txn->mutex);
    bool in_flight = txn->renewing;
    txn->renewing = true;
    pthread_mutex_unlock(&txn->mutex);
    if (in_flight) {
        return;
    }
    struct buf value = {0};
    txn_part_put(&value, &(struct txn_part){.verb = TXN_RENEW, .large = true, .id = txn->id});
    struct skv_command command = command_of(buf_view(&txn->home), &value, END_TIMEOUT_MS);
    if (client_start(txn->client, &command, CLIENT_WAITS, renewed, txn) != 0) {
        renewed(txn, NULL);
    }
    buf_deinit(&value);
}

/* Returns when `answers` calls of the round have ended and `until_ns` has come. */
static void await(struct large_txn *txn, uint32_t answers, uint64_t until_ns)
{
    for (bool ready = false; !ready;) {
        renew_if_due(txn);
        uint64_t now = now_ns(txn);
        bool committed = txn->result.outcome == SKV_DONE;
        if (committed && now >= txn->deadline_ns) {
            tell(txn);
        }
        uint64_t wake_ns = txn->renew_ns < now + NS_PER_S ? txn->renew_ns : now + NS_PER_S;
        wake_ns = now < until_ns && until_ns < wake_ns ? until_ns : wake_ns;
        wake_ns = now < txn->deadline_ns && txn->deadline_ns < wake_ns ? txn->deadline_ns : wake_ns;
        pthread_mutex_lock(&txn->mutex);
        ready = txn->answered >= answers && now >= until_ns;
        if (!ready) {
            (void)condition_wait_until(&txn->changed, &txn->mutex, wake_ns);
        }
        pthread_mutex_unlock(&txn->mutex);
    }
}

static void pause_ms(struct large_txn *txn, uint64_t wanted_ms)
{
    uint64_t until_ns = now_ns(txn) + wanted_ms * NS_PER_MS;
    await(txn, 0, until_ns < txn->deadline_ns ? until_ns : txn->deadline_ns);
}

static void answered(void *context, const struct skv_result *result)
{
    struct call *call = context;
    struct large_txn *txn = call->txn;
    pthread_mutex_lock(&txn->mutex);
    call->result = (struct skv_result){
        .outcome = result->outcome, .code = result->code, .version = result->version};
    if (++txn->answered == txn->call_count) {
        pthread_cond_signal(&txn->changed);
    }
    pthread_mutex_unlock(&txn->mutex);
}

static void add_call(struct large_txn *txn, uint32_t place, struct txn_part part,
                     const struct request_tag *tag, uint32_t timeout_ms)
{
    uint32_t at = txn->call_count++;
    part.id = txn->id;
    txn_part_put(&txn->values[at], &part);
    txn->calls[at] = (struct call){.txn = txn, .place = place};
    txn->commands[at] = command_of(txn->plan.shards.items[place].key, &txn->values[at], timeout_ms);
    txn->tags[at] = request_id_is_set(txn->request) ? tag : NULL;
}

/* Runs the added calls, and returns their number. Their results last until the next add_call. */
static uint32_t run_round(struct large_txn *txn, uint32_t manner)
{
    uint32_t count = txn->call_count;
    void *contexts[WINDOW_CALLS];
    for (uint32_t i = 0; i < count; i++) {
        contexts[i] = &txn->calls[i];
    }
    txn->answered = 0;
    for (uint32_t at = 0; at < count;) {
        atomic_uint started = 0;
        int error = client_start_together(txn->client, &txn->commands[at], &txn->tags[at],
                                          count - at, manner | txn->manner | CLIENT_WAITS, answered,
                                          &contexts[at], &started);
        at += started;
        for (; error != 0 && at < count; at++) {
            answered(&txn->calls[at],
                     &(struct skv_result){.outcome = SKV_NOT_DONE, .code = client_code(error)});
        }
    }
    for (uint32_t i = 0; i < count; i++) {
        buf_deinit(&txn->values[i]);
    }
    await(txn, count, 0);
    txn->call_count = 0;
    return count;
}

static struct skv_result call_home(struct large_txn *txn, struct txn_part part,
                                   const struct request_tag *tag, uint32_t timeout_ms)
{
    add_call(txn, 0, part, tag, timeout_ms);
    txn->commands[0].key = txn->home.data;
    txn->commands[0].key_size = txn->home.size;
    (void)run_round(txn, 0);
    return txn->calls[0].result;
}

/* Whether the round has room for the chunk, which `window` then includes. */
static bool window_takes(const struct large_txn *txn, struct txn_plan_chunk *window, uint32_t chunk)
{
    window->count += txn->plan.chunks.items[chunk].count;
    window->bytes += txn->plan.chunks.items[chunk].bytes;
    return txn->call_count == 0 || (txn->call_count < WINDOW_CALLS &&
                                    window->count <= WINDOW_STEPS && window->bytes <= WINDOW_BYTES);
}

/* ---- giving up ---- */

/* Unlocks the shards from `first` on. False: one of them may still be locked. */
static bool cancel_from(struct large_txn *txn, uint32_t first)
{
    bool all_done = true;
    for (uint32_t place = first; place < txn->plan.shards.count;) {
        for (; place < txn->plan.shards.count && txn->call_count < WINDOW_CALLS; place++) {
            if (txn->progress[place].may_lock) {
                add_call(txn, place, (struct txn_part){.verb = TXN_CANCEL}, NULL, END_TIMEOUT_MS);
            }
        }
        for (uint32_t i = run_round(txn, 0); i-- > 0;) {
            bool done = txn->calls[i].result.outcome == SKV_DONE;
            txn->progress[txn->calls[i].place] = (struct progress){.may_lock = !done};
            all_done = all_done && done;
        }
    }
    return all_done;
}

static void forget(struct large_txn *txn)
{
    txn->renew_ns = UINT64_MAX;
    (void)call_home(txn, (struct txn_part){.verb = TXN_FORGET}, NULL, END_TIMEOUT_MS);
}

static enum step_end refuse(struct large_txn *txn, int code, uint64_t version)
{
    txn->result = (struct skv_result){.outcome = SKV_NOT_DONE, .code = code, .version = version};
    return STOP;
}

/* Takes the result from the request's record at the home, which gets `failure` if it has none. */
static void resolve(struct large_txn *txn, int failure, uint64_t failed_step)
{
    const struct txn_part part = {
        .verb = TXN_RESOLVE, .failure = failure, .failed_step = failed_step};
    struct skv_result answer = call_home(txn, part, &txn->request_tag, left_ms(txn));
    txn->result = client__txn_resolved(&answer);
    if (answer.outcome == SKV_DONE) { /* under another map, that attempt may have been small */
        txn->home_version = answer.version;
        txn->result.version = 0;
    }
}

static enum step_end lease_lost(struct large_txn *txn)
{
    txn->lease_ms = txn->lease_ms <= TXN_LEASE_MS_MAX / 2 ? txn->lease_ms * 2 : TXN_LEASE_MS_MAX;
    return START_AGAIN;
}

/* ---- preparing ---- */

static uint32_t next_chunk(const struct large_txn *txn, uint32_t place)
{
    return txn->plan.shards.items[place].first_chunk + txn->progress[place].prepared;
}

static void add_prepare(struct large_txn *txn, uint32_t place)
{
    struct buf steps = {0};
    txn_plan_put_steps(&txn->plan, next_chunk(txn, place), &steps);
    bool reports = next_chunk(txn, place) == txn->plan.last_write_chunk;
    const struct txn_part part = {.verb = TXN_PREPARE,
                                  .large = true,
                                  .owner_ms = TXN_OWNER_MS,
                                  .home = buf_view(&txn->home),
                                  .chunk = txn->progress[place].prepared,
                                  .reports_version = reports,
                                  .steps = buf_view(&steps)};
    add_call(txn, place, part, reports ? &txn->version_tag : NULL, left_ms(txn));
    buf_deinit(&steps);
}

/* For a PREPARE that failed, and not merely with BUSY. */
static enum step_end prepare_failed(struct large_txn *txn, struct call call)
{
    const struct skv_result *answer = &call.result;
    if (answer->code == CLIENT_SHARD_RANGE) {
        (void)cancel_from(txn, 0); /* the group's next map may be waiting for these chunks */
        shard_map_unref(client__await_map(txn->client, txn->plan.shards.items[call.place].shard,
                                          txn->map->version));
        return START_AGAIN;
    }
    if (answer->code == SKV_NOT_FOUND && answer->version == RESULT_NO_LOCK_MEMORY) {
        (void)cancel_from(txn, 0);
        pause_ms(txn, 1 + rng_seed_from_system() % LOCK_MEMORY_BACKOFF_MS);
        return START_AGAIN;
    }
    if (answer->code == SKV_NOT_FOUND) {
        return lease_lost(txn);
    }
    if (answer->outcome == SKV_UNKNOWN && answer->code == SKV_BUSY) {
        return START_AGAIN; /* a delayed copy of it must not meet this attempt */
    }
    const struct txn_plan_chunk *chunk = &txn->plan.chunks.items[next_chunk(txn, call.place)];
    if (!txn_is_step_failure(-answer->code) || answer->version >= chunk->count) {
        return refuse(txn, answer->code, answer->code == SKV_DENIED ? answer->version : 0);
    }
    (void)refuse(txn, answer->code, txn->plan.order[chunk->first + answer->version]);
    return STEP_FAILED;
}

/* Runs the added PREPAREs. *busy: the first shard that answered BUSY, or UINT32_MAX. */
static enum step_end run_prepares(struct large_txn *txn, uint32_t manner, uint32_t *busy)
{
    const struct call *failed = NULL;
    *busy = UINT32_MAX;
    for (uint32_t i = run_round(txn, manner); i-- > 0;) {
        const struct call *call = &txn->calls[i];
        struct progress *progress = &txn->progress[call->place];
        /* A leader may answer SHARD_RANGE without consulting the session. */
        progress->may_lock |=
            call->result.outcome != SKV_NOT_DONE || call->result.code == CLIENT_SHARD_RANGE;
        if (call->result.outcome == SKV_DONE) {
            progress->prepared++;
        } else if (call->result.outcome == SKV_NOT_DONE && call->result.code == SKV_BUSY) {
            *busy = call->place;
        } else {
            failed = call;
        }
    }
    if (failed != NULL) {
        return prepare_failed(txn, *failed);
    }
    return *busy != UINT32_MAX && left_ms(txn) == 0 ? refuse(txn, SKV_BUSY, 0) : GO_ON;
}

/* Prepares the next chunk of a shard that has answered BUSY. */
static enum step_end wait_for(struct large_txn *txn, uint32_t place)
{
    uint64_t patience_ms = (now_ns(txn) - txn->begun_ns) / NS_PER_MS / 2;
    patience_ms = patience_ms < PATIENCE_MS_MAX ? patience_ms : PATIENCE_MS_MAX;
    uint64_t until_ns = now_ns(txn) + patience_ms * NS_PER_MS;
    uint32_t busy = place;
    for (uint64_t backoff_ms = 2; now_ns(txn) + backoff_ms * NS_PER_MS < until_ns;) {
        pause_ms(txn, backoff_ms);
        backoff_ms = backoff_delay(backoff_ms, BACKOFF_MS_MAX, 1);
        add_prepare(txn, place);
        enum step_end end = run_prepares(txn, CLIENT_GIVES_WAY, &busy);
        if (end != GO_ON || busy != place) {
            return end;
        }
    }
    if (!cancel_from(txn, place + 1)) {
        return START_AGAIN;
    }
    add_prepare(txn, place);
    enum step_end end = run_prepares(txn, 0, &busy);
    bool stops_waiting = end == GO_ON && busy == place && (txn->manner & CLIENT_SHORT_WAIT) != 0;
    return stops_waiting ? refuse(txn, SKV_BUSY, 0) : end;
}

static enum step_end prepare_all(struct large_txn *txn)
{
    enum step_end end = GO_ON;
    while (end == GO_ON) {
        struct txn_plan_chunk window = {0};
        for (uint32_t place = 0; place < txn->plan.shards.count; place++) {
            if (txn->progress[place].prepared == txn->plan.shards.items[place].chunk_count) {
                continue;
            }
            if (!window_takes(txn, &window, next_chunk(txn, place))) {
                break;
            }
            add_prepare(txn, place);
        }
        if (txn->call_count == 0) {
            break;
        }
        uint32_t busy = 0;
        end = run_prepares(txn, CLIENT_GIVES_WAY, &busy);
        end = end == GO_ON && busy != UINT32_MAX ? wait_for(txn, busy) : end;
    }
    return end;
}

/* ---- committing ---- */

static void update_plan(struct large_txn *txn)
{
    const struct shard_map *former = txn->map;
    txn->map = client_shard_map(txn->client);
    if (txn->map != former) {
        struct txn_plan *plan = &txn->plan;
        txn_plan_deinit(plan);
        txn_plan_init(plan, txn->steps, txn->step_count, txn->map);
        txn->last_write = plan->last_write;
        txn->progress = mem_realloc(txn->progress, plan->shards.count * sizeof(*txn->progress));
        buf_clear(&txn->home);
        buf_append_bytes(&txn->home, request_id_is_set(txn->request)
                                         ? txn_request_key(txn->map, txn->steps, txn->step_count)
                                         : plan->shards.items[plan->shards.count - 1].key);
    }
    shard_map_unref(former);
}

/* Commands follow their keys into a new prefix, but address keys would still name the hash shards. */
static bool has_newly_ordered_key(const struct large_txn *txn)
{
    const struct shard_map *map = client_shard_map(txn->client);
    bool found = false;
    for (size_t i = 0; i <= txn->plan.shards.count && !found; i++) {
        struct bytes key = i == 0 ? buf_view(&txn->home) : txn->plan.shards.items[i - 1].key;
        found = txn_key_is_ordered(map, key) != txn_key_is_ordered(txn->map, key);
    }
    shard_map_unref(map);
    return found;
}

static enum step_end begin(struct large_txn *txn)
{
    update_plan(txn);
    txn->id = (struct txn_id){{rng_seed_from_system(), rng_seed_from_system()}};
    txn->begun_ns = now_ns(txn);
    memset(txn->progress, 0, txn->plan.shards.count * sizeof(*txn->progress));
    const struct txn_part part = {
        .verb = TXN_BEGIN, .large = true, .owner_ms = txn->lease_ms, .home = buf_view(&txn->home)};
    struct skv_result answer = call_home(txn, part, NULL, left_ms(txn));
    if (answer.outcome != SKV_DONE) {
        return refuse(txn, answer.code, 0);
    }
    txn->renew_ns = now_ns(txn) + txn->lease_ms / RENEWALS_PER_LEASE * NS_PER_MS;
    return GO_ON;
}

/* GO_ON: DECIDE has executed, or may have. txn->result says which. */
static enum step_end decide(struct large_txn *txn)
{
    if (has_newly_ordered_key(txn)) {
        return START_AGAIN;
    }
    struct buf keys = {0};
    struct txn_part part = {.verb = TXN_DECIDE, .large = true, .owner_ms = TXN_LEASE_MS};
    part.key_count = txn_plan_put_shard_keys(&txn->plan, buf_view(&txn->home), &keys);
    part.keys = buf_view(&keys);
    struct skv_result answer = call_home(txn, part, &txn->request_tag, left_ms(txn));
    buf_deinit(&keys);
    if (answer.outcome != SKV_NOT_DONE) {
        txn->result = (struct skv_result){.outcome = answer.outcome, .code = answer.code};
        txn->lease_ms = TXN_LEASE_MS;
        txn->renew_ns = now_ns(txn) + txn->lease_ms / RENEWALS_PER_LEASE * NS_PER_MS;
        return GO_ON;
    }
    if (answer.code == SKV_INVALID && answer.version == RESULT_ID_RECORDED) {
        resolve(txn, 0, 0);
        return STOP;
    }
    return answer.code == SKV_NOT_FOUND ? lease_lost(txn) : refuse(txn, answer.code, 0);
}

/* False: a shard did not answer, and is left to the servers.
 *
 * A leader delays FINISH with BUSY. The router must not retry that: an attempt in flight at the call's
 * timeout would look like a shard that does not answer. */
static bool finish_all(struct large_txn *txn)
{
    bool all_done = true;
    uint64_t advanced_ns = now_ns(txn);
    for (;;) {
        struct txn_plan_chunk window = {0};
        for (uint32_t place = 0; place < txn->plan.shards.count; place++) {
            const struct progress *progress = &txn->progress[place];
            if (progress->finished == progress->prepared) {
                continue;
            }
            if (!window_takes(txn, &window,
                              txn->plan.shards.items[place].first_chunk + progress->finished)) {
                break;
            }
            add_call(txn, place, (struct txn_part){.verb = TXN_FINISH, .large = true}, NULL,
                     END_TIMEOUT_MS);
        }
        if (txn->call_count == 0) {
            return all_done;
        }
        bool retries = left_ms(txn) > 0 || now_ns(txn) - advanced_ns < END_TIMEOUT_MS * NS_PER_MS;
        bool advanced = false;
        for (uint32_t i = run_round(txn, CLIENT_GIVES_WAY); i-- > 0;) {
            const struct skv_result *answer = &txn->calls[i].result;
            struct progress *progress = &txn->progress[txn->calls[i].place];
            if (answer->code == SKV_BUSY && retries) {
                continue;
            }
            advanced = true;
            uint64_t version = answer->outcome == SKV_DONE ? answer->version : 0;
            all_done = all_done && answer->outcome == SKV_DONE;
            progress->finished =
                (version & RESULT_MORE_CHUNKS) != 0 ? progress->finished + 1 : progress->prepared;
            txn->result.version |= version & ~RESULT_MORE_CHUNKS; /* only one chunk reports */
        }
        if (!advanced) {
            await(txn, 0, now_ns(txn) + FINISH_RETRY_MS * NS_PER_MS);
        } else {
            advanced_ns = now_ns(txn);
        }
    }
}

/* All attempts of a request report the same version, whichever of them sent FINISH. */
static void resolve_version(struct large_txn *txn)
{
    const struct txn_step *step = txn->last_write;
    if (!request_id_is_set(txn->request) || step == NULL || txn->told ||
        txn->result.outcome != SKV_DONE || txn->result.version != 0) {
        return;
    }
    add_call(txn, 0, (struct txn_part){.verb = TXN_RESOLVE}, &txn->version_tag, left_ms(txn));
    txn->commands[0].key = step->key.data;
    txn->commands[0].key_size = step->key.size;
    (void)run_round(txn, 0);
    if (txn->calls[0].result.outcome == SKV_DONE) {
        txn->result.version = txn->calls[0].result.version;
    } else if (txn->calls[0].result.code == SKV_NOT_FOUND) {
        txn->result.version = txn->home_version;
    }
}

static bool any_can_fail(const struct txn_step *steps, uint64_t count)
{
    for (uint64_t i = 0; i < count; i++) {
        if (!txn_step_writes(&steps[i]) || steps[i].kind == TXN_APPEND ||
            txn_step_increments(&steps[i])) {
            return true;
        }
    }
    return false;
}

/* A transaction in one shard reports its first step that fails, but chunks are judged in the order of
 * their keys. So this prepares and cancels the steps before the failed one, until they all pass. */
static void find_first_failure(struct large_txn *txn)
{
    /* Without its last step, the transaction would wait for its own reservation. */
    bool failed =
        txn->plan.shards.count == 1 && txn_reservation_of(txn->steps, txn->step_count) == 0;
    while (failed && any_can_fail(txn->steps, txn->result.version) && cancel_from(txn, 0)) {
        const struct skv_result known = txn->result;
        txn_plan_deinit(&txn->plan);
        txn_plan_init(&txn->plan, txn->steps, (uint32_t)known.version, txn->map);
        failed = prepare_all(txn) == STEP_FAILED;
        txn->result = failed ? txn->result : known;
    }
}

static enum step_end attempt(struct large_txn *txn)
{
    if (begin(txn) == STOP) {
        return STOP;
    }
    enum step_end end = prepare_all(txn);
    end = end == GO_ON ? decide(txn) : end;
    if (end == STEP_FAILED) {
        find_first_failure(txn);
        if (request_id_is_set(txn->request)) {
            resolve(txn, -txn->result.code, txn->result.version);
        }
    }
    if (end == GO_ON) {
        if (txn->result.outcome == SKV_DONE && finish_all(txn)) {
            forget(txn);
        }
        txn->renew_ns = UINT64_MAX;
        return STOP;
    }
    if (left_ms(txn) == 0) {
        end = end == START_AGAIN ? refuse(txn, SKV_TIMEOUT, 0) : end;
        tell(txn);
    }
    (void)cancel_from(txn, 0);
    forget(txn);
    return end;
}

/* ---- the thread ---- */

static void txn_destroy(struct large_txn *txn)
{
    struct skv_client *client = txn->client;
    pthread_cond_destroy(&txn->changed);
    pthread_mutex_destroy(&txn->mutex);
    buf_deinit(&txn->packed);
    buf_deinit(&txn->home);
    shard_map_unref(txn->map);
    free(txn->borrows_steps ? NULL : txn->steps);
    free(txn);
    pthread_mutex_lock(&client->mutex);
    client->large_txn_count--;
    client->undelivered--;
    pthread_cond_broadcast(&client->changed);
    pthread_mutex_unlock(&client->mutex);
}

static void *drive(void *context)
{
    struct large_txn *txn = context;
    if (request_id_is_set(txn->request)) {
        struct request_id id = txn->request;
        uint64_t fingerprint = request_fingerprint(0, buf_view(&txn->packed));
        txn->request_tag = request_tag_of(id, fingerprint);
        id.part[0] ^= fingerprint;
        txn->version_tag = request_tag_of(id, REQUEST_VERSION_FINGERPRINT);
    }
    while (attempt(txn) == START_AGAIN) {
    }
    resolve_version(txn);
    if (txn->borrows_steps) {
        tell(txn);
    }
    if (!txn->told) {
        const struct ended_txn ended = {txn->client, txn->request, txn->manner, txn->deadline_ns,
                                        txn->result, txn->done,    txn->context};
        client__txn_deliver(&ended, &txn->packed);
    }
    pthread_mutex_lock(&txn->mutex);
    while (txn->renewing) {
        pthread_cond_wait(&txn->changed, &txn->mutex);
    }
    pthread_mutex_unlock(&txn->mutex);
    free(txn->progress);
    txn_plan_deinit(&txn->plan);
    txn_destroy(txn);
    return NULL;
}

/* gives. Until txn_destroy, skv_close waits for it. */
static int txn_create(struct skv_client *client, struct large_txn **out)
{
    pthread_mutex_lock(&client->mutex);
    uint32_t shard_count = router_shard_count(client->router);
    int error = client->large_txn_count < RUNNING_MAX ? 0 : ERR_BUSY;
    error = shard_count == 0 ? ERR_UNAVAILABLE : error;
    error = client->closing ? ERR_SHUTDOWN : error;
    client->large_txn_count += error == 0;
    client->undelivered += error == 0;
    pthread_mutex_unlock(&client->mutex);
    if (error != 0) {
        return error;
    }
    struct large_txn *txn = mem_calloc(1, sizeof(*txn));
    txn->client = client;
    txn->result.outcome = SKV_NOT_DONE;
    txn->lease_ms = TXN_LEASE_MS;
    txn->renew_ns = UINT64_MAX;
    condition_init(&txn->changed);
    pthread_mutex_init(&txn->mutex, NULL);
    *out = txn;
    return 0;
}

/* takes it */
static int launch(struct large_txn *txn)
{
    pthread_t thread;
    int error = thread_start(&thread, "skv-large-txn", drive, txn);
    if (error != 0) {
        txn_destroy(txn);
        return error;
    }
    pthread_detach(thread);
    return 0;
}

int client__large_txn_start(struct skv_client *client, const struct skv_command *command,
                            struct request_id id, uint32_t manner, skv_done_fn done, void *context)
{
    struct large_txn *txn = NULL;
    int error = txn_create(client, &txn);
    if (error != 0) {
        return error;
    }
    txn->done = done;
    txn->context = context;
    txn->request = id;
    txn->manner = manner & (CLIENT_OVERDRAFT | CLIENT_SHORT_WAIT);
    txn->deadline_ns = now_ns(txn) + command->timeout_ms * NS_PER_MS;
    buf_append(&txn->packed, command->value, command->value_size);
    error = txn_read_large(buf_view(&txn->packed), &txn->steps, &txn->step_count);
    if (error != 0) {
        txn_destroy(txn);
        return error;
    }
    return launch(txn);
}

int client_start_large_txn(struct skv_client *client, const struct txn_step *steps, uint32_t count,
                           uint32_t timeout_ms, uint32_t manner, skv_done_fn done, void *context)
{
    struct large_txn *txn = NULL;
    int error = txn_create(client, &txn);
    if (error != 0) {
        return client_code(error);
    }
    txn->done = done;
    txn->context = context;
    txn->deadline_ns = now_ns(txn) + timeout_ms * NS_PER_MS;
    txn->steps = (struct txn_step *)steps;
    txn->step_count = count;
    txn->borrows_steps = true;
    txn->manner = manner;
    return client_code(launch(txn));
}
