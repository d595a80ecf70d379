/* See map_repair.h. The bounds of all copies divide the keys into *cells*. Each cell goes to the most
 * recent copy that has it, and adjacent cells of one copy form a range.
 *
 * A copy that is being served is the most recent. Other copies rank by the config under which
 * they arrived, changed or left.
 *
 * A copy stays if it wins all its keys and no more recent copy keeps its number. Its migration
 * continues only if the destination is already pulling it. Each part that any other copy wins
 * becomes a new shard of its group, which deletes the rest. Keys without a copy form a range
 * without an owner. A prefix that no group has applied starts empty, if all groups answer.
 * Unused shard numbers become spares. The new shards must also fit within the limit of 16,384. */
#include "cluster/policy/map_repair.h"

#include "base/min_max.h"
#include "proto/ranges/copy_repair.h"

#include <inttypes.h>
#include <stdio.h>

#define RANK_SERVED UINT64_MAX

/* A complete copy of a range shard. */
struct copy {
    const struct plan_group *group;
    const struct msg_shard_status *status;
    struct key_interval keys;
    uint64_t rank; /* higher is more recent */
    bool is_kept;  /* with its shard number and all its keys */
};

struct cell {
    struct bytes start;
    const struct copy *copy; /* NULL: lost, or outside the prefixes */
};

struct slot {
    struct key_interval keys;
    struct planned_shard planned;
    bool is_used;
    bool must_start_empty; /* only that ends a pull from a lost group */
};

struct repairer {
    const struct plan_input *input;
    const struct shard_map *newest;
    struct map_plan *plan;
    ARRAY(struct copy) copies; /* most recent first */
    ARRAY(struct cell) cells;
    ARRAY(struct slot) slots; /* by shard */
    ARRAY(struct copy_repair) repairs;
    uint32_t used_prefixes; /* the newer ones have no keys that a survivor could miss */
    uint64_t spare_owner;
};

static bool refuse(struct repairer *repairer, const char *before, uint64_t group, const char *after)
{
    (void)snprintf(repairer->plan->problem, sizeof(repairer->plan->problem),
                   "%sgroup %" PRIu64 "%s", before, group, after);
    return false;
}

/* ---- copies ---- */

static uint64_t rank_of(const struct plan_group *group, const struct msg_shard_status *status,
                        bool has_other_bounds)
{
    if (has_other_bounds && status->peer_group == 0) {
        return 0; /* it was taken back or missed a transfer, so its number does not show its age */
    }
    if (status->state == SHARD_SERVING && (status->delays & MSG_DELAY_SUSPECT) == 0) {
        return RANK_SERVED;
    }
    /* The source and the destination of a migration report the same number. */
    return 2 * min_of(status->config_number, group->config_number) +
           (status->state == SHARD_SERVING && status->peer_group == 0);
}

static bool add_copy(struct repairer *repairer, const struct plan_group *group,
                     const struct msg_shard_status *status)
{
    struct key_interval keys = shard_map_keys(group->map, status->shard);
    struct reader reader = reader_of(group->other_bounds);
    bool has_other_bounds = false;
    while (reader_left(&reader) > 0 && !reader.failed && !has_other_bounds) {
        has_other_bounds = get_varint(&reader) == status->shard;
        struct key_interval other = key_interval_get(&reader);
        keys = has_other_bounds ? other : keys;
    }
    ARRAY_PUSH(&repairer->copies,
               (struct copy){group, status, keys, rank_of(group, status, has_other_bounds), false});
    return key_interval_is_empty(keys) || shard_map_prefix(repairer->newest, keys) != NULL ||
           refuse(repairer, "", group->group.id, " has other ordered prefixes than the rest");
}

