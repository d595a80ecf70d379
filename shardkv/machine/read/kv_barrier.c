/* See kv_barrier.h. Lock order: the apply lock, then barriers.mutex.
 *
 * Snapshots take no locks and do not wait for each other. A pause delays a read only by
 * prolonging a transaction that has locked its key. Unused barriers cost a write two atomic
 * loads, and a batch one mutex.
 *
 * A barrier on shards conflicts with any group transaction, and a linearizable one with a bulk
 * load. A barrier on keys does not see a bulk load. A key snapshot detects one by versions
 * newer than the Observe entry, and starts over.
 *
 * A leader spends at most 16 bytes on a key of a large key snapshot, and 64 MiB on all such
 * snapshots. Further ones wait. This limit, and that of 1,024 barriers, omit the other user who
 * holds the most, so one user cannot keep out the snapshots of others. */
#include "shardkv/machine/read/kv_barrier.h"

#include "base/limits/budget.h"
#include "base/mutant.h"
#include "base/rng.h"
#include "proto/ranges/snapshot_scope.h"
#include "shardkv/machine/kv_machine_internal.h"
#include "shardkv/machine/ranges/kv_tombstones.h"
#include "shardkv/machine/read/barrier_scope.h"
#include "shardkv/machine/read/key_filter.h"
#include "shardkv/machine/user_usage.h"

#include <stdlib.h>
#include <string.h>

/* Also counts the values that the client already has. Each further page may meet a conflict. */
enum { VALIDATE_READ_BYTES_MAX = 4 * VALUE_BYTES_MAX };

struct barrier_shard {
    uint32_t shard;
    bool read;
    bool coordinator;
    /* When it was observed; `version` when the barrier was closed, if it is: */
    uint64_t config_number;
    uint64_t version;
    uint64_t time_ms;
};

struct barrier {
    struct barrier *next;
    uint64_t id;
    uint64_t user;
    struct charge memory;
    const struct shard_map *map; /* by which its scope was checked; NULL: it has no shards yet */
    uint64_t client_map_version;
    uint64_t raised_ms;
    uint32_t pause_ms;
    uint64_t pause_until_ms; /* 0: it has not been asked to pause */
    uint64_t observation;    /* 0: not observed with this scope */
    bool linearizable;
    bool conflict;
    bool closed;
    struct barrier_shard *shards; /* ascending */
    uint32_t shard_count;
    struct bytes *keys; /* sorted; in `key_bytes` */
    uint32_t key_count;
    struct buf key_bytes;
    /* In place of `keys`: */
    struct key_filter *filter;
    uint32_t filter_count; /* 0: it is not on many keys */
    uint32_t added_count;  /* to the filter so far */
};

/* ---- one barrier's scope ---- */

static int compare_keys(const void *a, const void *b)
{
    return bytes_compare(*(const struct bytes *)a, *(const struct bytes *)b);
}

static int compare_shards(const void *a, const void *b)
{
    uint32_t left = ((const struct barrier_shard *)a)->shard;
    uint32_t right = ((const struct barrier_shard *)b)->shard;
    return left < right ? -1 : left > right;
}

static const struct barrier_shard *find_shard(const struct barrier *barrier, uint64_t shard)
{
    const struct barrier_shard wanted = {.shard = (uint32_t)shard};
    return shard >= SHARD_COUNT_MAX ? NULL
                                    : bsearch(&wanted, barrier->shards, barrier->shard_count,
                                              sizeof(wanted), compare_shards);
}

static bool reads_shard(const struct barrier *barrier, uint64_t shard)
{
    const struct barrier_shard *found = find_shard(barrier, shard);
    return found != NULL && found->read;
}

static bool has_coordinator(const struct barrier *barrier, uint32_t shard)
{
    const struct barrier_shard *found = find_shard(barrier, shard);
    return found != NULL && found->coordinator;
}

static bool is_on_keys(const struct barrier *barrier)
{
    return barrier->key_count > 0 || barrier->filter_count > 0;
}

static bool has_key(const struct barrier *barrier, struct bytes key)
{
    if (barrier->filter != NULL) {
        return key_filter_has(barrier->filter, key);
    }
    return bsearch(&key, barrier->keys, barrier->key_count, sizeof(key), compare_keys) != NULL;
}

