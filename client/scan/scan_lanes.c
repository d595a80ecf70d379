/* The heap of lanes by their next rows, and the queue of those that want a fetch. */
#include "client/scan/scan_merge_internal.h"

/* ---- order ---- */

int scan__order(const struct scan_merge *merge, struct bytes a, struct bytes b)
{
    return merge->options.range->backward ? bytes_compare(b, a) : bytes_compare(a, b);
}

struct bytes scan__next_key(const struct lane *lane)
{
    return lane->first != NULL ? lane->first->rows[lane->first->at].key : buf_view(&lane->seen);
}

static void heap_put(struct scan_merge *merge, uint32_t index, struct lane *lane)
{
    merge->heap[index] = lane;
    lane->place = index + 1;
}

/* To where the lane at `index` belongs. */
static void heap_settle(struct scan_merge *merge, uint32_t index)
{
    struct lane *lane = merge->heap[index];
    struct bytes key = scan__next_key(lane);
    while (index > 0 && scan__order(merge, key, scan__next_key(merge->heap[(index - 1) / 2])) < 0) {
        heap_put(merge, index, merge->heap[(index - 1) / 2]);
        index = (index - 1) / 2;
    }
    for (uint32_t child = 2 * index + 1; child < merge->heap_count; child = 2 * index + 1) {
        if (child + 1 < merge->heap_count &&
            scan__order(merge, scan__next_key(merge->heap[child + 1]),
                        scan__next_key(merge->heap[child])) < 0) {
            child++;
        }
        if (scan__order(merge, key, scan__next_key(merge->heap[child])) <= 0) {
            break;
        }
        heap_put(merge, index, merge->heap[child]);
        index = child;
    }
    heap_put(merge, index, lane);
}

static void heap_remove(struct scan_merge *merge, struct lane *lane)
{
    uint32_t index = lane->place - 1;
    struct lane *moved = merge->heap[--merge->heap_count];
    lane->place = 0;
    if (moved != lane) {
        heap_put(merge, index, moved);
        heap_settle(merge, index);
    }
}

/* ---- what a lane wants ---- */

void scan__queue_remove(struct scan_merge *merge, struct lane *lane)
{
    *(lane->prev != NULL ? &lane->prev->next : &merge->queue_first) = lane->next;
    *(lane->next != NULL ? &lane->next->prev : &merge->queue_last) = lane->prev;
    lane->next = NULL;
    lane->prev = NULL;
    lane->waiting = false;
}

static void queue_add(struct scan_merge *merge, struct lane *lane)
{
    bool front = lane->blocking && lane->failures == 0;
    lane->prev = front ? NULL : merge->queue_last;
    lane->next = front ? merge->queue_first : NULL;
    *(lane->prev != NULL ? &lane->prev->next : &merge->queue_first) = lane;
    *(lane->next != NULL ? &lane->next->prev : &merge->queue_last) = lane;
    lane->waiting = true;
}

uint64_t scan__rows_left(const struct scan_merge *merge)
{
    uint64_t limit = merge->options.limit;
    return limit == 0 ? UINT64_MAX : limit - merge->given_count;
}

/* Its present piece is half used, there is room, and more rows may be asked for than it has. */
static bool wants_ahead(const struct scan_merge *merge, const struct lane *lane)
{
    const struct piece *piece = lane->first;
    return piece != NULL && piece == lane->last && !lane->crowded && !merge->is_on_demand &&
           2 * (piece->at + 1) >= piece->count &&
           piece->count - piece->at < scan__rows_left(merge) &&
           merge->held < merge->options.bytes_max / 2;
}

void scan__place(struct scan_merge *merge, struct lane *lane)
{
    bool known = lane->first != NULL || lane->seen.size > 0;
    merge->blocking_count -= lane->blocking;
    lane->blocking = !known && !lane->over;
    merge->blocking_count += lane->blocking;
    if (known && lane->place == 0) {
        heap_put(merge, merge->heap_count++, lane);
    }
    if (known) {
        heap_settle(merge, lane->place - 1);
    } else if (lane->place != 0) {
        heap_remove(merge, lane);
    }
    if (lane->waiting) {
        scan__queue_remove(merge, lane);
    }
    if (!lane->over && !lane->flying && (lane->blocking || wants_ahead(merge, lane))) {
        queue_add(merge, lane);
    }
}

struct lane *scan__find_due(const struct scan_merge *merge)
{
    struct lane *lane = merge->heap_count > 0 ? merge->heap[0] : NULL;
    bool due = lane != NULL && merge->blocking_count == 0 && lane->first == NULL && !lane->flying;
    return due ? lane : NULL;
}
