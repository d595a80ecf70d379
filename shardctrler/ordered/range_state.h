/* The controllers' replicated state for ordered prefixes, and the command that changes shard maps
 * (docs/internals/ordered-prefixes.md). Pure. */
#ifndef SHARDCTRLER_ORDERED_RANGE_STATE_H
#define SHARDCTRLER_ORDERED_RANGE_STATE_H

#include "base/containers/array.h"
#include "proto/messages/messages.h"
#include "proto/ranges/range_info.h"

struct range_state {
    struct range_info info;
    /* By range shard: the last config that changed its bounds, owner or migration. A shard without an
     * item counts as changed by the newest config. */
    ARRAY(uint64_t) changed_in;
};

struct range_state *range_state_create(void);        /* gives */
void range_state_destroy(struct range_state *state); /* NULL is fine */
/* Call it for every new config. */
void range_state_note(struct range_state *state, const struct config *before,
                      const struct config *next);
/* Keeps only the settings, because the config history was replaced. NULL is fine. */
void range_state_forget(struct range_state *state);
uint64_t range_state_changed_in(const struct range_state *state, const struct config *newest,
                                uint32_t shard);
void range_state_encode(const struct range_state *state, struct buf *out);
int range_state_decode(struct reader *reader, struct range_state *state) MUST_USE;

/* One ChangeRanges command. */
struct range_change {
    struct range_state *state;
    const struct config *config; /* the newest */
    const struct msg_change_ranges_request *request;
    /* Results: */
    struct config *next; /* given; the caller must append it. NULL: the config stays */
    char why[TEXT_BYTES_MAX];
};
/* An error changes nothing. */
int range_change_apply(struct range_change *change) MUST_USE;

/* ERR_UNSUPPORTED with `why` if one of these groups, unless it has left, cannot store ranges. */
int range_check_levels(const struct config_group *groups, uint32_t count, char *why,
                       size_t why_size) MUST_USE;

/* Between the files of this directory: */
int range__apply_steps(struct range_change *change) MUST_USE;
/* Returns `error`. The first reason stays in change->why. */
int range__refuse(struct range_change *change, int error, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
int range__check_bound(struct range_change *change, struct bytes key) MUST_USE;
/* Puts a map into change->next, given the results of a function of map_change.h. takes `map`. */
int range__set_map(struct range_change *change, int error, const struct shard_map *map) MUST_USE;

#endif