static bool writes_key(const struct barrier *barrier, const struct txn_step *steps, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        if (txn_step_writes(&steps[i]) && has_key(barrier, steps[i].key)) {
            return true;
        }
    }
    return false;
}

static size_t barrier_bytes(const struct barrier *barrier)
{
    return barrier->shard_count * sizeof(*barrier->shards) +
           barrier->key_count * sizeof(*barrier->keys) + barrier->key_bytes.size;
}

static size_t filter_bytes(const struct barrier *barrier)
{
    return barrier->filter != NULL ? key_filter_bytes(barrier->filter_count) : 0;
}

static size_t barrier_count(const struct barrier *barrier)
{
    (void)barrier;
    return 1;
}

static void barrier_destroy(struct barrier *barrier)
{
    if (barrier != NULL) {
        charge_release(&barrier->memory);
        shard_map_unref(barrier->map);
        free(barrier->shards);
        free(barrier->keys);
        key_filter_destroy(barrier->filter);
        buf_deinit(&barrier->key_bytes);
        free(barrier);
    }
}

bool kv_barrier_is_linearizable(const struct msg_snapshot_request *request)
{
    return request->linearizable && request->keys.count == 0 && request->key_count == 0 &&
           request->prefix.size == 0 && request->after_key.size == 0 &&
           request->before_key.size == 0;
}

/* gives. The request's lists have passed barrier_scope_check. */
static struct barrier *barrier_create(const struct msg_snapshot_request *request)
{
    const struct msg_numbers *read = &request->shards;
    const struct msg_numbers *coordinators = &request->coordinators;
    struct barrier *barrier = mem_calloc(1, sizeof(*barrier));
    barrier->id = request->id;
    barrier->linearizable = kv_barrier_is_linearizable(request);
    barrier->shards = mem_calloc(read->count + coordinators->count + 1, sizeof(*barrier->shards));
    for (uint32_t r = 0, c = 0; r < read->count || c < coordinators->count;) {
        uint64_t next_read = r < read->count ? read->items[r] : UINT64_MAX;
        uint64_t next_coordinator = c < coordinators->count ? coordinators->items[c] : UINT64_MAX;
        uint64_t shard = next_read < next_coordinator ? next_read : next_coordinator;
        barrier->shards[barrier->shard_count++] =
            (struct barrier_shard){.shard = (uint32_t)shard,
                                   .read = shard == next_read,
                                   .coordinator = shard == next_coordinator};
        r += shard == next_read;
        c += shard == next_coordinator;
    }
    barrier->filter_count = request->key_count;
    barrier->key_count = request->keys.count;
    barrier->keys = mem_calloc(barrier->key_count + 1, sizeof(*barrier->keys));
    for (uint32_t i = 0; i < barrier->key_count; i++) {
        buf_append_bytes(&barrier->key_bytes, request->keys.items[i]);
    }
    size_t offset = 0;
    for (uint32_t i = 0; i < barrier->key_count; i++) {
        barrier->keys[i] = bytes_of(barrier->key_bytes.data + offset, request->keys.items[i].size);
        offset += barrier->keys[i].size;
    }
    qsort(barrier->keys, barrier->key_count, sizeof(*barrier->keys), compare_keys);
    return barrier;
}

/* ---- the set; with its mutex held ---- */

static struct barrier *find(const struct barrier_set *set, uint64_t id)
{
    struct barrier *barrier = set->first;
    while (barrier != NULL && barrier->id != id) {
        barrier = barrier->next;
    }
    return barrier;
}

static void publish(struct barrier_set *set)
{
    uint64_t until_ms = 0;
    uint32_t count = 0;
    for (const struct barrier *barrier = set->first; barrier != NULL; barrier = barrier->next) {
        until_ms = barrier->pause_until_ms > until_ms ? barrier->pause_until_ms : until_ms;
        count++;
    }
    atomic_store(&set->pause_until_ms, until_ms);
    atomic_store(&set->count, count);
}

/* gives; NULL: there is none */
static struct barrier *take_out(struct barrier_set *set, uint64_t id)
{
    struct barrier **link = &set->first;
    while (*link != NULL && (*link)->id != id) {
        link = &(*link)->next;
    }
    struct barrier *barrier = *link;
    if (barrier != NULL) {
        *link = barrier->next;
        publish(set);
    }
    return barrier;
}

static void put_in(struct barrier_set *set, struct barrier *barrier)
{
    barrier->next = set->first;
    set->first = barrier;
    publish(set);
}

