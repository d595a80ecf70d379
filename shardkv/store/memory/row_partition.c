/* See row_partition.h. The log has this layout:
 *
 *     0            head      tail          end          log_limit
 *     | swept rows |   gap   | unswept rows |   unused   |
 *
 * A new row goes into the gap, or else to the end. A sweep step takes the row at `tail`, and either
 * moves it to `head` or drops it. When `tail` reaches `end`, the log ends at `head` and the sweep
 * restarts. The sweep has two jobs:
 *
 * - In a full log it evicts the rows that were not read since its last visit (CLOCK).
 * - Otherwise it drops only dead rows, which were deleted or replaced. Memory use therefore follows
 *   the size of the data, and not the number of writes. */
#include "shardkv/store/memory/row_partition.h"

#include "base/assert.h"

#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>
#include <xxhash.h>

enum {
    ALIGNMENT = 8,
    SLOTS_MIN = 256,
    MAPPED_SLOTS_MIN = 8192,    /* smaller tables come from the heap */
    ROW_SHARE = 8,              /* a row takes at most this share of the limit */
    ROW_BYTES_MAX = 256 * 1024, /* for larger rows, the search is a small part of a read */
    SECOND_CHANCES_MAX = 32,    /* for one new row; after that, even a row that was read goes */
    DEAD_SHARE = 4,             /* of the live bytes; more dead bytes start the sweep */
    COMPACTION_STEPS = 8,       /* for each row that dies */
    HUGE_PAGE_BYTES = 2 * 1024 * 1024,
    HUGE_LOG_BYTES_MIN = 8 * HUGE_PAGE_BYTES, /* a smaller log would lose too much to rounding */
    LOOKAHEAD_BYTES = 64 * 1024,
};

/* The key and the value follow. */
struct cached_row {
    uint32_t value_size;
    uint16_t key_size;
    bool was_read;
    bool is_dead;
};

static size_t smaller(size_t a, size_t b)
{
    return a < b ? a : b;
}

static size_t round_up(size_t bytes, size_t power_of_two)
{
    return (bytes + power_of_two - 1) & ~(power_of_two - 1);
}

/* ---- pages ---- */

static size_t round_to_page(size_t bytes)
{
    return round_up(bytes, (size_t)getpagesize());
}

/* `bytes` is a multiple of the page size. */
static uint8_t *reserve_huge(size_t bytes)
{
    uint8_t *pages = mem_reserve(bytes + HUGE_PAGE_BYTES);
    size_t skipped = round_up((uintptr_t)pages, HUGE_PAGE_BYTES) - (uintptr_t)pages;
    if (skipped > 0) {
        munmap(pages, skipped);
    }
    munmap(pages + skipped + bytes, HUGE_PAGE_BYTES - skipped);
    (void)madvise(pages + skipped, bytes, MADV_HUGEPAGE);
    return pages + skipped;
}

/* The start of each log has small pages, so that a replica with little data stays small. */
static bool reaches_huge_pages(const struct row_partition *part, size_t bytes)
{
    return part->reserved_bytes >= HUGE_LOG_BYTES_MIN && bytes > HUGE_PAGE_BYTES;
}

static size_t footprint(const struct row_partition *part, size_t bytes)
{
    return reaches_huge_pages(part, bytes) ? round_up(bytes, HUGE_PAGE_BYTES) : bytes;
}

static size_t slot_bytes(const struct row_partition *part)
{
    return part->slot_count * sizeof(uint64_t);
}

static size_t log_limit(const struct row_partition *part)
{
    size_t bytes = part->limit_bytes - smaller(slot_bytes(part), part->limit_bytes);
    return reaches_huge_pages(part, bytes) ? bytes - bytes % HUGE_PAGE_BYTES : bytes;
}

static size_t wanted_resident_bytes(const struct row_partition *part)
{
    return smaller(footprint(part, part->end + LOOKAHEAD_BYTES), log_limit(part));
}

static void release_pages(struct row_partition *part)
{
    size_t wanted = part->end == 0 ? 0 : wanted_resident_bytes(part);
    ASSERT_CMP(part->end, <=, wanted);
    if (wanted < part->resident_bytes) {
        size_t from = round_to_page(wanted);
        (void)madvise(part->log + from, part->reserved_bytes - from, MADV_DONTNEED);
        part->resident_bytes = wanted;
    }
}

void *row_partition_claim_page(struct row_partition *part)
{
    size_t wanted = wanted_resident_bytes(part);
    if (wanted <= part->resident_bytes || !reaches_huge_pages(part, wanted)) {
        return NULL;
    }
    part->resident_bytes = wanted;
    return part->log + wanted - HUGE_PAGE_BYTES;
}

