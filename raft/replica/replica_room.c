/* Disks that fill. What is there counts for more than what could be added, so a group refuses to store more while its
 * disks still have room for all else: elections, reads, deletes, shards that leave, the merges that give room back.
 *
 *   a replica with little room   says so in every frame, and hands leadership to one that has room
 *   the leader                   lets nothing be stored while it has little itself, or fewer than a majority has room
 *   one with none                takes no commands from a leader who does let more be stored: to Raft
 *                                they are lost on the way, and come again until there is room
 *   one that fills even further  reports that its disk is exhausted, and the leader stops overwrites too
 *   any replica                  takes a snapshot only if it fits
 *
 * So one full disk costs its group a replica, as a dead one would, and no writes; a majority of them costs writes, and
 * no reads. Nobody's process ends, and with room all goes on by itself. Loop thread. */
#include "raft/replica/replica_internal.h"

#include "base/log.h"
#include "proto/messages/messages.h"

#include <inttypes.h>

/* Election timeouts between two attempts to hand over: who is to lead may not be able to. */
enum { HANDOVER_PAUSE_ELECTIONS = 20 };
/* Until a shortage counts as lasting. It takes longer if a silent replica's return would end it. */
enum { SHORTAGE_TICKS = 100, SILENT_SHORTAGE_TICKS = 1000 };
enum { EARLY_FLUSH_SHARE = 8, WARNING_PAUSE_TICKS = 6000 };

void replica_set_room(struct replica *replica, enum node_room room)
{
    replica->room = room;
}

void replica_set_snapshot_room(struct replica *replica, uint64_t bytes)
{
    replica->snapshot_room_bytes = bytes;
}

bool replica_stores_more(const struct replica *replica)
{
    return replica->shortage == NODE_SHORTAGE_NONE;
}

enum node_shortage replica_shortage(const struct replica *replica)
{
    return replica->shortage;
}

bool replica_follower_exhausted(const struct replica *replica)
{
    return replica->follower_exhausted;
}

struct voters_room {
    uint32_t voter_count;
    uint32_t roomy_count;  /* they have room, and are there */
    uint32_t silent_count; /* they had space when they were last heard */
    bool anyone_has_little;
    uint64_t other; /* one of the roomy, not this replica; 0: there is none */
};

static struct voters_room look_at_voters(const struct replica *replica)
{
    const struct raft_membership *membership = &replica->status.membership;
    struct voters_room room = {.anyone_has_little = replica->room != NODE_ROOM_ENOUGH};
    for (uint32_t i = 0; i < membership->count; i++) {
        const struct raft_member *member = &membership->members[i];
        if (member->role == RAFT_LEARNER) {
            continue;
        }
        room.voter_count++;
        if (member->id == replica->options.replica_id) {
            room.roomy_count += replica->room == NODE_ROOM_ENOUGH;
            continue;
        }
        const struct peer_seen *seen = replica__seen(replica, member->id);
        bool little = seen != NULL && seen->little_room;
        room.anyone_has_little = room.anyone_has_little || little;
        if (!little && replica__is_there(replica, seen)) {
            room.roomy_count++;
            room.other = member->id;
        } else if (!little) {
            room.silent_count++;
        }
    }
    return room;
}

static void handed_over(void *context, int error)
{
    const struct replica *replica = context;
    log_event(LOG_INFO, "disk.handed_over", "group=%" PRIu64 " replica=%" PRIu64 " error=%s",
              replica->options.group_id, replica->options.replica_id, err_name(error));
}

static void set_shortage(struct replica *replica, struct voters_room room, bool refuses)
{
    if (!refuses || room.roomy_count > room.voter_count / 2) {
        replica->shortage = refuses ? NODE_SHORTAGE_HANDOVER : NODE_SHORTAGE_NONE;
        replica->shortage_tick = replica->tick_count;
        return;
    }
    bool awaits_silent = room.roomy_count + room.silent_count > room.voter_count / 2;
    bool lasts = replica->tick_count - replica->shortage_tick >=
                 (awaits_silent ? SILENT_SHORTAGE_TICKS : SHORTAGE_TICKS);
    replica->shortage = lasts ? NODE_SHORTAGE_LASTING : NODE_SHORTAGE_RECENT;
}

