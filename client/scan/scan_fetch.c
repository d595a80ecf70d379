/* What the merge asks, and what becomes of the answers. */
#include "client/scan/scan_merge_internal.h"

#include "base/assert.h"
#include "base/backoff.h"
#include "base/clock.h"
#include "base/mutant.h"
#include "client/scan/scan_segment.h"
#include "proto/ranges/scan/scan_bounds.h"

#include <stdlib.h>

#define RETRY_MIN_NS (5 * NS_PER_MS)
#define RETRY_MAX_NS (320 * NS_PER_MS)

static struct bytes fetch_start(const struct scan_merge *merge, const struct lane *lane)
{
    struct bytes last = buf_view(&merge->last);
    struct bytes edge = buf_view(&lane->edge);
    const struct scan_range *range = merge->options.range;
    struct bytes bound = buf_view(range->backward ? &range->before : &range->after);
    if (bound.size > 0 && scan__order(merge, last, bound) < 0) {
        last = BYTES_EMPTY; /* it is a key of an earlier segment */
    }
    return edge.size == 0 || (last.size > 0 && !MUTANT(scan_moves_backward) &&
                              scan__order(merge, edge, last) < 0)
               ? last
               : edge;
}

bool scan_merge_next_fetch(struct scan_merge *merge, uint64_t now_ns, struct scan_fetch *out)
{
    const struct scan_range *range = merge->options.range;
    if (merge->flying_count == SCAN_FETCHES_MAX || scan__rows_left(merge) == 0) {
        return false;
    }
    struct lane *lane = scan__find_due(merge);
    bool due = lane != NULL && lane->retry_ns <= now_ns;
    if (!due) {
        lane = merge->queue_first;
        while (lane != NULL && lane->retry_ns > now_ns) {
            lane = lane->next;
        }
    }
    if (lane == NULL) {
        return false;
    }
    if (lane->waiting) {
        scan__queue_remove(merge, lane);
    }
    bool alone = merge->blocking_count == 1 && merge->heap_count == 0;
    uint64_t held = merge->held + merge->flying_count * merge->fetch_bytes;
    lane->probing = !due && !alone && !merge->options.keys_only && lane->first == NULL &&
                    held >= merge->options.bytes_max / 2;
    lane->flying = true;
    merge->flying_count++;
    struct bytes start = fetch_start(merge, lane);
    uint64_t rows_max = range->tag.size > 0 ? UINT64_MAX : scan__rows_left(merge);
    rows_max = lane->probing ? 1 : rows_max < merge->fetch_rows ? rows_max : merge->fetch_rows;
    *out = (struct scan_fetch){
        .shard = lane->shard,
        .after = range->backward || start.size == 0 ? buf_view(&range->after) : start,
        .before = !range->backward || start.size == 0 ? buf_view(&range->before) : start,
        .rows_max = (uint32_t)rows_max,
        .bytes_max = (uint32_t)merge->fetch_bytes,
        .keys_only = merge->options.keys_only || lane->probing,
    };
    return true;
}

struct buf *scan_merge_boundary(struct scan_merge *merge, uint32_t shard)
{
    return &merge->lanes[shard - merge->options.first_shard].boundary;
}

/* ---- answers ---- */

void scan__piece_free(struct piece *piece)
{
    free(piece->rows);
    buf_deinit(&piece->bytes);
    free(piece);
}

static struct lane *landed(struct scan_merge *merge, uint32_t shard)
{
    struct lane *lane = &merge->lanes[shard - merge->options.first_shard];
    ASSERT(lane->flying);
    lane->flying = false;
    merge->flying_count--;
    return lane;
}

void scan_merge_failed(struct scan_merge *merge, uint32_t shard, uint64_t now_ns)
{
    struct lane *lane = landed(merge, shard);
    lane->retry_ns = now_ns + backoff_delay(RETRY_MIN_NS, RETRY_MAX_NS, lane->failures++);
    scan__place(merge, lane);
}

/* ERR_PROTOCOL: the rows are not in order, begin before `start`, or pass the end of the range. */
static int check_rows(const struct scan_merge *merge, struct bytes start, const struct piece *piece)
{
    const struct scan_range *range = merge->options.range;
    struct bytes end = buf_view(range->backward ? &range->after : &range->before);
    if (start.size == 0) {
        start = buf_view(range->backward ? &range->before : &range->after);
    }
    for (uint32_t i = 0; i < piece->count; i++) {
        struct bytes key = piece->rows[i].key;
        if (start.size > 0 && scan__order(merge, start, key) >= 0) {
            return ERR_PROTOCOL;
        }
        if (end.size > 0 && scan__order(merge, key, end) >= 0 && !MUTANT(scan_passes_its_end)) {
            return ERR_PROTOCOL;
        }
        start = key;
    }
    return 0;
}

/* Whether no key of the range can follow this one. */
static bool is_final_key(const struct scan_range *range, struct bytes key)
{
    struct buf storage = {0};
    bool is_final = key_interval_is_empty(
        scan_keys_left(scan_range_keys(range), range->backward, key, &storage));
    buf_deinit(&storage);
    return is_final;
}

