/* See scrubber.h. The routine does what can be done now, and sleeps until something changes or is due. It has
 * at most one proposal and one comparison out; their ends wake it. */
#include "shardkv/service/checksum/scrubber.h"

#include "base/backoff.h"
#include "base/log.h"
#include "base/threads/routine.h"
#include "shardkv/machine/checksum/kv_sample.h"
#include "shardkv/store/store_failure.h"

#include <inttypes.h>
#include <pthread.h>
#include <stdlib.h>

enum { SLICES_A_SECOND = 16, SLICE_BYTES_MIN = 64 * 1024 };

/* Between two proposals: each mark ends a table of the write buffer, which a busy group should not do all
 * the time; and one that is refused is not made again at once. */
#define PACE_NS       (100 * MS_NS)
#define RETRY_MIN_NS  (100 * MS_NS)
#define RETRY_MAX_NS  (5 * NS_PER_S) /* who is still counting is asked again, less and less often */
#define PATIENCE_NS   (600 * NS_PER_S)  /* who is late or away may come back */
#define COUNT_WAIT_NS (30 * NS_PER_S)   /* for one answer, which needs no work */
#define RECHECK_NS    (60 * NS_PER_S)   /* whether who differed was healed */
#define FIRST_NS      (3600 * NS_PER_S) /* after a start */
#define COPY_PAUSE_MS                                                                              \
    (3600 * 1000ull) /* after a round, before one for a member that was sent everything */
#define MS_NS (NS_PER_S / 1000)

struct scrubber {
    struct scrubber_options options;
    uint64_t rate_bytes;
    struct routine *routine;

    /* the routine's own */
    uint64_t started_ns;
    uint64_t count_from_ns; /* not earlier, to keep the rate */
    uint64_t act_from_ns;   /* what has to do with the group */
    uint64_t recheck_from_ns;
    uint32_t recheck_shard; /* those before it had their turn */
    uint64_t baseline_from_ns;
    uint32_t baseline_shard; /* the next one to look at in this pass */
    uint64_t mark_index;     /* that the next is about */
    uint64_t patient_until_ns;
    uint64_t retry_ns;
    bool misses_somebody; /* at the last mark: nobody waits for him again */

    pthread_mutex_t mutex; /* guards the rest */
    bool proposing;
    bool comparing;
    bool copy_sent;
    uint64_t answered_index; /* the mark that `group` is about; 0: no answer waits to be judged */
    struct group_sums group;
};

/* ---- being woken ---- */

static void wake(struct scrubber *scrubber, bool *ended)
{
    pthread_mutex_lock(&scrubber->mutex);
    if (ended != NULL) {
        *ended = false;
    }
    routine_wake(scrubber->routine);
    pthread_mutex_unlock(&scrubber->mutex);
}

void scrubber_wake(struct scrubber *scrubber)
{
    if (scrubber != NULL) {
        wake(scrubber, NULL);
    }
}

void scrubber_copy_sent(struct scrubber *scrubber)
{
    if (scrubber != NULL) {
        pthread_mutex_lock(&scrubber->mutex);
        scrubber->copy_sent = true;
        pthread_mutex_unlock(&scrubber->mutex);
        wake(scrubber, NULL);
    }
}

/* ---- counting ---------------------------------------------------------------------------------- */

/* When to count on; UINT64_MAX: nothing is marked. */
static uint64_t count(struct scrubber *scrubber, uint64_t now_ns)
{
    if (now_ns < scrubber->count_from_ns) {
        return scrubber->count_from_ns;
    }
    uint64_t bytes = 0;
    uint64_t slice = scrubber->rate_bytes / SLICES_A_SECOND;
    int error = kv_mark_count(scrubber->options.machine,
                              slice > SLICE_BYTES_MIN ? slice : SLICE_BYTES_MIN, &bytes);
    error = store_failure_stop(error, "scrub");
    if (error == ERR_NOT_FOUND) {
        return UINT64_MAX;
    }
    /* As whole seconds and the rest: a slice times a billion fits, whatever the rate. */
    uint64_t pause_ns = error != 0
                            ? NS_PER_S
                            : bytes / scrubber->rate_bytes * NS_PER_S +
                                  bytes % scrubber->rate_bytes * NS_PER_S / scrubber->rate_bytes;
    scrubber->count_from_ns = now_ns + pause_ns;
    return scrubber->count_from_ns;
}

/* ---- leading ------------------------------------------------------------------------------------ */

