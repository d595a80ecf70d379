/* A shard's life, the part of config and source: transitions of proto/config.h but Install. Apply
 * thread; every outcome follows from the command and the replicated state.
 *
 *   ABSENT   -> SERVING, PULLING   config_gain
 *   FROZEN   -> SERVING            config_gain: ours again, and nobody had it meanwhile
 *   SERVING  -> SERVING, leaving   config_lose: served until its new owner has a copy (kv_live.c)
 *   SERVING  -> FROZEN             config_lose: in a CONFIG entry of 0.1.0, or nobody owns it
 *   FROZEN   -> FROZEN             config_lose: had no owner, now has; the fence is the new config
 *   PULLING  -> ABSENT             config_lose: it was given up
 *   FROZEN   -> DROPPING           kv__apply_drop
 *   DROPPING -> ABSENT             kv__apply_step
 *   PULLING  -> SERVING, PULLING   kv_install.c
 *   copied ahead of a config       kv_ahead.c */
#include "shardkv/machine/kv_machine_internal.h"

#include "base/codec.h"
#include "base/log.h"
#include "base/metrics.h"
#include "base/mutant.h"
#include "shardkv/machine/migration/config_skip.h"
#include "shardkv/machine/ranges/kv_ranges.h"

#include <inttypes.h>
#include <stdlib.h>

METRIC(config_applied_count, COUNTER, "configs applied by this group");
METRIC(shard_frozen_count, COUNTER, "shards frozen");
METRIC(shard_dropped_count, COUNTER, "shards dropped with all their rows");
METRIC(session_expired_count, COUNTER, "client sessions expired");

static void trace(const struct kv_machine *machine, uint32_t shard, const char *event)
{
    const struct shard_record *record = &machine->shards[shard];
    log_event(LOG_INFO, event, "shard=%u state=%s config=%" PRIu64 " peer_group=%" PRIu64,
              (unsigned)shard, shard_state_name(record->state), record->number, record->peer_group);
}

/* ---- configs ---- */

static uint64_t config_number(const struct kv_machine *machine)
{
    return machine->config == NULL ? 0 : config_share_get(machine->config)->number;
}

/* `on`: by the rules of KV_COMMAND_CONFIG_ON. */
static bool may_take(const struct kv_machine *machine, const struct config *config, bool on)
{
    for (uint32_t i = 0; i < machine->shard_count; i++) {
        const struct shard_record *record = &machine->shards[i];
        if (!(on ? shard_record_lets_take(record, config, i, machine->options.group_id)
                 : shard_record_is_settled(record))) {
            return false;
        }
    }
    return true;
}

int kv__serves(const struct kv_machine *machine, const struct shard_record *record)
{
    int error = shard_record_serves(record);
    return error == 0 && config_number(machine) < machine->serves_from ? ERR_SHARD_MOVING : error;
}

static bool receives_keys(const struct kv_machine *machine, const struct config *config,
                          uint32_t shard)
{
    const struct config_step step = kv__config_step(machine, config);
    struct key_transfer transfer;
    return config_step_transfer(&step, shard, &transfer) || config_step_creates(&step, shard);
}

/* A config that gives us back what is said to be here, while it is not, would serve an empty shard:
 * it is refused, and the group stays where it is until a person looks. */
static int config_judge(const struct kv_machine *machine, const struct config *config,
                        enum kv_command_kind kind)
{
    uint64_t current = config_number(machine);
    bool on = kind != KV_COMMAND_CONFIG;
    bool follows =
        config->number == current + 1 ||
        (kind == KV_COMMAND_CONFIG_SKIP &&
         config_skip_is_safe(machine->config, machine->shards, config, machine->options.group_id));
    if (config->number <= current) {
        return ERR_EXISTS;
    }
    if ((!follows && !MUTANT(config_skipped)) || config->shard_count == 0 ||
        (machine->config != NULL && (config->map->hash_count != machine->map->hash_count ||
                                     config->shard_count < machine->shard_count))) {
        return ERR_INVALID;
    }
    if (!may_take(machine, config, on) && !MUTANT(config_applied_during_migration)) {
        return ERR_BUSY;
    }
    for (uint32_t i = 0; i < config->shard_count; i++) {
        bool absent = i >= machine->shard_count || machine->shards[i].state == SHARD_ABSENT ||
                      shard_record_is_ahead(&machine->shards[i]);
        if (absent && !MUTANT(lost_shard_served_empty) &&
            config->owners[i] == machine->options.group_id &&
            config->sources[i] == machine->options.group_id && !receives_keys(machine, config, i)) {
            log_event(LOG_ERROR, "config.contradiction", "config=%" PRIu64 " shard=%u",
                      config->number, (unsigned)i);
            return ERR_INVALID;
        }
    }
    return 0;
}

