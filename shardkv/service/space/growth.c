/* See growth.h. */
#include "shardkv/service/space/growth.h"

#include "base/min_max.h"
#include "proto/counter.h"
#include "proto/request/reservation.h"
#include "proto/shard_hash.h"
#include "shardkv/machine/read/kv_row_size.h"
#include "shardkv/store/store_failure.h"

#include <stdlib.h>

enum {
    /* A lookup costs the row's size plus LOOKUP_COST. */
    LOOKUP_COST = 8 * 1024,
    BLOCK_COST_MAX = 8 * 1024 * 1024,
    OPERATION_COST_MAX = 32 * 1024 * 1024,
    /* A range is reserved in every shard, which a low rate limit would not allow within the lease. */
    FREE_SPAN_BYTES = 4 * KEY_BYTES_MAX,
    FREE_SPAN_COUNT = 32,
    SMALL_GROWTH_BYTES = 32, /* as for an expiry time in a value */
};

static void touch_steps(struct touched *touched, struct bytes packed)
{
    struct txn_step *steps = mem_alloc(TXN_STEPS_MAX * sizeof(*steps));
    uint32_t count = 0;
    if (txn_read(packed, steps, &count) == 0) { /* else it is refused where it is applied */
        touched->keys = mem_calloc(count, sizeof(*touched->keys));
    }
    for (uint32_t i = 0; touched->keys != &touched->one && i < count; i++) {
        const struct txn_step *step = &steps[i];
        if (step->kind == TXN_IF_RESERVED) {
            continue;
        }
        bool grows = txn_step_writes(step) && step->kind != TXN_DELETE;
        size_t value_bytes = txn_step_increments(step) ? COUNTER_BYTES_MAX : step->value.size;
        touched->keys[touched->count++] =
            (struct touched_key){.key = step->key,
                                 .kind = step->kind,
                                 .index = i,
                                 .version = step->kind == TXN_IF_VERSION ? step->version : 0,
                                 .grows = grows ? step->key.size + value_bytes : 0};
    }
    free(steps);
}

void touched_init(struct touched *touched, const struct op *op)
{
    *touched = (struct touched){.keys = &touched->one,
                                .one = {.key = op->key, .kind = TXN_IF_PRESENT},
                                .overdraft = op->overdraft};
    struct txn_part part;
    if (op->kind == OP_TXN) {
        touch_steps(touched, op->value);
        touched->is_group_txn = op->options == OP_OPTION_GROUP_TXN;
        touched->as_parts = op->as_parts;
    } else if (op->kind != OP_TXN_PART) {
        touched->count = 1;
        if (op_is(op->kind, OP_TAKES_VALUE) || op->kind == OP_INCR) {
            touched->one.kind = op->kind == OP_APPEND ? TXN_APPEND : TXN_PUT;
            touched->one.version = op->kind == OP_CAS ? op->expected_version : 0;
            touched->one.grows =
                op->key.size + (op->kind == OP_INCR ? COUNTER_BYTES_MAX : op->value.size);
        }
    } else if (txn_part_read(op->value, &part) == 0) {
        touched->count = part.verb == TXN_BEGIN || part.verb == TXN_DELETE_RANGE ||
                         part.spans.size > FREE_SPAN_BYTES ||
                         spans_count(part.spans) > FREE_SPAN_COUNT;
        if (part.verb == TXN_PREPARE || part.verb == TXN_DECIDE) {
            touch_steps(touched, part.steps);
            touched->is_chunk = part.large;
            touched->is_part = true;
            touched->id = part.id;
        }
    }
}

void touched_deinit(struct touched *touched)
{
    if (touched->keys != &touched->one) {
        free(touched->keys);
    }
}

uint64_t touched_written_bytes(const struct touched *touched)
{
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < touched->count; i++) {
        bytes += touched->keys[i].grows;
    }
    return bytes;
}

static int compare_keys(const void *left, const void *right)
{
    const struct touched_key *a = left;
    const struct touched_key *b = right;
    int order = bytes_compare(a->key, b->key);
    return order != 0 ? order : (a->index > b->index) - (a->index < b->index);
}