void row_partition_populate(void *page)
{
    /* Fails before Linux 5.14, where the first write takes the fault instead. If
     * row_partition_reserve has unmapped the page meanwhile, this fails or changes no contents. */
    (void)madvise(page, HUGE_PAGE_BYTES, MADV_POPULATE_WRITE);
}

/* ---- rows and slots ---- */

struct hashed_key row_partition_hash(struct bytes key)
{
    return (struct hashed_key){key, XXH3_64bits(key.data, key.size)};
}

static size_t bytes_for(size_t key_size, size_t value_size)
{
    return round_up(sizeof(struct cached_row) + key_size + value_size, ALIGNMENT);
}

static size_t row_bytes(const struct cached_row *row)
{
    return bytes_for(row->key_size, row->value_size);
}

static struct bytes row_key(const struct cached_row *row)
{
    return bytes_of(row + 1, row->key_size);
}

static void set_value(struct cached_row *row, struct bytes value)
{
    row->value_size = (uint32_t)value.size;
    if (value.size > 0) {
        memcpy((uint8_t *)(row + 1) + row->key_size, value.data, value.size);
    }
}

static uint64_t make_slot(uint64_t hash, size_t offset)
{
    return hash << 32 | (offset / ALIGNMENT + 1);
}

static uint32_t slot_hash(uint64_t slot)
{
    return (uint32_t)(slot >> 32);
}

static size_t slot_offset(uint64_t slot)
{
    return ((slot & UINT32_MAX) - 1) * ALIGNMENT;
}

static struct cached_row *slot_row(const struct row_partition *part, uint64_t slot)
{
    return (struct cached_row *)(part->log + slot_offset(slot));
}

/* The key's slot, or the free slot where it belongs. */
static uint64_t *find_slot(const struct row_partition *part, struct hashed_key key)
{
    uint64_t *slots = part->slots;
    uint32_t mask = part->slot_count - 1;
    uint32_t at = (uint32_t)key.hash & mask;
    while (slots[at] != 0 && (slot_hash(slots[at]) != (uint32_t)key.hash ||
                              !bytes_equal(row_key(slot_row(part, slots[at])), key.bytes))) {
        at = (at + 1) & mask;
    }
    return &slots[at];
}

/* Later slots move up where they can, because a search stops at a free slot. */
static void remove_row(struct row_partition *part, const uint64_t *slot)
{
    struct cached_row *row = slot_row(part, *slot);
    ASSERT(!row->is_dead);
    row->is_dead = true;
    part->live_bytes -= row_bytes(row);
    part->row_count--;
    uint64_t *slots = part->slots;
    uint32_t mask = part->slot_count - 1;
    uint32_t at = (uint32_t)(slot - slots);
    for (uint32_t next = (at + 1) & mask; slots[next] != 0; next = (next + 1) & mask) {
        if (((next - slot_hash(slots[next])) & mask) >= ((next - at) & mask)) {
            slots[at] = slots[next];
            at = next;
        }
    }
    slots[at] = 0;
}

static uint64_t *allocate_slots(uint32_t count)
{
    if (count < MAPPED_SLOTS_MIN) {
        return mem_calloc(count, sizeof(uint64_t));
    }
    void *slots = reserve_huge(count * sizeof(uint64_t));
    (void)madvise(slots, count * sizeof(uint64_t), MADV_POPULATE_WRITE);
    return slots;
}

static void free_slots(uint64_t *slots, uint32_t count)
{
    if (count < MAPPED_SLOTS_MIN) {
        free(slots);
    } else {
        munmap(slots, count * sizeof(uint64_t));
    }
}

static void resize_slots(struct row_partition *part, uint32_t count)
{
    ASSERT_CMP(part->row_count, <, count);
    uint64_t *old = part->slots;
    uint32_t old_count = part->slot_count;
    uint64_t *slots = allocate_slots(count);
    for (uint32_t i = 0; part->row_count > 0 && i < old_count; i++) {
        if (old[i] != 0) {
            uint32_t at = slot_hash(old[i]) & (count - 1);
            while (slots[at] != 0) {
                at = (at + 1) & (count - 1);
            }
            slots[at] = old[i];
        }
    }
    part->slots = slots;
    part->slot_count = count;
    free_slots(old, old_count);
}

/* ---- the sweep ---- */

enum survivors { KEEP_ALL, KEEP_READ, KEEP_NONE };

static void restart_finished_sweep(struct row_partition *part)
{
    if (part->tail >= part->end) {
        part->end = smaller(part->head, part->end);
        part->head = 0;
        part->tail = 0;
    }
}

