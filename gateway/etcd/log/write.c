/* Evaluates waiting writes, and commits them. A write is evaluated again only if its commit has surely
 * failed. A commit that lands after its timeout is followed like one of another gateway.
 *
 * After an unknown outcome, the gateway looks for the commit's ID in the head; without it, the
 * writes time out. A batch that lacks space or is too large is halved until the refused write is
 * alone. That write is *parked* while a compaction frees space. If none does, it raises the alarm
 * in the head, and then fails. */
#include "gateway/etcd/log/batch.h"

#include "base/clock.h"
#include "base/metrics.h"
#include "base/min_max.h"
#include "gateway/common/process/log.h"
#include "proto/access.h"

enum {
    BATCH_BYTES = 1024 * 1024,
    BATCH_MS = 10, /* of evaluation */
    STEP_COST_BYTES = BATCH_BYTES / TXN_STEPS_MAX,
    RESOLVE_MS = 500,
    SKIPS_MAX = 8,
    TURN_POLL_MS = 5,
    TURN_TTL_MS = 1000,
};

METRIC(etcd_commit_count, COUNTER, "successful commits, each with any number of writes")
METRIC(etcd_commit_lost_count, COUNTER, "commits that failed because another gateway was first")
METRIC(etcd_commit_unknown_count, COUNTER, "commits whose outcome stayed unknown")

enum shortage { SHORTAGE_NONE, SHORTAGE_MEMORY, SHORTAGE_QUOTA, SHORTAGE_DISK };

struct pending {
    struct fair_item item;
    struct etcd_write write;
    void *done_context;
    uint64_t keyspace_id; /* it must not run in a re-created keyspace */
    uint64_t deadline_ms;
    uint64_t parked_until_ms; /* the original deadline */
    size_t step_end;          /* its steps come before this index */
    enum etcd_error result;
    enum shortage shortage; /* the cause of ETCD_NO_SPACE */
    bool raises_alarm;      /* it has been refused, and is not evaluated again */
    bool is_synced;         /* the head has been read since it arrived */
    bool retries;
};

struct attempt {
    struct etcd_batch batch;
    ARRAY(struct pending *) writes;
    uint64_t start_ms;
};

/* ---- the queue ---- */

static void enqueue(struct etcd_keyspace *keyspace, const struct etcd_write *write,
                    void *done_context)
{
    struct pending *pending = mem_alloc(sizeof(*pending));
    *pending = (struct pending){.item = {.account = write->account, .context = pending},
                                .write = *write,
                                .keyspace_id = keyspace->head.id,
                                .done_context = done_context,
                                .deadline_ms = loop_monotonic_ms() + keyspace->cluster.timeout_ms};
    pending->parked_until_ms = pending->deadline_ms;
    fair_queue_push(&keyspace->writes, &pending->item);
    if (keyspace->writes.count == 1) {
        etcd_log__wake_driver(keyspace);
    }
}

void etcd_write_start(struct etcd_keyspace *keyspace, const struct etcd_write *write)
{
    enqueue(keyspace, write, write->context);
}

enum etcd_error etcd_write_run(struct etcd_keyspace *keyspace, const struct etcd_write *write)
{
    struct etcd_awaited awaited = {.fiber = fiber_current()};
    struct etcd_write copy = *write;
    copy.done = etcd_log__wake;
    enqueue(keyspace, &copy, &awaited);
    fiber_suspend();
    return awaited.error;
}

static bool has_writes(const struct etcd_keyspace *keyspace)
{
    return keyspace->writes.count + keyspace->retries.count > 0;
}

static struct pending *dequeue(struct etcd_keyspace *keyspace)
{
    if (keyspace->retries.count > 0) {
        return keyspace->retries.items[--keyspace->retries.count];
    }
    return fair_queue_pop(&keyspace->writes)->context;
}

static void finish(struct pending *pending, enum etcd_error error)
{
    pending->write.done(pending->done_context, error);
    free(pending);
    fiber_yield_if_due();
}