static void config_gain(struct kv_machine *machine, const struct config *config, uint32_t shard)
{
    struct shard_record *record = &machine->shards[shard];
    if (record->state == SHARD_SERVING) {
        if (record->generation != 0 && !shard_record_ignores(record, config->number)) {
            record->generation = 0; /* it was taken back, and this config says so */
            kv__shard_touch(machine, shard);
        }
        return;
    }
    if (shard_record_is_ahead(record)) {
        kv__ahead_gain(machine, config, shard);
        return;
    }
    if (record->bounds == NULL && receives_keys(machine, config, shard)) {
        /* The group lacks the donor's rows, so this part of them is given up too. */
        *record = (struct shard_record){.state = SHARD_PULLING, .number = config->number};
        kv__shard_touch(machine, shard);
        return;
    }
    uint64_t source = config->sources[shard];
    if (shard_record_is_given_up(record) && source == machine->options.group_id) {
        return; /* still not here, whatever the config after ours says */
    }
    bool ours = record->state == SHARD_FROZEN || source == 0 || MUTANT(shard_gained_without_rows);
    if (ours && record->state != SHARD_FROZEN) {
        change_log_forget_shard(machine->changes, shard); /* it starts empty, without a history */
        kv__sample_start_empty(machine, shard);
        kv__suspect_shard(machine, shard);
    }
    bool thaws = record->state == SHARD_FROZEN;
    record->generation = ours ? 0 : record->generation;
    record->state = ours ? SHARD_SERVING : SHARD_PULLING;
    key_index_reset_shard(&machine->key_index, shard);
    record->number = config->number;
    record->peer_group = ours ? 0 : source;
    record->frozen_ms = 0;
    record->clearing = record->noted_from != 0 || record->noted_to != 0;
    record->noted_to = 0;
    kv__note_end(machine, shard);
    if (thaws) {
        kv__floor_shard_served(machine, shard);
    }
    trace(machine, shard, ours ? "shard.serving" : "shard.pulling");
}

/* `live`: by the rules of KV_COMMAND_CONFIG_ON. */
static void config_lose(struct kv_machine *machine, const struct config *config, uint32_t shard,
                        uint64_t time_ms, bool live)
{
    struct shard_record *record = &machine->shards[shard];
    uint64_t owner = config->owners[shard];
    if (shard_record_is_ahead(record) || shard_record_is_given_away(record)) {
        return; /* kv__apply_job; who it was given to has still to take it, or we to delete it */
    }
    if (shard_record_is_given_up(record)) {
        if (owner == 0) {
            return; /* the next config may give it to us as if it had been here all the time */
        }
        shard_record_clear(record);
        kv__shard_touch(machine, shard);
        trace(machine, shard, "shard.given_up");
        return;
    }
    if (shard_record_ignores(record, config->number)) {
        return;
    }
    if (record->state == SHARD_SERVING && record->ahead_group != owner) {
        kv__ahead_end(machine, shard); /* else what was noted for it goes on being so */
    }
    if (record->state == SHARD_SERVING && live && owner != 0) {
        record->number = config->number;
        record->peer_group = owner;
        record->generation = 0;
        kv__shard_touch(machine, shard);
        trace(machine, shard, "shard.leaving");
        return;
    }
    bool freezes = record->state == SHARD_SERVING;
    bool refenced = record->state == SHARD_FROZEN && owner != 0;
    if (!freezes && !refenced) {
        return;
    }
    shard_record_freeze(record);
    if (MUTANT(source_drops_before_copy) && owner != 0) {
        record->state = SHARD_DROPPING;
    }
    record->number = config->number;
    record->peer_group = owner;
    record->clearing = live && owner != 0;
    record->generation = 0;
    if (freezes) {
        record->frozen_ms = time_ms;
        metric_add(&shard_frozen_count, 1);
    }
    if (!MUTANT(freeze_not_written)) {
        kv__shard_touch(machine, shard);
    }
    trace(machine, shard, "shard.frozen");
}

