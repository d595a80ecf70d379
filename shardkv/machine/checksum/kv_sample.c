/* Maintains the key sample of each shard; see kv_sample.h. Apply thread, except for the functions
 * of that header.
 *
 *   OFF      -> TRACKED    the shard is known to be empty       kv__sample_start_empty
 *   OFF      -> TRACKED    a migration brings the sample along  kv__apply_install
 *   OFF      -> COUNTING   the scrub marks the shard            kv__sample_mark
 *   COUNTING -> TRACKED    the replicas agree on the mark       kv__sample_judge
 *   TRACKED <-> MISMATCH   a majority has checked its store     kv__sample_judge
 *   TRACKED  -> MISMATCH   a backup has found a mismatch        KV_COMMAND_SAMPLE_MISMATCH
 *   any      -> OFF        a split or merge, unless MISMATCH    kv__sample_transfer
 *   MISMATCH -> OFF        the operator accepts the loss        KV_COMMAND_SAMPLE_RESET
 *
 * Every sample is OFF before KV_COMMAND_SAMPLE_ENABLE, so that older versions can read the records.
 *
 * Invariant: a write changes the sample by exactly as much as it changes the store, because it
 * subtracts the row that the store has and adds the new one. The difference between sample and
 * store therefore changes only when the store loses or alters a row by itself, and no later write
 * hides it. The sums wrap around and nothing asserts on them: replicas whose stores differ get
 * different samples, which only the scrub and the backup look at.
 *
 * A migration to a group whose upgrade to 0.3 is not finalized drops the sample, so it hides an
 * earlier loss on all replicas.
 *
 * A bulk load carries its sample in the log entry. A migration transfers the sample and its
 * state, because recomputing it would hide a loss. */
#include "shardkv/machine/checksum/kv_sample.h"

#include "base/log.h"
#include "base/mutant.h"
#include "shardkv/machine/kv_machine_internal.h"
#include "shardkv/machine/migration/move_rows.h"

#include <inttypes.h>

/* ---- rows ---- */

struct sample_sums kv__sample_of_row(const struct kv_machine *machine, uint32_t shard,
                                     struct bytes store_key, struct bytes stored)
{
    struct bytes key =
        bytes_of(store_key.data + KEY_PREFIX_BYTES, store_key.size - KEY_PREFIX_BYTES);
    if (!kv__is_sampled(machine, overlay_key_hash(shard, key))) {
        return (struct sample_sums){0};
    }
    return (struct sample_sums){.rows = 1, .checksum = move_row_hash(store_key, stored)};
}

int kv__sample_write(struct kv_machine *machine, const struct overlay_row *row,
                     struct bytes store_key)
{
    struct key_sample *sample = &machine->shards[row->shard].sample;
    if (sample->state == KEY_SAMPLE_OFF) {
        return 0;
    }
    struct store_value old;
    int error = machine->store.ops->get(machine->store.store, NULL, store_key, &old);
    if (error == 0) {
        sample->sums.rows--;
        sample->sums.checksum -= move_row_hash(store_key, old.bytes);
        machine->store.ops->value_release(machine->store.store, &old);
    } else if (error != ERR_NOT_FOUND) {
        return error;
    }
    if (!row->deleted) {
        buf_clear(&machine->scratch);
        data_row_encode(
            (struct data_row){.version = row->version, .end_ms = row->end_ms, .value = row->value},
            &machine->scratch);
        sample->sums.rows++;
        sample->sums.checksum += move_row_hash(store_key, buf_view(&machine->scratch));
    }
    kv__shard_touch(machine, row->shard);
    return 0;
}

/* ---- state transitions ---- */

static void set_sample(struct kv_machine *machine, uint32_t shard, struct key_sample sample)
{
    machine->shards[shard].sample = sample;
    kv__shard_touch(machine, shard);
    machine->table_dirty = true;
}

/* In the other states the rows are still arriving, or are being deleted. */
static bool has_all_rows(const struct shard_record *record)
{
    return record->state == SHARD_SERVING || record->state == SHARD_FROZEN;
}

static bool has_mismatch(const struct shard_record *record)
{
    return has_all_rows(record) && record->sample.state == KEY_SAMPLE_MISMATCH;
}

void kv__sample_start_empty(struct kv_machine *machine, uint32_t shard)
{
    if (machine->scrub.samples_enabled) {
        set_sample(machine, shard, (struct key_sample){.state = KEY_SAMPLE_TRACKED});
    }
}

void kv__sample_start_if_unwritten(struct kv_machine *machine, uint32_t shard)
{
    const struct shard_record *record = &machine->shards[shard];
    if (record->state == SHARD_SERVING && record->version == 0 &&
        record->sample.state == KEY_SAMPLE_OFF) {
        kv__sample_start_empty(machine, shard);
    }
}

void kv__sample_fill(struct kv_machine *machine, const struct kv_command *command)
{
    struct key_sample *sample = &machine->shards[command->shard].sample;
    if (sample->state == KEY_SAMPLE_OFF) {
        return;
    }
    if (command->kind == KV_COMMAND_FILL_SAMPLED) {
        sample_sums_add(&sample->sums, command->sample.sums);
    } else { /* built before samples were enabled: the shard needs a new baseline */
        set_sample(machine, command->shard, (struct key_sample){0});
    }
}