/* How much of what `measure` counts is in use, as far as it limits `user`. */
static uint64_t used(const struct barrier_set *set, size_t (*measure)(const struct barrier *),
                     uint64_t user)
{
    struct user_usage usage = {0};
    for (const struct barrier *barrier = set->first; barrier != NULL; barrier = barrier->next) {
        user_usage_add(&usage, (struct user_amount){barrier->user, measure(barrier)});
    }
    return user_usage_finish(&usage, user);
}

/* ---- raising and removing ---- */

static int check_scope(struct kv_machine *machine, const struct msg_snapshot_request *request,
                       uint32_t *shard, struct barrier **out)
{
    struct kv_table *table = kv_machine_table(machine);
    int error = barrier_scope_check(table, request, shard);
    const struct shard_map *map = error == 0 ? shard_map_ref(table->map) : NULL;
    kv_table_unref(table);
    if (error != 0) {
        return error;
    }
    struct barrier *barrier = barrier_create(request);
    barrier->map = map;
    barrier->client_map_version = request->header.map_version;
    for (uint32_t i = 0; i < barrier->key_count; i++) {
        if (!reads_shard(barrier, shard_map_find(map, barrier->keys[i]))) {
            barrier_destroy(barrier);
            return ERR_INVALID;
        }
    }
    *out = barrier;
    return 0;
}

/* With the set's mutex held. NULL: there is no room. */
static struct barrier *add_filter_barrier(struct barrier_set *set,
                                          const struct msg_snapshot_request *request, uint64_t user)
{
    uint64_t bytes = used(set, filter_bytes, user) + key_filter_bytes(request->key_count);
    if (used(set, barrier_count, user) >= KV_BARRIERS_MAX || bytes > KV_BARRIER_FILTERS_BYTES_MAX) {
        return NULL;
    }
    struct barrier *barrier = barrier_create(
        &(struct msg_snapshot_request){.id = request->id, .key_count = request->key_count});
    barrier->user = user;
    barrier->filter = key_filter_create(request->key_count, rng_seed_from_system());
    put_in(set, barrier);
    return barrier;
}

int kv_barrier_add_keys(struct kv_machine *machine, const struct msg_snapshot_request *request,
                        struct kv_barrier_call call, bool *conflict)
{
    struct barrier_set *set = &machine->barriers;
    uint64_t end = (uint64_t)request->key_offset + request->keys.count;
    if (request->keys.count == 0 || end > request->key_count ||
        request->key_count > SNAPSHOT_KEYS_MAX) {
        return ERR_INVALID;
    }
    kv__barriers_expire(machine, call.now_ms);
    pthread_mutex_lock(&set->mutex);
    struct barrier *barrier = find(set, request->id);
    int error = 0;
    if (barrier == NULL && request->key_offset == 0) {
        barrier = add_filter_barrier(set, request, call.user);
        error = barrier == NULL ? ERR_BUSY : 0;
    }
    *conflict = barrier == NULL || barrier->filter == NULL ||
                barrier->filter_count != request->key_count ||
                barrier->added_count < request->key_offset;
    if (!*conflict) {
        barrier->raised_ms = call.now_ms;
        for (; barrier->added_count < end; barrier->added_count++) {
            key_filter_add(barrier->filter,
                           request->keys.items[barrier->added_count - request->key_offset]);
        }
    }
    pthread_mutex_unlock(&set->mutex);
    return error;
}

int kv_barrier_raise(struct kv_machine *machine, const struct msg_snapshot_request *request,
                     struct kv_barrier_call call, uint32_t *shard)
{
    struct barrier_set *set = &machine->barriers;
    struct barrier *barrier = NULL;
    int error = check_scope(machine, request, shard, &barrier);
    if (error != 0) {
        kv_barrier_remove(machine, request->id);
        return error;
    }
    kv__barriers_expire(machine, call.now_ms);
    pthread_mutex_lock(&set->mutex);
    struct barrier *former = take_out(set, request->id);
    barrier->user = call.user;
    barrier->memory = (struct charge){.budget = budget_client_memory(), .account = call.account};
    barrier->raised_ms = call.now_ms;
    if (former != NULL && former->filter_count == barrier->filter_count) {
        barrier->filter = former->filter;
        barrier->added_count = former->added_count;
        former->filter = NULL;
    }
    if (former != NULL && former->pause_until_ms != 0) {
        barrier->pause_ms = former->pause_ms;
        barrier->pause_until_ms = former->pause_until_ms;
    } else if (request->pause_ms > 0) {
        barrier->pause_ms = request->pause_ms;
        barrier->pause_until_ms = call.now_ms + request->pause_ms;
    }
    bool fits =
        used(set, barrier_count, call.user) < KV_BARRIERS_MAX &&
        used(set, barrier_bytes, call.user) + barrier_bytes(barrier) <= KV_BARRIERS_BYTES_MAX &&
        charge_set(&barrier->memory, barrier_bytes(barrier));
    if (fits) {
        put_in(set, barrier);
    }
    pthread_mutex_unlock(&set->mutex);
    barrier_destroy(former);
    barrier_destroy(fits ? NULL : barrier);
    return fits ? 0 : ERR_BUSY;
}