static bool read_group(struct repairer *repairer, const struct plan_group *group)
{
    if (group->map == NULL) {
        return true;
    }
    if (group->map->shard_count > repairer->slots.count) {
        ARRAY_RESIZE(&repairer->slots, group->map->shard_count);
    }
    for (uint32_t i = 0; i < group->shard_count; i++) {
        const struct msg_shard_status *status = &group->shards[i];
        if (status->shard < repairer->newest->hash_count ||
            status->shard >= group->map->shard_count || status->state == SHARD_ABSENT ||
            status->state == SHARD_DROPPING) {
            continue;
        }
        uint64_t peer = status->peer_group;
        bool is_silent = peer != 0 && plan_input_group(repairer->input, peer) == NULL;
        if (is_silent && !plan_input_is_gone(repairer->input, peer)) {
            return refuse(repairer, "a range is migrating from or to ", peer,
                          ", which did not answer; start it, or name it in 'config rebuild "
                          "--without' if it is permanently lost");
        }
        if (status->state == SHARD_PULLING) {
            repairer->slots.items[status->shard].must_start_empty |= is_silent;
        } else if (!add_copy(repairer, group, status)) {
            return false;
        }
    }
    return true;
}

static int by_rank(const void *a, const void *b)
{
    const struct copy *x = a;
    const struct copy *y = b;
    uint64_t left = x->rank != y->rank ? x->rank : x->status->config_number;
    uint64_t right = x->rank != y->rank ? y->rank : y->status->config_number;
    return (left < right) - (left > right);
}

/* A prefix without copies is new if no group has applied it, or if its owner may merely lag. Both need
 * the answers of all groups. Also chooses a group that stays in the cluster, for empty shards. */
static void survey_groups(struct repairer *repairer)
{
    const struct plan_input *input = repairer->input;
    bool *is_stored = mem_calloc(repairer->newest->hash_count, sizeof(*is_stored));
    uint32_t fewest = repairer->newest->prefix_count;
    uint32_t most = 0;
    repairer->spare_owner = input->groups[0].group.id;
    for (size_t i = input->group_count; i-- > 0;) {
        const struct plan_group *group = &input->groups[i];
        uint32_t count = group->map != NULL ? group->map->prefix_count : 0;
        most = (uint32_t)max_of(most, count);
        fewest = group->config_number != 0 ? (uint32_t)min_of(fewest, count) : fewest;
        for (uint32_t k = 0; k < group->shard_count; k++) {
            const struct msg_shard_status *status = &group->shards[k];
            if (status->shard < repairer->newest->hash_count) {
                is_stored[status->shard] |=
                    status->state == SHARD_SERVING || status->state == SHARD_FROZEN;
            }
            if (status->state == SHARD_SERVING && status->peer_group == 0) {
                repairer->spare_owner = group->group.id;
            }
        }
    }
    bool has_all = input->gone_count == 0;
    for (uint32_t i = 0; i < repairer->newest->hash_count; i++) {
        has_all = has_all && is_stored[i];
    }
    for (uint32_t i = 0; input->present != NULL && i < input->present->group_count; i++) {
        has_all = has_all && plan_input_group(input, input->present->groups[i].id) != NULL;
    }
    free(is_stored);
    /* Once the prefix has split, its first owner has applied it. */
    const struct shard_map *newest = repairer->newest;
    bool may_lag = !plan_input_has_suspects(input) && fewest + 1 == newest->prefix_count &&
                   newest->prefixes[fewest].version == newest->version;
    repairer->used_prefixes = !has_all ? newest->prefix_count : may_lag ? fewest : most;
}

/* ---- cells ---- */

static int by_start(const void *a, const void *b)
{
    return bytes_compare(((const struct cell *)a)->start, ((const struct cell *)b)->start);
}

static void add_cells(struct repairer *repairer, struct key_interval keys)
{
    ARRAY_PUSH(&repairer->cells, (struct cell){.start = keys.start});
    ARRAY_PUSH(&repairer->cells, (struct cell){.start = keys.end});
}

static void make_cells(struct repairer *repairer)
{
    add_cells(repairer, KEY_INTERVAL_ALL);
    for (size_t i = 0; i < repairer->copies.count; i++) {
        add_cells(repairer, repairer->copies.items[i].keys);
    }
    for (uint32_t i = 0; i < repairer->newest->order_count; i++) {
        add_cells(repairer, shard_map_keys(repairer->newest, repairer->newest->order[i]));
    }
    struct cell *cells = repairer->cells.items;
    qsort(cells, repairer->cells.count, sizeof(*cells), by_start);
    size_t count = 1;
    for (size_t i = 1; i < repairer->cells.count; i++) {
        if (by_start(&cells[count - 1], &cells[i]) != 0) {
            cells[count++] = cells[i];
        }
    }
    repairer->cells.count = count;
}