int kv__apply_config(struct kv_machine *machine, const struct kv_command *command, uint64_t time_ms,
                     int *answer)
{
    struct config *config = NULL;
    *answer = config_decode(command->config, &config);
    if (*answer != 0) {
        return 0;
    }
    bool on = command->kind != KV_COMMAND_CONFIG;
    *answer = config_judge(machine, config, command->kind);
    int error = *answer == 0 ? kv__ranges_prepare(machine, config, answer) : 0;
    if (*answer != 0 || error != 0) {
        config_free(config);
        return error;
    }
    kv__grow(machine, config->map);
    if (machine->config == NULL) {
        machine->serves_from =
            command->number > config->number && !MUTANT(wiped_group_serves_old_config)
                ? command->number
                : config->number;
        uint8_t serves_from[sizeof(uint64_t)];
        store_u64(serves_from, machine->serves_from);
        machine->store.ops->batch_put(machine->batch, key_serves_from(),
                                      bytes_of(serves_from, sizeof(serves_from)));
    }
    error = kv__ranges_change(machine, config, command->clock_us);
    if (error != 0) {
        config_free(config);
        return error;
    }
    kv__floor_take_config(machine, command, config);
    for (uint32_t i = 0; i < config->shard_count; i++) {
        if (config->owners[i] == machine->options.group_id) {
            config_gain(machine, config, i);
        } else {
            config_lose(machine, config, i, time_ms, on);
        }
        if (on) {
            kv__apply_job(machine, config, i);
        }
    }
    kv__ranges_finish(machine, config, command->clock_us);
    config_share_unref(machine->config);
    machine->config = config_share_create(config);
    machine->map = config->map;
    machine->store.ops->batch_put(machine->batch, key_config(), command->config);
    machine->batch_meta = true;
    machine->table_dirty = true;
    metric_add(&config_applied_count, 1);
    log_event(LOG_INFO, "config.applied", "config=%" PRIu64, config->number);
    return 0;
}

/* ---- the source ------------------------------------------------------------------------------ */

int kv__source_check(const struct shard_record *record, uint64_t number_here, uint64_t number,
                     uint64_t to_group)
{
    if (number_here < number) {
        return ERR_CONFIG_BEHIND;
    }
    if (shard_record_ignores(record, number)) {
        return ERR_NOT_FOUND; /* taken back */
    }
    if (record->number == number && (record->is_suspect || record->has_other_bounds) &&
        !shard_record_is_released(record)) {
        return ERR_BUSY;
    }
    if (record->number == number && record->tombstones != NULL && record->state != SHARD_DROPPING) {
        return ERR_BUSY; /* the destination would serve the hidden rows */
    }
    if (shard_record_is_leaving(record) && record->number == number) {
        return record->peer_group == to_group ? ERR_CONFIG_BEHIND
                                              : ERR_INVALID; /* not frozen yet */
    }
    if (record->state == SHARD_FROZEN && (record->number == number || MUTANT(late_drop_accepted))) {
        return (record->peer_group == to_group && to_group != 0) ||
                       MUTANT(drop_from_wrong_group_accepted)
                   ? 0
                   : ERR_INVALID;
    }
    if (number_here > number) {
        return ERR_NOT_FOUND; /* that config was settled here: what it took was dropped */
    }
    /* Under this very config: gone already, or never taken from us by it. */
    if (MUTANT(unfrozen_shard_exported) && record->state != SHARD_ABSENT &&
        record->state != SHARD_DROPPING) {
        return 0;
    }
    return record->state == SHARD_ABSENT || record->state == SHARD_DROPPING ? ERR_NOT_FOUND
                                                                            : ERR_INVALID;
}

void kv__drop_shard(struct kv_machine *machine, uint32_t shard)
{
    struct shard_record *record = &machine->shards[shard];
    record->state = SHARD_DROPPING;
    record->clearing = false;
    record->is_suspect = false;
    kv__mark_drop_live(machine, shard);
    kv__shard_touch(machine, shard);
    machine->table_dirty = true;
    trace(machine, shard, "shard.dropping");
}

int kv__apply_drop(struct kv_machine *machine, const struct kv_command *command, int *answer)
{
    struct shard_record *record = kv__shard(machine, command->shard);
    if (record == NULL) {
        *answer = machine->config == NULL || config_number(machine) < command->number
                      ? ERR_CONFIG_BEHIND
                      : ERR_SHARD_RANGE;
        return 0;
    }
    *answer = kv__source_check(record, config_number(machine), command->number, command->group);
    if (*answer == ERR_NOT_FOUND) {
        *answer = 0; /* done before: a repeated or late drop changes nothing */
    } else if (*answer == 0) {
        kv__drop_shard(machine, command->shard);
    }
    return 0;
}