bool kv_barrier_exists(struct kv_machine *machine, uint64_t id)
{
    pthread_mutex_lock(&machine->barriers.mutex);
    bool exists = find(&machine->barriers, id) != NULL;
    pthread_mutex_unlock(&machine->barriers.mutex);
    return exists;
}

void kv_barrier_remove(struct kv_machine *machine, uint64_t id)
{
    pthread_mutex_lock(&machine->barriers.mutex);
    struct barrier *barrier = take_out(&machine->barriers, id);
    pthread_mutex_unlock(&machine->barriers.mutex);
    barrier_destroy(barrier);
}

void kv__barriers_expire(struct kv_machine *machine, uint64_t time_ms)
{
    struct barrier_set *set = &machine->barriers;
    if (atomic_load(&set->count) == 0) {
        return;
    }
    pthread_mutex_lock(&set->mutex);
    for (struct barrier **link = &set->first; *link != NULL;) {
        struct barrier *barrier = *link;
        if (barrier->raised_ms + KV_BARRIER_ABANDONED_MS < time_ms) {
            *link = barrier->next;
            barrier_destroy(barrier);
        } else {
            link = &barrier->next;
        }
    }
    publish(set);
    pthread_mutex_unlock(&set->mutex);
}

/* ---- observing; with both locks held ---- */

static void add_id(struct msg_numbers *list, struct txn_id id)
{
    msg_numbers_add(list, id.part[0]);
    msg_numbers_add(list, id.part[1]);
}

/* A large transaction may have far more locks than the barrier has keys. */
static bool entry_writes_key(const struct barrier *barrier, const struct txn_entry *entry)
{
    if (entry->chunks == NULL || barrier->filter != NULL) {
        return writes_key(barrier, entry->steps, entry->step_count);
    }
    for (uint32_t i = 0; i < barrier->key_count; i++) {
        if (txn_entry_lock(entry, barrier->keys[i]) == TXN_LOCKED) {
            return true;
        }
    }
    return false;
}

/* A client that cannot find the coordinator must wait for the transaction, as for a committed one. */
static void list_prepared(const struct shard_map *map, const struct barrier *barrier,
                          const struct txn_entry *entry, struct msg_snapshot_response *out)
{
    uint32_t coordinator = shard_map_find(map, entry->part.home);
    if (snapshot_shard_version(map, coordinator) > barrier->client_map_version ||
        key_interval_has(map->fence, entry->part.home)) {
        add_id(&out->decided, entry->id);
        coordinator = entry->shard;
    }
    add_id(&out->prepared, entry->id);
    msg_numbers_add(&out->prepared, coordinator);
}

/* Whether the shard has the keys that it had when the barrier was raised. */
static bool has_same_keys(const struct shard_map *map, const struct barrier *barrier,
                          uint32_t shard)
{
    return shard_map_is_range(map, shard)
               ? snapshot_shard_version(map, shard) == snapshot_shard_version(barrier->map, shard)
               : snapshot_prefix_version(map) == snapshot_prefix_version(barrier->map);
}

static void list_txns(const struct kv_machine *machine, const struct barrier *barrier,
                      const struct barrier_shard *shard, struct msg_snapshot_response *out)
{
    if (shard->shard >= machine->txns.shard_count) {
        return;
    }
    const struct txn_shard *txns = &machine->txns.shards[shard->shard];
    const struct txn_entry *entry = shard->read ? txns->prepared : NULL;
    for (; entry != NULL; entry = entry->next) {
        if (!is_on_keys(barrier) || entry_writes_key(barrier, entry)) {
            list_prepared(machine->map, barrier, entry, out);
        }
    }
    for (entry = shard->coordinator ? txns->decided : NULL; entry != NULL; entry = entry->next) {
        add_id(&out->decided, entry->id);
    }
}