/* Applies the steps on the key at `at` to its size. Returns the position of the next key. */
static uint32_t measure_key(struct touched *touched, uint32_t at, struct kv_row_size row)
{
    struct touched_key *first = &touched->keys[at];
    first->bytes_before = row.bytes;
    first->bytes_after = row.bytes;
    for (; at < touched->count && bytes_equal(touched->keys[at].key, first->key); at++) {
        const struct touched_key *step = &touched->keys[at];
        touched->will_fail |= step->version != 0 && step->version < row.version;
        if (step->kind == TXN_APPEND && first->bytes_after > 0) {
            first->bytes_after += step->grows - step->key.size;
        } else if (step->kind >= TXN_PUT) {
            first->bytes_after = step->grows;
        }
    }
    return at;
}

bool touched_measure(struct touched *touched, struct kv_machine *machine, uint64_t *cost)
{
    if (*cost >= BLOCK_COST_MAX) {
        return false;
    }
    qsort(touched->keys, touched->count, sizeof(*touched->keys), compare_keys);
    struct kv_table *table = kv_machine_table(machine);
    uint64_t cost_max = *cost + OPERATION_COST_MAX;
    int error = 0;
    for (uint32_t at = 0; at < touched->count && error == 0 && !touched->will_fail;) {
        struct bytes key = touched->keys[at].key;
        uint32_t shard = table->shard_count > 0 ? shard_map_find(table->map, key) : 0;
        struct kv_row_size row = {0}; /* without a lookup, the row counts as new */
        touched->will_fail = kv_table_serves(table, shard) != 0;
        if (!touched->will_fail && *cost < cost_max) {
            error = store_failure_stop(kv_machine_row_size(machine, shard, key, &row), "get");
            *cost += LOOKUP_COST + row.bytes;
        }
        at = measure_key(touched, at, row);
    }
    kv_table_unref(table);
    touched->is_measured = error == 0;
    return touched->is_measured;
}

struct growth growth_of(const struct touched *touched, struct bytes prefix)
{
    struct growth growth = {.overdraft = touched->overdraft, .account = touched->account};
    for (uint32_t i = 0; i < touched->count && !touched->will_fail; i++) {
        const struct touched_key *row = &touched->keys[i];
        if (!bytes_has_prefix(row->key, prefix)) {
            continue;
        }
        if (row->bytes_after > row->bytes_before) {
            growth.added_bytes += row->bytes_after - row->bytes_before;
        } else {
            growth.freed_bytes += row->bytes_before - row->bytes_after;
        }
    }
    return growth;
}

/* Each kind stops at a lower mark than the more important ones, so that it cannot starve them. */
bool growth_is_allowed(struct growth growth, struct overdraft overdraft)
{
    if (growth.added_bytes <= growth.freed_bytes) {
        return growth.added_bytes == 0 || overdraft.used_bytes / 2 <= overdraft.limit_bytes;
    }
    uint64_t bytes = growth_net_bytes(growth);
    return growth.overdraft && overdraft.used_bytes + bytes <=
                                   overdraft.limit_bytes / (bytes <= SMALL_GROWTH_BYTES ? 1 : 2);
}

void growth_apply(struct growth growth, uint64_t *bytes)
{
    *bytes += growth.added_bytes;
    *bytes -= growth.freed_bytes < *bytes ? growth.freed_bytes : *bytes;
}

uint64_t growth_net_bytes(struct growth growth)
{
    return growth.added_bytes - min_of(growth.added_bytes, growth.freed_bytes);
}

void top_account_add(struct top_account *top, uint64_t account, uint64_t amount)
{
    if (account == top->account) {
        top->lead += amount;
    } else if (amount <= top->lead) {
        top->lead -= amount;
    } else {
        *top = (struct top_account){account, amount - top->lead};
    }
}

uint64_t top_account_discount(struct top_account top, uint64_t account, uint64_t total)
{
    return account == top.account ? total : total - min_of(total, top.lead);
}
