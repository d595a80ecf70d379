/* See scan_groups.h.
 *
 * With a limit, the first page asks each group for its likely share of the rows, and the second
 * for all that remain. The leader skips unchanged shards that the last scan found empty in that
 * range. The client continues shard by shard after those pages, or as soon as a call fails or a
 * leader cannot merge. */
#include "client/scan/scan_groups.h"

#include "base/codec.h"
#include "base/containers/array.h"
#include "proto/limits.h"

#include <stdlib.h>

enum {
    PAGES_MAX = 2, /* for each lane */
    /* Page sizes when the scan's limit does not fit into one page: */
    FIRST_PAGE_ROWS = 32,
    LATER_PAGE_ROWS = 256,
    /* Versions as in ScanResponse.shard_versions: */
    VERSION_UNKNOWN = 0,
    VERSION_NEVER_WRITTEN = 1,
};

struct group_lane {
    uint64_t group;
    uint32_t first_shard;
    uint32_t shard_count;
    uint32_t page_count;
    uint8_t *shards; /* bitmap */
};

struct shard_reads {
    uint64_t version;
    bool read, changed;
};

struct scan_groups {
    ARRAY(struct group_lane) lanes;
    struct shard_reads *shards;
    uint32_t shard_count;
    uint32_t changed_count;
    size_t bitmap_bytes;
    uint32_t limit; /* of the scan, if it fits into one page; else 0 */
};

static struct group_lane *find_or_add(struct scan_groups *groups, uint64_t group, uint32_t shard)
{
    for (size_t i = groups->lanes.count; i > 0; i--) {
        if (groups->lanes.items[i - 1].group == group) {
            return &groups->lanes.items[i - 1];
        }
    }
    const struct group_lane lane = {
        .group = group, .first_shard = shard, .shards = mem_calloc(groups->bitmap_bytes, 1)};
    ARRAY_PUSH(&groups->lanes, lane);
    return &groups->lanes.items[groups->lanes.count - 1];
}

struct scan_groups *scan_groups_create(const uint64_t *owners, uint32_t shard_count, uint64_t limit)
{
    struct scan_groups *groups = mem_calloc(1, sizeof(*groups));
    groups->shard_count = shard_count;
    groups->bitmap_bytes = ((size_t)shard_count + 7) / 8;
    groups->limit = limit <= SCAN_ROWS_MAX ? (uint32_t)limit : 0;
    uint32_t shard = 0;
    for (; shard < shard_count && owners[shard] != 0; shard++) {
        struct group_lane *lane = find_or_add(groups, owners[shard], shard);
        lane->shards[shard / 8] |= (uint8_t)(1U << shard % 8);
        lane->shard_count++;
    }
    if (shard < shard_count || groups->lanes.count == shard_count) {
        scan_groups_destroy(groups);
        return NULL;
    }
    groups->shards = mem_calloc(shard_count, sizeof(*groups->shards));
    return groups;
}

void scan_groups_destroy(struct scan_groups *groups)
{
    if (groups == NULL) {
        return;
    }
    for (size_t i = 0; i < groups->lanes.count; i++) {
        free(groups->lanes.items[i].shards);
    }
    ARRAY_DEINIT(&groups->lanes);
    free(groups->shards);
    free(groups);
}

void scan_groups_rewind(struct scan_groups *groups)
{
    for (size_t i = 0; i < groups->lanes.count; i++) {
        groups->lanes.items[i].page_count = 0;
    }
}

uint32_t scan_groups_lane_count(const struct scan_groups *groups)
{
    return (uint32_t)groups->lanes.count;
}

bool scan_groups_is_short(const struct scan_groups *groups)
{
    return groups != NULL && groups->limit != 0;
}

/* Hashing spreads keys evenly, so a group rarely exceeds its share by three standard deviations. */
static uint32_t likely_rows_max(const struct scan_groups *groups, const struct group_lane *lane)
{
    uint32_t share = groups->limit * lane->shard_count / groups->shard_count + 1;
    uint32_t margin = 0;
    while (margin * margin < 9 * share) {
        margin++;
    }
    return share + margin;
}

bool scan_groups_plan(struct scan_groups *groups, uint32_t lane, struct msg_scan_request *request)
{
    struct group_lane *planned = &groups->lanes.items[lane];
    if (planned->page_count == PAGES_MAX) {
        return false;
    }
    bool is_first = planned->page_count++ == 0;
    uint32_t rows = is_first ? FIRST_PAGE_ROWS : LATER_PAGE_ROWS;
    if (scan_groups_is_short(groups)) {
        rows = is_first ? likely_rows_max(groups, planned) : groups->limit;
    }
    if (request->rows_max > rows) {
        request->rows_max = rows;
    }
    request->shard = planned->first_shard;
    request->shards = bytes_of(planned->shards, groups->bitmap_bytes);
    return true;
}

static void note_version(struct scan_groups *groups, struct shard_reads *shard, uint64_t version)
{
    if (shard->read && !shard->changed &&
        (version == VERSION_UNKNOWN || version != shard->version)) {
        shard->changed = true;
        groups->changed_count++;
    }
    shard->read = true;
    shard->version = version;
}

bool scan_groups_note_page(struct scan_groups *groups, uint32_t lane,
                           const struct msg_scan_response *response)
{
    if (response->shard_versions.size == 0) {
        return false;
    }
    struct bytes shards = bytes_of(groups->lanes.items[lane].shards, groups->bitmap_bytes);
    struct reader reader = reader_of(response->shard_versions);
    for (uint32_t shard = 0; shard < groups->shard_count; shard++) {
        if (msg_scan_has_shard(shards, shard)) {
            note_version(groups, &groups->shards[shard], get_varint(&reader));
        }
    }
    return reader_done(&reader);
}

void scan_groups_note_shard(struct scan_groups *groups, uint32_t shard,
                            const struct msg_scan_response *response)
{
    /* In such a page, version 0 means either unknown or never written. */
    struct shard_reads *reads = &groups->shards[shard];
    if (reads->version != VERSION_NEVER_WRITTEN || response->row_count > 0) {
        note_version(groups, reads,
                     response->shard_version != 0 ? response->shard_version + 1 : VERSION_UNKNOWN);
    }
}

uint32_t scan_groups_changed(const struct scan_groups *groups)
{
    return groups->changed_count;
}
