/* See txn_table.h. */
#include "shardkv/machine/transaction/txn_table.h"

#include "base/assert.h"
#include "base/codec.h"
#include "proto/request/reservation.h"
#include "shardkv/machine/keys.h"
#include "shardkv/machine/transaction/txn_chunks.h"
#include "shardkv/machine/user_usage.h"

#include <stdlib.h>
#include <string.h>

static void free_entry(struct txn_entry *entry)
{
    blob_unref(entry->packed);
    free(entry->spans);
    if (entry->chunks != NULL) {
        txn_chunks_destroy(entry->chunks);
    } else {
        free(entry->steps);
    }
    free(entry);
}

static void free_list(struct txn_entry *entry)
{
    while (entry != NULL) {
        struct txn_entry *next = entry->next;
        free_entry(entry);
        entry = next;
    }
}

void txn_table_sweep(struct txn_table *table)
{
    free_list(table->removed);
    table->removed = NULL;
    for (size_t i = 0; i < table->held.count; i++) {
        blob_unref(table->held.items[i]);
    }
    ARRAY_DEINIT(&table->held);
    table->sweep_count++;
}

void txn_table_hold(struct txn_table *table, struct blob *blob)
{
    ARRAY_PUSH(&table->held, blob);
}

void txn_table_deinit(struct txn_table *table)
{
    for (uint32_t i = 0; i < table->shard_count; i++) {
        txn_table_drop_shard(table, i);
    }
    txn_table_sweep(table);
    free(table->shards);
    *table = (struct txn_table){0};
}

/* ---- rows ---- */

void txn_entry_encode(const struct txn_entry *entry, struct buf *out)
{
    put_u64(out, entry->since_ms);
    put_u64(out, entry->number);
    if (entry->packed != NULL) {
        buf_append_bytes(out, blob_view(entry->packed));
    }
}

/* The steps and the part are views into `packed`. */
static int open_packed(struct txn_entry *entry, struct bytes packed)
{
    int error = txn_part_read(packed, &entry->part);
    enum txn_verb verb = entry->role == TXN_ROLE_PREPARED   ? TXN_PREPARE
                         : entry->role == TXN_ROLE_OPEN     ? TXN_BEGIN
                         : entry->role == TXN_ROLE_RESERVED ? TXN_RESERVE
                                                            : TXN_DECIDE;
    error = error == 0 && entry->part.verb != verb ? ERR_INVALID : error;
    if (error == 0 && entry->role == TXN_ROLE_RESERVED) {
        struct bytes spans = entry->part.spans;
        entry->spans = mem_calloc(spans_count(spans), sizeof(*entry->spans));
        for (struct lock_span span; span_next(&spans, &span);) {
            entry->spans[entry->span_count++] = span;
        }
    }
    if (error != 0 || entry->role != TXN_ROLE_PREPARED) {
        return error;
    }
    struct txn_step *steps = mem_alloc(TXN_STEPS_MAX * sizeof(*steps));
    error = txn_read(entry->part.steps, steps, &entry->step_count);
    if (error == 0) {
        entry->steps = mem_realloc(steps, entry->step_count * sizeof(*steps));
        entry->reservation = txn_reservation_of(entry->steps, entry->step_count);
    } else {
        free(steps);
    }
    return error;
}

/* Without what open_packed adds. */
static int read_row(struct bytes store_key, struct bytes value, struct txn_entry *out,
                    struct bytes *packed)
{
    uint8_t role = 0;
    struct reader reader = reader_of(value);
    *out = (struct txn_entry){.since_ms = get_u64(&reader), .number = get_u64(&reader)};
    *packed = get_bytes(&reader, reader_left(&reader));
    bool right = key_parse_txn(store_key, &out->shard, &role, out->id.part) &&
                 store_key.size == TXN_KEY_BYTES && reader_done(&reader) &&
                 role >= TXN_ROLE_PREPARED && role <= TXN_ROLE_RESERVED && role != TXN_ROLE_CHUNK;
    out->role = (enum txn_role)role;
    right = right && (role != TXN_ROLE_EPOCH || (out->id.part[0] == 0 && out->id.part[1] == 0));
    return right && (role == TXN_ROLE_EPOCH) == (packed->size == 0) ? 0 : ERR_CORRUPT;
}