static int step_finish(struct kv_machine *machine, uint32_t shard)
{
    struct shard_record *record = &machine->shards[shard];
    if (!MUTANT(drop_leaves_cached_sessions)) {
        session_cache_drop_shard(&machine->sessions, shard);
    }
    txn_table_drop_shard(&machine->txns, shard);
    key_index_reset_shard(&machine->key_index, shard);
    if (record->state == SHARD_DROPPING) {
        struct store_key agreed;
        key_of_agreed(shard, &agreed);
        machine->store.ops->batch_delete(machine->batch, store_key_view(&agreed));
        machine->batch_meta = true;
        kv__reclaim_later(machine, shard);
        shard_record_clear(record);
        metric_add(&shard_dropped_count, 1);
        trace(machine, shard, "shard.absent");
    } else {
        record->clearing = false;
        blob_unref(record->last_row);
        record->last_row = NULL;
    }
    if (shard_record_is_given_up(record)) {
        blob_unref(record->bounds); /* another copy may now use its keys */
        record->bounds = NULL;
    }
    return 0;
}

/* What was noted for a destination that did not get the shard is gone. */
static void notes_finish(struct shard_record *record)
{
    record->clearing = false;
    shard_record_set_last_row(record, BYTES_EMPTY);
}

struct step_budget { /* what a step may still delete */
    uint32_t rows;   /* 0: it is over */
    uint64_t bytes;
};

static void spend(struct step_budget *budget, uint64_t row_bytes)
{
    budget->bytes -= row_bytes < budget->bytes ? row_bytes : budget->bytes;
    budget->rows = budget->bytes > 0 ? budget->rows - 1 : 0;
}

bool kv__not_deleted(const struct shard_record *record, struct shard_copy copy,
                     enum key_space space, struct store_key *from, struct store_key *to)
{
    shard_copy_range(copy, space, from, to);
    struct bytes cursor = shard_record_last_row(record);
    if (cursor.size > 0 && cursor.data[0] == (uint8_t)space) {
        bool valid = shard_copy_row(copy, cursor, from);
        ASSERT(valid);
        from->data[from->size++] = 0; /* the first key that sorts after it */
    }
    return cursor.size == 0 || cursor.data[0] <= (uint8_t)space;
}

/* Deletes rows of one space after the record's cursor, and moves the cursor. */
static int delete_rows(struct kv_machine *machine, enum key_space space, uint32_t shard,
                       struct step_budget *budget)
{
    const struct store_ops *ops = machine->store.ops;
    struct store_key from;
    struct store_key to;
    if (!kv__not_deleted(&machine->shards[shard], kv__copy(machine, shard), space, &from, &to)) {
        return 0;
    }
    struct store_iterator *iterator = ops->iterator_create(
        machine->store.store, NULL, store_key_view(&from), store_key_view(&to));
    struct store_key last = {.size = 0};
    while (budget->rows > 0 && ops->iterator_valid(iterator)) {
        struct bytes key = ops->iterator_key(iterator);
        ops->batch_delete(machine->batch, key);
        machine->batch_rows = true;
        spend(budget, key.size + ops->iterator_value(iterator).size);
        if (budget->rows == 0) {
            row_key_of(key, &last);
        }
        ops->iterator_next(iterator);
    }
    int error = ops->iterator_error(iterator);
    ops->iterator_destroy(iterator);
    if (last.size > 0) {
        shard_record_set_last_row(&machine->shards[shard], store_key_view(&last));
    }
    return error;
}

int kv__apply_step(struct kv_machine *machine, const struct kv_command *command, int *answer)
{
    struct shard_record *record = kv__shard(machine, command->shard);
    bool stays = record != NULL && record->state == SHARD_SERVING;
    bool steps = record != NULL &&
                 (record->number == command->number || MUTANT(late_delete_step_accepted)) &&
                 (record->state == SHARD_DROPPING ||
                  ((record->state == SHARD_PULLING || stays) && record->clearing));
    if (!steps) {
        *answer = 0; /* finished by another driver */
        return 0;
    }
    struct step_budget budget = {.rows = KV_STEP_ROWS_MAX,
                                 .bytes = command->kind == KV_COMMAND_SHORT_STEP ? KV_STEP_BYTES_MAX
                                                                                 : UINT64_MAX};
    int error = delete_rows(machine, KEY_SPACE_CHANGE, command->shard, &budget);
    if (error == 0 && !stays) {
        kv__sort_buffered_ranges(machine, command->shard);
        error = delete_rows(machine, KEY_SPACE_DATA, command->shard, &budget);
    }
    if (error == 0 && !stays) {
        error = delete_rows(machine, KEY_SPACE_END, command->shard, &budget);
    }
    if (error == 0 && !stays) {
        error = delete_rows(machine, KEY_SPACE_REQUEST, command->shard, &budget);
    }
    if (error == 0 && !stays) {
        error = delete_rows(machine, KEY_SPACE_REQUEST_ID, command->shard, &budget);
    }
    if (error == 0 && !stays && !MUTANT(drop_leaves_sessions)) {
        error = delete_rows(machine, KEY_SPACE_SESSION, command->shard, &budget);
    }
    if (error == 0 && !stays) {
        error = delete_rows(machine, KEY_SPACE_TXN, command->shard, &budget);
    }
    if (error == 0 && budget.rows > 0 && stays) {
        notes_finish(record);
    } else if (error == 0 && (budget.rows > 0 || MUTANT(drop_leaves_rows))) {
        error = step_finish(machine, command->shard);
    }
    kv__shard_touch(machine, command->shard);
    machine->table_dirty = true;
    *answer = 0;
    return error;
}