/* ---- shards ---- */

static bool is_awaited(const struct repairer *repairer, const struct copy *copy)
{
    const struct plan_group *peer = plan_input_group(repairer->input, copy->status->peer_group);
    for (uint32_t i = 0; peer != NULL && i < peer->shard_count; i++) {
        const struct msg_shard_status *status = &peer->shards[i];
        if (status->shard == copy->status->shard) {
            return status->state == SHARD_PULLING && status->peer_group == copy->group->group.id &&
                   status->config_number == copy->status->config_number && peer->map != NULL &&
                   key_interval_equal(shard_map_keys(peer->map, status->shard), copy->keys);
        }
    }
    return false;
}

static void add_repair(struct repairer *repairer, const struct copy *copy, uint32_t to,
                       uint32_t scratch)
{
    ARRAY_PUSH(&repairer->repairs,
               (struct copy_repair){copy->group->group.id, copy->status->config_number,
                                    copy->status->shard, to, scratch});
}

static struct slot slot_of(const struct copy *copy, struct key_interval keys)
{
    return (struct slot){
        .keys = keys, .planned = {.group = copy->group->group.id, .number = 1}, .is_used = true};
}

static void keep(struct repairer *repairer, const struct copy *copy)
{
    const struct msg_shard_status *status = copy->status;
    struct slot *slot = &repairer->slots.items[status->shard];
    *slot = slot_of(copy, copy->keys);
    if (is_awaited(repairer, copy)) { /* the migration may complete at any time */
        slot->planned = (struct planned_shard){status->peer_group, status->config_number,
                                               copy->group->group.id};
    } else if (status->state == SHARD_FROZEN || status->peer_group != 0 ||
               status->config_number > copy->group->config_number) {
        add_repair(repairer, copy, status->shard, 0);
    }
}

static bool claim_cells(struct repairer *repairer, struct copy *copy)
{
    const struct slot *slot = &repairer->slots.items[copy->status->shard];
    const struct cell *end = repairer->cells.items + repairer->cells.count;
    struct cell *cell = bsearch(&(struct cell){.start = copy->keys.start}, repairer->cells.items,
                                repairer->cells.count, sizeof(*cell), by_start);
    copy->is_kept = !slot->is_used && !slot->must_start_empty;
    for (; cell != NULL && cell < end && key_interval_has(copy->keys, cell->start); cell++) {
        if (cell->copy == NULL) {
            cell->copy = copy;
        } else if (copy->rank == RANK_SERVED) {
            return refuse(repairer, "", copy->group->group.id,
                          " serves ordered keys that another group serves too; try again, and run "
                          "'shardkv recover' on a group that was started from an old disk image");
        } else {
            copy->is_kept = false;
        }
    }
    if (copy->is_kept) {
        keep(repairer, copy);
    } else {
        add_repair(repairer, copy, 0, 0);
    }
    return true;
}

static uint32_t add_shard(struct repairer *repairer, struct slot slot)
{
    ARRAY_PUSH(&repairer->slots, slot);
    return (uint32_t)repairer->slots.count - 1;
}

/* Keys of which no group has a copy. They keep the number that the newest map gives them, if possible. */
static void add_gap(struct repairer *repairer, uint32_t shard, struct key_interval keys)
{
    const struct shard_map *newest = repairer->newest;
    bool is_new = shard_map_prefix(newest, keys) >= newest->prefixes + repairer->used_prefixes;
    const struct slot slot = {
        .keys = keys, .planned = {.group = is_new ? repairer->spare_owner : 0}, .is_used = true};
    if (repairer->slots.items[shard].is_used) {
        (void)add_shard(repairer, slot);
    } else {
        repairer->slots.items[shard] = slot;
    }
}