bool txn_row_is_valid(struct bytes store_key, struct bytes value)
{
    struct txn_entry entry;
    struct bytes packed;
    if (txn_is_chunk_key(store_key)) {
        return txn_chunk_row_is_valid(store_key, value);
    }
    bool valid = read_row(store_key, value, &entry, &packed) == 0 &&
                 (entry.role == TXN_ROLE_EPOCH || open_packed(&entry, packed) == 0);
    if (valid) {
        free(entry.steps);
        free(entry.spans);
    }
    return valid;
}

int txn_row_downgrade(struct bytes store_key, struct bytes value, struct buf *out)
{
    struct txn_entry entry;
    struct bytes packed;
    bool is_chunk = txn_is_chunk_key(store_key);
    if (!is_chunk && read_row(store_key, value, &entry, &packed) != 0) {
        return ERR_CORRUPT;
    }
    if (is_chunk || entry.role != TXN_ROLE_PREPARED || txn_op_options(OP_TXN_PART, packed) == 0) {
        buf_append_bytes(out, value);
        return 0;
    }
    if (open_packed(&entry, packed) != 0) {
        return ERR_CORRUPT;
    }
    for (uint32_t i = 0; i < entry.step_count; i++) {
        if (entry.steps[i].kind == TXN_PUT_KEEP_TTL) {
            entry.steps[i].kind = TXN_PUT_TTL;
        }
    }
    buf_append(out, value.data, value.size - entry.part.steps.size);
    txn_put(out, entry.steps, entry.step_count);
    free(entry.steps);
    return 0;
}

static uint64_t ttl_prepared_ms(const struct txn_entry *entry)
{
    for (uint32_t i = 0; i < entry->step_count && entry->chunks == NULL; i++) {
        if (entry->steps[i].kind >= TXN_PUT_TTL) {
            return entry->number;
        }
    }
    return 0;
}

uint64_t txn_table_ttl_prepared_ms(const struct txn_table *table, uint32_t shard)
{
    uint64_t latest_ms = 0;
    const struct txn_entry *entry =
        shard < table->shard_count ? table->shards[shard].prepared : NULL;
    for (; entry != NULL; entry = entry->next) {
        uint64_t time_ms = ttl_prepared_ms(entry);
        latest_ms = time_ms > latest_ms ? time_ms : latest_ms;
    }
    return latest_ms;
}

/* ---- entries ---- */

static struct txn_entry **list_of(const struct txn_table *table, uint32_t shard, enum txn_role role)
{
    struct txn_shard *at = &table->shards[shard];
    switch (role) {
    case TXN_ROLE_PREPARED:
        return &at->prepared;
    case TXN_ROLE_DECIDED:
        return &at->decided;
    case TXN_ROLE_EPOCH:
        return &at->epoch;
    case TXN_ROLE_OPEN:
        return &at->open;
    case TXN_ROLE_RESERVED:
        return &at->reserved;
    }
    UNREACHABLE();
}

static uint32_t counted_steps(const struct txn_entry *entry)
{
    return entry->chunks == NULL ? entry->step_count : 0;
}

static bool is_of_home(const struct txn_entry *entry)
{
    return entry->role == TXN_ROLE_DECIDED || entry->role == TXN_ROLE_OPEN;
}

static bool is_lease(const struct txn_entry *entry)
{
    return is_of_home(entry) && entry->part.large;
}

static size_t entry_bytes(const struct txn_entry *entry)
{
    /* Not sizeof(): replicas of all versions must refuse the same commands. */
    enum { ENTRY_BYTES = 184, STEP_BYTES = 48 };
    enum { LEASE_BYTES_MAX = 96 * 1024 }; /* only a decision with long ordered keys has more */
    size_t packed = entry->packed == NULL ? 0 : blob_view(entry->packed).size;
    return entry->part.large && packed <= LEASE_BYTES_MAX
               ? 0
               : ENTRY_BYTES + packed +
                     (size_t)(entry->step_count + entry->span_count) * STEP_BYTES;
}