static void proposed(void *context, int error, struct raft_position position, struct bytes result)
{
    (void)position;
    (void)result; /* what came of it stands in the table */
    struct scrubber *scrubber = context;
    LOG_DBG("scrub.proposed", "error=%s", err_name(error));
    wake(scrubber, &scrubber->proposing);
}

static void propose(struct scrubber *scrubber, const struct kv_command *command, uint64_t now_ns)
{
    struct buf payload = {0};
    kv_command_encode(command, &payload);
    struct blob *blob = blob_take_buf(&payload);
    scrubber->act_from_ns = now_ns + PACE_NS;
    pthread_mutex_lock(&scrubber->mutex);
    scrubber->proposing = true;
    pthread_mutex_unlock(&scrubber->mutex);
    if (node_propose(scrubber->options.node, blob_view(blob), blob, proposed, scrubber) != 0) {
        wake(scrubber, &scrubber->proposing);
    }
    blob_unref(blob);
}

static void propose_mark(struct scrubber *scrubber, const struct scrub_state *state, uint32_t shard,
                         uint64_t now_ns)
{
    propose(
        scrubber,
        &(struct kv_command){.kind = KV_COMMAND_MARK, .shard = shard, .number = state->round_ms},
        now_ns);
}

/* comparison_done_fn */
static void compared(void *context, const struct group_sums *group)
{
    struct scrubber *scrubber = context;
    pthread_mutex_lock(&scrubber->mutex);
    scrubber->group = *group;
    pthread_mutex_unlock(&scrubber->mutex);
    wake(scrubber, &scrubber->comparing);
}

static void compare(struct scrubber *scrubber, const struct scrub_state *state,
                    const struct kv_mark_sums *own)
{
    pthread_mutex_lock(&scrubber->mutex);
    scrubber->comparing = true;
    scrubber->answered_index = state->mark_index;
    pthread_mutex_unlock(&scrubber->mutex);
    struct comparison *comparison = comparison_begin(
        scrubber->options.comparer,
        &(struct compared_rows){.shard = state->mark_shard, .mark_index = state->mark_index},
        COUNT_WAIT_NS, group_sums_complete, compared, scrubber);
    comparison_set_own_sample(comparison, kv_sample_check(scrubber->options.machine,
                                                          state->mark_shard, state->mark_index));
    comparison_add_own(comparison, 0, &own->all);
}

static bool has_mismatch(struct scrubber *scrubber)
{
    struct kv_table *table = kv_machine_table(scrubber->options.machine);
    bool found = kv_sample_next_mismatch(table, 0) != SHARD_COUNT_MAX;
    kv_table_unref(table);
    return found;
}

static void judge(struct scrubber *scrubber, const struct scrub_state *state,
                  const struct kv_mark_sums *own, uint64_t now_ns)
{
    struct kv_judgement judgement;
    bool patient = now_ns < scrubber->patient_until_ns;
    struct scrub_patience patience = {patient, patient && !scrubber->misses_somebody};
    pthread_mutex_lock(&scrubber->mutex);
    struct group_sums group = scrubber->group;
    scrubber->answered_index = 0;
    pthread_mutex_unlock(&scrubber->mutex);
    switch (scrub_judge(&group, state, own, patience, &judgement)) {
    case SCRUB_WAIT:
        scrubber->act_from_ns = now_ns + scrubber->retry_ns;
        scrubber->retry_ns = backoff_delay(scrubber->retry_ns, RETRY_MAX_NS, 1);
        return;
    case SCRUB_AGAIN:
        propose_mark(scrubber, state, state->mark_shard, now_ns);
        return;
    case SCRUB_JUDGED:
        break;
    }
    scrubber->misses_somebody = scrub_misses_somebody(&group);
    if (has_mismatch(scrubber)) { /* a replica that differs may have rows that the others lost */
        judgement.replica_id = 0;
    }
    judgement.time_ms = clock_wall_ns(scrubber->options.clock) / MS_NS;
    struct buf packed = {0};
    kv_judgement_encode(&judgement, &packed);
    propose(scrubber,
            &(struct kv_command){.kind = KV_COMMAND_JUDGE,
                                 .shard = state->mark_shard,
                                 .number = state->round_ms,
                                 .rows = buf_view(&packed)},
            now_ns);
    buf_deinit(&packed);
}

