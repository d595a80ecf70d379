/* The client's side of the snapshot protocol (docs/internals/snapshots.md), which cluster snapshots and
 * skv_snapshot share. Blocks; call it on an application thread. */
#ifndef CLIENT_SNAPSHOT_PROTOCOL_H
#define CLIENT_SNAPSHOT_PROTOCOL_H

#include "client/client_internal.h"
#include "proto/messages/messages.h"

#include <semaphore.h>

/* One group's part in an attempt. */
struct snapshot_part {
    struct asked_group *group;
    struct msg_snapshot_request request;
    struct msg_numbers key_indexes; /* of request.keys, in the caller's list */
    bool pending;                   /* the next snapshot__call_all includes it */
    bool has_barrier;               /* the group may have one for this attempt */
    bool has_pin;
    bool has_newer_map; /* than the attempt */
    uint64_t moment;    /* of its pinned view */
    sem_t *answered;
    int error;
    char text[RPC_ERROR_TEXT_BYTES_MAX];
    struct buf reply;
    struct msg_snapshot_response response; /* points into `reply` */
};

/* Sends the requests of all pending parts at once and waits for every answer. Returns the first
 * part that failed, or NULL. */
struct snapshot_part *snapshot__call_all(struct snapshot_part *parts, size_t count,
                                         uint64_t deadline_ns);
/* Replaces *row, unless it has this version. */
void snapshot__take_row(struct skv_result *row, uint64_t version, struct bytes value);
/* Also ends the use of part->group. */
void snapshot__part_deinit(struct skv_client *client, struct snapshot_part *part);

struct snapshot_wanted {
    /* Either shards, and `take_shards` gets each group's result once the snapshot is valid, */
    const bool *shards; /* as cluster_snapshot_options.wanted */
    struct roles_range range;
    bool all_shards;
    bool pin;
    bool linearizable;
    void (*take_shards)(void *context, const struct shard_map *map,
                        const struct snapshot_part *parts, size_t count);
    /* or keys. `rows` holds the result of a get for each, and is brought up to the snapshot.
     * With `pin` there are no `rows`: `take_shards` gets the views that have them. */
    const struct skv_key *keys;
    struct skv_result *rows;
    uint32_t key_count;
    void *context;
    size_t bytes_max; /* of the values that the plain gets return */
    uint64_t deadline_ns;
};

struct snapshot_taken {
    bool linearizable;   /* as cluster_snapshot.linearizable */
    uint64_t instant_us; /* Unix time between the two rounds of the valid attempt */
};

/* Tries until an attempt is valid or the deadline has passed (ERR_TIMEOUT, or the last error). */
int snapshot__take(struct skv_client *client, const struct snapshot_wanted *wanted,
                   struct snapshot_taken *out, char *why, size_t why_size) MUST_USE;

#endif