static void link_entry(struct txn_table *table, uint32_t shard_count, struct txn_entry *entry)
{
    ASSERT_CMP(entry->shard, <, shard_count);
    if (table->shard_count < shard_count) {
        table->shards = mem_realloc(table->shards, shard_count * sizeof(*table->shards));
        memset(table->shards + table->shard_count, 0,
               (shard_count - table->shard_count) * sizeof(*table->shards));
        table->shard_count = shard_count;
    }
    struct txn_entry **list = list_of(table, entry->shard, entry->role);
    entry->next = *list;
    *list = entry;
    table->bytes += entry_bytes(entry);
    table->shards[entry->shard].step_count += counted_steps(entry);
    table->shards[entry->shard].decided_count += is_of_home(entry) && !is_lease(entry);
    table->lease_count += is_lease(entry);
    table->prepared_count += entry->role == TXN_ROLE_PREPARED;
    table->reserved_count += entry->role == TXN_ROLE_RESERVED;
    table->decided_count += is_of_home(entry);
}

/* Before a change to the entry's chunks; count_chunks follows it. */
static void uncount_chunks(struct txn_table *table, const struct txn_entry *entry)
{
    table->chunk_lock_bytes -= entry->chunks->lock_bytes;
    table->chunk_step_bytes -= entry->chunks->step_bytes;
}

static void count_chunks(struct txn_table *table, struct txn_entry *entry)
{
    table->chunk_lock_bytes += entry->chunks->lock_bytes;
    table->chunk_step_bytes += entry->chunks->step_bytes;
    entry->steps = txn_chunks_locks(entry->chunks, &entry->step_count);
    entry->reservation = entry->chunks->list.items[entry->chunks->first].reservation;
}

struct txn_entry *txn_table_add_chunk(struct txn_table *table, uint32_t shard_count, uint32_t shard,
                                      const struct txn_chunk_row *row)
{
    struct txn_entry *entry = txn_table_find(table, shard, TXN_ROLE_PREPARED, row->part.id);
    if (entry == NULL || entry->chunks == NULL) {
        struct buf packed = {0};
        struct txn_part header = row->part;
        header.steps = BYTES_EMPTY;
        txn_part_put(&packed, &header);
        entry = mem_alloc(sizeof(*entry));
        *entry = (struct txn_entry){.shard = shard,
                                    .role = TXN_ROLE_PREPARED,
                                    .id = header.id,
                                    .packed = blob_take_buf(&packed),
                                    .chunks = txn_chunks_create()};
        int error = txn_part_read(blob_view(entry->packed), &entry->part);
        ASSERT(error == 0);
        link_entry(table, shard_count, entry);
    }
    uncount_chunks(table, entry);
    txn_chunks_add(entry->chunks, row);
    count_chunks(table, entry);
    entry->since_ms = row->since_ms;
    entry->number = row->judged_ms;
    entry->part.yields |= row->part.yields;
    return entry;
}

void txn_table_remove_chunk(struct txn_table *table, struct txn_entry *entry)
{
    uncount_chunks(table, entry);
    txn_chunks_remove_first(entry->chunks);
    count_chunks(table, entry);
}

bool txn_table_admits_chunk(const struct txn_table *table, const struct txn_part *part)
{
    if (table->chunk_lock_bytes < TXN_CHUNK_LOCK_BYTES_MAX) {
        return true;
    }
    struct user_usage usage = {0};
    uint64_t own = 0;
    for (uint32_t i = 0; i < table->shard_count; i++) {
        const struct txn_entry *entry = table->shards[i].prepared;
        for (; entry != NULL; entry = entry->next) {
            uint64_t bytes = entry->chunks != NULL ? entry->chunks->lock_bytes : 0;
            if (txn_id_equal(entry->id, part->id)) {
                own += bytes;
            } else {
                user_usage_add(&usage, (struct user_amount){entry->part.user, bytes});
            }
        }
    }
    uint64_t others = user_usage_finish(&usage, part->user);
    /* The second limit is for a client that ignores the limits of one transaction. */
    return others < TXN_CHUNK_LOCK_BYTES_MAX && others + own < 2ull * TXN_LARGE_BYTES_MAX;
}

uint64_t txn_table_chunk_bytes(const struct txn_table *table, uint32_t shard)
{
    uint64_t bytes = 0;
    const struct txn_entry *entry =
        shard < table->shard_count ? table->shards[shard].prepared : NULL;
    for (; entry != NULL; entry = entry->next) {
        bytes += entry->chunks != NULL ? entry->chunks->step_bytes : 0;
    }
    return bytes;
}