/* A mark waits for its judgement. */
static void settle_mark(struct scrubber *scrubber, const struct scrub_state *state, uint64_t now_ns)
{
    struct kv_mark_sums own;
    if (scrubber->mark_index != state->mark_index) {
        scrubber->mark_index = state->mark_index;
        scrubber->patient_until_ns = now_ns + PATIENCE_NS;
        scrubber->retry_ns = RETRY_MIN_NS;
    }
    int error = kv_mark_sums(scrubber->options.machine, state->mark_index, &own);
    if (error == ERR_NOT_FOUND) { /* this process began after it */
        propose_mark(scrubber, state, state->mark_shard, now_ns);
        return;
    }
    if (error != 0) {
        return; /* counting goes on, and comes here again */
    }
    pthread_mutex_lock(&scrubber->mutex);
    bool answered = scrubber->answered_index == state->mark_index;
    pthread_mutex_unlock(&scrubber->mutex);
    if (answered) {
        judge(scrubber, state, &own, now_ns);
    } else {
        compare(scrubber, state, &own);
    }
}

static uint32_t next_shard(const struct kv_table *table)
{
    for (uint32_t i = table->scrub.next_shard; i < table->shard_count; i++) {
        if (table->shards[i].state != SHARD_ABSENT) {
            return i;
        }
    }
    return table->scrub.next_shard; /* left meanwhile: nothing to count, and the round's end */
}

/* When the next round begins by itself. */
static uint64_t due_ns(struct scrubber *scrubber, const struct scrub_state *state, uint64_t now_ns)
{
    const struct scrubber_options *options = &scrubber->options;
    if (options->rate_bytes == 0) {
        return UINT64_MAX;
    }
    uint64_t unix_ms = clock_wall_ns(options->clock) / MS_NS;
    uint64_t every_ms = options->every_ns / MS_NS;
    uint64_t since_ms = scrub_age_ms(state, unix_ms);
    uint64_t due = now_ns + (since_ms < every_ms ? (every_ms - since_ms) * MS_NS : 0);
    uint64_t first_ns = options->every_ns / 24 < FIRST_NS ? options->every_ns / 24 : FIRST_NS;
    uint64_t earliest = scrubber->started_ns + first_ns;
    due = due > earliest ? due : earliest;
    pthread_mutex_lock(&scrubber->mutex);
    bool copy_sent = scrubber->copy_sent;
    pthread_mutex_unlock(&scrubber->mutex);
    uint64_t pause_ms = since_ms < COPY_PAUSE_MS ? COPY_PAUSE_MS - since_ms : 0;
    uint64_t for_copy = now_ns + pause_ms * MS_NS;
    return copy_sent && for_copy < due ? for_copy : due;
}

/* The first shard from `from` on in which somebody differed who is there (again), or is no member any more:
 * then it is to be forgotten. SHARD_COUNT_MAX: none. */
static uint32_t next_difference(const struct scrub_state *state, const struct node_status *status,
                                uint32_t from)
{
    uint32_t found = SHARD_COUNT_MAX;
    for (uint32_t i = 0; i < state->difference_count; i++) {
        const struct scrub_difference *difference = &state->differences[i];
        bool away = false;
        for (size_t j = 0; j < status->progress_count; j++) {
            away = away || (status->progress[j].id == difference->replica_id &&
                            !status->progress[j].active);
        }
        if (!away && difference->shard >= from && difference->shard < found) {
            found = difference->shard;
        }
    }
    return found;
}

/* Whether those who differed were healed: one shard after the other, and then a pause. */
static bool recheck(struct scrubber *scrubber, const struct kv_table *table, uint64_t now_ns)
{
    const struct scrub_state *state = &table->scrub;
    if (state->difference_count == 0 || now_ns < scrubber->recheck_from_ns) {
        return false;
    }
    struct node_status *status = mem_alloc(sizeof(*status));
    node_status(scrubber->options.node, status);
    uint32_t shard = next_difference(state, status, scrubber->recheck_shard);
    free(status);
    if (shard == SHARD_COUNT_MAX) {
        scrubber->recheck_shard = 0;
        scrubber->recheck_from_ns = now_ns + RECHECK_NS;
        return false;
    }
    scrubber->recheck_shard = shard + 1;
    propose_mark(scrubber, state, shard, now_ns);
    return true;
}

/* Marks the next shard whose key sample has no baseline. Pauses after each pass over the shards,
 * since replicas that disagree produce none. Returns when to call it again; UINT64_MAX: not needed. */
