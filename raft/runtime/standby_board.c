/* See standby_board.h. A machine is known by a hash of the host in its members' addresses. */
#include "raft/runtime/standby_board.h"

#include <pthread.h>
#include <stdatomic.h>

enum { PLACES = 64 }; /* a newer post replaces one for other machines in the same place */

struct post {
    uint32_t machines; /* of all members */
    uint32_t standby_count;
    uint32_t standbys[RAFT_MEMBERS_MAX];
    uint64_t number;
};

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static struct post posts[RAFT_QUORUM_KIND_COUNT][PLACES];
static _Atomic uint64_t post_counts[RAFT_QUORUM_KIND_COUNT];

/* Independent of the members' order. */
static uint32_t machines_of(const struct raft_membership *members)
{
    uint32_t sum = 0;
    for (uint32_t i = 0; i < members->count; i++) {
        sum += raft_member_machine(&members->members[i]);
    }
    return sum;
}

/* Returns the post's number. */
static uint64_t publish(enum raft_quorum_kind kind, const struct raft_membership *members,
                        uint32_t standbys)
{
    struct post post = {.machines = machines_of(members)};
    for (uint32_t i = 0; i < members->count; i++) {
        if ((standbys >> i & 1) != 0) {
            post.standbys[post.standby_count++] = raft_member_machine(&members->members[i]);
        }
    }
    pthread_mutex_lock(&mutex);
    post.number = ++post_counts[kind];
    posts[kind][post.machines % PLACES] = post;
    pthread_mutex_unlock(&mutex);
    return post.number;
}

/* The members that are standbys in a post for their machines that is newer than `seen`, or 0. */
static uint32_t look_up(enum raft_quorum_kind kind, const struct raft_membership *members,
                        uint64_t seen)
{
    uint32_t machines = machines_of(members);
    pthread_mutex_lock(&mutex);
    const struct post post = posts[kind][machines % PLACES];
    pthread_mutex_unlock(&mutex);
    uint32_t standbys = 0;
    for (uint32_t i = 0; i < members->count && post.machines == machines && post.number > seen;
         i++) {
        for (uint32_t k = 0; k < post.standby_count; k++) {
            standbys |= (uint32_t)(post.standbys[k] == raft_member_machine(&members->members[i]))
                        << i;
        }
    }
    return standbys;
}

void standby_board_exchange(struct standby_reader *reader, struct raft_core *core,
                            const struct raft_membership *members)
{
    if (!raft_core_uses_standbys(core)) {
        return;
    }
    for (enum raft_quorum_kind kind = 0; kind < RAFT_QUORUM_KIND_COUNT; kind++) {
        uint32_t chosen = raft_core_take_standbys(core, kind);
        uint64_t count = post_counts[kind];
        if (chosen != 0) {
            reader->seen[kind] = publish(kind, members, chosen);
        } else if (count != reader->seen[kind] && !raft_core_awaits_quorum(core, kind)) {
            raft_core_suggest_standbys(core, kind, look_up(kind, members, reader->seen[kind]));
            reader->seen[kind] = count;
        }
    }
}