static void fail_waiting(struct etcd_keyspace *keyspace, enum etcd_error error)
{
    for (size_t left = keyspace->writes.count + keyspace->retries.count; left > 0; left--) {
        finish(dequeue(keyspace), error);
    }
}

/* ---- evaluation ---- */

/* False: it does not fit into this batch. */
static bool evaluate(struct attempt *attempt, struct pending *pending, bool may_grow)
{
    struct etcd_batch *batch = &attempt->batch;
    const struct etcd_batch_mark mark = etcd_batch__begin_write(batch);
    enum etcd_error result = pending->raises_alarm
                                 ? ETCD_NO_SPACE
                                 : pending->write.evaluate(pending->write.context, batch);
    result = result == ETCD_OK ? batch->error : result;
    pending->shortage = SHORTAGE_NONE;
    if (result == ETCD_OK && !may_grow && batch->growth_count > mark.growth_count) {
        /* An importer waits for space, but its memory never grows. */
        result = batch->head.importing_from != 0 ? ETCD_NO_MEMORY : ETCD_NO_SPACE;
        pending->shortage = SHORTAGE_MEMORY;
    }
    size_t step_count = batch->steps.count - mark.step_count;
    fair_queue_bill(&batch->keyspace->writes, pending->write.account,
                    batch->bytes - mark.bytes + (step_count + 1) * STEP_COST_BYTES);
    /* Only a write that needs a large transaction by itself may cause one. */
    bool fits = attempt->writes.count == 0 || step_count >= TXN_STEPS_MAX ||
                !etcd_cluster_is_large(batch->steps.count + 1, batch->bytes);
    if (result != ETCD_OK || !fits) {
        etcd_batch__undo(batch, &mark);
    }
    batch->head.is_full |= pending->raises_alarm;
    pending->result = result;
    pending->retries = false;
    pending->step_end = batch->steps.count;
    return fits;
}

static void fill(struct attempt *attempt)
{
    const struct etcd_batch *batch = &attempt->batch;
    struct etcd_keyspace *keyspace = batch->keyspace;
    bool may_grow = etcd_log__free_bytes(keyspace) > 0;
    int64_t start_ns = fiber_times().used_ns;
    while (has_writes(keyspace) && attempt->writes.count < keyspace->batch_writes_max &&
           batch->bytes < BATCH_BYTES && batch->steps.count + 2 < TXN_STEPS_MAX) {
        struct pending *pending = dequeue(keyspace);
        if (attempt->start_ms > pending->deadline_ms || pending->keyspace_id != keyspace->head.id) {
            finish(pending, ETCD_NO_LEADER);
            continue;
        }
        if (!evaluate(attempt, pending, may_grow)) {
            ARRAY_PUSH(&keyspace->retries, pending);
            return;
        }
        ARRAY_PUSH(&attempt->writes, pending);
        fiber_yield_if_due();
        if (fiber_times().used_ns - start_ns > (int64_t)(BATCH_MS * NS_PER_MS)) {
            return;
        }
    }
}

/* ---- outcomes ---- */

static void fail_all(struct attempt *attempt, enum etcd_error error)
{
    for (size_t i = 0; i < attempt->writes.count; i++) {
        attempt->writes.items[i]->result = error;
    }
    attempt->batch.keyspace->is_resting |= attempt->writes.count == 0;
}

static void retry_all(struct attempt *attempt)
{
    for (size_t i = 0; i < attempt->writes.count; i++) {
        attempt->writes.items[i]->retries = true;
    }
}

/* If one write may be the cause, smaller batches isolate it. */
static void refuse(struct attempt *attempt, enum etcd_error error)
{
    struct etcd_keyspace *keyspace = attempt->batch.keyspace;
    bool has_culprit =
        error == ETCD_NO_SPACE || error == ETCD_REQUEST_TOO_LARGE || error == ETCD_CORRUPT;
    if (has_culprit && attempt->writes.count > 1) {
        keyspace->batch_writes_max = attempt->writes.count / 2;
        retry_all(attempt);
    } else {
        fail_all(attempt, error);
    }
    if (error == ETCD_REQUEST_TOO_LARGE) {
        LOG_WARN_LIMITED("etcd.unavailable",
                         "keyspace=%s why=\"a revision is too large for the cluster\"",
                         keyspace->name);
    }
}