static uint64_t take_baseline(struct scrubber *scrubber, const struct kv_table *table,
                              uint64_t now_ns)
{
    if (!table->scrub.samples_enabled || scrubber->options.rate_bytes == 0 ||
        kv_sample_next_incomplete(table, 0) == SHARD_COUNT_MAX) {
        scrubber->baseline_shard = 0;
        return UINT64_MAX;
    }
    if (now_ns < scrubber->baseline_from_ns) {
        return scrubber->baseline_from_ns;
    }
    uint32_t shard = kv_sample_next_incomplete(table, scrubber->baseline_shard);
    if (shard == SHARD_COUNT_MAX) {
        scrubber->baseline_shard = 0;
        scrubber->baseline_from_ns = now_ns + RECHECK_NS;
        return scrubber->baseline_from_ns;
    }
    scrubber->baseline_shard = shard + 1;
    propose_mark(scrubber, &table->scrub, shard, now_ns);
    return scrubber->act_from_ns;
}

static void begin_round(struct scrubber *scrubber, const struct kv_table *table, uint64_t now_ns)
{
    struct kv_command command;
    uint64_t unix_ms = clock_wall_ns(scrubber->options.clock) / MS_NS;
    if (scrub_begin(table, unix_ms, &command) != 0) {
        scrubber->act_from_ns = now_ns + RECHECK_NS; /* no shard is here */
        return;
    }
    pthread_mutex_lock(&scrubber->mutex);
    scrubber->copy_sent = false;
    pthread_mutex_unlock(&scrubber->mutex);
    log_event(LOG_INFO, "scrub.begins", "round=%" PRIu64, command.number);
    propose(scrubber, &command, now_ns);
}

/* When to look again though nothing changes. */
static uint64_t lead(struct scrubber *scrubber, uint64_t now_ns)
{
    pthread_mutex_lock(&scrubber->mutex);
    bool waits = scrubber->proposing || scrubber->comparing;
    pthread_mutex_unlock(&scrubber->mutex);
    if (waits || !node_is_leader(scrubber->options.node)) {
        return UINT64_MAX;
    }
    if (now_ns < scrubber->act_from_ns) {
        return scrubber->act_from_ns;
    }
    struct kv_table *table = kv_machine_table(scrubber->options.machine);
    const struct scrub_state *state = &table->scrub;
    uint64_t due = UINT64_MAX;
    if (!state->samples_enabled) {
        propose(scrubber, &(struct kv_command){.kind = KV_COMMAND_SAMPLE_ENABLE}, now_ns);
    } else if (state->mark_index != 0) {
        settle_mark(scrubber, state, now_ns);
    } else if (state->running) {
        propose_mark(scrubber, state, next_shard(table), now_ns);
    } else if (!recheck(scrubber, table, now_ns)) {
        due = due_ns(scrubber, state, now_ns);
        if (due <= now_ns) {
            begin_round(scrubber, table, now_ns);
        } else {
            uint64_t baseline_ns = take_baseline(scrubber, table, now_ns);
            due = baseline_ns < due ? baseline_ns : due;
        }
        if (state->difference_count > 0 && scrubber->recheck_from_ns < due) {
            due = scrubber->recheck_from_ns;
        }
    }
    kv_table_unref(table);
    return scrubber->act_from_ns > now_ns && scrubber->act_from_ns < due ? scrubber->act_from_ns
                                                                         : due;
}

/* ---- the routine ---- */

/* routine_fn */
static uint64_t run(void *context)
{
    struct scrubber *scrubber = context;
    uint64_t now_ns = clock_now_ns(scrubber->options.clock);
    uint64_t count_ns = count(scrubber, now_ns);
    uint64_t lead_ns = lead(scrubber, now_ns);
    return count_ns < lead_ns ? count_ns : lead_ns;
}

int scrubber_create(const struct scrubber_options *options, struct scrubber **out)
{
    struct scrubber *scrubber = mem_calloc(1, sizeof(*scrubber));
    scrubber->options = *options;
    scrubber->rate_bytes = options->rate_bytes > 0 ? options->rate_bytes : SCRUB_RATE_DEFAULT;
    scrubber->started_ns = clock_now_ns(options->clock);
    pthread_mutex_init(&scrubber->mutex, NULL);
    const struct routine_options routine = {.name = "kv-scrub", .run = run, .context = scrubber};
    int error = routine_create(&routine, &scrubber->routine);
    if (error != 0) {
        scrubber_destroy(scrubber);
        return error;
    }
    routine_wake(scrubber->routine);
    *out = scrubber;
    return 0;
}

void scrubber_stop(struct scrubber *scrubber)
{
    if (scrubber != NULL) {
        routine_stop(scrubber->routine);
    }
}

void scrubber_destroy(struct scrubber *scrubber)
{
    if (scrubber != NULL) {
        routine_destroy(scrubber->routine);
        pthread_mutex_destroy(&scrubber->mutex);
        free(scrubber);
    }
}