static bool any_needs_v0_4(const struct txn_entry *entry)
{
    while (entry != NULL && !entry->part.large && entry->part.user == 0) {
        entry = entry->next;
    }
    return entry != NULL;
}

bool txn_table_has_large(const struct txn_table *table, uint32_t shard)
{
    return shard < table->shard_count &&
           (table->shards[shard].open != NULL || table->shards[shard].reserved != NULL ||
            any_needs_v0_4(table->shards[shard].prepared) ||
            any_needs_v0_4(table->shards[shard].decided));
}

static int load_chunk(struct txn_table *table, uint32_t shard_count, struct bytes store_key,
                      struct bytes value, uint64_t since_ms)
{
    uint32_t shard = load_u16_be(store_key.data + 1);
    struct txn_chunk_row row;
    if (shard >= shard_count || !txn_chunk_row_is_valid(store_key, value) ||
        txn_chunk_row_decode(value, &row) != 0) {
        return ERR_CORRUPT;
    }
    row.since_ms = since_ms != 0 ? since_ms : row.since_ms;
    (void)txn_table_add_chunk(table, shard_count, shard, &row);
    return 0;
}

int txn_table_load(struct txn_table *table, uint32_t shard_count, struct bytes store_key,
                   struct bytes value, uint64_t since_ms)
{
    if (txn_is_chunk_key(store_key)) {
        return load_chunk(table, shard_count, store_key, value, since_ms);
    }
    struct txn_entry read;
    struct bytes packed;
    int error = read_row(store_key, value, &read, &packed);
    if (error != 0 || read.shard >= shard_count) {
        return ERR_CORRUPT;
    }
    read.since_ms = since_ms != 0 ? since_ms : read.since_ms;
    if (packed.size > 0) {
        read.packed = blob_copy(packed);
        if (open_packed(&read, blob_view(read.packed)) != 0) {
            blob_unref(read.packed);
            return ERR_CORRUPT;
        }
    }
    struct txn_entry *former = txn_table_find(table, read.shard, read.role, read.id);
    if (former != NULL) {
        txn_table_remove(table, former);
    }
    struct txn_entry *entry = mem_alloc(sizeof(*entry));
    *entry = read;
    link_entry(table, shard_count, entry);
    return 0;
}

static void add_leases(struct user_usage *usage, const struct txn_entry *entry)
{
    for (; entry != NULL; entry = entry->next) {
        if (is_lease(entry)) {
            user_usage_add(usage, (struct user_amount){entry->part.user, 1});
        }
    }
}

/* The leases in `count` shards that count toward a limit for `user`. */
static uint64_t counted_leases(const struct txn_shard *shards, uint32_t count, uint64_t user)
{
    struct user_usage usage = {0};
    for (uint32_t i = 0; i < count; i++) {
        add_leases(&usage, shards[i].open);
        add_leases(&usage, shards[i].decided);
    }
    return user_usage_finish(&usage, user);
}

static bool admits_lease(const struct txn_table *table, const struct txn_shard *shard,
                         uint64_t user)
{
    return counted_leases(shard, 1, user) < TXN_SHARD_LEASES_MAX &&
           (table->lease_count < TXN_GROUP_LEASES_MAX ||
            counted_leases(table->shards, table->shard_count, user) < TXN_GROUP_LEASES_MAX);
}

static size_t decision_count(const struct txn_entry *entry)
{
    return is_of_home(entry) && !is_lease(entry);
}

static size_t step_count(const struct txn_entry *entry)
{
    return counted_steps(entry);
}

static size_t span_count(const struct txn_entry *entry)
{
    return entry->span_count;
}

/* How much of what `measure` counts in `count` shards limits `user`. */
static uint64_t counted(const struct txn_shard *shards, uint32_t count,
                        size_t (*measure)(const struct txn_entry *), uint64_t user)
{
    struct user_usage usage = {0};
    for (uint32_t i = 0; i < count; i++) {
        const struct txn_entry *const lists[] = {shards[i].prepared, shards[i].decided,
                                                 shards[i].reserved};
        for (size_t k = 0; k < sizeof(lists) / sizeof(lists[0]); k++) {
            for (const struct txn_entry *entry = lists[k]; entry != NULL; entry = entry->next) {
                user_usage_add(&usage, (struct user_amount){entry->part.user, measure(entry)});
            }
        }
    }
    return user_usage_finish(&usage, user);
}