static void keep_tagged(const struct scan_merge *merge, struct piece *piece)
{
    uint32_t kept = 0;
    for (uint32_t i = 0; i < piece->count; i++) {
        if (scan_range_has_tag(merge->options.range, piece->rows[i].key)) {
            piece->rows[kept++] = piece->rows[i];
        }
    }
    piece->count = kept;
}

static void note_version(struct scan_merge *merge, struct lane *lane, uint64_t version)
{
    bool same = MUTANT(scan_hides_shard_change) || !lane->answered ||
                (version != 0 && version == lane->version);
    if (!same && !lane->changed) {
        lane->changed = true;
        merge->changed_count++;
    }
    lane->version = lane->answered ? lane->version : version;
    lane->answered = true;
}

void scan__set_key(struct buf *buf, struct bytes key)
{
    buf_clear(buf);
    buf_append_bytes(buf, key);
}

/* Only the key of its next row is kept: the row will be asked for when it is the next of all. */
static void only_see(struct scan_merge *merge, struct lane *lane, const struct piece *piece)
{
    scan__set_key(&lane->seen, piece->rows[0].key);
    if (MUTANT(scan_skips_unbuffered_row)) {
        scan__set_key(&lane->edge, piece->rows[0].key);
    }
    scan__place(merge, lane);
}

static bool is_too_much(const struct scan_merge *merge, const struct lane *lane,
                        const struct piece *piece)
{
    if (merge->held + piece->held <= merge->options.bytes_max) {
        return false;
    }
    /* The next of all must be kept. */
    bool blocked = merge->blocking_count > (lane->blocking ? 1 : 0);
    const struct lane *top = merge->heap_count > 0 ? merge->heap[0] : NULL;
    return blocked || lane->first != NULL ||
           (top != NULL && top != lane &&
            scan__order(merge, scan__next_key(top), piece->rows[0].key) < 0) ||
           (top == lane && scan__order(merge, buf_view(&lane->seen), piece->rows[0].key) < 0);
}

static void enter_next_shard(const struct scan_merge *merge, struct lane *lane)
{
    if (merge->options.range->backward) {
        scan__set_key(&lane->edge, buf_view(&lane->boundary));
    } else {
        scan_bounds_key_before(buf_view(&lane->boundary), &lane->edge);
    }
    lane->over = false;
    lane->answered = false;
    lane->changed = false;
}

/* takes `piece`, of which nothing is outside the range */
static void take_piece(struct scan_merge *merge, struct lane *lane, struct piece *piece, bool over)
{
    struct bytes edge = piece->count > 0 ? piece->rows[piece->count - 1].key : BYTES_EMPTY;
    keep_tagged(merge, piece);
    if (piece->count > 0 && (lane->probing || is_too_much(merge, lane, piece))) {
        if (lane->first == NULL) {
            only_see(merge, lane, piece);
        } else {
            lane->crowded = true;
            scan__place(merge, lane);
        }
        scan__piece_free(piece);
        return;
    }
    if (edge.size > 0) {
        scan__set_key(&lane->edge, edge);
    }
    buf_clear(&lane->seen);
    lane->crowded = false;
    lane->over = over || is_final_key(merge->options.range, edge);
    if (over && lane->boundary.size > 0) {
        enter_next_shard(merge, lane);
    }
    if (piece->count > 0) {
        *(lane->last != NULL ? &lane->last->next : &lane->first) = piece;
        lane->last = piece;
        merge->held += piece->held;
    } else {
        scan__piece_free(piece);
    }
    scan__place(merge, lane);
}

int scan_merge_take(struct scan_merge *merge, uint32_t shard, struct msg_scan_response *response,
                    struct buf *bytes, uint64_t now_ns)
{
    struct lane *lane = &merge->lanes[shard - merge->options.first_shard];
    struct piece *piece = mem_calloc(1, sizeof(*piece));
    piece->bytes = *bytes;
    piece->rows = response->rows;
    piece->count = response->row_count;
    piece->held = bytes->capacity + response->row_count * sizeof(struct msg_scan_row);
    *bytes = (struct buf){0};
    response->rows = NULL;
    response->row_count = 0;
    /* A server that does not confirm the bounds and the direction has ignored them. */
    int error = response->ranged || MUTANT(forward_page_taken_as_reverse)
                    ? check_rows(merge, fetch_start(merge, lane), piece)
                    : ERR_UNSUPPORTED;
    if (error == 0 && piece->count == 0 && !response->end) {
        error = ERR_BUSY;
    }
    if (error != 0) {
        scan__piece_free(piece);
        scan_merge_failed(merge, shard, now_ns);
        return error;
    }
    (void)landed(merge, shard);
    lane->failures = 0;
    lane->retry_ns = 0;
    note_version(merge, lane, response->shard_version);
    take_piece(merge, lane, piece, response->end);
    return 0;
}