/* False: one of its shards is not served here. */
static bool observe(struct kv_machine *machine, struct barrier *barrier,
                    struct msg_snapshot_response *out)
{
    for (uint32_t i = 0; i < barrier->shard_count; i++) {
        struct barrier_shard *shard = &barrier->shards[i];
        const struct shard_record *record = kv__shard(machine, shard->shard);
        if (record == NULL || kv__serves(machine, record) != 0 ||
            !has_same_keys(machine->map, barrier, shard->shard)) {
            return false;
        }
        shard->config_number = record->number;
        shard->version = record->version;
        shard->time_ms = kv__shard_time(machine, shard->shard);
        list_txns(machine, barrier, shard, out);
    }
    if (machine->map->version > SHARD_MAP_FIRST_VERSION) {
        out->map_version = machine->map->version;
        out->prefix_version = snapshot_prefix_version(machine->map);
    }
    return true;
}

int kv_barrier_observe(struct kv_machine *machine, uint64_t id, uint64_t index,
                       struct msg_snapshot_response *out)
{
    struct barrier_set *set = &machine->barriers;
    kv__apply_lock(machine);
    pthread_mutex_lock(&set->mutex);
    struct barrier *barrier = find(set, id);
    out->conflict = barrier == NULL || barrier->shard_count == 0 ||
                    barrier->added_count < barrier->filter_count || !observe(machine, barrier, out);
    if (barrier != NULL) {
        /* A delayed duplicate of the request observes again. The number tells the two apart, also
         * across restarts and leaders, so that no client validates what it has not seen. */
        barrier->observation = index << 16 | ++set->observations;
        barrier->conflict = out->conflict;
        barrier->closed = false;
        out->observation = barrier->observation;
        out->linearizable = barrier->linearizable;
    }
    pthread_mutex_unlock(&set->mutex);
    kv__apply_unlock(machine);
    bool fits = out->prepared.count <= SNAPSHOT_TXNS_MAX * SNAPSHOT_PREPARED_WIDTH &&
                out->decided.count <= SNAPSHOT_TXNS_MAX * SNAPSHOT_DECIDED_WIDTH;
    return fits ? 0 : ERR_BUSY;
}

/* ---- validating; with the apply lock held ---- */

static bool is_intact(const struct barrier *barrier, const struct msg_snapshot_request *request)
{
    return barrier != NULL && !barrier->conflict && barrier->observation != 0 &&
           barrier->observation == request->observation;
}

/* A shard that was away and came back has another config number. */
static bool is_served_throughout(struct kv_machine *machine, const struct barrier *barrier)
{
    for (uint32_t i = 0; i < barrier->shard_count; i++) {
        const struct shard_record *record = kv__shard(machine, barrier->shards[i].shard);
        if (record == NULL || kv__serves(machine, record) != 0 ||
            record->number != barrier->shards[i].config_number ||
            !has_same_keys(machine->map, barrier, barrier->shards[i].shard)) {
            return false;
        }
    }
    return true;
}

/* Changes that kv__barriers_note_change does not see: an ingested row, and an expiry. An expired key
 * that a prepared transaction has locked is not gone yet: the transaction may rely on it. */
static bool has_changed(const struct kv_machine *machine, const struct barrier_shard *shard,
                        struct bytes key, const struct kv_row_view *row)
{
    if (row->found) {
        return row->row.version > shard->version;
    }
    return row->filed_ms > shard->time_ms ||
           (row->filed_ms != 0 && txn_table_lock(&machine->txns, shard->shard, key) != TXN_FREE);
}

struct fetched_rows {
    ARRAY(struct kv_row_view) list; /* of the request's first keys; TTLs are not applied */
};

