/* See allowance.h. */
#include "shardkv/service/quota/allowance.h"

#include "base/assert.h"
#include "base/min_max.h"

#define SHORTAGE_NS (10 * NS_PER_S)   /* lasts so long after the last write that waited */
#define RECOUNT_NS  (2 * NS_PER_S)    /* for new counts, before the old ones can refuse a write */
#define PROMISE_NS  (3 * NS_PER_S)    /* for a waiting write to come back */
#define TURN_NS     (500 * NS_PER_MS) /* the same for a transaction to keep its turn */

/* Between the beginnings of two counts: */
#define COUNT_HURRIED_NS (100 * NS_PER_MS) /* if writes wait for the space that it may return */
#define COUNT_TIGHT_NS   (1 * NS_PER_S)
#define COUNT_IDLE_NS    (60 * NS_PER_S)

static uint64_t minus(uint64_t bytes, uint64_t less)
{
    return bytes - min_of(bytes, less);
}

static uint64_t uncertain_bytes(const struct allowance *allowance)
{
    return allowance->prepared_bytes + allowance->charged_bytes;
}

static uint64_t used_bytes(const struct allowance *allowance)
{
    return allowance->row_bytes + uncertain_bytes(allowance) + allowance->departed_bytes;
}

static uint64_t free_bytes(const struct allowance *allowance)
{
    return minus(allowance->limit_bytes, used_bytes(allowance) + allowance->heard.used_bytes);
}

static uint64_t share_bytes(const struct allowance *allowance)
{
    return (uint64_t)((double)free_bytes(allowance) * allowance->part);
}

/* The allowance that the group should have. */
static uint64_t target_bytes(const struct allowance *allowance)
{
    uint64_t needed = allowance->heard.needed_bytes;
    bool yields = needed > 0 && needed <= free_bytes(allowance);
    return max_of(yields ? 0 : share_bytes(allowance) / 2, allowance->promised_bytes);
}

static bool is_moving(const struct allowance *allowance)
{
    return allowance->leaving_ns != 0 || allowance->heard.is_moving;
}

void allowance_set_limit(struct allowance *allowance, uint64_t limit_bytes)
{
    if (limit_bytes == allowance->limit_bytes) {
        return;
    }
    if (allowance->limit_bytes == 0) {
        allowance_reset(allowance); /* writes were not charged */
    }
    if (limit_bytes < allowance->limit_bytes) {
        allowance->left_bytes = 0;
        allowance->report.is_pending = false; /* its grant comes out of the old limit */
    }
    allowance->limit_bytes = limit_bytes;
    allowance->wants_exchange = true;
}

void allowance_reset(struct allowance *allowance)
{
    *allowance = (struct allowance){
        .limit_bytes = allowance->limit_bytes, .part = allowance->part, .wants_exchange = true};
}

uint64_t allowance_row_bytes(const struct allowance *allowance)
{
    return allowance->row_bytes + allowance->heard.row_bytes;
}

/* ---- writes ---- */

/* Charges for overwrites thus take at most half of the free space until the next count. */
static bool has_many_charges(const struct allowance *allowance)
{
    return uncertain_bytes(allowance) > share_bytes(allowance);
}

bool allowance_is_tight(const struct allowance *allowance, uint64_t bytes)
{
    return allowance->limit_bytes > 0 &&
           (bytes >= allowance->left_bytes || has_many_charges(allowance));
}

void allowance_charge(struct allowance *allowance, uint64_t bytes)
{
    ASSERT_CMP(bytes, <=, allowance->left_bytes);
    allowance->left_bytes -= bytes;
    allowance->charged_bytes += bytes;
    allowance->promised_bytes = minus(allowance->promised_bytes, bytes);
    allowance->wants_exchange |= allowance->left_bytes < target_bytes(allowance) / 2;
}

