/* Drives the scrub (shardkv/machine/checksum/scrub_state.h): a routine that counts this replica's rows at a gentle
 * rate when the log has marked some, and, where this replica leads, marks one shard after the other, has
 * the others say what they count, and puts the judgement into the log. What matters is replicated, so a
 * new leader's scrubber goes on where the old one was.
 *
 * A round begins `every_ns` after the one before; the first one an hour after a start at the earliest (a
 * part of every_ns when that is less), and one soon after a member was sent the whole state: what arrived
 * there counts as sound when its own disk has given the same sums.
 *
 * The leader's scrubber also enables the key samples (shardkv/machine/checksum/kv_sample.c) once the cluster
 * version allows it. Between rounds it marks the shards whose sample has no baseline yet. */
#ifndef SHARDKV_SERVICE_SCRUBBER_H
#define SHARDKV_SERVICE_SCRUBBER_H

#include "shardkv/machine/kv_command.h"
#include "shardkv/service/checksum/comparison.h"

#define SCRUB_RATE_DEFAULT  (16ull * 1024 * 1024) /* bytes a second, of each replica */
#define SCRUB_EVERY_DEFAULT (24 * 3600 * NS_PER_S)

struct scrubber;

struct scrubber_options {
    struct node *node;
    struct kv_machine *machine;
    struct comparer *comparer;
    const struct clock *clock;
    /* a second; 0: no rounds by themselves, and those asked for at the default rate */
    uint64_t rate_bytes;
    uint64_t every_ns;
};

int scrubber_create(const struct scrubber_options *options,
                    struct scrubber **out) MUST_USE; /* gives */
/* Waits until it has stopped working: after node_stop, before comparer_destroy, which ends what it has
 * asked. Then it may be destroyed. NULL is fine for both. */
void scrubber_stop(struct scrubber *scrubber);
void scrubber_destroy(struct scrubber *scrubber);
/* Something changed: the table, the role, the members. Any thread; does not block. NULL is fine. */
void scrubber_wake(struct scrubber *scrubber);
/* A member was sent the whole state. The same. */
void scrubber_copy_sent(struct scrubber *scrubber);

/* The command that begins a round. ERR_EXISTS: one is running; ERR_NOT_FOUND: the group has no shards. */
int scrub_begin(const struct kv_table *table, uint64_t now_unix_ms,
                struct kv_command *out) MUST_USE;
/* The time since the last round, by which the next one is scheduled. A round that a wrong clock has
 * dated far in the future counts as old. Pure. */
uint64_t scrub_age_ms(const struct scrub_state *state, uint64_t now_unix_ms);

enum scrub_verdict {
    SCRUB_WAIT = 1, /* somebody is still counting, or may yet come */
    SCRUB_AGAIN,    /* too many have lost what was marked: mark it anew */
    SCRUB_JUDGED,
};
/* Whose answer is waited for. Who is still counting is in any case. */
struct scrub_patience {
    bool for_late; /* lives, and has not applied the mark yet */
    bool for_away; /* cannot be reached, and may come back */
};
/* What the group's answers at state->mark_index come to; `own`: the asking replica's, NULL: not known. Pure.
 *
 * Only where more than half of the voters have the same rows is anybody told to stop, and nobody while
 * another one that differs has not been healed: never two at a time. A majority whose rows do not
 * match the key sample stops nobody. */
enum scrub_verdict scrub_judge(const struct group_sums *group, const struct scrub_state *state,
                               const struct kv_mark_sums *own, struct scrub_patience patience,
                               struct kv_judgement *out);
/* Somebody could not be reached: nobody waits for him at the next mark. */
bool scrub_misses_somebody(const struct group_sums *group);

#endif