/* Reads a page without the apply lock. The rows count only if the barrier is intact afterward. */
static int fetch_rows(struct kv_machine *machine, const struct msg_snapshot_request *request,
                      struct fetched_rows *out)
{
    struct kv_table *table = kv_machine_table(machine);
    uint32_t count = table->shard_count > 0 ? request->keys.count : 0;
    size_t read_bytes = 0;
    size_t reply_bytes = 0;
    int error = 0;
    for (uint32_t i = 0; i < count && error == 0 && read_bytes < VALIDATE_READ_BYTES_MAX &&
                         reply_bytes <= VALUE_BYTES_MAX;
         i++) {
        struct bytes key = request->keys.items[i];
        struct store_key store_key;
        struct kv_row_view row = {0};
        key_of_data(kv__data_shard(machine, shard_map_find(table->map, key)), key, &store_key);
        error = machine->store.ops->get(machine->store.store, NULL, store_key_view(&store_key),
                                        &row.pinned);
        row.found = error == 0;
        error = row.found                ? data_row_decode(row.pinned.bytes, &row.row)
                : error == ERR_NOT_FOUND ? 0
                                         : error;
        read_bytes += row.pinned.bytes.size;
        reply_bytes += row.row.version != request->known_versions.items[i] ? row.row.value.size : 0;
        ARRAY_PUSH(&out->list, row);
    }
    kv_table_unref(table);
    return error;
}

/* Reads past the locks of prepared transactions: the client has seen that those are undecided. */
static int read_keys(struct kv_machine *machine, const struct barrier *barrier,
                     const struct msg_snapshot_request *request, const struct fetched_rows *rows,
                     struct msg_snapshot_response *out, struct buf *values)
{
    bool fits = true;
    for (uint32_t i = 0; i < rows->list.count && fits && !out->conflict; i++) {
        struct bytes key = request->keys.items[i];
        if (barrier->key_count == 0 || !has_key(barrier, key)) {
            return ERR_INVALID;
        }
        const struct barrier_shard *shard = find_shard(barrier, shard_map_find(barrier->map, key));
        struct kv_row_view row = rows->list.items[i];
        kv__row_apply_tombstones(machine, shard->shard, key, &row);
        kv__row_apply_ttl(machine, shard->shard, &row);
        bool known = row.row.version == request->known_versions.items[i];
        struct bytes value = known ? BYTES_EMPTY : row.row.value;
        out->conflict = has_changed(machine, shard, key, &row);
        fits = values->size + value.size <= VALUE_BYTES_MAX;
        if (fits) {
            msg_numbers_add(&out->versions, row.row.version);
            msg_views_add(&out->values, bytes_of(NULL, value.size));
            buf_append_bytes(values, value);
        }
    }
    msg_views_place(&out->values, values);
    return 0;
}

/* A view shows an expired key as absent, although a prepared transaction may rely on it. */
static int find_expired_lock(struct kv_machine *machine, const struct barrier *barrier,
                             uint32_t shard, bool *found)
{
    if (shard >= machine->txns.shard_count ||
        !kv__has_ended(machine, shard, machine->shards[shard].first_end_ms)) {
        return 0;
    }
    const struct txn_entry *entry = machine->txns.shards[shard].prepared;
    for (; entry != NULL && !*found; entry = entry->next) {
        for (uint32_t i = 0; i < entry->step_count && !*found; i++) {
            struct kv_row_view row;
            if (!has_key(barrier, entry->steps[i].key)) {
                continue;
            }
            int error = kv__row_get_header(machine, shard, entry->steps[i].key, &row);
            if (error != 0) {
                return error;
            }
            *found = !row.found && row.filed_ms != 0;
            kv__row_release(machine, &row);
        }
    }
    return 0;
}

static int read_versions(struct kv_machine *machine, const struct barrier *barrier,
                         const struct msg_snapshot_request *request,
                         struct msg_snapshot_response *out)
{
    for (uint32_t i = 0; i < request->shards.count; i++) {
        if (barrier->key_count > 0 || !reads_shard(barrier, request->shards.items[i])) {
            return ERR_INVALID;
        }
        const struct barrier_shard *shard = find_shard(barrier, request->shards.items[i]);
        bool recorded = barrier->closed || barrier->filter != NULL;
        msg_numbers_add(&out->versions,
                        recorded ? shard->version : machine->shards[shard->shard].version);
        int error = barrier->filter != NULL && request->pin
                        ? find_expired_lock(machine, barrier, shard->shard, &out->conflict)
                        : 0;
        if (error != 0) {
            return error;
        }
    }
    return 0;
}

