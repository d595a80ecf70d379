/* See server_room.h. */
#include "server/server_room.h"

#include "base/assert.h"
#include "base/clock.h"
#include "base/log.h"

#include <inttypes.h>
#include <sys/statvfs.h>

enum {
    DISK_SHARE = 20, /* of a small disk this part is kept free, */
    /* but a compaction needs this much on any disk, if that is at most a quarter of it */
    RESERVE_BYTES_MIN = 16 * 1024 * 1024,
    TINY_DISK_SHARE = 4,
    MARGIN_SHARE = 8,
    FLUSH_LOG_SHARE = 64, /* of the disk; a lagging follower holds eight times as much */
    SEGMENT_SHARE = 256,
    MEMTABLE_SHARE = 256, /* as the store limits it */
    LOG_BYTES_MIN = 256 * 1024,
};
#define LOOK_MIN_NS (10 * NS_PER_MS)
#define LOOK_FULL_NS (100 * NS_PER_MS) /* below the reserve, unless half of it can fill sooner */
#define LOOK_MAX_NS (5 * NS_PER_S)
static_assert(NS_PER_S == 1000 * 1000 * 1000, "a byte a nanosecond is a gigabyte a second");

uint64_t server_room_reserve(uint64_t asked_bytes, uint64_t disk_bytes)
{
    uint64_t most = disk_bytes / DISK_SHARE;
    if (most < RESERVE_BYTES_MIN && disk_bytes > RESERVE_BYTES_MIN) {
        most = disk_bytes / TINY_DISK_SHARE;
        most = most < RESERVE_BYTES_MIN ? most : RESERVE_BYTES_MIN;
    }
    return asked_bytes < most ? asked_bytes : most;
}

enum node_room server_room_judge(uint64_t free_bytes, uint64_t reserve_bytes, enum node_room before)
{
    uint64_t margin = reserve_bytes / MARGIN_SHARE;
    uint64_t enough = reserve_bytes + (before != NODE_ROOM_ENOUGH ? margin : 0);
    uint64_t some = reserve_bytes / 2 + (before == NODE_ROOM_NONE ? margin : 0);
    return free_bytes >= enough ? NODE_ROOM_ENOUGH
           : free_bytes >= some ? NODE_ROOM_LITTLE
                                : NODE_ROOM_NONE;
}

static void halve_to_fit(uint64_t *bytes, uint64_t limit)
{
    enum { BLOCK_BYTES = 4096 }; /* a segment is a multiple of it */
    while (*bytes > limit && *bytes / 2 >= LOG_BYTES_MIN) {
        *bytes = *bytes / 2 / BLOCK_BYTES * BLOCK_BYTES;
    }
}

void server_room_fit_log_to(struct server *server, uint64_t disk_bytes)
{
    uint64_t memtable_bytes = server->memtable_bytes;
    halve_to_fit(&memtable_bytes, disk_bytes / MEMTABLE_SHARE);
    if (server->settings.flush_log_bytes == 0 && memtable_bytes > server->node.flush_log_bytes) {
        server->node.flush_log_bytes = memtable_bytes; /* or no memtable would fill */
    }
    halve_to_fit(&server->node.flush_log_bytes, disk_bytes / FLUSH_LOG_SHARE);
    halve_to_fit(&server->node.segment_bytes, disk_bytes / SEGMENT_SHARE);
}

void server_room_fit_log(struct server *server)
{
    struct statvfs disk;
    bool guarded = server->settings.disk_reserve_bytes > 0 &&
                   statvfs(server->settings.data, &disk) == 0 && disk.f_blocks > 0;
    server_room_fit_log_to(server, guarded ? (uint64_t)disk.f_blocks * disk.f_frsize : UINT64_MAX);
}

static const char *room_name(enum node_room room)
{
    switch (room) {
    case NODE_ROOM_ENOUGH:
        return "enough";
    case NODE_ROOM_LITTLE:
        return "little";
    case NODE_ROOM_NONE:
        return "none";
    }
    UNREACHABLE();
}

uint64_t server_room_tend(const struct server *server, struct node *node, enum node_room *room)
{
    struct statvfs disk;
    if (server->settings.disk_reserve_bytes == 0 || statvfs(server->settings.data, &disk) != 0) {
        return LOOK_MAX_NS; /* a disk that fails says so when it is written to */
    }
    uint64_t free_bytes = (uint64_t)disk.f_bavail * disk.f_frsize;
    uint64_t reserve_bytes = server_room_reserve(server->settings.disk_reserve_bytes,
                                                 (uint64_t)disk.f_blocks * disk.f_frsize);
    enum node_room now = server_room_judge(free_bytes, reserve_bytes, *room);
    /* Promised space is not available to new writes. It must not stop the commands that will use it. */
    uint64_t promised_bytes = node_promised_bytes(node);
    uint64_t spare_bytes = free_bytes > promised_bytes ? free_bytes - promised_bytes : 0;
    if (now == NODE_ROOM_ENOUGH &&
        server_room_judge(spare_bytes, reserve_bytes, *room) != NODE_ROOM_ENOUGH) {
        now = NODE_ROOM_LITTLE;
    }
    /* First, because the replica records these bytes when NODE_ROOM_NONE begins. */
    uint64_t kept_bytes = (free_bytes < reserve_bytes ? free_bytes : reserve_bytes) / 2;
    node_set_snapshot_room(node, free_bytes - kept_bytes + 1);
    if (now != *room) {
        *room = now;
        log_event(now == NODE_ROOM_ENOUGH ? LOG_INFO : LOG_WARN, "disk.room",
                  "room=%s free_bytes=%" PRIu64 " reserve_bytes=%" PRIu64 " data=%s",
                  room_name(now), free_bytes, reserve_bytes, server->settings.data);
        node_set_room(node, now);
    }
    if (now != NODE_ROOM_ENOUGH) {
        return now == NODE_ROOM_LITTLE && reserve_bytes < LOOK_FULL_NS ? LOOK_MIN_NS : LOOK_FULL_NS;
    }
    /* At a gigabyte a second it takes at least as many nanoseconds as there are bytes left. */
    uint64_t left_ns = spare_bytes > reserve_bytes ? spare_bytes - reserve_bytes : 0;
    return left_ns < LOOK_MIN_NS ? LOOK_MIN_NS : left_ns > LOOK_MAX_NS ? LOOK_MAX_NS : left_ns;
}