static bool is_current(const struct etcd_keyspace *keyspace)
{
    return keyspace->seen.version == keyspace->version;
}

/* The results of a batch without changes are valid if its state was current after they arrived. */
static void confirm(struct attempt *attempt)
{
    struct etcd_keyspace *keyspace = attempt->batch.keyspace;
    enum etcd_error error = etcd_log__read_head(keyspace, keyspace->cluster.timeout_ms);
    if (error != ETCD_OK) {
        fail_all(attempt, error);
        return;
    }
    keyspace->turns.loss_count = 0;
    bool may_lack_values = !etcd_log__is_in_epoch(&keyspace->seen, keyspace->head.epoch) ||
                           keyspace->seen.head.swept_revision > keyspace->head.compacted;
    for (size_t i = 0; i < attempt->writes.count; i++) {
        struct pending *pending = attempt->writes.items[i];
        pending->retries = !is_current(keyspace) && (!pending->is_synced || may_lack_values);
        pending->is_synced = true;
    }
}

static void handle_mismatch(struct attempt *attempt, uint64_t step)
{
    struct etcd_keyspace *keyspace = attempt->batch.keyspace;
    if (step == 0) {
        metric_add(&etcd_commit_lost_count, 1);
        enum etcd_error error = is_current(keyspace)
                                    ? etcd_log__read_head(keyspace, keyspace->cluster.timeout_ms)
                                    : ETCD_OK;
        if (error != ETCD_OK) {
            fail_all(attempt, error);
            return;
        }
    }
    retry_all(attempt);
    for (size_t i = 0; step > 0 && i < attempt->writes.count; i++) {
        struct pending *pending = attempt->writes.items[i];
        if (step < pending->step_end) { /* all other conditions are those of expired leases */
            pending->result = ETCD_LEASE_EXISTS;
            pending->retries = false;
            return;
        }
    }
}

static void commit(struct attempt *attempt)
{
    struct etcd_batch *batch = &attempt->batch;
    struct etcd_keyspace *keyspace = batch->keyspace;
    etcd_turns_pass(&keyspace->turns, &batch->head,
                    attempt->writes.count > 0 || has_writes(keyspace), attempt->start_ms);
    etcd_batch__seal(batch);
    struct skv_result result = etcd_cluster_commit(&keyspace->cluster, batch->steps.items,
                                                   batch->steps.count, batch->growth_count == 0);
    etcd_turns_note_commit(&keyspace->turns, result.code == SKV_VERSION_MISMATCH,
                           loop_monotonic_ms() - attempt->start_ms);
    if (result.outcome == SKV_UNKNOWN) {
        (void)etcd_log__read_head(keyspace, RESOLVE_MS);
        if (keyspace->seen.head.commit != batch->head.commit) {
            metric_add(&etcd_commit_unknown_count, 1);
            fail_all(attempt, ETCD_TIMEOUT);
            return;
        }
        result = (struct skv_result){.code = SKV_OK};
    }
    if (result.code == SKV_OK) {
        metric_add(&etcd_commit_count, 1);
        keyspace->batch_writes_max = min_of(keyspace->batch_writes_max * 2, TXN_STEPS_MAX);
        etcd_batch__publish(batch, max_of(result.version, keyspace->version + 1));
    } else if (result.code == SKV_VERSION_MISMATCH) {
        handle_mismatch(attempt, result.version);
    } else {
        if (result.code == SKV_NO_SPACE && attempt->writes.count == 1) {
            attempt->writes.items[0]->shortage =
                result.version == RESULT_QUOTA_FULL ? SHORTAGE_QUOTA : SHORTAGE_DISK;
        }
        refuse(attempt, etcd_cluster_error(result.code));
    }
}