bool kv_barrier_has_conflict(struct kv_machine *machine, const struct msg_snapshot_request *request)
{
    pthread_mutex_lock(&machine->barriers.mutex);
    bool intact = is_intact(find(&machine->barriers, request->id), request);
    pthread_mutex_unlock(&machine->barriers.mutex);
    return !intact;
}

static int validate(struct kv_machine *machine, const struct msg_snapshot_request *request,
                    const struct fetched_rows *rows, struct msg_snapshot_response *out,
                    struct buf *values)
{
    struct barrier_set *set = &machine->barriers;
    /* Nothing is applied while the barrier is out of the set, so it misses nothing. */
    kv__apply_lock(machine);
    pthread_mutex_lock(&set->mutex);
    struct barrier *barrier = take_out(set, request->id);
    pthread_mutex_unlock(&set->mutex);
    int error = 0;
    out->conflict = !is_intact(barrier, request) || !is_served_throughout(machine, barrier);
    if (!out->conflict) {
        error = request->keys.count > 0 ? read_keys(machine, barrier, request, rows, out, values)
                                        : read_versions(machine, barrier, request, out);
    }
    if (error == 0 && !out->conflict &&
        (request->keep || out->versions.count < request->keys.count)) {
        pthread_mutex_lock(&set->mutex);
        put_in(set, barrier);
        pthread_mutex_unlock(&set->mutex);
    } else {
        barrier_destroy(barrier);
    }
    kv__apply_unlock(machine);
    return error;
}

int kv_barrier_validate(struct kv_machine *machine, const struct msg_snapshot_request *request,
                        struct msg_snapshot_response *out, struct buf *values)
{
    struct fetched_rows rows = {0};
    kv__gate_wait(machine);
    int error = machine->is_unloaded ? ERR_BUSY : fetch_rows(machine, request, &rows);
    error = error != 0 ? error : validate(machine, request, &rows, out, values);
    for (size_t i = 0; i < rows.list.count; i++) {
        kv__row_release(machine, &rows.list.items[i]);
    }
    ARRAY_DEINIT(&rows.list);
    kv__gate_leave(machine);
    return error;
}

/* ---- conflicts: the apply thread ---- */

static void note(struct barrier *barrier, bool conflict)
{
    barrier->conflict = barrier->conflict || (conflict && !barrier->closed);
}

static bool excludes_writes(const struct barrier *barrier, uint32_t shard)
{
    return barrier->linearizable && reads_shard(barrier, shard) &&
           !MUTANT(snapshot_ignores_single_writes);
}

void kv__barriers_note_change(struct kv_machine *machine, const struct kv_row_change *change)
{
    struct barrier_set *set = &machine->barriers;
    pthread_mutex_lock(&set->mutex);
    for (struct barrier *barrier = set->first; barrier != NULL; barrier = barrier->next) {
        /* Only a barrier that returns the rows itself conflicts with an expiry or a sweep. */
        if (!(change->ended || change->swept) || barrier->key_count > 0) {
            note(barrier, has_key(barrier, change->key) || excludes_writes(barrier, change->shard));
        }
    }
    pthread_mutex_unlock(&set->mutex);
}

void kv__barriers_note_fill(struct kv_machine *machine, uint32_t shard)
{
    struct barrier_set *set = &machine->barriers;
    pthread_mutex_lock(&set->mutex);
    for (struct barrier *barrier = set->first; barrier != NULL; barrier = barrier->next) {
        note(barrier, excludes_writes(barrier, shard));
    }
    pthread_mutex_unlock(&set->mutex);
}

void kv__barriers_note_tombstone(struct kv_machine *machine, uint32_t shard)
{
    struct barrier_set *set = &machine->barriers;
    pthread_mutex_lock(&set->mutex);
    for (struct barrier *barrier = set->first; barrier != NULL; barrier = barrier->next) {
        note(barrier, is_on_keys(barrier) || excludes_writes(barrier, shard));
    }
    pthread_mutex_unlock(&set->mutex);
}

void kv__barriers_close(struct kv_machine *machine, uint64_t id)
{
    struct barrier_set *set = &machine->barriers;
    pthread_mutex_lock(&set->mutex);
    struct barrier *barrier = find(set, id);
    if (barrier != NULL && !is_on_keys(barrier) && !barrier->closed) {
        barrier->closed = true;
        for (uint32_t i = 0; i < barrier->shard_count; i++) {
            const struct shard_record *record = kv__shard(machine, barrier->shards[i].shard);
            barrier->shards[i].version = record != NULL ? record->version : 0;
        }
    }
    pthread_mutex_unlock(&set->mutex);
}