static bool has_room(const struct txn_table *table, const struct txn_entry *entry)
{
    if (table->shards == NULL || entry->role == TXN_ROLE_EPOCH) {
        return true;
    }
    static const struct txn_shard new_shard;
    const struct txn_shard *shard =
        entry->shard < table->shard_count ? &table->shards[entry->shard] : &new_shard;
    size_t bytes = entry_bytes(entry);
    if (is_lease(entry) && bytes == 0) { /* a decision replaces its open entry */
        return entry->role == TXN_ROLE_DECIDED || admits_lease(table, shard, entry->part.user);
    }
    uint64_t steps = shard->step_count;
    uint64_t decisions = is_of_home(entry) ? shard->decided_count : 0;
    uint64_t table_bytes = table->bytes;
    /* Commands name a user only from NODE_LEVEL_V0_4 on, so older replicas decide alike. */
    uint64_t user = entry->part.user;
    if (entry->role == TXN_ROLE_RESERVED &&
        counted(shard, 1, span_count, user) + entry->span_count > TXN_RESERVED_SPANS_MAX) {
        return false;
    }
    if (user != 0 && steps + entry->step_count > TXN_LOCKED_STEPS_MAX) {
        steps = counted(shard, 1, step_count, user);
    }
    if (user != 0 && decisions >= TXN_DECIDED_MAX) {
        decisions = counted(shard, 1, decision_count, user);
    }
    if (user != 0 && table_bytes + bytes > TXN_TABLE_BYTES_MAX) {
        table_bytes = counted(table->shards, table->shard_count, entry_bytes, user);
    }
    return steps + entry->step_count <= TXN_LOCKED_STEPS_MAX && decisions < TXN_DECIDED_MAX &&
           (table_bytes == 0 || table_bytes + bytes <= TXN_TABLE_BYTES_MAX);
}

struct txn_entry *txn_table_add(struct txn_table *table, uint32_t shard_count,
                                const struct txn_entry *made, struct bytes packed)
{
    struct txn_entry *entry = mem_alloc(sizeof(*entry));
    *entry = *made;
    if (packed.size > 0) {
        entry->packed = blob_copy(packed);
        int error = open_packed(entry, blob_view(entry->packed));
        ASSERT(error == 0); /* the caller has read it */
    }
    if (!has_room(table, entry)) {
        free_entry(entry);
        return NULL;
    }
    link_entry(table, shard_count, entry);
    return entry;
}

struct txn_entry *txn_table_first(const struct txn_table *table, uint32_t shard, enum txn_role role)
{
    return shard < table->shard_count ? *list_of(table, shard, role) : NULL;
}

struct txn_entry *txn_table_find(const struct txn_table *table, uint32_t shard, enum txn_role role,
                                 struct txn_id id)
{
    struct txn_entry *entry = txn_table_first(table, shard, role);
    while (entry != NULL && !txn_id_equal(entry->id, id)) {
        entry = entry->next;
    }
    return entry;
}

static void unlink_entry(struct txn_table *table, struct txn_entry *entry)
{
    struct txn_entry **at = list_of(table, entry->shard, entry->role);
    while (*at != entry) {
        at = &(*at)->next;
    }
    *at = entry->next;
    table->bytes -= entry_bytes(entry);
    table->shards[entry->shard].step_count -= counted_steps(entry);
    table->shards[entry->shard].decided_count -= is_of_home(entry) && !is_lease(entry);
    table->lease_count -= is_lease(entry);
    table->prepared_count -= entry->role == TXN_ROLE_PREPARED;
    table->reserved_count -= entry->role == TXN_ROLE_RESERVED;
    table->decided_count -= is_of_home(entry);
}

void txn_table_move(struct txn_table *table, uint32_t shard_count, struct txn_entry *entry,
                    uint32_t shard)
{
    unlink_entry(table, entry);
    entry->shard = shard;
    link_entry(table, shard_count, entry);
}

void txn_table_remove(struct txn_table *table, struct txn_entry *entry)
{
    unlink_entry(table, entry);
    if (entry->chunks != NULL) {
        uncount_chunks(table, entry);
    }
    entry->next = table->removed;
    table->removed = entry;
}