int kv__apply_drop_confirmed(struct kv_machine *machine, const struct kv_command *command,
                             int *answer)
{
    *answer = 0;
    if (command->shard < machine->shard_count &&
        kv__pending_remove(machine, command->shard, command->number)) {
        struct store_key key;
        key_of_pending(command->shard, command->number, &key);
        machine->store.ops->batch_delete(machine->batch, store_key_view(&key));
        machine->batch_meta = true;
    }
    return 0;
}

/* ---- session expiry -------------------------------------------------------------------------- */

/* Judges the session row the iterator stands at; deletes it when its time is over. */
static int expire_row(struct kv_machine *machine, struct bytes key, struct bytes value,
                      uint64_t time_ms, uint64_t *client_id)
{
    uint32_t shard = 0;
    struct session session;
    session_init(&session);
    if (!key_parse_session(key, &shard, client_id) || session_decode(value, &session) != 0) {
        session_deinit(&session);
        return ERR_CORRUPT;
    }
    if (session_is_expired(&session,
                           MUTANT(session_expiry_ignores_log_time) ? UINT64_MAX : time_ms)) {
        machine->store.ops->batch_delete(machine->batch, key);
        machine->batch_rows = true;
        if (!MUTANT(expired_session_stays_cached)) {
            session_cache_drop(&machine->sessions, shard, *client_id);
        }
        ASSERT_CMP(machine->shards[shard].session_count, >, 0);
        machine->shards[shard].session_count--;
        metric_add(&session_expired_count, 1);
    }
    session_deinit(&session);
    return 0;
}

int kv__apply_expire(struct kv_machine *machine, const struct kv_command *command, uint64_t time_ms,
                     int *answer)
{
    struct shard_record *record = kv__shard(machine, command->shard);
    *answer = record == NULL                          ? ERR_SHARD_RANGE
              : MUTANT(frozen_shard_expires_sessions) ? 0
                                                      : shard_record_serves(record);
    if (*answer != 0) {
        return 0;
    }
    const struct store_ops *ops = machine->store.ops;
    struct store_key from;
    struct store_key to;
    key_range(KEY_SPACE_SESSION, command->shard, &from, &to);
    key_of_session(command->shard, record->expire_from, &from);
    struct store_iterator *iterator = ops->iterator_create(
        machine->store.store, NULL, store_key_view(&from), store_key_view(&to));
    uint64_t next = record->expire_from;
    int error = 0;
    for (uint32_t i = 0; i < KV_EXPIRE_ROWS_MAX && error == 0 && ops->iterator_valid(iterator);
         i++) {
        uint64_t client_id = 0;
        error = expire_row(machine, ops->iterator_key(iterator), ops->iterator_value(iterator),
                           time_ms, &client_id);
        next = client_id + 1;
        ops->iterator_next(iterator);
    }
    if (error == 0) {
        error = ops->iterator_error(iterator);
    }
    record->expire_from = ops->iterator_valid(iterator) ? next : 0; /* 0: the round is complete */
    ops->iterator_destroy(iterator);
    kv__shard_touch(machine, command->shard);
    machine->table_dirty = true;
    return error;
}

/* ---- numbers of deletes ---------------------------------------------------------------------- */

int kv__apply_number_deletes(struct kv_machine *machine)
{
    if (machine->deletes_numbered) {
        return 0; /* two leaders may have asked for it */
    }
    machine->deletes_numbered = true;
    machine->table_dirty = true;
    machine->store.ops->batch_put(machine->batch, key_deletes_numbered(), BYTES_EMPTY);
    machine->batch_meta = true;
    return 0;
}