/* Returns whether the row was kept. */
static bool sweep_step(struct row_partition *part, enum survivors survivors)
{
    ASSERT_CMP(part->tail, <, part->end);
    struct cached_row *row = (struct cached_row *)(part->log + part->tail);
    size_t bytes = row_bytes(row);
    bool keep = false;
    if (!row->is_dead) {
        uint64_t *slot = find_slot(part, row_partition_hash(row_key(row)));
        ASSERT_CMP(slot_offset(*slot), ==, part->tail);
        keep = survivors == KEEP_ALL || (survivors == KEEP_READ && row->was_read);
        if (keep) {
            row->was_read = row->was_read && survivors == KEEP_ALL;
            *slot = make_slot(slot_hash(*slot), part->head);
            memmove(part->log + part->head, row, bytes);
            part->head += bytes;
        } else {
            remove_row(part, slot);
        }
    }
    part->tail += bytes;
    restart_finished_sweep(part);
    return keep;
}

static void compact_some(struct row_partition *part)
{
    for (int i = 0;
         i < COMPACTION_STEPS && part->end - part->live_bytes > part->live_bytes / DEAD_SHARE;
         i++) {
        (void)sweep_step(part, KEEP_ALL);
    }
}

/* Whether a row fits without an eviction. Grows the hash table if that is needed and possible. */
static bool find_space(struct row_partition *part, size_t bytes)
{
    if (part->row_count >= part->slot_count / 4 * 3) {
        if (footprint(part, part->end + bytes) + 2 * slot_bytes(part) > part->limit_bytes) {
            return false;
        }
        resize_slots(part, part->slot_count * 2);
        release_pages(part);
    }
    return part->tail - part->head >= bytes || part->end + bytes <= log_limit(part);
}

static struct cached_row *insert_row(struct row_partition *part, struct hashed_key key,
                                     struct bytes value)
{
    size_t bytes = bytes_for(key.bytes.size, value.size);
    size_t *offset = part->tail - part->head >= bytes ? &part->head : &part->end;
    struct cached_row *row = (struct cached_row *)(part->log + *offset);
    *row = (struct cached_row){.key_size = (uint16_t)key.bytes.size};
    if (key.bytes.size > 0) {
        memcpy(row + 1, key.bytes.data, key.bytes.size);
    }
    set_value(row, value);
    *find_slot(part, key) = make_slot(key.hash, *offset);
    *offset += bytes;
    part->live_bytes += bytes;
    part->row_count++;
    if (part->end > part->resident_bytes) {
        part->resident_bytes = footprint(part, part->end);
    }
    store_row_expect(part->log + *offset); /* for the next row */
    return row;
}

/* Drops the rows that end after `bytes`. */
static void truncate_log(struct row_partition *part, size_t bytes)
{
    uint64_t *slots = part->slots;
    uint32_t count = part->slot_count;
    size_t end = 0;
    uint64_t last = 0;
    for (uint32_t i = 0; i < count; i++) {
        /* The first comparison avoids reading rows that are far from the cut. */
        while (slots[i] != 0 && slot_offset(slots[i]) + ROW_BYTES_MAX > bytes &&
               slot_offset(slots[i]) + row_bytes(slot_row(part, slots[i])) > bytes) {
            remove_row(part, &slots[i]);
        }
        last = (uint32_t)slots[i] > (uint32_t)last ? slots[i] : last;
    }
    if (last != 0) {
        end = slot_offset(last) + row_bytes(slot_row(part, last));
    }
    part->end = end;
    restart_finished_sweep(part);
}

/* ---- the partition ---- */

static uint8_t *reserve_log(size_t bytes)
{
    bool huge = bytes >= HUGE_LOG_BYTES_MIN;
    uint8_t *log = huge ? reserve_huge(bytes) : mem_reserve(bytes);
    (void)madvise(log, huge ? HUGE_PAGE_BYTES : bytes, MADV_NOHUGEPAGE);
    return log;
}

void row_partition_init(struct row_partition *part, size_t bytes_max)
{
    ASSERT_CMP(bytes_max, >=, ROW_PARTITION_BYTES_MIN);
    ASSERT_CMP(bytes_max / ALIGNMENT, <, UINT32_MAX);
    size_t reserved = round_to_page(bytes_max);
    *part = (struct row_partition){
        .log = reserve_log(reserved), .limit_bytes = bytes_max, .reserved_bytes = reserved};
    resize_slots(part, SLOTS_MIN);
}

