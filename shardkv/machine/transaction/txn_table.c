/* See txn_table.h. */
#include "shardkv/machine/transaction/txn_table.h"

#include "base/assert.h"
#include "base/codec.h"
#include "shardkv/machine/keys.h"

#include <stdlib.h>

static void free_entry(struct txn_entry *entry)
{
    blob_unref(entry->packed);
    free(entry->steps);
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
    enum txn_verb verb = entry->role == TXN_ROLE_PREPARED ? TXN_PREPARE : TXN_DECIDE;
    error = error == 0 && entry->part.verb != verb ? ERR_INVALID : error;
    if (error != 0 || entry->role != TXN_ROLE_PREPARED) {
        return error;
    }
    struct txn_step *steps = mem_alloc(TXN_STEPS_MAX * sizeof(*steps));
    error = txn_read(entry->part.steps, steps, &entry->step_count);
    if (error == 0) {
        entry->steps = mem_realloc(steps, entry->step_count * sizeof(*steps));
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
                 reader_done(&reader) && role >= TXN_ROLE_PREPARED && role <= TXN_ROLE_EPOCH;
    out->role = (enum txn_role)role;
    right = right && (role != TXN_ROLE_EPOCH || (out->id.part[0] == 0 && out->id.part[1] == 0));
    return right && (role == TXN_ROLE_EPOCH) == (packed->size == 0) ? 0 : ERR_CORRUPT;
}

bool txn_row_is_valid(struct bytes store_key, struct bytes value)
{
    struct txn_entry entry;
    struct bytes packed;
    bool valid = read_row(store_key, value, &entry, &packed) == 0 &&
                 (entry.role == TXN_ROLE_EPOCH || open_packed(&entry, packed) == 0);
    if (valid) {
        free(entry.steps);
    }
    return valid;
}

int txn_row_downgrade(struct bytes store_key, struct bytes value, struct buf *out)
{
    struct txn_entry entry;
    struct bytes packed;
    if (read_row(store_key, value, &entry, &packed) != 0) {
        return ERR_CORRUPT;
    }
    if (entry.role != TXN_ROLE_PREPARED || txn_op_options(OP_TXN_PART, packed) == 0) {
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
    for (uint32_t i = 0; i < entry->step_count; i++) {
        if (entry->steps[i].kind >= TXN_PUT_TTL) {
            return entry->number;
        }
    }
    return 0;
}

uint64_t txn_row_ttl_prepared_ms(struct bytes store_key, struct bytes value)
{
    struct txn_entry entry;
    struct bytes packed;
    if (read_row(store_key, value, &entry, &packed) != 0 || entry.role != TXN_ROLE_PREPARED ||
        open_packed(&entry, packed) != 0) {
        return 0;
    }
    uint64_t time_ms = ttl_prepared_ms(&entry);
    free(entry.steps);
    return time_ms;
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
    }
    UNREACHABLE();
}

static size_t entry_bytes(const struct txn_entry *entry)
{
    size_t packed = entry->packed == NULL ? 0 : blob_view(entry->packed).size;
    return sizeof(*entry) + packed + entry->step_count * sizeof(*entry->steps);
}

static void link_entry(struct txn_table *table, uint32_t shard_count, struct txn_entry *entry)
{
    ASSERT_CMP(entry->shard, <, shard_count);
    if (table->shards == NULL) {
        table->shards = mem_calloc(shard_count, sizeof(*table->shards));
        table->shard_count = shard_count;
    }
    struct txn_entry **list = list_of(table, entry->shard, entry->role);
    entry->next = *list;
    *list = entry;
    table->bytes += entry_bytes(entry);
    table->shards[entry->shard].step_count += entry->step_count;
    table->shards[entry->shard].decided_count += entry->role == TXN_ROLE_DECIDED;
    table->prepared_count += entry->role == TXN_ROLE_PREPARED;
    table->decided_count += entry->role == TXN_ROLE_DECIDED;
}

int txn_table_load(struct txn_table *table, uint32_t shard_count, struct bytes store_key,
                   struct bytes value, uint64_t since_ms)
{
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

static bool has_room(const struct txn_table *table, const struct txn_entry *entry)
{
    if (table->shards == NULL || entry->role == TXN_ROLE_EPOCH) {
        return true;
    }
    const struct txn_shard *shard = &table->shards[entry->shard];
    size_t bytes = entry_bytes(entry);
    return shard->step_count + entry->step_count <= TXN_LOCKED_STEPS_MAX &&
           (entry->role != TXN_ROLE_DECIDED || shard->decided_count < TXN_DECIDED_MAX) &&
           (table->bytes == 0 || table->bytes + bytes <= TXN_TABLE_BYTES_MAX);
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

struct txn_entry *txn_table_find(const struct txn_table *table, uint32_t shard, enum txn_role role,
                                 struct txn_id id)
{
    if (shard >= table->shard_count) {
        return NULL;
    }
    struct txn_entry *entry = *list_of(table, shard, role);
    while (entry != NULL && !txn_id_equal(entry->id, id)) {
        entry = entry->next;
    }
    return entry;
}

void txn_table_remove(struct txn_table *table, struct txn_entry *entry)
{
    struct txn_entry **at = list_of(table, entry->shard, entry->role);
    while (*at != entry) {
        at = &(*at)->next;
    }
    *at = entry->next;
    table->bytes -= entry_bytes(entry);
    table->shards[entry->shard].step_count -= entry->step_count;
    table->shards[entry->shard].decided_count -= entry->role == TXN_ROLE_DECIDED;
    table->prepared_count -= entry->role == TXN_ROLE_PREPARED;
    table->decided_count -= entry->role == TXN_ROLE_DECIDED;
    entry->next = table->removed;
    table->removed = entry;
}

void txn_table_drop_shard(struct txn_table *table, uint32_t shard)
{
    for (int role = TXN_ROLE_PREPARED; role <= TXN_ROLE_EPOCH && shard < table->shard_count;
         role++) {
        struct txn_entry *entry = NULL;
        while ((entry = *list_of(table, shard, (enum txn_role)role)) != NULL) {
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
    enum txn_lock lock = TXN_FREE;
    const struct txn_entry *entry =
        shard < table->shard_count ? table->shards[shard].prepared : NULL;
    for (; entry != NULL && lock != TXN_LOCKED; entry = entry->next) {
        for (uint32_t i = 0; i < entry->step_count && lock != TXN_LOCKED; i++) {
            if (bytes_equal(entry->steps[i].key, key)) {
                lock = txn_step_writes(&entry->steps[i]) ? TXN_LOCKED : TXN_READ_ONLY;
            }
        }
    }
    return lock;
}

bool txn_table_first_lock(const struct txn_table *table, uint32_t shard, struct bytes from,
                          struct bytes to, bool backward, struct bytes *key)
{
    struct store_key at;
    bool found = false;
    const struct txn_entry *entry =
        shard < table->shard_count ? table->shards[shard].prepared : NULL;
    for (; entry != NULL; entry = entry->next) {
        for (uint32_t i = 0; i < entry->step_count; i++) {
            struct bytes locked = entry->steps[i].key;
            key_of_data(shard, locked, &at);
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