/* During a shortage followers take every command, so only the leader can protect their disks. */
static void track_exhaustion(struct replica *replica)
{
    if (replica->room != NODE_ROOM_NONE) {
        replica->floor_bytes = 0;
    } else if (replica->floor_bytes == 0) {
        replica->floor_bytes = replica->snapshot_room_bytes / 2;
    }
    replica->sender.disk_exhausted = replica->snapshot_room_bytes < replica->floor_bytes;

    const struct raft_membership *membership = &replica->status.membership;
    replica->follower_exhausted = false;
    for (uint32_t i = 0; !replica_stores_more(replica) && i < membership->count; i++) {
        const struct peer_seen *seen = replica__seen(replica, membership->members[i].id);
        if (seen != NULL && seen->little_room && replica__is_there(replica, seen)) {
            replica->follower_exhausted |= seen->disk_exhausted;
        }
    }
}

void replica__room_tick(struct replica *replica)
{
    bool has_little = replica->room != NODE_ROOM_ENOUGH;
    /* Deletes grow the log too. Earlier flushes let it reuse its segments instead. */
    struct compaction *log = &replica->compaction;
    uint64_t soon = log->appended_bytes + replica->options.flush_log_bytes / EARLY_FLUSH_SHARE;
    if (has_little && soon < log->flush_at_bytes) {
        log->flush_at_bytes = soon;
    }
    bool leads = replica_role(replica) == NODE_LEADER;
    struct voters_room room = {0};
    if (leads) {
        room = look_at_voters(replica);
    }
    bool majority_has_room = room.roomy_count > room.voter_count / 2;
    /* Silence alone is no lack of room. */
    bool no_more = room.anyone_has_little && (has_little || !majority_has_room);
    if (leads && no_more == replica_stores_more(replica)) {
        log_event(no_more ? LOG_WARN : LOG_INFO, no_more ? "writes.refused" : "writes.go_on",
                  "group=%" PRIu64 " replica=%" PRIu64 " replicas_with_room=%u of=%u",
                  replica->options.group_id, replica->options.replica_id, room.roomy_count,
                  room.voter_count);
    }
    set_shortage(replica, room, no_more);
    track_exhaustion(replica);
    replica->sender.little_room = leads ? no_more : has_little;

    uint64_t pause = (uint64_t)HANDOVER_PAUSE_ELECTIONS * replica->options.election_ticks;
    bool may_try = replica->room_handover_tick == 0 ||
                   replica->tick_count - replica->room_handover_tick >= pause;
    if (leads && has_little && majority_has_room && may_try && replica->transfers == NULL) {
        replica->room_handover_tick = replica->tick_count;
        replica_transfer(replica, room.other, handed_over, replica);
    }
}

static bool stores(const struct raft_message *message)
{
    for (size_t i = 0; message->kind == RAFT_MSG_APPEND && i < message->entry_count; i++) {
        if (message->entries[i].kind == RAFT_ENTRY_COMMAND) {
            return true;
        }
    }
    return message->kind == RAFT_MSG_SNAPSHOT;
}

/* A snapshot that fits is taken even on a full disk: it replaces the store, and may be far smaller. */
static bool snapshot_fits(struct replica *replica, const struct raft_message *message)
{
    uint64_t size = message->snapshot->size_bytes;
    if (message->chunk_offset >= size ||
        size - message->chunk_offset <= replica->snapshot_room_bytes) {
        return true;
    }
    if (replica->tick_count < replica->snapshot_warn_tick) {
        return false;
    }
    replica->snapshot_warn_tick = replica->tick_count + WARNING_PAUSE_TICKS;
    log_event(LOG_WARN, "snapshot.no_space",
              "group=%" PRIu64 " replica=%" PRIu64 " bytes=%" PRIu64 " usable_bytes=%" PRIu64,
              replica->options.group_id, replica->options.replica_id, size,
              replica->snapshot_room_bytes);
    return false;
}

bool replica__takes(struct replica *replica, const struct msg_frame *frame,
                    const struct raft_message *message)
{
    if (message->kind == RAFT_MSG_SNAPSHOT && replica->snapshot_room_bytes != 0) {
        return snapshot_fits(replica, message);
    }
    return replica->room != NODE_ROOM_NONE || frame->little_room || !stores(message);
}