/* A known loss may be in either part, and stays reported until the operator accepts it. */
void kv__sample_transfer(struct kv_machine *machine, uint32_t from, uint32_t to)
{
    struct key_sample sample = {0};
    if (has_mismatch(&machine->shards[from]) || has_mismatch(&machine->shards[to])) {
        sample = (struct key_sample){KEY_SAMPLE_MISMATCH, {.checksum = 1}}; /* matches no store */
    }
    set_sample(machine, from, sample);
    set_sample(machine, to, sample);
}

void kv__sample_mark(struct kv_machine *machine, uint32_t shard)
{
    const struct shard_record *record = &machine->shards[shard];
    if (machine->scrub.samples_enabled && has_all_rows(record) &&
        !key_sample_is_complete(&record->sample)) {
        set_sample(machine, shard, (struct key_sample){.state = KEY_SAMPLE_COUNTING});
    }
}

static void set_check_result(struct kv_machine *machine, uint32_t shard,
                             enum key_sample_state result)
{
    const struct shard_record *record = &machine->shards[shard];
    if (!has_all_rows(record) || !key_sample_is_complete(&record->sample)) {
        return;
    }
    if (result == KEY_SAMPLE_MISMATCH) {
        log_event(LOG_ERROR, "sample.mismatch", "shard=%" PRIu32, shard);
    }
    if (result != record->sample.state) {
        set_sample(machine, shard, (struct key_sample){result, record->sample.sums});
    }
}

void kv__sample_judge(struct kv_machine *machine, uint32_t shard, const struct key_sample *result)
{
    struct key_sample sample = machine->shards[shard].sample;
    if (key_sample_is_complete(result)) {
        set_check_result(machine, shard, result->state);
    } else if (result->state == KEY_SAMPLE_COUNTING && sample.state == KEY_SAMPLE_COUNTING) {
        sample.state = KEY_SAMPLE_TRACKED;
        sample_sums_add(&sample.sums, result->sums);
        set_sample(machine, shard, sample);
    }
}

static void enable(struct kv_machine *machine)
{
    machine->scrub.samples_enabled = true;
    kv__write_scrub(machine);
    for (uint32_t shard = 0; shard < machine->shard_count; shard++) {
        kv__sample_start_if_unwritten(machine, shard);
    }
}

static void reset_mismatches(struct kv_machine *machine)
{
    for (uint32_t shard = 0; shard < machine->shard_count; shard++) {
        if (has_mismatch(&machine->shards[shard])) {
            log_event(LOG_WARN, "sample.loss_accepted", "shard=%" PRIu32, shard);
            set_sample(machine, shard, (struct key_sample){0});
        }
    }
}

int kv__apply_sample(struct kv_machine *machine, const struct kv_command *command, int *answer)
{
    if (command->kind == KV_COMMAND_SAMPLE_ENABLE) {
        enable(machine);
    } else if (command->kind == KV_COMMAND_SAMPLE_RESET) {
        reset_mismatches(machine);
    } else if (command->shard >= machine->shard_count) {
        *answer = ERR_SHARD_RANGE;
    } else {
        set_check_result(machine, command->shard, KEY_SAMPLE_MISMATCH);
    }
    return 0;
}

/* ---- any thread ---- */

struct key_sample kv_sample_check(struct kv_machine *machine, uint32_t shard, uint64_t index)
{
    struct key_sample result = {0};
    pthread_mutex_lock(&machine->state_mutex);
    const struct kv_mark *mark = kv__mark_find(machine, shard, index);
    if (mark != NULL && mark->counted && key_sample_is_complete(&mark->expected)) {
        result.sums = mark->expected.sums;
        result.state =
            sample_sums_equal(mark->sums.sample, result.sums) || MUTANT(key_sample_not_compared)
                ? KEY_SAMPLE_TRACKED
                : KEY_SAMPLE_MISMATCH;
    }
    pthread_mutex_unlock(&machine->state_mutex);
    return result;
}

struct key_sample kv__sample_expected(const struct kv_machine *machine, uint32_t shard)
{
    const struct shard_record *record = &machine->shards[shard];
    return has_all_rows(record) ? record->sample : (struct key_sample){0};
}

struct key_sample kv_sample_of_frozen(struct kv_machine *machine, uint32_t shard, uint64_t number)
{
    struct key_sample sample = {0};
    struct kv_table *table = kv_machine_table(machine);
    const struct shard_record *record = shard < table->shard_count ? &table->shards[shard] : NULL;
    if (record != NULL && record->state == SHARD_FROZEN && record->number == number &&
        key_sample_is_complete(&record->sample)) {
        sample = record->sample;
    }
    kv_table_unref(table);
    return sample;
}

uint32_t kv_sample_next_mismatch(const struct kv_table *table, uint32_t from)
{
    for (uint32_t shard = from; shard < table->shard_count; shard++) {
        if (has_mismatch(&table->shards[shard])) {
            return shard;
        }
    }
    return SHARD_COUNT_MAX;
}

uint32_t kv_sample_next_incomplete(const struct kv_table *table, uint32_t from)
{
    for (uint32_t shard = from; shard < table->shard_count; shard++) {
        const struct shard_record *record = &table->shards[shard];
        if (record->state == SHARD_SERVING && !key_sample_is_complete(&record->sample)) {
            return shard;
        }
    }
    return SHARD_COUNT_MAX;
}
