/* After a transfer, the receiver inherits the donor's state that is not stored by key:
 *
 *   expiry index      The entries of the transferred keys move. An entry that becomes due first is
 *                     passed on when the donor removes its expired rows.
 *   sessions          All are merged into the receiver's, because a result does not name its key.
 *   request records   All are copied, for the same reason. The donor's own expire as usual.
 *
 * Each KV_COMMAND_INHERIT does a bounded step. Until a phase ends, the receiver also consults the donor. */
#include "shardkv/machine/ranges/kv_ranges.h"

#include "base/mutant.h"
#include "shardkv/machine/request/kv_requests.h"

/* Costs are in skipped index entries. Skipping must outpace the entries that clients add to the donor. */
enum {
    STEP_COST_MAX = 8192,
    WRITE_COST = 8,
    LOOKUP_COST = 32,
    BYTES_PER_COST = 64,
};

struct step {
    struct kv_machine *machine;
    uint32_t donor;
    uint32_t receiver;
    size_t cost;
};

void kv__cover_donor_expiries(struct kv_machine *machine, uint32_t shard)
{
    uint32_t donor = kv__donor(machine, shard, INHERIT_EXPIRIES);
    uint64_t end_ms = donor != 0 ? machine->shards[donor].first_end_ms : 0;
    struct shard_record *record = &machine->shards[shard];
    if (end_ms != 0 && (record->first_end_ms == 0 || end_ms < record->first_end_ms)) {
        record->first_end_ms = end_ms;
    }
}

void kv__inherit_begin(struct kv_machine *machine, const struct key_transfer *transfer)
{
    struct shard_record *donor = &machine->shards[transfer->from];
    struct shard_record *receiver = &machine->shards[transfer->to];
    ASSERT(donor->inheritance.partner == 0);
    ASSERT(receiver->inheritance.partner == 0);
    donor->inheritance.partner = transfer->to;
    receiver->inheritance = (struct inheritance){
        .partner = transfer->from, .phase = INHERIT_EXPIRIES, .last_request = donor->requests.last};
    kv__cover_donor_expiries(machine, transfer->to);
}

bool kv__pass_expiry(struct kv_machine *machine, uint32_t shard, uint64_t end_ms, struct bytes key)
{
    uint32_t receiver = machine->shards[shard].inheritance.partner;
    if (receiver == 0 || key_interval_has(kv__copy(machine, shard).keys, key)) {
        return false;
    }
    if (machine->shards[shard].state == SHARD_FROZEN) { /* a repair may have several receivers */
        receiver = shard_map_find(machine->map, key);
        if (kv__donor(machine, receiver, INHERIT_EXPIRIES) != shard) {
            return false;
        }
    }
    kv__file_end(machine, shard, key, end_ms, 0);
    kv__file_end(machine, receiver, key, 0, MUTANT(expiry_not_inherited) ? 0 : end_ms);
    return true;
}

/* ---- one row of the donor ---- */

static int inherit_expiry(struct step *step, struct store_row row)
{
    uint64_t end_ms = 0;
    struct bytes key;
    if (!key_parse_end(row.key, &end_ms, &key)) {
        return ERR_CORRUPT;
    }
    step->cost += kv__pass_expiry(step->machine, step->donor, end_ms, key) ? WRITE_COST : 1;
    return 0;
}

/* Ignores the limit on sessions: refusing one would let a retry execute again. */
static int merge_session(struct step *step, uint64_t client_id, const struct session *session)
{
    struct kv_machine *machine = step->machine;
    struct session_entry *entry = NULL;
    int error =
        session_cache_get(&machine->sessions, &machine->store, step->receiver, client_id, &entry);
    if (error == ERR_NOT_FOUND) {
        entry = session_cache_add(&machine->sessions, step->receiver, client_id);
        machine->shards[step->receiver].session_count++;
    } else if (error != 0) {
        return error;
    }
    session_merge(&entry->session, session);
    session_cache_mark_dirty(&machine->sessions, entry);
    entry->cold = true; /* most inherited sessions belong to clients that have disconnected */
    step->cost += entry->session.count * sizeof(struct session_result) / BYTES_PER_COST;
    return 0;
}

static int inherit_session(struct step *step, struct store_row row)
{
    uint32_t shard = 0;
    uint64_t client_id = 0;
    struct session session;
    session_init(&session);
    bool valid =
        key_parse_session(row.key, &shard, &client_id) && session_decode(row.value, &session) == 0;
    int error = valid ? 0 : ERR_CORRUPT;
    if (valid && !session_is_expired(&session, step->machine->time_ms) &&
        !MUTANT(sessions_not_inherited)) {
        error = merge_session(step, client_id, &session);
    }
    session_deinit(&session);
    step->cost += LOOKUP_COST;
    return error;
}

