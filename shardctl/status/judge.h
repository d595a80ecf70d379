/* What is wrong with the replicas of a group, from what all of them say of themselves and what
 * their leader says of them. Pure; any thread.
 *
 * A replica is well when its group's leader lists it as a member and hears from it, it has
 * applied what was committed when people began to look, it needs nobody's attention, its disk
 * has room, and the last comparison found its rows to be those of the majority. A group is well
 * only if no scrub or backup has found a shard that does not match its key sample. */
#ifndef CLIENT_CTL_JUDGE_H
#define CLIENT_CTL_JUDGE_H

#include "shardctl/view.h"

enum {
    FINDING_BYTES_MAX = 512,
    /* A disk is nearly full when less than a tenth of it is free, and less than this: of a large
     * one a tenth is plenty. */
    DISK_FREE_SHARE = 10,
};
#define DISK_FREE_BYTES_MIN (10ull << 30)

#define FINDING_OF_ALL UINT64_MAX

struct finding {
    uint64_t group_id;               /* 0: the controllers; FINDING_OF_ALL: the whole cluster */
    uint64_t replica_id;             /* 0: not known, or of the whole group */
    char address[ADDRESS_BYTES_MAX]; /* "": of the whole group */
    bool is_note;                    /* worth knowing, and no reason to say no */
    bool may_pass;                   /* by itself, within moments: look again */
    char text[FINDING_BYTES_MAX];    /* what it is, and what to do */
};

struct findings {
    struct finding *items;
    size_t count;
    bool is_on_nodes; /* set by the caller: the cluster manages its replicas, not the operator */
};

/* Adds what is found of one group (0: the controllers). `goal`: the index that every replica must
 * have applied, and the leader committed; 0: what the leader has committed now. */
void judge_group(const struct view *view, uint64_t group_id, uint64_t goal,
                 struct findings *findings);
/* Adds one note for each way in which servers are unprotected or hidden from the network.
 * `address` selects one server; NULL selects all. */
void judge_exposure(const struct view *view, const char *address, struct findings *findings);
/* Adds notes of what waits for the operator: rules that the controllers lack, an upgrade. */
void judge_unfinished(const struct view *view, struct findings *findings);
/* Those, a note when no group serves some shards, and a problem when there is no config. */
void judge_config(const struct view *view, struct findings *findings);
/* Adds a problem of the whole cluster. */
void findings_add_problem(struct findings *findings, const char *text);
void findings_deinit(struct findings *findings);
/* Of `address`, or with NULL of all: how many problems, and whether one of them may pass. */
size_t findings_problems(const struct findings *findings, const char *address, bool *may_pass);
/* Does the finding concern that replica? Those of the whole group do. */
bool finding_is_of(const struct finding *finding, const char *address);

#endif