/* It may also write a shard that has just arrived, and that the snapshot reads at its former group. */
void kv__barriers_note_group_txn(struct kv_machine *machine)
{
    struct barrier_set *set = &machine->barriers;
    pthread_mutex_lock(&set->mutex);
    for (struct barrier *barrier = set->first; barrier != NULL; barrier = barrier->next) {
        note(barrier, !is_on_keys(barrier));
    }
    pthread_mutex_unlock(&set->mutex);
}

static bool conflicts(const struct barrier *barrier, const struct txn_entry *entry,
                      enum txn_verb verb)
{
    if (verb == TXN_DECIDE) {
        return has_coordinator(barrier, entry->shard);
    }
    if (!is_on_keys(barrier)) {
        return reads_shard(barrier, entry->shard);
    }
    return verb == TXN_PREPARE && writes_key(barrier, entry->steps, entry->step_count);
}

void kv__barriers_note_txn(struct kv_machine *machine, const struct txn_entry *entry,
                           enum txn_verb verb)
{
    struct barrier_set *set = &machine->barriers;
    if (atomic_load(&set->count) == 0) {
        return;
    }
    pthread_mutex_lock(&set->mutex);
    for (struct barrier *barrier = set->first; barrier != NULL; barrier = barrier->next) {
        note(barrier, conflicts(barrier, entry, verb));
    }
    pthread_mutex_unlock(&set->mutex);
}

/* ---- pausing ---- */

uint64_t kv_barriers_pause_until(struct kv_machine *machine)
{
    return atomic_load_explicit(&machine->barriers.pause_until_ms, memory_order_relaxed);
}

struct write {
    const struct op *op;
    enum txn_verb verb; /* PREPARE or DECIDE; 0: it is no part of a two-phase commit */
    bool is_group_txn;
    const struct txn_step *steps;
    uint32_t step_count;
};

static bool would_conflict(const struct barrier *barrier, const struct write *write)
{
    uint32_t shard = op_shard(write->op, barrier->map);
    if (write->verb == TXN_DECIDE && has_coordinator(barrier, shard)) {
        return true;
    }
    if (!is_on_keys(barrier)) {
        return write->is_group_txn || (write->verb == TXN_PREPARE && reads_shard(barrier, shard));
    }
    return writes_key(barrier, write->steps, write->step_count);
}

static bool any_pauses(struct barrier_set *set, const struct write *write,
                       struct kv_write_time time)
{
    bool paused = false;
    pthread_mutex_lock(&set->mutex);
    for (const struct barrier *barrier = set->first; barrier != NULL && !paused;
         barrier = barrier->next) {
        paused = time.now_ms < barrier->pause_until_ms &&
                 time.age_ms < (uint64_t)barrier->pause_ms + KV_BARRIER_OVERTAKE_MS &&
                 would_conflict(barrier, write);
    }
    pthread_mutex_unlock(&set->mutex);
    return paused;
}

bool kv_barriers_pause(struct kv_machine *machine, const struct op *op, struct kv_write_time time)
{
    if (op_reads(op->kind)) {
        return false;
    }
    if (op->kind != OP_TXN && op->kind != OP_TXN_PART) {
        const struct txn_step step = {.kind = TXN_PUT, .key = op->key};
        const struct write write = {.op = op, .steps = &step, .step_count = 1};
        return any_pauses(&machine->barriers, &write, time);
    }
    struct txn_part part = {.steps = op->value};
    if (op->kind == OP_TXN_PART && (txn_part_read(op->value, &part) != 0 ||
                                    (part.verb != TXN_PREPARE && part.verb != TXN_DECIDE))) {
        return false; /* what ends a transaction must pass: the snapshot waits for it */
    }
    struct txn_step *steps = mem_alloc(TXN_STEPS_MAX * sizeof(*steps));
    struct write write = {.op = op,
                          .verb = part.verb,
                          .is_group_txn = op->options == OP_OPTION_GROUP_TXN,
                          .steps = steps};
    bool paused = (part.steps.size == 0 || txn_read(part.steps, steps, &write.step_count) == 0) &&
                  any_pauses(&machine->barriers, &write, time);
    free(steps);
    return paused;
}
