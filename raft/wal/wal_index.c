/* The sparse index (see wal_index.h). Grows by doubling; shrinks only in use, so its memory is
 * bounded by the largest log it has seen: 24 bytes for 64 KiB of log, a segment, or a truncation. */
#include "raft/wal/wal_index.h"

#include "base/assert.h"
#include "base/mutant.h"

#include <stdlib.h>
#include <string.h>

void wal_index_init(struct wal_index *index, struct raft_position base)
{
    *index = (struct wal_index){.base = base, .last = base};
}

void wal_index_deinit(struct wal_index *index)
{
    ARRAY_DEINIT(&index->points);
    ARRAY_DEINIT(&index->term_runs);
    *index = (struct wal_index){0};
}

static bool wal_index_needs_point(const struct wal_index *index, uint64_t sequence, uint64_t offset)
{
    if (index->point_wanted || index->points.count == 0) {
        return true;
    }
    const struct wal_point *newest = &index->points.items[index->points.count - 1];
    return newest->sequence != sequence || offset - newest->offset >= WAL_INDEX_POINT_BYTES;
}

void wal_index_append(struct wal_index *index, struct raft_position position, uint64_t sequence,
                      uint64_t offset)
{
    ASSERT_CMP(position.index, >, index->last.index);
    ASSERT_CMP(position.term, >=, index->last.term);
    if (wal_index_needs_point(index, sequence, offset)) {
        ARRAY_PUSH(&index->points, (struct wal_point){position.index, sequence, offset});
        index->point_wanted = false;
    }
    if (index->term_runs.count == 0 ||
        index->term_runs.items[index->term_runs.count - 1].term != position.term) {
        ARRAY_PUSH(&index->term_runs, position);
    }
    index->last = position;
}

/* How many points have an index below `bound`. */
static size_t wal_index_points_below(const struct wal_index *index, uint64_t bound)
{
    size_t low = 0;
    size_t high = index->points.count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (index->points.items[middle].index < bound) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

static size_t wal_index_runs_below(const struct wal_index *index, uint64_t bound)
{
    size_t low = 0;
    size_t high = index->term_runs.count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (index->term_runs.items[middle].index < bound) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

void wal_index_truncate(struct wal_index *index, uint64_t from)
{
    ASSERT_CMP(from, >, index->base.index);
    if (from > index->last.index) {
        return;
    }
    uint64_t term = wal_index_term_at(index, from - 1);
    if (!MUTANT(wal_index_keeps_truncated_entries)) {
        index->points.count = wal_index_points_below(index, from);
    }
    index->term_runs.count = wal_index_runs_below(index, from);
    index->last = (struct raft_position){from - 1, term};
    index->point_wanted = true;
}

void wal_index_compact(struct wal_index *index, struct raft_position base)
{
    ASSERT_CMP(base.index, >=, index->base.index);
    ASSERT_CMP(base.index, <=, index->last.index);
    if (base.index == index->last.index) {
        wal_index_reset(index, base);
        return;
    }
    uint64_t first_term = wal_index_term_at(index, base.index + 1);

    /* The newest point at or before the first live entry stays: the walk to that entry begins
     * there. */
    size_t dropped = wal_index_points_below(index, base.index + 2);
    ASSERT_CMP(dropped, >, 0);
    dropped--;
    index->points.count -= dropped;
    memmove(index->points.items, index->points.items + dropped,
            index->points.count * sizeof(index->points.items[0]));

    size_t runs_dropped = wal_index_runs_below(index, base.index + 2);
    ASSERT_CMP(runs_dropped, >, 0);
    runs_dropped--;
    index->term_runs.count -= runs_dropped;
    memmove(index->term_runs.items, index->term_runs.items + runs_dropped,
            index->term_runs.count * sizeof(index->term_runs.items[0]));
    index->term_runs.items[0] = (struct raft_position){base.index + 1, first_term};
    index->base = base;
}

void wal_index_reset(struct wal_index *index, struct raft_position base)
{
    index->base = base;
    index->last = base;
    index->points.count = 0;
    index->term_runs.count = 0;
    index->point_wanted = true;
}

uint64_t wal_index_term_at(const struct wal_index *index, uint64_t entry_index)
{
    if (entry_index == index->base.index) {
        return index->base.term;
    }
    if (entry_index < index->base.index || entry_index > index->last.index) {
        return 0;
    }
    size_t below = wal_index_runs_below(index, entry_index + 1);
    return below == 0 ? 0 : index->term_runs.items[below - 1].term;
}

struct wal_point wal_index_find(const struct wal_index *index, uint64_t entry_index,
                                uint64_t *until)
{
    ASSERT_CMP(entry_index, >, index->base.index);
    ASSERT_CMP(entry_index, <=, index->last.index);
    size_t below = wal_index_points_below(index, entry_index + 1);
    ASSERT_CMP(below, >, 0);
    *until = below < index->points.count ? index->points.items[below].index - 1 : index->last.index;
    return index->points.items[below - 1];
}