void txn_table_drop_shard(struct txn_table *table, uint32_t shard)
{
    static const enum txn_role roles[] = {TXN_ROLE_PREPARED, TXN_ROLE_DECIDED, TXN_ROLE_EPOCH,
                                          TXN_ROLE_OPEN, TXN_ROLE_RESERVED};
    for (size_t i = 0; i < sizeof(roles) / sizeof(roles[0]) && shard < table->shard_count; i++) {
        struct txn_entry *entry = NULL;
        while ((entry = *list_of(table, shard, roles[i])) != NULL) {
            txn_table_remove(table, entry);
        }
    }
}

uint64_t txn_table_epoch(const struct txn_table *table, uint32_t shard)
{
    const struct txn_entry *entry = shard < table->shard_count ? table->shards[shard].epoch : NULL;
    return entry == NULL ? 0 : entry->number;
}

/* ---- locks ---- */

enum txn_lock txn_table_lock(const struct txn_table *table, uint32_t shard, struct bytes key)
{
    return txn_table_lock_of_others(table, shard, key, NULL);
}

enum txn_lock txn_entry_lock(const struct txn_entry *entry, struct bytes key)
{
    enum txn_lock lock = TXN_FREE;
    bool sorted = entry->chunks != NULL;
    uint32_t i = sorted ? txn_chunks_seek(entry->chunks, key) : 0;
    for (; i < entry->step_count && lock != TXN_LOCKED; i++) {
        if (bytes_equal(entry->steps[i].key, key)) {
            lock = txn_step_writes(&entry->steps[i]) ? TXN_LOCKED : TXN_READ_ONLY;
        } else if (sorted) {
            break;
        }
    }
    return lock;
}

enum txn_lock txn_table_lock_of_others(const struct txn_table *table, uint32_t shard,
                                       struct bytes key, const struct txn_entry *own)
{
    enum txn_lock lock = TXN_FREE;
    const struct txn_entry *entry =
        shard < table->shard_count ? table->shards[shard].prepared : NULL;
    for (; entry != NULL && lock != TXN_LOCKED; entry = entry->next) {
        enum txn_lock of_entry = entry != own ? txn_entry_lock(entry, key) : TXN_FREE;
        lock = of_entry != TXN_FREE ? of_entry : lock;
    }
    return lock;
}

/* The index of a large entry's first lock that is not below a key of the store. */
static uint32_t seek_store_key(const struct txn_entry *entry, uint32_t data_shard,
                               struct bytes store_key)
{
    struct store_key first;
    struct store_key end;
    key_range(KEY_SPACE_DATA, data_shard, &first, &end);
    if (bytes_has_prefix(store_key, store_key_view(&first))) {
        return txn_chunks_seek(entry->chunks,
                               bytes_of(store_key.data + first.size, store_key.size - first.size));
    }
    return bytes_compare(store_key, store_key_view(&first)) < 0 ? 0 : entry->step_count;
}

bool txn_table_first_lock(const struct txn_table *table, uint32_t shard, struct bytes from,
                          struct bytes to, bool backward, struct bytes *key)
{
    uint32_t data_shard = load_u16_be(from.data + 1) == KEY_SHARD_RANGES ? KEY_SHARD_RANGES : shard;
    struct store_key at;
    bool found = false;
    const struct txn_entry *entry =
        shard < table->shard_count ? table->shards[shard].prepared : NULL;
    for (; entry != NULL; entry = entry->next) {
        uint32_t first = 0;
        uint32_t end = entry->step_count;
        if (entry->chunks != NULL) { /* only one of its sorted locks can be the first */
            uint32_t next = seek_store_key(entry, data_shard, backward ? to : from);
            first = backward && next > 0 ? next - 1 : next;
            end = first < end ? first + 1 : end;
        }
        for (uint32_t i = first; i < end; i++) {
            struct bytes locked = entry->steps[i].key;
            key_of_data(data_shard, locked, &at);
            int order = found ? bytes_compare(locked, *key) : 0;
            if (bytes_compare(store_key_view(&at), from) >= 0 &&
                bytes_compare(store_key_view(&at), to) < 0 &&
                (!found || (backward ? order > 0 : order < 0))) {
                *key = locked;
                found = true;
            }
        }
    }
    return found;
}