static bool has_turn(const struct etcd_keyspace *keyspace)
{
    return keyspace->head.turns[0] == keyspace->turns.id;
}

static void submit(struct attempt *attempt)
{
    struct etcd_batch *batch = &attempt->batch;
    struct etcd_keyspace *keyspace = batch->keyspace;
    enum etcd_error error = etcd_batch__load_wanted(batch);
    if (error == ETCD_COMPACTED && !is_current(keyspace)) {
        retry_all(attempt);
        return;
    }
    if (error != ETCD_OK) {
        refuse(attempt, error == ETCD_COMPACTED ? ETCD_CORRUPT : error);
        return;
    }
    etcd_sweep_add(batch);
    if (etcd_batch__has_changes(batch) || has_turn(keyspace)) {
        commit(attempt);
    } else {
        confirm(attempt);
    }
}

/* ---- lack of space ---- */

static void handle_shortage(struct etcd_keyspace *keyspace, struct pending *pending)
{
    bool is_final = pending->raises_alarm || keyspace->head.importing_from != 0;
    etcd_sweep_note_full(keyspace);
    if (!is_final && pending->shortage != SHORTAGE_DISK &&
        etcd_retention_make_room(keyspace, pending->shortage == SHORTAGE_QUOTA) &&
        loop_monotonic_ms() < pending->parked_until_ms) {
        ARRAY_PUSH(&keyspace->parked, pending);
    } else if (!is_final && pending->shortage != SHORTAGE_MEMORY && !keyspace->head.is_full) {
        pending->raises_alarm = true;
        pending->deadline_ms = loop_monotonic_ms() + keyspace->cluster.timeout_ms;
        ARRAY_PUSH(&keyspace->retries, pending);
    } else {
        finish(pending, ETCD_NO_SPACE);
    }
}

void etcd_log__unpark(struct etcd_keyspace *keyspace)
{
    while (keyspace->parked.count > 0) {
        struct pending *pending = keyspace->parked.items[--keyspace->parked.count];
        pending->deadline_ms = loop_monotonic_ms() + keyspace->cluster.timeout_ms;
        ARRAY_PUSH(&keyspace->retries, pending);
    }
}

/* Only a server knows whether a quota has room, so the writes that lack it try again at each tick. */
static void serve_parked(struct etcd_keyspace *keyspace)
{
    if (keyspace->parked.count == 0) {
        return;
    }
    etcd_sweep_hurry(keyspace);
    if (keyspace->parked.items[0]->shortage == SHORTAGE_MEMORY &&
        etcd_log__free_bytes(keyspace) > 0) {
        etcd_log__unpark(keyspace);
    }
}

bool etcd_keyspace_is_full(const struct etcd_keyspace *keyspace)
{
    return keyspace->is_loaded && (keyspace->head.is_full || (etcd_log__free_bytes(keyspace) == 0 &&
                                                              !etcd_retention_can_free(keyspace)));
}

static enum etcd_error clear_alarm(void *unused, struct etcd_batch *batch)
{
    (void)unused;
    batch->head.is_full = false;
    return ETCD_OK;
}

enum etcd_error etcd_keyspace_disarm(struct etcd_keyspace *keyspace)
{
    return etcd_write_run(keyspace, &(struct etcd_write){.evaluate = clear_alarm});
}

/* ---- attempts ---- */