static bool rows_leave_no_space(struct allowance *allowance, uint64_t bytes, uint64_t now_ns)
{
    uint64_t space = minus(allowance->limit_bytes, allowance_row_bytes(allowance));
    if (bytes <= space) {
        return false;
    }
    if (allowance->full_ns == 0 || now_ns >= allowance->full_ns + SHORTAGE_NS) {
        allowance->full_since_ns = now_ns;
    }
    allowance->full_ns = now_ns;
    return space == 0 || allowance->heard.counted_ns > allowance->full_since_ns ||
           now_ns >= allowance->full_since_ns + RECOUNT_NS;
}

/* Only counts that began after the transaction first lacked space omit all that was canceled before. */
static bool txn_has_no_space(struct allowance *allowance, uint64_t bytes, struct txn_id id,
                             uint64_t now_ns)
{
    if (bytes <= free_bytes(allowance)) {
        return false;
    }
    if (allowance->turn.seen_ns == 0 || now_ns >= allowance->turn.seen_ns + TURN_NS) {
        allowance->turn.id = id;
        allowance->turn.since_ns = now_ns;
    }
    if (!txn_id_equal(allowance->turn.id, id)) {
        return false;
    }
    allowance->turn.seen_ns = now_ns;
    return allowance->heard.counted_ns > allowance->turn.since_ns;
}

bool allowance_wait(struct allowance *allowance, uint64_t bytes, const struct txn_id *txn,
                    uint64_t now_ns)
{
    allowance->wants_exchange |= allowance->needed_bytes == 0;
    bool is_first = allowance->needed_bytes == 0 || allowance->waiting_bytes == 0;
    allowance->needed_bytes = is_first ? bytes : min_of(allowance->needed_bytes, bytes);
    allowance->waiting_bytes += bytes;
    allowance->waited_ns = now_ns;
    /* A migrating shard may have been counted in both of its groups. */
    bool is_full = bytes > allowance->limit_bytes ||
                   (!is_moving(allowance) &&
                    (rows_leave_no_space(allowance, bytes, now_ns) ||
                     (txn != NULL && txn_has_no_space(allowance, bytes, *txn, now_ns))));
    allowance->wants_exchange |= !is_full;
    return !is_full;
}

/* ---- counts ---- */

void allowance_shards_changed(struct allowance *allowance, uint64_t now_ns)
{
    allowance->shards_ns = now_ns;
}

void allowance_shard_leaves(struct allowance *allowance, uint64_t now_ns)
{
    allowance->wants_exchange |= allowance->leaving_ns == 0;
    allowance->leaving_ns = now_ns;
}

bool allowance_wants_count(const struct allowance *allowance, uint64_t now_ns)
{
    if (allowance->limit_bytes == 0) {
        return false;
    }
    bool is_short = allowance->needed_bytes > 0 || allowance->heard.needed_bytes > 0;
    uint64_t pause_ns = COUNT_IDLE_NS;
    if (!allowance->is_counted || allowance->shards_ns > allowance->counted_ns) {
        pause_ns = 0;
    } else if (is_short && uncertain_bytes(allowance) > 0) {
        pause_ns = COUNT_HURRIED_NS;
    } else if (is_short || is_moving(allowance) || has_many_charges(allowance) ||
               free_bytes(allowance) == 0) {
        pause_ns = COUNT_TIGHT_NS;
    }
    return now_ns >= allowance->counted_ns + pause_ns;
}

void allowance_begin_count(struct allowance *allowance, uint64_t now_ns)
{
    allowance->counting_ns = now_ns;
    allowance->counting_charged_bytes = allowance->charged_bytes;
}

void allowance_end_count(struct allowance *allowance, struct counted_bytes counted)
{
    ASSERT(allowance->counting_ns != 0);
    uint64_t before = used_bytes(allowance);
    allowance->wants_exchange |= !allowance->is_counted || allowance->row_bytes != counted.rows;
    allowance->row_bytes = counted.rows;
    allowance->prepared_bytes = counted.prepared;
    allowance->charged_bytes -= allowance->counting_charged_bytes;
    if (allowance->leaving_ns != 0 && allowance->leaving_ns >= allowance->counted_ns) {
        allowance->departed_bytes += minus(before, used_bytes(allowance));
    }
    allowance->left_bytes = min_of(allowance->left_bytes, free_bytes(allowance));
    allowance->wants_exchange |=
        before != used_bytes(allowance) || allowance->heard.needed_bytes > 0;
    allowance->is_counted = true;
    allowance->counted_ns = allowance->counting_ns;
    allowance->counting_ns = 0;
}