static void add_ranges(struct repairer *repairer)
{
    const struct shard_map *newest = repairer->newest;
    const struct cell *cells = repairer->cells.items;
    size_t count = repairer->cells.count;
    for (size_t first = 0, end = 1; first < count; first = end++) {
        const struct copy *copy = cells[first].copy;
        uint32_t shard = shard_map_find(newest, cells[first].start);
        while (end < count && cells[end].copy == copy &&
               (copy != NULL || shard_map_find(newest, cells[end].start) == shard)) {
            end++;
        }
        const struct key_interval keys = {cells[first].start,
                                          end < count ? cells[end].start : BYTES_EMPTY};
        if (copy == NULL && shard_map_is_range(newest, shard)) {
            add_gap(repairer, shard, keys);
        } else if (copy != NULL && !copy->is_kept) {
            uint32_t to = add_shard(repairer, slot_of(copy, keys));
            bool is_last = bytes_equal(keys.end, copy->keys.end);
            add_repair(repairer, copy, to, is_last ? 0 : add_shard(repairer, (struct slot){0}));
        }
    }
}

/* ---- the result ---- */

static int by_copy(const void *a, const void *b)
{
    const struct copy_repair *x = a;
    const struct copy_repair *y = b;
    if (x->group != y->group) {
        return x->group < y->group ? -1 : 1;
    }
    /* add_ranges numbers the parts in key order. */
    return x->shard != y->shard ? (int)x->shard - (int)y->shard : (int)y->to - (int)x->to;
}

static bool build(struct repairer *repairer, uint64_t version)
{
    struct map_plan *plan = repairer->plan;
    struct shard_map draft = *repairer->newest;
    draft.shard_count = (uint32_t)repairer->slots.count;
    struct shard_range *ranges = mem_calloc(draft.shard_count, sizeof(*ranges));
    plan->shards = mem_calloc(draft.shard_count, sizeof(*plan->shards));
    const struct slot spare = {.keys = KEY_INTERVAL_NONE,
                               .planned = {.group = repairer->spare_owner}};
    for (uint32_t i = draft.hash_count; i < draft.shard_count; i++) {
        const struct slot *slot =
            repairer->slots.items[i].is_used ? &repairer->slots.items[i] : &spare;
        ranges[i - draft.hash_count] = (struct shard_range){.keys = slot->keys, .version = version};
        plan->shards[i] = slot->planned;
    }
    struct buf repairs = {0};
    ARRAY_PUSH(&repairer->repairs, (struct copy_repair){0}); /* marks the map even without others */
    qsort(repairer->repairs.items, repairer->repairs.count, sizeof(struct copy_repair), by_copy);
    for (size_t i = 0; i < repairer->repairs.count; i++) {
        copy_repair_encode(&repairer->repairs.items[i], &repairs);
    }
    draft.ranges = ranges;
    draft.fence = KEY_INTERVAL_NONE;
    draft.version = version;
    draft.repairs = buf_view(&repairs);
    bool fits =
        draft.shard_count <= SHARD_COUNT_MAX && shard_map_build(&draft, &plan->repair_map) == 0;
    draft.version++;
    draft.repairs = BYTES_EMPTY;
    fits = fits && shard_map_build(&draft, &plan->map) == 0;
    if (!fits) {
        (void)snprintf(plan->problem, sizeof(plan->problem),
                       "the surviving ranges exceed the limits of a shard map; rebuild --without "
                       "the group with the oldest config, and restore its keys from a backup");
    }
    plan->is_new = true;
    buf_deinit(&repairs);
    free(ranges);
    return fits;
}

bool map_repair_plan(const struct plan_input *input, const struct shard_map *newest,
                     uint64_t version, struct map_plan *out)
{
    struct repairer repairer = {.input = input, .newest = newest, .plan = out};
    ARRAY_RESIZE(&repairer.slots, newest->shard_count);
    survey_groups(&repairer);
    bool fits = true;
    for (size_t i = 0; i < input->group_count && fits; i++) {
        fits = read_group(&repairer, &input->groups[i]);
    }
    if (repairer.copies.count > 0) {
        qsort(repairer.copies.items, repairer.copies.count, sizeof(struct copy), by_rank);
    }
    make_cells(&repairer);
    for (size_t i = 0; i < repairer.copies.count && fits; i++) {
        fits = claim_cells(&repairer, &repairer.copies.items[i]);
    }
    if (fits) {
        add_ranges(&repairer);
        fits = build(&repairer, version);
    }
    ARRAY_DEINIT(&repairer.copies);
    ARRAY_DEINIT(&repairer.cells);
    ARRAY_DEINIT(&repairer.slots);
    ARRAY_DEINIT(&repairer.repairs);
    return fits;
}