static void run_attempt(struct etcd_keyspace *keyspace)
{
    struct attempt attempt = {.start_ms = loop_monotonic_ms()};
    etcd_batch__init(&attempt.batch, keyspace);
    if (keyspace->is_resting || !etcd_sweep_is_behind(keyspace)) {
        fill(&attempt);
    }
    submit(&attempt);
    etcd_batch__deinit(&attempt.batch);
    for (size_t i = attempt.writes.count; i-- > 0;) {
        if (attempt.writes.items[i]->retries) {
            ARRAY_PUSH(&keyspace->retries, attempt.writes.items[i]);
        }
    }
    for (size_t i = 0; i < attempt.writes.count; i++) {
        struct pending *pending = attempt.writes.items[i];
        if (pending->retries) {
            continue;
        }
        if (pending->result == ETCD_NO_SPACE && pending->shortage != SHORTAGE_NONE) {
            handle_shortage(keyspace, pending);
        } else {
            finish(pending, pending->result);
        }
    }
    ARRAY_DEINIT(&attempt.writes);
}

/* ---- when to commit ---- */

static void request_turn(void *context)
{
    const struct etcd_keyspace *keyspace = context;
    struct buf key = {0};
    etcd_row_key(keyspace->cluster.name, ETCD_ROW_TURN, keyspace->turns.id, &key);
    uint8_t hold[sizeof(uint32_t)];
    store_u32(hold, keyspace->turns.hold_ms);
    const struct txn_step step = {.kind = TXN_PUT_TTL,
                                  .key = buf_view(&key),
                                  .value = bytes_of(hold, sizeof(hold)),
                                  .ttl_ms = TURN_TTL_MS};
    (void)etcd_cluster_commit(&keyspace->cluster, &step, 1, true);
    buf_deinit(&key);
}

/* False: it has waited instead. */
static bool take_turn(struct etcd_keyspace *keyspace)
{
    uint64_t now_ms = loop_monotonic_ms();
    struct etcd_turn_advice advice =
        etcd_turns_advise(&keyspace->turns, &keyspace->head, now_ms - keyspace->changed_ms, now_ms);
    if (advice.requests) {
        fiber_start(request_turn, keyspace);
    }
    if (advice.waits) {
        /* A poll slows the commit that it waits for, so it is only for a watch that is late. */
        uint64_t poll_ms =
            now_ms + TURN_POLL_MS + (keyspace->is_watching ? 2 * keyspace->turns.commit_ms : 0);
        if (is_current(keyspace)) {
            (void)wait_queue_wait(&keyspace->driver, poll_ms);
        }
        if (is_current(keyspace) && loop_monotonic_ms() >= poll_ms) {
            etcd_log__poll(keyspace);
        }
        return false;
    }
    /* A commit would surely be lost. Some attempts run anyway, because only they enforce deadlines. */
    return is_current(keyspace) || ++keyspace->turns.loss_count % SKIPS_MAX == 0;
}

/* The last writer sweeps, and the others only if it has stopped or if they need the space. */
static bool has_upkeep(const struct etcd_keyspace *keyspace)
{
    bool is_sweeper =
        (keyspace->head.commit == keyspace->own_commit && keyspace->head.turns[0] == 0) ||
        loop_monotonic_ms() - keyspace->changed_ms > ETCD_TICK_MS || keyspace->parked.count > 0;
    return !keyspace->is_resting &&
           (has_turn(keyspace) || (is_sweeper && etcd_sweep_is_due(keyspace)));
}

/* Writes are refused only for a reason that is still true. */
static void recheck(struct etcd_keyspace *keyspace)
{
    enum etcd_error error = etcd_log__read_head(keyspace, keyspace->cluster.timeout_ms);
    if (error == ETCD_OK) {
        keyspace->seen_count++;
        etcd_log__follow(keyspace);
        error = keyspace->follow_error;
    }
    if (error != ETCD_OK) {
        fail_waiting(keyspace, error);
    }
}

bool etcd_log__write(struct etcd_keyspace *keyspace)
{
    etcd_retention_check_memory(keyspace);
    serve_parked(keyspace);
    if (!has_writes(keyspace) && (keyspace->follow_error != ETCD_OK || !has_upkeep(keyspace))) {
        return false;
    }
    if (keyspace->follow_error != ETCD_OK) {
        recheck(keyspace);
    } else if (!has_writes(keyspace) || take_turn(keyspace)) {
        run_attempt(keyspace);
    }
    return true;
}