/* ---- the controllers ---- */

void allowance_report(struct allowance *allowance, uint64_t now_ns, struct quota_use *out)
{
    if (now_ns >= allowance->waited_ns + SHORTAGE_NS) {
        allowance->needed_bytes = 0;
    }
    if (now_ns >= allowance->waited_ns + PROMISE_NS) {
        allowance->promised_bytes = 0;
    }
    if (allowance->left_bytes < allowance->needed_bytes &&
        allowance->needed_bytes <= free_bytes(allowance)) {
        /* Or two groups could each keep a part of the space that either of them needs. */
        allowance->left_bytes = allowance->promised_bytes = 0;
    }
    uint64_t target =
        target_bytes(allowance) + max_of(allowance->waiting_bytes, allowance->needed_bytes);
    allowance->left_bytes = min_of(allowance->left_bytes, target);
    allowance->waiting_bytes = 0;
    allowance->wants_exchange = false;

    out->bytes = allowance->row_bytes;
    out->is_counted = allowance->is_counted;
    out->counted_ms =
        allowance->is_counted ? (now_ns - allowance->counted_ns + NS_PER_MS - 1) / NS_PER_MS : 0;
    out->used_bytes = used_bytes(allowance);
    out->left_bytes = allowance->left_bytes;
    out->needed_bytes =
        allowance->left_bytes < allowance->needed_bytes ? allowance->needed_bytes : 0;
    out->grant_bytes = target - allowance->left_bytes;
    out->is_new_leader = !allowance->report.is_answered;
    out->is_moving = allowance->leaving_ns != 0;

    allowance->report.is_pending = true;
    allowance->report.at_ns = now_ns;
    allowance->report.row_bytes = out->bytes;
    allowance->report.used_bytes = out->used_bytes;
    allowance->report.wanted_bytes = out->grant_bytes;
}

static void hear_others(struct allowance *allowance, struct allowance_answer answer)
{
    const struct quota_use *all = answer.all;
    uint64_t rows = minus(all->bytes, allowance->report.row_bytes);
    uint64_t used = answer.has_grant ? minus(all->used_bytes, allowance->report.used_bytes) : rows;
    /* A new controller leader does not know the rows of a silent group. */
    allowance->heard.row_bytes =
        answer.is_complete ? rows : max_of(rows, allowance->heard.row_bytes);
    allowance->heard.used_bytes = max_of(used, allowance->heard.row_bytes);
    allowance->heard.needed_bytes = all->needed_bytes;
    allowance->heard.is_moving = all->is_moving;
    allowance->heard.counted_ns = answer.is_complete && all->is_counted
                                      ? minus(allowance->report.at_ns, all->counted_ms * NS_PER_MS)
                                      : 0;
}

void allowance_learn(struct allowance *allowance, struct allowance_answer answer)
{
    if (!allowance->report.is_pending) {
        return;
    }
    allowance->report.is_pending = false;
    allowance->report.is_answered = true;
    hear_others(allowance, answer);
    if (allowance->leaving_ns != 0 && allowance->heard.counted_ns > allowance->leaving_ns) {
        allowance->leaving_ns = allowance->departed_bytes = 0;
        allowance->wants_exchange = true;
    }
    uint64_t granted = answer.has_grant ? answer.all->grant_bytes : allowance->report.wanted_bytes;
    allowance->left_bytes = min_of(allowance->left_bytes + granted, free_bytes(allowance));
    if (allowance->needed_bytes > 0 && allowance->left_bytes >= allowance->needed_bytes) {
        allowance->promised_bytes = allowance->needed_bytes;
        allowance->needed_bytes = 0;
    }
    allowance->wants_exchange |= allowance->left_bytes / 2 > target_bytes(allowance);
}
