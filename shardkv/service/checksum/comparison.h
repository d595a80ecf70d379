/* What the replicas of this group have of one shard, each counted from its own disk. A disk that lies
 * lies to whoever counts on it as well: so no copy is complete, and nothing is deleted, before the
 * sums of another replica say the same.
 *
 * Threads: any. `done` runs on an rpc thread or on the caller of comparison_add_own, under no lock, and
 * must not block. */
#ifndef SHARDKV_SERVICE_COMPARISON_H
#define SHARDKV_SERVICE_COMPARISON_H

#include "base/clock.h"
#include "raft/runtime/node.h"
#include "base/rpc/rpc.h"
#include "shardkv/machine/kv_machine.h"

struct replica_sums {
    uint64_t id;
    bool voter;
    bool answered; /* `error`, and `sums` when that is 0, are known */
    int error;     /* BUSY: still counting; CONFIG_BEHIND: not there yet */
    struct kv_sums sums;
    struct key_sample sample; /* with the sums: kv_sample_check or kv_sample_of_frozen */
};
struct group_sums {
    uint32_t count;
    uint32_t voter_count;
    struct replica_sums replicas[RAFT_MEMBERS_MAX]; /* the first is the one that asks */
};

/* The sums that more than half of the voters have; false: there are none (yet). */
bool group_sums_majority(const struct group_sums *group, struct kv_sums *out);
bool group_sums_complete(const struct group_sums *group); /* everybody has answered */
/* Whether more than half of the voters report their key sample in this state. */
bool group_sums_most_samples_are(const struct group_sums *group, enum key_sample_state state);
/* Whether the first replica's rows must not be used, because they do not match the key sample and
 * the comparison has not shown that only this replica is at fault. */
bool group_sums_sample_mismatch(const struct group_sums *group);
/* A replica's sample differs from the others' once it has overwritten a row that only its store had
 * lost. Returns true and a sample that two replicas share, or false and the first replica's. */
bool group_sums_agreed_sample(const struct group_sums *group, struct key_sample *out);

enum sums_verdict {
    SUMS_WAIT = 1,  /* who has not answered may decide it */
    SUMS_CONFIRMED, /* another replica has the same, or nobody else is in the group */
    SUMS_REFUTED,   /* the majority has other rows, and no sample mismatch: this disk is wrong */
    SUMS_OPEN,      /* everybody has answered, and nobody confirms it: ask again later */
};
/* Whether the first replica's own sums may be acted upon. */
enum sums_verdict group_sums_judge(const struct group_sums *group);
/* Of one that is OPEN: nobody is still counting, and somebody has lost what was to be counted. */
bool group_sums_lost(const struct group_sums *group);
/* Why it is OPEN, for people: "replica 2: rows differ, replica 3: unavailable". */
void group_sums_describe(const struct group_sums *group, char *out, size_t size);

struct comparer; /* asks the others */
struct comparer_options {
    uint64_t cluster_id;
    uint64_t group_id;
    struct node *node;
    struct rpc *rpc;
    const struct clock *clock;
};
struct comparer *comparer_create(const struct comparer_options *options); /* gives */
/* From now on nobody is asked, and nobody's answer is waited for: what is under way ends soon, undecided. */
void comparer_stop(struct comparer *comparer);
/* Waits: every comparison gets to its end. Nobody may begin one any more, and whoever did must have
 * added his own sums. NULL is fine. */
void comparer_destroy(struct comparer *comparer);

struct compared_rows {
    uint32_t shard;
    uint64_t config_number; /* frozen under it, */
    uint64_t to_group;      /* for this group */
    uint64_t mark_index; /* not 0: as they were at this mark, and the two above are not looked at */
    /* The mark is a hold, whose reader can wait: at first only the replica that confirmed the last one is asked, as
     * each reads all the rows for it. The others are when that one differs, fails or is late, and are otherwise told
     * to forget the hold. */
    bool held;
    bool hurry; /* of a hold: they count without rests */
};

struct comparison;
/* `judge` says whether enough is known; pure. Then `done` is told, exactly once. */
typedef bool (*comparison_judge_fn)(const struct group_sums *group);
typedef void (*comparison_done_fn)(void *context, const struct group_sums *group);

/* Asks every other member, and again who is not ready while others' answers are missing. Each must answer within
 * timeout_ns. gives, until comparison_add_own. */
struct comparison *comparison_begin(struct comparer *comparer, const struct compared_rows *rows,
                                    uint64_t timeout_ns, comparison_judge_fn judge,
                                    comparison_done_fn done, void *context);
/* Optional, before comparison_add_own. */
void comparison_set_own_sample(struct comparison *comparison, struct key_sample sample);
/* takes `comparison`. An error of one's own decides it at once. */
void comparison_add_own(struct comparison *comparison, int error, const struct kv_sums *sums);

#endif