static int inherit_row(struct step *step, struct store_row row)
{
    step->cost += (row.key.size + row.value.size) / BYTES_PER_COST;
    if (row.key.data[0] == KEY_SPACE_END) {
        return inherit_expiry(step, row);
    }
    if (row.key.data[0] == KEY_SPACE_SESSION) {
        return inherit_session(step, row);
    }
    step->cost += LOOKUP_COST;
    return kv__request_inherit(step->machine, step->receiver, row.value);
}

/* ---- steps ---- */

/* The donor's rows that the current phase has not seen yet. */
static void find_rest(const struct step *step, const struct inheritance *inheritance,
                      struct key_span *out)
{
    const struct shard_record *donor = &step->machine->shards[step->donor];
    if (inheritance->phase == INHERIT_EXPIRIES) {
        key_range(KEY_SPACE_END, step->donor, &out->from, &out->to);
        key_of_end(step->donor, donor->first_end_ms != 0 ? donor->first_end_ms : UINT64_MAX,
                   BYTES_EMPTY, &out->from);
    } else if (inheritance->phase == INHERIT_SESSIONS) {
        key_range(KEY_SPACE_SESSION, step->donor, &out->from, &out->to);
    } else {
        key_of_request(step->donor, donor->requests.expired + 1, &out->from);
        key_of_request(step->donor, inheritance->last_request + 1, &out->to);
    }
    if (inheritance->cursor != NULL &&
        bytes_compare(blob_view(inheritance->cursor), store_key_view(&out->from)) > 0) {
        store_key_set(&out->from, blob_view(inheritance->cursor));
    }
}

/* Sets *cursor if the step ends within the page. */
static int inherit_page(struct step *step, const struct key_span *page, struct blob **cursor)
{
    const struct store *store = &step->machine->store;
    struct store_iterator *iterator = store->ops->iterator_create(
        store->store, NULL, store_key_view(&page->from), store_key_view(&page->to));
    int error = 0;
    for (; error == 0 && store->ops->iterator_valid(iterator);
         store->ops->iterator_next(iterator)) {
        const struct store_row row = {.key = store->ops->iterator_key(iterator),
                                      .value = store->ops->iterator_value(iterator)};
        if (step->cost >= STEP_COST_MAX) {
            *cursor = blob_copy(row.key);
            break;
        }
        error = inherit_row(step, row);
    }
    error = error != 0 ? error : store->ops->iterator_error(iterator);
    store->ops->iterator_destroy(iterator);
    return error;
}

/* In pages, because an iterator collects all buffered rows of its range. Pages differ between
 * replicas, so they must not affect where the step ends. */
static int inherit_phase(struct step *step, struct inheritance *inheritance)
{
    struct key_span rest;
    find_rest(step, inheritance, &rest);
    blob_unref(inheritance->cursor);
    inheritance->cursor = NULL;
    int error = 0;
    while (error == 0 && inheritance->cursor == NULL &&
           bytes_compare(store_key_view(&rest.from), store_key_view(&rest.to)) < 0) {
        struct key_span page;
        key_span_copy(&page, &rest);
        kv__shorten(step->machine, NULL, &page, STEP_COST_MAX / WRITE_COST, false);
        error = inherit_page(step, &page, &inheritance->cursor);
        store_key_set(&rest.from, store_key_view(&page.to));
    }
    return error;
}

static void finish(const struct step *step)
{
    struct shard_record *donor = &step->machine->shards[step->donor];
    step->machine->shards[step->receiver].inheritance = (struct inheritance){0};
    donor->inheritance = (struct inheritance){0};
    if (donor->state == SHARD_FROZEN) {
        kv__repair_continue(step->machine, step->donor);
    } else if (key_interval_is_empty(shard_bounds_keys(donor->bounds))) {
        donor->first_end_ms = 0;
    }
    kv__shard_touch(step->machine, step->donor);
    step->machine->table_dirty = true;
}

int kv__apply_inherit(struct kv_machine *machine, const struct kv_command *command)
{
    struct shard_record *record = kv__shard(machine, command->shard);
    if (record == NULL || record->number != command->number ||
        record->inheritance.phase == INHERIT_NONE) {
        return 0; /* late or duplicate */
    }
    struct inheritance *inheritance = &record->inheritance;
    struct step step = {
        .machine = machine, .donor = inheritance->partner, .receiver = command->shard};
    kv__shard_touch(machine, command->shard);
    int error = inherit_phase(&step, inheritance);
    while (error == 0 && inheritance->cursor == NULL && inheritance->phase != INHERIT_REQUESTS) {
        inheritance->phase++;
        error = inherit_phase(&step, inheritance);
    }
    if (error == 0 && inheritance->cursor == NULL) {
        finish(&step);
    }
    return error;
}
