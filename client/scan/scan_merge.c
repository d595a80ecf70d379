/* Life of a merge, and the rows it gives: see scan_merge_internal.h. */
#include "client/scan/scan_merge_internal.h"

#include "base/assert.h"
#include "base/mutant.h"
#include "proto/limits.h"

#include <stdlib.h>

enum {
    FETCH_BYTES_MIN = 1024,
    ROW_OVERHEAD_BYTES = 64, /* of a row in memory, about, beside key and value */
};

/* ---- rows ---- */

/* The row that the user has had is used up. */
static void drop_given(struct scan_merge *merge)
{
    struct lane *lane = merge->given;
    struct piece *piece = lane->first;
    merge->given = NULL;
    piece->at++;
    if (piece->at == piece->count) {
        lane->first = piece->next;
        lane->last = lane->first == NULL ? NULL : lane->last;
        merge->held -= piece->held;
        scan__piece_free(piece);
    }
    scan__place(merge, lane);
}

enum scan_step scan_merge_next_row(struct scan_merge *merge, const struct msg_scan_row **row)
{
    if (merge->given != NULL) {
        drop_given(merge);
    }
    if (scan__rows_left(merge) == 0) {
        return SCAN_END;
    }
    if (merge->blocking_count > 0 &&
        !(MUTANT(scan_ignores_pending_shard) && merge->heap_count > 0)) {
        return SCAN_WAIT;
    }
    if (merge->heap_count == 0) {
        return SCAN_END;
    }
    struct lane *lane = merge->heap[0];
    if (lane->first == NULL) {
        return SCAN_WAIT;
    }
    *row = &lane->first->rows[lane->first->at];
    scan__set_key(&merge->last, (*row)->key);
    merge->given = lane;
    merge->given_count++;
    return SCAN_ROW;
}

uint64_t scan_merge_wake_ns(const struct scan_merge *merge)
{
    const struct lane *due = scan__find_due(merge);
    uint64_t wake_ns = due != NULL ? due->retry_ns : UINT64_MAX;
    if (merge->flying_count == SCAN_FETCHES_MAX) {
        return UINT64_MAX; /* an answer comes first */
    }
    for (const struct lane *lane = merge->queue_first; lane != NULL; lane = lane->next) {
        wake_ns = lane->retry_ns < wake_ns ? lane->retry_ns : wake_ns;
    }
    return wake_ns;
}

struct bytes scan_merge_last(const struct scan_merge *merge)
{
    return buf_view(&merge->last);
}

uint32_t scan_merge_changed(const struct scan_merge *merge)
{
    return merge->changed_count;
}

uint64_t scan_merge_held_bytes(const struct scan_merge *merge)
{
    return merge->held;
}

/* ---- life ---- */

static size_t between(size_t value, size_t min, size_t max)
{
    return value < min ? min : value > max ? max : value;
}

struct scan_merge *scan_merge_create(const struct scan_merge_options *options)
{
    struct scan_merge *merge = mem_calloc(1, sizeof(*merge));
    uint32_t count = options->range->empty ? 0 : options->shard_count;
    merge->options = *options;
    merge->lanes = mem_calloc((size_t)count + 1, sizeof(struct lane));
    merge->heap = mem_calloc((size_t)count + 1, sizeof(struct lane *));
    scan__set_key(&merge->last, options->last);
    /* Two pieces a lane are a half of the whole; what a row takes beside its bytes is another half of a piece. */
    size_t bytes = options->bytes_max / 8 / ((size_t)count + (count == 0));
    merge->fetch_bytes = between(bytes, FETCH_BYTES_MIN, SCAN_BYTES_MAX);
    merge->fetch_rows = (uint32_t)between(bytes / ROW_OVERHEAD_BYTES,
                                          FETCH_BYTES_MIN / ROW_OVERHEAD_BYTES, SCAN_ROWS_MAX);
    for (uint32_t i = count; i > 0; i--) {
        merge->lanes[i - 1].shard = options->first_shard + i - 1;
        scan__place(merge, &merge->lanes[i - 1]);
    }
    return merge;
}

struct scan_merge *scan_merge_restart(struct scan_merge *merge, uint32_t lane_count)
{
    ASSERT(merge->flying_count == 0);
    struct scan_merge_options options = merge->options;
    options.last = buf_view(&merge->last);
    options.shard_count = lane_count;
    struct scan_merge *next = scan_merge_create(&options);
    next->given_count = merge->given_count;
    scan_merge_destroy(merge);
    return next;
}

void scan_merge_stop_prefetching(struct scan_merge *merge)
{
    merge->is_on_demand = true;
}

bool scan_merge_is_fetching(const struct scan_merge *merge)
{
    return merge->flying_count > 0;
}

void scan_merge_destroy(struct scan_merge *merge)
{
    if (merge == NULL) {
        return;
    }
    for (uint32_t i = 0; i < merge->options.shard_count && !merge->options.range->empty; i++) {
        struct lane *lane = &merge->lanes[i];
        while (lane->first != NULL) {
            struct piece *piece = lane->first;
            lane->first = piece->next;
            scan__piece_free(piece);
        }
        buf_deinit(&lane->edge);
        buf_deinit(&lane->boundary);
        buf_deinit(&lane->seen);
    }
    buf_deinit(&merge->last);
    free(merge->lanes);
    free(merge->heap);
    free(merge);
}