void row_partition_reserve(struct row_partition *part, size_t bytes_max)
{
    size_t addressable = (size_t)(UINT32_MAX / 2) * ALIGNMENT;
    size_t reserved = round_to_page(smaller(bytes_max, addressable));
    if (reserved <= part->reserved_bytes) {
        return;
    }
    uint8_t *log = reserve_log(reserved);
    memcpy(log, part->log, part->end);
    munmap(part->log, part->reserved_bytes);
    part->log = log;
    part->reserved_bytes = reserved;
    part->resident_bytes = footprint(part, part->end);
    /* A log that now has huge pages rounds its limit down, which must not cut off its rows. */
    row_partition_set_limit(part, part->resident_bytes + slot_bytes(part) > part->limit_bytes
                                      ? part->resident_bytes + slot_bytes(part)
                                      : part->limit_bytes);
}

void row_partition_deinit(struct row_partition *part)
{
    munmap(part->log, part->reserved_bytes);
    free_slots(part->slots, part->slot_count);
}

bool row_partition_get(struct row_partition *part, struct hashed_key key, struct bytes *value)
{
    uint64_t slot = *find_slot(part, key);
    if (slot == 0) {
        return false;
    }
    struct cached_row *row = slot_row(part, slot);
    if (!row->was_read) { /* keeps the cache line shared between cores */
        row->was_read = true;
    }
    *value = bytes_of((const uint8_t *)(row + 1) + row->key_size, row->value_size);
    return true;
}

enum row_outcome row_partition_put(struct row_partition *part, struct hashed_key key,
                                   struct bytes value, enum row_admission admission)
{
    size_t bytes = bytes_for(key.bytes.size, value.size);
    const uint64_t *slot = find_slot(part, key);
    bool replaces = *slot != 0;
    bool was_read = false;
    if (replaces) {
        struct cached_row *old = slot_row(part, *slot);
        if (row_bytes(old) == bytes) {
            set_value(old, value);
            return ROW_REPLACED;
        }
        was_read = old->was_read;
        remove_row(part, slot);
        compact_some(part);
    }
    if (bytes > smaller(ROW_BYTES_MAX, log_limit(part) / ROW_SHARE) ||
        key.bytes.size > UINT16_MAX) {
        return ROW_TOO_LARGE;
    }
    for (int kept = 0; !find_space(part, bytes);) {
        if (!replaces && admission == ROW_IF_SPACE) {
            return ROW_NO_SPACE;
        }
        kept += sweep_step(part, kept < SECOND_CHANCES_MAX ? KEEP_READ : KEEP_NONE);
    }
    insert_row(part, key, value)->was_read = was_read;
    return replaces ? ROW_REPLACED : ROW_ADDED;
}

void row_partition_delete(struct row_partition *part, struct hashed_key key)
{
    const uint64_t *slot = find_slot(part, key);
    if (*slot != 0) {
        remove_row(part, slot);
        compact_some(part);
    }
}

void row_partition_clear(struct row_partition *part)
{
    part->row_count = 0;
    part->live_bytes = 0;
    part->end = 0;
    restart_finished_sweep(part);
    resize_slots(part, SLOTS_MIN);
    release_pages(part);
}

void row_partition_set_limit(struct row_partition *part, size_t bytes)
{
    part->limit_bytes = bytes < ROW_PARTITION_BYTES_MIN ? ROW_PARTITION_BYTES_MIN
                                                        : smaller(bytes, part->reserved_bytes);
    if (part->end > log_limit(part)) {
        truncate_log(part, log_limit(part));
    }
    uint32_t count = part->slot_count;
    while (count > SLOTS_MIN && part->row_count < count / 4) {
        count /= 2;
    }
    if (count < part->slot_count) {
        resize_slots(part, count);
    }
    release_pages(part);
}

size_t row_partition_bytes(const struct row_partition *part)
{
    return part->resident_bytes + slot_bytes(part);
}

/* During a resize this may compute a wrong address, which a prefetch tolerates. */
void row_partition_prefetch_slot(const struct row_partition *part, uint64_t hash)
{
    const uint64_t *slots = atomic_load_explicit(&part->slots, memory_order_relaxed);
    uint32_t mask = atomic_load_explicit(&part->slot_count, memory_order_relaxed) - 1;
    __builtin_prefetch(&slots[(uint32_t)hash & mask]);
}

void row_partition_prefetch_row(const struct row_partition *part, uint64_t hash)
{
    const uint64_t *slots = part->slots;
    uint32_t mask = part->slot_count - 1;
    for (uint32_t at = (uint32_t)hash & mask; slots[at] != 0; at = (at + 1) & mask) {
        if (slot_hash(slots[at]) == (uint32_t)hash) {
            store_row_expect(part->log + slot_offset(slots[at]));
            return;
        }
    }
}
